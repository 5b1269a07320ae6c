//! A minimal service manager for the sandbox, in which systemd does not run.
//!
//! It runs init scripts and `Type=oneshot` units, and supervises no processes. The init scripts of ocfs2-tools exit
//! with 0 after most failures, so [`o2cb_state`] checks the actual result of starting or stopping `o2cb` and `ocfs2`.
//!
//! The sandbox does not create /run/systemd/system. If it did, init scripts would redirect themselves to `systemctl`,
//! and daemons would try to reach systemd over D-Bus.

mod o2cb_state;
mod service;
mod systemctl;
mod sysv;
mod unit;
mod unit_enablement;

use std::fs;
use std::io;
use std::path::Path;

use rustix::mount::mount_bind;

use super::paths::INTERNAL_DIR;

pub(super) use systemctl::systemctl;
pub use systemctl::{SystemctlOptions, SystemctlParser};
pub(super) use sysv::{invoke_rc_d, service};

/// Makes PID 1 appear as systemd, and restores which units are enabled or masked. Call this after /etc has
/// been made private.
pub(super) fn set_up() -> io::Result<()> {
    // Ansible selects its service backend according to /proc/1/comm.
    let name = Path::new(INTERNAL_DIR).join("init-name");
    fs::write(&name, "systemd\n")?;
    mount_bind(name, "/proc/1/comm")?;
    unit_enablement::restore().map_err(|fail| io::Error::other(fail.message))
}
