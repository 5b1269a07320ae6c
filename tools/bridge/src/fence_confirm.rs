//! Handles `uo2cb bridge fenced`: a client confirms that a node has been fenced, and the reply says whether
//! the confirmation was accepted.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

use serde_json::json;
use uo2cb_process::json_server::{error, reply};

use super::corosync::NodeList;
use super::loop_events::{Reporter, now};
use super::region::ManagedRegion;
use crate::membership::{Incarnation, Input, Refusal, Roster};

/// How long to wait for a node to prove that it is alive after a client has reported it as fenced.
const REFUTATION_TIMEOUT: Duration = Duration::from_secs(1);

/// A client's fencing confirmation that has not been answered yet.
pub(super) struct FenceConfirmation {
    name: String,
    /// The other nodes that the client is confirming.
    along_with: Vec<String>,
    only_region: Option<String>,
    stream: UnixStream,
    received_at: Instant,
    /// When the confirmation was passed to the groups.
    submitted_at: Option<Instant>,
    /// The incarnations that seemed alive then, by region. They can still refute the confirmation.
    live_targets: BTreeMap<String, Incarnation>,
}

pub(super) struct ConfirmationContext<'a> {
    /// The name of the local node.
    pub(super) name: &'a str,
    pub(super) is_quorate: bool,
    pub(super) regions: &'a mut BTreeMap<String, ManagedRegion>,
    pub(super) roster: &'a mut Roster,
    pub(super) nodes: &'a mut NodeList,
    pub(super) reporter: &'a Reporter,
}

/// `None` while the outcome is unknown.
type Outcome = Option<Result<(), String>>;

impl FenceConfirmation {
    pub(super) fn new(
        name: String,
        along_with: Vec<String>,
        only_region: Option<String>,
        stream: UnixStream,
    ) -> Self {
        let received_at = Instant::now();
        Self {
            name,
            along_with,
            only_region,
            stream,
            received_at,
            submitted_at: None,
            live_targets: BTreeMap::new(),
        }
    }

    /// Replies to the client once the outcome is known. Returns true while the confirmation is still pending.
    pub(super) fn poll(&mut self, bridge: &mut ConfirmationContext<'_>) -> bool {
        let outcome = if self.submitted_at.is_none() { self.submit(bridge) } else { None };
        let Some(outcome) = outcome.or_else(|| self.await_refutation(bridge)) else { return true };

        reply(&self.stream, &outcome.map_or_else(|why| error(&why), |()| json!({"fenced": self.name})));
        false
    }

    fn applies_to(&self, region: &ManagedRegion) -> bool {
        self.only_region.as_ref().is_none_or(|only| *only == region.name)
    }

    /// Whether Corosync may not have detected a failure that preceded the confirmation.
    fn is_recent(&self, nodes: &NodeList) -> bool {
        self.received_at.elapsed() < nodes.ring_timeout + REFUTATION_TIMEOUT
    }

    /// Passes the confirmation to the roster, and to the group of each region that it applies to.
    fn submit(&mut self, bridge: &mut ConfirmationContext<'_>) -> Outcome {
        let name = &self.name;
        if *name == bridge.name {
            return Some(Err(format!(
                "{name} is the local node and is still running; confirm fencing on another node"
            )));
        }

        if bridge.nodes.node_id(name).is_none() {
            let _ = bridge.nodes.update();
        }
        let listed = bridge.nodes.node_id(name);
        if !bridge.is_quorate {
            return self.submit_without_quorum(bridge);
        }

        let ConfirmationContext { regions, roster, nodes, reporter, .. } = bridge;
        // A confirmation for one region is not stored in the roster, so that region must know whom it waits for.
        let groups =
            regions.values().filter(|region| self.applies_to(region)).filter_map(ManagedRegion::membership);
        let is_asking = groups.into_iter().any(|membership| membership.group.first_join() == Some(None));
        if self.only_region.is_some() && is_asking {
            let why = format!("cannot confirm fencing of {name} while the ring is changing; try again");
            return (!self.is_recent(nodes)).then_some(Err(why));
        }

        let (mut submitted, mut was_awaited, mut has_rejoined) = (false, false, false);
        let mut live_targets = BTreeMap::new();
        for region in regions.values_mut().filter(|region| self.applies_to(region)) {
            let Some(membership) = region.membership() else { continue };
            // Look up the name among the region's symlinks first. The node may have been removed from
            // Corosync's node list since its symlink was created.
            let Some(node) = membership.node_id(name).or(listed) else { continue };
            let group = &membership.group;
            if group.takes_fence_of(node) {
                was_awaited |= group.awaits_fence_of(node);
                live_targets
                    .extend(group.linked_incarnation(node).map(|(linked, _)| (region.name.clone(), linked)));
                region.handle(Some(Input::Fenced(node)), nodes, reporter);
                submitted = true;
            } else {
                has_rejoined = true;
            }
        }

        let whole_node = listed.filter(|_| self.only_region.is_none());
        was_awaited |= whole_node.is_some_and(|node| roster.awaits_fence_of(node));
        if let Some(node) = whole_node.filter(|_| was_awaited || !has_rejoined) {
            // A bridge outside all regions must not seem to have answered members of whose wait it knows nothing.
            let is_absent =
                roster.is_idle(node) || roster.absences().any(|absence| absence.incarnation.node == node);
            submitted |= is_absent && !roster.is_any_region_used();
            if submitted || was_awaited {
                roster.handle(now(), &Input::Fenced(node));
            }
        }

        if was_awaited {
            return Some(Ok(()));
        }
        if submitted {
            (self.submitted_at, self.live_targets) = (Some(Instant::now()), live_targets);
            return None;
        }

        // Keep retrying if the node has rejoined since it was last fenced, because it may have failed again.
        if has_rejoined && self.is_recent(nodes) {
            return None;
        }
        Some(Err(self.rejection_message(has_rejoined, listed.is_some())))
    }

    fn submit_without_quorum(&self, bridge: &mut ConfirmationContext<'_>) -> Outcome {
        let ConfirmationContext { regions, roster, nodes, reporter, .. } = bridge;
        let name = &self.name;
        let Some(node) = nodes.node_id(name) else { return Some(Err(self.rejection_message(false, false))) };
        let refused =
            |why: String| Some(Err(format!("cannot confirm fencing of {name} without quorum: {why}")));
        if self.only_region.is_some() {
            return refused("omit --region, or wait for quorum".into());
        }

        let all: BTreeSet<_> =
            self.along_with.iter().filter_map(|name| nodes.node_id(name)).chain([node]).collect();
        let names =
            |ids: &BTreeSet<u32>| ids.iter().map(|id| nodes.display_name(*id)).collect::<Vec<_>>().join(",");
        match roster.confirm_without_quorum(now(), &all) {
            Ok(()) => {
                for region in regions.values_mut() {
                    region.handle(Some(Input::Fenced(node)), nodes, reporter);
                }
                Some(Ok(()))
            }
            Err(Refusal::Unsettled | Refusal::Alive(_)) if self.is_recent(nodes) => None,
            Err(Refusal::Unsettled) => refused("the ring is changing; try again".into()),
            Err(Refusal::Alive(node)) => refused(format!("{} is still alive", nodes.display_name(node))),
            Err(Refusal::Missing(missing)) => refused(format!(
                "{} may be running too; wait for quorum, or fence all missing nodes and run `uo2cb bridge fenced {}`",
                names(&missing),
                names(&(&all | &missing))
            )),
        }
    }

    /// Explains why no group has accepted the confirmation.
    fn rejection_message(&self, has_rejoined: bool, is_in_node_list: bool) -> String {
        let name = &self.name;
        if has_rejoined {
            format!("{name} has rejoined, so this confirmation is ignored; if it fails again, fence it again")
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

    fn await_refutation(&self, bridge: &ConfirmationContext<'_>) -> Outcome {
        let submitted_at = self.submitted_at?;
        let mut is_linked = false;
        for (region, target) in &self.live_targets {
            let membership = bridge.regions.get(region).and_then(ManagedRegion::membership);
            match membership.and_then(|membership| membership.group.linked_incarnation(target.node)) {
                Some((linked, false)) if linked == *target => {
                    return Some(Err(format!(
                        "{} is still alive, so the fencing confirmation was ignored",
                        self.name
                    )));
                }
                Some((linked, _)) => is_linked |= linked == *target,
                None => {}
            }
        }

        // If Corosync has not detected the failure yet, each group stores the confirmation until then.
        (!is_linked || submitted_at.elapsed() >= REFUTATION_TIMEOUT).then_some(Ok(()))
    }
}
