//! Makes sure that the command's loop devices do not outlive the sandbox. Also protects the host's loop
//! devices from the command.
//!
//! Init attaches each device on the command's behalf with `LO_FLAGS_AUTOCLEAR`, and keeps it open in a
//! thread. The kernel therefore detaches the device at the latest when the sandbox exits.
//!
//! A device gets its file in /dev when the command asks for a free one. The file is removed when the command
//! detaches or unmounts the device, because the host can then reuse it.

use std::fs::{self, File};
use std::io::{self, Read};
use std::mem::offset_of;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::thread::{self, JoinHandle};

use linux_raw_sys::loop_device::{
    LO_FLAGS_AUTOCLEAR, LOOP_CHANGE_FD, LOOP_CLR_FD, LOOP_CONFIGURE, LOOP_CTL_GET_FREE, LOOP_CTL_REMOVE,
    LOOP_GET_STATUS64, LOOP_SET_FD, LOOP_SET_STATUS, LOOP_SET_STATUS64, loop_config, loop_info64,
};
use parking_lot::Mutex;
use rustix::fs::{CWD, FileType, Mode, fstat, major, makedev, minor, mknodat};
use rustix::io::Errno;
use uo2cb_sys::error::warn;
use uo2cb_sys::mountinfo::Device;
use uo2cb_sys::procfs::fd_path;

use crate::paths::INTERNAL_DIR;
use crate::support::block_devices::{device_number, sysfs_dir};
use crate::support::errors::{errno, last_errno};
use crate::support::seccomp_notify::{Call, Outcome};

pub(crate) const REQUESTS: [u32; 5] =
    [LOOP_CTL_GET_FREE, LOOP_CONFIGURE, LOOP_SET_FD, LOOP_SET_STATUS64, LOOP_CLR_FD];
/// The ioctls that fail with EPERM. They could change the host's loop devices, and losetup(8) does not need
/// them.
pub(crate) const REFUSED_REQUESTS: [u32; 3] = [LOOP_CTL_REMOVE, LOOP_CHANGE_FD, LOOP_SET_STATUS];

const LOOP_MAJOR: u32 = 7;
/// The device number of /dev/loop-control.
const CONTROL: (u32, u32) = (10, 237);

#[derive(Default)]
pub(crate) struct LoopDevices(Mutex<Vec<JoinHandle<()>>>);

impl LoopDevices {
    pub(crate) fn ioctl(&self, call: &Call, request: u32) -> Result<Outcome, Errno> {
        let device = call.copy_descriptor(call.arguments[0] as i32).inspect_err(|errno| {
            if matches!(*errno, Errno::NOSYS | Errno::PERM) {
                warn(&format!("loop devices in the sandbox need pidfd_getfd(2), which fails: {errno}"));
            }
        })?;
        let found = fstat(&device)?;
        let number = (major(found.st_rdev), minor(found.st_rdev));
        let is_loop = FileType::from_raw_mode(found.st_mode).is_block_device() && number.0 == LOOP_MAJOR;
        let mut config = [0; size_of::<loop_config>()];
        let status = offset_of!(loop_config, info)..offset_of!(loop_config, __reserved);

        match request {
            LOOP_CTL_GET_FREE if number == CONTROL => {
                let index = ioctl(&device, request, &mut [])?;
                create_device_file(index);
                Ok(Outcome::Returns(index.into()))
            }
            _ if !is_loop || request == LOOP_CTL_GET_FREE => Ok(Outcome::Continue),
            LOOP_CONFIGURE | LOOP_SET_FD => {
                if request == LOOP_SET_FD {
                    config[..4].copy_from_slice(&(call.arguments[2] as u32).to_ne_bytes());
                } else {
                    call.read(2, &mut config)?;
                }

                // Set `LO_FLAGS_AUTOCLEAR`. If the calling program has already set the flag, as `mount -o
                // loop` does, pass the ioctl on to the kernel unchanged. The kernel then detaches the device
                // on unmount.
                if set_autoclear(&mut config[status]) {
                    return Ok(Outcome::Continue);
                }

                let file =
                    call.copy_descriptor(i32::from_ne_bytes([config[0], config[1], config[2], config[3]]))?;
                config[..4].copy_from_slice(&file.as_raw_fd().to_ne_bytes());
                ioctl(&device, LOOP_CONFIGURE, &mut config)?;
                self.hold(&device, number.1).map_err(errno)?;
                Ok(Outcome::Done)
            }
            _ => {
                ioctl(&device, LOOP_GET_STATUS64, &mut config[status.clone()])?;
                // Every loop device that the sandbox attaches has `LO_FLAGS_AUTOCLEAR`. A device without that
                // flag therefore belongs to the host, and must not be changed.
                if !set_autoclear(&mut config[status.clone()]) {
                    return Err(Errno::PERM);
                }

                if request == LOOP_CLR_FD {
                    remove_device_file(found.st_rdev);
                    release(number.1);
                    return Ok(Outcome::Continue);
                }
                call.read(2, &mut config[status.clone()])?;
                set_autoclear(&mut config[status.clone()]);
                ioctl(&device, request, &mut config[status])?;
                Ok(Outcome::Done)
            }
        }
    }

    /// Keeps a device open until [`release`] is called for it. With `lab run --shared-namespaces`, that call can come from
    /// another process, so it arrives through a socket.
    fn hold(&self, device: &OwnedFd, minor: u32) -> io::Result<()> {
        // Reopen the device instead of keeping the caller's open file, which may hold a lock or an exclusive
        // claim.
        let device = File::open(fd_path(&device))?;
        let _ = fs::remove_file(socket(minor));
        let listener = UnixListener::bind(socket(minor))?;
        let holder = thread::Builder::new().name(format!("loop{minor}")).spawn(move || {
            let connection = listener.accept();
            drop(device);
            drop(connection);
        })?;
        let mut holders = self.0.lock();
        holders.retain(|holder| !holder.is_finished());
        holders.push(holder);
        Ok(())
    }

    /// Waits until all devices that this process holds have been released.
    pub(crate) fn wait_until_detached(&self) {
        let holders = std::mem::take(&mut *self.0.lock());
        for holder in holders {
            // These threads return nothing and cannot panic.
            let _ = holder.join();
        }
    }
}

/// Without sysfs or `CAP_MKNOD`, the command cannot use loop devices, and fails to open this one.
fn create_device_file(index: u32) {
    let name = format!("loop{index}");
    if let Some(number) = device_number(&Path::new("/sys/block").join(&name)) {
        let _ = mknodat(
            CWD,
            Path::new("/dev").join(name),
            FileType::BlockDevice,
            Mode::RUSR | Mode::WUSR,
            number,
        );
    }
}

/// The file of a device from `--share` stays, because it is a mount point.
pub(crate) fn remove_device_file(number: u64) {
    let Ok(dir) = fs::read_link(sysfs_dir(number)) else { return };
    if let Some(name) = dir.file_name().filter(|name| name.as_bytes().starts_with(b"loop")) {
        let _ = fs::remove_file(Path::new("/dev").join(name));
    }
}

/// Whether removing the last mount of `device` detaches it, as after `mount -o loop`.
pub(crate) fn detaches_at_unmount(device: Device) -> bool {
    let flag = sysfs_dir(makedev(device.major, device.minor)).join("loop/autoclear");
    device.major == LOOP_MAJOR
        && fs::read(flag).is_ok_and(|flag| flag == b"1\n")
        && !socket(device.minor).exists()
}

/// The socket of the thread that holds a device. Connecting to it makes that thread close the device.
fn socket(minor: u32) -> PathBuf {
    Path::new(INTERNAL_DIR).join(format!("loop{minor}"))
}

/// Tells the device's holder thread to close the device, and waits until the device is closed. Does nothing
/// if no thread holds the device.
fn release(minor: u32) {
    if let Ok(mut holder) = UnixStream::connect(socket(minor)) {
        let _ = holder.read(&mut [0]);
        let _ = fs::remove_file(socket(minor));
    }
}

/// Sets `LO_FLAGS_AUTOCLEAR` in a `struct loop_info64`. Returns whether it was set before.
fn set_autoclear(status: &mut [u8]) -> bool {
    // Both supported architectures are little-endian, so the flag is in the first byte of `lo_flags`.
    let flags = &mut status[offset_of!(loop_info64, lo_flags)];
    let autoclear = LO_FLAGS_AUTOCLEAR as u8;
    std::mem::replace(flags, *flags | autoclear) & autoclear != 0
}

fn ioctl(device: &OwnedFd, request: u32, argument: &mut [u8]) -> Result<u32, Errno> {
    // SAFETY: the device is a loop device or /dev/loop-control, and `argument` has the size that `request` needs.
    let result = unsafe { libc::ioctl(device.as_raw_fd(), request as libc::Ioctl, argument.as_mut_ptr()) };
    u32::try_from(result).map_err(|_| last_errno())
}
