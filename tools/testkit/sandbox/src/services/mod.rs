//! A minimal service manager for the sandbox, in which systemd does not run.
//!
//! It runs init scripts and `Type=oneshot` units, and supervises no processes. The init scripts of ocfs2-tools exit
//! with 0 after most failures, so [`o2cb_state`] checks the actual result of starting or stopping `o2cb` and `ocfs2`.

mod definition;
pub(crate) mod disabled_start;
mod o2cb_state;
mod service;
pub(crate) mod spawn;
mod systemctl;
mod sysv;
mod unit;
mod unit_enablement;

use std::fs;
use std::io;
use std::path::Path;

use rustix::mount::mount_bind;

use crate::paths::INTERNAL_DIR;

pub(crate) use systemctl::systemctl;
pub(crate) use sysv::{invoke_rc_d, service};

/// The directories that define units, and record which are enabled or masked.
pub(crate) fn configuration_dirs() -> impl Iterator<Item = &'static str> {
    [unit::LOCAL_UNITS, unit::RUNTIME_UNITS].into_iter().chain(unit_enablement::RUNLEVEL_DIRECTORIES)
}

/// Makes PID 1 appear as systemd. Call this after /etc has been made private.
pub(crate) fn set_up() -> io::Result<()> {
    // Ansible selects its service backend according to /proc/1/comm.
    let name = Path::new(INTERNAL_DIR).join("init-name");
    fs::write(&name, "systemd\n")?;
    mount_bind(name, "/proc/1/comm")?;
    // Without this directory, Salt assumes an image that is being built, and reports success for a service
    // that it has not started.
    fs::create_dir_all(unit::RUNTIME_UNITS)?;
    disabled_start::hook_init_script()?;
    disabled_start::record_boot()
}
