//! The settings of the stack check.

use std::ffi::OsString;
use std::time::Duration;

use uo2cb_protocol::StackRule;

use super::generator::FaultType;
use crate::owned_files::Layout;

/// The heartbeat region whose membership is checked.
pub(super) const REGION: &str = "R";
const DEFAULT_RUNS: u64 = 20;

/// Settings of the stack check, which runs a user's cluster stack under generated faults.
pub struct StackConfig {
    /// The command that runs the stack on a node, and its arguments.
    pub command: Vec<OsString>,
    /// The number of nodes. Must be at least 2.
    pub nodes: u8,
    /// The number of runs. The default is 20, or 1 if `seed` is set.
    pub runs: Option<u64>,
    /// The seed of the first run. The default is 1.
    pub seed: Option<u64>,
    /// The fault types to inject, from those in [`FaultType::all`]. An empty list selects all of them.
    pub faults: Vec<FaultType>,
    /// The faults to inject, as positions in the fault schedule of `seed`. Positions start at 1. If this is
    /// set, every run uses that same schedule.
    pub only: Option<Vec<usize>>,
    /// The failure detection time of the stack. If unset, a first run measures it.
    pub detection_time: Option<Duration>,
    /// The maximum number of simultaneous faults.
    pub max_concurrent_faults: Option<u64>,
    /// The rules to ignore.
    pub ignored_rules: Vec<StackRule>,
    /// Whether to minimize the first failed run. Has no effect with `vm` or `only`.
    pub minimize: bool,
    /// Whether the nodes are VMs that write to a shared ocfs2 volume.
    pub vm: bool,
    /// Additional arguments for `uo2cb lab up --vm`.
    pub vm_options: Vec<OsString>,
}

impl StackConfig {
    /// The first seed and the number of runs.
    pub(super) fn seeds(&self) -> (u64, u64) {
        (self.seed.unwrap_or(1), self.runs.unwrap_or(if self.seed.is_some() { 1 } else { DEFAULT_RUNS }))
    }

    pub(super) fn minimizes(&self) -> bool {
        self.minimize && !self.vm && self.only.is_none()
    }

    pub(super) fn layout(&self) -> Layout {
        Layout::Stack { nodes: self.nodes, vm: self.vm }
    }
}
