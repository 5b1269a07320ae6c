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
//! - **Each quorate ring is checked before anything relies on it.** The check waits for the answers of the bridges that
//!   have arrived. If one is a witness (`witness.rs`), the regions are given up. If a ring may have been missed
//!   (`ring_history.rs`), the idle nodes that may have joined a region in that ring are forgotten.
//! - **Each join needs the answers of all bridges.** They then know the new incarnation, and await no fence of its node.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};
use uo2cb_core::Instant;

use super::fence_delays::{FenceDelays, PROOF_TIME, STARTUP_TIME};
use super::idle_nodes::IdleNodes;
use super::ring_history::{MissedRing, Presence, RingHistory};
use super::witness::{Testimony, Witness, before};
use super::{Admission, Boot, Departure, Group, Incarnation, Input, Member, QuorumReport, Ring};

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
    #[serde(default)]
    testimony: Testimony,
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
    /// When `incarnation` has begun.
    since: Instant,
    report: Option<Report>,
    /// The question that has followed a confirmation of the node's fence, until the bridge answers it.
    fenced_before: Option<u64>,
}

impl Bridge {
    fn answer(&self, question: u64) -> Option<&Report> {
        self.report.as_ref().filter(|report| report.answers.contains(&question))
    }

    fn may_share_boot_with(&self, member: Incarnation) -> bool {
        self.report.as_ref().and_then(|report| report.boot).is_none_or(|boot| !member.is_outside(boot))
    }

    /// The bridge's answer, if it says that its node does not use `region`.
    fn disclaimer(&self, question: u64, region: &str) -> Option<&Report> {
        self.answer(question).filter(|report| report.testimony.is_fenced || !report.regions.contains(region))
    }
}

/// Makes the incarnations that stand for whatever runs on a node.
#[derive(Debug)]
struct Numbers(u64);

impl Numbers {
    fn next(&mut self, node: u32) -> Incarnation {
        self.0 = self.0.wrapping_add(1);
        Incarnation { node, number: self.0 }
    }
}

/// Whether `question` was asked no earlier than `first`, and no later than `last`.
fn is_between(question: u64, first: u64, last: u64) -> bool {
    question.wrapping_sub(first) <= last.wrapping_sub(first)
}

/// One bridge's knowledge of all nodes. The driver passes in the notifications of the group of all bridges.
#[derive(Debug)]
pub struct Roster {
    own: Member,
    boot: Option<Boot>,
    started_at: Instant,
    first_question: u64,
    question: u64,
    numbers: Numbers,
    /// `None` from the first sign of a ring change until the new ring's id is known.
    ring: Option<Ring>,
    /// The sequence number of the last known ring.
    ring_seq: u64,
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
    witness: Witness,
    /// The numbers of the local incarnations that the reports list.
    memberships: BTreeSet<u64>,
    /// See [`Testimony::is_fenced`].
    is_fenced: bool,
    /// The nodes that block a first join of this node.
    outsiders: BTreeSet<u32>,
    /// The questions that the query in progress will answer.
    query: Option<BTreeSet<u64>>,
    last_report: Option<Report>,
    last_reported_at: Instant,
}

impl Roster {
    /// `number` must be random, because no two bridges may ask the same question, or number an absence alike.
    pub fn new(own: Member, boot: Option<Boot>, number: u64, now: Instant) -> Self {
        Self {
            own,
            boot,
            started_at: now,
            first_question: number,
            question: number,
            numbers: Numbers(number),
            ring: None,
            ring_seq: 0,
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
            witness: Witness::default(),
            memberships: BTreeSet::new(),
            is_fenced: false,
            outsiders: BTreeSet::new(),
            query: None,
            last_report: None,
            last_reported_at: now,
        }
    }

    /// Processes the changes of the group and the ring, and [`Input::Fenced`], and ignores other inputs.
    pub fn handle(&mut self, now: Instant, input: &Input) {
        match input {
            Input::Members { members, left, joined } => self.on_members(now, members, left, joined),
            Input::Ring { ring, nodes, .. } => {
                self.ring = Some(*ring);
                self.ring_seq = ring.seq;
                self.ring_formed_at = now;
                self.arrivals =
                    nodes.iter().map(|node| (*node, *self.arrivals.get(node).unwrap_or(&now))).collect();
                self.history.companions.retain(|node| nodes.contains(node));
                self.idle.on_new_ring();
            }
            Input::Fenced(node) => self.record_fence(now, *node, self.is_surely_fenced(*node)),
            _ => return,
        }
        self.ask();
        self.update(now);
    }

    /// Processes a report from the quorum service.
    pub fn on_quorum_report(&mut self, now: Instant, report: &QuorumReport) {
        self.quorum = Some((report.ring, report.is_quorate));
        self.is_ring_checked = false;
        self.history.on_quorum_report(report);
        self.witness.on_quorum_report(report);
        self.arrivals.extend(report.arrived.iter().map(|node| (*node, now)));
        self.ask();
        self.update(now);
    }

    /// Takes over the state of the local regions. Call this after each input to any group, with all groups.
    pub fn observe(&mut self, groups: &[(String, &Group)]) {
        self.witness.observe(groups, self.ring);
        self.outsiders = groups.iter().flat_map(|(_, group)| group.outsiders()).collect();
        self.memberships.retain(|number| {
            groups.iter().any(|(_, group)| group.is_active() && group.incarnation().number == *number)
        });
        self.witness.prune(&self.awaited());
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
            } else if bridge.fenced_before.is_some() {
                self.record_fence(now, member.node, true);
            } else if bridge.report.is_some_and(|report| report.testimony.is_fenced) {
                self.idle.insert(member.node);
            } else {
                // A service manager may restart a bridge that has died.
                let awaited_until = if is_down { now } else { now.after(STARTUP_TIME) };
                let Bridge { incarnation, since, .. } = bridge;
                let absence = Absence { incarnation, noticed_at: now, since, awaited_until };
                self.absences.insert(member.node, absence);
            }
        }

        if joined.iter().any(|(_, merged)| *merged) {
            self.ring = None;
        }
        for member in members {
            self.bridges.entry(*member).or_insert_with(|| Bridge {
                incarnation: self.numbers.next(member.node),
                since: now,
                report: None,
                fenced_before: None,
            });
        }
    }

    /// Processes a message to the group of all bridges.
    pub fn on_report(&mut self, now: Instant, from: Member, report: Report) {
        let Some(bridge) = self.bridges.get_mut(&from) else { return };
        let is_answered =
            |first: &mut u64| report.answers.iter().any(|one| is_between(*one, *first, self.question));
        bridge.fenced_before.take_if(is_answered);

        // A fence that has started before this join must not count for the new incarnation.
        let has_joined = |last: &Report| !report.testimony.memberships.is_subset(&last.testimony.memberships);
        if bridge.report.as_ref().is_some_and(has_joined) {
            (bridge.incarnation, bridge.since) = (self.numbers.next(from.node), now);
        }

        if from.node != self.own.node {
            self.witness.on_report(from.node, report.question, &report.testimony);
            if report.answers.contains(&self.question) {
                self.witness.on_answer(from.node);
            }
            self.hear_of_fences(now, from.node, &report.testimony);
        }
        self.bridges.entry(from).and_modify(|bridge| bridge.report = Some(report));
        self.update(now);
    }

    /// Gives up the incarnations that a fence has hit, and takes over the records of the nodes without a bridge.
    fn hear_of_fences(&mut self, now: Instant, from: u32, testimony: &Testimony) {
        let own = self.own.node;
        let named = testimony.fenced.iter().filter(|one| one.node == own);
        let mut fenced: BTreeSet<_> = named.map(|one| one.number).collect();

        // The ages in a report from an earlier ring are outdated, and its sender repeats them.
        for (&node, &fence) in testimony.fences.iter().filter(|_| testimony.ring == self.ring_seq) {
            let is_for_this_bridge =
                fence.question.is_some_and(|one| is_between(one, self.first_question, self.question));
            if node == own && (is_for_this_bridge || self.started_at < before(now, fence.time)) {
                self.is_fenced |= is_for_this_bridge;
                fenced.extend(&self.memberships);
                if !self.history.companions.contains(&from) {
                    self.idle.forget(&self.history.companions);
                }
            } else if self.bridges_of(node).next().is_none() {
                self.witness.learn_fence(now, node, fence);
            }
        }

        for number in fenced {
            self.memberships.remove(&number);
            self.group_inputs.push_back(Input::SeenFenced(Incarnation { node: own, number }, from));
        }
    }

    /// Gives up the incarnations that another bridge has seen fail.
    fn hear_of_failures(&mut self) {
        for (member, bridge) in
            self.bridges.iter().filter(|(member, _)| !self.history.has_outlasted(member.node))
        {
            let failed = bridge.report.iter().flat_map(|report| &report.testimony.failed);
            for incarnation in failed.filter(|one| one.node == self.own.node) {
                if self.memberships.remove(&incarnation.number) {
                    self.group_inputs.push_back(Input::SeenFailing(*incarnation, member.node));
                }
            }
        }
    }

    /// The incarnations whose fence any bridge awaits.
    fn awaited(&self) -> BTreeSet<Incarnation> {
        let reported = self.other_reports().flat_map(|(_, report)| &report.testimony.awaited);
        reported.chain(&self.witness.awaited).copied().collect()
    }

    /// Whether any bridge awaits the fence of a member on `node`.
    pub fn awaits_fence_of(&self, node: u32) -> bool {
        self.awaited().iter().any(|failed| failed.node == node)
    }

    /// Whether an operator's confirmation applies to all that runs on `node` now. A bridge that runs there may instead
    /// have started after the fence, or may still refute a confirmation that nobody has waited for.
    fn is_surely_fenced(&self, node: u32) -> bool {
        let Some(bridge) = self.bridges_of(node).next() else { return true };

        bridge.report.is_some() && self.outsiders.contains(&node)
            || self.awaited().iter().any(|failed| failed.node == node && bridge.may_share_boot_with(*failed))
    }

    /// Records a fence for all regions and bridges. `ends_memberships` extends it from the failures that are known to
    /// the node's other memberships.
    fn record_fence(&mut self, now: Instant, node: u32, ends_memberships: bool) {
        let awaited = self.awaited();
        self.witness.fenced.extend(awaited.iter().filter(|failed| failed.node == node));
        if ends_memberships {
            // `now` may be long after the fence and the node's next join, if this node has been paused.
            self.witness
                .on_fence(node, self.absences.get(&node).map_or(self.started_at, |absence| absence.since));
        }

        // The cluster engine may not have noticed the failure yet.
        self.ask();
        for (_, bridge) in self.bridges.iter_mut().filter(|(member, _)| member.node == node) {
            (bridge.incarnation, bridge.since) = (self.numbers.next(node), now);
            bridge.fenced_before = Some(self.question);
        }
        self.idle.insert(node);
    }

    /// Records the fence of an awaited member, or of exactly this [absence](Self::absence_of). Returns true if that ends
    /// the absence.
    pub fn confirm_fence(&mut self, now: Instant, incarnation: Incarnation) -> bool {
        let node = incarnation.node;
        let ends_absence =
            self.absence_of(now, node).is_some_and(|absence| absence.incarnation == incarnation);
        // A node that returns while it is being fenced has ended its absence, but cannot have joined anything since.
        let has_returned = self.awaited().contains(&incarnation)
            && self.bridges_of(node).any(|bridge| bridge.may_share_boot_with(incarnation));

        if ends_absence || has_returned {
            self.record_fence(now, node, true);
            self.update(now);
        }
        ends_absence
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

        nodes.iter().for_each(|node| self.record_fence(now, *node, true));
        // Nothing that the ring's bridges have seen is newer than this confirmation.
        self.history.checked_until = ring.seq;
        self.update(now);
        Ok(())
    }

    fn update(&mut self, now: Instant) {
        if self.quorate_ring().is_some() {
            self.hear_of_failures();
        }
        if let Some((ring, quorate)) = self.settled_ring().filter(|_| !self.is_ring_checked) {
            self.check_ring(ring, quorate);
        }

        if self.is_ring_checked && self.quorate_ring().is_some() {
            let answers = self.bridges.values().filter_map(|bridge| bridge.answer(self.question));
            answers.flat_map(|report| &report.idle).for_each(|node| self.idle.insert(*node));

            // Quorum can arrive without a new ring, after an administrator has confirmed the fences.
            let since = self.ring_formed_at;
            for &node in self.nodes.iter().flatten() {
                self.absences.entry(node).or_insert_with(|| Absence {
                    incarnation: self.numbers.next(node),
                    noticed_at: since,
                    since,
                    awaited_until: now.after(STARTUP_TIME),
                });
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
        let is_silent = |(member, bridge): (&Member, &Bridge)| {
            self.history.needs_answer_of(member.node) && bridge.answer(self.question).is_none()
        };
        // A ring without quorum exchanges no reports.
        if quorate && self.bridges.iter().any(is_silent) {
            return;
        }

        let presence = |(member, bridge): (&Member, &Bridge)| {
            Some((member.node, *bridge.answer(self.question)?.presence.get(&self.own.node)?))
        };
        let answers: Vec<_> = self.bridges.iter().filter_map(presence).collect();
        let missed = self.history.check(&answers);
        if missed != MissedRing::No {
            let has_lost_quorum = self.history.has_lost_quorum;
            let is_accounted = |nodes: &BTreeSet<u32>| self.idle.unaccounted(nodes).next().is_none();
            if missed == MissedRing::Certainly
                || !has_lost_quorum
                || !self.nodes.as_ref().is_some_and(is_accounted)
            {
                self.idle.forget(&self.history.companions);
            }
            self.absences.clear();
            // Each restart of a node that crashes in a loop looks like a missed ring, and must not postpone its fence.
            if has_lost_quorum {
                self.outsider_delays = FenceDelays::default();
            }
            if quorate {
                self.group_inputs.push_back(if has_lost_quorum {
                    Input::LostQuorum
                } else {
                    Input::MissedRing
                });
            }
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

    /// The last report of each other node.
    fn other_reports(&self) -> impl Iterator<Item = (u32, &Report)> {
        let others = self.bridges.iter().filter(|(member, _)| member.node != self.own.node);
        others.filter_map(|(member, bridge)| Some((member.node, bridge.report.as_ref()?)))
    }

    fn testify(&self, now: Instant) -> Testimony {
        self.witness.testify(now, self.ring_seq, self.memberships.clone(), self.is_fenced)
    }

    /// Returns true if the driver must now look up the [`LocalState`], and pass it to
    /// [`finish_query`](Self::finish_query). `may_have_changed` asks for a query although no report is due.
    pub fn poll_query(&mut self, may_have_changed: bool) -> bool {
        let reports = self.bridges.values().filter_map(|bridge| bridge.report.as_ref());
        let questions: BTreeSet<_> = reports.map(|report| report.question).chain([self.question]).collect();
        let is_reported = |last: &Report| {
            last.answers.is_superset(&questions)
                && last.idle == self.checked_idle_nodes()
                && last.testimony == self.testify(self.last_reported_at)
        };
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
            testimony: self.testify(now),
        };
        self.last_reported_at = now;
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
            since: bridge.since,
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

    /// Returns the inputs for `group`. Call this after each input to either of them.
    pub fn advise(&mut self, region: &str, group: &Group) -> Vec<Input> {
        // In another ring, a report could be outdated, or from a boot before a failed incarnation's.
        if self.quorate_ring().is_none_or(|ring| group.ring() != Some((ring, true))) {
            return Vec::new();
        }

        let ended: Vec<_> =
            group.required_fences().filter_map(|failed| self.check_failure(region, group, failed)).collect();
        // A refusal must reach the group before any input that could let it link itself.
        let mut inputs = Vec::from_iter(self.check_admission(group));
        inputs.extend(ended);
        inputs.extend(self.check_first_join(region, group));
        inputs
    }

    /// Lists a joining incarnation in the reports, unless a bridge awaits a fence of this node. Returns the answer of the
    /// other bridges, unless the group knows it already.
    fn check_admission(&mut self, group: &Group) -> Option<Input> {
        let known = group.admission()?;
        let number = group.incarnation().number;
        let objector = self.other_reports().find(|(_, report)| report.testimony.bars(self.own.node));

        let admission = if let Some((node, _)) = objector {
            // The awaited fence must not count for this incarnation.
            self.memberships.remove(&number);
            Admission::Refused(node)
        } else if self.memberships.insert(number) {
            self.is_fenced = false;
            self.ask();
            Admission::Pending
        } else if self.bridges.values().all(|bridge| bridge.answer(self.question).is_some()) {
            Admission::Granted
        } else {
            Admission::Pending
        };
        (admission != known).then_some(Input::Admission(admission))
    }

    /// Checks whether a failed member has been fenced for another region, or whether its node has rebooted.
    fn check_failure(&self, region: &str, group: &Group, failed: Incarnation) -> Option<Input> {
        if self.witness.fenced.contains(&failed) {
            return Some(Input::FenceRecorded(failed));
        }

        // Where an operator fences, a confirmation would follow the reboot, and could hit the node's next failure.
        let would_fence = group.fences_peers() && failed.node != self.own.node;
        let mut answers =
            self.bridges_of(failed.node).filter_map(|bridge| bridge.disclaimer(self.question, region));
        let has_rebooted = answers.any(|report| report.boot.is_some_and(|boot| failed.is_outside(boot)));
        (would_fence && has_rebooted).then_some(Input::Ended(failed))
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
