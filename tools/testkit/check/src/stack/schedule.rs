//! The schedule of a run: its faults and mounts, each with a start time and a duration.

use std::time::Duration;

use uo2cb_lab::actions::{is_interruption, is_repeated_delay};
use uo2cb_lab::rpc::ScheduledFault;
use uo2cb_protocol::{Fault, FaultKind, StackRule};

/// The duration of a fault or mount that does not end.
pub(super) const PERMANENT: Duration = Duration::from_secs(u32::MAX as u64);
/// The start time of the first fault in a reduced schedule.
const FIRST_FAULT_DELAY: Duration = Duration::from_millis(300);

/// Everything that determines a run, apart from the stack.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Schedule {
    pub(super) nodes: u8,
    pub(super) regions: u8,
    /// The value of `UO2CB_SEED`.
    pub(super) seed: u64,
    /// If the file lacks it, the check measures it.
    pub(super) detection_time: Option<Duration>,
    /// The node that the last phase kills permanently.
    pub(super) final_kill: u8,
    pub(super) timeout: Option<Duration>,
    pub(super) reboot_delay: Option<Duration>,
    pub(super) ignored_rules: Vec<StackRule>,
    pub(super) steps: Vec<ScheduledFault>,
}

impl Schedule {
    /// Whether a step names the lab's service.
    pub fn needs_service(&self) -> bool {
        self.steps.iter().any(|step| step.fault.names_service())
    }
}

/// The steps between two `recover` steps. Their times count from the start of the stage.
#[derive(Default)]
pub(super) struct Stage {
    /// The number of the `recover` step that precedes the stage.
    pub(super) recovery: Option<usize>,
    pub(super) steps: Vec<ScheduledFault>,
}

/// Splits steps that are ordered by time. There is at least one stage.
pub(super) fn stages(steps: &[ScheduledFault]) -> Vec<Stage> {
    let mut stages = Vec::new();
    let mut stage = Stage::default();
    let mut start = Duration::ZERO;
    for step in steps {
        if step.fault.kind == FaultKind::Recover {
            stages.push(stage);
            stage = Stage { recovery: Some(step.number), steps: Vec::new() };
            start = step.at;
        } else {
            stage.steps.push(ScheduledFault { at: step.at.saturating_sub(start), ..step.clone() });
        }
    }
    stages.push(stage);
    stages
}

/// The time at which a step no longer affects the stack. For a permanent step, this is its start.
pub(super) fn end_of(step: &ScheduledFault) -> Duration {
    if step.duration == PERMANENT {
        return step.at;
    }

    match step.fault.kind {
        // A fence that starts at the last moment still takes the whole delay.
        FaultKind::FenceSlow => {
            step.at + step.duration + Duration::from_millis(step.fault.ms.unwrap_or_default())
        }
        _ => step.at + step.duration,
    }
}

/// Whether a step is a fault. The others are the workload and the structure of the run.
pub(super) fn is_fault(step: &Fault) -> bool {
    !matches!(step.kind, FaultKind::Mount | FaultKind::Recover)
}

/// Whether a step can give a stack a reason to fence a node or to give up a region.
pub(super) fn is_disturbance(step: &Fault) -> bool {
    is_fault(step) && !is_repeated_delay(step) && step.kind != FaultKind::Renumber
}

/// Whether a step ends the service, which boots again afterwards.
pub(super) fn reboots_service(step: &Fault) -> bool {
    step.names_service() && matches!(step.kind, FaultKind::Kill | FaultKind::Stop)
}

/// Whether a step names `node`, or may hit it.
pub(super) fn may_affect(step: &Fault, node: u8) -> bool {
    step.concerns(node) || is_interruption(step) && step.target.node.is_none()
}

/// The two nodes that end a run by leaving the regions that they have mounted, and joining the others.
pub(super) struct LastRequesters {
    /// Makes its requests at the final kill. With two nodes, this is the dead one.
    pub(super) early: u8,
    /// Makes its requests once the dead node has been removed.
    pub(super) late: u8,
}

pub(super) fn last_requesters(final_kill: u8, nodes: u8) -> LastRequesters {
    LastRequesters { early: 1 + (final_kill + 1) % nodes, late: 1 + final_kill % nodes }
}

/// Removes the idle time before the first fault. The faults that apply to the whole run stay at the start.
pub(super) fn shift_to_start(mut steps: Vec<ScheduledFault>) -> Vec<ScheduledFault> {
    let is_timed =
        |step: &ScheduledFault| !is_repeated_delay(&step.fault) && step.fault.kind != FaultKind::Renumber;
    let first = steps.iter().filter(|step| is_timed(step)).map(|step| step.at).min().unwrap_or_default();
    for step in steps.iter_mut().filter(|step| is_timed(step)) {
        step.at = step.at - first + FIRST_FAULT_DELAY;
    }
    steps
}
