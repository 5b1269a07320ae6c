//! Decides whether the other nodes have formed a quorate ring without this one.
//!
//! A node that resumes after a pause never sees a loss of quorum. It sees the other nodes drop out and return in one
//! step, and so does a healthy node while rings merge. Only the other bridges can tell these cases apart.
//!
//! Two quorums always share a node. **So no ring was missed if a quorum confirms that.** A node confirms it by having
//! stayed in this node's ring, or through its bridge's [`Presence`] record. A bridge that has started meanwhile knows
//! nothing.
//!
//! Two nodes are the exception. Each is a quorum by itself, and must survive a quick reboot of the other. There, a ring
//! was missed only if the peer's bridge says so. If each node has had quorum without the other, their views or a fence
//! decide which one survives.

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
    has_lost_quorum: bool,
    cluster_size: usize,
    /// Has the nodes of the last quorate report.
    pub(super) presence: BTreeMap<u32, Presence>,
}

impl RingHistory {
    pub(super) fn on_quorum_report(&mut self, report: &QuorumReport, cluster_size: usize) {
        self.cluster_size = cluster_size;
        self.companions.retain(|node| !report.arrived.contains(node));
        self.has_lost_quorum |= !report.is_quorate;

        if report.is_quorate {
            let new = Presence { since: report.ring.seq, was_absent: !self.presence.is_empty() };
            let presence = |node: &u32| (*node, *self.presence.get(node).unwrap_or(&new));
            self.presence = report.nodes.iter().map(presence).collect();
        }
    }

    /// Checks the time before the last report. `answers` has what each bridge knows of this node's presence.
    /// Returns `None` while the result depends on a bridge that has not answered.
    pub(super) fn check(&self, answers: &[(u32, Presence)], has_all_answers: bool) -> Option<MissedRing> {
        let is_old = |presence: &Presence| presence.since <= self.checked_until;
        let was_absent = |presence: &Presence| presence.was_absent && !is_old(presence);
        let mut confirming = self.companions.clone();
        confirming.extend(answers.iter().filter(|(_, own)| is_old(own)).map(|(node, _)| node));

        let is_pair = self.cluster_size == 2;
        let is_confirmed = self.last_quorate_ring.is_empty()
            || confirming.len() * 2 > self.cluster_size
            || self.presence.keys().all(|node| confirming.contains(node))
            || is_pair && self.presence.values().any(was_absent);
        // These quorums need not share a node with another one, so a witness overrules them.
        let is_weak_quorum = is_pair || confirming.is_superset(&self.last_quorate_ring);

        if is_confirmed && !self.has_lost_quorum {
            Some(MissedRing::No)
        } else if answers.iter().any(|(_, own)| was_absent(own)) {
            Some(MissedRing::Certainly)
        } else if is_weak_quorum && !self.has_lost_quorum {
            has_all_answers.then_some(MissedRing::No)
        } else {
            has_all_answers.then_some(MissedRing::Possibly)
        }
    }

    /// Makes the quorate ring `seq` the start of the next check.
    pub(super) fn advance(&mut self, seq: u64) {
        self.checked_until = seq;
        self.last_quorate_ring = self.presence.keys().copied().collect();
        self.companions.clone_from(&self.last_quorate_ring);
        self.has_lost_quorum = false;
    }
}
