//! Handles `uo2cb bridge fenced`: a client confirms that a node has been fenced, and the reply says whether
//! the confirmation was accepted.

use std::collections::BTreeMap;
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use uo2cb_process::json_server::{error, reply};

use super::corosync::NodeList;
use super::loop_events::{Reporter, now};
use super::region::ManagedRegion;
use crate::membership::{Input, Roster};

/// How long to wait for a node to prove that it is alive after a client has reported it as fenced.
const REFUTATION_TIMEOUT: Duration = Duration::from_secs(1);

/// A client's fencing confirmation that has not been answered yet.
pub(super) struct FenceConfirmation {
    name: String,
    only_region: Option<String>,
    stream: UnixStream,
    received_at: Instant,
    /// When the confirmation was passed to the groups.
    submitted_at: Option<Instant>,
}

pub(super) struct ConfirmationContext<'a> {
    /// The name of the local node.
    pub(super) name: &'a str,
    pub(super) regions: &'a mut BTreeMap<String, ManagedRegion>,
    pub(super) roster: &'a mut Roster,
    pub(super) nodes: &'a mut NodeList,
    pub(super) reporter: &'a Reporter,
}

impl FenceConfirmation {
    pub(super) fn new(name: String, only_region: Option<String>, stream: UnixStream) -> Self {
        Self { name, only_region, stream, received_at: Instant::now(), submitted_at: None }
    }

    /// Replies to the client once the outcome is known. Returns true while the confirmation is still pending.
    pub(super) fn poll(&mut self, bridge: &mut ConfirmationContext<'_>) -> bool {
        let answer = if self.submitted_at.is_none() { self.submit(bridge) } else { None };
        let Some(answer) = answer.or_else(|| self.outcome(bridge)) else { return true };

        reply(&self.stream, &answer);
        false
    }

    fn applies_to(&self, region: &ManagedRegion) -> bool {
        self.only_region.as_ref().is_none_or(|only| *only == region.name)
    }

    /// Passes the confirmation to the group of each region that it applies to. Returns an error reply if no
    /// group accepts it.
    fn submit(&mut self, bridge: &mut ConfirmationContext<'_>) -> Option<Value> {
        let name = &self.name;
        if *name == bridge.name {
            return Some(error(&format!(
                "{name} is the local node and is still running; confirm fencing on another node"
            )));
        }

        let ConfirmationContext { regions, roster, nodes, reporter, .. } = bridge;
        if nodes.node_id(name).is_none() {
            let _ = nodes.update();
        }
        let listed = nodes.node_id(name);

        let mut submitted = false;
        let mut has_rejoined = false;
        for region in regions.values_mut().filter(|region| self.applies_to(region)) {
            let Some(membership) = region.membership() else { continue };
            // Look up the name among the region's symlinks first. The node may have been removed from
            // Corosync's node list since its symlink was created.
            let Some(node) = membership.node_id(name).or(listed) else { continue };
            if membership.group.takes_fence_of(node) {
                region.handle(Some(Input::Fenced(node)), nodes, reporter);
                submitted = true;
            } else {
                has_rejoined = true;
            }
        }

        if let Some(node) = listed.filter(|_| self.only_region.is_none() && !has_rejoined) {
            // A bridge outside all regions must not seem to have answered the members that wait for this fence.
            let is_absent = roster.absences().any(|absence| absence.incarnation.node == node);
            submitted |= is_absent && !roster.is_any_region_used();
            if submitted {
                roster.handle(now(), &Input::Fenced(node));
            }
        }

        if submitted {
            self.submitted_at = Some(Instant::now());
            return None;
        }

        // Keep retrying if the node has rejoined since it was last fenced. It may have failed again, and
        // Corosync needs up to the ring timeout to detect that.
        if has_rejoined && self.received_at.elapsed() < nodes.ring_timeout + REFUTATION_TIMEOUT {
            return None;
        }
        Some(error(&self.rejection_message(has_rejoined, listed.is_some())))
    }

    /// Explains why no group has accepted the confirmation.
    fn rejection_message(&self, has_rejoined: bool, is_in_node_list: bool) -> String {
        let name = &self.name;
        if has_rejoined {
            format!(
                "{name} has rejoined since it was last fenced; retry when `uo2cb bridge status` shows it as dead"
            )
        } else if !is_in_node_list {
            format!("{name}: no such node in the Corosync nodelist")
        } else {
            let region =
                self.only_region.as_ref().map_or("any region".into(), |only| format!("region {only}"));
            format!(
                "cannot confirm fencing of {name}: this node is not in {region}; run the command on a member node"
            )
        }
    }

    /// The reply for a submitted confirmation, or `None` while the outcome is unknown.
    fn outcome(&self, bridge: &ConfirmationContext<'_>) -> Option<Value> {
        let name = &self.name;
        let submitted_at = self.submitted_at?;
        let regions = bridge.regions.values().filter(|region| self.applies_to(region));
        let membership = regions.filter_map(ManagedRegion::membership);
        let still_pending = membership
            .filter_map(|membership| Some(membership.group.has_fence_of(membership.node_id(name)?)));

        match still_pending.reduce(|all, one| all && one) {
            // The node that was reported as fenced has proved that it is alive, and still has its symlink.
            Some(false) => {
                Some(error(&format!("{name} is still alive, so the fencing confirmation was ignored")))
            }
            // Corosync has not detected the failure yet. Each region's group stores the confirmation until
            // then.
            Some(true) if submitted_at.elapsed() < REFUTATION_TIMEOUT => None,
            _ => Some(json!({"fenced": name})),
        }
    }
}
