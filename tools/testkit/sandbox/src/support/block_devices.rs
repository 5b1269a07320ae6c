//! The numbers and names by which the kernel knows disks and partitions.

use std::fs;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use rustix::fs::{major, makedev, minor};
use uo2cb_sys::mountinfo::Device;

pub(crate) fn block_device(path: &Path) -> Option<u64> {
    fs::metadata(path).ok().filter(|found| found.file_type().is_block_device()).map(|found| found.rdev())
}

pub(crate) fn sysfs_dir(disk: u64) -> PathBuf {
    format!("/sys/dev/block/{}:{}", major(disk), minor(disk)).into()
}

/// The device number of a directory in /sys/class/block.
pub(crate) fn device_number(dir: &Path) -> Option<u64> {
    let device: Device = fs::read_to_string(dir.join("dev")).ok()?.trim().parse().ok()?;
    Some(makedev(device.major, device.minor))
}

/// The kernel's name for a partition, such as `sdb1`. If the disk's name ends in a digit, a `p` precedes the
/// partition number, as in `loop0p1`.
pub(crate) fn partition_name(disk: &str, number: u32) -> String {
    let separator = if disk.ends_with(|last: char| last.is_ascii_digit()) { "p" } else { "" };
    format!("{disk}{separator}{number}")
}

/// The inverse of [`partition_name`]. Returns `None` if `name` is not the name of a partition of `disk`.
pub(crate) fn partition_number(disk: &str, name: &str) -> Option<u32> {
    let number = name.strip_prefix(disk)?.trim_start_matches('p').parse().ok()?;
    (partition_name(disk, number) == name).then_some(number)
}
