//! Directories put together out of others.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::{MetadataExt, chown, symlink};
use std::path::{Path, PathBuf};

use rustix::fs::{Access, CWD, OFlags, access};
use rustix::mount::{MountFlags, mount, mount_bind_recursive};
use uo2cb::control::shown;
use uo2cb_fusefs::look::open;
use uo2cb_fusefs::mounts::{Mount, Mounts};

/// Shows at `to` what is at `from`, with all that is mounted there. Creates `to`.
pub(super) fn show(from: &Path, to: &Path, directory: bool) -> io::Result<()> {
    if directory {
        fs::create_dir_all(to)?
    } else {
        fs::create_dir_all(to.parent().unwrap_or(to))?;
        // What exists may be a file from outside that is bound here: it must not be truncated.
        match File::create_new(to) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }
    }
    mount_bind_recursive(from, to).map_err(at(from))
}

/// Shows in the directory `to` what is in `from`, without some names. Entries that are added to `from` later are not seen.
pub(super) fn show_all(from: &Path, to: &Path, without: &[&OsStr]) -> io::Result<()> {
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let name = entry.file_name();
        if without.contains(&name.as_os_str()) {
            continue;
        }
        let (source, place) = (from.join(&name), to.join(&name));
        let kind = entry.file_type()?;
        let shown = match kind.is_symlink() {
            true => fs::read_link(&source).and_then(|target| symlink(target, &place)),
            false => show(&source, &place, kind.is_dir()),
        };
        match shown {
            // The entry was removed meanwhile.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            other => other.map_err(at(&source))?,
        }
    }
    Ok(())
}

/// Mounts an empty directory in memory. Creates the mount point.
pub(super) fn memory(place: &Path, mode: &str) -> io::Result<()> {
    fs::create_dir_all(place).map_err(at(place))?;
    let data = std::ffi::CString::new(format!("mode={mode}"))?;
    mount("none", place, "tmpfs", MountFlags::NOSUID | MountFlags::NODEV, data.as_c_str()).map_err(at(place))
}

/// Copies a directory with all below it, except for what this user may not read. `follow`: with copies of the files to which links
/// lead.
pub(super) fn copy(from: &Path, to: &Path, follow: bool) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from).into_iter().flatten() {
        let entry = entry?;
        let (source, place) = (entry.path(), to.join(entry.file_name()));
        let (kind, found) = (entry.file_type()?, fs::metadata(&source));
        let is_file = found.as_ref().is_ok_and(fs::Metadata::is_file);
        if kind.is_symlink() && !(follow && is_file) {
            symlink(fs::read_link(&source)?, &place)?;
        } else if kind.is_dir() {
            copy(&source, &place, follow)?;
        } else if is_file && fs::copy(&source, &place).is_ok() {
            // Only root can give files away.
            let _ = found.and_then(|found| chown(&place, Some(found.uid()), Some(found.gid())));
        }
    }
    let found = fs::metadata(from)?;
    let _ = chown(to, Some(found.uid()), Some(found.gid()));
    fs::set_permissions(to, found.permissions())
}

/// Makes a directory the world's own: it begins as it is, and what is written there goes to `scratch`, which ends with the world.
pub(super) fn own(dir: &Path, scratch: &Path) -> io::Result<()> {
    // In an overlay, an ordinary user could not change what belongs to root. And containers that mount files below the
    // directory give none to their root either.
    if access(dir, Access::WRITE_OK).is_err() || overlay(dir, scratch).is_err() {
        let copied = scratch.join("copy");
        copy(dir, &copied, false)?;
        mount_bind_recursive(copied, dir)?;
    }
    Ok(())
}

/// Makes a directory writable without changing it: what is written goes to `scratch`, which ends with the world.
pub(super) fn overlay(dir: &Path, scratch: &Path) -> io::Result<()> {
    let mounted = mounted_below(dir)?;
    let (upper, work) = (scratch.join("upper"), scratch.join("work"));
    fs::create_dir_all(&upper)?;
    fs::create_dir_all(&work)?;
    let words = format!("lowerdir={},upperdir={},workdir={}", dir.display(), upper.display(), work.display());
    let words = std::ffi::CString::new(words)?;
    mount("overlay", dir, "overlay", MountFlags::empty(), words.as_c_str()).map_err(at(dir))?;
    for (point, mount) in mounted {
        mount_bind_recursive(format!("/proc/self/fd/{}", mount.as_raw_fd()), &point).map_err(at(&point))?;
    }
    Ok(())
}

/// What is mounted below a directory, as containers do with /etc/hosts. An overlay of the directory hides it.
fn mounted_below(dir: &Path) -> io::Result<BTreeMap<PathBuf, OwnedFd>> {
    let mounts = Mounts::read()?;
    let is_below = |mount: &&Mount| mount.point != dir && mount.point.starts_with(dir);
    // What is mounted below these comes with them.
    let inner: BTreeSet<_> = mounts.iter().filter(is_below).map(|mount| mount.id).collect();
    let outer = mounts.iter().filter(is_below).filter(|mount| !inner.contains(&mount.parent));
    let open = |mount: &Mount| Ok((mount.point.clone(), open(CWD, &mount.point, OFlags::NOFOLLOW)?));
    outer.map(open).collect()
}

/// Adds the path to an error.
pub(super) fn at<E: Into<io::Error>>(place: &Path) -> impl FnOnce(E) -> io::Error {
    move |error| {
        let error = error.into();
        io::Error::new(error.kind(), format!("{}: {error}", shown(place)))
    }
}
