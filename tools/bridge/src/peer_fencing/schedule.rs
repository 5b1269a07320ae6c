//! Decides when this bridge runs the program of `--fence-peer`, and which incarnations a success confirms. Does no
//! I/O.
//!
//! Each bridge sends a [`Report`] of the failed incarnations in its regions. Of the bridges that report a node, only the
//! one whose turn it is runs the program. That run covers the incarnations that any bridge has reported before it
//! starts, so one run serves all regions. A bridge whose run has failed goes to the end of the line.
//!
//! Safety does not depend on the turns. If two bridges disagree about them, the node is merely fenced twice.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use uo2cb_core::Instant;

use crate::membership::{Incarnation, Member, before};

/// How long a run may take.
pub(super) const RUN_TIMEOUT: Duration = Duration::from_secs(120);
/// The time for all regions and bridges to report the same crash.
const GATHER_TIME: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// A bridge that lets its turn pass for this long, or exceeds its timeout by this much, may hang.
const TURN_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a success is kept for a region that is slow to report the failure.
const SUCCESS_RETENTION_TIME: Duration = Duration::from_secs(60);

/// Failed incarnations. Each has a time since which any fence of its node has also ended that incarnation.
pub(super) type Failures = BTreeMap<Incarnation, Instant>;

/// What a bridge tells the others. It replaces that bridge's previous report.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Report {
    targets: BTreeMap<u32, ReportedTarget>,
    /// The node and the number of each incarnation that the sender has just fenced.
    fenced: Vec<(u32, u64)>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct ReportedTarget {
    /// The number of each incarnation, and the age of its time in [`Failures`]. The hosts' clocks may differ.
    failures: Vec<(u64, Duration)>,
    turn: u64,
    is_running: bool,
}

#[derive(Debug)]
pub(super) enum Step {
    Send(Report),
    /// Start the program. A fence that was completed after `since` suffices.
    Start {
        node: u32,
        since: Instant,
    },
    /// End the program, and do not report its result.
    Cancel(u32),
    /// Tell the incarnation's region that it is fenced.
    Confirm(Incarnation),
}

/// A node that has failed in a region of this bridge.
#[derive(Debug)]
struct Target {
    failures: Failures,
    /// The bridge with the lowest value runs next.
    turn: u64,
    not_before: Instant,
    /// The incarnations that the running program covers.
    run: Option<Failures>,
    last_error: Option<String>,
}

pub(super) struct Schedule {
    own: Member,
    targets: BTreeMap<u32, Target>,
    /// The last report of each other bridge, with the time of its arrival.
    reports: BTreeMap<Member, (Report, Instant)>,
    /// The fenced incarnations, each with the time of its next confirmation.
    fenced: BTreeMap<Incarnation, Instant>,
    unreported_successes: Vec<(u32, u64)>,
    must_report: bool,
}

impl Schedule {
    pub(super) fn new(own: Member) -> Self {
        Self {
            own,
            targets: BTreeMap::new(),
            reports: BTreeMap::new(),
            fenced: BTreeMap::new(),
            unreported_successes: Vec::new(),
            must_report: false,
        }
    }

    pub(super) fn on_members(&mut self, members: &[Member]) {
        self.reports.retain(|member, _| members.contains(member));
        self.must_report |= !self.targets.is_empty();
    }

    pub(super) fn on_report(&mut self, now: Instant, from: Member, report: Report) {
        if from == self.own {
            return;
        }
        for &(node, number) in &report.fenced {
            self.fenced.insert(Incarnation { node, number }, now);
        }
        self.reports.insert(from, (report, now));
    }

    pub(super) fn on_result(&mut self, now: Instant, node: u32, result: Result<(), String>) {
        let last_turn = self.reports_of(node).map(|(_, other, _)| other.turn).max().unwrap_or(0);
        let Some(target) = self.targets.get_mut(&node) else { return };
        let Some(covered) = target.run.take() else { return };
        self.must_report = true;

        if result.is_ok() {
            for incarnation in covered.into_keys() {
                self.fenced.insert(incarnation, now);
                self.unreported_successes.push((node, incarnation.number));
            }
        } else {
            target.turn = target.turn.max(last_turn).saturating_add(1);
            target.not_before = now.after(RETRY_INTERVAL);
        }
        target.last_error = result.err();
    }

    /// Whether a recent run has covered this incarnation.
    pub(super) fn has_fenced(&self, incarnation: Incarnation) -> bool {
        self.fenced.contains_key(&incarnation)
    }

    /// Starts no run for `nodes` in the next moment. A run in progress continues.
    pub(super) fn postpone(&mut self, now: Instant, nodes: impl Iterator<Item = u32>) {
        for node in nodes {
            if let Some(target) = self.targets.get_mut(&node) {
                target.not_before = target.not_before.max(now.after(GATHER_TIME));
            }
        }
    }

    /// Call this after each input, and several times per second while any node awaits fencing.
    ///
    /// `failures` await fencing in the local regions. `quorum` is `None` while the ring changes.
    pub(super) fn poll(&mut self, now: Instant, failures: &Failures, quorum: Option<bool>) -> Vec<Step> {
        let mut steps = Vec::new();
        for (incarnation, due) in &mut self.fenced {
            if failures.contains_key(incarnation) && *due <= now {
                steps.push(Step::Confirm(*incarnation));
                *due = now.after(RETRY_INTERVAL);
            }
        }
        self.fenced.retain(|_, due| now < due.after(SUCCESS_RETENTION_TIME));

        let has_lost_quorum = quorum == Some(false);
        let mut open = failures.clone();
        open.retain(|one, _| !has_lost_quorum && one.node != self.own.node && !self.fenced.contains_key(one));
        self.update_targets(now, &open);

        for node in self.targets.keys().copied().collect::<Vec<_>>() {
            let known = self.all_failures(node);
            let may_start = quorum == Some(true) && self.is_own_turn(now, node);
            let Some(target) = self.targets.get_mut(&node) else { continue };

            // A needless run could hit a node that has returned. A run that covers only earlier failures continues,
            // because a node that fails in a loop might otherwise never be fenced.
            if target.run.take_if(|_| has_lost_quorum || known.is_empty()).is_some() {
                steps.push(Step::Cancel(node));
                self.must_report = true;
            }

            if target.run.is_some() {
                continue;
            }
            if target.failures.is_empty() {
                self.targets.remove(&node);
            } else if !may_start {
                // When another bridge stops, the confirmation that it has received may still be on its way.
                target.not_before = target.not_before.max(now.after(GATHER_TIME));
            } else if target.not_before <= now {
                steps.push(Step::Start { node, since: known.values().copied().max().unwrap_or(now) });
                target.run = Some(known);
                self.must_report = true;
            }
        }

        if std::mem::take(&mut self.must_report) {
            steps.push(Step::Send(self.report(now)));
        }
        steps
    }

    fn update_targets(&mut self, now: Instant, open: &Failures) {
        for target in self.targets.values_mut() {
            let count = target.failures.len();
            target.failures.retain(|incarnation, _| open.contains_key(incarnation));
            self.must_report |= target.failures.len() != count;
        }

        for (incarnation, since) in open {
            let new =
                Target { failures: Failures::new(), turn: 0, not_before: now, run: None, last_error: None };
            let target = self.targets.entry(incarnation.node).or_insert(new);
            if !target.failures.contains_key(incarnation) {
                target.failures.insert(*incarnation, *since);
                target.not_before = target.not_before.max(now.after(GATHER_TIME));
                self.must_report = true;
            }
        }
    }

    fn reports_of(&self, node: u32) -> impl Iterator<Item = (Member, &ReportedTarget, Instant)> {
        self.reports
            .iter()
            .filter_map(move |(from, (report, at))| Some((*from, report.targets.get(&node)?, *at)))
    }

    /// The failures of a target that this bridge or another has reported.
    fn all_failures(&self, node: u32) -> Failures {
        let mut all = self.targets[&node].failures.clone();
        for (_, other, received_at) in self.reports_of(node) {
            for &(number, age) in &other.failures {
                let since = before(received_at, age);
                let known = all.entry(Incarnation { node, number }).or_insert(since);
                *known = since.min(*known);
            }
        }
        all
    }

    fn is_own_turn(&self, now: Instant, node: u32) -> bool {
        let own_place = (self.targets[&node].turn, self.own);
        let mut bridges_ahead = 0;
        let mut last_activity = None;
        for (member, other, received_at) in self.reports_of(node) {
            bridges_ahead += u32::from(other.is_running || (other.turn, member) < own_place);
            let active_until = if other.is_running { received_at.after(RUN_TIMEOUT) } else { received_at };
            last_activity = last_activity.max(Some(active_until));
        }

        bridges_ahead == 0 || last_activity.is_some_and(|at| at.after(TURN_TIMEOUT * bridges_ahead) <= now)
    }

    fn report(&mut self, now: Instant) -> Report {
        let describe = |target: &Target| ReportedTarget {
            failures: target.failures.iter().map(|(one, since)| (one.number, now.since(*since))).collect(),
            turn: target.turn,
            is_running: target.run.is_some(),
        };
        Report {
            targets: self.targets.iter().map(|(node, target)| (*node, describe(target))).collect(),
            fenced: std::mem::take(&mut self.unreported_successes),
        }
    }

    /// Each node that awaits the program, whether the program runs here, and why its last run here has failed.
    pub(super) fn targets(&self) -> impl Iterator<Item = (u32, bool, Option<&String>)> {
        self.targets.iter().map(|(node, target)| (*node, target.run.is_some(), target.last_error.as_ref()))
    }
}
