//! The [`Device`] trait, device properties and the errors of opening a device.

use std::fmt;
use std::os::fd::BorrowedFd;
use std::path::PathBuf;

use rustix::io::Errno;

use crate::aligned_buffer::{ALIGN, AlignedBuf};

/// The type of storage that backs a [`Device`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A block device.
    Block,
    /// A regular file that is used like a block device.
    File,
    /// Memory of this process.
    Memory,
}

/// The properties of a device at the time it was opened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Info {
    /// The type of backing storage.
    pub kind: Kind,
    /// The device name. For a block device or partition, this is the kernel's name (`vda`, `loop0p1`), or
    /// `MAJOR:MINOR` if sysfs is unavailable. For a regular file, it is the file name.
    pub name: String,
    /// The logical sector size in bytes. Request offsets and lengths must be multiples of it. For a regular
    /// file, it is 512 unless direct I/O on the file requires a larger alignment.
    pub sector_bytes: u32,
    /// Size in bytes.
    pub bytes: u64,
    /// Whether requests bypass the page cache. If this is false, nodes on other hosts do not see this node's
    /// writes, so the program that opened the device should print one warning.
    pub direct: bool,
}

/// A disk with blocking I/O. Reads and writes may block indefinitely, and any number of threads may call them
/// concurrently.
pub trait Device: fmt::Debug + Send + Sync {
    /// Returns the device's properties.
    fn info(&self) -> &Info;

    /// Reads into `into` at `offset`. Returns the number of bytes read, which is short at the end of the
    /// device and 0 beyond it.
    ///
    /// # Errors
    /// EINVAL if the request is not sector-aligned, or the device's error.
    fn read_at(&self, offset: u64, into: &mut [u8]) -> Result<usize, Errno>;

    /// Writes `from` through to the device at `offset`. Returns the number of bytes written, which is short
    /// at the end of the device.
    ///
    /// # Errors
    /// EINVAL if the request is not sector-aligned, ENOSPC beyond the end of a block device, or the device's
    /// error.
    fn write_at(&self, offset: u64, from: &[u8]) -> Result<usize, Errno>;

    /// Returns the current path of the device without accessing its file system. If the path has been
    /// unlinked, the kernel appends a space and `(deleted)`.
    fn place(&self) -> Option<PathBuf> {
        None
    }

    /// Returns a file descriptor on which I/O is equivalent to `read_at` and `write_at`, if the device has
    /// one. A queue may then submit requests directly to the kernel. The descriptor does not change during
    /// the lifetime of the device.
    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        None
    }
}

/// Reads into `into` at `offset` without requiring sector alignment. Returns the number of bytes read, which
/// is short at the end of the device.
///
/// # Errors
/// The device's error.
pub fn read_any(device: &dyn Device, offset: u64, into: &mut [u8]) -> Result<usize, Errno> {
    let padding = (offset % ALIGN as u64) as usize;
    let mut buffer = AlignedBuf::new(padding + into.len())?;

    let mut count = 0;
    while count < buffer.len() {
        match device.read_at(offset - padding as u64 + count as u64, &mut buffer[count..]) {
            Ok(0) => break,
            Ok(more) => count += more,
            // A direct read past the end of the device may fail with EINVAL instead of returning 0 bytes.
            Err(Errno::INVAL) if count > 0 => break,
            Err(errno) => return Err(errno),
        }
    }

    let count = count.saturating_sub(padding).min(into.len());
    into[..count].copy_from_slice(&buffer[padding..][..count]);
    Ok(count)
}

/// The reason why a file cannot be used as a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OpenError {
    /// The file does not exist or cannot be opened for reading and writing. A read-only device usually does
    /// not cause this error, because most drivers allow the open and fail the writes instead.
    #[error("cannot open: {0}")]
    Failed(#[from] Errno),
    /// The process has no such file descriptor, or the descriptor was opened with `O_PATH`.
    #[error("no such file descriptor")]
    BadDescriptor,
    /// Neither a block device nor a regular file.
    #[error("not a block device or a regular file")]
    NotADisk,
    /// The file is a regular file, but a block device is required.
    #[error("is a regular file, not a block device")]
    RegularFile,
    /// The file descriptor belongs to another user and is not open for both reading and writing.
    #[error("another user's file descriptor must be open for reading and writing")]
    NotForWriting,
    /// The file descriptor belongs to another user, and duplicating it failed with this error.
    #[error("cannot duplicate another user's file descriptor: {0}")]
    NotCopied(#[source] Errno),
}

/// The reason why a file descriptor cannot be used as a disk.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct DescriptorError {
    /// The underlying error.
    #[source]
    pub error: OpenError,
    /// The descriptor's link target in /proc, if known. This is usually a path.
    pub open_on: Option<PathBuf>,
}

impl fmt::Display for DescriptorError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.open_on {
            Some(path) => write!(f, "descriptor for {}: {}", path.display(), self.error),
            None => self.error.fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::error::Error;

    use super::*;

    #[test]
    fn the_sources_of_a_descriptor_error_lead_to_the_errno() {
        let error = DescriptorError { error: Errno::ACCESS.into(), open_on: Some("/dev/sdb".into()) };
        assert_eq!(error.to_string(), format!("descriptor for /dev/sdb: cannot open: {}", Errno::ACCESS));
        let open_error = error.source().unwrap();
        assert_eq!(open_error.source().unwrap().downcast_ref(), Some(&Errno::ACCESS));
    }
}
