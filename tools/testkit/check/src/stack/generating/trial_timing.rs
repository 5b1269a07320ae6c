//! Decides when the steps of a generated trial start and end.
//!
//! A trial is about one fault, its *subject*, which *hits* when the stack performs an action or uses the fence device.
//! A stack may need an election or a slow start before that, so the other steps are timed from the hit. A correct stack
//! may never reach the awaited state, so each wait has a bound that derives from how long nodes have taken to join.
//!
//! A `slow-call` or `stall-at-call` trial holds its caller for longer than the detection time, and until a rebooted
//! peer has rejoined. If the held stack blocks that join, the hold ends about twice the longest undisturbed join of the
//! run after the peer's boot.
//!
//! Such waits keep a live node silent for longer than planned. With `--detection-time`, they do so only once the stack
//! has fenced a peer in that run (`may_extend_silence` in `running/runner/timed_steps.rs`).

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use uo2cb_lab::rpc::{LabSnapshot, ScheduledFault};

/// Keeps the order of two events in a replay, whose times vary.
pub(crate) const MARGIN: Duration = Duration::from_millis(500);

/// How long a stack normally takes to detect a silent node and to act on it.
pub(crate) fn reaction_time(detection_time: Duration) -> Duration {
    detection_time + MARGIN * 4
}

/// The planned duration of a fault to which the stack must react.
pub(crate) fn reaction_limit(detection_time: Duration) -> Duration {
    detection_time * 2 + MARGIN * 4
}

#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) enum Timing {
    /// Starts after the hit, but not before its planned time.
    StartsAfterHit,
    /// Ends this long after the hit.
    EndsAfterHit(Duration),
    /// Like `EndsAfterHit`, but adds the time in which a stack restarts.
    EndsAfterRestart(Duration),
    /// Holds its caller for the planned time, and until the peers have had the chance to rejoin.
    HoldsUntilRejoin,
}

/// For each step that waits for a state, by number: the number of its subject, and its timing.
pub(crate) type Timings = BTreeMap<usize, (usize, Timing)>;

impl Timing {
    /// When `step` is due to start or end. Without a hit, a fault ends `extension` later than planned.
    pub(crate) fn due(
        self,
        step: &ScheduledFault,
        hit: Option<Duration>,
        join_time: Duration,
        extension: Duration,
    ) -> Option<Duration> {
        match (self, hit) {
            (Self::HoldsUntilRejoin, _) | (Self::StartsAfterHit, None) => None,
            (Self::StartsAfterHit, Some(hit)) => Some(step.at.max(hit + MARGIN)),
            (Self::EndsAfterHit(time), Some(hit)) => Some(hit + time),
            (Self::EndsAfterRestart(time), Some(hit)) => Some(hit + time + join_time),
            (_, None) => Some(step.at + step.duration + extension),
        }
    }
}

struct Boot {
    pid: u32,
    started: Instant,
    joined: Option<Instant>,
}

/// Follows the nodes from their boots to their joins.
#[derive(Default)]
pub(crate) struct JoinWatch {
    boots: BTreeMap<u8, Boot>,
    undisturbed_since: Option<Instant>,
    /// The longest time that a node has taken to join, at the start or later, while nothing disturbed the cluster.
    pub(crate) join_time: Duration,
}

impl JoinWatch {
    pub(crate) fn observe(&mut self, snapshot: &LabSnapshot, is_disturbed: bool, now: Instant) {
        self.undisturbed_since = if is_disturbed { None } else { self.undisturbed_since.or(Some(now)) };
        self.boots.retain(|node, boot| snapshot.running.get(node) == Some(&boot.pid));

        for (&node, &pid) in &snapshot.running {
            let boot = self.boots.entry(node).or_insert(Boot { pid, started: now, joined: None });
            if boot.joined.is_some() || !snapshot.members.contains(&node) {
                continue;
            }
            boot.joined = Some(now);
            if let Some(since) = self.undisturbed_since {
                self.join_time = self.join_time.max(now - since.max(boot.started));
            }
        }
    }

    /// A node that has not joined this long after its boot counts as blocked by the stack.
    pub(crate) fn join_limit(&self) -> Duration {
        (self.join_time + MARGIN) * 2
    }

    pub(crate) fn has_had_chance_to_join(&self, node: u8, now: Instant) -> bool {
        match self.boots.get(&node) {
            Some(Boot { joined: Some(joined), .. }) => now >= *joined + MARGIN * 2,
            Some(boot) => now >= boot.started + self.join_limit(),
            None => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stack::test_history::{ms, steps};

    #[test]
    fn steps_are_timed_from_the_hit() {
        let step = &steps("2s pause n1 for 5s")[0];
        for (timing, expected) in [
            (Timing::StartsAfterHit, [None, Some(2_000), Some(9_500)]),
            (Timing::EndsAfterHit(ms(3_000)), [Some(15_000), Some(4_000), Some(12_000)]),
            (Timing::EndsAfterRestart(ms(3_000)), [Some(15_000), Some(8_000), Some(16_000)]),
        ] {
            let due = [None, Some(1_000), Some(9_000)]
                .map(|hit| timing.due(step, hit.map(ms), ms(4_000), ms(8_000)));
            assert_eq!(due, expected.map(|time| time.map(ms)), "{timing:?}");
        }
    }

    #[test]
    fn the_wait_for_a_rejoin_is_bounded_by_the_undisturbed_joins() {
        let start = Instant::now();
        let mut watch = JoinWatch::default();

        for (at, pid, is_member, is_disturbed, end_of_wait) in [
            (0, Some(1), false, false, Some(1_000)),
            (4_000, Some(1), true, false, Some(5_000)),
            (6_000, None, false, true, None),
            (10_000, Some(2), false, true, Some(19_000)),
            // Only the 6 s after the disturbance count.
            (30_000, Some(2), false, false, Some(19_000)),
            (36_000, Some(2), true, false, Some(37_000)),
            (40_000, Some(3), false, true, Some(53_000)),
        ] {
            let running = pid.map(|pid| (1, pid)).into_iter().collect();
            let members = is_member.then_some(1).into_iter().collect();
            watch.observe(
                &LabSnapshot { running, members, ..LabSnapshot::default() },
                is_disturbed,
                start + ms(at),
            );

            let end = (0..99_000).step_by(100).find(|now| watch.has_had_chance_to_join(1, start + ms(*now)));
            assert_eq!(end, end_of_wait, "at {at}");
        }
    }
}
