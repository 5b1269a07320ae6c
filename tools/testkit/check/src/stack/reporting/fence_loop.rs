//! Recognizes a node that is fenced again after each boot.

use std::collections::BTreeSet;
use std::time::Duration;

use uo2cb_lab::rpc::Fence;
use uo2cb_protocol::Time;
use uo2cb_timeline::seconds_since;

use crate::stack::outcome::RunOutcome;
use crate::stack::schedule::{PERMANENT, is_disturbance, may_affect};

/// This many fenced boots of one node count as a loop.
const MIN_BOOTS: usize = 3;
const MAX_LISTED_FENCES: usize = 6;

/// Describes each node that was fenced repeatedly between its last fault and the time `until`. A recovery of the
/// cluster ends a loop.
pub(crate) fn fence_loops(outcome: &RunOutcome, until: Time) -> Vec<String> {
    let recoveries = outcome.recoveries().filter(|time| outcome.start_time + *time <= until.unix());
    let last_recovery = recoveries.max().unwrap_or_default();

    let mut loops = Vec::new();
    for node in outcome.fences.iter().map(|fence| fence.node).collect::<BTreeSet<_>>() {
        let fault_free_since = outcome.start_time + last_fault_end(outcome, node).max(last_recovery);
        let is_in_loop = |fence: &&Fence| fence.time.unix() >= fault_free_since && fence.time <= until;
        let text = describe_loop(node, outcome.fences.iter().filter(is_in_loop), outcome.start_time);
        loops.extend(text.map(|text| format!("fence loop: {text}")));
    }
    loops
}

/// When the last fault that may have disturbed `node` ended, since the start of the run. For a permanent fault, its
/// start counts.
fn last_fault_end(outcome: &RunOutcome, node: u8) -> Duration {
    let mut end = Duration::ZERO;
    for (begin, step) in &outcome.steps {
        if is_disturbance(&step.fault) && may_affect(&step.fault, node) {
            end = end.max(if step.duration == PERMANENT { *begin } else { *begin + step.duration });
        }
    }
    end
}

/// Describes the loop of `node`, if enough of its boots are among `fences`.
pub(crate) fn describe_loop<'a>(
    node: u8,
    fences: impl Iterator<Item = &'a Fence>,
    start_time: Duration,
) -> Option<String> {
    let mut fences: Vec<_> = fences.filter(|fence| fence.node == node).collect();
    // Several peers may fence one boot.
    fences.dedup_by_key(|fence| fence.booted);

    // The peers may also fence such a node now and then, but they are not the cause.
    if fences.iter().filter(|fence| fence.by == node).count() >= MIN_BOOTS {
        fences.retain(|fence| fence.by == node);
    }
    if fences.len() < MIN_BOOTS {
        return None;
    }

    let is_by_itself = fences.iter().all(|fence| fence.by == node);
    let mut times = Vec::new();
    for fence in fences.iter().take(MAX_LISTED_FENCES) {
        let time = seconds_since(start_time, fence.time.unix());
        times.push(if is_by_itself { time } else { format!("{time} by n{}", fence.by) });
    }
    if fences.len() > MAX_LISTED_FENCES {
        times.push("...".into());
    }

    let verb = if is_by_itself { "fenced itself" } else { "was fenced" };
    Some(format!("n{node} {verb} after each of {} boots, at {}", fences.len(), times.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stack::test_history::{START, fence, history, ms, steps};

    #[test]
    fn fences_with_a_recovery_between_them_are_no_loop() {
        for (schedule, expected) in [("9s recover", 1), ("11s recover", 0), ("41s recover", 1)] {
            let fences = [10_000, 20_000, 30_000].map(|at| fence(1, 2, at)).into();
            let outcome = RunOutcome { fences, ..history(&steps(schedule)) };

            assert_eq!(fence_loops(&outcome, (START + ms(40_000)).into()).len(), expected, "{schedule}");
        }
    }
}
