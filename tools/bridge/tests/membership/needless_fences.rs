//! Checks that every fence that a bridge requests is needed: by what it could know, the node may still use the region.
//!
//! The knowledge is taken from the simulated world, and not from the bridge's own state.

use std::collections::{BTreeMap, BTreeSet};

use uo2cb_bridge::membership::{Departure, Incarnation, Member};

use crate::bridge::Bridge;
use crate::sim::{MS, Micros, Region, SEC, Sim};

/// The time in which news reaches all bridges of a ring.
pub(crate) const NEWS_TIME: Micros = 800 * MS;
/// A node that is back in the ring starts its bridge within this time.
const BOOT_TIME: Micros = 5 * SEC;
/// How long `--fence-peer` waits for that bridge.
const PROOF_TIME: Micros = 10 * SEC;

const FENCED: &str = "has been fenced";

/// What has happened in the presence of one bridge.
#[derive(Default)]
pub(crate) struct Knowledge {
    /// The nodes that need no fence, each with the reason.
    pub(crate) idle: BTreeMap<u32, &'static str>,
    /// The nodes whose fence an administrator has confirmed to Pacemaker in this ring.
    pub(crate) confirmed_to_pacemaker: BTreeSet<u32>,
    last_quorate_ring: BTreeSet<u32>,
    /// The nodes that have been in this bridge's ring ever since that one.
    companions: BTreeSet<u32>,
    /// The nodes that have stopped cleanly, and were companions then and ever since.
    stopped_companions: BTreeSet<u32>,
    /// Whether nodes have arrived whose bridges may not have answered yet.
    pub(crate) is_checking: bool,
    /// Since when this bridge has been awaiting a fence of each node without a break.
    pub(crate) awaited_since: BTreeMap<u32, Micros>,
    /// Each entry of a node into the ring.
    arrivals: Vec<(u32, Micros)>,
}

impl Knowledge {
    /// A new bridge cannot know for how long the nodes have been in the ring.
    pub(crate) fn new(ring_nodes: &BTreeSet<u32>, now: Micros) -> Self {
        Self { arrivals: ring_nodes.iter().map(|node| (*node, now)).collect(), ..Self::default() }
    }
}

impl Sim {
    fn knowledge(&mut self, node: u32) -> Option<&mut Knowledge> {
        self.node(node).bridge.as_mut().map(|bridge| &mut bridge.knowledge)
    }

    pub(crate) fn observe_bridges(
        &mut self,
        node: u32,
        left: &[(Member, Departure)],
        joined: &[(Member, bool)],
    ) {
        let present =
            self.engine.nodes[&node].ring_nodes.iter().filter_map(|other| self.nodes[other].bridge.as_ref());
        let present: Vec<_> = present.map(|bridge| bridge.id).collect();
        let Some(Bridge { knowledge, witness, .. }) = &mut self.node(node).bridge else { return };
        witness.acquaintances.extend(present);
        for (member, _) in left.iter().filter(|(_, how)| *how == Departure::Left) {
            knowledge.idle.insert(member.node, "has stopped cleanly");
            knowledge.stopped_companions.extend(knowledge.companions.get(&member.node));
        }
        for (member, _) in joined {
            knowledge.idle.remove(&member.node);
            knowledge.stopped_companions.remove(&member.node);
            knowledge.confirmed_to_pacemaker.remove(&member.node);
        }
    }

    pub(crate) fn observe_ring(&mut self, node: u32, has_stayed: impl Fn(&u32) -> bool) {
        let (now, nodes) = (self.now, self.engine.nodes[&node].ring_nodes.clone());
        self.last_change = now;
        self.node(node).fenced_in_history.take_if(|_| nodes.len() > 1);
        for bridge in self.nodes.values_mut().filter_map(|other| other.bridge.as_mut()) {
            bridge.knowledge.confirmed_to_pacemaker.retain(|fenced| *fenced != node || nodes.len() == 1);
        }

        let Some(knowledge) = self.knowledge(node) else { return };
        knowledge.confirmed_to_pacemaker.clear();
        knowledge.companions.retain(&has_stayed);
        knowledge.stopped_companions.retain(&has_stayed);
        knowledge
            .arrivals
            .extend(nodes.into_iter().filter(|other| !has_stayed(other)).map(|other| (other, now)));
    }

    /// Idle nodes may have joined a region in a ring that this bridge has missed. After a loss of quorum, that takes a
    /// node that is not idle.
    pub(crate) fn observe_quorum(&mut self, node: u32) {
        let (nodes, quorate) = (self.engine.nodes[&node].ring_nodes.clone(), self.engine.has_quorum(node));
        let all = self.tree_nodes();
        let Some(knowledge) = self.knowledge(node) else { return };

        let Knowledge { idle, last_quorate_ring, companions, stopped_companions, is_checking, .. } =
            knowledge;
        let is_known = |other: &u32| *other == node || companions.contains(other) || idle.contains_key(other);
        let had_quorum =
            quorate && !companions.is_empty() && (companions == last_quorate_ring || *companions == nodes);
        let has_lost_quorum = !quorate || last_quorate_ring.is_empty();
        let remembers = had_quorum || has_lost_quorum && all.iter().all(is_known);
        // If the previous ring has ended before its check, an older one is the start of this check.
        if std::mem::replace(
            is_checking,
            quorate && !companions.is_superset(&nodes) && !companions.is_empty(),
        ) {
            idle.clear();
        } else if !remembers {
            idle.retain(|other, _| stopped_companions.contains(other));
        }
        if quorate {
            (*last_quorate_ring, *companions) = (nodes.clone(), nodes);
        } else {
            last_quorate_ring.clear();
        }
    }

    /// Records that `node` is joining a region, which ends what the bridges know of its fence.
    pub(crate) fn observe_join(&mut self, node: u32) {
        for other in self.engine.nodes[&node].ring_nodes.clone() {
            self.knowledge(other).map(|knowledge| knowledge.idle.remove(&node));
        }
    }

    /// Records that an administrator's confirmation on `node` has succeeded.
    pub(crate) fn observe_confirmation(&mut self, node: u32, fenced: &BTreeSet<u32>) {
        let nodes = self.engine.nodes[&node].ring_nodes.clone();
        let knowledge = self.knowledge(node).unwrap();
        knowledge.idle.extend(fenced.iter().map(|other| (*other, "was confirmed as fenced")));
        knowledge.companions = nodes;
    }

    /// Records that the bridge on `by` has been told of a fence of `node`, which has not booted since.
    pub(crate) fn observe_fence(&mut self, node: u32, by: u32) {
        if self.is_informed(by) {
            for other in self.engine.nodes[&by].ring_nodes.clone() {
                self.knowledge(other).map(|knowledge| knowledge.idle.insert(node, FENCED));
            }
            self.last_change = self.now;
        }
    }

    /// Whether the bridges in the ring of `node` have had time to exchange what they know.
    pub(crate) fn is_informed(&self, node: u32) -> bool {
        let bridges =
            self.engine.nodes[&node].ring_nodes.iter().filter_map(|other| self.nodes[other].bridge.as_ref());
        let since = bridges.map(|bridge| bridge.frozen_until).fold(self.last_change, Micros::max);
        self.engine.can_deliver(node) && self.engine.has_quorum(node) && self.now >= since + NEWS_TIME
    }

    pub(crate) fn check_fence_of_member(&mut self, target: Incarnation, by: u32) {
        if !self.is_informed(by) {
            return;
        }

        let (node, knowledge) =
            (&self.nodes[&target.node], &self.nodes[&by].bridge.as_ref().unwrap().knowledge);
        let has_rebooted = self.has_rebooted_since(target);
        // The wait is granted once while the node has any failure, and can have begun before that.
        let failed_at = knowledge.awaited_since[&target.node];
        let mut arrivals = knowledge
            .arrivals
            .iter()
            .filter(|(node, time)| *node == target.node && time + PROOF_TIME > failed_at);
        let is_booting = arrivals.next().is_some_and(|(_, time)| self.now < time + BOOT_TIME);
        let why = match &node.bridge {
            _ if knowledge.idle.get(&target.node) == Some(&FENCED) => FENCED,
            _ if !self.engine.same_ring(by, target.node) => return,
            Some(_) if has_rebooted && !self.is_using(target.node, self.region(target)) => "has rebooted",
            None if has_rebooted && is_booting => "is about to start its bridge",
            _ => return,
        };
        self.violation = Some(format!("n{by} fences n{}, which {why}", target.node));
    }

    pub(crate) fn check_fence_of_outsider(&mut self, node: u32, by: u32, region: Region) {
        let knowledge = &self.nodes[&by].bridge.as_ref().unwrap().knowledge;
        let in_history =
            knowledge.confirmed_to_pacemaker.contains(&node).then_some("was confirmed to Pacemaker");
        let can_answer = self.nodes[&node].bridge.is_some() && self.engine.same_ring(by, node);
        let is_unused = can_answer && !self.is_using(node, region) && !self.is_fenced(node);
        let why = knowledge.idle.get(&node).copied().or(in_history).or(is_unused.then_some("uses no region"));
        if let Some(why) = why.filter(|_| self.is_informed(by)) {
            self.violation = Some(format!("n{by} fences n{node}, which {why}"));
        }
    }
}
