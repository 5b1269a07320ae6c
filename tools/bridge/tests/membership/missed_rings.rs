//! Checks that a member gives up if the other nodes have formed a quorate ring during its pause.

use uo2cb_bridge::membership::{FencePolicy, Incarnation};

use crate::sim::Sim;

#[derive(Clone, Copy)]
pub(crate) struct MissedRing {
    /// The member that was paused.
    member: Incarnation,
    /// With two nodes, the peer's bridge. Without it, the pause looks like a quick reboot of the peer.
    witness: Option<Incarnation>,
}

impl Sim {
    /// Call this when `node` has entered a ring that the quorum service reports.
    pub(crate) fn record_missed_ring(&mut self, node: u32) {
        if self.fence != FencePolicy::Confirm || !self.engine.has_quorum(node) {
            return;
        }

        let mut witness = None;
        if self.nodes.len() == 2 {
            // Both nodes have had quorum alone, as in a partition.
            if self.engine.nodes[&node].ring_nodes.len() == 1 {
                self.node(node).missed_ring = None;
            }
            let Some(bridge) = &self.nodes[&node].bridge else { return };
            witness = Some(bridge.id);
        }

        for (other, state) in &mut self.nodes {
            let engine = &self.engine.nodes[other];
            let has_had_quorum_alone = witness.is_some() && engine.ring_nodes.len() == 1;
            if let Some(&member) = state.tree.get(other).filter(|_| engine.frozen && !has_had_quorum_alone) {
                state.missed_ring = Some(MissedRing { member, witness });
            }
        }
    }

    pub(crate) fn check_missed_ring(&mut self, node: u32) {
        let Some(MissedRing { member, witness }) = self.nodes[&node].missed_ring else { return };
        let can_know = witness.is_none_or(|bridge| self.bridge(bridge).is_some());
        if can_know && self.is_informed(node) && self.is_up(member) {
            self.violation = Some(format!("n{node} is still up after it has missed a quorate ring"));
        }
    }
}
