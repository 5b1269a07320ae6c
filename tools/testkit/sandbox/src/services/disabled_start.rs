//! Tracks whether `o2cb` is active only because it was started with `O2CB_ENABLED=false`.
//!
//! Debian starts the service when the package is installed and at each boot. The init script then does nothing and
//! succeeds, so systemd counts the service as active, and ignores every `start` until the service is stopped.

use std::path::{Path, PathBuf};
use std::{fs, io};

use super::definition::init_script;
use super::o2cb_state::{self, O2CB};
use super::unit::Unit;
use super::unit_enablement;
use crate::paths::STATE;

const ACTIVE: &str = "active";

fn state_file() -> PathBuf {
    Path::new(STATE).join("o2cb-disabled-start")
}

/// Records the start at boot. On a lab node, only the first command of each boot does so.
pub(super) fn record_boot() -> io::Result<()> {
    if state_file().exists() {
        return Ok(());
    }
    let starts_at_boot = |unit: Unit| applies_to(&unit) && unit_enablement::state(&unit) == "enabled";
    record(Unit::load(O2CB).is_ok_and(starts_at_boot))
}

/// Whether starting `unit` now would do nothing and succeed.
pub(super) fn applies_to(unit: &Unit) -> bool {
    unit.name == O2CB && init_script(unit).is_some() && o2cb_state::is_disabled()
}

pub(super) fn record(is_active: bool) -> io::Result<()> {
    fs::write(state_file(), if is_active { ACTIVE } else { "" })
}

pub(super) fn is_active() -> bool {
    fs::read_to_string(state_file()).is_ok_and(|state| state == ACTIVE)
}
