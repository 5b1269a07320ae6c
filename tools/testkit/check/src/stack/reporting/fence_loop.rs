//! Recognizes a node that is fenced again after each boot. Such a node misses whichever deadline comes first, and the
//! violation alone does not say why.

use std::collections::BTreeSet;
use std::time::Duration;

use uo2cb_lab::rpc::Fence;
use uo2cb_protocol::Time;
use uo2cb_timeline::seconds_since;

use crate::stack::outcome::RunOutcome;
use crate::stack::schedule::{PERMANENT, is_disturbance, may_affect};

/// This many fences of one node count as a loop.
const MIN_FENCES: usize = 3;
const MAX_LISTED_FENCES: usize = 6;

/// Describes each node that was fenced repeatedly between its last fault and the time `until`.
pub(crate) fn fence_loops(outcome: &RunOutcome, until: Time) -> Vec<String> {
    let mut loops = Vec::new();
    for node in outcome.fences.iter().map(|fence| fence.node).collect::<BTreeSet<_>>() {
        let fault_free_since = outcome.start_time + last_fault_end(outcome, node);
        let is_in_loop = |fence: &&Fence| {
            fence.node == node && fence.time.unix() >= fault_free_since && fence.time <= until
        };
        let mut fences: Vec<_> = outcome.fences.iter().filter(is_in_loop).collect();

        // The peers may also fence such a node now and then, but they are not the cause.
        if fences.iter().filter(|fence| fence.by == node).count() >= MIN_FENCES {
            fences.retain(|fence| fence.by == node);
        }
        if fences.len() >= MIN_FENCES {
            loops.push(describe(node, &fences, outcome.start_time));
        }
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

fn describe(node: u8, fences: &[&Fence], start_time: Duration) -> String {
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
    format!("fence loop: n{node} {verb} after each of {} boots, at {}", fences.len(), times.join(", "))
}
