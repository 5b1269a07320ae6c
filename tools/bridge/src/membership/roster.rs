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
//! # The rules
//!
//! - **Only an answer to the current question counts.** A bridge numbers its questions, and asks anew after each change
//!   of the group and for each first join. An answer is thus newer than anything that its receiver has seen.
//! - **A new bridge learns the idle nodes from the answers,** so that restarting one bridge after another loses nothing.
//! - **A bridge that may have missed a quorate ring forgets the idle nodes.** They may have joined a region in that ring.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use uo2cb_core::Instant;

use super::{Departure, Group, Incarnation, Input, Member, Ring};

/// How long a node has to start its bridge before it is fenced.
const STARTUP_TIME: Duration = Duration::from_secs(30);

/// What a bridge tells the others. It replaces that bridge's previous report.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Report {
    question: u64,
    /// The questions that the sender had received before it looked at its node.
    answers: BTreeSet<u64>,
    /// The regions that the sender's node uses.
    regions: BTreeSet<String>,
    idle: BTreeSet<u32>,
}

/// The state of the local node, which the driver looks up for each [query](Roster::poll_query).
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct LocalState {
    /// The nodes that could be members of a region.
    pub nodes: BTreeSet<u32>,
    /// The regions in which the local node is up, or which a consumer still uses.
    pub regions: BTreeSet<String>,
}

/// The time in which a node has no bridge and is not known to be idle.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Absence {
    /// Stands for whatever runs on the node.
    pub incarnation: Incarnation,
    /// When the absence was noticed.
    pub noticed_at: Instant,
    /// Any fence after this time suffices.
    pub since: Instant,
    /// Until this time, the node may be about to start its bridge.
    pub awaited_until: Instant,
}

#[derive(Debug)]
struct Bridge {
    joined_at: Instant,
    report: Option<Report>,
    /// Whether the bridge has been in this node's ring since the last quorate one.
    has_stayed: bool,
    /// Whether the node's fence was confirmed after the bridge's last answer.
    is_fenced: bool,
}

/// One bridge's knowledge of all nodes. The driver passes in the notifications of the group of all bridges.
#[derive(Debug)]
pub struct Roster {
    own: Member,
    question: u64,
    /// `None` from the first sign of a ring change until the new ring's id is known.
    ring: Option<Ring>,
    ring_nodes: BTreeSet<u32>,
    quorum: Option<(Ring, bool)>,
    bridges: BTreeMap<Member, Bridge>,
    /// Whether a bridge has dropped out of the ring since the last quorate one.
    has_lost_bridge: bool,
    nodes: BTreeSet<u32>,
    idle: BTreeSet<u32>,
    absences: BTreeMap<u32, Absence>,
    /// The questions that the query in progress will answer.
    query: Option<BTreeSet<u64>>,
    last_report: Option<Report>,
}

impl Roster {
    /// `number` must be random, because no two bridges may ask the same question.
    pub fn new(own: Member, number: u64) -> Self {
        Self {
            own,
            question: number,
            ring: None,
            ring_nodes: BTreeSet::new(),
            quorum: None,
            bridges: BTreeMap::new(),
            has_lost_bridge: false,
            nodes: BTreeSet::new(),
            idle: BTreeSet::new(),
            absences: BTreeMap::new(),
            query: None,
            last_report: None,
        }
    }

    /// Processes [`Input::Members`], [`Input::Ring`], [`Input::Quorum`] or [`Input::Fenced`], and ignores other inputs.
    pub fn handle(&mut self, now: Instant, input: &Input) {
        match input {
            Input::Members { members, left, joined } => self.on_members(now, members, left, joined),
            Input::Ring { ring, nodes, .. } => {
                let arrived = |node: &u32| nodes.contains(node) && !self.ring_nodes.contains(node);
                for (_, absence) in self.absences.iter_mut().filter(|(node, _)| arrived(node)) {
                    absence.awaited_until = now.after(STARTUP_TIME);
                }
                self.ring = Some(*ring);
                self.ring_nodes = nodes.iter().copied().collect();
            }
            Input::Quorum(ring, quorate) => self.quorum = Some((*ring, *quorate)),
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
            self.has_lost_bridge |= is_down;
            if is_down {
                self.ring = None;
            }

            if *how == Departure::Left || bridge.is_fenced {
                self.idle.insert(member.node);
            } else {
                // A service manager may restart a bridge that has died.
                let awaited_until = if is_down { now } else { now.after(STARTUP_TIME) };
                let absence =
                    Absence { since: bridge.joined_at, awaited_until, ..self.absence(now, member.node) };
                self.absences.insert(member.node, absence);
            }
        }

        if joined.iter().any(|(_, merged)| *merged) {
            self.ring = None;
        }
        for member in members {
            let new = Bridge { joined_at: now, report: None, has_stayed: false, is_fenced: false };
            self.bridges.entry(*member).or_insert(new);
        }
    }

    fn absence(&self, now: Instant, node: u32) -> Absence {
        let incarnation = Incarnation { node, number: self.question };
        Absence { incarnation, noticed_at: now, since: now, awaited_until: now.after(STARTUP_TIME) }
    }

    /// Processes a message to the group of all bridges.
    pub fn on_report(&mut self, now: Instant, from: Member, report: Report) {
        if let Some(bridge) = self.bridges.get_mut(&from) {
            bridge.is_fenced &= !report.answers.contains(&self.question);
            bridge.report = Some(report);
        }
        self.update(now);
    }

    /// Records the fence for exactly this [absence](Self::absences).
    pub fn confirm_fence(&mut self, now: Instant, incarnation: Incarnation) {
        if self.absences().any(|absence| absence.incarnation == incarnation) {
            self.handle(now, &Input::Fenced(incarnation.node));
        }
    }

    fn update(&mut self, now: Instant) {
        if matches!(self.quorum, Some((_, false))) {
            self.forget();
        }

        if self.quorate_ring().is_some() {
            // Nodes that have dropped out may have formed a quorate ring with those that have not stayed.
            let has_stayed = |node: &u32| self.bridges_of(*node).any(|bridge| bridge.has_stayed);
            if self.has_lost_bridge && !self.ring_nodes.iter().all(has_stayed) {
                self.forget();
            }
            self.has_lost_bridge = false;
            self.bridges.values_mut().for_each(|bridge| bridge.has_stayed = true);

            let answers = self.bridges.values().filter_map(|bridge| self.answer(bridge));
            let learned: Vec<_> = answers.flat_map(|report| &report.idle).copied().collect();
            self.idle.extend(learned);
            for &node in &self.nodes {
                let absence = self.absence(now, node);
                self.absences.entry(node).or_insert(absence);
            }
        }

        let has_bridge = |node: &u32| self.bridges.keys().any(|member| member.node == *node);
        self.idle.retain(|node| !has_bridge(node));
        self.absences.retain(|node, _| !has_bridge(node) && !self.idle.contains(node));
    }

    fn forget(&mut self) {
        self.idle.clear();
        self.absences.clear();
    }

    fn quorate_ring(&self) -> Option<Ring> {
        self.ring.filter(|ring| self.quorum == Some((*ring, true)) && self.bridges.contains_key(&self.own))
    }

    fn bridges_of(&self, node: u32) -> impl Iterator<Item = &Bridge> {
        self.bridges.iter().filter(move |(member, _)| member.node == node).map(|(_, bridge)| bridge)
    }

    fn answer<'a>(&self, bridge: &'a Bridge) -> Option<&'a Report> {
        bridge.report.as_ref().filter(|report| report.answers.contains(&self.question))
    }

    /// Returns true if the driver must now look up the [`LocalState`], and pass it to
    /// [`finish_query`](Self::finish_query). `may_have_changed` asks for a query although no report is due.
    pub fn poll_query(&mut self, may_have_changed: bool) -> bool {
        let reports = self.bridges.values().filter_map(|bridge| bridge.report.as_ref());
        let questions: BTreeSet<_> = reports.map(|report| report.question).chain([self.question]).collect();
        let is_reported = |last: &Report| last.answers.is_superset(&questions) && last.idle == self.idle;
        let is_due = may_have_changed || !self.last_report.as_ref().is_some_and(is_reported);

        let starts = is_due && self.query.is_none() && self.quorate_ring().is_some();
        if starts {
            self.query = Some(questions);
        }
        starts
    }

    /// Ends a query. Returns the report that the driver must send to the group of all bridges.
    pub fn finish_query(&mut self, now: Instant, state: LocalState) -> Option<Report> {
        // A question that was asked during the query is newer than `state`.
        let answers = self.query.take().filter(|answers| answers.contains(&self.question))?;
        self.nodes = state.nodes;
        self.update(now);

        let report =
            Report { question: self.question, answers, regions: state.regions, idle: self.idle.clone() };
        let is_new = self.last_report.replace(report.clone()).as_ref() != Some(&report);
        is_new.then_some(report)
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
        self.absences.values().copied().filter(|absence| self.nodes.contains(&absence.incarnation.node))
    }

    /// Returns an input for `group` if its first join depends on news from this roster. Call this after each input to
    /// either of them.
    pub fn check_first_join(&mut self, region: &str, group: &Group) -> Option<Input> {
        let ring = self.quorate_ring().filter(|ring| group.ring() == Some((*ring, true)));
        let known = ring.and(group.first_join())?;
        if known.is_none() {
            self.ask();
        }

        // This bridge's own answer proves that `nodes` is current, and that the ring still delivers messages.
        let is_unused =
            |bridge: &Bridge| self.answer(bridge).is_some_and(|report| !report.regions.contains(region));
        let has_own_answer = self.bridges.get(&self.own).and_then(|own| self.answer(own)).is_some();
        let users = self.bridges.iter().filter(|(member, bridge)| **member != self.own && !is_unused(bridge));
        let mut outsiders: BTreeSet<_> = users.map(|(member, _)| member.node).collect();
        outsiders.extend(self.absences().map(|absence| absence.incarnation.node));
        if !has_own_answer {
            outsiders.insert(self.own.node);
        }

        (known != Some(&outsiders)).then_some(Input::Outsiders(outsiders))
    }
}
