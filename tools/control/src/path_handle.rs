//! A handle to the directory of a mount point. The path is resolved only once, so the tree is mounted on the
//! directory that was validated, even if the path changes in between.

use std::ffi::{OsStr, OsString};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{io, thread};

use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};
use rustix::fs::{
    AtFlags, CWD, FileType, OFlags, PROC_SUPER_MAGIC, Statx, StatxFlags, fstatfs, readlinkat, statx,
};
use rustix::io::Errno;
use uo2cb_fast_clock::unix_now;
use uo2cb_fusefs::resolve::{Met, Names, Walker, follow};
use uo2cb_sys::escape::{escape_path, strip_errno};
use uo2cb_sys::hang_detection::try_run_with_timeout;
use uo2cb_sys::mountinfo::{Id, Mounts};
use uo2cb_sys::procfs::fd_path;
use uo2cb_sys::statx::open;

/// The time limit for resolving a path, because a file system on the path may hang.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(5);
/// A symlink whose ctime is younger than this counts as recently changed, and may be about to change again.
const RECENT_CHANGE_AGE: Duration = Duration::from_secs(3);
/// How long a recently changed symlink must stay unchanged before it is trusted.
pub const SETTLED: Duration = Duration::from_millis(100);

/// Why a path cannot be resolved to a mount point.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum PathError {
    #[error("{}: no such directory", escape_path(.0))]
    NoMountPoint(PathBuf),
    #[error("{}: not a directory", escape_path(.0))]
    NotADirectory(PathBuf),
    #[error("{}: {}", escape_path(.0), strip_errno(.1))]
    MountPoint(PathBuf, io::Error),
    #[error("{}: a file system in this path is not responding; stop its server or unmount it", escape_path(.0))]
    UnresponsivePath(PathBuf),
    #[error(
        "{}: the symbolic link {} belongs to uid {}, who could change it at any time; specify its target \
         directory instead",
        escape_path(.0),
        escape_path(.1),
        .2
    )]
    ForeignSymlink(PathBuf, PathBuf, u32),
    #[error("{}: the mount point was replaced during the mount; nothing was mounted", escape_path(.0))]
    Replaced(PathBuf),
    #[error("{}", strip_errno(.0))]
    System(io::Error),
}

/// The absolute path with all symlinks resolved. Works even on a stale mount, or on a mount whose daemon does
/// not respond.
pub fn canonical(dir: &Path) -> Result<PathBuf, PathError> {
    Ok(PathHandle::open(dir, Follow::All)?.path)
}

/// A symlink that was followed during path resolution.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Link {
    device: (u32, u32),
    inode: u64,
    /// The symlink's ctime, in seconds and nanoseconds. Renaming the symlink updates it, but a quick change
    /// can go unnoticed because file system timestamps are coarse.
    ctime: (i64, u32),
}

/// Watches the directories of the followed symlinks with inotify. This detects a symlink that was replaced
/// temporarily and then restored.
#[derive(Debug, Default)]
struct LinkWatcher {
    inotify: Option<OwnedFd>,
    names: Vec<OsString>,
}

impl LinkWatcher {
    /// Watches the symlink `name` in `dir`. Errors are ignored. Without a watch, a change is detected only by
    /// comparing the symlinks before and after the mount.
    fn add(&mut self, dir: &OwnedFd, name: &OsStr) {
        self.names.push(name.to_owned());
        if self.inotify.is_none() {
            self.inotify = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK).ok();
        }
        let Some(queue) = &self.inotify else { return };
        let flags = WatchFlags::MOVED_FROM | WatchFlags::MOVED_TO | WatchFlags::CREATE | WatchFlags::DELETE;
        let _ = inotify::add_watch(queue, fd_path(dir), flags);
    }

    /// Whether a watched symlink may have changed. Returns true if an inotify event names one of the
    /// symlinks. Also returns true if the event queue has overflowed.
    fn changed(&self) -> bool {
        let Some(queue) = &self.inotify else { return false };
        let mut buffer = [MaybeUninit::uninit(); 4096];
        let mut events = inotify::Reader::new(queue, &mut buffer);
        while let Ok(event) = events.next() {
            let named = event.file_name().map(|name| OsStr::from_bytes(name.to_bytes()));
            if event.events().contains(ReadFlags::QUEUE_OVERFLOW)
                || named.is_some_and(|name| self.names.iter().any(|followed| followed == name))
            {
                return true;
            }
        }
        false
    }
}

/// An open handle to the directory, or other file, that a path resolves to.
#[derive(Debug)]
pub struct PathHandle {
    /// An `O_PATH` descriptor.
    pub fd: OwnedFd,
    /// The absolute path with all symlinks resolved.
    pub path: PathBuf,
    /// The ID of the mount that contains the file.
    pub id: Id,
    links: Vec<Link>,
    watcher: LinkWatcher,
}

/// How far to follow a path.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Follow {
    /// To its end.
    All,
    /// Stop as soon as the path enters a uo2cb tree, because the tree's daemon may be unresponsive. As an
    /// exception, continue if the rest of the path could lead out of the tree again.
    IntoTree,
}

impl PathHandle {
    /// Opens the file that `path` resolves to. Fails on a symlink owned by another user, who could redirect
    /// it at any time.
    pub fn open(path: &Path, follow: Follow) -> Result<Self, PathError> {
        let owned_path = path.to_owned();
        let found = try_run_with_timeout(RESOLVE_TIMEOUT, move || walk(&owned_path, follow));
        found.map_err(PathError::System)?.ok_or_else(|| PathError::UnresponsivePath(path.to_owned()))?
    }

    /// Whether `later` was reached through the same symlinks as `self`, and those symlinks have not changed
    /// since `self` was opened.
    pub fn same_links(&self, later: &Self) -> bool {
        self.links == later.links && !self.watcher.changed()
    }

    /// Whether the symlinks in the path have stayed unchanged since this handle was opened. A symlink with a
    /// recent ctime may be about to change again. If there is one, this call first sleeps for [`SETTLED`].
    pub fn links_are_stable(&self) -> bool {
        let now = unix_now(None);
        let is_recent = |link: &Link| {
            let changed = u64::try_from(link.ctime.0).map_or(Duration::ZERO, Duration::from_secs);
            changed.abs_diff(now) < RECENT_CHANGE_AGE
        };
        if self.links.iter().any(is_recent) {
            thread::sleep(SETTLED);
        }
        !self.watcher.changed()
    }

    /// A string that identifies the directory, for comparison in another process that also opens it.
    pub fn identity(&self) -> String {
        let inode = cached_statx(&self.fd).map(|found| found.stx_ino).unwrap_or_default();
        format!("{}:{inode}", self.id.shown())
    }

    /// Whether `self` and `other` are the same directory, seen through the same mount.
    pub fn same(&self, other: &Self) -> bool {
        let inode =
            |handle: &Self| cached_statx(&handle.fd).map(|found| (device_number(&found), found.stx_ino)).ok();
        self.id == other.id && inode(self) == inode(other)
    }
}

/// statx(2) from the kernel's cache, without a request to the file system.
fn cached_statx(fd: impl AsFd) -> Result<Statx, Errno> {
    statx(fd, c"", AtFlags::EMPTY_PATH | AtFlags::STATX_DONT_SYNC, StatxFlags::BASIC_STATS)
}

fn device_number(found: &Statx) -> (u32, u32) {
    (found.stx_dev_major, found.stx_dev_minor)
}

/// Classifies an error of a call on `path`.
pub fn mount_point_error(path: &Path, error: io::Error) -> PathError {
    match error.kind() {
        io::ErrorKind::NotFound => PathError::NoMountPoint(path.to_owned()),
        io::ErrorKind::NotADirectory => PathError::NotADirectory(path.to_owned()),
        // A relative path fails with ENOTCONN if the current directory is inside a stale mount. Unmounting
        // that mount does not help.
        io::ErrorKind::NotConnected => {
            let message = "the path is inside the mount of a daemon that has exited; \
                        change directory, for example with `cd $PWD`";
            PathError::MountPoint(path.to_owned(), io::Error::new(error.kind(), message))
        }
        _ => PathError::MountPoint(path.to_owned(), error),
    }
}

fn walk(path: &Path, how: Follow) -> Result<PathHandle, PathError> {
    let failed = |errno: Errno| mount_point_error(path, errno.into());
    let start = if path.is_absolute() { "/" } else { "." };
    let start = open(CWD, start, OFlags::NOFOLLOW).map_err(failed)?;
    if path.as_os_str().is_empty() {
        return Err(failed(Errno::NOENT));
    }

    let mut resolver = Resolver {
        path,
        how,
        links: Vec::new(),
        watcher: LinkWatcher::default(),
        mounts: Mounts::default(),
        bypassed_mounts: path.is_relative(),
    };
    let mut fd =
        follow(&mut resolver, start, &dot_after_trailing_slash(path.as_os_str().as_bytes().to_vec()))?;
    let Resolver { links, watcher, bypassed_mounts, .. } = resolver;
    if bypassed_mounts {
        fd = topmost(fd);
    }

    let id = Id::of(&fd).map_err(|error| PathError::MountPoint(path.to_owned(), error))?;
    let resolved = path_of(&fd).map_err(failed)?;
    if resolved.as_os_str().as_bytes().ends_with(b" (deleted)")
        && cached_statx(&fd).is_ok_and(|found| found.stx_nlink == 0)
    {
        return Err(failed(Errno::NOENT));
    }
    Ok(PathHandle { fd, path: resolved, id, links, watcher })
}

/// Appends `.` to a path with a trailing slash, so that its last component must be a directory.
fn dot_after_trailing_slash(mut path: Vec<u8>) -> Vec<u8> {
    if path.ends_with(b"/") {
        path.push(b'.');
    }
    path
}

fn path_of(fd: &OwnedFd) -> Result<PathBuf, Errno> {
    let path = readlinkat(CWD, fd_path(fd), Vec::new())?;
    Ok(OsString::from_vec(path.into_bytes()).into())
}

struct Resolver<'a> {
    path: &'a Path,
    how: Follow,
    links: Vec<Link>,
    watcher: LinkWatcher,
    /// Empty until a component needs the mount table.
    mounts: Mounts,
    /// True if the walk may have missed a mount on the directory that it has reached. The kernel enters a
    /// mount only when it looks up a name. Steps such as `.` or a magic link look up no name.
    bypassed_mounts: bool,
}

impl Walker for Resolver<'_> {
    type Place = OwnedFd;
    type Stop = PathError;

    fn root(&mut self) -> Result<OwnedFd, PathError> {
        self.bypassed_mounts = false;
        open(CWD, "/", OFlags::NOFOLLOW).map_err(|errno| self.fail(b"/", errno))
    }

    fn fail(&mut self, _: &[u8], errno: Errno) -> PathError {
        mount_point_error(self.path, errno.into())
    }

    fn step(&mut self, fd: OwnedFd, name: &[u8], rest: &Names<'_>) -> Result<Met<OwnedFd>, PathError> {
        let leaves = || name == b".." || rest.clone().any(|name| *name == *b"..");
        if self.how == Follow::IntoTree && !leaves() && in_tree(&fd, &mut self.mounts) {
            return Ok(Met::End(fd));
        }

        let failed = |errno: Errno| mount_point_error(self.path, errno.into());
        let next = open(&fd, name, OFlags::NOFOLLOW).map_err(failed)?;
        // If statx(2) fails, assume that `next` is not a symlink. The call fails on the root of another
        // user's FUSE mount, which cannot be a symlink.
        let found = cached_statx(&next)
            .ok()
            .filter(|found| FileType::from_raw_mode(found.stx_mode.into()) == FileType::Symlink);
        let Some(found) = found else {
            self.bypassed_mounts &= name == b".";
            return Ok(Met::Place(next));
        };

        let named = OsStr::from_bytes(name);
        if is_other_user(found.stx_uid) {
            return Err(PathError::ForeignSymlink(self.path.to_owned(), named.into(), found.stx_uid));
        }

        self.watcher.add(&fd, named);
        // Check the symlink again, because it may have been replaced before its directory was watched.
        let next = open(&fd, name, OFlags::NOFOLLOW).map_err(failed)?;
        let again = cached_statx(&next).map_err(failed)?;
        if (device_number(&again), again.stx_ino) != (device_number(&found), found.stx_ino) {
            return Err(PathError::Replaced(self.path.to_owned()));
        }

        let ctime = (found.stx_ctime.tv_sec, found.stx_ctime.tv_nsec);
        self.links.push(Link { device: device_number(&found), inode: found.stx_ino, ctime });
        // Let the kernel follow a magic link in /proc, whose target may differ from its text.
        if fstatfs(&fd).is_ok_and(|system| system.f_type == PROC_SUPER_MAGIC) {
            self.bypassed_mounts = true;
            return open(&fd, name, OFlags::empty()).map(Met::Jump).map_err(failed);
        }
        let body = readlinkat(&next, c"", Vec::new()).map_err(failed)?;
        Ok(Met::Link(fd, dot_after_trailing_slash(body.into_bytes())))
    }
}

/// Opens the root of the topmost mount on the directory `fd`. Returns `fd` itself if nothing is mounted
/// there.
fn topmost(fd: OwnedFd) -> OwnedFd {
    let found = || {
        let point = path_of(&fd).ok()?;
        // Find the mount in the mount table instead of opening the path again. The path leads elsewhere if
        // something has been mounted on a parent directory.
        Some(Mounts::read().ok()?.over(Id::of(&fd).ok()?, &point)?.open().ok()?.0)
    };
    found().unwrap_or(fd)
}

/// Whether a symlink's owner is neither root nor the current user. Returns false for an owner that is
/// unmapped in this user namespace, because that owner may be root.
fn is_other_user(uid: u32) -> bool {
    let unmapped = || {
        let number = |file: &str| std::fs::read_to_string(file).ok()?.trim().parse().ok();
        let all = |map: String| map.split_whitespace().eq(["0", "0", "4294967295"]);
        number("/proc/sys/kernel/overflowuid") == Some(uid)
            && std::fs::read_to_string("/proc/self/uid_map").is_ok_and(|map| !all(map))
    };
    uid != 0 && uid != rustix::process::geteuid().as_raw() && !unmapped()
}

/// Whether the descriptor is in a uo2cb tree that contains no further mounts. Reads the mount table into `mounts`
/// if the descriptor's mount is missing there.
fn in_tree(fd: &OwnedFd, mounts: &mut Mounts) -> bool {
    // Check the major number first, which is 0 for FUSE mounts. This function runs for each path component,
    // and reading the mount table can be slow.
    if cached_statx(fd).is_ok_and(|found| found.stx_dev_major != 0) {
        return false;
    }

    let Ok(id) = Id::of(fd) else { return false };
    if mounts.get(id).is_none() {
        *mounts = Mounts::read().unwrap_or_default();
    }
    mounts.get(id).is_some_and(|mount| mount.ours && !mounts.carries(mount))
}
