//! Temporary directories, and the marker file by which a later process recognizes an abandoned one.

use std::fs::{File, Permissions};
use std::io::ErrorKind::{Other, PermissionDenied, ResourceBusy};
use std::io::{self, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use rustix::fs::{AtFlags, FlockOperation, OFlags, flock};
use rustix::process::geteuid;

use super::path_fd::{Identity, PathFd};
use super::removal::remove_entries;
use crate::error::warn;

/// The file that [`TempDir::create_marked`] puts into a directory.
const MARKER_FILE: &str = ".uo2cb-temporary";
/// The limit for reading a marker file. Every valid marker is shorter.
const MAX_MARKER_BYTES: u64 = 1024;

/// A directory with mode 0700 that uo2cb has created. Dropping it removes the directory, and prints a warning if
/// something is left. A directory that has been renamed is not removed.
#[derive(Debug)]
pub struct TempDir {
    parent: PathFd,
    dir: PathFd,
    /// The flock(2) on a directory that has a marker file.
    lock: Option<File>,
    remove_on_drop: bool,
}

impl TempDir {
    /// Creates a directory in `parent`. Its name is `prefix` and six random characters.
    pub fn create(parent: &Path, prefix: &str) -> io::Result<Self> {
        let mut builder = tempfile::Builder::new();
        builder.prefix(prefix).permissions(Permissions::from_mode(0o700));
        #[allow(clippy::disallowed_methods, reason = "`keep` disables the removal by path")]
        let path = builder.tempdir_in(parent)?.keep();

        let opened = Self::open(&path);
        if opened.is_err() {
            let _ = std::fs::remove_dir(&path);
        }
        opened
    }

    fn open(path: &Path) -> io::Result<Self> {
        let (parent, name) = PathFd::parent_of(path)?;
        let dir = parent.enter(name)?.created_by_uo2cb();
        Ok(Self { parent, dir, lock: None, remove_on_drop: true })
    }

    /// Like [`create`](Self::create), but also locks the directory and puts a marker file into it. If this
    /// process is killed, [`abandoned`](Self::abandoned) finds the directory.
    pub fn create_marked(parent: &Path, prefix: &str) -> io::Result<Self> {
        let mut temp_dir = Self::create(parent, prefix)?;
        if let Err(error) = temp_dir.mark() {
            // Unlike a recursive removal, rmdir(2) also works if this process has run out of descriptors.
            temp_dir.remove_on_drop = std::fs::remove_dir(temp_dir.path()).is_err();
            return Err(error);
        }
        Ok(temp_dir)
    }

    fn mark(&mut self) -> io::Result<()> {
        // Lock first, because a directory with a marker and no lock is abandoned.
        self.lock = Some(lock(&self.dir)?);
        self.write_marker()
    }

    fn write_marker(&self) -> io::Result<()> {
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL;
        self.dir.open_file(MARKER_FILE.as_ref(), flags)?.write_all(marker_text(&self.dir).as_bytes())
    }

    /// Takes over this user's directories in `parent` that [`create_marked`](Self::create_marked) has made with
    /// `prefix`, and whose processes are gone. Dropping them removes them.
    pub fn abandoned(parent: &Path, prefix: &str) -> impl Iterator<Item = Self> {
        let names = PathFd::open(parent).and_then(|parent| parent.names()).unwrap_or_default();
        let candidates = names.into_iter().filter(|name| name.as_bytes().starts_with(prefix.as_bytes()));
        candidates.filter_map(|name| Self::take_over(&parent.join(name)))
    }

    fn take_over(path: &Path) -> Option<Self> {
        let (parent, name) = PathFd::parent_of(path).ok()?;
        let dir = parent.enter(name).ok()?.created_by_uo2cb();
        if dir.fd.metadata().ok()?.uid() != geteuid().as_raw() {
            return None;
        }

        let mut text = String::new();
        let marker = dir.open_file(MARKER_FILE.as_ref(), OFlags::RDONLY).ok()?;
        marker.take(MAX_MARKER_BYTES).read_to_string(&mut text).ok()?;
        if text != marker_text(&dir) {
            return None;
        }

        let lock = lock(&dir).ok()?;
        Some(Self { parent, dir, lock: Some(lock), remove_on_drop: true })
    }

    /// The directory's path. It is absolute for a directory that this process has created.
    pub fn path(&self) -> &Path {
        &self.dir.path
    }

    /// Leaves the directory in place when this value is dropped.
    pub fn keep(&mut self) {
        self.remove_on_drop = false;
    }

    /// Removes the directory now.
    ///
    /// # Errors
    /// Names the first entry that is left, such as a mount point. The other entries are still removed.
    pub fn remove(&mut self) -> io::Result<()> {
        self.remove_on_drop = false;
        let name = self.dir.path.file_name().unwrap_or_default();
        match self.parent.enter(name) {
            Ok(found) if found.identity == self.dir.identity => {}
            Ok(_) => {
                return Err(self.dir.error("another directory has replaced it"));
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            Err(error) => return Err(error),
        }

        // The marker is removed last, so that another process can complete an interrupted removal.
        self.dir.make_writable();
        let mut names = self.dir.names()?;
        names.retain(|name| name != MARKER_FILE);
        remove_entries(&self.dir, names)?;
        self.remove_emptied()
    }

    /// Removes the marker and the directory. If that fails, for example because another process has just created an
    /// entry, a marked directory gets its marker back.
    pub(super) fn remove_emptied(&self) -> io::Result<()> {
        self.dir.unlink(MARKER_FILE.as_ref(), AtFlags::empty())?;

        let result = self.parent.unlink(self.dir.path.file_name().unwrap_or_default(), AtFlags::REMOVEDIR);
        if result.is_err() && self.lock.is_some() {
            let _ = self.write_marker();
        }
        result
    }

    /// Removes the directory now, as dropping it would.
    pub fn remove_or_warn(&mut self) {
        let Err(error) = self.remove() else { return };

        // A later process removes a marked directory, unless the user has to clear something out of the way first.
        let is_marked = self.lock.is_some();
        let needs_user = matches!(error.kind(), ResourceBusy | PermissionDenied | Other);
        if needs_user || !is_marked {
            warn(&format!("cannot remove a temporary directory: {error}"));
        }
    }
}

impl Drop for TempDir {
    fn drop(&mut self) {
        if self.remove_on_drop {
            self.remove_or_warn();
        }
    }
}

fn lock(dir: &PathFd) -> io::Result<File> {
    let file = dir.open_file(".".as_ref(), OFlags::DIRECTORY)?;
    flock(&file, FlockOperation::NonBlockingLockExclusive)?;
    Ok(file)
}

/// Describes `dir`, so that the marker is void in a copy, in another directory, and after a rename.
fn marker_text(dir: &PathFd) -> String {
    let name = dir.path.file_name().unwrap_or_default().to_string_lossy();
    let Identity { device, inode, birth } = dir.identity;
    format!("{name} {device} {inode} {}\n", birth.unwrap_or_default().as_nanos())
}
