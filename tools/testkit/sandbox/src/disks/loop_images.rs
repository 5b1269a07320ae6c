//! Protects the image files behind the host's loop devices. They lie among the user's data, but a write to one is a
//! write to a disk of the host.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::{fs, io};

use rustix::fs::{Access, CWD, access};
use rustix::io::Errno;
use rustix::mount::{MountAttrFlags, UnmountFlags, mount_bind, unmount};
use uo2cb_sys::mountinfo::Mounts;
use uo2cb_sys::statx::FileId;

use crate::paths::{INTERNAL_DIR, dir_entries};
use crate::support::errors::{ignore_missing, with_path};
use crate::support::mount_helpers::restrict;
use crate::syscall_filter::host_mount_table::has_file_system;

/// Lists the images. Must be called while /sys is the host's.
pub(crate) fn find() -> Vec<PathBuf> {
    let image = |disk: fs::DirEntry| {
        let line = fs::read(disk.path().join("loop/backing_file")).ok()?;
        Some(OsStr::from_bytes(line.strip_suffix(b"\n")?).into())
    };
    dir_entries(Path::new("/sys/block")).filter_map(image).collect()
}

/// The directory with a symlink to each protected image.
fn records_dir() -> PathBuf {
    Path::new(INTERNAL_DIR).join("protected")
}

/// Makes the images read-only, if a write would reach the host. Must be called after the shared paths have been attached.
pub(crate) fn protect<'a>(images: impl Iterator<Item = &'a PathBuf>) -> io::Result<()> {
    for image in images {
        let Ok(found) = FileId::at(CWD, image) else { continue };
        let is_writable = image.is_file() && access(image, Access::WRITE_OK) != Err(Errno::ROFS);
        if is_writable && Mounts::read()?.find(found.mount).is_none_or(|mount| has_file_system(mount.device))
        {
            let bound = mount_bind(image, image).map_err(with_path(image));
            ignore_missing(bound.and_then(|()| restrict(image, MountAttrFlags::MOUNT_ATTR_RDONLY)))?;

            fs::create_dir_all(records_dir())?;
            let record = records_dir().join(format!("{}-{}-{}", found.dev.0, found.dev.1, found.ino));
            let _ = fs::remove_file(&record);
            symlink(image, record)?;
        }
    }
    Ok(())
}

/// Undoes [`protect`] for the selected images.
pub(crate) fn unprotect(is_meant: impl Fn(&Path) -> bool) -> io::Result<()> {
    for record in dir_entries(&records_dir()) {
        let image = fs::read_link(record.path())?;
        if is_meant(&image) {
            // The mount is gone if the host has removed the image, or its directory is no longer shared.
            let _ = unmount(&image, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW);
            fs::remove_file(record.path())?;
        }
    }
    Ok(())
}
