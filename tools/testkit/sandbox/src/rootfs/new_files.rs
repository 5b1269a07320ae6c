//! Copies the files that the command has created in a private working directory to the host.
//!
//! A container's job often starts in / or /opt, and writes its report there. Sharing such a directory would also share
//! the system below it. No file of the host is ever overwritten.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fs::{File, Permissions};
use std::io::{self, Read, Seek};
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, CWD, Dir, FileType, Mode, OFlags, SeekFrom, openat, seek, statat, unlinkat};
use rustix::io::Errno;
use uo2cb_sys::error::{CommandError, warn};
use uo2cb_sys::escape::{escape_path, strip_errno};
use uo2cb_sys::statx::{self, FileId};

use super::shared_paths::can_hold_results;
use super::system_dir_overlay::upper_layer_of;
use crate::config::{Sandbox, TreeSource};

const COMPARED_BYTES: u64 = 1 << 20;

/// A working directory that may be private to the sandbox.
pub(crate) struct WorkingDir {
    path: PathBuf,
    /// `None` in a joined sandbox, which outlives the command and keeps the files for the next one.
    on_host: Option<OwnedFd>,
}

impl WorkingDir {
    /// Must be called before the root is switched. Returns `None` if no file needs to be copied.
    pub(crate) fn open(sandbox: &Sandbox) -> Option<Self> {
        let path = std::env::current_dir().ok().filter(|path| can_hold_results(path) && !sandbox.is_trial)?;
        let on_host = match sandbox.trees {
            TreeSource::Joined => None,
            _ => Some(open_dir(Path::new("."))?),
        };
        Some(Self { path, on_host })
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
        Some(files)
    }

    fn is_root(&self) -> bool {
        self.path == Path::new("/")
    }
}

fn open_dir(path: &Path) -> Option<OwnedFd> {
    statx::open(CWD, path, OFlags::DIRECTORY).ok()
}

#[derive(PartialEq)]
enum Entry {
    File { size: i64, changed: (i64, i64) },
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
                (Entry::File { .. }, Some(on_host)) => {
                    if let Err(error) = copy(&self.in_sandbox, on_host, &name) {
                        failures.push(format!("cannot copy {path} to the host: {}", strip_errno(&error)));
                    }
                }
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
            return Ok(());
        }
        let failures = failures.join("; ");
        Err(CommandError::new(format!("run: {failures}; start in another directory, or use --share")))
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
                entries.insert(name.into(), Entry::Other);
                continue;
            }

            // A background process may remove the file at any time.
            let is_own = FileId::at(&self.in_sandbox, name).is_ok_and(|id| id.mount == mount);
            if let Some(Ok(found)) = is_own.then(|| statat(&dir, name, AtFlags::SYMLINK_NOFOLLOW)) {
                let changed = (found.st_ctime, found.st_ctime_nsec as i64);
                entries.insert(name.into(), Entry::File { size: found.st_size, changed });
            }
        }
        Ok(entries)
    }
}

fn open_to_read(dir: &OwnedFd, name: &OsStr) -> Result<File, Errno> {
    openat(dir, name, OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC, Mode::empty()).map(File::from)
}

/// Copies a file between two directories. An existing file is accepted only if it has the same contents.
fn copy(from: &OwnedFd, to: &OwnedFd, name: &OsStr) -> io::Result<()> {
    let source = match open_to_read(from, name) {
        Err(Errno::NOENT) => return Ok(()),
        other => other?,
    };

    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
    match openat(to, name, flags, Mode::RUSR | Mode::WUSR) {
        Ok(copy) => fill(&copy.into(), &source).inspect_err(|_| {
            let _ = unlinkat(to, name, AtFlags::empty());
        }),
        Err(Errno::EXIST) if has_contents(to, name, &source).unwrap_or(false) => Ok(()),
        Err(errno) => Err(errno.into()),
    }
}

/// Keeps holes, because the file may be a large disk image.
fn fill(mut copy: &File, source: &File) -> io::Result<()> {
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

    // Only root can set the owner. The copy never gets a set-user-ID bit.
    let _ = fchown(copy, Some(found.uid()), Some(found.gid()));
    copy.set_permissions(Permissions::from_mode(found.mode() & 0o777))
}

fn has_contents(dir: &OwnedFd, name: &OsStr, expected: &File) -> io::Result<bool> {
    let found = statat(dir, name, AtFlags::SYMLINK_NOFOLLOW)?;
    let size = expected.metadata()?.len();
    if !FileType::from_raw_mode(found.st_mode).is_file() || found.st_size.unsigned_abs() != size {
        return Ok(false);
    }

    let actual = open_to_read(dir, name)?;
    let next_part = |file: &File| {
        let mut part = Vec::new();
        file.take(COMPARED_BYTES).read_to_end(&mut part).map(|_| part)
    };
    for _ in 0..size.div_ceil(COMPARED_BYTES) {
        if next_part(&actual)? != next_part(expected)? {
            return Ok(false);
        }
    }
    Ok(true)
}
