//! The fast path for symlink targets that begin with the path of the mount point.

use std::mem::MaybeUninit;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;

use parking_lot::Mutex;
use rustix::event::Timespec;
use rustix::event::epoll::{self, EventData, EventFlags};
use rustix::fs::inotify::{self, CreateFlags, WatchFlags};
use rustix::fs::{Mode, OFlags, ResolveFlags};
use rustix::io;
use uo2cb_core::Caller;
use uo2cb_sys::mountinfo::Mounts;
use uo2cb_sys::procfs;
use uo2cb_sys::statx::{self, FileId, Kind};

use super::credentials::is_world_searchable;
use super::mount_aware_walker::{Dir, EntryMount};
use super::{ROOT, Resolver, root_link};

/// The type name of sysfs in the mount table. Directories in sysfs cannot be renamed, so they need no watch
/// for renames.
const SYSFS: &str = "sysfs";

/// The types of local file systems. A lookup in them needs no server. Only this kernel can rename their
/// entries, so inotify reports every rename.
const LOCAL_FS_TYPES: [&str; 10] =
    ["ext2", "ext3", "ext4", "xfs", "btrfs", "f2fs", "tmpfs", "ramfs", "rootfs", "overlay"];

/// The epoll data of the two descriptors.
const MOUNT_TABLE: u64 = 0;
const INOTIFY: u64 = 1;

/// Limits the time spent on inotify events while another process keeps causing them.
const MAX_EVENTS: usize = 1024;

/// Remembers where the mount point's path leads, as seen from the root directory of this process.
///
/// Only two kinds of event can change the result:
///
/// - The mount table changes. The kernel signals this on a mountinfo descriptor.
/// - A component is renamed or removed, or its permissions change. An inotify descriptor reports this before
///   the system call that made the change returns.
///
/// Polling these two descriptors is faster than resolving the path again. The kernel's own cached lookup
/// (`RESOLVE_CACHED`) cannot replace this cache, because it never succeeds on sysfs.
///
/// Mount points and sysfs directories cannot be renamed. A path such as `/sys/kernel/config` therefore needs
/// no watch for renames.
#[derive(Debug)]
pub(super) struct MountPathCache(Mutex<Watch>);

#[derive(Debug)]
struct Watch {
    /// An epoll descriptor that watches the mount table and the inotify descriptor. It is cheaper than
    /// poll(2), which would query both descriptors at every call.
    epoll_fd: Option<OwnedFd>,
    /// The mount table.
    _table: Option<OwnedFd>,
    /// The inotify descriptor that watches the components of the mount point's path, or `None` if there has
    /// been nothing to watch. It is never replaced, because closing it takes milliseconds.
    renames: Option<OwnedFd>,
    /// The watch descriptors of the last walk.
    watches: Vec<i32>,
    state: PathState,
}

/// The result of the last walk along the mount point's path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PathState {
    /// The path has not been walked yet, or the walk failed.
    Unknown,
    /// The path leads to the mount with this ID. This result stays valid until the kernel reports a change.
    /// `searchable` is true if every directory in the path is world-searchable.
    Resolved { mount: u64, searchable: bool },
    /// The mount point's path leads somewhere other than the mount. This result stays valid until the kernel
    /// reports a change.
    Elsewhere,
    /// A component can be renamed without a notification from the kernel, so the result cannot be cached.
    Uncacheable,
}

impl MountPathCache {
    pub(super) fn new(proc: impl AsFd) -> Self {
        let flags = OFlags::RDONLY | OFlags::CLOEXEC;
        let table = rustix::fs::openat(proc, "self/mountinfo", flags, Mode::empty()).ok();
        let epoll_fd = table.as_ref().and_then(|table| {
            let epoll_fd = epoll::create(epoll::CreateFlags::CLOEXEC).ok()?;
            epoll::add(&epoll_fd, table, EventData::new_u64(MOUNT_TABLE), EventFlags::PRI).ok()?;
            Some(epoll_fd)
        });
        // Without the mount table the path is never cached, which only makes resolution slower.
        let state = if epoll_fd.is_some() { PathState::Unknown } else { PathState::Uncacheable };
        Self(Mutex::new(Watch { epoll_fd, _table: table, renames: None, watches: Vec::new(), state }))
    }
}

impl Watch {
    /// Returns whether the kernel has reported a change since the last call.
    fn changed(&self) -> bool {
        let Some(epoll_fd) = &self.epoll_fd else {
            return true;
        };
        let mut events = [epoll::Event { flags: EventFlags::empty(), data: EventData::new_u64(0) }; 2];
        let now = Timespec { tv_sec: 0, tv_nsec: 0 };
        let Ok(ready) = epoll::wait(epoll_fd, &mut events, Some(&now)) else { return true };

        let mut changed = false;
        for event in &events[..ready] {
            changed |= event.data.u64() == MOUNT_TABLE || self.has_component_changed();
        }
        changed
    }

    /// Consumes the pending inotify events, and returns whether any may concern a component of the path. A
    /// watch for attribute changes also reports the entries of the directory, such as a file that was touched.
    fn has_component_changed(&self) -> bool {
        let Some(renames) = &self.renames else { return false };
        let mut buffer = [MaybeUninit::uninit(); 4096];
        let mut reader = inotify::Reader::new(renames, &mut buffer);
        let mut changed = false;
        for _ in 0..MAX_EVENTS {
            match reader.next() {
                // Only the events for a directory's entries have a name. An overflow of the queue has none.
                Ok(event) => changed |= event.file_name().is_none(),
                Err(errno) => return changed || errno != io::Errno::AGAIN,
            }
        }
        true
    }

    /// Resolves the mount point's path again. The result reflects all changes that the kernel has reported so
    /// far.
    fn refresh(&mut self, resolver: &Resolver) {
        let previous = std::mem::take(&mut self.watches);
        self.state = resolver.walk_and_watch(self).unwrap_or(PathState::Unknown);

        let Some(renames) = &self.renames else { return };
        for stale in previous.into_iter().filter(|watch| !self.watches.contains(watch)) {
            // This fails if the directory has been removed, which also removes the watch.
            let _ = inotify::remove_watch(renames, stale);
        }
    }

    /// Adds an inotify watch for `events` on `dir`.
    fn add(&mut self, dir: &OwnedFd, events: WatchFlags) -> io::Result<()> {
        let renames = match &self.renames {
            Some(renames) => renames,
            None => {
                let epoll_fd = self.epoll_fd.as_ref().ok_or(io::Errno::BADF)?;
                let renames = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK)?;
                epoll::add(epoll_fd, &renames, EventData::new_u64(INOTIFY), EventFlags::IN)?;
                self.renames.insert(renames)
            }
        };

        let path = format!("/proc/thread-self/fd/{}", dir.as_raw_fd());
        // `MASK_ADD` keeps the events for which the directory is already watched.
        self.watches.push(inotify::add_watch(renames, path, events | WatchFlags::MASK_ADD)?);
        Ok(())
    }
}

impl Resolver {
    /// Resolves the mount point's path from the root directory of `caller`, without a request to any file
    /// system. Returns `None` if the target must be resolved on the slow path.
    pub(super) fn enter_mount(&self, caller: Caller) -> Option<Dir> {
        let thread = self.visible_tid(caller.pid);
        let ident = match thread {
            0 => self.root.ident,
            _ => match self.last_caller.root_of(&self.proc, thread) {
                Ok(ident) => ident,
                Err(io::Errno::ACCESS | io::Errno::PERM) => self.root.ident,
                Err(_) => return None,
            },
        };

        // A caller with another UID may lack search permission on the mount point's path, even though this
        // process has it.
        let same_user = caller.uid == self.uid;
        let opened;
        let root = if ident.same(&self.root.ident) {
            if let Some((mount, searchable)) = self.cached_mount() {
                if !same_user && !searchable {
                    return None;
                }
                return Some(Dir::Inside(ROOT, EntryMount::whole_tree(mount)));
            }
            self.root.fd.as_fd()
        } else {
            opened = statx::open(&self.proc, root_link(thread).as_str(), OFlags::empty()).ok()?;
            opened.as_fd()
        };
        if !same_user {
            return None;
        }

        // Uses only the kernel's cache, so no file system gets a request.
        let fd = rustix::fs::openat2(
            root,
            self.mount_components(),
            OFlags::PATH | OFlags::CLOEXEC,
            Mode::empty(),
            ResolveFlags::CACHED | ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_MAGICLINKS,
        )
        .ok()?;
        let ident = FileId::of(&fd).ok()?;

        // If the path did not lead to the root of the tree, fall back to the slow path.
        if ident.dev != self.mount.dev || ident.ino != ROOT {
            return None;
        }
        Some(Dir::Inside(ROOT, EntryMount::whole_tree(ident.mount)))
    }

    /// The mount's path without leading slashes, to be resolved from a root directory.
    fn mount_components(&self) -> &[u8] {
        let path = self.mount.path.as_os_str().as_bytes();
        let start = path.iter().position(|&byte| byte != b'/').unwrap_or(path.len());
        &path[start..]
    }

    /// Returns the mount ID, and whether every directory in the mount point's path is world-searchable.
    /// Returns `None` if that path is not cacheable or does not lead to the mount.
    fn cached_mount(&self) -> Option<(u64, bool)> {
        let mut watch = self.path_cache.0.lock();
        if watch.state == PathState::Uncacheable {
            return None;
        }
        // Poll for events before walking the path, so that the next call notices a change that happens during
        // the walk.
        if watch.changed() || watch.state == PathState::Unknown {
            watch.refresh(self);
        }
        match watch.state {
            PathState::Resolved { mount, searchable } => Some((mount, searchable)),
            _ => None,
        }
    }

    #[cfg(test)]
    pub(super) fn is_path_cached(&self) -> bool {
        self.cached_mount().is_some()
    }

    /// Returns whether the next symlink must walk the mount point's path again.
    #[cfg(test)]
    pub(super) fn has_path_changed(&self) -> bool {
        self.path_cache.0.lock().has_component_changed()
    }

    /// Walks the mount point's path and watches its components. The path is uncacheable if a lookup along it
    /// might send a request to a server. The walk stops before such a lookup.
    fn walk_and_watch(&self, watch: &mut Watch) -> io::Result<PathState> {
        let table = Mounts::parse(&procfs::read(&self.proc, "self/mountinfo")?);
        let kind = |of: &FileId| table.find(of.mount).map(|mount| mount.kind.as_str()).unwrap_or_default();
        let mut names =
            self.mount_components().split(|&byte| byte == b'/').filter(|name| !name.is_empty()).peekable();

        let mut dir = statx::open(&*self.root.fd, c".", OFlags::empty())?;
        let mut current = self.root.ident;
        let mut searchable = true;
        while let Some(name) = names.next() {
            let sysfs = kind(&current) == SYSFS;
            if !sysfs && !LOCAL_FS_TYPES.contains(&kind(&current)) {
                return Ok(PathState::Uncacheable);
            }

            if searchable {
                searchable = watch.add(&dir, WatchFlags::ATTRIB).is_ok() && is_world_searchable(&dir);
            }
            let next = statx::open(&dir, name, OFlags::NOFOLLOW)?;
            let ident = FileId::of(&next)?;
            if ident.kind != Kind::Directory {
                return Ok(PathState::Uncacheable);
            }

            if ident.mount == current.mount && !sysfs {
                let renamed = WatchFlags::MOVE_SELF | WatchFlags::DELETE_SELF;
                if watch.add(&next, renamed).is_err() {
                    return Ok(PathState::Uncacheable);
                }
                // Look up the component again, because it may have been renamed before the watch was added.
                if !FileId::of(statx::open(&dir, name, OFlags::NOFOLLOW)?)?.same(&ident) {
                    return Ok(PathState::Unknown);
                }
            }

            if ident.dev == self.mount.dev {
                let at_root = ident.ino == ROOT && names.peek().is_none();
                return Ok(if at_root {
                    PathState::Resolved { mount: ident.mount, searchable }
                } else {
                    PathState::Elsewhere
                });
            }
            dir = next;
            current = ident;
        }
        Ok(PathState::Elsewhere)
    }
}

/// Caches the ID and the open /proc directory of the thread that called last.
///
/// A thread that creates one symlink often creates another. Each call needs the thread's root directory, and
/// opening the /proc directory is a large part of that cost.
///
/// The descriptor stays bound to the original thread. If the thread ID is reused, lookups through the
/// descriptor fail.
#[derive(Debug, Default)]
pub(super) struct LastCaller(Mutex<Option<(u32, OwnedFd)>>);

impl LastCaller {
    /// Identifies the root directory of `thread`. `proc` is an open /proc.
    pub(super) fn root_of(&self, proc: impl AsFd, thread: u32) -> io::Result<FileId> {
        // Take the entry out of the mutex while it is in use, so that other threads need not wait.
        let last = self.0.lock().take();
        let known = last.filter(|(known, _)| *known == thread).and_then(|(_, dir)| {
            let root = FileId::at(&dir, c"root").ok()?;
            Some((dir, root))
        });
        let (dir, root) = match known {
            Some(known) => known,
            None => {
                let dir = statx::open(proc, thread.to_string().as_str(), OFlags::DIRECTORY)?;
                let root = FileId::at(&dir, c"root")?;
                (dir, root)
            }
        };
        *self.0.lock() = Some((thread, dir));
        Ok(root)
    }
}

#[cfg(test)]
mod tests {
    use std::process::{Child, Command};

    use rustix::fs::CWD;

    use super::*;

    fn child() -> Child {
        Command::new("sleep").arg("600").spawn().expect("sleep starts")
    }

    #[test]
    fn last_caller_cache_handles_alternating_and_exited_callers() {
        let proc = statx::open(CWD, "/proc", OFlags::DIRECTORY).expect("/proc");
        let own = FileId::at(&proc, "self/root").expect("own root");
        let last = LastCaller::default();
        let mut first = child();
        let mut second = child();
        for pid in [first.id(), first.id(), second.id(), first.id()] {
            assert!(last.root_of(&proc, pid).expect("a root").same(&own));
        }
        for child in [&mut first, &mut second] {
            child.kill().expect("killed");
            child.wait().expect("waited for");
        }
        assert!(last.root_of(&proc, first.id()).is_err(), "a thread that is gone has no root");
    }
}
