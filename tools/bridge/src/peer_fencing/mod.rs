//! `--fence-peer`: runs a program for each failed member, and confirms the fence if that program succeeds.
//!
//! The bridges with this option take turns through a process group of their own. The regions' groups get only ordinary
//! confirmations, so bridges without the option can share a region with them.

mod program;
mod schedule;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};

use uo2cb_protocol::{BridgeFencing, make};
use uo2cb_sys::error::CommandError;
use uo2cb_sys::fast_clock::unix_now;

pub(super) use self::program::Program;
use self::program::Run;
use self::schedule::{Failures, RUN_TIMEOUT, Schedule, Step, before};
use super::corosync::{Connection, Corosync, GroupConnection, NodeList};
use super::loop_events::{Reporter, now};
use super::region::ManagedRegion;
use crate::membership::Member;

const GROUP: &str = "uo2cb:fence-peer";
/// Takes the place of the region in a log line.
const LOG_PREFIX: &str = "fence-peer";

pub(super) struct PeerFencing {
    program: Program,
    pub(super) connection: GroupConnection,
    schedule: Schedule,
    runs: BTreeMap<u32, Run>,
    /// The name under which each node was linked when it last failed.
    names: BTreeMap<u32, String>,
    /// Reports that Corosync has not accepted yet.
    unsent: VecDeque<Vec<u8>>,
}

impl PeerFencing {
    pub(super) fn new(program: Program, corosync: &Corosync) -> Result<Self, CommandError> {
        // With SIGCHLD ignored, the program's status would be lost.
        uo2cb_process::signals::reset_sigchld();

        let connection = corosync.join(GROUP, |_| Ok(()))?;
        let schedule = Schedule::new(connection.local_member());
        Ok(Self {
            program,
            connection,
            schedule,
            runs: BTreeMap::new(),
            names: BTreeMap::new(),
            unsent: VecDeque::new(),
        })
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
        !self.unsent.is_empty() || self.schedule.targets().next().is_some()
    }

    pub(super) fn poll(
        &mut self,
        regions: &mut BTreeMap<String, ManagedRegion>,
        is_quorate: bool,
        nodes: &NodeList,
        reporter: &Reporter,
    ) {
        self.collect_results(reporter);

        // A fence can precede the detection of the failure, as after a failed stop. That takes one or two new rings.
        let time = now();
        let earliest_failure = before(time, 2 * nodes.ring_timeout);
        let mut failures = Failures::new();
        let mut is_ring_settled = true;
        for membership in regions.values().filter_map(ManagedRegion::membership) {
            for (incarnation, linked_at) in membership.failures() {
                failures.insert(incarnation, linked_at.unwrap_or(time).max(earliest_failure));
                self.names.insert(incarnation.node, membership.name(incarnation.node, nodes));
                is_ring_settled &= membership.group.ring().is_some();
            }
        }

        for step in self.schedule.poll(time, &failures, is_ring_settled.then_some(is_quorate)) {
            match step {
                Step::Send(report) => self.unsent.extend(serde_json::to_vec(&report)),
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
                    for region in regions.values_mut() {
                        region.confirm_fence(incarnation);
                    }
                }
            }
        }

        while self.unsent.front().is_some_and(|bytes| self.connection.send(bytes)) {
            self.unsent.pop_front();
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
