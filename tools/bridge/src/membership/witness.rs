//! What a bridge has seen of the other nodes' memberships, whether or not it is in their regions.
//!
//! Each bridge lists its own incarnations in its reports, before they come up. Any other bridge can thus name the
//! incarnations that it has seen fail, or that a fence has ended. Such a statement cannot hit a later incarnation,
//! however late it arrives.
//!
//! A fence can also hit incarnations that the fencing bridge has never seen. So the fenced node is told of the fence
//! itself too, and compares its age with that of its own bridge. That only makes the node give up. No link is removed,
//! and no join is allowed, because of an age.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use uo2cb_core::Instant;

use super::{Group, Incarnation, QuorumReport, Ring};

/// The part of a report that concerns memberships.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Testimony {
    /// The sequence number of the ring in which the report was made. Corosync may deliver it in a later one.
    pub(super) ring: u64,
    /// The numbers of the sender's incarnations that are up, or are about to come up.
    pub(super) memberships: BTreeSet<u64>,
    /// Whether the sender has been fenced while it ran, and has listed no incarnation since.
    pub(super) is_fenced: bool,
    /// The incarnations whose fence the sender's regions await.
    pub(super) awaited: BTreeSet<Incarnation>,
    /// Their nodes, and the linked nodes that have not shown yet that they are still the same incarnation.
    suspects: BTreeSet<u32>,
    /// The incarnations whose nodes have been missing from a quorate ring of the sender.
    pub(super) failed: BTreeSet<Incarnation>,
    /// The incarnations that a fence has ended.
    pub(super) fenced: BTreeSet<Incarnation>,
    /// The fences that their nodes have not heard of.
    pub(super) fences: BTreeMap<u32, Fence<Duration>>,
}

impl Testimony {
    /// Whether `node` must not join any region yet.
    pub(super) fn bars(&self, node: u32) -> bool {
        self.suspects.contains(&node) || self.fences.contains_key(&node)
    }
}

/// A fence of a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Fence<Time> {
    /// A time that has certainly preceded the fence. In a report, it is an age, because the hosts' clocks may differ.
    pub(super) time: Time,
    /// The last question of the node's bridge before the fence. That bridge recognizes itself by it.
    pub(super) question: Option<u64>,
}

/// The last report of a node's bridge.
#[derive(Debug, Default)]
struct Sighting {
    question: u64,
    /// Each with the sequence number of the ring in which it was first listed.
    memberships: BTreeMap<Incarnation, u64>,
}

#[derive(Debug, Default)]
pub(super) struct Witness {
    sightings: BTreeMap<u32, Sighting>,
    /// The incarnations that the local regions have linked.
    linked: BTreeSet<Incarnation>,
    pub(super) awaited: BTreeSet<Incarnation>,
    suspects: BTreeSet<u32>,
    failed: BTreeSet<Incarnation>,
    pub(super) fenced: BTreeSet<Incarnation>,
    fences: BTreeMap<u32, Fence<Instant>>,
}

impl Witness {
    /// Takes over the state of the local regions. `ring` is the roster's, which a group may not have reached yet.
    pub(super) fn observe(&mut self, groups: &[(String, &Group)], ring: Option<Ring>) {
        let groups = || groups.iter().map(|(_, group)| *group);
        self.linked = groups().flat_map(Group::linked_incarnations).collect();
        self.awaited = groups().flat_map(Group::required_fences).collect();

        let suspects =
            groups().flat_map(|group| group.unverified_links(ring)).chain(self.awaited.iter().copied());
        self.suspects = suspects.map(|incarnation| incarnation.node).collect();
    }

    /// Records a report from the bridge on `node`.
    pub(super) fn on_report(&mut self, node: u32, question: u64, testimony: &Testimony) {
        let sighting = self.sightings.entry(node).or_default();
        let listed = testimony.memberships.iter().map(|&number| Incarnation { node, number });
        let memberships =
            listed.map(|one| (one, *sighting.memberships.get(&one).unwrap_or(&testimony.ring))).collect();
        *sighting = Sighting { question, memberships };

        self.fenced.extend(&testimony.fenced);
    }

    /// Takes over another bridge's record of a fence, so that the record outlasts that bridge.
    pub(super) fn learn_fence(&mut self, now: Instant, node: u32, fence: Fence<Duration>) {
        self.fences.entry(node).or_insert(Fence { time: before(now, fence.time), question: fence.question });
    }

    /// Call this when the bridge on `node` has answered a report with all that is recorded here.
    pub(super) fn on_answer(&mut self, node: u32) {
        self.failed.retain(|incarnation| incarnation.node != node);
        self.fences.remove(&node);
    }

    pub(super) fn on_quorum_report(&mut self, report: &QuorumReport) {
        let members = self.sightings.values().flat_map(|sighting| &sighting.memberships);
        // The quorum service has a connection of its own, so a bridge's report from a later ring can overtake it.
        let missing =
            members.filter(|(one, ring)| !report.nodes.contains(&one.node) && **ring < report.ring.seq);
        if report.is_quorate {
            self.failed.extend(missing.map(|(one, _)| one));
        }
    }

    /// Records that a fence has ended the memberships of the node's last known bridge, and of any bridge that started before
    /// `since`.
    pub(super) fn on_fence(&mut self, node: u32, since: Instant) {
        let sighting = self.sightings.get(&node);
        self.fenced.extend(sighting.iter().flat_map(|sighting| sighting.memberships.keys()));

        let time = self.fences.get(&node).map_or(since, |earlier| earlier.time.max(since));
        self.fences.insert(node, Fence { time, question: sighting.map(|sighting| sighting.question) });
    }

    /// Forgets the incarnations that no bridge needs to hear of. `awaited` has those of all bridges.
    pub(super) fn prune(&mut self, awaited: &BTreeSet<Incarnation>) {
        let is_listed = |one: &Incarnation| {
            self.sightings.get(&one.node).is_some_and(|sighting| sighting.memberships.contains_key(one))
        };
        self.failed.retain(is_listed);
        self.fenced.retain(|one| is_listed(one) || self.linked.contains(one) || awaited.contains(one));
    }

    pub(super) fn testify(
        &self,
        now: Instant,
        ring: u64,
        memberships: BTreeSet<u64>,
        is_fenced: bool,
    ) -> Testimony {
        let with_age = |(node, fence): (&u32, &Fence<Instant>)| {
            (*node, Fence { time: now.since(fence.time), question: fence.question })
        };
        Testimony {
            ring,
            memberships,
            is_fenced,
            awaited: self.awaited.clone(),
            suspects: self.suspects.clone(),
            failed: self.failed.clone(),
            fenced: self.fenced.clone(),
            fences: self.fences.iter().map(with_age).collect(),
        }
    }
}

/// The time `age` before `time`, but not before the boot.
pub(crate) fn before(time: Instant, age: Duration) -> Instant {
    Instant::at(time.since(Instant::at(Duration::ZERO)).saturating_sub(age))
}
