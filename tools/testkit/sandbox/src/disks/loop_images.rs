//! Protects the image files behind the host's loop devices. They lie among the user's data, but a write to one is a
//! write to a disk of the host.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use rustix::mount::{MountAttrFlags, mount_bind};

use crate::paths::{dir_entries, is_system};
use crate::support::errors::{ignore_missing, with_path};
use crate::support::mount_helpers::restrict;

/// Lists the images. Must be called while /sys is the host's.
pub(crate) fn find() -> Vec<PathBuf> {
    let image = |disk: fs::DirEntry| {
        let line = fs::read(disk.path().join("loop/backing_file")).ok()?;
        Some(OsStr::from_bytes(line.strip_suffix(b"\n")?).into())
    };
    dir_entries(Path::new("/sys/block")).filter_map(image).collect()
}

/// Makes the images read-only, except for those that options have `named`. `shared` lists the shared paths in the
/// sandbox's private directories. Must be called after those paths have been attached.
pub(crate) fn protect(images: &[PathBuf], named: &[PathBuf], shared: &[PathBuf]) -> io::Result<()> {
    for image in images {
        let is_shared = !is_system(image) || shared.iter().any(|path| image.starts_with(path));
        if is_shared && !named.contains(image) && image.is_file() {
            let bound = mount_bind(image, image).map_err(with_path(image));
            ignore_missing(bound.and_then(|()| restrict(image, MountAttrFlags::MOUNT_ATTR_RDONLY)))?;
        }
    }
    Ok(())
}
