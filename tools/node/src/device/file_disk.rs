//! A *file disk* is an image that a command sees as /dev/NAME without a loop device.
//!
//! The sandbox serves it through FUSE, and the ptrace fallback intercepts the calls on it. A node in a sandbox
//! bypasses FUSE: with [`image_behind`], its direct I/O and its locks reach the image.

use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, CWD, FileType, OFlags, StatxFlags};
use uo2cb_sys::mountinfo::{Device, Id, Mount, Mounts};
use uo2cb_sys::statx;

/// The FUSE subtype of a file disk's mount.
pub const SUBTYPE: &str = "uo2cb-disk";

/// The major number of a file disk. The kernel assigns it to no disk.
pub const MAJOR: u32 = 511;

/// The sandbox's directory for each [`image_link`].
pub const IMAGE_LINKS: &str = "/run/world/images";

/// Whether `mount` is a file disk of a sandbox.
pub fn is_file_disk(mount: &Mount) -> bool {
    mount.kind.strip_prefix("fuse.") == Some(SUBTYPE)
}

/// The sandbox's symlink to the image of the file disk whose mount has this device number. The fallback has
/// no mount, and uses the number of the disk itself.
pub fn image_link(number: Device) -> PathBuf {
    Path::new(IMAGE_LINKS).join(number.to_string())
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
    mount().or_else(|| traced_disk(path)).map_or_else(|| path.to_owned(), image_link)
}

fn traced_disk(path: &Path) -> Option<Device> {
    let found = rustix::fs::statx(CWD, path, AtFlags::STATX_DONT_SYNC, StatxFlags::TYPE).ok()?;
    let is_disk = FileType::from_raw_mode(found.stx_mode.into()).is_block_device();
    (is_disk && found.stx_rdev_major == MAJOR).then_some(Device { major: MAJOR, minor: found.stx_rdev_minor })
}

fn disk_mount(mounts: &Mounts, file: impl AsFd) -> Option<Device> {
    mounts.get(Id::of(file).ok()?).filter(|mount| is_file_disk(mount)).map(|mount| mount.device)
}
