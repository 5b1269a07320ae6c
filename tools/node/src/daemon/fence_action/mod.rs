//! Fence actions, which a self-fence performs in addition to terminating the process. The action is selected
//! and prepared at node startup.

mod exec;
mod reboot;
mod watchdog;

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;

use self::exec::Exec;
use self::reboot::Reboot;
pub(crate) use self::watchdog::StopKind;
use self::watchdog::Watchdog;
use super::fence::identity::NodeIdentity;
use super::log::Log;
use super::monitor::Monitor;
use crate::error::Error;

/// The action that a self-fence performs. In addition, the process always exits with
/// [`SELF_FENCE_STATUS`](crate::SELF_FENCE_STATUS).
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub enum FenceAction {
    /// Only exits the process.
    #[default]
    Exit,
    /// Starts a program, given as a path or as a name that is looked up in `PATH`. The program is opened at
    /// node startup, so replacing its file later has no effect. The fence does not wait for the program to
    /// exit. The program's standard streams are /dev/null. It inherits the node's environment, plus these
    /// variables:
    ///
    /// - `UO2CB_FENCE_CLUSTER`, `UO2CB_FENCE_NODE`, `UO2CB_FENCE_NODE_NUM`: the cluster name, the local
    ///   node's name and its number. Each is empty if it is not configured.
    /// - `UO2CB_FENCE_METHOD`: `reset` or `panic`, the value of `fence_method`.
    /// - `UO2CB_FENCE_REASON`: the reason for the fence, as it appears in the log.
    Exec(PathBuf),
    /// Stops pinging this watchdog device, which then reboots the host. The device also reboots the host if
    /// the process exits without a clean stop. The device is armed while at least one disk heartbeat region
    /// is steady, or while the local node is linked in a region with the user heartbeat.
    Watchdog(PathBuf),
    /// Reboots the host or panics its kernel, depending on the current value of `fence_method`. Requires
    /// root. If the local node is not up in any region, the process exits but the host keeps running.
    Reboot,
}

impl FenceAction {
    /// Returns an error message if a node with this action cannot run on a fast clock. `kernel_mirror` is
    /// true if the node is mirrored into the kernel.
    #[doc(hidden)]
    pub fn fast_clock_conflict(&self, kernel_mirror: bool) -> Option<&'static str> {
        match self {
            _ if kernel_mirror => {
                Some("a fast clock cannot be used with a real kernel, which keeps real time")
            }
            Self::Watchdog(_) => Some("a fast clock cannot be used with a watchdog, which keeps real time"),
            Self::Reboot => {
                Some("a fast clock is for tests, and cannot be used with a fence that reboots the host")
            }
            Self::Exit | Self::Exec(_) => None,
        }
    }
}

impl FromStr for FenceAction {
    type Err = String;

    /// Parses `exit`, `reboot`, `exec=PROGRAM` or `watchdog=DEVICE`. A space is accepted instead of `=`.
    fn from_str(text: &str) -> Result<Self, String> {
        let (keyword, argument) = text.split_once(['=', ' ']).unwrap_or((text, ""));
        match keyword {
            "exit" if text == keyword => Ok(Self::Exit),
            // Files in /etc/uo2cb from 0.4.0 and earlier have `machine`.
            "reboot" | "machine" if text == keyword => Ok(Self::Reboot),
            "exec" if argument.is_empty() => Err("exec requires a program".into()),
            "exec" => Ok(Self::Exec(argument.into())),
            "watchdog" if argument.is_empty() => Err("watchdog requires a device".into()),
            "watchdog" => Ok(Self::Watchdog(argument.into())),
            _ => Err("expected exit, exec PROGRAM, watchdog DEVICE or reboot".into()),
        }
    }
}

impl fmt::Display for FenceAction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Exit => f.write_str("exit"),
            Self::Exec(program) => write!(f, "exec={}", program.display()),
            Self::Watchdog(device) => write!(f, "watchdog={}", device.display()),
            Self::Reboot => f.write_str("reboot"),
        }
    }
}

/// A fence action whose resources have been acquired. The action stays registered for self-fences until this
/// value is dropped.
#[derive(Debug)]
pub(crate) struct PreparedAction {
    action: FenceAction,
    identity: Arc<NodeIdentity>,
    /// Whether the action reboots the host, in which case the fence record must be synced to disk first.
    pub(crate) reboots: bool,
    watchdog: Option<Arc<Watchdog>>,
    exec: Option<Arc<Exec>>,
    reboot: Option<Arc<Reboot>>,
}

impl PreparedAction {
    /// Opens the files and starts the threads that the action needs. Fails if the action could never be
    /// performed.
    ///
    /// `kernel_mirror` is true if the node is mirrored into the kernel. Volumes may then be mounted, so a
    /// watchdog fence reboots the host immediately instead of waiting for the device.
    pub(crate) fn new(action: &FenceAction, kernel_mirror: bool, log: &Log) -> Result<Self, Error> {
        let identity = Arc::default();
        let mut watchdog = None;
        let mut exec = None;
        let mut reboot = None;
        match action {
            FenceAction::Exit => {}
            FenceAction::Exec(path) => exec = Some(Exec::prepare(path, &identity, log)?),
            FenceAction::Watchdog(path) => {
                watchdog = Some(Watchdog::prepare(path, log)?);
                if kernel_mirror {
                    reboot = Some(Reboot::prepare(&identity)?);
                }
            }
            FenceAction::Reboot => reboot = Some(Reboot::prepare(&identity)?),
        }

        let reboots = watchdog.is_some() || reboot.is_some();
        if kernel_mirror && !reboots {
            log.warn(
                "the fence action does not reboot this host, so mounted volumes stay writable if this \
                 node is evicted; make sure that the host is down before other nodes recover it",
            );
        }
        Ok(Self { action: action.clone(), identity, reboots, watchdog, exec, reboot })
    }

    /// Connects the action to the node's monitor. Call this once the node is running.
    pub(crate) fn attach(&self, monitor: &Arc<Monitor>) -> Result<(), Error> {
        if self.action != FenceAction::Exit {
            monitor.log.info(&format!("fence action: {}", self.action));
        }
        if self.exec.is_some() || self.reboot.is_some() {
            monitor.track_identity(Arc::clone(&self.identity));
        }
        if let Some(watchdog) = &self.watchdog {
            watchdog.start(monitor)?;
        }
        Ok(())
    }

    /// Called when the node has stopped without a fence.
    pub(crate) fn close(&self, stop: StopKind) {
        if let Some(watchdog) = &self.watchdog {
            watchdog.close(stop);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn actions_round_trip_through_text() {
        for (text, action) in [
            ("exit", FenceAction::Exit),
            ("reboot", FenceAction::Reboot),
            ("exec=/a program=1", FenceAction::Exec("/a program=1".into())),
            ("watchdog=/dev/watchdog1", FenceAction::Watchdog("/dev/watchdog1".into())),
        ] {
            assert_eq!((text.parse(), action.to_string()), (Ok(action.clone()), text.to_owned()));
        }
        assert_eq!("exec /a b".parse(), Ok(FenceAction::Exec("/a b".into())));
        for (text, line) in [
            ("exec", "exec requires a program"),
            ("exec=", "exec requires a program"),
            ("watchdog", "watchdog requires a device"),
            ("watchdog=", "watchdog requires a device"),
            ("", "expected exit, exec PROGRAM, watchdog DEVICE or reboot"),
            ("Machine", "expected exit, exec PROGRAM, watchdog DEVICE or reboot"),
            ("machine=1", "expected exit, exec PROGRAM, watchdog DEVICE or reboot"),
            ("restart", "expected exit, exec PROGRAM, watchdog DEVICE or reboot"),
        ] {
            assert_eq!(text.parse::<FenceAction>(), Err(line.to_owned()), "{text}");
        }
    }
}
