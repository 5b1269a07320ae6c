//! Access to a Linux watchdog device (`/dev/watchdogN`) through its ioctls.

use std::fs::{self, File, OpenOptions};
use std::os::unix::fs::{FileTypeExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use rustix::io::Errno;
use rustix::ioctl::{Getter, Opcode, Updater, ioctl, opcode};
use uo2cb_sys::escape::{escape_path, strip_errno};

use super::driver_checks;
use super::ping_policy::RebootRange;
use super::timeout_probing::{Timeout, Timeouts};

/// `struct watchdog_info` of linux/watchdog.h.
#[repr(C)]
#[derive(Clone, Copy, Debug)]
struct Info {
    options: u32,
    firmware_version: u32,
    identity: [u8; 32],
}

const GET_SUPPORT: Opcode = opcode::read::<Info>(b'W', 0);
const SET_OPTIONS: Opcode = opcode::read::<i32>(b'W', 4);
const SET_TIMEOUT: Opcode = opcode::read_write::<i32>(b'W', 6);
const DISABLE_CARD: i32 = 1;
const ENABLE_CARD: i32 = 2;

/// An open watchdog device, which is disarmed until the first [`ping`](Self::ping). Dropping it disarms and
/// closes the device. If the process exits without dropping an armed device, the host reboots.
#[derive(Debug)]
pub(crate) struct Device {
    file: WatchdogFile,
    pub(crate) path: PathBuf,
    identity: String,
    timeouts: Timeouts,
    /// The timeout that was last set, if the device is armed.
    armed: Option<Timeout>,
}

impl Device {
    /// Opens a watchdog and leaves it disarmed. Because open(2) arms the device, this first checks that it
    /// can be disarmed. Fails if the device is not a watchdog, lacks a required feature, or is in use.
    pub(crate) fn open(path: &Path, write_timeout: Duration) -> Result<Self, String> {
        let found = fs::metadata(path).map_err(|error| strip_errno(&error))?;
        if !found.file_type().is_char_device() {
            return Err("not a watchdog device".into());
        }
        driver_checks::can_be_disarmed(found.rdev())?;

        let opened = OpenOptions::new().read(true).write(true).custom_flags(libc::O_NOCTTY).open(path);
        let file = opened.map_err(|error| match Errno::from_io_error(&error) {
            Some(Errno::BUSY) => "the watchdog is in use by another program or node".into(),
            _ => strip_errno(&error),
        })?;
        let watchdog = WatchdogFile(file);
        // From here on, an early return drops `watchdog`, which disarms the device.
        watchdog.disarm().map_err(|errno| format!("cannot disarm the watchdog: {errno}"))?;

        let info = watchdog.info().map_err(|errno| errno.to_string())?;
        let identity = info.identity.split(|byte| *byte == 0).next().unwrap_or_default();
        let identity = String::from_utf8_lossy(identity).into_owned();
        driver_checks::can_reboot(&identity, info.options)?;

        let timeouts = Timeouts::probe(&identity, |seconds| watchdog.set_timeout(seconds));
        let timeouts = timeouts.ok_or("the watchdog does not accept a timeout of 60 s or less")?;
        if let Some(why) = timeouts.range().unsuitable_reason(write_timeout) {
            return Err(why);
        }

        // Test that the device can be armed and disarmed. This also stops a device that is already running,
        // because some drivers start the device when its timeout is set. The kernel can stop such a device
        // only after an explicit `arm`.
        let longest = timeouts.longest().seconds;
        let result =
            watchdog.set_timeout(longest).and_then(|_| watchdog.arm()).and_then(|()| watchdog.disarm());
        result.map_err(|errno| format!("cannot arm and disarm the watchdog: {errno}"))?;
        Ok(Self { file: watchdog, path: path.to_owned(), identity, timeouts, armed: None })
    }

    pub(crate) fn name(&self) -> String {
        format!("{} ({})", escape_path(&self.path), self.identity)
    }

    pub(crate) fn range(&self) -> RebootRange {
        self.timeouts.range()
    }

    pub(crate) fn armed(&self) -> bool {
        self.armed.is_some()
    }

    /// Pings the device, and arms it if necessary. Without another ping, the host then reboots within `time`.
    ///
    /// If the device got a new timeout, returns the actual time until the reboot. Otherwise returns `None`.
    pub(crate) fn ping(&mut self, time: Duration) -> Result<Option<Duration>, Errno> {
        let timeout = self.timeouts.within(time);
        if self.armed == Some(timeout) {
            self.keep_alive()?;
            return Ok(None);
        }
        // Setting the timeout also pings the device.
        self.file.set_timeout(timeout.seconds)?;
        if self.armed.is_none() {
            self.file.arm()?;
        }
        self.armed = Some(timeout);
        Ok(Some(timeout.reboot_after))
    }

    /// Pings the device without changing its timeout.
    pub(crate) fn keep_alive(&self) -> Result<(), Errno> {
        // Any byte pings the device. The byte must not be `V`, because closing the device would then disarm
        // it (magic close).
        rustix::io::write(&self.file.0, b"\0")?;
        Ok(())
    }

    /// Sets the shortest timeout, so that an armed device reboots the host as soon as possible.
    pub(crate) fn expire_soon(&self) {
        if self.armed() {
            let _ = self.file.set_timeout(self.timeouts.shortest().seconds);
        }
    }

    pub(crate) fn disarm(&mut self) -> Result<(), Errno> {
        if self.armed() {
            self.file.disarm()?;
            self.armed = None;
        }
        Ok(())
    }
}

/// Dropping the file disarms the device.
#[derive(Debug)]
struct WatchdogFile(File);

impl WatchdogFile {
    fn info(&self) -> Result<Info, Errno> {
        // SAFETY: the ioctl writes one `Info`, for which every bit pattern is valid.
        unsafe { ioctl(&self.0, Getter::<GET_SUPPORT, Info>::new()) }
    }

    fn set_options(&self, mut options: i32) -> Result<(), Errno> {
        // SAFETY: the request reads one int.
        unsafe { ioctl(&self.0, Updater::<SET_OPTIONS, i32>::new(&mut options)) }
    }

    fn arm(&self) -> Result<(), Errno> {
        self.set_options(ENABLE_CARD)
    }

    fn disarm(&self) -> Result<(), Errno> {
        self.set_options(DISABLE_CARD)
    }

    /// Returns the timeout that the driver has chosen.
    fn set_timeout(&self, seconds: u32) -> Result<u32, Errno> {
        let mut value = i32::try_from(seconds).unwrap_or(i32::MAX);
        // SAFETY: the request reads and writes one int.
        unsafe { ioctl(&self.0, Updater::<SET_TIMEOUT, i32>::new(&mut value)) }?;
        Ok(value.unsigned_abs())
    }
}

impl Drop for WatchdogFile {
    fn drop(&mut self) {
        if thread::panicking() {
            // A panic causes a self-fence, so the device must stay armed and reboot the host.
            return;
        }
        // After a write of `V`, close(2) disarms the device. On a disarmed device, the kernel would keep that
        // permission for the next user.
        if self.disarm().is_err() {
            let _ = rustix::io::write(&self.0, b"V");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_files_are_rejected() {
        let open = |path| Device::open(Path::new(path), Duration::from_secs(60));
        for path in ["/dev/null", "/dev/tty", "/", "/proc/self/exe"] {
            assert_eq!(open(path).unwrap_err(), "not a watchdog device", "{path}");
        }
        assert_eq!(open("/dev/watchdog9999").unwrap_err(), "No such file or directory");
    }

    #[test]
    fn ioctl_numbers_match_the_kernel() {
        assert_eq!([GET_SUPPORT, SET_OPTIONS, SET_TIMEOUT], [0x8028_5700, 0x8004_5704, 0xc004_5706]);
    }
}
