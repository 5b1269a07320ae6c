//! Checks that a network partition in an otherwise healthy cluster makes exactly the right nodes self-fence,
//! at the right time.
//!
//! A partition is checked only if it lasts long enough and overlaps no other fault. These conditions must
//! also hold when it starts:
//!
//! - Every node is running, steady, heartbeating on time and connected to all others.
//! - No node has a quorum decision pending.
//! - Every node has received a message from each peer within the keepalive delay. This excludes connections
//!   that are still silent from an earlier partition, because TCP has not retransmitted yet.
//! - No message is in flight. Such a message could delay the detection of the partition. Its sender gets no
//!   response and stays quiet for one idle timeout. The sender's next message can then restart the receiver's
//!   idle timer at the last moment.
//!
//! Under these conditions, every node that has lost a peer makes one quorum decision while all nodes are
//! still heartbeating. A node detects a silent peer one idle timeout after the partition, plus or minus the
//! keepalive delay. Detection takes longest in a one-way partition, because one more message arrives. All
//! nodes without quorum self-fence before the heartbeat could declare any of them dead.
//!
//! A node must self-fence if it is connected to fewer than half of all nodes, counting itself. With exactly
//! half, it must self-fence unless that half includes the lowest node. At most one group survives a complete
//! partition. A partition can also be partial, such as one broken network link. The same nodes then survive
//! as with kernels (scenario 2a in `tests/kernels/harness/partition/scenarios`).
//!
//! The check is weaker if fencing only terminates the process, because the fenced node's host then resets its
//! connections. A minority node that loses such a connection sets a quorum hold. Its decision waits until the
//! heartbeat has declared the fenced node dead. In this mode, only the first minority nodes must self-fence
//! in time, and no majority node may self-fence.
//!
//! Nothing is checked if a quorum hold exists, or if nodes join or leave during the partition. The quorum
//! rules guarantee nothing in those cases.

use super::event_loop::Simulation;
use super::fencing_invariants::write_timeout;
use super::region_model::ActiveRegion;
use super::run_config::{Fault, Kind};
use super::{MS, PERIOD, Us};

/// Allowance for messages in flight.
const LATENCY: Us = 200 * MS;

impl Simulation {
    /// Called when a partition starts. Schedules a check that the right nodes self-fence. Does nothing if the
    /// cluster is unhealthy or another fault interferes. Partitions that start at the same instant share one
    /// check.
    pub(super) fn begin_partition(&mut self) {
        let [_, keepalive_ms, _] = self.config.timeouts;
        let keepalive = Us::from(keepalive_ms) * MS;
        let at = self.now;
        let decision = at + self.config.decision_delay();
        let until = decision + keepalive + LATENCY;

        let lasts = |fault: &Fault| {
            matches!(fault.kind, Kind::Blackhole(_) | Kind::Partition(_))
                && fault.at == at
                && fault.end > until
        };
        let disjoint = |fault: &Fault| fault.at > until || fault.end < at;
        let isolated = self.config.faults.iter().all(|fault| lasts(fault) || disjoint(fault));
        let checked = self.checked_partition == Some(at);
        let in_flight = self.connections.values().any(|tcp| tcp.flows.iter().any(|flow| flow.arrival >= at));
        if !isolated || checked || in_flight || !self.is_healthy(at, at.saturating_sub(keepalive + LATENCY)) {
            return;
        }

        let nodes = self.nodes.len();
        let reaches = |a: usize, b: usize| a == b || (self.can_reach(a, b) && self.can_reach(b, a));
        let lacks_quorum = |n: &usize| {
            let connected = (0..nodes).filter(|other| reaches(*n, *other)).count();
            connected * 2 < nodes || (connected * 2 == nodes && !reaches(*n, 0))
        };
        let window = (decision - keepalive - LATENCY, until);
        let must_fence = (0..nodes).filter(lacks_quorum).collect();

        self.checked_partition = Some(at);
        self.schedule(until + 1, 0, move |sim| sim.check_partition(at, must_fence, window));
    }

    /// Whether every node meets the conditions in the module documentation at time `at`.
    fn is_healthy(&self, at: Us, heard: Us) -> bool {
        let nodes = self.nodes.len();
        self.nodes.iter().all(|node| {
            // Require a good write within the last period. Just after a disk fault, a region can still be
            // steady although its write timeout is about to expire.
            let since = at.saturating_sub(PERIOD + LATENCY) + write_timeout(node.dead_threshold);
            let beats = |active: &ActiveRegion| {
                active.steady && active.deadline.is_some_and(|deadline| deadline >= since)
            };
            let regions = node.regions.iter().all(|region| region.active.as_ref().is_some_and(beats));
            let running = node.engine.is_some() && !node.stopping && at >= node.paused_until && regions;
            running
                && node.live.0.len() == nodes
                && node.quorum.connected.len() == nodes
                && node.quorum.is_quiet()
                && node.quorum.heard_since(heard)
        })
    }

    /// Checks the quorum fences since the partition at `at`. They must all fall within `window`.
    fn check_partition(&mut self, at: Us, must_fence: Vec<usize>, window: (Us, Us)) {
        self.count("checked partitions");
        let mut fenced: Vec<_> = self.quorum_fences.iter().filter(|(when, _)| *when >= at).copied().collect();
        fenced.sort_by_key(|(_, n)| *n);

        let (earliest, latest) = window;
        let in_time = fenced.iter().all(|(when, _)| (earliest..=latest).contains(when));
        let exactly_minority = fenced.iter().map(|(_, n)| *n).eq(must_fence.iter().copied());
        let part_of_minority =
            fenced.iter().all(|(_, n)| must_fence.contains(n)) && fenced.is_empty() == must_fence.is_empty();
        let ok = in_time && (exactly_minority || (self.config.exits && part_of_minority));
        assert!(
            ok,
            "exactly the nodes without quorum self-fence: {fenced:?}, not {must_fence:?} within {window:?}"
        );
    }
}
