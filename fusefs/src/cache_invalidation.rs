//! Tracks and invalidates the kernel's cache of entries and attributes.
//!
//! The kernel may cache for a long time, because almost every change to a tree goes through the mount. This
//! module notifies the kernel of the few other changes.

use std::collections::hash_map::Entry;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use fuser::{INodeNo, Notifier};
use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use smallvec::SmallVec;
use uo2cb_core::tree::{Attr, Change, Object, SetAttr};
use uo2cb_core::{ItemId, View};

use crate::service_trait::Service;
use crate::{inode, type_conversion};

/// The sysfs and debugfs trees change without any operation on their mounts, so they are never cached.
pub(crate) fn time_to_live(view: View) -> Duration {
    match view {
        View::Config => Duration::from_secs(24 * 3600),
        View::Sysfs | View::Debugfs => Duration::ZERO,
    }
}

/// The inodes that the kernel has looked up and not yet forgotten, by item. An item has one inode for
/// itself and one for each attribute.
#[derive(Default)]
pub(crate) struct KnownInodes(Mutex<FxHashMap<ItemId, SmallVec<[Inode; 1]>>>);

struct Inode {
    /// The attributes that were last sent to the kernel.
    attr: Attr,
    /// The inode number of the directory in which the kernel looked up this inode.
    parent: u64,
    lookups: u64,
}

impl Inode {
    fn number(&self) -> u64 {
        inode::number(self.attr.object)
    }
}

impl KnownInodes {
    pub(crate) fn looked_up(&self, parent: u64, attr: &Attr) {
        let ino = inode::number(attr.object);
        let mut known = self.0.lock();
        let inodes = known.entry(inode::item(ino)).or_default();
        match inodes.iter_mut().find(|inode| inode.number() == ino) {
            Some(inode) => *inode = Inode { attr: *attr, parent, lookups: inode.lookups + 1 },
            None => inodes.push(Inode { attr: *attr, parent, lookups: 1 }),
        }
    }

    /// Records the attributes that are sent to the kernel after a change.
    pub(crate) fn changed(&self, attr: &Attr) {
        self.with_inode(inode::number(attr.object), |inode| inode.attr = *attr);
    }

    pub(crate) fn forget(&self, ino: u64, lookups: u64) {
        let mut known = self.0.lock();
        let Entry::Occupied(mut item) = known.entry(inode::item(ino)) else { return };
        item.get_mut().retain_mut(|inode| {
            if inode.number() == ino {
                inode.lookups = inode.lookups.saturating_sub(lookups);
            }
            inode.lookups > 0
        });
        if item.get().is_empty() {
            item.remove();
        }
    }

    /// Returns the last known attributes of an object that was removed but is still open. The link count is
    /// 0.
    pub(crate) fn removed(&self, ino: u64) -> Option<Attr> {
        self.with_inode(ino, |inode| Attr { nlink: 0, ..inode.attr })
    }

    /// Returns the former parent of a removed directory. The kernel still resolves `..` to that parent.
    pub(crate) fn parent(&self, ino: u64) -> Option<u64> {
        self.with_inode(ino, |inode| inode.parent)
    }

    /// Implements fchmod(2) and similar calls for a removed object that is still open.
    pub(crate) fn change_removed(&self, ino: u64, change: SetAttr) -> Option<Attr> {
        self.with_inode(ino, |inode| {
            change.apply(&mut inode.attr.meta, type_conversion::now());
            Attr { nlink: 0, ..inode.attr }
        })
    }

    /// Makes requests for a removed symlink fail, instead of treating it as still open.
    fn discard_link(&self, item: ItemId) {
        self.forget(inode::number(Object::Link(item)), u64::MAX);
    }

    fn inodes_of(&self, items: &[ItemId], filter: impl Fn(Object) -> bool) -> Vec<u64> {
        let known = self.0.lock();
        let mut numbers = Vec::new();
        for inodes in items.iter().filter_map(|item| known.get(item)) {
            numbers.extend(inodes.iter().filter(|inode| filter(inode.attr.object)).map(Inode::number));
        }
        numbers
    }

    fn with_inode<T>(&self, ino: u64, access: impl FnOnce(&mut Inode) -> T) -> Option<T> {
        self.0.lock().get_mut(&inode::item(ino))?.iter_mut().find(|inode| inode.number() == ino).map(access)
    }
}

/// A cache invalidation that is sent from a dedicated thread, because sending it directly could deadlock. To
/// invalidate an entry, the kernel locks the directory. A system call that holds this lock may be waiting for
/// a reply from this process.
enum Notification {
    Entry(u64, Vec<u8>),
    Inode(u64),
    /// Called when all earlier notifications have been sent.
    Barrier(Box<dyn FnOnce() + Send>),
}

pub(crate) struct Invalidator {
    known: Arc<KnownInodes>,
    notifier: Notifier,
    deferred: Sender<Notification>,
}

impl Invalidator {
    pub(crate) fn start(
        known: Arc<KnownInodes>,
        notifier: Notifier,
        service: &dyn Service,
    ) -> std::io::Result<Self> {
        let (deferred, queue) = channel();
        let thread = notifier.clone();
        service.spawn_thread("fuse-notify", Box::new(move || send_notifications(&thread, &queue)))?;
        Ok(Self { known, notifier, deferred })
    }

    /// Invalidates the cached data that `change` has made stale. `via_mount` is true if an operation on this
    /// mount made the change. The kernel has then already updated its cache for the object of that operation.
    pub(crate) fn changed(&self, change: &Change, via_mount: bool) {
        match change {
            Change::Added { parent, .. } if !via_mount => {
                self.invalidate_inode(inode::number(Object::Dir(*parent)))
            }
            Change::Removed { parent, name, items } => {
                // If the object was removed through this mount, the kernel has already dropped it from its
                // cache.
                let itself = if via_mount { items.first().copied() } else { None };
                let is_stale = |object| {
                    itself.is_none_or(|item| object != Object::Dir(item) && object != Object::Link(item))
                };
                // Invalidating an inode takes no kernel lock, so it is safe while a request is in progress.
                for ino in self.known.inodes_of(items, is_stale) {
                    self.invalidate_inode(ino);
                }

                if !via_mount {
                    // Until the deferred notification is sent, the kernel still finds the inode by its name.
                    for item in items {
                        self.known.discard_link(*item);
                    }
                    let parent = inode::number(Object::Dir(*parent));
                    self.defer(Notification::Entry(parent, name.as_bytes().to_vec()));
                    self.defer(Notification::Inode(parent));
                }
            }
            Change::Touched(object) if !via_mount => self.invalidate_inode(inode::number(*object)),
            Change::Added { .. } | Change::Touched(_) => {}
        }
    }

    pub(crate) fn barrier(&self, done: Box<dyn FnOnce() + Send>) {
        self.defer(Notification::Barrier(done));
    }

    fn invalidate_inode(&self, ino: u64) {
        // This fails if the kernel has forgotten the inode or the mount is gone. In both cases nothing is
        // cached.
        let _ = self.notifier.inval_inode(INodeNo(ino), -1, 0);
    }

    fn defer(&self, notification: Notification) {
        // Cannot fail: the receiving thread runs as long as this sender exists.
        let _ = self.deferred.send(notification);
    }
}

fn send_notifications(notifier: &Notifier, queue: &Receiver<Notification>) {
    for notification in queue {
        // An invalidation fails only if the kernel has nothing cached.
        let _ = match notification {
            Notification::Entry(parent, name) => {
                notifier.inval_entry(INodeNo(parent), OsStr::from_bytes(&name))
            }
            Notification::Inode(ino) => notifier.inval_inode(INodeNo(ino), -1, 0),
            Notification::Barrier(done) => {
                done();
                Ok(())
            }
        };
    }
}

#[cfg(test)]
mod tests {
    use uo2cb_core::Now;
    use uo2cb_core::tree::{Owner, Tree};

    use super::*;

    #[test]
    fn inodes_of_one_item_are_counted_separately() {
        let tree = Tree::new(Owner::default(), 4096, Now::default());
        let root = tree.attr(Object::Dir(ItemId::ROOT)).expect("a root");
        let known = KnownInodes::default();
        let item = ItemId(5);
        let objects = [Object::Dir(item), Object::Attribute(item, 0)];
        let [dir, attribute] = objects.map(inode::number);
        for (parent, object) in [(7, objects[0]), (dir, objects[1]), (dir, objects[1])] {
            known.looked_up(parent, &Attr { object, ..root });
        }
        assert_eq!([dir, attribute, attribute + 1].map(|ino| known.parent(ino)), [Some(7), Some(dir), None]);
        assert_eq!(known.inodes_of(&[item], |object| object != objects[0]), [attribute]);
        known.forget(attribute, 1);
        assert_eq!(known.inodes_of(&[ItemId(4), item], |_| true), [dir, attribute]);
        known.forget(dir, 1);
        assert_eq!(known.inodes_of(&[item], |_| true), [attribute]);
        known.forget(attribute, 1);
        assert!(known.0.lock().is_empty());
    }
}
