//! Checks that a member gives up if the other nodes have formed a quorate ring during its pause, and that it
//! stays if a majority can confirm that they have not.

use std::collections::BTreeSet;

use uo2cb_bridge::membership::{FencePolicy, Incarnation};

use crate::sim::Sim;

#[derive(Clone, Copy)]
pub(crate) struct MissedRing {
    /// The member that was paused.
    member: Incarnation,
    /// With two nodes, the peer's bridge. Without it, the pause looks like a quick reboot of the peer.
    witness: Option<Incarnation>,
}

/// The ring of a bridge when it was last fully informed.
#[derive(Default)]
pub(crate) struct Witnesses {
    /// The nodes of that ring that have never been separated from this one since.
    pub(crate) companions: BTreeSet<u32>,
    bridges: BTreeSet<Incarnation>,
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
        if !self.is_informed(node) {
            return;
        }
        let companions = self.engine.nodes[&node].ring_nodes.clone();
        let bridges =
            companions.iter().filter_map(|other| Some(self.nodes[other].bridge.as_ref()?.id)).collect();
        if let Some(bridge) = &mut self.node(node).bridge {
            bridge.witnesses = Witnesses { companions, bridges };
        }

        let Some(MissedRing { member, witness }) = self.nodes[&node].missed_ring else { return };
        let can_know = witness.is_none_or(|bridge| self.bridge(bridge).is_some());
        if can_know && self.is_up(member) {
            self.violation = Some(format!("n{node} is still up after it has missed a quorate ring"));
        }
    }

    /// Whether a majority of the nodes knows that `node` has missed no quorate ring.
    pub(crate) fn has_enough_witnesses(&self, node: u32) -> bool {
        let Witnesses { companions, bridges } = &self.nodes[&node].bridge.as_ref().unwrap().witnesses;
        let is_witness = |other: &&u32| {
            companions.contains(other)
                || self.nodes[other].bridge.as_ref().is_some_and(|one| bridges.contains(&one.id))
        };
        self.engine.nodes[&node].ring_nodes.iter().filter(is_witness).count() * 2 > self.nodes.len()
    }
}
