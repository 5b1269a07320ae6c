//! Tracks whether systemd would count `o2cb` as active, although it was started with `O2CB_ENABLED=false`.
//!
//! Debian starts the service when the package is installed and at each boot. The init script then does nothing and
//! succeeds, so systemd ignores every `start` until the service is stopped. The sandbox does start the cluster,
//! and warns about the difference.

use std::fs;
use std::path::{Path, PathBuf};

use super::o2cb_state;
use crate::replacement_support::STATE;

pub(super) const WARNING: &str = "a real host would leave the cluster offline: o2cb was started at installation or \
    boot while O2CB_ENABLED was not true, so systemd counts it as active and ignores `start`; use `restart` instead";
const ACTIVE: &str = "active";

fn state_file() -> PathBuf {
    Path::new(STATE).join("o2cb-disabled-start")
}

/// Records the start at boot. On a lab node, only the first command of each boot does so.
pub(super) fn record_boot() {
    let is_debian = ["/etc/debian_version", "/etc/init.d/o2cb"].iter().all(|path| Path::new(path).exists());
    if is_debian && !state_file().exists() {
        record_start();
    }
}

pub(super) fn record_start() {
    // The file only leads to a warning, so errors are ignored.
    let _ = fs::write(state_file(), if o2cb_state::is_disabled() { ACTIVE } else { "" });
}

pub(super) fn record_stop() {
    let _ = fs::write(state_file(), "");
}

pub(super) fn is_active() -> bool {
    fs::read_to_string(state_file()).is_ok_and(|state| state == ACTIVE)
}
