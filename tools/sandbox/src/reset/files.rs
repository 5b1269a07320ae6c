//! Records small directory trees, and restores them. A restore never follows a new symlink or enters a new mount.

use std::ffi::OsString;
use std::fs::{self, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, CWD, StatxFlags, statx};
use serde::{Deserialize, Serialize};

use crate::mount_helpers::with_path;

const MODE_BITS: u32 = 0o7777;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct SavedFiles(Vec<(OsString, Location, Entry)>);

/// Where the directory of a path really is, or would be created.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Location {
    resolved: OsString,
    mount: Option<u64>,
}

#[derive(Debug, Serialize, Deserialize)]
enum Entry {
    Missing,
    /// An entry that is left alone, because it is shared with the host, unreadable, or a special file.
    Ignored,
    Symlink(OsString),
    File(Inode, Vec<u8>),
    Directory(Inode, Vec<(OsString, Entry)>),
}

#[derive(Debug, Serialize, Deserialize)]
struct Inode {
    mode: u32,
    uid: u32,
    gid: u32,
    mount: Option<u64>,
}

impl SavedFiles {
    /// Records `paths` with everything below them, except for `shared` and everything below those.
    pub(super) fn save(paths: impl Iterator<Item = PathBuf>, shared: &[PathBuf]) -> io::Result<Self> {
        let mut saved = Vec::new();
        for path in paths {
            let entry = Entry::read(&path, shared).map_err(with_path(&path))?;
            saved.push((path.clone().into(), Location::of_parent(&path), entry));
        }
        Ok(Self(saved))
    }

    pub(super) fn restore(&self) -> io::Result<()> {
        for (path, location, entry) in &self.0 {
            let path = Path::new(path);
            if !matches!(entry, Entry::Ignored) && Location::of_parent(path) != *location {
                let why = "a new symlink or mount has replaced its directory since the start; undo that";
                return Err(with_path(path)(io::Error::other(why)));
            }
            entry.restore(path)?;
        }
        Ok(())
    }
}

impl Location {
    fn of_parent(path: &Path) -> Self {
        for ancestor in path.ancestors().skip(1) {
            if let (Ok(existing), Ok(rest)) = (ancestor.canonicalize(), path.strip_prefix(ancestor)) {
                return Self { resolved: existing.join(rest).into(), mount: mount_id(&existing) };
            }
        }
        Self { resolved: path.into(), mount: None }
    }
}

impl Entry {
    fn read(path: &Path, shared: &[PathBuf]) -> io::Result<Self> {
        if shared.iter().any(|shared| path.starts_with(shared)) {
            return Ok(Self::Ignored);
        }
        match Self::read_private(path, shared) {
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(Self::Ignored),
            other => other,
        }
    }

    fn read_private(path: &Path, shared: &[PathBuf]) -> io::Result<Self> {
        let Some(found) = metadata(path)? else { return Ok(Self::Missing) };
        if found.is_symlink() {
            return Ok(Self::Symlink(fs::read_link(path)?.into()));
        }

        let inode = Inode {
            mode: found.mode() & MODE_BITS,
            uid: found.uid(),
            gid: found.gid(),
            mount: mount_id(path),
        };
        if found.is_file() {
            return Ok(Self::File(inode, fs::read(path)?));
        }
        if !found.is_dir() {
            return Ok(Self::Ignored);
        }

        let mut children = Vec::new();
        for name in names(path)? {
            let child = Self::read(&path.join(&name), shared)?;
            children.push((name, child));
        }
        Ok(Self::Directory(inode, children))
    }

    fn restore(&self, path: &Path) -> io::Result<()> {
        match self {
            Self::Ignored => Ok(()),
            Self::Missing => remove(path),
            Self::Symlink(target) => {
                if fs::read_link(path).is_ok_and(|current| current.as_os_str() == target) {
                    return Ok(());
                }
                remove(path)?;
                symlink(target, path).map_err(with_path(path))
            }
            Self::File(inode, content) => {
                let has_same_size = |found: Metadata| found.is_file() && found.len() == content.len() as u64;
                let is_unchanged = metadata(path)?.is_some_and(has_same_size)
                    && fs::read(path).is_ok_and(|current| current == *content);
                // Replace the file instead of writing to it, because it may be a hard link to another one.
                if !is_unchanged {
                    remove(path)?;
                    fs::write(path, content).map_err(with_path(path))?;
                }
                inode.restore(path)
            }
            Self::Directory(inode, children) => {
                if !metadata(path)?.is_some_and(|found| found.is_dir()) {
                    remove(path)?;
                    fs::create_dir_all(path).map_err(with_path(path))?;
                }
                inode.restore(path)?;

                for name in names(path).map_err(with_path(path))? {
                    if children.iter().all(|(known, _)| *known != name) {
                        remove(&path.join(name))?;
                    }
                }
                for (name, child) in children {
                    child.restore(&path.join(name))?;
                }
                Ok(())
            }
        }
    }
}

impl Inode {
    fn restore(&self, path: &Path) -> io::Result<()> {
        check_mount(path, self.mount)?;
        let found = fs::symlink_metadata(path).map_err(with_path(path))?;
        if (found.uid(), found.gid()) != (self.uid, self.gid) {
            match chown(path, Some(self.uid), Some(self.gid)) {
                // The owner has no ID in this user namespace.
                Err(error) if error.raw_os_error() == Some(libc::EINVAL) => {}
                other => other.map_err(with_path(path))?,
            }
        }
        if found.mode() & MODE_BITS != self.mode {
            fs::set_permissions(path, Permissions::from_mode(self.mode)).map_err(with_path(path))?;
        }
        Ok(())
    }
}

fn metadata(path: &Path) -> io::Result<Option<Metadata>> {
    match fs::symlink_metadata(path) {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
            Ok(None)
        }
        other => other.map(Some),
    }
}

fn names(dir: &Path) -> io::Result<Vec<OsString>> {
    fs::read_dir(dir)?.map(|entry| Ok(entry?.file_name())).collect()
}

/// Returns `None` before Linux 5.8.
fn mount_id(path: &Path) -> Option<u64> {
    let found = statx(CWD, path, AtFlags::SYMLINK_NOFOLLOW, StatxFlags::MNT_ID).ok()?;
    (found.stx_mask & StatxFlags::MNT_ID.bits() != 0).then_some(found.stx_mnt_id)
}

/// Fails if the command has mounted something on `path`. That mount may lead to the host's files.
fn check_mount(path: &Path, expected: Option<u64>) -> io::Result<()> {
    if mount_id(path) == expected {
        return Ok(());
    }
    Err(with_path(path)(io::Error::other("its mount has changed since the start; undo that")))
}

/// Removes `path` with everything below it, without entering other mounts.
fn remove(path: &Path) -> io::Result<()> {
    let Some(found) = metadata(path)? else { return Ok(()) };
    if !found.is_dir() {
        return fs::remove_file(path).map_err(with_path(path));
    }

    check_mount(path, path.parent().and_then(mount_id))?;
    // The command may have made the directory read-only. If this fails, so does the removal.
    let _ = fs::set_permissions(path, Permissions::from_mode(0o700));
    for name in names(path).map_err(with_path(path))? {
        remove(&path.join(name))?;
    }
    fs::remove_dir(path).map_err(with_path(path))
}
