//! Finds the nodes that may use a region without being in its group.
//!
//! A member that is up knows all users of its region. The first member has no such source: a node outside the
//! ring, or one whose bridge has died, may still have the volume mounted. All bridges of the cluster therefore form one
//! more group, and each keeps a [`Roster`] of the other nodes. A node cannot be using a region if:
//!
//! - its bridge says so;
//! - its bridge has stopped cleanly, which it does only if no region is in use; or
//! - it has been fenced since it last had a bridge.
//!
//! A node of the last two kinds is *idle*. Any other node without a bridge is *absent*, and needs a fence.
//!
//! With `--fence-peer`, the reports also spare a region's failed member its fence, if its node has rebooted and does not
//! use the region. A restart of the bridge alone is no proof, because the failed member's consumers may still run.
//!
//! # The rules
//!
//! - **Only an answer to the current question counts.** A bridge numbers its questions, and asks anew after each change
//!   of the group and for each first join. An answer is thus newer than anything that its receiver has seen.
//! - **A new bridge learns the idle nodes from the answers,** so that restarting one bridge after another loses nothing.
//! - **Each quorate ring is checked before anything relies on it.** If `ring_history.rs` finds a missed ring, the regions
//!   are given up, and the idle nodes that may have joined one in that ring are forgotten.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};
use uo2cb_core::Instant;

use super::fence_delays::{FenceDelays, PROOF_TIME, STARTUP_TIME};
use super::idle_nodes::IdleNodes;
use super::ring_history::{MissedRing, Presence, RingHistory};
use super::{Boot, Departure, Group, Incarnation, Input, Member, QuorumReport, Ring};

/// What a bridge tells the others. It replaces that bridge's previous report.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Report {
    question: u64,
    /// The questions that the sender had received before it looked at its node.
    answers: BTreeSet<u64>,
    /// The regions that the sender's node uses.
    regions: BTreeSet<String>,
    idle: BTreeSet<u32>,
    boot: Option<Boot>,
    #[serde(default)]
    presence: BTreeMap<u32, Presence>,
}

/// Why a bridge without quorum does not accept a confirmation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Refusal {
    /// The ring is changing. Try again.
    Unsettled,
    /// This node's bridge is in the ring.
    Alive(u32),
    /// These nodes are outside the ring too. A fenced node could rejoin them unnoticed.
    Missing(BTreeSet<u32>),
}

/// The state of the local node, which the driver looks up for each [query](Roster::poll_query).
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct LocalState {
    /// The nodes that could be members of a region.
    pub nodes: BTreeSet<u32>,
    /// The regions in which the local node is up, or which a consumer still uses.
    pub regions: BTreeSet<String>,
}

/// The time in which a node may use a region without being a member. Usually it has no bridge, and is not idle.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Absence {
    /// Stands for whatever runs on the node.
    pub incarnation: Incarnation,
    /// When the absence was noticed.
    pub noticed_at: Instant,
    /// Any fence after this time suffices.
    pub since: Instant,
    /// Until this time, the node may be about to start its bridge.
    awaited_until: Instant,
}

#[derive(Debug)]
struct Bridge {
    /// Stands for whatever runs on the node, also in the absence that follows this bridge.
    incarnation: Incarnation,
    joined_at: Instant,
    report: Option<Report>,
    /// Whether the node's fence was confirmed after the bridge's last answer.
    is_fenced: bool,
}

impl Bridge {
    fn answer(&self, question: u64) -> Option<&Report> {
        self.report.as_ref().filter(|report| report.answers.contains(&question))
    }

    /// The bridge's answer, if it says that its node does not use `region`.
    fn disclaimer(&self, question: u64, region: &str) -> Option<&Report> {
        self.answer(question).filter(|report| !report.regions.contains(region))
    }
}

/// One bridge's knowledge of all nodes. The driver passes in the notifications of the group of all bridges.
#[derive(Debug)]
pub struct Roster {
    own: Member,
    boot: Option<Boot>,
    question: u64,
    /// `None` from the first sign of a ring change until the new ring's id is known.
    ring: Option<Ring>,
    ring_formed_at: Instant,
    quorum: Option<(Ring, bool)>,
    history: RingHistory,
    /// Whether the regions have been told of `quorum`.
    is_ring_checked: bool,
    group_inputs: VecDeque<Input>,
    /// When each node of the ring last entered it.
    arrivals: BTreeMap<u32, Instant>,
    member_delays: FenceDelays,
    outsider_delays: FenceDelays,
    bridges: BTreeMap<Member, Bridge>,
    /// [`LocalState::nodes`], after the first query.
    nodes: Option<BTreeSet<u32>>,
    idle: IdleNodes,
    absences: BTreeMap<u32, Absence>,
    /// The questions that the query in progress will answer.
    query: Option<BTreeSet<u64>>,
    last_report: Option<Report>,
}

impl Roster {
    /// `number` must be random, because no two bridges may ask the same question.
    pub fn new(own: Member, boot: Option<Boot>, number: u64, now: Instant) -> Self {
        Self {
            own,
            boot,
            question: number,
            ring: None,
            ring_formed_at: now,
            quorum: None,
            history: RingHistory::default(),
            is_ring_checked: false,
            group_inputs: VecDeque::new(),
            arrivals: BTreeMap::new(),
            member_delays: FenceDelays::default(),
            outsider_delays: FenceDelays::default(),
            bridges: BTreeMap::new(),
            nodes: None,
            idle: IdleNodes::default(),
            absences: BTreeMap::new(),
            query: None,
            last_report: None,
        }
    }

    /// Processes the changes of the group and the ring, and [`Input::Fenced`], and ignores other inputs.
    pub fn handle(&mut self, now: Instant, input: &Input) {
        match input {
            Input::Members { members, left, joined } => self.on_members(now, members, left, joined),
            Input::Ring { ring, nodes, .. } => {
                self.ring = Some(*ring);
                self.ring_formed_at = now;
                self.arrivals =
                    nodes.iter().map(|node| (*node, *self.arrivals.get(node).unwrap_or(&now))).collect();
                self.history.companions.retain(|node| nodes.contains(node));
                self.idle.on_new_ring();
            }
            Input::Fenced(node) => {
                // The cluster engine may not have noticed the failure yet.
                for (_, bridge) in self.bridges.iter_mut().filter(|(member, _)| member.node == *node) {
                    bridge.is_fenced = true;
                }
                self.idle.insert(*node);
            }
            _ => return,
        }
        self.ask();
        self.update(now);
    }

    /// Processes a report from the quorum service. `cluster_size` includes the nodes that only vote.
    pub fn on_quorum_report(&mut self, now: Instant, report: &QuorumReport, cluster_size: usize) {
        self.quorum = Some((report.ring, report.is_quorate));
        self.is_ring_checked = false;
        self.history.on_quorum_report(report, cluster_size);
        self.arrivals.extend(report.arrived.iter().map(|node| (*node, now)));
        self.ask();
        self.update(now);
    }

    /// Returns the next input for the groups of all regions. Drain these after each call that changes the roster.
    pub fn poll_group_input(&mut self) -> Option<Input> {
        self.group_inputs.pop_front()
    }

    fn ask(&mut self) {
        self.question = self.question.wrapping_add(1);
    }

    fn on_members(
        &mut self,
        now: Instant,
        members: &[Member],
        left: &[(Member, Departure)],
        joined: &[(Member, bool)],
    ) {
        for (member, how) in left {
            let Some(bridge) = self.bridges.remove(member) else { continue };
            let is_down = *how == Departure::NodeDown;
            if is_down {
                self.ring = None;
                self.arrivals.remove(&member.node);
                self.history.companions.remove(&member.node);
                self.idle.on_bridge_lost(member.node);
            }

            if *how == Departure::Left {
                self.idle.on_clean_stop(member.node);
            } else if bridge.is_fenced {
                self.idle.insert(member.node);
            } else {
                // A service manager may restart a bridge that has died.
                let awaited_until = if is_down { now } else { now.after(STARTUP_TIME) };
                let Bridge { incarnation, joined_at: since, .. } = bridge;
                let absence = Absence { incarnation, noticed_at: now, since, awaited_until };
                self.absences.insert(member.node, absence);
            }
        }

        if joined.iter().any(|(_, merged)| *merged) {
            self.ring = None;
        }
        // A new bridge must not get the number of an earlier absence.
        self.ask();
        for member in members {
            let incarnation = Incarnation { node: member.node, number: self.question };
            self.bridges.entry(*member).or_insert(Bridge {
                incarnation,
                joined_at: now,
                report: None,
                is_fenced: false,
            });
        }
    }

    /// Processes a message to the group of all bridges.
    pub fn on_report(&mut self, now: Instant, from: Member, report: Report) {
        if let Some(bridge) = self.bridges.get_mut(&from) {
            bridge.is_fenced &= !report.answers.contains(&self.question);
            bridge.report = Some(report);
        }
        self.update(now);
    }

    /// Records the fence for exactly this [absence](Self::absence_of). Returns false if that has ended.
    pub fn confirm_fence(&mut self, now: Instant, incarnation: Incarnation) -> bool {
        let applies =
            self.absence_of(now, incarnation.node).is_some_and(|absence| absence.incarnation == incarnation);
        if applies {
            self.handle(now, &Input::Fenced(incarnation.node));
        }
        applies
    }

    /// Records the fences of `nodes` while the ring has no quorum. They count once it has.
    pub fn confirm_without_quorum(&mut self, now: Instant, nodes: &BTreeSet<u32>) -> Result<(), Refusal> {
        let (Some((ring, false)), Some(cluster)) = (self.settled_ring(), &self.nodes) else {
            return Err(Refusal::Unsettled);
        };
        if let Some(member) = self.bridges.keys().find(|member| nodes.contains(&member.node)) {
            return Err(Refusal::Alive(member.node));
        }
        let missing: BTreeSet<_> =
            self.idle.unaccounted(cluster).filter(|node| !nodes.contains(node)).collect();
        if !missing.is_empty() {
            return Err(Refusal::Missing(missing));
        }

        nodes.iter().for_each(|node| self.idle.insert(*node));
        // Nothing that the ring's bridges have seen is newer than this confirmation.
        self.history.checked_until = ring.seq;
        self.update(now);
        Ok(())
    }

    fn update(&mut self, now: Instant) {
        if let Some((ring, quorate)) = self.settled_ring().filter(|_| !self.is_ring_checked) {
            self.check_ring(ring, quorate);
        }

        if self.is_ring_checked && self.quorate_ring().is_some() {
            let answers = self.bridges.values().filter_map(|bridge| bridge.answer(self.question));
            answers.flat_map(|report| &report.idle).for_each(|node| self.idle.insert(*node));

            // Quorum can arrive without a new ring, after an administrator has confirmed the fences.
            let since = self.ring_formed_at;
            for &node in self.nodes.iter().flatten() {
                let incarnation = Incarnation { node, number: self.question };
                let absence =
                    Absence { incarnation, noticed_at: since, since, awaited_until: now.after(STARTUP_TIME) };
                self.absences.entry(node).or_insert(absence);
            }
        }

        for member in self.bridges.keys() {
            self.idle.remove(member.node);
            self.absences.remove(&member.node);
        }
        self.absences.retain(|node, _| !self.idle.known().contains(node));
    }

    /// Passes the ring's quorum on to the regions, once it is known whether this node has missed a quorate ring.
    fn check_ring(&mut self, ring: Ring, quorate: bool) {
        let presence = |(member, bridge): (&Member, &Bridge)| {
            Some((member.node, *bridge.answer(self.question)?.presence.get(&self.own.node)?))
        };
        let answers: Vec<_> = self.bridges.iter().filter_map(presence).collect();
        let has_all_answers = self.bridges.values().all(|bridge| bridge.answer(self.question).is_some());
        // A ring without quorum exchanges no reports.
        let Some(missed) = self.history.check(&answers, has_all_answers || !quorate) else {
            return;
        };

        if missed != MissedRing::No {
            let may_have_member = |nodes: &BTreeSet<u32>| self.idle.unaccounted(nodes).next().is_some();
            if missed == MissedRing::Certainly || self.nodes.as_ref().is_none_or(may_have_member) {
                self.idle.forget(&self.history.companions);
            }
            self.absences.clear();
            self.outsider_delays = FenceDelays::default();
            self.group_inputs.extend(quorate.then_some(Input::MissedRing));
        }

        if quorate {
            self.history.advance(ring.seq);
        }
        self.idle.on_checked_ring(self.arrivals.keys());
        self.is_ring_checked = true;
        self.group_inputs.push_back(Input::Quorum(ring, quorate));
    }

    /// The ring and whether it is quorate, once the group and the quorum service agree.
    fn settled_ring(&self) -> Option<(Ring, bool)> {
        self.quorum.filter(|(ring, _)| self.ring == Some(*ring) && self.bridges.contains_key(&self.own))
    }

    fn quorate_ring(&self) -> Option<Ring> {
        self.settled_ring().filter(|(_, quorate)| *quorate).map(|(ring, _)| ring)
    }

    fn bridges_of(&self, node: u32) -> impl Iterator<Item = &Bridge> {
        self.bridges.iter().filter(move |(member, _)| member.node == node).map(|(_, bridge)| bridge)
    }

    /// Returns true if the driver must now look up the [`LocalState`], and pass it to
    /// [`finish_query`](Self::finish_query). `may_have_changed` asks for a query although no report is due.
    pub fn poll_query(&mut self, may_have_changed: bool) -> bool {
        let reports = self.bridges.values().filter_map(|bridge| bridge.report.as_ref());
        let questions: BTreeSet<_> = reports.map(|report| report.question).chain([self.question]).collect();
        let is_reported =
            |last: &Report| last.answers.is_superset(&questions) && last.idle == self.checked_idle_nodes();
        let is_due = may_have_changed || !self.last_report.as_ref().is_some_and(is_reported);

        let starts =
            self.query.is_none() && (self.nodes.is_none() || is_due && self.quorate_ring().is_some());
        if starts {
            self.query = Some(questions);
        }
        starts
    }

    /// Ends a query. Returns the report that the driver must send to the group of all bridges.
    pub fn finish_query(&mut self, now: Instant, state: LocalState) -> Option<Report> {
        // A question that was asked during the query is newer than `state`.
        let answers = self.query.take().filter(|answers| answers.contains(&self.question))?;
        self.nodes = Some(state.nodes);
        self.update(now);
        self.quorate_ring()?;

        let report = Report {
            question: self.question,
            answers,
            regions: state.regions,
            idle: self.checked_idle_nodes(),
            boot: self.boot,
            presence: self.history.presence.clone(),
        };
        let is_new = self.last_report.replace(report.clone()).as_ref() != Some(&report);
        is_new.then_some(report)
    }

    fn checked_idle_nodes(&self) -> BTreeSet<u32> {
        if self.is_ring_checked { self.idle.known().clone() } else { BTreeSet::new() }
    }

    /// The regions that this bridge has last reported as used.
    pub fn reported_regions(&self) -> impl Iterator<Item = &str> {
        self.last_report.iter().flat_map(|report| &report.regions).map(String::as_str)
    }

    /// Whether any bridge has last reported a region as used.
    pub fn is_any_region_used(&self) -> bool {
        self.bridges
            .values()
            .filter_map(|bridge| bridge.report.as_ref())
            .any(|report| !report.regions.is_empty())
    }

    /// The nodes that need a fence before any region can get its first member.
    pub fn absences(&self) -> impl Iterator<Item = Absence> {
        self.nodes.iter().flatten().filter_map(|node| self.absences.get(node)).copied()
    }

    /// Whether `node` has stopped its bridge cleanly or has been fenced, and has had no bridge since.
    pub fn is_idle(&self, node: u32) -> bool {
        self.idle.known().contains(&node)
    }

    /// What a fence of `node` would end: its absence, or whatever runs beside its bridge.
    pub fn absence_of(&self, now: Instant, node: u32) -> Option<Absence> {
        let beside = |bridge: &Bridge| Absence {
            incarnation: bridge.incarnation,
            noticed_at: now,
            since: now,
            awaited_until: now.after(STARTUP_TIME),
        };
        self.absences.get(&node).copied().or_else(|| self.bridges_of(node).next().map(beside))
    }

    /// The nodes of the failed members whose fence may start. Call this several times a second, with all groups.
    pub fn due_members(&mut self, now: Instant, groups: &[(String, &Group)]) -> BTreeSet<u32> {
        let failed = groups.iter().flat_map(|(_, group)| group.required_fences());
        let mut nodes: BTreeSet<_> = failed.map(|incarnation| incarnation.node).collect();
        self.member_delays.retain(|node| nodes.contains(node));

        nodes.retain(|&node| {
            let Some(arrival) = self.arrivals.get(&node) else { return true };
            let end = self.member_delays.end(node, now, Some(arrival.after(PROOF_TIME)));
            now >= end || self.bridges_of(node).any(|bridge| bridge.answer(self.question).is_some())
        });
        nodes
    }

    /// The nodes that have blocked a first join for so long that their fence may start. Call this at least once a
    /// second, with all groups and their regions.
    pub fn due_outsiders(&mut self, now: Instant, groups: &[(String, &Group)]) -> BTreeSet<u32> {
        let outsiders =
            || groups.iter().flat_map(|(region, group)| group.outsiders().map(move |node| (region, node)));
        self.outsider_delays.retain(|node| outsiders().any(|(_, outsider)| outsider == *node));

        let mut due = BTreeSet::new();
        for (region, node) in outsiders() {
            let Some(absence) = self.absence_of(now, node) else { continue };
            let renewed_end = self.arrivals.get(&node).map(|arrival| arrival.after(STARTUP_TIME));
            let end = self.outsider_delays.end(node, absence.awaited_until, renewed_end);
            // A bridge that is only slow to answer does not get its node fenced.
            let is_user = |bridge: &Bridge| {
                bridge.report.as_ref().is_some_and(|report| report.regions.contains(region))
            };
            if now >= end && self.bridges_of(node).all(is_user) {
                due.insert(node);
            }
        }
        due
    }

    /// Returns the next input for `group`. Call this after each input to either of them.
    pub fn advise(&mut self, region: &str, group: &Group) -> Option<Input> {
        // In another ring, a report could be outdated, or from a boot before a failed incarnation's.
        self.quorate_ring().filter(|ring| group.ring() == Some((*ring, true)))?;
        self.check_reboots(region, group).or_else(|| self.check_first_join(region, group))
    }

    /// Finds a failed member whose node has rebooted.
    fn check_reboots(&self, region: &str, group: &Group) -> Option<Input> {
        // Where an operator fences, a confirmation would follow the reboot, and could hit the node's next failure.
        let would_fence = |failed: &Incarnation| group.fences_peers() && failed.node != self.own.node;
        let has_rebooted = |failed: &Incarnation| {
            let mut answers =
                self.bridges_of(failed.node).filter_map(|bridge| bridge.disclaimer(self.question, region));
            answers.any(|report| report.boot.is_some_and(|boot| failed.is_outside(boot)))
        };

        group.required_fences().filter(would_fence).find(has_rebooted).map(Input::Ended)
    }

    /// Finds the nodes that block a first join, unless the group knows them already.
    fn check_first_join(&mut self, region: &str, group: &Group) -> Option<Input> {
        let known = group.first_join()?;
        if known.is_none() {
            self.ask();
        }

        // This bridge's own answer proves that `nodes` is current, and that the ring still delivers messages.
        let is_unused = |bridge: &Bridge| bridge.disclaimer(self.question, region).is_some();
        let has_own_answer = self.bridges.get(&self.own).and_then(|own| own.answer(self.question)).is_some();
        let users = self.bridges.iter().filter(|(member, bridge)| **member != self.own && !is_unused(bridge));
        let mut outsiders: BTreeSet<_> = users.map(|(member, _)| member.node).collect();
        outsiders.extend(self.absences().map(|absence| absence.incarnation.node));
        if !has_own_answer {
            outsiders.insert(self.own.node);
        }

        (known != Some(&outsiders)).then_some(Input::Outsiders(outsiders))
    }
}
