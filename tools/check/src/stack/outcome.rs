//! The input and the result of one run of the stack check.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use uo2cb_lab::rpc::{Fence, ScheduledFault};
use uo2cb_protocol::{FaultKind, Violation};
use uo2cb_sys::error::CommandError;
use uo2cb_sys::random::Random;
use uo2cb_timeline::RecordedFault;

use super::crash_loop_detector::Exits;

#[derive(Clone, Debug)]
pub(super) struct Run {
    pub(super) seed: u64,
    pub(super) faults: Vec<ScheduledFault>,
    pub(super) dir: PathBuf,
    /// Whether this is a trial run. A trial stops soon after its last fault, so it finds only the violations
    /// that occur up to that point.
    pub(super) trial: bool,
    /// Whether a failed run keeps its directory and gets a timeline. If this is false, a failed run leaves
    /// only its logs, and the caller must [`clear`](crate::owned_files::clear) them.
    pub(super) keep: bool,
}

impl Run {
    /// The node that the last phase of a full run kills permanently, in a lab of `nodes` nodes.
    pub(super) fn final_kill_target(&self, nodes: u8) -> u8 {
        1 + Random(self.seed).below(nodes.into()) as u8
    }
}

#[derive(Default)]
pub(super) struct RunOutcome {
    /// The start of the run, as Unix time.
    pub(super) start_time: Duration,
    pub(super) duration: Duration,
    /// Whether the stack started on all nodes.
    pub(super) started: bool,
    /// The faults and mounts that had an effect, each with its time relative to the start of the run.
    pub(super) faults: Vec<(Duration, ScheduledFault)>,
    /// The faults as the timeline shows them. Empty if the run's directory was removed.
    pub(super) recorded: Vec<RecordedFault>,
    pub(super) violations: Vec<Violation>,
    /// Whether the run reached the phase in which one node is killed permanently.
    pub(super) killed_permanently: bool,
    /// For each node, how often its stack exited by itself.
    pub(super) exits: BTreeMap<u8, Exits>,
    /// An error that occurred after a violation. The violation still counts.
    pub(super) error: Option<CommandError>,
    /// The fences that targeted a healthy node, each with its time relative to the start of the run.
    pub(super) unprovoked_fences: Vec<(Duration, Fence)>,
    /// The measured failure detection time, from a node's death until all peers had removed their symlinks
    /// for that node.
    pub(super) detection_time: Option<Duration>,
    /// The number of symlinks that the stack created. `unlinks` counts those that it removed.
    pub(super) links: usize,
    pub(super) unlinks: usize,
    pub(super) fences: usize,
    pub(super) delayed_calls: usize,
    /// The number of joins that the stack completed on request. `leaves` counts the leaves.
    pub(super) joins: usize,
    pub(super) leaves: usize,
    /// The number of joins for which the mount helper reported a failure.
    pub(super) failed_joins: usize,
    /// The regions that had a member.
    pub(super) regions: BTreeSet<String>,
}

impl RunOutcome {
    /// The faults that had an effect, without the mounts.
    pub(super) fn real_faults(&self) -> impl Iterator<Item = &ScheduledFault> {
        self.faults
            .iter()
            .map(|(_, planned)| planned)
            .filter(|planned| planned.fault.kind != FaultKind::Mount)
    }
}
