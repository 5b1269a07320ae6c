//! The schedule of a run: its faults and mounts, each with a start time and a duration.

use std::time::Duration;

use uo2cb_lab::rpc::ScheduledFault;
use uo2cb_protocol::FaultKind;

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
    pub(super) detection_time: Duration,
    /// The node that the last phase kills permanently.
    pub(super) final_kill: u8,
    pub(super) steps: Vec<ScheduledFault>,
}

/// The two nodes that end a run by leaving the regions that they have mounted, and joining the others. The first does
/// so at the final crash, and the second once the dead node has been removed. With two nodes, the first is the dead one.
pub(super) fn last_requesters(final_kill: u8, nodes: u8) -> [u8; 2] {
    [1 + (final_kill + 1) % nodes, 1 + final_kill % nodes]
}

/// Removes the idle time before the first fault. A `slow-call` fault stays at the start.
pub(super) fn shift_to_start(mut faults: Vec<ScheduledFault>) -> Vec<ScheduledFault> {
    let is_timed = |fault: &ScheduledFault| fault.fault.kind != FaultKind::SlowCall;
    let first = faults.iter().filter(|fault| is_timed(fault)).map(|fault| fault.at).min().unwrap_or_default();
    for fault in faults.iter_mut().filter(|fault| is_timed(fault)) {
        fault.at = fault.at - first + FIRST_FAULT_DELAY;
    }
    faults
}
