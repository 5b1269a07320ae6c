//! Checks that the names of the `--device` options are free in /dev.

use std::fs;
use std::os::unix::fs::FileTypeExt;
use std::path::Path;

use uo2cb_sys::error::CommandError;
use uo2cb_sys::escape::escape_path;

use crate::config::device::Device;
use crate::paths::OWN_DEV_ENTRIES;

pub(crate) fn check(devices: &[Device]) -> Result<(), CommandError> {
    for (index, Device { name, link, .. }) in devices.iter().enumerate() {
        for path in [&Path::new("/dev").join(name)].into_iter().chain(link) {
            if let Some(taken) = conflicting_entry(path) {
                return Err(CommandError::usage(format!(
                    "--device: {} is already used for something other than a disk; choose another name",
                    escape_path(taken)
                )));
            }
        }
        if devices[..index].iter().any(|other| other.name == *name) {
            return Err(CommandError::usage(format!(
                "--device: two disks are named {name}; use PATH=NAME to rename one"
            )));
        }
    }
    Ok(())
}

/// Returns the entry of /dev that keeps a disk from appearing at `path`, which is `path` or one of its
/// directories.
fn conflicting_entry(path: &Path) -> Option<&Path> {
    for entry in path.ancestors() {
        let is_reserved = OWN_DEV_ENTRIES.iter().any(|name| entry == Path::new("/dev").join(name));
        let is_other_type = if entry == path {
            fs::metadata(entry).is_ok_and(|found| !found.file_type().is_block_device())
        } else {
            entry.symlink_metadata().is_ok_and(|found| !found.is_dir())
        };
        if is_reserved || is_other_type {
            return Some(entry);
        }
    }
    None
}
