//! Checks that a member gives up exactly if it has a reason: it has lost quorum, or a peer's bridge has seen it fail or
//! has fenced it.
//!
//! The reasons are taken from the simulated world, and not from the bridges' own state.

use std::collections::{BTreeMap, BTreeSet};

use uo2cb_bridge::membership::{Incarnation, Reason};

use crate::sim::Sim;

/// What one bridge has seen of the other nodes.
#[derive(Default)]
pub(crate) struct Witness {
    /// The other bridges that have been in its group.
    pub(crate) acquaintances: BTreeSet<Incarnation>,
    /// The members of its ring when it was last fully informed.
    known_members: BTreeSet<Incarnation>,
    /// The members that have been missing from one of its quorate rings, each with the last ring that it shared.
    failed: BTreeMap<Incarnation, u64>,
    /// The members whose fence it has confirmed.
    fenced: BTreeSet<Incarnation>,
    /// The last quorate ring that it has shared with each node.
    last_shared: BTreeMap<u32, u64>,
    /// The nodes that it has seen drop out while the others stayed with it and kept quorum, each with the last ring that
    /// it shared.
    outlasted: BTreeMap<u32, u64>,
}

impl Sim {
    /// The memberships of a node, whether or not they are up.
    pub(crate) fn incarnations(&self, node: u32) -> Vec<Incarnation> {
        let memberships = self.nodes[&node].bridge.iter().flat_map(|bridge| bridge.memberships.values());
        memberships.map(|membership| membership.group.incarnation()).collect()
    }

    /// Records that the node's current memberships have a reason to give up.
    pub(crate) fn excuse(&mut self, node: u32) {
        self.excused.extend(self.incarnations(node));
    }

    /// Call this when the quorum service of `node` reports its ring. `has_stayed` says whether all nodes of that ring
    /// have been with this one since its last quorate ring.
    pub(crate) fn observe_failures(&mut self, node: u32, has_stayed: bool) {
        if !self.engine.has_quorum(node) {
            return self.excuse(node);
        }
        let (seq, ring_nodes) =
            (self.engine.nodes[&node].ring.seq, self.engine.nodes[&node].ring_nodes.clone());
        let Some(bridge) = &mut self.node(node).bridge else { return };
        let Witness { acquaintances, known_members, failed, last_shared, outlasted, .. } =
            &mut bridge.witness;

        let is_missing = |other: &u32| !ring_nodes.contains(other);
        let missing = known_members.iter().filter(|member| is_missing(&member.node));
        failed.extend(missing.filter_map(|member| Some((*member, *last_shared.get(&member.node)?))));
        if has_stayed {
            outlasted.extend(last_shared.iter().filter(|(other, _)| is_missing(other)));
        }
        last_shared.extend(ring_nodes.iter().map(|other| (*other, seq)));

        for other in acquaintances.clone().into_iter().filter(|other| is_missing(&other.node)) {
            if self.bridge(other).is_some() {
                self.excuse(other.node);
            }
        }
    }

    /// Records that the bridge on `by` knows of a fence that has hit these members.
    pub(crate) fn observe_fence_of_members(&mut self, members: &BTreeSet<Incarnation>, by: u32) {
        let members = members & &self.was_up;
        if let Some(bridge) = &mut self.node(by).bridge {
            bridge.witness.fenced.extend(members);
        }
    }

    /// Whether `member` is fenced from its storage, but no bridge that has seen that or its failure is left in the ring
    /// of `node`.
    pub(crate) fn is_fenced_without_witness(&self, member: Incarnation, node: u32) -> bool {
        let mut bridges =
            self.engine.nodes[&node].ring_nodes.iter().filter_map(|other| self.nodes[other].bridge.as_ref());
        self.is_fenced(member.node)
            && !bridges.any(|bridge| {
                bridge.witness.fenced.contains(&member) || bridge.witness.failed.contains_key(&member)
            })
    }

    pub(crate) fn check_give_up(&mut self, member: Incarnation, reason: Reason) {
        // A lease also expires while Corosync is slow, or a process in the group is silent. `Node::healthy` covers that.
        let is_local =
            matches!(reason, Reason::EngineLost | Reason::LinksRemoved | Reason::Silent | Reason::Unheard);
        let has_reason = is_local || self.excused.contains(&member) || self.is_fenced(member.node);
        if !has_reason && self.was_up.contains(&member) {
            self.violation = Some(format!("n{} gives up without evidence: {reason}", member.node));
        }
    }

    /// Checks that no member on `node` is up in a ring with a witness of its failure.
    pub(crate) fn check_witnesses(&mut self, node: u32) {
        if !self.is_informed(node) {
            return;
        }
        let ring_nodes = self.engine.nodes[&node].ring_nodes.clone();
        let mut members: BTreeSet<_> =
            ring_nodes.iter().flat_map(|other| self.incarnations(*other)).collect();
        members.retain(|member| self.is_up(*member));

        let witness = |node: &u32| self.nodes[node].bridge.as_ref().map(|bridge| &bridge.witness);
        let Some(own) = witness(&node) else { return };
        for (other, testimony) in ring_nodes.iter().filter_map(|other| Some((other, witness(other)?))) {
            for member in members.iter().filter(|member| member.node == node) {
                // Both sides of a partition have kept quorum, as with `two_node`. One of them must survive.
                let is_mutual =
                    |ring: &u64| own.outlasted.get(other).is_some_and(|own_ring| own_ring >= ring);
                if testimony.fenced.contains(member) {
                    self.violation = Some(format!("n{node} is still up, although n{other} has fenced it"));
                } else if testimony.failed.get(member).is_some_and(|ring| !is_mutual(ring)) {
                    self.violation = Some(format!("n{node} is still up, although n{other} has seen it fail"));
                }
            }
        }

        let bridge = self.node(node).bridge.as_mut().unwrap();
        bridge.witness.known_members = members;
        bridge.knowledge.is_checking = false;
    }

    /// Checks that a node does not come up while a peer has long been awaiting its fence in any region.
    pub(crate) fn check_join(&mut self, node: u32) {
        for other in self.engine.nodes[&node].ring_nodes.iter().filter(|other| **other != node) {
            let memberships = self.nodes[other].bridge.iter().flat_map(|bridge| bridge.memberships.values());
            let mut awaited = memberships.flat_map(|membership| membership.long_awaited_fences(self.now));
            if awaited.any(|failed| failed.node == node) && self.is_informed(node) {
                self.violation = Some(format!("n{node} joins a region while n{other} awaits its fence"));
            }
        }
    }
}
