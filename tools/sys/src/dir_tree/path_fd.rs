//! Walks a directory tree through `O_PATH` descriptors, so that no symlink or mount can redirect the walk.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File, Metadata, Permissions};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use rustix::fs::{AtFlags, CWD, Dir, Mode, OFlags, openat, unlinkat};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

use crate::error::with_context;
use crate::escape::escape_path;
use crate::{mountinfo, statx};

/// Identifies a file. It includes the birth time, because a new file can reuse the inode number of a deleted one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Identity {
    pub(super) device: u64,
    pub(super) inode: u64,
    /// The time since the epoch, if the file system records it.
    pub(super) birth: Option<Duration>,
}

impl Identity {
    pub(super) fn of(metadata: &Metadata) -> Self {
        let birth = metadata.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
        Self { device: metadata.dev(), inode: metadata.ino(), birth }
    }
}

/// An `O_PATH` descriptor of a file or directory that a walk has reached.
#[derive(Debug)]
pub(super) struct PathFd {
    pub(super) fd: File,
    /// The path for messages.
    pub(super) path: PathBuf,
    pub(super) identity: Identity,
    /// The mount that contains the file. The kernel does not reuse this ID while `fd` is open.
    pub(super) mount: mountinfo::Id,
    /// The first file on this mount that the walk has opened.
    pub(super) mount_root: Identity,
    /// The birth time of the temporary directory that contains this one.
    earliest_birth: Option<Duration>,
}

impl PathFd {
    /// Opens `path` as any program would, through symlinks and mounts.
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let fd = statx::open(CWD, path, OFlags::DIRECTORY).map_err(|errno| error_at(path, errno))?;
        Self::new(fd, path.into())
    }

    /// Opens the directory that contains `path`, and returns it with the last component of `path`.
    pub(super) fn parent_of(path: &Path) -> io::Result<(Self, &OsStr)> {
        let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
            return Err(error_at(path, Errno::INVAL));
        };
        let parent = if parent == Path::new("") { Path::new(".") } else { parent };
        Ok((Self::open(parent)?, name))
    }

    fn new(fd: OwnedFd, path: PathBuf) -> io::Result<Self> {
        let fd = File::from(fd);
        let mount = mountinfo::Id::of(&fd).map_err(|error| error_at(&path, error))?;
        let metadata = fd.metadata().map_err(|error| error_at(&path, error))?;
        let identity = Identity::of(&metadata);
        Ok(Self { fd, path, identity, mount, mount_root: identity, earliest_birth: None })
    }

    /// Declares that uo2cb has created this directory. An older directory below it must have been moved there,
    /// so it is refused.
    pub(super) fn created_by_uo2cb(self) -> Self {
        Self { earliest_birth: self.identity.birth, ..self }
    }

    /// Opens the subdirectory `name`. Fails if it is a symlink or a mount point.
    pub(super) fn enter(&self, name: &OsStr) -> io::Result<Self> {
        self.child(self.open_subdirectory(name)?, name)
    }

    /// Opens `name`, whatever its type. It may be a mount point, so the caller must check `mount_root`.
    pub(super) fn lookup(&self, name: &OsStr) -> io::Result<Option<Self>> {
        match statx::open(&self.fd, name, OFlags::NOFOLLOW) {
            Ok(fd) => self.child(fd, name).map(Some),
            Err(Errno::NOENT) => Ok(None),
            Err(errno) => Err(self.error_at(name)(errno)),
        }
    }

    /// Wraps a descriptor of the entry `name`.
    pub(super) fn child(&self, fd: OwnedFd, name: &OsStr) -> io::Result<Self> {
        let child = Self::new(fd, self.path.join(name))?;
        if child.mount != self.mount {
            return Ok(child);
        }

        let is_older = child.identity.birth.is_some() && child.identity.birth < self.earliest_birth;
        if is_older && child.metadata()?.is_dir() {
            return Err(
                child.error("this directory was moved here from elsewhere; move it back or remove it")
            );
        }
        Ok(Self { mount_root: self.mount_root, earliest_birth: self.earliest_birth, ..child })
    }

    /// Opens the parent directory, which must still be `expected`.
    pub(super) fn leave(&self, expected: Identity) -> io::Result<Self> {
        let fd = self.open_subdirectory("..".as_ref())?;
        let parent = Self::new(fd, self.path.parent().unwrap_or(&self.path).into())?;
        // On overlayfs, a copy-up changes the birth time.
        if (parent.identity.device, parent.identity.inode) != (expected.device, expected.inode) {
            return Err(self.error("it was moved during its removal"));
        }
        Ok(Self { mount_root: self.mount_root, earliest_birth: self.earliest_birth, ..parent })
    }

    /// Opens the directory `name`. If it is on another mount, fails with EBUSY and sends no request to that mount.
    ///
    /// The check uses mount IDs, because a bind mount can have the same device number.
    fn open_subdirectory(&self, name: &OsStr) -> io::Result<OwnedFd> {
        let fd =
            statx::open(&self.fd, name, OFlags::DIRECTORY | OFlags::NOFOLLOW).map_err(self.error_at(name))?;
        let mount = mountinfo::Id::of(&fd).map_err(self.error_at(name))?;
        if mount != self.mount {
            return Err(self.error_at(name)(Errno::BUSY));
        }
        Ok(fd)
    }

    /// Opens `name` for I/O. A new file is accessible only to its owner.
    pub(super) fn open_file(&self, name: &OsStr, flags: OFlags) -> io::Result<File> {
        let flags = flags | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
        let fd = openat(&self.fd, name, flags, Mode::RUSR | Mode::WUSR).map_err(self.error_at(name))?;
        Ok(fd.into())
    }

    pub(super) fn metadata(&self) -> io::Result<Metadata> {
        self.fd.metadata().map_err(|error| error_at(&self.path, error))
    }

    pub(super) fn names(&self) -> io::Result<Vec<OsString>> {
        let mut names = Vec::new();
        for entry in Dir::new(self.open_file(".".as_ref(), OFlags::DIRECTORY)?)? {
            let entry = entry.map_err(|errno| error_at(&self.path, errno))?;
            let name = OsStr::from_bytes(entry.file_name().to_bytes());
            if name != "." && name != ".." {
                names.push(name.into());
            }
        }
        Ok(names)
    }

    /// Removes the entry `name` from this directory, if it exists. Fails if it is a mount point.
    pub(super) fn unlink(&self, name: &OsStr, flags: AtFlags) -> io::Result<()> {
        match unlinkat(&self.fd, name, flags) {
            Err(Errno::NOENT) => Ok(()),
            other => other.map_err(self.error_at(name)),
        }
    }

    /// Gives the owner full access, which a command may have taken away. If this fails, the next step reports it.
    pub(super) fn make_writable(&self) {
        if self.fd.metadata().is_ok_and(|metadata| metadata.mode() & 0o700 != 0o700) {
            let _ = fs::set_permissions(self.proc_path(), Permissions::from_mode(0o700));
        }
    }

    /// A path to this file, for the system calls that refuse an `O_PATH` descriptor.
    pub(super) fn proc_path(&self) -> PathBuf {
        crate::procfs::fd_path(&self.fd)
    }

    pub(super) fn error(&self, why: &str) -> io::Error {
        error_at(&self.path, io::Error::other(why))
    }

    pub(super) fn error_at<E: Into<io::Error>>(&self, name: &OsStr) -> impl FnOnce(E) -> io::Error {
        move |error| error_at(&self.path.join(name), error)
    }
}

pub(super) fn error_at(path: &Path, error: impl Into<io::Error>) -> io::Error {
    let error = error.into();
    if error.kind() == io::ErrorKind::ResourceBusy {
        return io::Error::new(
            error.kind(),
            format!("{} is a mount point; unmount it first", escape_path(path)),
        );
    }
    with_context(escape_path(path), &error)
}
