//! Executes file system operations on a tree. It runs the checks in the kernel's order and then calls the
//! subsystem.

use alloc::vec::Vec;
use core::iter;

use super::entry_store::{Body, Dir};
use super::inode_metadata::{Attr, Meta, Object, SetAttr};
use super::item_type::Attribute;
use super::op::{Answer, DirEntry, Forbidden, Op, Outcome, TargetError};
use super::subsystem_trait::{Context, Stored, Subsystem};
use super::{Change, Order, Tree};
use crate::call_context::Call;
use crate::entry_name::Name;
use crate::error::Refusal;
use crate::ids::ItemId;
use crate::time::Now;

impl Tree {
    /// The largest size that truncate accepts (`MAX_NON_LFS`).
    pub const SIZE_MAX: u64 = (1 << 31) - 1;
    /// The maximum number of bytes stored by a single write to a configfs attribute: a page minus the
    /// terminating NUL. sysfs allows a whole page.
    pub(crate) const STORE_MAX: usize = 4095;

    /// The stat(2) metadata of `name` in `dir`.
    pub fn find(&self, dir: ItemId, name: &[u8]) -> Result<Attr, Refusal> {
        self.lookup(dir, name).and_then(|object| self.attr(object))
    }

    /// Executes one call.
    pub fn apply(&mut self, subsystem: &mut dyn Subsystem, call: Call, op: &Op<'_>) -> Outcome {
        match self.execute(subsystem, call, op) {
            Ok(outcome) => outcome,
            Err(refusal) => Outcome::Ready(Err(refusal)),
        }
    }

    fn execute(
        &mut self,
        subsystem: &mut dyn Subsystem,
        call: Call,
        op: &Op<'_>,
    ) -> Result<Outcome, Refusal> {
        let answer = match *op {
            Op::Stat(object) => Answer::Attr(self.attr(object)?),
            Op::Lookup { dir, name } => Answer::Attr(self.find(dir, name)?),
            Op::List(dir) => {
                let owned = |(object, name): (Object, &[u8])| DirEntry { object, name: name.to_vec() };
                Answer::Entries(self.entries(dir, None)?.map(owned).collect())
            }
            Op::Open { item, attribute, read, write } => {
                self.may_open(item, attribute, read, write)?;
                Answer::Done
            }
            Op::Show { item, attribute } => Answer::Text(self.show(subsystem, item, attribute, call)?),
            Op::Store { item, attribute, data } => return self.store(subsystem, item, attribute, data, call),
            Op::Mkdir { dir, name } => Answer::Attr(self.mkdir(subsystem, dir, name, call)?),
            Op::Rmdir { dir, name } => return self.rmdir(subsystem, dir, name, call),
            Op::Symlink { dir, name, target } => {
                Answer::Attr(self.symlink(subsystem, dir, name, target, call)?)
            }
            Op::Unlink { dir, name } => {
                self.unlink(subsystem, dir, name, call)?;
                Answer::Done
            }
            Op::Readlink(link) => Answer::Text(self.items.link_text(link)?),
            Op::SetAttr(object, change) => Answer::Attr(self.set_attr(object, change, call.now)?),
            // The kernel refetches atime after each access, so no cache invalidation is needed.
            Op::Accessed(object) => {
                if let Object::Dir(id) | Object::Link(id) = object {
                    self.items.entry_mut(id)?.meta.atime = call.now.unix.into();
                }
                Answer::Done
            }
            Op::Sync(_) => return Err(Refusal::NoSync),
            Op::Forbidden { dir, name, call } => return Err(self.forbidden_error(dir, name, call)),
        };
        Ok(Outcome::Ready(Ok(answer)))
    }

    fn context(&self, call: Call) -> Context<'_> {
        Context { items: &self.items, call }
    }

    fn lookup(&self, dir: ItemId, name: &[u8]) -> Result<Object, Refusal> {
        let child = self.items.find_child(dir, name)?;
        match name {
            b"." => Ok(Object::Dir(dir)),
            b".." => Ok(Object::Dir(self.items.parent(dir).unwrap_or(dir))),
            _ if name.len() > Name::MAX && !self.sysfs => Err(Refusal::NameTooLong),
            _ => child.ok_or(Refusal::NoSuchEntry),
        }
    }

    fn attribute(&self, item: ItemId, number: u8) -> Result<&'static Attribute, Refusal> {
        self.items.dir(item)?.attributes.get(usize::from(number)).ok_or(Refusal::Gone)
    }

    /// The stat(2) metadata of an object.
    pub fn attr(&self, object: Object) -> Result<Attr, Refusal> {
        let (Object::Dir(id) | Object::Link(id) | Object::Attribute(id, _)) = object;
        let entry = self.items.entry(id)?;

        match (object, &entry.body) {
            (Object::Dir(_), Body::Dir(dir)) => {
                Ok(Attr { object, meta: entry.meta, nlink: 2 + dir.subdirs, size: 0, is_blocking: false })
            }
            (Object::Link(_), Body::Link { .. }) => {
                Ok(Attr { object, meta: entry.meta, nlink: 1, size: 0, is_blocking: false })
            }
            (Object::Attribute(_, number), Body::Dir(dir)) => {
                let attribute = dir.attributes.get(usize::from(number)).ok_or(Refusal::Gone)?;
                let initial = Meta::new(attribute.permissions(), self.owner, dir.created);
                let meta = dir.attribute_meta.get(&number).copied().unwrap_or(initial);
                Ok(Attr {
                    object,
                    meta,
                    nlink: 1,
                    size: self.attribute_size,
                    is_blocking: attribute.is_blocking,
                })
            }
            (Object::Attribute(..), Body::Link { .. }) => Err(Refusal::NotADirectory),
            (Object::Dir(_), Body::Link { .. }) | (Object::Link(_), Body::Dir(_)) => Err(Refusal::Gone),
        }
    }

    /// Checks whether an attribute may be opened for reading or writing. The mode bits also apply to root.
    ///
    /// Reading needs a show method and writing needs a store method, even after a chmod
    /// (`__configfs_open_file`). sysfs differs for a missing store method: the open succeeds, and the write
    /// fails (`kernfs_fop_open`, `kobj_attr_store`).
    pub fn may_open(&self, item: ItemId, number: u8, read: bool, write: bool) -> Result<(), Refusal> {
        let dir = self.items.dir(item)?;
        let declared = dir.attributes.get(usize::from(number)).ok_or(Refusal::Gone)?.permissions();
        let mode = dir.attribute_meta.get(&number).map_or(declared, |meta| meta.mode);

        if write && (mode & 0o222 == 0 || (declared & 0o222 == 0 && !self.sysfs)) {
            return Err(Refusal::ReadOnly);
        }
        if read && (mode & 0o444 == 0 || declared & 0o444 == 0) {
            return Err(Refusal::WriteOnly);
        }
        Ok(())
    }

    fn show(
        &self,
        subsystem: &mut dyn Subsystem,
        item: ItemId,
        attribute: u8,
        call: Call,
    ) -> Result<Vec<u8>, Refusal> {
        if self.attribute(item, attribute)?.mode & 0o444 == 0 {
            return Err(Refusal::WriteOnly);
        }

        let mut text = Vec::new();
        subsystem.show(&self.context(call), item, usize::from(attribute), &mut text)?;
        Ok(text)
    }

    fn store(
        &mut self,
        subsystem: &mut dyn Subsystem,
        item: ItemId,
        attribute: u8,
        data: &[u8],
        call: Call,
    ) -> Result<Outcome, Refusal> {
        if self.attribute(item, attribute)?.mode & 0o222 == 0 {
            return Err(if self.sysfs { Refusal::NoStore } else { Refusal::ReadOnly });
        }
        if self.items.is_being_removed(item) {
            return Err(Refusal::BeingRemoved);
        }

        let max_len = if self.sysfs { Self::STORE_MAX + 1 } else { Self::STORE_MAX };
        let data = &data[..data.len().min(max_len)];
        match subsystem.store(&self.context(call), item, usize::from(attribute), data)? {
            Stored::Done | Stored::Ignored(_) => Ok(Outcome::Ready(Ok(Answer::Stored(data.len())))),
            Stored::Later => {
                let fragment = self.items.fragment(item);
                self.items.dir_mut(fragment)?.stores += 1;
                Ok(Outcome::Storing(item))
            }
        }
    }

    fn mkdir(
        &mut self,
        subsystem: &mut dyn Subsystem,
        dir: ItemId,
        name: &[u8],
        call: Call,
    ) -> Result<Attr, Refusal> {
        if self.sysfs {
            return Err(Refusal::MkdirNotAllowed);
        }

        let name = Name::new(name)?;
        self.check_name_free(dir, &name)?;

        let parent = self.items.dir(dir)?;
        if !parent.kind.makes {
            return Err(Refusal::MkdirNotAllowed);
        }
        if self.items.is_being_removed(dir) {
            return Err(Refusal::BeingRemoved);
        }

        let made = subsystem.make_item(&self.context(call), dir, &name, self.next_id())?;
        let id = self.insert_dir(dir, name, &made, false, call.now);
        self.attr(Object::Dir(id))
    }

    fn symlink(
        &mut self,
        subsystem: &mut dyn Subsystem,
        dir: ItemId,
        name: &[u8],
        target: Result<Object, TargetError<'_>>,
        call: Call,
    ) -> Result<Attr, Refusal> {
        let name = Name::new(name)?;
        self.check_name_free(dir, &name)?;
        if !self.items.dir(dir)?.kind.links {
            return Err(Refusal::NoLinksHere);
        }

        let target = match target.map_err(|error| error.refusal)? {
            Object::Dir(ItemId::ROOT) => return Err(Refusal::TargetIsRoot),
            Object::Dir(target) => target,
            Object::Attribute(..) | Object::Link(_) => return Err(Refusal::TargetNotADirectory),
        };
        if self.items.is_being_removed(dir) {
            return Err(Refusal::BeingRemoved);
        }
        if self.items.is_being_removed(target) {
            return Err(Refusal::TargetMissing);
        }

        subsystem.allow_link(&self.context(call), dir, target)?;
        let id = self.insert_link(dir, name, target, call.now);
        self.attr(Object::Link(id))
    }

    fn unlink(
        &mut self,
        subsystem: &mut dyn Subsystem,
        dir: ItemId,
        name: &[u8],
        call: Call,
    ) -> Result<(), Refusal> {
        let link = match self.lookup(dir, name)? {
            Object::Link(link) => link,
            Object::Dir(_) => return Err(Refusal::IsADirectory),
            Object::Attribute(..) => return Err(Refusal::CannotUnlinkAttribute),
        };

        subsystem.drop_link(&self.context(call), dir, self.items.link(link)?);
        self.remove_entry(link, call.now);
        Ok(())
    }

    fn set_attr(&mut self, object: Object, change: SetAttr, now: Now) -> Result<Attr, Refusal> {
        if change.size.is_some() && matches!(object, Object::Dir(_)) {
            return Err(Refusal::IsADirectory);
        }
        if change.size.is_some_and(|size| size > Self::SIZE_MAX) {
            return Err(Refusal::SizeTooBig);
        }

        let mut meta = self.attr(object)?.meta;
        if let Object::Attribute(item, number) = object {
            if !self.items.dir(item)?.attribute_meta.contains_key(&number) {
                // This is the first chmod, chown or similar call on this attribute. The kernel allocates the
                // attribute's inode metadata only now, and sets all timestamps to the current time.
                meta = Meta::new(meta.mode, meta.owner, now.unix.into());
            }
        }

        change.apply(&mut meta, now.unix.into());
        match object {
            Object::Dir(id) | Object::Link(id) => self.items.entry_mut(id)?.meta = meta,
            Object::Attribute(id, number) => {
                self.items.dir_mut(id)?.attribute_meta.insert(number, meta);
            }
        }
        self.changes.push(Change::Touched(object));
        self.attr(object)
    }

    /// The error for a call that configfs never allows. Errors about the name come first.
    fn forbidden_error(&self, dir: ItemId, name: &[u8], call: Forbidden) -> Refusal {
        let exists = match self.lookup(dir, name) {
            Ok(_) => true,
            Err(Refusal::NoSuchEntry) => false,
            Err(refusal) => return refusal,
        };

        let is_rename = call == Forbidden::Rename;
        if is_rename && !exists {
            Refusal::NoSuchEntry
        } else if !is_rename && exists {
            Refusal::NameExists
        } else {
            call.refusal()
        }
    }
}

/// Directory listing.
impl Tree {
    /// Lists the entries of `dir` with their names. Older kernels list directories and links first, newest
    /// first, followed by the attributes. Newer kernels list the attributes first and the newest entry last.
    /// Attributes are always in reverse order of declaration.
    ///
    /// With `after`, the listing resumes after that object without visiting the earlier entries. The object
    /// need not exist any more.
    ///
    /// # Errors
    /// `dir` is not a directory, or has been removed.
    pub fn entries(
        &self,
        dir: ItemId,
        after: Option<Object>,
    ) -> Result<impl Iterator<Item = (Object, &[u8])>, Refusal> {
        let directory = self.items.dir(dir)?;
        let order = self.order;
        let all = directory.attributes;

        // Select the ids of the children, and the attributes, that follow the cursor.
        // `first..last` covers all children, because no real id reaches `u64::MAX`.
        let (first, last) = (ItemId(0), ItemId(u64::MAX));
        let (children, attributes) = match (order, after) {
            (_, None) => (first..last, all),
            (Order::NewestFirst, Some(Object::Dir(id) | Object::Link(id))) => (first..id, all),
            (Order::NewestLast, Some(Object::Dir(id) | Object::Link(id))) => {
                (ItemId(id.0.saturating_add(1))..last, &all[..0])
            }
            (_, Some(Object::Attribute(_, number))) => {
                let rest = if order == Order::NewestFirst { first..first } else { first..last };
                (rest, all.get(..usize::from(number)).unwrap_or_default())
            }
        };

        let mut children = directory.by_age.range(children);
        let children = iter::from_fn(move || match order {
            Order::NewestFirst => children.next_back(),
            Order::NewestLast => children.next(),
        });
        let children = children.filter_map(|id| self.items.named(id));

        let attributes = attributes.iter().enumerate().rev().filter_map(move |(number, attribute)| {
            Some((Object::Attribute(dir, u8::try_from(number).ok()?), attribute.name.as_bytes()))
        });

        let (before_attributes, after_attributes) = match order {
            Order::NewestFirst => (Some(children), None),
            Order::NewestLast => (None, Some(children)),
        };
        Ok(before_attributes
            .into_iter()
            .flatten()
            .chain(attributes)
            .chain(after_attributes.into_iter().flatten()))
    }

    /// Returns a cursor at the end of the listing of `dir`, for use with [`entries`](Self::entries).
    ///
    /// If the tree lists the newest entries last, resuming at the cursor yields the entries created since
    /// this call. Otherwise resuming yields nothing.
    ///
    /// # Errors
    /// `dir` is not a directory, or has been removed.
    pub fn end_cursor(&self, dir: ItemId) -> Result<Object, Refusal> {
        match (self.order, self.items.dir(dir)?.by_age.last()) {
            (Order::NewestLast, Some(newest)) => Ok(self.items.object(newest)),
            // Attribute 0 is the last attribute in a listing.
            (Order::NewestLast, None) | (Order::NewestFirst, _) => Ok(Object::Attribute(dir, 0)),
        }
    }
}

/// Directory removal, which can be rejected, or deferred until a store completes.
impl Tree {
    /// Removes an item, unless a store on it is in progress or the subsystem asks for a delay.
    fn rmdir(
        &mut self,
        subsystem: &mut dyn Subsystem,
        parent: ItemId,
        name: &[u8],
        call: Call,
    ) -> Result<Outcome, Refusal> {
        let Object::Dir(item) = self.lookup(parent, name)? else { return Err(Refusal::NotADirectory) };
        let dir = self.items.dir(item)?;
        if dir.default {
            return Err(Refusal::DefaultGroup);
        }
        if dir.dropping {
            return Err(Refusal::BeingRemoved);
        }
        if dir.dependents > 0 {
            return Err(Refusal::Pinned);
        }
        self.check_detach(dir)?;

        if dir.stores > 0 || subsystem.defer_removal(&self.context(call), item) {
            self.items.dir_mut(item)?.dropping = true;
            return Ok(Outcome::Removing(item));
        }

        self.finish_removal(subsystem, item, call);
        Ok(Outcome::Ready(Ok(Answer::Done)))
    }

    /// Checks a directory and its default groups, newest first (`configfs_detach_prep`).
    fn check_detach(&self, dir: &Dir) -> Result<(), Refusal> {
        if dir.linked_by.len() > 0 {
            return Err(Refusal::LinkedTo);
        }

        for child in dir.by_age.iter().rev() {
            match self.items.dir(child) {
                Ok(group) if group.default => self.check_detach(group)?,
                _ => return Err(Refusal::NotEmpty),
            }
        }
        Ok(())
    }

    /// Completes an attribute write that returned [`Stored::Later`]. If an rmdir was waiting for this write
    /// and no other, returns the item to pass to [`finish_removal`](Self::finish_removal).
    pub(crate) fn complete_store(&mut self, item: ItemId) -> Option<ItemId> {
        let fragment = self.items.fragment(item);
        let dir = self.items.dir_mut(fragment).ok()?;
        dir.stores = dir.stores.saturating_sub(1);
        (dir.stores == 0 && dir.dropping).then_some(fragment)
    }

    /// Removes an item that no longer has to wait for its stores or its subsystem.
    pub(crate) fn finish_removal(&mut self, subsystem: &mut dyn Subsystem, item: ItemId, call: Call) {
        subsystem.drop_item(&self.context(call), item);
        self.remove_entry(item, call.now);
    }

    /// Cancels a deferred removal because its caller was killed.
    pub(crate) fn cancel_removal(&mut self, item: ItemId) {
        if let Ok(dir) = self.items.dir_mut(item) {
            dir.dropping = false;
        }
    }
}
