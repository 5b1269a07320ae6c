//! Tracks and invalidates the kernel's cache of entries and attributes.
//!
//! Almost every change of a tree is made through the mount itself, so entries and attributes may be cached for long.
//! The kernel is notified of the few changes that it cannot see by itself.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use fuser::{INodeNo, Notifier};
use parking_lot::Mutex;
use uo2cb_core::View;
use uo2cb_core::tree::{Attr, Change, Object, SetAttr};

use crate::service_trait::Service;
use crate::{inode, type_conversion};

/// Returns how long the kernel may cache a reply. The sysfs and debugfs trees change without any operation on
/// their mounts, so they are never cached.
pub(crate) fn time_to_live(view: View) -> Duration {
    match view {
        View::Config => Duration::from_secs(24 * 3600),
        View::Sysfs | View::Debugfs => Duration::ZERO,
    }
}

/// The inodes that the kernel has looked up and not yet forgotten.
#[derive(Default)]
pub(crate) struct KnownInodes(Mutex<BTreeMap<u64, Inode>>);

struct Inode {
    /// The attributes that were last sent to the kernel.
    attr: Attr,
    /// The inode number of the directory in which the kernel looked up this inode.
    parent: u64,
    /// The kernel's lookup count for this inode.
    lookups: u64,
}

impl KnownInodes {
    /// Records a successful lookup in the directory `parent`.
    pub(crate) fn looked_up(&self, parent: u64, attr: &Attr) {
        let mut known = self.0.lock();
        let lookups = known.get(&inode::number(attr.object)).map_or(0, |inode| inode.lookups);
        known.insert(inode::number(attr.object), Inode { attr: *attr, parent, lookups: lookups + 1 });
    }

    /// Records that the kernel got new attributes, if it knows the inode.
    pub(crate) fn changed(&self, attr: &Attr) {
        if let Some(inode) = self.0.lock().get_mut(&inode::number(attr.object)) {
            inode.attr = *attr;
        }
    }

    /// Decreases the lookup count after a FORGET request, and drops the inode when it reaches zero.
    pub(crate) fn forget(&self, ino: u64, lookups: u64) {
        let mut known = self.0.lock();
        if let Some(inode) = known.get_mut(&ino) {
            inode.lookups = inode.lookups.saturating_sub(lookups);
            if inode.lookups == 0 {
                known.remove(&ino);
            }
        }
    }

    /// The last known attributes of a removed object that is still open, with a link count of 0.
    pub(crate) fn removed(&self, ino: u64) -> Option<Attr> {
        let attr = self.0.lock().get(&ino)?.attr;
        Some(Attr { nlink: 0, ..attr })
    }

    /// Returns the former parent of a removed directory, which the kernel still reaches through `..`.
    pub(crate) fn parent(&self, ino: u64) -> Option<u64> {
        Some(self.0.lock().get(&ino)?.parent)
    }

    /// Changes the attributes of a removed object that is still open, as fchmod(2) does.
    pub(crate) fn change_removed(&self, ino: u64, change: SetAttr) -> Option<Attr> {
        let mut known = self.0.lock();
        let attr = &mut known.get_mut(&ino)?.attr;
        change.apply(&mut attr.meta, type_conversion::now());
        Some(Attr { nlink: 0, ..*attr })
    }

    /// The known inode numbers of these items and of their attributes.
    fn inodes_of(&self, items: &[uo2cb_core::ItemId]) -> Vec<u64> {
        let known = self.0.lock();
        items.iter().flat_map(|item| known.range(inode::numbers_of(*item)).map(|(ino, _)| *ino)).collect()
    }
}

/// A cache invalidation that is sent from a dedicated thread, because sending it directly could deadlock. To
/// invalidate an entry, the kernel locks the directory. A system call that holds this lock may be waiting for
/// a reply from this process.
enum Notification {
    Entry(u64, Vec<u8>),
    Inode(u64),
}

/// Notifies the kernel of changes.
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
        service.thread("fuse-notify", Box::new(move || send_notifications(&thread, &queue)))?;
        Ok(Self { known, notifier, deferred })
    }

    /// Notifies the kernel of a change in the tree. `via_mount` is true if an operation on this mount made
    /// the change, in which case the kernel already knows its direct effects.
    pub(crate) fn changed(&self, change: &Change, via_mount: bool) {
        match change {
            Change::Added { parent, .. } if !via_mount => {
                self.defer(Notification::Inode(inode::number(Object::Dir(*parent))))
            }
            Change::Added { .. } => {}
            Change::Removed { parent, name, items } => {
                // If the object was removed through this mount, the kernel has already dropped it from its
                // cache, so it needs no invalidation.
                let itself = items.first().filter(|_| via_mount).copied();
                // Invalidating an inode takes no kernel lock, so it is safe while a request is in progress.
                for ino in self.known.inodes_of(items) {
                    let object = inode::object(ino);
                    if itself.is_none_or(|item| object != Object::Dir(item) && object != Object::Link(item)) {
                        self.invalidate_inode(ino);
                    }
                }
                if !via_mount {
                    let parent = inode::number(Object::Dir(*parent));
                    self.defer(Notification::Entry(parent, name.as_bytes().to_vec()));
                    self.defer(Notification::Inode(parent));
                }
            }
            Change::Touched(object) if !via_mount => self.invalidate_inode(inode::number(*object)),
            Change::Touched(_) => {}
        }
    }

    /// Invalidates the attributes of an inode.
    pub(crate) fn invalidate_inode(&self, ino: u64) {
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
        // Ignore errors. An invalidation fails only if the kernel has nothing cached.
        let _ = match notification {
            Notification::Entry(parent, name) => {
                notifier.inval_entry(INodeNo(parent), OsStr::from_bytes(&name))
            }
            Notification::Inode(ino) => notifier.inval_inode(INodeNo(ino), -1, 0),
        };
    }
}
