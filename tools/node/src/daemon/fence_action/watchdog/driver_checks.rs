//! Checks that a watchdog driver can be disarmed and will reliably reboot the host.

use std::fs;
use std::path::{Path, PathBuf};

use rustix::fs::{major, minor};

const LEGACY_DEVICE_NUMBER: (u32, u32) = (10, 130);
const WATCHDOG0_DIR: &str = "/sys/class/watchdog/watchdog0";
/// Module parameters of the IPMI (BMC) watchdog driver, which provides only the legacy device.
const IPMI_PARAMETERS_DIR: &str = "/sys/module/ipmi_watchdog/parameters";
const IPMI_IDENTITY: &str = "IPMI";

const CAN_SET_TIMEOUT: u32 = 0x80;
const HAS_MAGIC_CLOSE: u32 = 0x100;
const ALARM_ONLY: u32 = 0x400;

/// Fails if the device with this number is not a watchdog, has `nowayout` set, or does not report that
/// setting. Also fails if it is armed, because disarming it would cancel the reboot of a node that was killed.
pub(crate) fn can_be_disarmed(device: u64) -> Result<(), String> {
    let numbers = (major(device), minor(device));
    let sysfs_dir = PathBuf::from(format!("/sys/dev/char/{}:{}", numbers.0, numbers.1));
    // The legacy `/dev/watchdog` can belong to one of several drivers. Only opening the device would reveal
    // which one, so every candidate must allow disarming.
    let settings: Vec<PathBuf> = if is_watchdog(&sysfs_dir) {
        vec![sysfs_dir.join("nowayout")]
    } else if numbers == LEGACY_DEVICE_NUMBER {
        let first = Path::new(WATCHDOG0_DIR);
        let is_same_device = parent_device(first) == parent_device(&sysfs_dir);
        let first = if is_same_device { Some(first.join("nowayout")) } else { None };
        let ipmi = Path::new(IPMI_PARAMETERS_DIR).join("nowayout");
        first.into_iter().chain([ipmi]).filter(|path| path.exists()).collect()
    } else {
        return Err("not a watchdog device".into());
    };
    if settings.is_empty() {
        return Err("the legacy driver does not report whether the watchdog can be disarmed".into());
    }

    for path in settings {
        match read(&path)?.as_str() {
            "0" | "N" => {}
            "1" | "Y" => {
                let why = "the watchdog cannot be disarmed (nowayout), so a clean stop would reboot the host";
                return Err(why.into());
            }
            other => return Err(format!("unexpected value in {}: {other}", path.display())),
        }
        if read(&path.with_file_name("state")).is_ok_and(|state| state == "active") {
            let why = "the watchdog is already armed; stop the program or node that uses it, or let the host reboot if \
                       that was killed";
            return Err(why.into());
        }
    }
    Ok(())
}

/// Checks that the driver would reboot the host if the daemon died. `identity` and `options` are the values
/// that the driver reports.
pub(crate) fn can_reboot(identity: &str, options: u32) -> Result<(), String> {
    if identity == IPMI_IDENTITY {
        // This driver reports no option flags, but supports all required features.
        let setting = |name| read(&Path::new(IPMI_PARAMETERS_DIR).join(name));
        return match (setting("action")?.as_str(), setting("pretimeout")?.as_str()) {
            ("none", _) => {
                Err("the watchdog would not reboot the host, because ipmi_watchdog has action=none".into())
            }
            (_, "0") => Ok(()),
            (_, time) => Err(format!("ipmi_watchdog has a pretimeout of {time} s; it must be 0")),
        };
    }

    if options & ALARM_ONLY != 0 {
        return Err("the watchdog only raises an alarm and does not reboot the host".into());
    }
    if options & CAN_SET_TIMEOUT == 0 {
        return Err("the watchdog's timeout cannot be set".into());
    }
    if options & HAS_MAGIC_CLOSE == 0 {
        return Err(
            "the watchdog is disarmed on close (no magic close), so it would not reboot the host if the \
             daemon were killed"
                .into(),
        );
    }
    Ok(())
}

fn is_watchdog(device: &Path) -> bool {
    fs::canonicalize(device.join("subsystem")).is_ok_and(|class| class.ends_with("watchdog"))
}

/// The sysfs directory of a device's parent. It is two levels up, because the directory in between is named
/// after the device class.
fn parent_device(device: &Path) -> Option<PathBuf> {
    Some(fs::canonicalize(device).ok()?.parent()?.parent()?.to_owned())
}

fn read(path: &Path) -> Result<String, String> {
    let text = fs::read_to_string(path);
    let text =
        text.map_err(|error| format!("cannot read the watchdog setting {}: {error}", path.display()))?;
    Ok(text.trim().to_owned())
}
