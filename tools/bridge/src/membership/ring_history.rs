//! Decides whether the other nodes can have formed a quorate ring without this one.
//!
//! A node that resumes after a pause never sees a loss of quorum. It sees the other nodes drop out and return in one
//! step, and so does a healthy node while rings merge, or when a peer reboots quickly.
//!
//! Two quorums share a node. So no ring was missed if the nodes of the last quorate ring have stayed together, or if
//! all nodes of the new one confirm it. A node confirms it by having stayed in this node's ring, or through its bridge's
//! [`Presence`] record. A bridge that has started meanwhile knows nothing.
//!
//! Where two quorums can exist at once, as with `two_node`, each side sees the other fail. Neither is then a witness
//! against the other, and their views or a fence decide which one survives.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::QuorumReport;

/// A node has been in each quorate ring that a bridge has seen since a certain ring.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Presence {
    /// The sequence number of that ring. The node was in it, and can therefore compare it with its own rings.
    since: u64,
    /// Whether the bridge had seen a quorate ring without the node before.
    was_absent: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum MissedRing {
    No,
    Possibly,
    Certainly,
}

#[derive(Debug, Default)]
pub(super) struct RingHistory {
    /// The sequence number of the ring up to which the history has been checked.
    pub(super) checked_until: u64,
    last_quorate_ring: BTreeSet<u32>,
    /// The nodes of that ring that have never been separated from this one since.
    pub(super) companions: BTreeSet<u32>,
    /// The nodes that have dropped out while the others stayed together and kept quorum.
    dropouts: BTreeSet<u32>,
    pub(super) has_lost_quorum: bool,
    /// Has the nodes of the last quorate report.
    pub(super) presence: BTreeMap<u32, Presence>,
}

impl RingHistory {
    pub(super) fn on_quorum_report(&mut self, report: &QuorumReport) {
        self.companions.retain(|node| !report.arrived.contains(node));
        self.has_lost_quorum |= !report.is_quorate;
        if !report.is_quorate {
            return;
        }

        let new = Presence { since: report.ring.seq, was_absent: !self.presence.is_empty() };
        let presence = |node: &u32| (*node, *self.presence.get(node).unwrap_or(&new));
        self.presence = report.nodes.iter().map(presence).collect();

        let nodes: BTreeSet<_> = report.nodes.iter().copied().collect();
        if self.companions.is_superset(&nodes) {
            self.dropouts.extend(self.last_quorate_ring.difference(&nodes));
            self.last_quorate_ring = nodes;
        }
    }

    fn has_stayed_in_quorum(&self) -> bool {
        !self.has_lost_quorum && self.companions.is_superset(&self.last_quorate_ring)
    }

    /// Whether this node has seen `node` drop out, and has stayed in a quorum ever since. Any quorate ring that `node`
    /// has had without this one was then a second quorum.
    pub(super) fn has_outlasted(&self, node: u32) -> bool {
        self.has_stayed_in_quorum() && self.dropouts.contains(&node)
    }

    /// Checks the time before the last report. `answers` has what each bridge knows of this node's presence.
    pub(super) fn check(&self, answers: &[(u32, Presence)]) -> MissedRing {
        let is_old = |presence: &Presence| presence.since <= self.checked_until;
        let has_had_own_quorum =
            |(node, own): &(u32, Presence)| own.was_absent && !is_old(own) && !self.has_outlasted(*node);
        let confirms = |node: &u32| {
            self.companions.contains(node) || answers.iter().any(|(from, own)| from == node && is_old(own))
        };

        if self.is_new() {
            MissedRing::No
        } else if answers.iter().any(has_had_own_quorum) {
            MissedRing::Certainly
        } else if self.has_stayed_in_quorum() || !self.has_lost_quorum && self.presence.keys().all(confirms) {
            MissedRing::No
        } else {
            MissedRing::Possibly
        }
    }

    /// Whether this bridge has been in no ring before the current one.
    fn is_new(&self) -> bool {
        self.last_quorate_ring.is_empty() && !self.has_lost_quorum
    }

    /// Whether the check depends on the answer of the bridge on `node`.
    pub(super) fn needs_answer_of(&self, node: u32) -> bool {
        !self.is_new() && !self.companions.contains(&node)
    }

    /// Makes the quorate ring `seq` the start of the next check.
    pub(super) fn advance(&mut self, seq: u64) {
        if !self.has_stayed_in_quorum() {
            self.dropouts.clear();
        }
        self.checked_until = seq;
        self.last_quorate_ring = self.presence.keys().copied().collect();
        self.companions.clone_from(&self.last_quorate_ring);
        self.has_lost_quorum = false;
    }
}
