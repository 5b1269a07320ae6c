//! Records small directory trees, and restores them.

use std::ffi::{OsStr, OsString};
use std::fs::{self, Metadata, Permissions};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{self, Read, Write};
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags, mkdirat, readlinkat, symlinkat};
use serde::{Deserialize, Serialize};

use super::path_fd::{Identity, PathFd, error_at};
use super::removal::remove_entries;

const MODE_BITS: u32 = 0o7777;
const DIRECTORY_REPLACED: &str =
    "a new symlink or mount has replaced its directory since the start; undo that";

/// The recorded state of some paths below a directory that uo2cb has created.
#[derive(Debug, Serialize, Deserialize)]
pub struct SavedFiles(Vec<(OsString, Location, Entry)>);

/// A path without symlinks in its directory, and the mount on which that directory is or would be created.
#[derive(Debug, Serialize, Deserialize)]
struct Location {
    resolved: OsString,
    mount: Mount,
}

/// The mount on which a file lies.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Mount {
    root: Identity,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Entry {
    Missing,
    /// An entry that is left alone, because it is shared with the host, unreadable, or a special file.
    Ignored,
    Symlink(OsString),
    File(Inode, Vec<u8>),
    Directory(Inode, Vec<(OsString, Entry)>),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Inode {
    mode: u32,
    uid: u32,
    gid: u32,
    mount: Mount,
}

impl SavedFiles {
    /// Records `paths` with everything below them, except for `shared` and everything below those. All paths are
    /// below the canonical path `top`.
    pub fn save(top: &Path, paths: impl Iterator<Item = PathBuf>, shared: &[PathBuf]) -> io::Result<Self> {
        let mut saved = Vec::new();
        for path in paths {
            let resolved = resolve_parent(&path);
            let name = path.file_name().unwrap_or_default();
            let (dir, missing) = match descend(top, &resolved) {
                Err(error) if error.kind() == io::ErrorKind::PermissionDenied => continue,
                other => other?,
            };

            let entry = if is_shared(&resolved, shared) {
                Entry::Ignored
            } else if missing.is_empty() {
                Entry::read(&dir, name, shared)?
            } else {
                Entry::Missing
            };
            saved.push((path.into(), Location { resolved: resolved.into(), mount: Mount::of(&dir) }, entry));
        }
        Ok(Self(saved))
    }

    /// Changes whatever differs from the record. `top` must be the same as for [`save`](Self::save).
    ///
    /// # Errors
    /// Stops at a mount or a directory that was not there at the start, and may therefore be the user's.
    pub fn restore(&self, top: &Path) -> io::Result<()> {
        for (path, location, entry) in &self.0 {
            if matches!(entry, Entry::Ignored) {
                continue;
            }

            let path = Path::new(path);
            let (mut dir, missing) = descend(top, Path::new(&location.resolved))?;
            if !dir.metadata()?.is_dir() || !location.mount.contains(&dir) {
                return Err(error_at(path, io::Error::other(DIRECTORY_REPLACED)));
            }
            if !missing.is_empty() && matches!(entry, Entry::Missing) {
                continue;
            }

            for name in missing {
                dir = create_dir(&dir, &name)?;
            }
            entry.restore(&dir, path.file_name().unwrap_or_default())?;
        }
        Ok(())
    }

    /// The files that [`restore`](Self::restore) would change.
    pub fn changes(&self, top: &Path) -> io::Result<Vec<ChangedFile>> {
        let mut changes = Vec::new();
        for (path, location, entry) in &self.0 {
            let path = Path::new(path);
            let (dir, missing) = descend(top, Path::new(&location.resolved))?;
            if missing.is_empty() {
                entry.compare(&dir, path, &mut changes)?;
            } else if !matches!(entry, Entry::Missing | Entry::Ignored) {
                changes.push(ChangedFile::new(path, entry, &Entry::Missing));
            }
        }
        Ok(changes)
    }
}

/// A file that differs from its record. Its times do not count.
pub struct ChangedFile {
    /// The path under which it was recorded.
    pub path: PathBuf,
    /// Whether it is a regular file that is new and empty.
    pub is_new_and_empty: bool,
    /// Identifies its present type, mode and contents.
    pub checksum: u64,
}

impl ChangedFile {
    fn new(path: &Path, saved: &Entry, current: &Entry) -> Self {
        let mut hasher = DefaultHasher::new();
        format!("{current:?}").hash(&mut hasher);
        let is_new_and_empty =
            matches!((saved, current), (Entry::Missing, Entry::File(_, content)) if content.is_empty());
        Self { path: path.into(), is_new_and_empty, checksum: hasher.finish() }
    }
}

/// Resolves the symlinks in the directory of `path`, which need not exist.
fn resolve_parent(path: &Path) -> PathBuf {
    for ancestor in path.ancestors().skip(1) {
        if let (Ok(existing), Ok(rest)) = (ancestor.canonicalize(), path.strip_prefix(ancestor)) {
            return existing.join(rest);
        }
    }
    path.into()
}

/// Walks from `top` towards the directory of `path`, as far as there are directories. Returns the last file on the
/// way, and the names that remain.
fn descend(top: &Path, path: &Path) -> io::Result<(PathFd, Vec<OsString>)> {
    let relative = path.strip_prefix(top).map_err(|error| error_at(path, io::Error::other(error)))?;
    let mut names = relative.parent().unwrap_or(relative).iter().peekable();
    let mut current = PathFd::open(top)?.created_by_uo2cb();

    while let Some(name) = names.peek() {
        if !current.metadata()?.is_dir() {
            break;
        }
        let Some(next) = current.lookup(name)? else { break };
        current = next;
        names.next();
    }
    Ok((current, names.map(OsString::from).collect()))
}

fn is_shared(path: &Path, shared: &[PathBuf]) -> bool {
    shared.iter().any(|shared| path.starts_with(shared))
}

impl Mount {
    fn of(file: &PathFd) -> Self {
        Self { root: file.mount_root }
    }

    fn contains(&self, file: &PathFd) -> bool {
        self.root == file.mount_root
    }
}

impl Entry {
    fn read(dir: &PathFd, name: &OsStr, shared: &[PathBuf]) -> io::Result<Self> {
        match Self::read_private(dir, name, shared) {
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(Self::Ignored),
            other => other,
        }
    }

    fn read_private(dir: &PathFd, name: &OsStr, shared: &[PathBuf]) -> io::Result<Self> {
        let Some(file) = dir.lookup(name)? else { return Ok(Self::Missing) };
        let metadata = file.metadata()?;
        if metadata.is_symlink() {
            return read_link(dir, name).map(Self::Symlink);
        }

        let inode = Inode {
            mode: metadata.mode() & MODE_BITS,
            uid: metadata.uid(),
            gid: metadata.gid(),
            mount: Mount::of(&file),
        };
        if metadata.is_file() {
            return Ok(Self::File(inode, read_file(dir, name)?));
        }
        if !metadata.is_dir() {
            return Ok(Self::Ignored);
        }

        // A shared name is recorded even if it does not exist yet.
        let shared_here = shared.iter().filter(|path| path.parent() == Some(&file.path));
        let mut children: Vec<_> =
            shared_here.filter_map(|path| Some((path.file_name()?.into(), Self::Ignored))).collect();
        for name in file.names()? {
            if !is_shared(&file.path.join(&name), shared) {
                let child = Self::read(&file, &name, shared)?;
                children.push((name, child));
            }
        }
        Ok(Self::Directory(inode, children))
    }

    /// `parent` is the directory of `path`.
    fn compare(&self, parent: &PathFd, path: &Path, changes: &mut Vec<ChangedFile>) -> io::Result<()> {
        let name = path.file_name().unwrap_or_default();
        match (self, parent.lookup(name)?) {
            (Self::Ignored, _) => {}
            (Self::Directory(inode, children), Some(dir))
                if dir.metadata().is_ok_and(|found| found.is_dir() && inode.matches(&found)) =>
            {
                for added in
                    dir.names()?.iter().filter(|name| children.iter().all(|(known, _)| known != *name))
                {
                    Self::Missing.compare(&dir, &path.join(added), changes)?;
                }
                for (name, child) in children {
                    child.compare(&dir, &path.join(name), changes)?;
                }
            }
            _ => {
                let current = Self::read(parent, name, &[])?;
                if current != *self {
                    changes.push(ChangedFile::new(path, self, &current));
                }
            }
        }
        Ok(())
    }

    fn restore(&self, dir: &PathFd, name: &OsStr) -> io::Result<()> {
        match self {
            Self::Ignored => Ok(()),
            Self::Missing => remove_entries(dir, vec![name.into()]),
            Self::Symlink(target) => {
                if read_link(dir, name).is_ok_and(|current| current == *target) {
                    return Ok(());
                }
                remove_entries(dir, vec![name.into()])?;
                symlinkat(target, &dir.fd, name).map_err(dir.error_at(name))
            }
            Self::File(inode, content) => restore_file(dir, name, inode, content),
            Self::Directory(inode, children) => restore_dir(dir, name, inode, children),
        }
    }
}

fn restore_file(dir: &PathFd, name: &OsStr, inode: &Inode, content: &[u8]) -> io::Result<()> {
    if let Some(file) = dir.lookup(name)? {
        let metadata = file.metadata()?;
        let is_similar =
            metadata.is_file() && metadata.len() == content.len() as u64 && inode.matches(&metadata);
        if is_similar && read_file(dir, name).is_ok_and(|current| current == content) {
            return inode.check_mount(&file);
        }
    }

    // Even for a change of mode, replace the file, because it may be a hard link to one of the user's.
    remove_entries(dir, vec![name.into()])?;
    let mut new_file = dir.open_file(name, OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL)?;
    new_file.write_all(content).map_err(dir.error_at(name))?;
    inode.restore(&dir.child(new_file.into(), name)?)
}

fn restore_dir(
    parent: &PathFd,
    name: &OsStr,
    inode: &Inode,
    children: &[(OsString, Entry)],
) -> io::Result<()> {
    let dir = match parent.lookup(name)? {
        Some(found) if found.metadata()?.is_dir() => found,
        _ => {
            remove_entries(parent, vec![name.into()])?;
            create_dir(parent, name)?
        }
    };
    inode.restore(&dir)?;

    let mut added = dir.names()?;
    added.retain(|name| children.iter().all(|(known, _)| known != name));
    remove_entries(&dir, added)?;

    for (name, child) in children {
        child.restore(&dir, name)?;
    }
    Ok(())
}

impl Inode {
    fn matches(&self, metadata: &Metadata) -> bool {
        (metadata.mode() & MODE_BITS, metadata.uid(), metadata.gid()) == (self.mode, self.uid, self.gid)
    }

    fn check_mount(&self, file: &PathFd) -> io::Result<()> {
        if self.mount.contains(file) {
            return Ok(());
        }
        Err(file.error("its mount has changed since the start; undo that"))
    }

    fn restore(&self, file: &PathFd) -> io::Result<()> {
        self.check_mount(file)?;
        let failed = |error| error_at(&file.path, error);

        let metadata = file.metadata()?;
        if (metadata.uid(), metadata.gid()) != (self.uid, self.gid) {
            match chown(file.proc_path(), Some(self.uid), Some(self.gid)) {
                // The owner has no ID in this user namespace.
                Err(error) if error.raw_os_error() == Some(libc::EINVAL) => {}
                other => other.map_err(failed)?,
            }
        }
        if metadata.mode() & MODE_BITS != self.mode {
            fs::set_permissions(file.proc_path(), Permissions::from_mode(self.mode)).map_err(failed)?;
        }
        Ok(())
    }
}

fn read_link(dir: &PathFd, name: &OsStr) -> io::Result<OsString> {
    let target = readlinkat(&dir.fd, name, Vec::new()).map_err(dir.error_at(name))?;
    Ok(OsString::from_vec(target.into_bytes()))
}

fn read_file(dir: &PathFd, name: &OsStr) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    dir.open_file(name, OFlags::RDONLY)?.read_to_end(&mut content).map_err(dir.error_at(name))?;
    Ok(content)
}

fn create_dir(parent: &PathFd, name: &OsStr) -> io::Result<PathFd> {
    mkdirat(&parent.fd, name, Mode::from_raw_mode(0o755)).map_err(parent.error_at(name))?;
    parent.enter(name)
}
