//! The time that `--fence-peer` gives a node to start a bridge, whose report may make the fence needless.
//!
//! A delay starts anew when its node enters the ring, but only once. Otherwise a node whose Corosync crashes in a loop
//! would never be fenced.

use std::collections::BTreeMap;
use std::time::Duration;

use uo2cb_core::Instant;

/// The delay for a node that blocks a first join.
pub(super) const STARTUP_TIME: Duration = Duration::from_secs(30);
/// The delay for a failed member whose node is back in the ring.
pub(super) const PROOF_TIME: Duration = Duration::from_secs(10);

/// The running delays of one length, by node.
#[derive(Debug, Default)]
pub(super) struct FenceDelays(BTreeMap<u32, Delay>);

#[derive(Debug)]
struct Delay {
    end: Instant,
    is_renewed: bool,
}

impl FenceDelays {
    /// Forgets the nodes that no longer need a fence.
    pub(super) fn retain(&mut self, needs_fence: impl Fn(&u32) -> bool) {
        self.0.retain(|node, _| needs_fence(node));
    }

    /// Returns the end of the node's delay. `first_end` applies if there is no delay yet. `renewed_end` is counted from
    /// the node's last entry into the ring.
    pub(super) fn end(&mut self, node: u32, first_end: Instant, renewed_end: Option<Instant>) -> Instant {
        let delay = self.0.entry(node).or_insert(Delay { end: first_end, is_renewed: false });
        if let Some(end) = renewed_end.filter(|end| *end > delay.end && !delay.is_renewed) {
            *delay = Delay { end, is_renewed: true };
        }
        delay.end
    }
}
