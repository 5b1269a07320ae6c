//! The settings of the stack check.

use std::ffi::OsString;
use std::time::Duration;

use uo2cb_protocol::StackRule;

use super::fault_type::FaultType;
use super::schedule::Schedule;
use crate::output_dir::owned_files::Layout;

/// The region of which all nodes must be members.
pub(super) const REGION: &str = "R";
const DEFAULT_RUNS: u64 = 20;
pub(super) const DEFAULT_SEED: u64 = 1;
const MIN_BOOT_TIME: Duration = Duration::from_secs(4);
/// The highest number of nodes.
pub const MAX_NODES: u8 = 16;
/// The highest number of regions in the workload.
pub const MAX_REGIONS: u8 = 8;
/// The name of a replay's directory. It is not the seed, because the schedule file may be in the seed's directory.
pub(super) const REPLAY_DIR: &str = "replay";
/// The runs of saved reproducers have this name, followed by `-N`.
pub(super) const REPRODUCER_DIR: &str = "reproducer";

/// Settings of the stack check, which runs a user's cluster stack under generated faults.
#[derive(Clone, Default)]
pub struct StackConfig {
    /// The command that runs the stack on a node, and its arguments.
    pub command: Vec<OsString>,
    /// The number of nodes. Must be at least 2.
    pub nodes: u8,
    /// The number of runs. The default is 20, or 1 if `seed` is set.
    pub runs: Option<u64>,
    /// Whether all runs use the first seed. That is also the case with `only`.
    pub repeat: bool,
    /// The number of regions that the nodes are asked to join and leave.
    pub regions: u8,
    /// The shell command that joins or leaves a region. The default is `command`.
    pub mount_helper: Option<OsString>,
    /// The shell command of the service on which the stack relies.
    pub service: Option<OsString>,
    /// The seed of the first run. The default is 1.
    pub seed: Option<u64>,
    /// The fault types to inject, from those in [`FaultType::all`]. An empty list selects all of them.
    pub faults: Vec<FaultType>,
    /// Whether to inject every fault type that this host supports, in addition to `faults`.
    pub available_faults: bool,
    /// The numbers of the faults to inject, from the schedule of `seed`.
    pub only: Option<Vec<usize>>,
    /// The schedule of all runs, instead of generated ones. Set it with [`with_replay`](Self::with_replay).
    pub replay: Option<Schedule>,
    /// Whether the first violation ends the other runs.
    pub fail_fast: bool,
    /// The failure detection time of the stack. If unset, a first run measures it.
    pub detection_time: Option<Duration>,
    /// The time limit of a replayed schedule. The user's option overrides it.
    pub timeout: Option<Duration>,
    /// The reboot time of a replayed schedule. The user's option overrides it.
    pub reboot_delay: Option<Duration>,
    /// The maximum number of simultaneous faults.
    pub max_concurrent_faults: Option<u64>,
    /// The rules to ignore.
    pub ignored_rules: Vec<StackRule>,
    /// Whether to minimize the first failed run of each rule. Has no effect with `vm`, `repeat`, `only` or `replay`.
    pub minimize: bool,
    /// Whether the nodes are VMs that write to a shared ocfs2 volume.
    pub vm: bool,
    /// Additional arguments for `uo2cb lab up --vm`.
    pub vm_options: Vec<OsString>,
}

impl StackConfig {
    /// Makes every run replay `schedule`.
    #[must_use]
    pub fn with_replay(self, schedule: Schedule) -> Self {
        Self {
            nodes: schedule.nodes,
            regions: schedule.regions,
            seed: Some(schedule.seed),
            detection_time: schedule.detection_time,
            timeout: schedule.timeout,
            reboot_delay: schedule.reboot_delay,
            ignored_rules: [&self.ignored_rules[..], &schedule.ignored_rules].concat(),
            faults: schedule.steps.iter().filter_map(|step| FaultType::of(&step.fault)).collect(),
            replay: Some(schedule),
            ..self
        }
    }

    /// The name of the directory of a seed's first run. Repetitions and reruns append `-N`.
    pub(super) fn run_name(&self, seed: u64) -> String {
        if self.replay.is_some() { REPLAY_DIR.into() } else { seed.to_string() }
    }

    /// The first seed and the number of runs.
    pub(super) fn seeds(&self) -> (u64, u64) {
        (
            self.seed.unwrap_or(DEFAULT_SEED),
            self.runs.unwrap_or(if self.seed.is_some() { 1 } else { DEFAULT_RUNS }),
        )
    }

    /// How long a fenced node takes to reboot. By default, the node stays down until its peers have had time
    /// to detect the failure.
    pub(super) fn boot_time(&self, detection_time: Duration) -> Duration {
        self.reboot_delay.unwrap_or_else(|| MIN_BOOT_TIME.max(detection_time * 3 / 2))
    }

    /// Whether a run gets a fault that can overlap any other. A limit on concurrent faults excludes it. Without basic
    /// faults, every run gets it.
    pub(super) fn adds(&self, kind: FaultType, is_drawn: bool) -> bool {
        let is_alone = !self.faults.iter().any(|kind| kind.is_basic());
        self.faults.contains(&kind) && (is_alone || self.max_concurrent_faults.is_none() && is_drawn)
    }

    /// Like [`adds`](Self::adds), for a fault that does not depend on a random draw.
    pub(super) fn allows_extra(&self, kind: FaultType) -> bool {
        self.adds(kind, true)
    }

    pub(super) fn minimizes(&self) -> bool {
        self.minimize && !self.vm && !self.repeats()
    }

    pub(super) fn repeats(&self) -> bool {
        self.repeat || self.only.is_some() || self.replay.is_some()
    }

    /// The command line to which `join REGION` or `leave REGION` is appended.
    pub(super) fn helper(&self) -> Vec<OsString> {
        let Some(helper) = &self.mount_helper else { return self.command.clone() };
        let mut script = helper.clone();
        script.push(" \"$@\"");
        vec!["sh".into(), "-c".into(), script, "sh".into()]
    }

    pub(super) fn layout(&self) -> Layout {
        Layout::Stack { nodes: self.nodes, vm: self.vm }
    }
}
