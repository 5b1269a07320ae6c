//! The settings of the Pacemaker check.

use std::path::PathBuf;

use uo2cb_pacemaker::Scenario;

/// Settings of the Pacemaker check, which runs a user's cluster configuration through failure scenarios.
pub struct PacemakerConfig {
    /// The path of the CIB. The default is the standard path, inside `root` if that is set.
    pub cib: Option<PathBuf>,
    /// The path of corosync.conf. The default is the standard path, inside `root` if that is set.
    pub corosync: Option<PathBuf>,
    /// A root file system from which to run Corosync and Pacemaker. Requires root privileges.
    pub root: Option<PathBuf>,
    /// The scenarios to run, in any order. An empty list selects all of them.
    pub scenarios: Vec<Scenario>,
    /// The IDs of the primitives, groups and clones that may stop during a fault.
    pub may_stop: Vec<String>,
    /// Whether to re-run failed scenarios with the suggested fixes.
    pub verify_fixes: bool,
}
