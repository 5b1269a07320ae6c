//! Copies the files that the command has created in a private working directory to the host.
//!
//! A container's job often starts in / or /opt, and writes its report there. Sharing such a directory would also share
//! the system below it.
//!
//! Each copy is marked, so that a repeated job can replace or remove it. No other file of the host is ever changed.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fs::{File, Permissions};
use std::io::{self, Read, Seek};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use rustix::fs::{
    AtFlags, CWD, Dir, FileType, Mode, OFlags, SeekFrom, Stat, XattrFlags, fsetxattr, fstat, lgetxattr,
    lstat, openat, renameat, seek, statat, unlinkat,
};
use rustix::io::Errno;
use rustix::rand::{GetRandomFlags, getrandom};
use uo2cb_sys::error::{CommandError, warn};
use uo2cb_sys::escape::{escape_path, strip_errno};
use uo2cb_sys::statx::{self, FileId};

use super::shared_paths::can_hold_results;
use super::system_dir_overlay::upper_layer_of;
use crate::config::Sandbox;
use crate::paths::dir_entries;

/// The extended attribute in which a copy records its [`Version`].
const MARK_XATTR: &str = "user.uo2cb.copy";
const MAX_MARK_BYTES: usize = 512;

/// A file's inode number, size, modification time and name. A mark stops matching if someone edits, renames or
/// duplicates the file. The ctime cannot be included, because setting the mark changes it.
#[derive(PartialEq)]
struct Version(Vec<u8>);

impl Version {
    fn new(name: &OsStr, found: &Stat) -> Self {
        let numbers =
            format!("{} {} {}.{:09} ", found.st_ino, found.st_size, found.st_mtime, found.st_mtime_nsec);
        Self([numbers.as_bytes(), name.as_bytes()].concat())
    }

    /// Returns `None` unless `path` is a copy that uo2cb has made and that nobody has changed since.
    fn of_own_copy(path: &Path) -> Option<Self> {
        let mut mark = [0; MAX_MARK_BYTES];
        let length = lgetxattr(path, MARK_XATTR, &mut mark[..]).ok()?;
        let version = Self::new(path.file_name()?, &lstat(path).ok()?);
        (version.0 == mark[..length]).then_some(version)
    }
}

/// If the host's file `path` is an unchanged copy from an earlier run, copies it into the new `root`. Returns whether
/// it has done so. Unlike a bind mount, such a file can be removed and replaced.
pub(super) fn restore_own_copy(path: &Path, root: &Path) -> bool {
    let (Some(_), Some(name)) = (Version::of_own_copy(path), path.file_name()) else { return false };
    let (Ok(source), Some(root)) = (open_to_read(CWD, path.as_os_str()), open_dir(root)) else {
        return false;
    };
    // A lab node has the file from an earlier boot.
    !create(&root, name, &source, name).is_err_and(|error| error.kind() != io::ErrorKind::AlreadyExists)
}

/// A working directory that may be private to the sandbox.
pub(crate) struct WorkingDir {
    path: PathBuf,
    /// `None` on a lab node, which outlives the command and keeps the files for the next one.
    on_host: Option<OwnedFd>,
    /// The unchanged copies from earlier runs that the host has at the start.
    own_copies: BTreeMap<OsString, Version>,
}

impl WorkingDir {
    /// Must be called before the root is switched. Returns `None` if no file needs to be copied.
    pub(crate) fn open(sandbox: &Sandbox) -> Option<Self> {
        let path = std::env::current_dir().ok().filter(|path| can_hold_results(path) && !sandbox.is_trial)?;
        let own_copies = dir_entries(&path)
            .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_file()))
            .filter_map(|entry| Some((entry.file_name(), Version::of_own_copy(&entry.path())?)))
            .collect();
        Some(Self { path, on_host: Some(open_dir(Path::new("."))?), own_copies })
    }

    /// Like [`open`](Self::open), for a directory whose new files only cause a warning.
    pub(crate) fn on_lab_node() -> Option<Self> {
        let path = std::env::current_dir().ok().filter(|path| path == Path::new("/"))?;
        Some(Self { path, on_host: None, own_copies: BTreeMap::new() })
    }

    /// Must be called in the finished sandbox. Returns `None` if the directory is shared or read-only.
    pub(crate) fn watch(self) -> Option<NewFiles> {
        let (layer, relative) =
            if self.is_root() { (self.path.clone(), PathBuf::new()) } else { upper_layer_of(&self.path)? };
        let mut files = NewFiles {
            in_sandbox: open_dir(&self.path)?,
            layer: open_dir(&layer)?,
            path_in_layer: Path::new(".").join(relative),
            before: BTreeMap::new(),
            dir: self,
        };
        files.before = files.entries().ok()?;
        files.dir.own_copies.retain(|name, _| !is_gone(&files.in_sandbox, name));
        Some(files)
    }

    fn is_root(&self) -> bool {
        self.path == Path::new("/")
    }

    /// Whether the host still has the copy that the command started with. Otherwise, replacing or removing the file
    /// could undo the work of another process, or of a parallel run.
    fn has_own_copy(&self, name: &OsStr) -> bool {
        let (Some(on_host), Some(version)) = (&self.on_host, self.own_copies.get(name)) else { return false };
        statat(on_host, name, AtFlags::SYMLINK_NOFOLLOW)
            .is_ok_and(|found| Version::new(name, &found) == *version)
    }
}

fn open_dir(path: &Path) -> Option<OwnedFd> {
    statx::open(CWD, path, OFlags::DIRECTORY).ok()
}

/// Whether the regular file `name` has been removed, or replaced by a directory or a symlink. Any other type may be a
/// device that is mounted on the file.
fn is_gone(dir: &OwnedFd, name: &OsStr) -> bool {
    match statat(dir, name, AtFlags::SYMLINK_NOFOLLOW) {
        Ok(found) => {
            matches!(FileType::from_raw_mode(found.st_mode), FileType::Directory | FileType::Symlink)
        }
        Err(errno) => errno == Errno::NOENT,
    }
}

#[derive(PartialEq)]
enum Entry {
    File { version: Version, changed: (i64, i64) },
    Other,
}

/// Finds the command's files by comparing the sandbox's own layer of the directory with its state at the start. Unlike
/// the directory itself, that layer does not show what the host's processes write meanwhile.
pub(crate) struct NewFiles {
    dir: WorkingDir,
    in_sandbox: OwnedFd,
    layer: OwnedFd,
    path_in_layer: PathBuf,
    before: BTreeMap<OsString, Entry>,
}

impl NewFiles {
    /// If the command has failed, an error is only printed, so that the command's exit status stays.
    pub(crate) fn copy_to_host(self, has_succeeded: bool) -> Result<(), CommandError> {
        self.copy_all().or_else(|error| {
            if has_succeeded {
                return Err(error);
            }
            error.report();
            Ok(())
        })
    }

    fn copy_all(&self) -> Result<(), CommandError> {
        let mut failures = Vec::new();
        let mut left_behind = Vec::new();
        for (name, entry) in self.entries().map_err(|error| CommandError::at(&self.dir.path, error))? {
            if self.before.get(&name) == Some(&entry) {
                continue;
            }

            let path = escape_path(&self.dir.path.join(&name));
            match (entry, &self.dir.on_host) {
                (Entry::File { .. }, Some(on_host)) => match self.copy(on_host, &name) {
                    Ok(()) => {}
                    Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                        warn(&format!("the host keeps its own {path}; to change that file, use --share"))
                    }
                    Err(error) => {
                        failures.push(format!("cannot copy {path} to the host: {}", strip_errno(&error)))
                    }
                },
                _ => left_behind.push(path),
            }
        }

        // Every other private directory causes a warning at the start.
        if self.dir.is_root() && !left_behind.is_empty() {
            let paths = left_behind.join(", ");
            warn(&format!(
                "the host does not get {paths}; to keep such files, start in another directory than /"
            ));
        }
        if failures.is_empty() {
            // A copy that is gone may have been moved to something that has not reached the host.
            return if left_behind.is_empty() { self.remove_copies() } else { Ok(()) };
        }
        let failures = failures.join("; ");
        Err(CommandError::new(format!("run: {failures}; start in another directory, or use --share")))
    }

    /// Fails with EEXIST if the host has a file of this name that must not be replaced.
    fn copy(&self, on_host: &OwnedFd, name: &OsStr) -> io::Result<()> {
        let source = match open_to_read(&self.in_sandbox, name) {
            Err(Errno::NOENT) => return Ok(()),
            other => other?,
        };
        if !self.dir.has_own_copy(name) {
            return create(on_host, name, &source, name);
        }

        let mut random = [0; 8];
        getrandom(&mut random, GetRandomFlags::empty())?;
        let temporary = OsString::from(format!(".uo2cb-{:016x}", u64::from_ne_bytes(random)));
        create(on_host, &temporary, &source, name)?;

        // Check again, because a large file takes long to copy.
        let renamed = if self.dir.has_own_copy(name) {
            renameat(on_host, &temporary, on_host, name)
        } else {
            Err(Errno::EXIST)
        };
        if renamed.is_err() {
            let _ = unlinkat(on_host, &temporary, AtFlags::empty());
        }
        Ok(renamed?)
    }

    /// Removes the host's copies of the files that the command has removed.
    fn remove_copies(&self) -> Result<(), CommandError> {
        let Some(on_host) = &self.dir.on_host else { return Ok(()) };
        for name in self.dir.own_copies.keys() {
            if is_gone(&self.in_sandbox, name) && self.dir.has_own_copy(name) {
                match unlinkat(on_host, name, AtFlags::empty()) {
                    Ok(()) | Err(Errno::NOENT) => {}
                    Err(errno) => {
                        let path = escape_path(&self.dir.path.join(name));
                        let error = strip_errno(&io::Error::from(errno));
                        return Err(CommandError::new(format!(
                            "run: cannot remove {path} on the host: {error}"
                        )));
                    }
                }
            }
        }
        Ok(())
    }

    /// Lists the directory in the sandbox's layer, without mount points.
    fn entries(&self) -> io::Result<BTreeMap<OsString, Entry>> {
        let mut entries = BTreeMap::new();
        let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let dir = match openat(&self.layer, &self.path_in_layer, flags, Mode::empty()) {
            Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => return Ok(entries),
            other => other?,
        };

        let mount = FileId::of(&self.in_sandbox)?.mount;
        for entry in Dir::read_from(&dir)? {
            let entry = entry?;
            let name = OsStr::from_bytes(entry.file_name().to_bytes());
            if entry.file_type() != FileType::RegularFile {
                // An overlay records a removal as a device file in its layer.
                if !matches!(statat(&self.in_sandbox, name, AtFlags::SYMLINK_NOFOLLOW), Err(Errno::NOENT)) {
                    entries.insert(name.into(), Entry::Other);
                }
                continue;
            }

            // A background process may remove the file at any time.
            let is_own = FileId::at(&self.in_sandbox, name).is_ok_and(|id| id.mount == mount);
            if let Some(Ok(found)) = is_own.then(|| statat(&dir, name, AtFlags::SYMLINK_NOFOLLOW)) {
                let changed = (found.st_ctime, found.st_ctime_nsec as i64);
                entries.insert(name.into(), Entry::File { version: Version::new(name, &found), changed });
            }
        }
        Ok(entries)
    }
}

fn open_to_read(dir: impl AsFd, name: &OsStr) -> Result<File, Errno> {
    openat(dir, name, OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC, Mode::empty()).map(File::from)
}

/// Creates `name` as a copy of `source`. Its mark is valid under `final_name`.
fn create(dir: &OwnedFd, name: &OsStr, source: &File, final_name: &OsStr) -> io::Result<()> {
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
    let copy = openat(dir, name, flags, Mode::RUSR | Mode::WUSR)?;
    fill(&copy.into(), source, final_name).inspect_err(|_| {
        let _ = unlinkat(dir, name, AtFlags::empty());
    })
}

/// Keeps holes, because the file may be a large disk image.
fn fill(mut copy: &File, source: &File, name: &OsStr) -> io::Result<()> {
    let found = source.metadata()?;
    let mut end = 0;
    while end < found.len() {
        let start = match seek(source, SeekFrom::Data(end)) {
            Err(Errno::NXIO) => break,
            other => other?,
        };
        end = seek(source, SeekFrom::Hole(start))?;

        seek(source, SeekFrom::Start(start))?;
        copy.seek(io::SeekFrom::Start(start))?;
        io::copy(&mut source.take(end - start), &mut copy)?;
    }
    copy.set_len(found.len())?;
    copy.set_modified(found.modified()?)?;

    // On a file system without extended attributes, the copy counts as the host's own file from now on.
    let _ = fsetxattr(copy, MARK_XATTR, &Version::new(name, &fstat(copy)?).0, XattrFlags::empty());

    // Only root can set the owner. The copy never gets a set-user-ID bit.
    let _ = fchown(copy, Some(found.uid()), Some(found.gid()));
    copy.set_permissions(Permissions::from_mode(found.mode() & 0o777))
}
