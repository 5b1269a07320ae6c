//! Resolves the target of a symlink(2) call from the caller's point of view.
//!
//! configfs resolves a symlink's target during the call. An absolute path starts at the caller's root
//! directory, and a relative path at the caller's current directory. A FUSE server receives only the target
//! string and the caller's thread ID, so it must do the same work itself.
//!
//! During the call, the kernel keeps the new link's directory locked. A path lookup that needs a reply from
//! this server would deadlock. The path is therefore walked in two ways:
//! - Outside the mount, the kernel looks up one component at a time. It is never asked to search a directory
//!   of the mount.
//! - Inside the mount, the components are looked up in memory, through [`Inside`].
//!
//! The walk recognizes the mount by the device number of its superblock. That number is the same through bind
//! mounts, in other mount namespaces and under chroot. The inode number then shows where the path entered the
//! tree.
//!
//! A lookup in another file system may block indefinitely. That file system may even be waiting for this
//! server. Resolution therefore has two entry points:
//! - [`Resolver::resolve_in_mount`] resolves targets in the tree, and sends no request to other file systems.
//! - [`Resolver::resolve_blocking`] handles all other targets. It runs on a separate thread with the caller's
//!   credentials.
//!
//! The known differences from configfs affect only unusual setups:
//! - A file system that is mounted over a directory *inside* the tree is ignored.
//! - If this process cannot assume the caller's credentials, another user's path may pass only through
//!   world-searchable directories.
//! - Before Linux 5.8, statx(2) reports no mount IDs. A path that leaves the mount through `..` can then fail
//!   with ENOENT if the caller is another user.

mod component_walk;
mod credentials;
mod error;
mod fast_path;
mod mount_aware_walker;

#[cfg(test)]
mod tests;

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::fs::{CWD, OFlags};
use uo2cb_core::Caller;

pub use self::component_walk::{Met, Names, Walker, follow};
pub use self::credentials::is_dumpable;
pub use self::error::Failure;

pub(crate) use self::credentials::Credentials;
use self::fast_path::{LastCaller, MountPathCache};
use self::mount_aware_walker::{Stop, Walk};
use crate::inode::ROOT;
use uo2cb_sys::mountinfo::Id;
use uo2cb_sys::procfs;
use uo2cb_sys::statx::{self, FileId};

const NAME_MAX: usize = 255;

/// Includes the terminating NUL.
const PATH_MAX: usize = 4096;

/// The result of looking up a name in a directory of the tree.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// A directory, by its inode number.
    Directory(u64),
    /// An attribute.
    File,
    /// A symlink and its target, which is relative to the directory that contains the link.
    Link(Vec<u8>),
    /// The name does not exist, or the directory has been removed.
    Missing,
    /// The caller lacks search permission on the directory.
    Denied,
}

/// A target that could not be resolved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unresolved {
    /// Why the target could not be resolved.
    pub failure: Failure,
    /// The component whose lookup failed; empty if the failure was not at a component.
    pub component: Vec<u8>,
}

/// In-memory lookups in the tree that the mount serves.
///
/// Inode numbers are the ones that this server reports to the kernel. The root is inode 1.
pub trait Inside {
    /// Returns whether the caller has search permission on the directory `dir`.
    fn may_search(&self, dir: u64) -> bool;

    /// Looks up `name`, which is neither `.` nor `..`, in the directory `dir`, after checking the caller's
    /// permission.
    fn step(&self, dir: u64, name: &[u8]) -> Step;

    /// Returns the parent of the directory `dir`, or its former parent if it has been removed. Returns `None`
    /// for the root.
    fn parent(&self, dir: u64) -> Option<u64>;

    /// An optional shortcut for a `path` that leads from `dir` through subdirectories only. Returns the
    /// directory that repeated calls of [`step`](Self::step) would reach.
    ///
    /// `None` is always a valid result. The path is then walked step by step.
    fn descend(&self, dir: u64, path: &[u8]) -> Option<u64> {
        let _ = (dir, path);
        None
    }
}

/// The kernel's identifiers for a mount of the tree.
#[derive(Clone, Debug)]
pub struct MountId {
    dev: (u32, u32),
    path: PathBuf,
    /// The mount's two IDs: the unique ID, which is never reused, and the ID that mountinfo shows. `None` if
    /// they are not known, or if the mount's root is not the root of the tree.
    mount_ids: Option<(u64, u64)>,
}

impl MountId {
    /// Identifies the mount at `path`, which must be absolute and free of symlinks.
    ///
    /// The tree must already be mounted. The FUSE server need not be running yet, because this function does
    /// not wait for it.
    pub fn of(path: &Path) -> io::Result<Self> {
        let fd = statx::open(CWD, path, OFlags::DIRECTORY)?;
        let ident = FileId::of(&fd)?;
        let both_ids = Id::of(&fd)?.both_ids();
        let mount_ids = if ident.ino == ROOT { both_ids } else { None };
        Ok(Self { dev: ident.dev, path: path.to_owned(), mount_ids })
    }

    /// Major and minor device number, as stat(2) shows them.
    #[must_use]
    pub fn dev(&self) -> (u32, u32) {
        self.dev
    }
}

/// Resolves targets for the callers of one mount.
#[derive(Debug)]
pub struct Resolver {
    mount: MountId,
    proc: OwnedFd,
    /// Whether `proc` belongs to the PID namespace of this process.
    proc_is_own: bool,
    root: Root,
    uid: u32,
    dumpable: bool,
    path_cache: MountPathCache,
    last_caller: LastCaller,
}

/// The root directory of a process.
#[derive(Clone, Debug)]
struct Root {
    fd: Arc<OwnedFd>,
    ident: FileId,
}

impl Root {
    fn new(fd: OwnedFd) -> rustix::io::Result<Self> {
        Ok(Self { ident: FileId::of(&fd)?, fd: Arc::new(fd) })
    }
}

impl Resolver {
    /// Creates a resolver for `mount`. It keeps a few descriptors open, but none on the mount itself.
    pub fn new(mount: MountId) -> io::Result<Self> {
        let proc = statx::open(CWD, "/proc", OFlags::DIRECTORY)?;
        let root = Root::new(statx::open(CWD, "/", OFlags::DIRECTORY)?)?;
        let path_cache = MountPathCache::new(&proc);
        Ok(Self {
            mount,
            proc_is_own: procfs::try_is_own(&proc)?,
            proc,
            root,
            uid: rustix::process::geteuid().as_raw(),
            dumpable: is_dumpable(),
            path_cache,
            last_caller: LastCaller::default(),
        })
    }

    /// Resolves `target` as `caller` would, and returns the inode number of the resulting directory. The root
    /// of the tree is inode 1. Returns `None` if resolution would need a request to another file system.
    ///
    /// `caller` must be blocked in symlink(2) during this call.
    ///
    /// The caller's root directory is unknown if the caller is in another PID namespace (PID 0), or if this
    /// process may not inspect it. Absolute targets then start at the root directory of this process.
    pub fn resolve_in_mount(
        &self,
        caller: Caller,
        target: &[u8],
        inside: &dyn Inside,
    ) -> Option<Result<u64, Unresolved>> {
        if let Err(failure) = check_length(target) {
            return Some(Err(Unresolved { failure, component: Vec::new() }));
        }
        let mut walk = Walk::new(self, self.visible_tid(caller.pid), inside);
        let result = match self.below_mount(target).and_then(|rest| Some((rest, self.enter_mount(caller)?))) {
            Some((rest, dir)) => walk.run(dir, rest),
            None => walk.start(target),
        };
        match result {
            Ok(ino) => Some(Ok(ino)),
            Err(Stop::OutOfScope) => None,
            Err(Stop::Failure(failure)) => Some(Err(Unresolved { failure, component: walk.component })),
        }
    }

    /// Like [`Self::resolve_in_mount`], but follows any path and so may block indefinitely. The calling thread
    /// permanently assumes the credentials of `caller`, so it should exit soon afterwards.
    pub fn resolve_blocking(
        &self,
        caller: Caller,
        target: &[u8],
        inside: &dyn Inside,
    ) -> Result<u64, Unresolved> {
        let mut walk = Walk::new(self, self.visible_tid(caller.pid), inside);
        let result = check_length(target).map_err(Stop::Failure).and_then(|()| {
            let assume_credentials = || self.credentials(caller).assume(&self.proc, self.dumpable);
            let start = walk.everywhere(target[0] == b'/', assume_credentials)?;
            walk.run(start, target)
        });
        result.map_err(|stop| match stop {
            Stop::Failure(failure) => Unresolved { failure, component: walk.component },
            Stop::OutOfScope => Unresolved { failure: Failure::NoWayOut, component: walk.component },
        })
    }

    pub(crate) fn credentials(&self, caller: Caller) -> Credentials {
        Credentials::of(&self.proc, Caller { pid: self.visible_tid(caller.pid), ..caller })
    }

    /// The path of the current directory of `caller`, for a log message.
    #[must_use]
    pub fn current_directory(&self, caller: Caller) -> Option<PathBuf> {
        let thread = Some(self.visible_tid(caller.pid)).filter(|thread| *thread != 0)?;
        let link = rustix::fs::readlinkat(&self.proc, format!("{thread}/cwd"), Vec::new()).ok()?;
        Some(PathBuf::from(std::ffi::OsString::from_vec(link.into_bytes())))
    }

    /// Returns the caller's thread ID in /proc, or 0 if /proc does not show the caller.
    fn visible_tid(&self, pid: u32) -> u32 {
        if self.proc_is_own { pid } else { 0 }
    }

    /// Returns why [`visible_tid`](Self::visible_tid) returned 0.
    fn invisible_caller_error(&self) -> Failure {
        if self.proc_is_own { Failure::CallerOutside } else { Failure::ForeignProc }
    }

    fn below_mount<'t>(&self, target: &'t [u8]) -> Option<&'t [u8]> {
        let path = self.mount.path.as_os_str().as_bytes();
        let rest = target.strip_prefix(path)?;
        let is_absolute = path.len() > 1 && path[0] == b'/';
        (is_absolute && (rest.is_empty() || rest[0] == b'/')).then_some(rest)
    }
}

/// Permanently switches the calling thread to the file system credentials of `caller`, as far as possible.
/// `proc` is a descriptor for /proc.
///
/// The switch clears the process's dumpable flag. If `dumpable` is true, this function sets the flag again.
/// Pass the flag's original value, read before any thread called this function.
pub fn take_on_rights(proc: impl AsFd, caller: Caller, dumpable: bool) {
    Credentials::of(&proc, caller).assume(&proc, dumpable);
}

/// The checks that the kernel makes before it looks up any component.
fn check_length(target: &[u8]) -> Result<(), Failure> {
    match target.len() {
        0 => Err(Failure::Missing),
        PATH_MAX.. => Err(Failure::TooLong),
        _ => Ok(()),
    }
}

fn root_link(thread: u32) -> String {
    format!("{thread}/root")
}
