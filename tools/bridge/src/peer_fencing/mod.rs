//! `--fence-peer`: runs a program for each failed member, and for each node that blocks a first join. Confirms
//! the fence if that program succeeds.
//!
//! The bridges with this option take turns through the group of all bridges. The regions' groups get only ordinary
//! confirmations, so bridges without the option can share a region with them.

mod program;
mod schedule;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use uo2cb_fast_clock::unix_now;
use uo2cb_protocol::{BridgeFencing, make};

pub(super) use self::program::Program;
use self::program::Run;
use self::schedule::{Failures, RUN_TIMEOUT, Schedule, Step};
use super::cluster_group::ClusterGroup;
use super::corosync::NodeList;
use super::loop_events::{Reporter, now};
use super::region::{ManagedRegion, groups};
use crate::membership::{Input, Member, before};

/// Takes the place of the region in a log line.
const LOG_PREFIX: &str = "fence-peer";

pub(super) struct PeerFencing {
    program: Program,
    schedule: Schedule,
    runs: BTreeMap<u32, Run>,
    /// The name under which each node was linked when it last failed.
    names: BTreeMap<u32, String>,
}

impl PeerFencing {
    pub(super) fn new(program: Program, own: Member) -> Self {
        // With SIGCHLD ignored, the program's status would be lost.
        uo2cb_process::signals::reset_sigchld();
        Self { program, schedule: Schedule::new(own), runs: BTreeMap::new(), names: BTreeMap::new() }
    }

    pub(super) fn on_members(&mut self, members: &[Member]) {
        self.schedule.on_members(members);
    }

    pub(super) fn on_message(&mut self, from: Member, bytes: &[u8]) {
        if let Ok(report) = serde_json::from_slice(bytes) {
            self.schedule.on_report(now(), from, report);
        }
    }

    /// Whether [`poll`](Self::poll) can have work without another event.
    pub(super) fn is_busy(&self) -> bool {
        self.schedule.targets().next().is_some()
    }

    pub(super) fn poll(
        &mut self,
        regions: &mut BTreeMap<String, ManagedRegion>,
        cluster: &mut ClusterGroup,
        is_quorate: bool,
        nodes: &NodeList,
        reporter: &Reporter,
    ) {
        self.collect_results(reporter);

        // A fence can precede the detection of the failure, as after a failed stop. That takes one or two new rings.
        let time = now();
        let earliest_failure = before(time, 2 * nodes.ring_timeout);
        let mut failures = Failures::new();
        for membership in regions.values().filter_map(ManagedRegion::membership) {
            for (incarnation, linked_at) in membership.failures() {
                failures.insert(incarnation, linked_at.unwrap_or(time).max(earliest_failure));
                self.names.insert(incarnation.node, membership.name(incarnation.node, nodes));
            }
        }
        let groups = groups(regions);
        let is_ring_settled = groups.iter().all(|(_, group)| group.ring().is_some());

        let roster = &mut cluster.roster;
        let failed: BTreeSet<_> = failures.keys().map(|failed| failed.node).collect();
        let outsiders = roster.due_outsiders(time, &groups);
        let due = &roster.due_members(time, &groups) | &outsiders;
        self.schedule.postpone(time, failed.difference(&due).copied());
        self.names.extend(outsiders.difference(&failed).map(|node| (*node, nodes.display_name(*node))));

        // The fence of a failed member also ends whatever else runs on its node, so that no other region has to fence it
        // again. That is no reason for a run of its own.
        let mut open = outsiders;
        open.extend(failures.keys().filter(|one| !self.schedule.has_fenced(**one)).map(|one| one.node));
        for absence in (&failed | &open).into_iter().filter_map(|node| roster.absence_of(time, node)) {
            if !open.contains(&absence.incarnation.node) && !self.schedule.has_fenced(absence.incarnation) {
                continue;
            }
            let since = absence.since.max(before(absence.noticed_at, 2 * nodes.ring_timeout));
            failures.insert(absence.incarnation, since);
        }

        for step in self.schedule.poll(time, &failures, is_ring_settled.then_some(is_quorate)) {
            match step {
                Step::Send(report) => cluster.send(&report),
                Step::Start { node, since } => {
                    let name = &self.names[&node];
                    reporter.log(LOG_PREFIX, &format!("fencing {name}"));

                    let reporter = reporter.clone();
                    let log = move |line: &str| reporter.log(LOG_PREFIX, line);
                    let failed_after = unix_now(None).saturating_sub(time.since(since));
                    self.runs.insert(node, self.program.start(name, failed_after, RUN_TIMEOUT, log));
                }
                Step::Cancel(node) => {
                    let name = &self.names[&node];
                    reporter.log(
                        LOG_PREFIX,
                        &format!("this node no longer waits for {name}; ending the program"),
                    );
                    self.runs.remove(&node);
                }
                Step::Confirm(incarnation) => {
                    let ends_absence = cluster.roster.confirm_fence(time, incarnation);
                    for region in regions.values_mut() {
                        region.confirm_fence(incarnation);
                        // After a fence of its storage, the node's bridge still reports the region as used.
                        if ends_absence && region.is_blocked_by(incarnation.node) {
                            region.handle(Some(Input::Fenced(incarnation.node)), nodes, reporter);
                        }
                    }
                }
            }
        }
    }

    fn collect_results(&mut self, reporter: &Reporter) {
        self.runs.retain(|node, run| {
            let Ok(result) = run.result.try_recv() else { return true };
            let name = &self.names[node];
            match &result {
                Ok(()) => reporter.log(LOG_PREFIX, &format!("the program has fenced {name}")),
                Err(why) => {
                    reporter.log(LOG_PREFIX, &format!("cannot fence {name}, and will try again: {why}"))
                }
            }
            self.schedule.on_result(now(), *node, result);
            false
        });
    }

    pub(super) fn describe(&self) -> Vec<BridgeFencing> {
        let describe = |(node, running, why): (u32, bool, Option<&String>)| {
            make!(BridgeFencing { name: self.names[&node].clone(), running, why: why.cloned() })
        };
        self.schedule.targets().map(describe).collect()
    }
}
