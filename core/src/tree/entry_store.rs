//! The entries of a tree: directories and links, with name, parent and kind.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

use super::id_list::IdList;
use super::inode_metadata::{Meta, Object};
use super::item_type::{Attribute, ItemType};
use crate::entry_name::Name;
use crate::error::Refusal;
use crate::ids::ItemId;
use crate::time::Timestamp;

/// Use it only for lookups, so that no behavior depends on the order of its entries.
///
/// The hash function has no secret key, so a user could choose names that collide. This is acceptable, because
/// collisions only slow down calls, and only users who may configure the cluster can create names.
type HashMap<K, V> = hashbrown::HashMap<K, V, rustc_hash::FxBuildHasher>;

/// A directory or link.
#[derive(Debug)]
pub(super) struct Entry {
    /// `None` for the root.
    pub(super) name: Option<Name>,
    pub(super) parent: Option<ItemId>,
    pub(super) meta: Meta,
    pub(super) body: Body,
}

#[derive(Debug)]
pub(super) enum Body {
    Dir(Dir),
    Link { target: ItemId },
}

#[derive(Debug)]
pub(super) struct Dir {
    pub(super) kind: &'static ItemType,
    /// The attributes of `kind` that this tree exposes.
    pub(super) attributes: &'static [Attribute],
    /// Whether this is a default group. A default group is added and removed together with its parent, or by
    /// the engine itself.
    pub(super) default: bool,
    pub(super) by_name: HashMap<Name, Object>,
    /// The children in order of creation, since ids are allocated in ascending order.
    pub(super) by_age: IdList,
    pub(super) subdirs: u32,
    /// The creation time, which is also the initial timestamp of the attributes.
    pub(super) created: Timestamp,
    /// The inode metadata of attributes whose mode, owner or times have been changed, by attribute index. All
    /// other attributes use the defaults.
    pub(super) attribute_meta: BTreeMap<u8, Meta>,
    pub(super) dependents: u32,
    /// Links that point here.
    pub(super) linked_by: IdList,
    /// The number of stores in progress on this directory and its default groups.
    pub(super) stores: u32,
    /// Whether an rmdir of this directory is pending. An rmdir waits while stores are in progress, or if the
    /// subsystem has asked for a delay.
    pub(super) dropping: bool,
}

impl Dir {
    pub(super) fn new(
        kind: &'static ItemType,
        attributes: &'static [Attribute],
        default: bool,
        created: Timestamp,
    ) -> Self {
        Self {
            kind,
            attributes,
            default,
            by_name: HashMap::default(),
            by_age: IdList::default(),
            subdirs: 0,
            created,
            attribute_meta: BTreeMap::new(),
            dependents: 0,
            linked_by: IdList::default(),
            stores: 0,
            dropping: false,
        }
    }
}

/// The number of recently removed entries whose names are kept for log messages.
const MAX_REMOVED_ENTRIES: usize = 64;

/// All entries. Subsystems can read them; only the tree changes them.
#[derive(Debug, Default)]
pub struct Items {
    pub(super) entries: HashMap<ItemId, Box<Entry>>,
    /// The most recently removed entries. The log uses them to print the path when a call on a removed entry
    /// fails.
    removed: VecDeque<Removed>,
    /// The allocation of the last removed entry, which the next new entry reuses.
    spare: Option<Box<Entry>>,
}

#[derive(Debug)]
struct Removed {
    id: ItemId,
    parent: ItemId,
    name: Name,
    /// `None` for a link.
    kind: Option<&'static ItemType>,
}

impl Items {
    /// Kind of a directory.
    pub fn kind(&self, item: ItemId) -> Option<&'static ItemType> {
        self.dir(item).ok().map(|dir| dir.kind)
    }

    /// Name of a directory or link; `None` for the root.
    pub fn name(&self, item: ItemId) -> Option<&Name> {
        self.entries.get(&item)?.name.as_ref()
    }

    /// Parent of a directory or link; `None` for the root.
    pub fn parent(&self, item: ItemId) -> Option<ItemId> {
        self.entries.get(&item)?.parent
    }

    /// Mode, owner and times of a directory or link.
    pub fn meta(&self, item: ItemId) -> Option<&Meta> {
        Some(&self.entries.get(&item)?.meta)
    }

    /// The directory, link or attribute `name` in `dir`.
    pub fn child(&self, dir: ItemId, name: &[u8]) -> Option<Object> {
        self.find_child(dir, name).ok()?
    }

    /// Like [`child`](Self::child), but fails if `dir` is not a directory.
    pub(super) fn find_child(&self, dir: ItemId, name: &[u8]) -> Result<Option<Object>, Refusal> {
        let parent = self.dir(dir)?;
        if let Some(child) = parent.by_name.get(name) {
            return Ok(Some(*child));
        }

        let number = parent.kind.attribute_index(name).filter(|number| *number < parent.attributes.len());
        Ok(number.and_then(|number| Some(Object::Attribute(dir, u8::try_from(number).ok()?))))
    }

    /// Directories and links in `dir`, newest first.
    pub fn children(&self, dir: ItemId) -> impl Iterator<Item = ItemId> + '_ {
        self.dir(dir).ok().into_iter().flat_map(|dir| dir.by_age.iter().rev())
    }

    /// The target of a link.
    pub fn target(&self, link: ItemId) -> Option<ItemId> {
        self.link(link).ok()
    }

    /// Names from the root down to `item`, joined with `/`; empty for the root.
    pub fn path(&self, item: ItemId) -> Vec<u8> {
        let mut names = Vec::new();
        let mut at = Some(item);
        while let Some(id) = at {
            names.extend(self.name(id));
            at = self.parent(id);
        }

        let names: Vec<&[u8]> = names.into_iter().rev().map(Name::as_bytes).collect();
        names.join(&b'/')
    }

    /// The path of an object for log messages. For a removed object it is the former path.
    pub(crate) fn object_path(&self, object: Object) -> Vec<u8> {
        let (Object::Dir(id) | Object::Link(id) | Object::Attribute(id, _)) = object;
        let (mut path, kind) = if self.entries.get(&id).is_some() {
            (self.path(id), self.kind(id))
        } else {
            self.removed_path(id)
        };

        if let Object::Attribute(_, number) = object {
            let attribute = kind.and_then(|kind| kind.attributes.get(usize::from(number)));
            path.extend_from_slice(b"/");
            path.extend_from_slice(attribute.map_or(b"(attribute)", |attribute| attribute.name.as_bytes()));
        }
        path
    }

    /// Returns the former path and kind of a removed entry. Entries never move, so the path is the parent's
    /// path plus the entry's name. The parent either still exists or was removed after the entry.
    fn removed_path(&self, id: ItemId) -> (Vec<u8>, Option<&'static ItemType>) {
        let Some(removed) = self.removed.iter().find(|removed| removed.id == id) else {
            return (b"(removed)".into(), None);
        };

        let mut path = self.object_path(Object::Dir(removed.parent));
        if !path.is_empty() {
            path.push(b'/');
        }
        path.extend_from_slice(removed.name.as_bytes());
        (path, removed.kind)
    }

    /// Adds an entry. Its parent is not changed.
    #[inline]
    pub(super) fn insert(&mut self, id: ItemId, entry: Entry) {
        let entry = match self.spare.take() {
            Some(mut spare) => {
                *spare = entry;
                spare
            }
            None => Box::new(entry),
        };
        self.entries.insert(id, entry);
    }

    /// Removes an entry and everything below it. Appends their ids to `ids`, and remembers their names and
    /// kinds for the log. The caller must remove the entry from its parent.
    pub(super) fn remove_recursively(&mut self, id: ItemId, ids: &mut Vec<ItemId>) {
        let Some(mut entry) = self.entries.remove(&id) else { return };
        ids.push(id);

        let kind = match &entry.body {
            Body::Dir(dir) => {
                // Remove the children first, so that they are also the first to drop out of `self.removed`.
                // The log needs the directory's record to build the path of a removed child.
                for child in dir.by_age.iter().rev() {
                    self.remove_recursively(child, ids);
                }
                Some(dir.kind)
            }
            Body::Link { target } => {
                if let Ok(target) = self.dir_mut(*target) {
                    target.linked_by.remove(id);
                }
                None
            }
        };

        if let (Some(parent), Some(name)) = (entry.parent, entry.name.take()) {
            if self.removed.len() == MAX_REMOVED_ENTRIES {
                self.removed.pop_back();
            }
            self.removed.push_front(Removed { id, parent, name, kind });
        }

        // A spare entry must not keep the tables of a large directory.
        entry.body = Body::Link { target: id };
        self.spare = Some(entry);
    }

    /// The oldest link to the item or to one of its default groups. Such a link prevents the item's removal.
    pub(crate) fn links_to(&self, item: ItemId) -> Option<ItemId> {
        let oldest_link = |group| self.dir(group).ok()?.linked_by.first();
        self.groups(item).into_iter().filter_map(oldest_link).min()
    }

    /// Finds the user-created entries that prevent the item's removal, in the item and in its default groups.
    /// Returns one such entry and the total count.
    pub(crate) fn user_entries(&self, item: ItemId) -> Option<(ItemId, usize)> {
        let mut newest = None;
        let mut count = 0;
        for group in self.groups(item) {
            let Ok(dir) = self.dir(group) else { continue };
            let user_created = dir.by_age.len() - self.default_groups(group).count();
            if user_created > 0 {
                newest = newest.or(dir.by_age.last());
                count += user_created;
            }
        }
        Some((newest?, count))
    }

    /// The item and, recursively, its default groups.
    fn groups(&self, item: ItemId) -> Vec<ItemId> {
        let mut groups = Vec::from([item]);
        let mut next = 0;
        while let Some(group) = groups.get(next).copied() {
            groups.extend(self.default_groups(group));
            next += 1;
        }
        groups
    }

    /// The default groups of `dir`. They are created together with `dir`, so they are its oldest entries.
    fn default_groups(&self, dir: ItemId) -> impl Iterator<Item = ItemId> + '_ {
        let children = self.dir(dir).ok().into_iter().flat_map(|dir| dir.by_age.iter());
        children.take_while(|child| self.dir(*child).is_ok_and(|dir| dir.default))
    }

    /// Returns the text of a symlink (`configfs_get_target_path`). The text is a relative path that leads up
    /// to the root and then down to the target.
    pub fn link_text(&self, link: ItemId) -> Result<Vec<u8>, Refusal> {
        let target = self.link(link)?;

        let mut body = Vec::new();
        let mut at = self.parent(link).and_then(|dir| self.parent(dir));
        while let Some(id) = at {
            body.extend_from_slice(b"../");
            at = self.parent(id);
        }

        // The `../` components lead from the link's directory to the root. Append the path from there.
        body.extend_from_slice(&self.path(target));
        Ok(body)
    }

    /// A directory or link with its name.
    pub(super) fn named(&self, id: ItemId) -> Option<(Object, &[u8])> {
        Some((self.object(id), self.name(id)?.as_bytes()))
    }

    pub(super) fn object(&self, id: ItemId) -> Object {
        if self.link(id).is_ok() { Object::Link(id) } else { Object::Dir(id) }
    }

    pub(super) fn entry(&self, id: ItemId) -> Result<&Entry, Refusal> {
        self.entries.get(&id).map(Box::as_ref).ok_or(Refusal::Gone)
    }

    pub(super) fn entry_mut(&mut self, id: ItemId) -> Result<&mut Entry, Refusal> {
        self.entries.get_mut(&id).map(Box::as_mut).ok_or(Refusal::Gone)
    }

    pub(super) fn dir(&self, id: ItemId) -> Result<&Dir, Refusal> {
        match &self.entry(id)?.body {
            Body::Dir(dir) => Ok(dir),
            Body::Link { .. } => Err(Refusal::NotADirectory),
        }
    }

    pub(super) fn dir_mut(&mut self, id: ItemId) -> Result<&mut Dir, Refusal> {
        match &mut self.entry_mut(id)?.body {
            Body::Dir(dir) => Ok(dir),
            Body::Link { .. } => Err(Refusal::NotADirectory),
        }
    }

    /// The target of a link.
    pub(super) fn link(&self, id: ItemId) -> Result<ItemId, Refusal> {
        match self.entry(id)?.body {
            Body::Link { target } => Ok(target),
            Body::Dir(_) => Err(Refusal::NotALink),
        }
    }

    /// Returns the directory whose rmdir removes `item`. configfs calls this directory the fragment. For an
    /// ordinary item, it is the item itself. For a default group, it is the nearest ancestor that is not a
    /// default group.
    pub(super) fn fragment(&self, mut item: ItemId) -> ItemId {
        while let Ok(Entry { body: Body::Dir(Dir { default: true, .. }), parent: Some(parent), .. }) =
            self.entry(item)
        {
            item = *parent;
        }
        item
    }

    /// Whether a pending rmdir is about to remove `item`, either directly or as a default group. Also true if
    /// `item` no longer exists.
    pub(crate) fn is_being_removed(&self, item: ItemId) -> bool {
        self.dir(self.fragment(item)).map_or(true, |dir| dir.dropping)
    }
}
