//! The faults at [actions](super::actions) that overlap the random faults of a run.
//!
//! With `slow-call`, one kind of call waits a quarter of the detection time throughout the run, which widens races.

use std::time::Duration;

use uo2cb_lab::rpc::ScheduledFault;
use uo2cb_protocol::{Fault, FaultKind, LinkSet, TreeCall, make};
use uo2cb_sys::random::Random;

use super::actions::Action;
use super::fault_numbers::{FIRST_CRASH, FIRST_DELAY};
use super::schedule::PERMANENT;

/// The steps of the protocol: the action, and whether the fault follows it. The order determines the fault numbers.
const STEPS: [(Action, bool); 10] = [
    (Action::UnlinkOwn, false),
    (Action::SymlinkPeer, false),
    (Action::SymlinkOwn, false),
    (Action::UnlinkPeer, false),
    (Action::SymlinkOwn, true),
    (Action::SymlinkPeer, true),
    (Action::UnlinkOwn, true),
    (Action::UnlinkPeer, true),
    (Action::Mkdir, false),
    (Action::Rmdir, false),
];
/// This many steps at the start of [`STEPS`] hide most races.
pub(super) const RACY_STEPS: usize = 4;
/// The step that each seed delays, as an index into [`STEPS`]. The [`RACY_STEPS`] come twice. A run delays
/// only one step, because delays on both sides of a race would cancel out.
const DELAYED_STEPS: [usize; 14] = [8, 0, 1, 2, 3, 4, 5, 6, 7, 0, 1, 2, 3, 9];

fn tree_call(step: usize) -> Option<TreeCall> {
    let (action, after) = STEPS[step];
    Some(action.to_call(after))
}

/// Returns a `slow-call` fault for each step. They last for the whole run.
pub(super) fn all_delays(detection_time: Duration) -> Vec<ScheduledFault> {
    let ms = Some((detection_time.as_millis() as u64 / 4).min(2_000));
    let delay = |(step, number)| ScheduledFault {
        number,
        fault: make!(Fault { kind: FaultKind::SlowCall, call: tree_call(step), ms }),
        at: Duration::ZERO,
        duration: PERMANENT,
    };
    (0..STEPS.len()).zip(FIRST_DELAY..).map(delay).collect()
}

/// Returns the `slow-call` fault of a seed.
pub(super) fn delay(seed: u64, detection_time: Duration) -> ScheduledFault {
    all_delays(detection_time).swap_remove(DELAYED_STEPS[(seed % DELAYED_STEPS.len() as u64) as usize])
}

/// Returns two `crash-at-call` faults. Each hits the first matching call after its start. Only `--only-faults`
/// selects them, because the table has replaced them.
pub(super) fn crashes(random: &mut Random, nodes: u8, length: Duration) -> Vec<ScheduledFault> {
    let crash = |(index, number): (u32, usize)| {
        let cables = make!(LinkSet { node: Some(1 + random.below(nodes.into()) as u8) });
        let call = tree_call(random.below(8) as usize);
        ScheduledFault {
            number,
            fault: make!(Fault { kind: FaultKind::CrashAtCall, cables, call }),
            at: length * (40 * index + random.below(30) as u32) / 100,
            duration: PERMANENT,
        }
    };
    (0..2).zip(FIRST_CRASH..).map(crash).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_seeds_delay_every_step() {
        let numbers: std::collections::BTreeSet<_> =
            (1..=20).map(|seed| delay(seed, Duration::ZERO).number).collect();
        assert_eq!(numbers.len(), STEPS.len());
    }
}
