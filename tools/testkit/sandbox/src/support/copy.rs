//! Copies files and directories with their owners and modes.

use std::ffi::CStr;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::{MetadataExt, chown, fchown};
use std::path::Path;

use rustix::fs::{
    AtFlags, CWD, Dir, FileType, Mode, OFlags, Stat, fchmod, mkdirat, openat, readlinkat, statat, symlinkat,
};
use rustix::path::Arg;

/// Copies a directory recursively, skipping entries that this user cannot read. If `follow` is set, symlinks
/// to regular files are replaced by copies of those files.
pub(crate) fn copy_tree(from: &Path, to: &Path, follow: bool) -> io::Result<()> {
    fs::create_dir_all(to)?;
    copy_directory(CWD, &from.as_cow_c_str()?, File::open(to)?.as_fd(), follow)
}

/// Fills the directory `to`. All calls are relative to a directory, because /etc has thousands of entries.
fn copy_directory(parent: BorrowedFd<'_>, name: &CStr, to: BorrowedFd<'_>, follow: bool) -> io::Result<()> {
    let flags = OFlags::DIRECTORY | OFlags::CLOEXEC;
    if let Ok(from) = openat(parent, name, flags, Mode::empty()) {
        let mut entries = Dir::new(from)?;
        while let Some(entry) = entries.read().transpose()? {
            let from = entries.fd()?;
            let name = entry.file_name();
            let kind = match entry.file_type() {
                _ if name == c"." || name == c".." => continue,
                FileType::Unknown => file_type(&statat(from, name, AtFlags::SYMLINK_NOFOLLOW)?),
                kind => kind,
            };

            if kind == FileType::Directory {
                mkdirat(to, name, Mode::RWXU)?;
                copy_directory(from, name, openat(to, name, flags, Mode::empty())?.as_fd(), follow)?;
                continue;
            }

            // Most entries of /etc are symlinks, so resolve one only if its target matters. A device can be mounted
            // on a regular file.
            let is_link = kind == FileType::Symlink;
            let found = if follow || !is_link { statat(from, name, AtFlags::empty()).ok() } else { None };
            match found.filter(|found| file_type(found).is_file()) {
                Some(found) => drop(copy_file_at((from, name), (to, name), &found)),
                None if is_link => symlinkat(readlinkat(from, name, Vec::new())?, to, name)?,
                None => {}
            }
        }
    }
    set_owner_and_mode(to, &statat(parent, name, AtFlags::empty())?)
}

fn file_type(found: &Stat) -> FileType {
    FileType::from_raw_mode(found.st_mode)
}

pub(crate) fn copy_file(from: &Path, to: &Path) -> io::Result<()> {
    copy_file_at((CWD, &from.as_cow_c_str()?), (CWD, &to.as_cow_c_str()?), &rustix::fs::stat(from)?)
}

/// A directory, and a path relative to it.
type Entry<'a> = (BorrowedFd<'a>, &'a CStr);

/// `found` describes the file `from`.
fn copy_file_at(from: Entry<'_>, to: Entry<'_>, found: &Stat) -> io::Result<()> {
    let mut source = File::from(openat(from.0, from.1, OFlags::CLOEXEC, Mode::empty())?);
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::TRUNC | OFlags::CLOEXEC;
    let mut copy = File::from(openat(to.0, to.1, flags, Mode::RUSR | Mode::WUSR)?);

    // For these small files, the probes of `io::copy` for a faster method cost more than the copy.
    let mut buffer = [0; 16 << 10];
    while let count @ 1.. = source.read(&mut buffer)? {
        copy.write_all(&buffer[..count])?;
    }
    set_owner_and_mode(copy.as_fd(), found)
}

/// Only root can set the owner.
fn set_owner_and_mode(copy: BorrowedFd<'_>, found: &Stat) -> io::Result<()> {
    let _ = fchown(copy, Some(found.st_uid), Some(found.st_gid));
    Ok(fchmod(copy, Mode::from_raw_mode(found.st_mode))?)
}

/// Copies the mode of the file `from` to the file `to`. Also copies the owner if the caller is root.
pub(crate) fn copy_owner_and_mode(from: &Path, to: &Path) -> io::Result<()> {
    let found = fs::metadata(from)?;
    let _ = chown(to, Some(found.uid()), Some(found.gid()));
    fs::set_permissions(to, found.permissions())
}
