//! The rule `minority-fencing`: an isolated node of a recovered cluster must not fence a peer.
//!
//! A stack with a tiebreaker may let the isolated node win. The other nodes then know that they have lost, and do not
//! fence it. The rule therefore needs a request from each side. It looks at requests instead of kills, because a slow
//! device completes a request long after the stack has decided.

use std::time::Duration;

use uo2cb_lab::rpc::{Fence, ScheduledFault, affected_links};
use uo2cb_protocol::FaultKind;

use crate::stack::outcome::RunOutcome;
use crate::stack::schedule::is_disturbance;

/// A smaller cluster has no minority.
pub(crate) const MIN_NODES: u8 = 3;
/// A request that follows the cut this closely was decided while the node still had quorum.
const DECISION_TIME: Duration = Duration::from_millis(500);

/// A period in which a node receives no packets, and no other fault has occurred since the cluster last formed. Faults
/// of the fence device do not count. The times are Unix times.
pub(crate) struct Isolation {
    pub(crate) node: u8,
    begin: Duration,
    end: Duration,
}

impl Isolation {
    /// Finds the isolations of a run with `nodes` nodes.
    pub(crate) fn all(outcome: &RunOutcome, nodes: u8) -> Vec<Self> {
        let mut isolations = Vec::new();
        for (begin, step) in &outcome.steps {
            let Some(node) = isolated_node(step, nodes) else { continue };
            let formed = outcome.recoveries().filter(|time| time <= begin).max().unwrap_or_default();

            let mut end = *begin + step.duration;
            for (time, other) in &outcome.steps {
                let is_other_fault = other.number != step.number && !other.fault.is_of_fence_device();
                if *time >= formed && is_other_fault && is_disturbance(&other.fault) {
                    end = end.min(*time);
                }
            }

            let [formed, begin, end] = [formed, *begin, end].map(|time| outcome.start_time + time);
            let before_cut = formed.max(outcome.schedule_start)..begin;
            let mut fences = outcome.fences.iter().chain(&outcome.fence_requests);
            if begin < end && !fences.any(|fence| before_cut.contains(&fence.time.unix())) {
                isolations.push(Self { node, begin, end });
            }
        }
        isolations
    }

    /// The requests that react to the isolation.
    pub(crate) fn requests<'a>(&self, outcome: &'a RunOutcome) -> impl Iterator<Item = &'a Fence> {
        let period = self.begin + DECISION_TIME..self.end;
        outcome.fence_requests.iter().filter(move |request| period.contains(&request.time.unix()))
    }

    /// Describes the violation, if both sides have asked to fence the other.
    pub(crate) fn violation(&self, outcome: &RunOutcome) -> Option<String> {
        // A node that has lost and rebooted knows nothing of the earlier decision.
        let has_rebooted = |request: &Fence| {
            let earlier = self.begin..request.time.unix();
            outcome
                .fences
                .iter()
                .any(|fence| fence.node == request.by && earlier.contains(&fence.time.unix()))
        };

        let node = self.node;
        let victim = self.requests(outcome).find(|request| request.by == node)?.node;
        let peer = self.requests(outcome).find(|request| request.node == node && !has_rebooted(request))?.by;
        Some(format!("the isolated n{node} asked to fence n{victim}, and n{peer} asked to fence n{node}"))
    }
}

/// The node that `step` cuts off from the packets of all its peers.
fn isolated_node(step: &ScheduledFault, nodes: u8) -> Option<u8> {
    if step.fault.kind != FaultKind::Partition || nodes < MIN_NODES {
        return None;
    }
    let links = affected_links(&step.fault, 1..=nodes);
    (1..=nodes).find(|node| (1..=nodes).all(|peer| peer == *node || links.contains(&(peer, *node))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stack::test_history::{START, fence, history, steps};

    /// The requesting node, the target and the time.
    type Fences<'a> = &'a [(u8, u8, u64)];

    const BOTH_SIDES: Fences<'_> = &[(3, 1, 12_000), (2, 3, 12_100)];

    fn violation(schedule: &str, requests: Fences<'_>, kills: Fences<'_>) -> Option<String> {
        let list = |fences: Fences<'_>| fences.iter().map(|&(by, node, at)| fence(by, node, at)).collect();
        let outcome =
            RunOutcome { fence_requests: list(requests), fences: list(kills), ..history(&steps(schedule)) };
        Isolation::all(&outcome, 3).iter().find_map(|isolation| isolation.violation(&outcome))
    }

    #[test]
    fn only_one_side_of_an_isolation_may_fence() {
        let schedule = "10s partition n3 for 9s";

        assert_eq!(violation(schedule, &[(1, 3, 12_000), (2, 3, 12_000)], &[]), None);
        assert_eq!(violation(schedule, &[(3, 1, 12_000), (3, 2, 12_100)], &[]), None);
        assert_eq!(
            violation(schedule, BOTH_SIDES, &[]).unwrap(),
            "the isolated n3 asked to fence n1, and n2 asked to fence n3"
        );
    }

    #[test]
    fn an_isolation_at_the_time_of_a_recovery_follows_it() {
        let steps = steps("1s pause n1 for 1s\n10s recover\n10s partition n3 for 9s");

        for cut_us in [9_999_000, 10_000_000, 10_000_900] {
            let mut outcome = history(&[]);
            for (time_us, step) in [1_000_000, 10_000_700, cut_us].into_iter().zip(&steps) {
                outcome.add_step(START + Duration::from_micros(time_us), step.clone());
            }

            assert_eq!(Isolation::all(&outcome, 3).len(), 1, "isolations with a cut at {cut_us} us");
        }
    }

    #[test]
    fn the_rule_needs_a_recovered_cluster_with_one_isolated_node() {
        for (schedule, applies) in [
            ("10s partition-in n3 for 9s", true),
            ("10s partition-groups n1,n2 for 9s", true),
            ("0s mount n1 V1\n0s renumber\n9s fence-slow 3s for 9s\n10s partition n3 for 9s", true),
            ("1s pause n1 for 1s\n9s recover\n10s partition n3 for 9s", true),
            ("10s partition n3 for 9s\n13s pause n1 for 1s", true),
            ("10s partition n3 for 9s\n11s pause n1 for 1s", false),
            ("1s pause n1 for 1s\n10s partition n3 for 9s", false),
            ("10s partition n3 for 1s", false),
            ("10s partition-out n3 for 9s", false),
            ("10s partition-pair n3 n1 for 9s", false),
        ] {
            assert_eq!(violation(schedule, BOTH_SIDES, &[]).is_some(), applies, "{schedule}");
        }
    }

    #[test]
    fn a_decision_from_before_the_cut_is_no_violation() {
        let schedule = "5s recover\n10s partition n3 for 9s";

        assert_eq!(violation(schedule, &[(3, 1, 10_499), (2, 3, 12_000)], &[]), None);
        assert_ne!(violation(schedule, &[(3, 1, 10_500), (2, 3, 12_000)], &[]), None);
        assert_eq!(violation(schedule, BOTH_SIDES, &[(1, 1, 9_000)]), None);
        assert_ne!(violation(schedule, BOTH_SIDES, &[(1, 1, 4_000)]), None);
    }

    #[test]
    fn a_reboot_excuses_the_majority_but_not_the_isolated_node() {
        let schedule = "10s partition n3 for 19s";

        assert_eq!(violation(schedule, &[(3, 2, 12_000), (2, 3, 20_000)], &[(3, 2, 13_000)]), None);
        assert_ne!(violation(schedule, &[(2, 3, 12_000), (3, 2, 20_000)], &[(2, 3, 13_000)]), None);
    }

    #[test]
    fn two_nodes_have_no_minority() {
        assert_eq!(Isolation::all(&history(&steps("0s partition n1 for 9s")), 2).len(), 0);
    }
}
