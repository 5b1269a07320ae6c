//! Writes the cached data of the disks to their images when the command has exited.
//!
//! The kernel does that for a loop device only at the last close, which may be that of a process on the host, such as
//! udev. The server of a file disk would be killed along with the processes that still have mappings.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::path::PathBuf;

use uo2cb_sys::error::CommandError;
use uo2cb_sys::escape::strip_errno;
use uo2cb_sys::procfs::fd_path;

use super::{Disk, partitions};

const WRITE_AND_WAIT: libc::c_uint =
    libc::SYNC_FILE_RANGE_WAIT_BEFORE | libc::SYNC_FILE_RANGE_WRITE | libc::SYNC_FILE_RANGE_WAIT_AFTER;

/// Returns an error for each disk that has lost a write, unless fsync(2) has already reported that to the command.
pub(crate) fn write_back(disks: &[Disk]) -> Vec<CommandError> {
    let mut errors = Vec::new();
    for disk in disks {
        let paths = match (&disk.loop_device, disk.file_disk()) {
            (Some(device), _) => partitions::paths(&disk.name).chain([fd_path(device)]).collect(),
            (None, Some(_)) => {
                // FUSE writes all changed pages of a file, and waits for them, when any of its descriptors is closed.
                drop(File::open(disk.path()));
                vec![disk.path()]
            }
            (None, None) => Vec::new(),
        };

        let failures: Vec<_> = paths.into_iter().filter_map(|path| flush(path).err()).collect();
        errors.extend(failures.first().map(|error| {
            let message = format!(
                "run: some writes to /dev/{} did not reach its image ({}); check that the image is writable, and that \
                 its file system has space for all of it",
                disk.name,
                strip_errno(error)
            );
            CommandError::with_status(125, message)
        }));
    }
    errors
}

/// A new descriptor gets the errors that no other descriptor has reported.
fn flush(path: PathBuf) -> io::Result<()> {
    // The command may have removed a partition's device node.
    let Ok(device) = File::open(path) else { return Ok(()) };

    // Unlike fsync(2), this does not wait for the image's own disk.
    // SAFETY: the call takes no pointers.
    match unsafe { libc::sync_file_range(device.as_raw_fd(), 0, 0, WRITE_AND_WAIT) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}
