//! Detects that this node has missed a quorate ring, although it has never seen a loss of quorum.
//!
//! A node that resumes after a pause merges straight into a quorate ring. The members that have left the region meanwhile
//! look as if they had failed, and no member may remain that would evict this node. It must not fence them.

use uo2cb_core::Instant;

use super::{Group, Link};
use crate::membership::{FencePolicy, PROOF_TIME};

impl Group {
    /// Returns true while all decisions must wait for proof that the missing members have ended. Without that proof, this
    /// node eventually acts as if it had lost quorum.
    pub(super) fn awaits_proof_after_merge(&mut self, now: Instant) -> bool {
        if !self.may_have_missed_departures() {
            self.proof_deadline = None;
            if self.has_established_views() {
                self.arrived_nodes.clear();
            }
            return false;
        }

        if now >= *self.proof_deadline.get_or_insert(now.after(PROOF_TIME)) {
            self.on_no_quorum();
            self.decide(now);
        } else {
            // The other members may be waiting too, and this view shows them that this node is still a member.
            self.send_view();
        }
        true
    }

    /// Whether a member is missing on a node that has arrived, and such nodes are the ring's majority. A node that still
    /// has its member does not count, because its view tells whether this node was evicted. Nor does half of the ring
    /// suffice, because a node must survive the quick reboot of its only peer.
    fn may_have_missed_departures(&self) -> bool {
        let link =
            |node: &u32| self.links.get(node).filter(|link| link.dead_since.is_none() && !link.left_cleanly);
        // A member without a view may be a new incarnation that has the same pid.
        let has_returned = |link: &Link| self.member_incarnations().any(|(_, one)| one == link.incarnation);
        let is_missing = |link: &Link| !has_returned(link) && !self.fenced.contains_key(&link.incarnation);
        let arrived = || self.arrived_nodes.intersection(&self.nodes);
        let without_member = arrived().filter(|node| !link(node).is_some_and(has_returned));

        self.fence == FencePolicy::Confirm
            && arrived().filter_map(link).any(is_missing)
            && without_member.count() * 2 > self.nodes.len()
    }
}
