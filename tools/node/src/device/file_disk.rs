//! A *file disk* is an image that a command sees as /dev/NAME without a loop device.
//!
//! The sandbox serves it through FUSE, and the ptrace fallback intercepts the calls on it. A node in a sandbox
//! bypasses FUSE: with [`image_behind`], its direct I/O and its locks reach the image.

use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, OFlags};
use uo2cb_sys::mountinfo::{Device, Id, Mount, Mounts};
use uo2cb_sys::statx;

/// The FUSE subtype of a file disk's mount.
pub const SUBTYPE: &str = "uo2cb-disk";

/// The sandbox's directory for each [`image_link`].
pub const IMAGE_LINKS: &str = "/run/world/images";

/// Whether `mount` is a file disk of a sandbox.
pub fn is_file_disk(mount: &Mount) -> bool {
    mount.kind.strip_prefix("fuse.") == Some(SUBTYPE)
}

/// The sandbox's symlink to the image of the file disk whose mount has this device number.
pub fn image_link(mount: Device) -> PathBuf {
    Path::new(IMAGE_LINKS).join(mount.to_string())
}

/// If `file`, which `thread` has opened, is a file disk, returns a path to its image. Sends no FUSE request.
pub fn image_behind(thread: u32, file: impl AsFd) -> Option<PathBuf> {
    let link = image_link(disk_mount(&Mounts::of_process(thread).ok()?, file)?);
    // The daemon of a lab node is outside the sandbox.
    Some(if link.is_symlink() { link } else { format!("/proc/{thread}/root{}", link.display()).into() })
}

/// A path to the image if `path` is a file disk, and otherwise `path` itself. Use it to lock or identify a disk.
pub fn resolve(path: &Path) -> PathBuf {
    let mount = || disk_mount(&Mounts::read().ok()?, statx::open(CWD, path, OFlags::empty()).ok()?);
    mount().map_or_else(|| path.to_owned(), image_link)
}

fn disk_mount(mounts: &Mounts, file: impl AsFd) -> Option<Device> {
    mounts.get(Id::of(file).ok()?).filter(|mount| is_file_disk(mount)).map(|mount| mount.device)
}
