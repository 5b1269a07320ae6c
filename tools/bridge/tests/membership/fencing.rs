//! The fence devices of the simulated cluster, and the programs that use them.

use std::collections::BTreeSet;

use uo2cb_bridge::membership::{FencePolicy, Group, Incarnation, Input, Refusal};

use crate::bridge::{Bridge, Membership};
use crate::faults::{Fault, TOKEN_TIMEOUT};
use crate::needless_fences::NEWS_TIME;
use crate::sim::{Event, MS, Micros, SEC, Sim, instant, us};

const RETRY_INTERVAL: u64 = 5 * SEC;
/// How long `--fence-peer` waits before it starts a run.
const GATHER_TIME: u64 = SEC;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Device {
    /// The fenced node is powered off, and boots again later.
    Power,
    /// The fenced node keeps running, but cannot write until it is reset.
    Storage,
}

pub(crate) struct FenceTimes {
    /// When the bridge noticed the failure.
    failure: Micros,
    /// When the fence may start.
    start: Micros,
}

/// A request to fence a failed member.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FenceRequest {
    target: Incarnation,
    /// The node that has asked for the fence.
    by: u32,
    /// What else the fence ends, according to the roster of the second incarnation.
    absence: Option<(Incarnation, Incarnation)>,
    /// Whether the device has carried out the request.
    is_done: bool,
}

/// The incarnations that `uo2cb bridge status` lists as unfenced.
fn awaited_fences(group: &Group) -> impl Iterator<Item = Incarnation> {
    group.unfenced().chain(group.unfenced_elsewhere())
}

impl Membership {
    /// The failures of which all bridges have had time to learn.
    pub(crate) fn long_awaited_fences(&self, now: Micros) -> impl Iterator<Item = Incarnation> {
        let is_old = move |times: &FenceTimes| times.failure + NEWS_TIME < now;
        self.group.required_fences().filter(move |target| self.fence_times.get(target).is_some_and(is_old))
    }
}

impl Sim {
    /// Asks for the fences that the bridge waits for. Without `--fence-peer`, an administrator does that, who may be
    /// less patient.
    pub(crate) fn request_fences(&mut self, id: Incarnation) {
        let (now, by) = (self.now, id.node);
        let is_automatic = self.nodes[&by].fences_peers;
        if self.fence != FencePolicy::Confirm || self.is_fenced(by) {
            return;
        }
        let Some(Bridge { memberships, roster, knowledge, .. }) = self.bridge(id) else { return };

        let groups = Bridge::groups(memberships);
        let awaited = groups.iter().flat_map(|(_, group)| group.required_fences()).map(|failed| failed.node);
        let since = |node| (node, *knowledge.awaited_since.get(&node).unwrap_or(&now));
        knowledge.awaited_since = awaited.map(since).collect();

        let due_members = roster.due_members(instant(now), &groups);
        let due_outsiders = roster.due_outsiders(instant(now), &groups);
        let absent: Vec<_> = roster.absences().collect();

        let mut members = Vec::new();
        let mut outsiders = Vec::new();
        for (region, Membership { group, fence_times, .. }) in memberships {
            let is_quorate = group.ring().is_some_and(|(_, quorate)| quorate);
            for target in group.required_fences().filter(|target| target.node != by) {
                let times = fence_times
                    .entry(target)
                    .or_insert(FenceTimes { failure: now, start: now + GATHER_TIME });
                if !is_quorate || is_automatic && !due_members.contains(&target.node) {
                    times.start = now + GATHER_TIME;
                }
                let absence = roster.absence_of(instant(now), target.node);
                let request = FenceRequest {
                    target,
                    by,
                    absence: absence.map(|one| (one.incarnation, id)),
                    is_done: false,
                };
                members.extend(Some(request).filter(|_| times.start <= now));
            }
            let absences = group.outsiders().filter_map(|node| roster.absence_of(instant(now), node));
            outsiders.extend(absences.filter(|_| is_quorate).map(|absence| (*region, absence)));
        }

        for request in members {
            self.request_fence(request);
        }
        // No administrator helps `--fence-peer` with a lasting fault.
        let is_impatient = (!is_automatic || self.lasting_fault.is_none()) && self.rng.chance(15);
        for (region, absence) in outsiders {
            let node = absence.incarnation.node;
            let is_due = due_outsiders.contains(&node) || is_impatient && absent.contains(&absence);
            if !is_due || self.nodes[&by].fence_requests.contains(&absence.incarnation) {
                continue;
            }

            if self.nodes[&node].fenced_in_history.is_some_and(|time| time > us(absence.since)) {
                self.bridge(id).unwrap().roster.confirm_fence(instant(now), absence.incarnation);
            } else {
                self.check_fence_of_outsider(node, by, region);
                self.node(by).fence_requests.insert(absence.incarnation);
                let after = 2 * SEC + self.rng.below(4 * SEC);
                self.schedule(after, Event::FenceOutsider(absence.incarnation, id));
            }
        }
    }

    /// Like Pacemaker's fencer, the device carries out the request even if the bridge gives up the region meanwhile. A
    /// slow fence outlasts any partition.
    fn request_fence(&mut self, request: FenceRequest) {
        let FenceRequest { target, by, .. } = request;
        if !self.node(by).fence_requests.insert(target) {
            return;
        }
        if self.nodes[&by].fences_peers {
            self.check_fence_of_member(target, by);
        }
        let limit = if self.rng.chance(30) { 15 * SEC } else { 4 * SEC };
        self.schedule_within(limit, Event::Fence(request));
    }

    /// An administrator powers off the nodes outside the ring of `by`, which has no quorum. They confirm that to the
    /// bridge or to Pacemaker, and then grant quorum. They may first tell the bridge of too few nodes. If it accepts
    /// that, they confirm only the rest.
    pub(crate) fn unblock(&mut self, by: u32) {
        let now = self.now;
        let is_ready = |bridge: &&Bridge| bridge.frozen_until < now && now > self.last_change + SEC;
        let Some(id) = self.nodes[&by].bridge.as_ref().filter(is_ready).map(|bridge| bridge.id) else {
            return;
        };
        if !self.engine.can_deliver(by) || self.engine.has_quorum(by) {
            return;
        }

        let ring_nodes = &self.engine.nodes[&by].ring_nodes;
        let mut unconfirmed: BTreeSet<_> =
            self.nodes.keys().copied().filter(|node| !ring_nodes.contains(node)).collect();
        let starts_partially = self.rng.chance(40);
        if starts_partially {
            let some = unconfirmed.iter().copied().skip(1).collect();
            if self.power_off_and_confirm(id, &some).is_ok() {
                unconfirmed.retain(|node| !some.contains(node));
            }
            if self.rng.chance(30) {
                return;
            }
        }

        if starts_partially || self.rng.chance(50) {
            if let Err(why) = self.power_off_and_confirm(id, &unconfirmed) {
                self.violation = Some(format!("n{by} refuses the confirmation of {unconfirmed:?}: {why:?}"));
            }
        } else {
            for node in &unconfirmed {
                self.power_off(*node);
                self.node(*node).fenced_in_history = Some(now);
            }
            self.bridge(id).unwrap().knowledge.confirmed_to_pacemaker = unconfirmed;
        }
        self.schedule_within(2 * SEC, Event::Fault(Fault::ForceQuorum(by, now)));
    }

    fn power_off_and_confirm(&mut self, bridge: Incarnation, nodes: &BTreeSet<u32>) -> Result<(), Refusal> {
        for node in nodes {
            self.power_off(*node);
            self.node(*node).fenced_in_history = None;
        }

        let now = instant(self.now);
        self.bridge(bridge).unwrap().roster.confirm_without_quorum(now, nodes)?;
        self.observe_confirmation(bridge.node, nodes);
        Ok(())
    }

    /// The administrator resets the nodes whose storage is fenced.
    pub(crate) fn reset_fenced_nodes(&mut self) {
        for node in self.nodes.keys().copied().collect::<Vec<_>>() {
            if self.is_fenced(node) {
                self.reboot(node);
            }
        }
    }

    /// The manual demands the reset of a fenced node before another bridge starts, because that bridge would believe
    /// the fenced node's list of idle nodes. All other fenced nodes keep running here.
    pub(crate) fn reset_fenced_nodes_that_know_idle_nodes(&mut self) {
        let all: Vec<_> = self.nodes.keys().copied().collect();
        for &node in &all {
            let knows_idle_nodes = |bridge: &Bridge| all.iter().any(|other| bridge.roster.is_idle(*other));
            if self.is_fenced(node) && self.nodes[&node].bridge.as_ref().is_some_and(knows_idle_nodes) {
                self.reboot(node);
            }
        }
    }

    /// Ends an attempt of the fence device. A node that has been fenced itself can fence no other.
    pub(crate) fn complete_fence(&mut self, mut request: FenceRequest) {
        let FenceRequest { target, by, .. } = request;
        if !self.nodes[&by].fence_requests.contains(&target) {
            return;
        }
        if !self.healed && (self.now < self.device_broken_until || self.rng.chance(20)) {
            self.log(|| format!("n{by} fails to fence {target:?}"));
            return self.schedule(RETRY_INTERVAL, Event::Fence(request));
        }

        self.node(by).fence_requests.remove(&target);
        let is_running = self.membership(target).is_some() || self.users().contains(&target);
        if self.is_fenced(by) || !is_running && self.awaiting_member(target, by).is_none() {
            return;
        }

        // A node that has been fenced or has rebooted since the failure is not fenced again.
        if self.fenced.contains(&target) || self.has_rebooted_since(target) {
            self.fenced.insert(target);
        } else {
            self.fence(target.node);
            request.is_done = true;
        }
        self.schedule_within(500 * MS, Event::Confirm(request));
    }

    /// The member on `by` that awaits the fence of `target`.
    fn awaiting_member(&self, target: Incarnation, by: u32) -> Option<Incarnation> {
        let group = &self.nodes[&by].bridge.as_ref()?.memberships.get(self.region(target))?.group;
        awaited_fences(group).any(|dead| dead == target).then(|| group.incarnation())
    }

    pub(crate) fn confirm_fence(&mut self, request: FenceRequest) {
        let FenceRequest { target, by, absence, is_done } = request;
        let Some(receiver) = self.awaiting_member(target, by) else { return };
        let thaw_time = self.owner(receiver).unwrap().frozen_until;
        if thaw_time > self.now {
            return self.defer(thaw_time, Event::Confirm(request));
        }

        if self.nodes[&by].fences_peers {
            self.confirmed.insert(target);
            if is_done {
                let id = self.nodes[&by].bridge.as_ref().unwrap().id;
                self.confirm_to_roster(target, id);
                let ends_absence =
                    absence.is_none_or(|(absence, bridge)| self.confirm_to_roster(absence, bridge));
                if ends_absence || self.engine.nodes[&by].ring_nodes.contains(&target.node) {
                    self.observe_confirmed_fence(target, by);
                }
            }
            self.call(receiver, Event::Input(receiver, Input::Fenced(target.node)));
        } else if !self.delays_confirmation(target, receiver) {
            self.confirm_by_name(target.node, by);
        }
    }

    /// Runs `uo2cb bridge fenced NODE` on `by`.
    pub(crate) fn confirm_by_name(&mut self, node: u32, by: u32) {
        let Some(bridge) = self.nodes[&by].bridge.as_ref() else { return };
        let (id, memberships) = (bridge.id, bridge.memberships.values());
        let (willing, unwilling): (Vec<_>, Vec<_>) =
            memberships.map(|one| &one.group).partition(|group| group.takes_fence_of(node));
        let awaited = willing.iter().flat_map(|group| awaited_fences(group)).filter(|one| one.node == node);
        let awaited: Vec<_> = awaited.collect();
        let receivers = willing.iter().map(|group| group.incarnation());
        let receivers: Vec<_> =
            receivers.chain((unwilling.is_empty() || !awaited.is_empty()).then_some(id)).collect();

        for target in awaited {
            self.confirmed.insert(target);
            self.observe_confirmed_fence(target, by);
        }
        for receiver in receivers {
            self.call(receiver, Event::Input(receiver, Input::Fenced(node)));
        }
    }

    /// Records that the bridge on `by` has learned of the fence of `target`.
    fn observe_confirmed_fence(&mut self, target: Incarnation, by: u32) {
        let node = target.node;
        let incarnations = self.incarnations(node);
        let is_hit = |one: &Incarnation| self.fenced.contains(one) && self.was_up.contains(one);
        let is_unchanged =
            if self.is_fenced(node) { incarnations.iter().all(is_hit) } else { !self.nodes[&node].powered };
        if is_unchanged {
            self.observe_fence(node, by);
        }

        // A bridge that has started since the failure cannot be told from one that has started since the fence.
        // Numbers increase, so this compares the times of their creation.
        if self.nodes[&node]
            .bridge
            .as_ref()
            .is_some_and(|bridge| bridge.id.number < u64::from(target.number as u32))
        {
            let members = incarnations.into_iter().filter(|one| self.fenced.contains(one)).collect();
            self.observe_fence_of_members(&members, by);
        }
    }

    /// Tells the bridge `by` that a fence has ended this member or absence. Returns true if that ends an absence.
    fn confirm_to_roster(&mut self, fenced: Incarnation, by: Incarnation) -> bool {
        let now = instant(self.now);
        self.bridge(by).is_some_and(|bridge| bridge.roster.confirm_fence(now, fenced))
    }

    /// The request is canceled if the node no longer blocks a join, or has a new bridge.
    pub(crate) fn complete_fence_of_outsider(&mut self, absence: Incarnation, by: Incarnation) {
        let node = absence.node;
        self.node(by.node).fence_requests.remove(&absence);
        let Some(bridge) = self.bridge(by) else { return };
        let groups = bridge.memberships.values().map(|membership| &membership.group);
        let blocked: Vec<_> =
            groups.filter(|group| group.outsiders().any(|one| one == node)).map(Group::incarnation).collect();
        if self.is_fenced(by.node) || blocked.is_empty() || !self.confirm_to_roster(absence, by) {
            return;
        }

        // The operator confirms only the latest fence.
        self.node(node).late_confirmation = None;
        self.fence(node);
        self.observe_fence_of_members(&self.incarnations(node).into_iter().collect(), by.node);
        if self.incarnations(node).iter().all(|one| self.was_up.contains(one)) {
            self.observe_fence(node, by.node);
        }
        for joining in blocked {
            self.call(joining, Event::Input(joining, Input::Fenced(node)));
        }
    }

    /// Whether this node's storage is fenced.
    pub(crate) fn is_fenced(&self, node: u32) -> bool {
        self.nodes[&node].is_fenced
    }

    fn fence(&mut self, node: u32) {
        self.fenced.extend(self.origins.keys().filter(|one| one.node == node));
        match self.device {
            Device::Storage if self.nodes[&node].powered => {
                self.end_lasting_fault(node);
                let state = self.node(node);
                (state.is_fenced, state.healthy) = (true, false);
                state.volumes.values_mut().for_each(|volume| volume.stale_user = None);
                state.fence_requests.clear();
            }
            Device::Storage | Device::Power => self.reboot(node),
        }
        self.log(|| format!("n{node} is fenced"));
    }

    fn reboot(&mut self, node: u32) {
        self.power_off(node);
        self.mark_minority_unhealthy();
        self.schedule(TOKEN_TIMEOUT, Event::FormRings);

        let after = 3 * SEC + self.rng.below(3 * SEC);
        self.schedule(after, Event::Fault(Fault::PowerOn(node)));
    }
}
