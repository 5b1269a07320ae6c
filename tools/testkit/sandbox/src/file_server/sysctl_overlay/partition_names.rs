//! Translates the partition names of a renamed disk between the overlay and the kernel.

use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};

use crate::disks::listings::SysfsEntries;
use crate::support::block_devices::{partition_name, partition_number};

impl SysfsEntries {
    /// The visible name and the kernel's name of each renamed disk.
    fn disks(&self) -> impl Iterator<Item = (&str, &str)> {
        let disks = self.renamed.iter().filter(|(visible, _)| visible.starts_with("block"));
        disks.filter_map(|(visible, kernel)| {
            Some((visible.file_name()?.to_str()?, kernel.file_name()?.to_str()?))
        })
    }

    /// The visible name of a partition of a renamed disk, given the kernel's name.
    pub(super) fn visible_partition(&self, name: &OsStr) -> Option<String> {
        let name = name.to_str()?;
        self.disks()
            .find_map(|(visible, kernel)| Some(partition_name(visible, partition_number(kernel, name)?)))
    }

    /// The inverse of [`Self::visible_partition`].
    pub(super) fn kernel_partition(&self, name: &OsStr) -> Option<String> {
        let name = name.to_str().filter(|name| self.disks().all(|(visible, _)| visible != *name))?;
        self.disks()
            .find_map(|(visible, kernel)| Some(partition_name(kernel, partition_number(visible, name)?)))
    }

    /// Translates the partition names in `path` from the overlay's names to the kernel's. Returns `None` if
    /// `path` uses the kernel's name for a renamed partition, because the overlay hides that name.
    pub(super) fn with_kernel_partitions(&self, path: &Path) -> Option<PathBuf> {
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
