//! Remembers the nodes that have stopped their bridges cleanly or were fenced, for as long as that is safe.
//!
//! Such a node can use a region again only by joining it in a quorate ring. This bridge sees that, unless it *misses* the
//! ring, because it has no quorum or is paused. Even then, a first join in that ring would need this bridge's answer or
//! its fence. So the node can only join a region whose member was already running outside this bridge's ring.
//!
//! - **If a ring may have been missed, and such a member may exist, all idle nodes are forgotten.**
//! - **Otherwise they stay unverified until all bridges have answered.** A bridge that has had quorum elsewhere proves
//!   that this node was fenced from its storage, or was wrongly confirmed as fenced.

use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Default)]
pub(super) struct IdleNodes {
    known: BTreeSet<u32>,
    unverified: BTreeSet<u32>,
    /// The nodes that have stopped their bridges, and have stayed in this bridge's ring since. They have been in no
    /// missed ring. Each has the sequence number of the ring in which it has stopped, if that is known.
    stopped_in_ring: BTreeMap<u32, Option<u64>>,
    /// The nodes that cannot have taken a region's member out of this ring: those that are idle, are in the ring, or
    /// have left it without a bridge.
    accounted: BTreeSet<u32>,
    /// The nodes of the last quorate ring that have never been separated from this one since.
    stayed: BTreeSet<u32>,
    /// Whether any other node was in that ring.
    has_lost_node: bool,
    has_lost_quorum: bool,
    /// The sequence number of the last ring before which one may have been missed.
    resumed_in: u64,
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
        self.unverified.remove(&node);
        self.stopped_in_ring.remove(&node);
    }

    pub(super) fn on_clean_stop(&mut self, node: u32, ring: Option<u64>) {
        self.insert(node);
        self.stopped_in_ring.insert(node, ring);
    }

    pub(super) fn on_new_ring(&mut self, nodes: &BTreeSet<u32>) {
        self.on_separation(|node| !nodes.contains(node));
        self.stopped_in_ring.retain(|node, _| nodes.contains(node));
    }

    /// Records that `nodes` have entered the ring `seq`. That news can arrive after the news of a later stop.
    pub(super) fn on_arrival(&mut self, seq: u64, nodes: &[u32]) {
        self.on_separation(|node| nodes.contains(node));
        self.stopped_in_ring.retain(|node, stopped_in| !nodes.contains(node) || *stopped_in >= Some(seq));
    }

    /// Records that the nodes for which `is_gone` holds have been in another ring.
    fn on_separation(&mut self, is_gone: impl Fn(&u32) -> bool) {
        self.has_lost_node |= self.stayed.iter().any(&is_gone);
        self.stayed.retain(|node| !is_gone(node));
    }

    /// Records that `node` has dropped out of the ring with its bridge.
    pub(super) fn on_bridge_lost(&mut self, node: u32) {
        self.on_separation(|other| *other == node);
        self.stopped_in_ring.remove(&node);
        self.accounted.remove(&node);
    }

    pub(super) fn on_quorum_lost(&mut self) {
        self.has_lost_quorum = true;
    }

    /// Call this whenever the ring's nodes and its quorum are both known. `cluster` has the nodes that could be members
    /// of a region. Returns whether a quorate ring may have been missed.
    pub(super) fn on_settled_ring(
        &mut self,
        seq: u64,
        nodes: &BTreeSet<u32>,
        quorate: bool,
        cluster: Option<&BTreeSet<u32>>,
    ) -> bool {
        // If no node has left, or none has arrived, the nodes that have stayed together were always a quorum.
        let may_have_missed = self.has_lost_quorum || self.has_lost_node && !nodes.is_subset(&self.stayed);
        if may_have_missed {
            self.resumed_in = seq;
            self.unverified.append(&mut self.known);
            if !cluster.is_some_and(|cluster| cluster.is_subset(&self.accounted)) {
                self.unverified.clear();
                self.accounted.clear();
            }
            self.known = self.stopped_in_ring.keys().copied().collect();
        }

        self.accounted.extend(nodes);
        if quorate {
            self.stayed.clone_from(nodes);
            (self.has_lost_node, self.has_lost_quorum) = (false, false);
        }
        may_have_missed
    }

    /// Call this when all bridges have answered. `first_quorums` has the first quorate ring of each bridge that has come
    /// from another ring.
    pub(super) fn verify(&mut self, mut first_quorums: impl Iterator<Item = Option<u64>>) {
        if first_quorums.all(|seq| seq >= Some(self.resumed_in)) {
            self.known.append(&mut self.unverified);
        }
        for node in std::mem::take(&mut self.unverified) {
            self.accounted.remove(&node);
        }
    }

    /// The nodes of `cluster` that may run a region's member outside this ring.
    pub(super) fn unaccounted<'a>(&'a self, cluster: &'a BTreeSet<u32>) -> impl Iterator<Item = u32> {
        cluster.difference(&self.accounted).copied()
    }
}
