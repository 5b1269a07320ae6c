//! Writes the files that the nodes need to a run's directory.

use std::fs;
use std::path::Path;

use uo2cb_pacemaker::{ClusterModel, Scenario};
use uo2cb_sys::error::CommandError;

use super::history_file::{EVENTS_FILE, INTACT_MARKER};

pub(super) fn write_scenario_files(
    model: &ClusterModel,
    scenario: Scenario,
    dir: &Path,
) -> Result<(), CommandError> {
    let names: String =
        model.nodes().iter().zip(1..).map(|(name, number)| format!("{name} n{number}\n")).collect();
    let cib = if scenario == Scenario::PartitionedStart { &model.cib } else { &model.formation.cib };
    for (name, text) in [
        ("node.sh", include_str!("node.sh")),
        ("resource.sh", include_str!("resource.sh")),
        ("fence.sh", include_str!("fence.sh")),
        ("corosync.conf", &model.network().corosync),
        ("cib.xml", cib),
        ("mocks", &model.mock_config()),
        ("addresses", &model.network().addresses),
        ("hosts", &model.network().hosts()),
        ("names", &names),
        (EVENTS_FILE, ""),
        (INTACT_MARKER, ""),
    ] {
        fs::write(dir.join(name), text).map_err(|error| CommandError::at(&dir.join(name), error))?;
    }

    // The node scripts call uo2cb in the run's directory. A symbolic link would not do, because its target
    // may not exist in the root file system given with `--root`.
    let program = std::env::current_exe().map_err(|error| CommandError::new(error.to_string()))?;
    let destination = dir.join("uo2cb");
    // If the hard link fails, copy /proc/self/exe. Unlike the path `program`, it stays valid after an upgrade
    // has replaced the executable.
    if fs::hard_link(&program, &destination).is_err() {
        fs::copy("/proc/self/exe", &destination).map_err(|error| CommandError::at(&destination, error))?;
    }
    Ok(())
}
