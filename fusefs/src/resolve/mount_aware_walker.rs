//! Resolves a path component by component. Components inside the tree are looked up in memory, and all others
//! through the kernel.

use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::sync::Arc;

use rustix::fs::OFlags;
use rustix::io::Errno;
use uo2cb_sys::mountinfo::Mounts;
use uo2cb_sys::procfs::{self, is_gone};
use uo2cb_sys::statx::{self, FileId, Kind, Link};

use super::component_walk::{Met, Names, Walker, follow};
use super::credentials::{AccessCheck, is_world_searchable};
use super::{Failure, Inside, NAME_MAX, ROOT, Resolver, Root, Step, root_link};

#[derive(Clone, Debug)]
pub(super) enum Dir {
    /// A directory of another file system.
    Outside(Arc<OwnedFd>),
    /// A directory of the tree: its inode number, and the mount through which the walk reached it.
    Inside(u64, EntryMount),
}

/// The mount through which a walk entered the tree. It is needed to resolve `..` at the root of that mount.
#[derive(Clone, Debug)]
pub(super) struct EntryMount {
    pub(super) mount: u64,
    /// The directory of the tree at the root of the mount, if known.
    pub(super) root: Option<u64>,
    /// The directory that contains the mount point, if the walk entered the mount from that directory.
    pub(super) outer: Option<Arc<OwnedFd>>,
}

impl EntryMount {
    pub(super) fn whole_tree(mount: u64) -> Self {
        Self { mount, root: Some(ROOT), outer: None }
    }
}

/// The part of the file system that a walk may visit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    /// The walk stays inside the tree, where no lookup can block.
    Tree,
    /// All file systems, with this kind of permission check.
    Everywhere(AccessCheck),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stop {
    Failure(Failure),
    /// The path leaves the walk's scope.
    OutOfScope,
}

impl From<Failure> for Stop {
    fn from(failure: Failure) -> Self {
        Self::Failure(failure)
    }
}

impl From<Errno> for Stop {
    fn from(errno: Errno) -> Self {
        Self::Failure(errno.into())
    }
}

/// The state of one path resolution.
pub(super) struct Walk<'a> {
    resolver: &'a Resolver,
    /// The caller's thread ID, or 0 if the caller is not visible in /proc.
    caller: u32,
    inside: &'a dyn Inside,
    scope: Scope,
    /// The caller's root directory, looked up on first use.
    root: Option<Root>,
    /// The caller's mount table, read on first use.
    mounts: Option<Mounts>,
    /// The component at which the walk failed, or empty if it did not fail at a component.
    pub(super) component: Vec<u8>,
}

impl<'a> Walk<'a> {
    pub(super) fn new(resolver: &'a Resolver, caller: u32, inside: &'a dyn Inside) -> Self {
        let scope = Scope::Tree;
        let component = Vec::new();
        Self { resolver, caller, inside, scope, root: None, mounts: None, component }
    }

    /// Lets the walk enter other file systems, and returns the directory at which it starts.
    /// `assume_credentials` changes the credentials of this thread. It runs last, after the caller's root and
    /// the starting directory have been looked up.
    pub(super) fn everywhere(
        &mut self,
        absolute: bool,
        assume_credentials: impl FnOnce() -> AccessCheck,
    ) -> Result<Dir, Stop> {
        self.scope = Scope::Everywhere(AccessCheck::Kernel);
        self.callers_root()?;
        let start = if absolute { self.at_root()? } else { self.at_cwd()? };
        self.scope = Scope::Everywhere(assume_credentials());
        Ok(start)
    }

    pub(super) fn start(&mut self, target: &[u8]) -> Result<u64, Stop> {
        let from = if target.first() == Some(&b'/') { self.at_root()? } else { self.at_cwd()? };
        self.run(from, target)
    }

    pub(super) fn run(&mut self, dir: Dir, path: &[u8]) -> Result<u64, Stop> {
        if let Dir::Inside(start, _) = dir {
            if let Some(ino) = self.inside.descend(start, path) {
                return Ok(ino);
            }
        }
        match follow(self, dir, path)? {
            Dir::Inside(ino, _) => Ok(ino),
            Dir::Outside(_) => Err(Failure::OutsideDirectory.into()),
        }
    }

    fn advance(&mut self, dir: Dir, name: &[u8]) -> Result<Met<Dir>, Stop> {
        match name {
            b"." => {
                self.check_search(&dir)?;
                Ok(Met::Place(dir))
            }
            b".." => {
                self.check_search(&dir)?;
                self.up(dir).map(Met::Place)
            }
            name => self.enter(dir, name),
        }
    }

    /// Checks the caller's search permission on a directory. [`enter`](Self::enter) does its own check.
    fn check_search(&self, dir: &Dir) -> Result<(), Stop> {
        match dir {
            Dir::Inside(dir, _) if self.inside.may_search(*dir) => Ok(()),
            Dir::Inside(..) => Err(Failure::Denied.into()),
            Dir::Outside(dir) => {
                self.check_outside_lookup(dir)?;
                statx::open(dir, c".", OFlags::empty())?;
                Ok(())
            }
        }
    }

    /// Checks whether the walk may search `dir`, a directory of another file system. Call this before every
    /// such lookup.
    ///
    /// The kernel checks only the credentials of this thread. If this thread lacks the caller's credentials,
    /// `dir` must be world-searchable.
    fn check_outside_lookup(&self, dir: &Arc<OwnedFd>) -> Result<(), Stop> {
        match self.scope {
            Scope::Tree => Err(Stop::OutOfScope),
            Scope::Everywhere(AccessCheck::WorldSearchable) if !is_world_searchable(dir) => {
                Err(Failure::Denied.into())
            }
            Scope::Everywhere(_) => Ok(()),
        }
    }

    fn enter(&mut self, dir: Dir, name: &[u8]) -> Result<Met<Dir>, Stop> {
        match dir {
            Dir::Outside(dir) => self.enter_outside(dir, name),
            Dir::Inside(..) if name.len() > NAME_MAX => Err(Failure::TooLong.into()),
            Dir::Inside(ino, entry_mount) => match self.inside.step(ino, name) {
                Step::Directory(next) => Ok(Met::Place(Dir::Inside(next, entry_mount))),
                Step::Link(body) => Ok(Met::Link(Dir::Inside(ino, entry_mount), body)),
                Step::File => Err(Failure::NotDirectory.into()),
                Step::Missing => Err(Failure::Missing.into()),
                Step::Denied => Err(Failure::Denied.into()),
            },
        }
    }

    /// Looks up `name` in a directory outside the tree. The result may be a directory of the FUSE mount, but
    /// the lookup never searches inside that mount.
    fn enter_outside(&mut self, dir: Arc<OwnedFd>, name: &[u8]) -> Result<Met<Dir>, Stop> {
        self.check_outside_lookup(&dir)?;
        let (fd, ident) = statx::step(&dir, name)?;
        if ident.kind != Kind::Link {
            return self.classify(fd, ident, Some(dir)).map(Met::Place);
        }

        let fd = match Link::of(&dir, name, fd)? {
            Link::Text(body) => return Ok(Met::Link(Dir::Outside(dir), body)),
            // The link is /proc/self or /proc/thread-self, which would resolve to the daemon instead of the
            // caller. Open the caller's /proc directory directly.
            Link::Reader if self.caller == 0 => return Err(self.resolver.invisible_caller_error().into()),
            Link::Reader => statx::open(&self.resolver.proc, self.caller.to_string(), OFlags::empty())
                .map_err(|errno| self.proc_failure(errno))?,
            // A /proc magic link may be followed only with ptrace access to its process. This thread lacks
            // the caller's credentials, so the kernel cannot check the caller's access. Deny the lookup.
            Link::Object if self.scope == Scope::Everywhere(AccessCheck::WorldSearchable) => {
                return Err(Failure::Denied.into());
            }
            Link::Object => statx::open(&dir, name, OFlags::empty())?,
        };

        let ident = FileId::of(&fd)?;
        self.classify(fd, ident, None).map(Met::Jump)
    }

    /// `outer` is the directory in which `fd` was found by name, if any.
    fn classify(&self, fd: OwnedFd, ident: FileId, outer: Option<Arc<OwnedFd>>) -> Result<Dir, Stop> {
        if ident.kind != Kind::Directory {
            return Err(Failure::NotDirectory.into());
        }
        if ident.dev != self.resolver.mount.dev {
            return Ok(Dir::Outside(Arc::new(fd)));
        }
        // If `outer` is set, the walk has just stepped from another file system into the tree. Such a step
        // crosses a mount point, so this directory is the root of the mount.
        let root = outer.as_ref().map(|_| ident.ino);
        Ok(Dir::Inside(ident.ino, EntryMount { mount: ident.mount, root, outer }))
    }

    /// Resolves `..`, which does not lead above the caller's root.
    fn up(&mut self, dir: Dir) -> Result<Dir, Stop> {
        match dir {
            Dir::Outside(dir) => {
                let current = FileId::of(&dir)?;
                if self.callers_root()?.ident.same(&current) {
                    return Ok(Dir::Outside(dir));
                }
                let fd = statx::open(&dir, c"..", OFlags::empty())?;
                let ident = FileId::of(&fd)?;
                self.classify(fd, ident, None)
            }
            Dir::Inside(ino, entry_mount) => self.up_inside(ino, entry_mount),
        }
    }

    fn up_inside(&mut self, ino: u64, mut entry_mount: EntryMount) -> Result<Dir, Stop> {
        let mount = self.resolver.mount.dev;
        let root = self.callers_root()?.ident;
        if root.dev == mount && root.ino == ino && root.mount == entry_mount.mount {
            return Ok(Dir::Inside(ino, entry_mount));
        }
        let top = match entry_mount.root {
            Some(top) => top,
            None if ino == ROOT => ROOT,
            None if self.scope == Scope::Tree => return Err(Stop::OutOfScope),
            None => self.root_of_mount(entry_mount.mount)?,
        };
        entry_mount.root = Some(top);
        if ino == top {
            return self.leave_mount(ino, entry_mount);
        }
        let parent = self.inside.parent(ino).ok_or(Failure::Missing)?;
        Ok(Dir::Inside(parent, entry_mount))
    }

    fn leave_mount(&mut self, ino: u64, entry_mount: EntryMount) -> Result<Dir, Stop> {
        if self.scope == Scope::Tree {
            return Err(Stop::OutOfScope);
        }
        if let Some(outer) = entry_mount.outer {
            return Ok(Dir::Outside(outer));
        }

        let Some(bottom) = self.mounts(entry_mount.mount)?.bottom(entry_mount.mount).cloned() else {
            // The mount is not in the caller's mount table. Stay at the mount's root, as the kernel does for
            // `..` in this case.
            return Ok(Dir::Inside(ino, entry_mount));
        };
        let Some(above) = bottom.point.parent() else { return Ok(Dir::Inside(ino, entry_mount)) };

        // Walk from the root to the parent of the mount point. No symlinks need to be followed, because paths
        // in the mount table contain none.
        let mut dir = self.at_root()?;
        for name in Names::new(above.as_os_str().as_bytes()) {
            let Ok(Met::Place(next)) = self.enter(dir, &name) else { return Err(Failure::NoWayOut.into()) };
            dir = next;
        }

        // Another mount may cover the path that the mount table shows, so check the mount ID.
        let reached = match &dir {
            Dir::Outside(dir) => FileId::of(dir)?.mount,
            Dir::Inside(_, entry_mount) => entry_mount.mount,
        };
        if reached == bottom.parent { Ok(dir) } else { Err(Failure::NoWayOut.into()) }
    }

    /// Returns the directory of the tree that appears at the top of `mount`. This is the tree's root, unless
    /// `mount` is a bind mount of a subdirectory.
    fn root_of_mount(&mut self, mount: u64) -> Result<u64, Stop> {
        let Some(path) = self.mounts(mount)?.find(mount).map(|mount| mount.root.clone()) else {
            return Ok(ROOT);
        };
        let mut dir = ROOT;
        for name in Names::new(path.as_os_str().as_bytes()) {
            match self.inside.step(dir, &name) {
                Step::Directory(next) => dir = next,
                _ => return Err(Failure::NoWayOut.into()),
            }
        }
        Ok(dir)
    }

    /// Returns the caller's mount table for a lookup of the mount ID `mount`. Fails if that ID is 0, which
    /// means unknown.
    fn mounts(&mut self, mount: u64) -> Result<&Mounts, Stop> {
        if mount == 0 {
            return Err(Failure::NoWayOut.into());
        }
        if self.mounts.is_none() {
            let proc = &self.resolver.proc;
            let own = || procfs::read(proc, "self/mountinfo");
            let read = match self.caller {
                0 => own(),
                caller => match procfs::read(proc, &format!("{caller}/mountinfo")) {
                    Err(Errno::ACCESS | Errno::PERM) => own(),
                    other => other,
                },
            };
            self.mounts = Some(Mounts::parse(&read.map_err(|errno| self.proc_failure(errno))?));
        }
        self.mounts.as_ref().ok_or(Failure::NoWayOut.into())
    }

    /// Returns the caller's root directory, or the root of this process if the caller's is inaccessible.
    fn callers_root(&mut self) -> Result<&Root, Stop> {
        if self.root.is_none() {
            self.root = Some(self.open_callers_root()?);
        }
        self.root.as_ref().ok_or(Failure::CallerGone.into())
    }

    fn open_callers_root(&self) -> Result<Root, Stop> {
        let own = &self.resolver.root;
        if self.caller == 0 {
            return Ok(own.clone());
        }
        let proc = &self.resolver.proc;
        let path = root_link(self.caller);
        let root = match FileId::at(proc, path.as_str()) {
            Ok(ident) if ident.same(&own.ident) => Ok(own.clone()),
            Ok(_) => statx::open(proc, path.as_str(), OFlags::empty()).and_then(Root::new),
            Err(Errno::ACCESS | Errno::PERM) => Ok(own.clone()),
            Err(error) => Err(error),
        };
        root.map_err(|errno| self.proc_failure(errno).into())
    }

    fn at_root(&mut self) -> Result<Dir, Stop> {
        let mount = self.resolver.mount.dev;
        let root = self.callers_root()?;
        Ok(if root.ident.dev == mount {
            let entry_mount = EntryMount { mount: root.ident.mount, root: None, outer: None };
            Dir::Inside(root.ident.ino, entry_mount)
        } else {
            Dir::Outside(Arc::clone(&root.fd))
        })
    }

    fn at_cwd(&self) -> Result<Dir, Stop> {
        if self.caller == 0 {
            return Err(self.resolver.invisible_caller_error().into());
        }

        let proc = &self.resolver.proc;
        let path = format!("{}/cwd", self.caller);
        let to_failure = |errno| self.proc_failure(errno);
        let (ident, unique) = statx::ident_with_unique_mount_id(proc, path.as_str()).map_err(to_failure)?;

        let mount = &self.resolver.mount;
        match (mount.mount_ids, unique) {
            _ if ident.dev != mount.dev && self.scope == Scope::Tree => Err(Stop::OutOfScope),
            // Usually the caller's current directory is in the daemon's own mount. No further lookup is
            // needed then.
            (Some((own, number)), Some(unique)) if ident.dev == mount.dev && own == unique => {
                Ok(Dir::Inside(ident.ino, EntryMount::whole_tree(number)))
            }
            _ => {
                let fd = statx::open(proc, path.as_str(), OFlags::empty()).map_err(to_failure)?;
                let ident = FileId::of(&fd)?;
                self.classify(fd, ident, None)
            }
        }
    }

    /// Converts an error from reading the caller's /proc files. A missing file does not prove that the caller
    /// has exited, because `hidepid` can hide the file.
    fn proc_failure(&self, errno: Errno) -> Failure {
        match errno {
            Errno::NOENT | Errno::SRCH if is_gone(self.caller) => Failure::CallerGone,
            Errno::NOENT | Errno::SRCH | Errno::ACCESS | Errno::PERM => Failure::CallerHidden,
            other => other.into(),
        }
    }
}

impl Walker for Walk<'_> {
    type Place = Dir;
    type Stop = Stop;

    fn root(&mut self) -> Result<Dir, Stop> {
        self.at_root()
    }

    fn step(&mut self, dir: Dir, name: &[u8], _: &Names<'_>) -> Result<Met<Dir>, Stop> {
        let result = self.advance(dir, name);
        if result.is_err() {
            self.component = name.to_vec();
        }
        result
    }

    fn fail(&mut self, name: &[u8], errno: Errno) -> Stop {
        self.component = name.to_vec();
        errno.into()
    }
}
