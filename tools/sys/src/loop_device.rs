//! Attaches files to loop devices; see loop(4).

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::path::PathBuf;

use linux_raw_sys::loop_device::{
    _bindgen_ty_1 as Flags, LOOP_CONFIGURE, LOOP_CTL_GET_FREE, LOOP_GET_STATUS64, loop_config, loop_info64,
};

/// The device that allocates loop devices.
pub const LOOP_CONTROL: &str = "/dev/loop-control";
/// The number of attempts to attach a file. An attempt fails if another process takes the free device first.
const MAX_ATTEMPTS: usize = 50;

/// The settings of a new loop device.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The logical block size in bytes, or 0 for the kernel's default.
    pub block_size: u32,
    /// Whether the kernel reads the partition table. It drops the partitions when the device is detached.
    pub scan_partitions: bool,
}

/// The reason why [`attach`] failed.
#[derive(Debug)]
pub struct AttachError {
    /// The device that rejected the file. `None` if no free device could be opened.
    pub device: Option<PathBuf>,
    /// The underlying error.
    pub error: io::Error,
}

impl From<io::Error> for AttachError {
    fn from(error: io::Error) -> Self {
        Self { device: None, error }
    }
}

/// Whether a block device is a loop device or a partition of one.
pub fn is_loop_device(device: BorrowedFd<'_>) -> bool {
    // SAFETY: the structure contains only integers, for which zero is valid.
    let mut info: loop_info64 = unsafe { std::mem::zeroed() };
    // SAFETY: the kernel writes a `loop_info64`, which lives until the call returns.
    unsafe { libc::ioctl(device.as_raw_fd(), LOOP_GET_STATUS64 as libc::Ioctl, &raw mut info) == 0 }
}

/// Opens [`LOOP_CONTROL`].
///
/// # Errors
/// The kernel has no loop driver, or this user may not use it.
pub fn open_control() -> io::Result<File> {
    File::options().read(true).write(true).open(LOOP_CONTROL)
}

/// Attaches `file` to a free loop device, and returns the path of the device and an open descriptor. The kernel detaches
/// the device when its last descriptor is closed. `control` is the result of [`open_control`].
///
/// # Errors
/// A system call failed, or other processes took the free device in every attempt.
pub fn attach(control: &File, file: &File, options: Options) -> Result<(PathBuf, File), AttachError> {
    // SAFETY: the structure contains only integers, for which zero is valid.
    let mut config: loop_config = unsafe { std::mem::zeroed() };
    config.fd = file.as_raw_fd().unsigned_abs();
    config.block_size = options.block_size;
    config.info.lo_flags = Flags::LO_FLAGS_AUTOCLEAR as u32;
    if options.scan_partitions {
        config.info.lo_flags |= Flags::LO_FLAGS_PARTSCAN as u32;
    }

    for _ in 0..MAX_ATTEMPTS {
        // SAFETY: `LOOP_CTL_GET_FREE` takes no argument.
        let number = unsafe { libc::ioctl(control.as_raw_fd(), LOOP_CTL_GET_FREE as libc::Ioctl) };
        if number < 0 {
            return Err(io::Error::last_os_error().into());
        }
        let path = PathBuf::from(format!("/dev/loop{number}"));
        let device = File::options().read(true).write(true).open(&path)?;

        // SAFETY: the kernel reads a `loop_config`, which lives until the call returns.
        if unsafe { libc::ioctl(device.as_raw_fd(), LOOP_CONFIGURE as libc::Ioctl, &raw const config) } == 0 {
            return Ok((path, device));
        }
        let error = io::Error::last_os_error();
        if error.raw_os_error() != Some(libc::EBUSY) {
            return Err(AttachError { device: Some(path), error });
        }
    }
    Err(io::Error::from(io::ErrorKind::ResourceBusy).into())
}
