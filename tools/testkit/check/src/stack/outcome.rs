//! The input and the result of one run of the stack check.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

use uo2cb_lab::actions::is_repeated_delay;
use uo2cb_lab::rpc::{Fence, ScheduledFault, affected_links};
use uo2cb_protocol::{Fault, FaultKind, SERVICE, Time, Violation};
use uo2cb_sys::error::CommandError;
use uo2cb_timeline::RecordedFault;

use super::schedule::is_fault;
use crate::stack::generating::trial_timing::Timings;
use crate::stack::running::crash_loop_detector::Exits;

#[derive(Clone, Debug, Default)]
pub(super) struct Run {
    pub(super) seed: u64,
    pub(super) steps: Vec<ScheduledFault>,
    /// Empty in a replay and in the minimizer, whose steps have the times that occurred.
    pub(super) timings: Timings,
    /// The node that the last phase of a full run kills permanently.
    pub(super) final_kill: u8,
    pub(super) dir: PathBuf,
    /// A rerun of the minimizer omits the phases that the failed run did not need.
    pub(super) last_phase: LastPhase,
    /// Whether every mount and its requests must take place, even late. A random schedule may skip some.
    pub(super) is_exact: bool,
    /// If set, a deadline after the faults also expires once the cluster has been idle for this long.
    pub(super) idle_limit: Option<Duration>,
    /// How long the cluster is watched if there is no step.
    pub(super) idle_time: Duration,
    /// If the run replays a saved reproducer, the number of runs that this must pass.
    pub(super) reproducer_runs: Option<u64>,
    /// The file of that reproducer, if it has never been minimized.
    pub(super) unminimized_file: Option<PathBuf>,
    /// Whether to find out, after the last phase, if the service can start a second time.
    pub(super) probes_service_restart: bool,
    /// Whether a run that fails or warns keeps its directory and gets a timeline. If this is false, a failed run leaves
    /// only its logs, and the caller must [`clear`](crate::output_dir::owned_files::clear) them.
    pub(super) keep: bool,
}

impl Run {
    pub(super) fn name(&self) -> String {
        let prefix = if self.reproducer_runs.is_some() { "the saved reproducer for " } else { "" };
        format!("{prefix}seed {}", self.seed)
    }

    pub(super) fn step(&self, number: usize) -> Option<&ScheduledFault> {
        self.steps.iter().find(|step| step.number == number)
    }

    /// The step that gives the nodes other numbers. It applies from the start, whatever its time.
    pub(super) fn renumbering(&self) -> Option<&ScheduledFault> {
        self.steps.iter().find(|step| step.fault.kind == FaultKind::Renumber)
    }
}

#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub(super) enum LastPhase {
    /// The run ends soon after its last fault, without waiting for any deadline.
    Faults,
    Recovery,
    #[default]
    FinalKill,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum RequestKind {
    Join,
    Leave,
    /// A leave while the region is still in use, which the stack must refuse.
    BusyLeave,
    /// A join of a region that is already joined, which must succeed and do no harm.
    RepeatedJoin,
}

impl RequestKind {
    /// The mount helper's first argument.
    pub(super) fn action(self) -> &'static str {
        if self.is_join() { "join" } else { "leave" }
    }

    pub(super) fn is_join(self) -> bool {
        matches!(self, Self::Join | Self::RepeatedJoin)
    }
}

/// A request to the mount helper, including its repetitions until the node goes down.
#[derive(Clone)]
pub(super) struct MountRequest {
    pub(super) kind: RequestKind,
    /// The number of the step that mounts the region.
    pub(super) step: usize,
    /// The first attempt, as Unix time.
    pub(super) started: Duration,
    /// Whether this is a leave without a join since the node booted.
    pub(super) is_trivial: bool,
    /// Whether the helper has been started for it.
    pub(super) is_delivered: bool,
    /// Whether this is an extra request that a crash has ended, and that is not repeated.
    pub(super) is_interrupted: bool,
    /// The exit status of the latest attempt that failed.
    pub(super) failure: Option<i32>,
    /// The time until the right answer, or `None` if there was none.
    pub(super) latency: Option<Duration>,
}

/// The history of a run: the faults and requests that took effect, and what the stack did.
#[derive(Default)]
pub(super) struct RunOutcome {
    /// The start of the run, as Unix time.
    pub(super) start_time: Duration,
    pub(super) duration: Duration,
    /// Whether the stack started on all nodes.
    pub(super) started: bool,
    /// The faults and mounts that had an effect, each with its time relative to the start of the run.
    pub(super) steps: Vec<(Duration, ScheduledFault)>,
    /// The numbers of the faults that have ended a stack whose node the check then took down, before the new stack
    /// had had the time to act.
    pub(super) unfinished_restarts: BTreeSet<usize>,
    /// The faults as the timeline shows them. Empty if the run's directory was removed.
    pub(super) recorded: Vec<RecordedFault>,
    pub(super) violations: Vec<Violation>,
    /// Whether the run reached the phase in which one node is killed permanently.
    pub(super) killed_permanently: bool,
    /// For each node, how often its stack exited by itself.
    pub(super) exits: BTreeMap<u8, Exits>,
    /// After a violation, the last error in each stack's output. The lab's shutdown may add others to the files.
    pub(super) last_errors: BTreeMap<u8, String>,
    /// Likewise, the last lines of each stack's output.
    pub(super) last_lines: BTreeMap<u8, String>,
    /// An error that occurred after a violation. The violation still counts.
    pub(super) error: Option<CommandError>,
    /// The fences that targeted a healthy node, each with its time relative to the start of the run.
    pub(super) unprovoked_fences: Vec<(Duration, Fence)>,
    /// The warnings of crashes before a join, each with its time relative to the start of the run.
    pub(super) early_crashes: Vec<(Duration, String)>,
    /// The periods in which a node was no member of the region, after the cluster had formed. The service is absent
    /// from a crash until it has opened a port again. The times are relative to the start of the run, and an unfinished
    /// period ends at `Duration::MAX`.
    pub(super) absences: BTreeMap<u8, Vec<Range<Duration>>>,
    /// The fence loop of which the check has warned, with its time relative to the start of the run.
    pub(super) fence_loop: Option<(Duration, String)>,
    /// The measured failure detection time, from a node's death until all peers had removed their symlinks
    /// for that node.
    pub(super) detection_time: Option<Duration>,
    /// See [`LabSnapshot::shortest_reboot`](uo2cb_lab::rpc::LabSnapshot::shortest_reboot).
    pub(super) shortest_reboot: Option<Duration>,
    /// The number of symlinks that the stack created. `unlinks` counts those that it removed.
    pub(super) links: usize,
    pub(super) unlinks: usize,
    pub(super) fences: Vec<Fence>,
    /// See [`LabSnapshot::fence_requests`](uo2cb_lab::rpc::LabSnapshot::fence_requests).
    pub(super) fence_requests: Vec<Fence>,
    pub(super) delayed_calls: usize,
    pub(super) requests: Vec<MountRequest>,
    /// Whether the last stage has silenced all nodes together.
    pub(super) ends_with_freeze: bool,
    /// Whether the survivors of the final kill were checked.
    pub(super) has_checked_survivors: bool,
    /// Whether the run ended early, because the final kill had overtaken a fence that followed a freeze.
    pub(super) has_late_fence: bool,
    /// Whether a node was fenced although the faults only delayed calls or concerned other nodes, and the host was not
    /// starved.
    pub(super) has_suspicious_fence: bool,
    /// When the schedule began, as Unix time.
    pub(super) schedule_start: Duration,
    /// The start of the first request that missed its deadline, as Unix time.
    pub(super) hung_since: Option<Duration>,
    /// The longest time for which the stack was idle before it made progress towards a goal.
    pub(super) longest_idle_time: Duration,
    /// The regions that had a member.
    pub(super) regions: BTreeSet<String>,
}

impl RunOutcome {
    pub(super) fn has_warning(&self) -> bool {
        self.warnings().next().is_some()
    }

    /// Each warning has its time relative to the start of the run.
    pub(super) fn warnings(&self) -> impl Iterator<Item = (Duration, String)> {
        self.fence_loop.iter().chain(&self.early_crashes).cloned().chain(self.healthy_fence_warnings())
    }

    pub(super) fn healthy_fence_warnings(&self) -> impl Iterator<Item = (Duration, String)> {
        let describe = |Fence { by, node, .. }: &Fence| format!("n{by} fenced healthy node n{node}");
        self.unprovoked_fences.iter().map(move |(at, fence)| (*at, describe(fence)))
    }

    /// Records that `step` has taken effect at the Unix time `time`.
    ///
    /// The times of steps come from several processes. They are rounded like those of the journal, and a step is never
    /// earlier than the recovery that it follows.
    pub(super) fn add_step(&mut self, time: Duration, step: ScheduledFault) {
        let time = Time::from(time).unix().saturating_sub(self.start_time);
        let last_recovery = self.recoveries().max().unwrap_or_default();
        self.steps.push((time.max(last_recovery), step));
    }

    /// Begins or ends an [absence](Self::absences) at the Unix time `time`, if the host's state has changed.
    pub(super) fn record_presence(&mut self, host: u8, is_present: bool, time: Duration) {
        let time = time.saturating_sub(self.start_time);
        let absences = self.absences.entry(host).or_default();
        match absences.last_mut().filter(|absence| absence.end == Duration::MAX) {
            Some(absence) if is_present => absence.end = time,
            None if !is_present => absences.push(time..Duration::MAX),
            _ => {}
        }
    }

    pub(super) fn absences_of(&self, host: u8) -> &[Range<Duration>] {
        self.absences.get(&host).map_or(&[], Vec::as_slice)
    }

    pub(super) fn is_service_absent(&self) -> bool {
        self.absences_of(SERVICE).last().is_some_and(|absence| absence.end == Duration::MAX)
    }

    /// The record of a step, if it has taken effect.
    pub(super) fn step_mut(&mut self, number: usize) -> Option<&mut ScheduledFault> {
        self.steps.iter_mut().map(|(_, step)| step).find(|step| step.number == number)
    }

    /// The times at which a `recover` step has found the cluster formed, relative to the start of the run.
    pub(super) fn recoveries(&self) -> impl Iterator<Item = Duration> {
        self.steps.iter().filter(|(_, step)| step.fault.kind == FaultKind::Recover).map(|(time, _)| *time)
    }

    /// The steps that took effect before `violation`, in the order of the schedule.
    pub(super) fn steps_before(&self, violation: &Violation) -> Vec<ScheduledFault> {
        let offset = violation.time.unix().saturating_sub(self.start_time);
        // The check learns of a delayed call a little late, possibly after the violation that the delay has exposed.
        let earlier =
            self.steps.iter().filter(|(begin, step)| *begin <= offset || is_repeated_delay(&step.fault));
        let mut steps: Vec<_> = earlier.map(|(_, step)| step.clone()).collect();
        steps.sort_by_key(|step| step.at);
        steps
    }

    /// How long a fault lasted until later steps or a fence had cancelled it. `nodes` is the size of the cluster.
    pub(super) fn actual_duration(&self, step: &ScheduledFault, nodes: u8) -> Duration {
        let Some((begin, _)) = self.steps.iter().find(|(_, other)| other == step) else {
            return Duration::ZERO;
        };
        let Fault { kind, target, .. } = &step.fault;
        let is_on_node = |other: &Fault| target.node.is_some() && other.target.node == target.node;
        let is_suspension = matches!(kind, FaultKind::Pause | FaultKind::HangStack);

        let mut ends = vec![*begin + step.duration];
        if is_suspension {
            for fence in self.fences.iter().filter(|fence| Some(fence.node) == target.node) {
                ends.push(fence.time.unix().saturating_sub(self.start_time));
            }
        }

        // On each link, the latest loss or delay replaces the earlier ones.
        let mut links = affected_links(&step.fault, 1..=nodes);
        for (at, later) in self.steps.iter().filter(|(at, _)| at > begin) {
            let is_cancelled = match later.fault.kind {
                FaultKind::Kill | FaultKind::CrashAtCall => is_suspension && is_on_node(&later.fault),
                FaultKind::KillStack => *kind == FaultKind::HangStack && is_on_node(&later.fault),
                FaultKind::Loss | FaultKind::Delay if later.fault.kind == *kind => {
                    links = &links - &affected_links(&later.fault, 1..=nodes);
                    links.is_empty()
                }
                _ => false,
            };
            if is_cancelled {
                ends.push(*at);
            }
        }

        ends.iter().filter_map(|end| end.checked_sub(*begin)).min().unwrap_or_default()
    }

    /// The requests of this kind that got the right answer.
    pub(super) fn completed(&self, kind: RequestKind) -> impl Iterator<Item = &MountRequest> {
        self.requests
            .iter()
            .filter(move |request| request.kind == kind && request.latency.is_some() && !request.is_trivial)
    }

    /// The faults that had an effect, without the mounts.
    pub(super) fn real_faults(&self) -> impl Iterator<Item = &ScheduledFault> {
        self.steps.iter().map(|(_, step)| step).filter(|step| is_fault(&step.fault))
    }
}
