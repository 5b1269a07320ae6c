//! Remembers the nodes that have stopped their bridges cleanly or were fenced, for as long as that is safe.
//!
//! Such a node can use a region again only by joining it in a quorate ring. This bridge sees that, unless it misses the
//! ring. Even then, a first join in that ring would need this bridge's answer or its fence. So the node can only join a
//! region whose member was already running outside this bridge's ring. After a loss of quorum, the idle nodes are
//! forgotten if such a member may exist, or if another bridge has seen the missed ring. A bridge that may have missed a
//! ring without noticing always forgets them.

use std::collections::BTreeSet;

#[derive(Debug, Default)]
pub(super) struct IdleNodes {
    known: BTreeSet<u32>,
    /// The nodes that have stopped their bridges in the current ring, and thus after any missed one.
    recent_stops: BTreeSet<u32>,
    /// The nodes that cannot have taken a region's member out of this ring: those that are idle, are in the ring, or
    /// have left it without a bridge.
    accounted: BTreeSet<u32>,
}

impl IdleNodes {
    pub(super) fn known(&self) -> &BTreeSet<u32> {
        &self.known
    }

    pub(super) fn insert(&mut self, node: u32) {
        self.known.insert(node);
        self.accounted.insert(node);
    }

    /// Records that `node` has a bridge.
    pub(super) fn remove(&mut self, node: u32) {
        self.known.remove(&node);
    }

    pub(super) fn on_clean_stop(&mut self, node: u32) {
        self.insert(node);
        self.recent_stops.insert(node);
    }

    pub(super) fn on_new_ring(&mut self) {
        self.recent_stops.clear();
    }

    /// Call this after any [`forget`](Self::forget) for the ring of `nodes`.
    pub(super) fn on_checked_ring<'a>(&mut self, nodes: impl Iterator<Item = &'a u32>) {
        self.accounted.extend(nodes);
    }

    /// Records that `node` has dropped out of the ring with its bridge.
    pub(super) fn on_bridge_lost(&mut self, node: u32) {
        self.accounted.remove(&node);
    }

    /// Forgets the nodes that may have been in a missed ring. `companions` have always been in this node's ring.
    pub(super) fn forget(&mut self, companions: &BTreeSet<u32>) {
        self.known.retain(|node| companions.contains(node) || self.recent_stops.contains(node));
        self.accounted.clear();
    }

    /// The nodes of `cluster` that may run a region's member outside this ring.
    pub(super) fn unaccounted<'a>(&'a self, cluster: &'a BTreeSet<u32>) -> impl Iterator<Item = u32> {
        cluster.difference(&self.accounted).copied()
    }
}
