//! Tracks whether `o2cb` is active only because it was started with `O2CB_ENABLED=false`.
//!
//! Debian starts the service when the package is installed and at each boot. The init script then does nothing and
//! succeeds, so systemd counts the service as active, and ignores every `start` until the service is stopped.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use super::definition::init_script;
use super::o2cb_state::{self, O2CB};
use super::unit::Unit;
use super::unit_enablement;
use crate::paths::STATE;

const ACTIVE: &str = "active";
/// Debian's init scripts read this file before they act.
const INIT_SCRIPT_HOOK: &str = "/etc/lsb-base-logging.sh";

pub(crate) fn state_file() -> PathBuf {
    Path::new(STATE).join("o2cb-disabled-start")
}

/// Records the start at boot.
pub(super) fn record_boot() -> io::Result<()> {
    let starts_at_boot = |unit: Unit| applies_to(&unit) && unit_enablement::state(&unit) == "enabled";
    record(Unit::load(O2CB).is_ok_and(starts_at_boot))
}

/// Under systemd, the init script passes its requests to systemctl. Here it does not, so it must end this state itself.
pub(super) fn hook_init_script() -> io::Result<()> {
    if !Path::new("/etc/init.d/o2cb").exists() {
        return Ok(());
    }
    let state = state_file();
    let hook = format!(
        "case \"${{0##*/}} ${{1:-}}\" in 'o2cb stop' | 'o2cb restart') true 2>/dev/null >{} ;; esac\n",
        state.display()
    );
    match File::create_new(INIT_SCRIPT_HOOK) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        file => file?.write_all(hook.as_bytes()),
    }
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
