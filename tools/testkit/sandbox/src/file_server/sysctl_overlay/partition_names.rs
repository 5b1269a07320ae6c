//! Translates the partition names of a renamed disk between the overlay and the kernel.

use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};

use super::SysctlOverlay;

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

impl SysctlOverlay {
    /// The visible name and the kernel's name of each renamed disk.
    fn disks(&self) -> impl Iterator<Item = (&str, &str)> {
        let disks = self.names.iter().filter(|(visible, _)| visible.starts_with("block"));
        disks.filter_map(|(visible, kernel)| {
            Some((visible.file_name()?.to_str()?, kernel.file_name()?.to_str()?))
        })
    }

    /// The visible name of a partition of a renamed disk, given the kernel's name.
    pub(crate) fn visible_partition(&self, name: &OsStr) -> Option<String> {
        let name = name.to_str()?;
        self.disks()
            .find_map(|(visible, kernel)| Some(partition_name(visible, partition_number(kernel, name)?)))
    }

    /// The inverse of [`Self::visible_partition`].
    pub(crate) fn kernel_partition(&self, name: &OsStr) -> Option<String> {
        let name = name.to_str().filter(|name| self.disks().all(|(visible, _)| visible != *name))?;
        self.disks()
            .find_map(|(visible, kernel)| Some(partition_name(kernel, partition_number(visible, name)?)))
    }

    /// Translates the partition names in `path` from the overlay's names to the kernel's. Returns `None` if
    /// `path` uses the kernel's name for a renamed partition, because the overlay hides that name.
    pub(crate) fn with_kernel_partitions(&self, path: &Path) -> Option<PathBuf> {
        if !path.iter().any(|name| name == "block") {
            return Some(path.into());
        }
        let translate = |name: &OsStr| match self.kernel_partition(name) {
            Some(kernel) => Some(OsString::from(kernel)),
            None if self.visible_partition(name).is_some() => None,
            None => Some(name.into()),
        };
        path.iter().map(translate).collect()
    }
}
