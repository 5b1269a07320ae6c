//! The process group of all bridges, and the driver of the [`Roster`] that they keep in it.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{BuildHasher, RandomState};
use std::time::{Duration, Instant};

use crossbeam_channel::{Sender, unbounded};
use serde::Serialize;
use uo2cb_process::spawn;
use uo2cb_sys::error::CommandError;
use uo2cb_sys::escaped_names::{display_name, name_matches};

use super::corosync::{Connection, Corosync, CorosyncEvent, GroupConnection, NodeList};
use super::local_node_client::{BridgedNode, Usage};
use super::loop_events::{BridgeEvent, Reporter, now};
use super::pending_leave::PendingLeave;
use super::region::{ManagedRegion, groups};
use crate::membership::{Boot, LocalState, Member, Roster};

/// The turns of `--fence-peer` are decided in this group too.
const GROUP: &str = "uo2cb:fence-peer";
/// How often to ask the daemon while a first join may depend on a change there.
const QUERY_INTERVAL: Duration = Duration::from_secs(1);
const LEAVE_POLL_INTERVAL: Duration = Duration::from_millis(5);

pub(super) struct ClusterGroup {
    pub(super) connection: GroupConnection,
    pub(super) roster: Roster,
    /// Messages that Corosync has not accepted yet.
    unsent: VecDeque<Vec<u8>>,
    /// Another thread asks the daemon, which may be slow to answer.
    queries: Sender<()>,
    last_query: Instant,
}

impl ClusterGroup {
    pub(super) fn join(
        corosync: &Corosync,
        node: &BridgedNode,
        boot: Option<Boot>,
        reporter: &Reporter,
    ) -> Result<Self, CommandError> {
        let (queries, requests) = unbounded();
        let (node, reporter) = (node.clone(), reporter.clone());
        spawn("usage", move || {
            for () in requests {
                // If the daemon is gone, the event loop learns that from the keepalive.
                let usage = loop {
                    match node.usage() {
                        Ok(usage) => break usage,
                        Err(_) => std::thread::sleep(QUERY_INTERVAL),
                    }
                };
                reporter.send(BridgeEvent::Usage(usage));
            }
        })?;

        let connection = corosync.join(GROUP, |_| Ok(()))?;
        let roster = Roster::new(connection.local_member(), boot, RandomState::new().hash_one(()), now());
        Ok(Self { connection, roster, unsent: VecDeque::new(), queries, last_query: Instant::now() })
    }

    pub(super) fn send(&mut self, message: &impl Serialize) {
        self.unsent.extend(serde_json::to_vec(message));
    }

    /// Returns true if Corosync has not accepted all messages.
    pub(super) fn flush(&mut self) -> bool {
        while self.unsent.front().is_some_and(|bytes| self.connection.send(bytes)) {
            self.unsent.pop_front();
        }
        !self.unsent.is_empty()
    }

    pub(super) fn on_message(&mut self, from: Member, bytes: &[u8]) {
        if let Ok(report) = serde_json::from_slice(bytes) {
            self.roster.on_report(now(), from, report);
        }
    }

    pub(super) fn on_usage(&mut self, usage: Usage, nodes: &NodeList) {
        // A node that only votes has no place in the tree.
        let is_in_tree = |name: &str| usage.nodes.iter().any(|listed| name_matches(listed, name));
        let nodes = nodes.named().filter(|(_, name)| is_in_tree(name)).map(|(node, _)| node).collect();
        if let Some(report) = self.roster.finish_query(now(), LocalState { nodes, regions: usage.regions }) {
            self.send(&report);
        }
    }

    /// Tells each region which of its failed members need no fence any more, and what blocks its join.
    pub(super) fn poll(
        &mut self,
        regions: &mut BTreeMap<String, ManagedRegion>,
        nodes: &NodeList,
        reporter: &Reporter,
    ) {
        let mut is_first_join = false;
        for region in regions.values_mut() {
            let name = display_name(&region.name).to_string();
            let Some(membership) = region.membership() else { continue };
            is_first_join |= membership.group.first_join().is_some();
            for input in self.roster.advise(&name, &membership.group) {
                region.handle(Some(input), nodes, reporter);
            }
        }

        self.roster.observe(&groups(regions));

        let is_member = |listed: &str| {
            regions.values().any(|region| region.membership().is_some() && name_matches(listed, &region.name))
        };
        let is_watched = is_first_join || !self.roster.reported_regions().all(is_member);
        if self.roster.poll_query(is_watched && self.last_query.elapsed() >= QUERY_INTERVAL) {
            self.last_query = Instant::now();
            let _ = self.queries.send(());
        }
    }

    /// Tells the other bridges that this node uses no region. Returns whether Corosync has delivered that.
    pub(super) fn leave(self) -> bool {
        let mut leave = PendingLeave::new(Box::new(self.connection), now());
        while !leave.expire(now()) && leave.send().is_ok() && leave.connection.dispatch().is_ok() {
            let is_delivery = |event: &CorosyncEvent| matches!(event, CorosyncEvent::Group(handle, input) if leave.is_delivered_by(*handle, input));
            if Corosync::take_events().iter().any(is_delivery) {
                return true;
            }
            std::thread::sleep(LEAVE_POLL_INTERVAL);
        }

        // Closing the connection could hang.
        std::mem::forget(leave);
        false
    }
}
