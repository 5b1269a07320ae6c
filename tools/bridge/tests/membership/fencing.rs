//! The fence devices of the simulated cluster, and the programs that use them.

use std::collections::BTreeSet;

use uo2cb_bridge::membership::{FencePolicy, Group, Incarnation, Input, Refusal};

use crate::bridge::{Bridge, Membership, REGION};
use crate::faults::{Fault, TOKEN_TIMEOUT};
use crate::sim::{Event, MS, Micros, SEC, Sim, instant, us};

const RETRY_INTERVAL: u64 = 5 * SEC;
/// How long `--fence-peer` waits before it starts a run.
const GATHER_TIME: u64 = SEC;

#[derive(Clone, Copy, PartialEq, Eq)]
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

/// The incarnations that `uo2cb bridge status` lists as unfenced.
fn awaited_fences(group: &Group) -> impl Iterator<Item = Incarnation> {
    group.unfenced().chain(group.unfenced_elsewhere())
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
        let Some(Bridge { membership: Some(Membership { group, fence_times, .. }), roster, .. }) =
            self.bridge(id)
        else {
            return;
        };

        let is_quorate = group.ring().is_some_and(|(_, quorate)| quorate);
        let groups = [(REGION.to_owned(), &*group)];
        let due_members = roster.due_members(instant(now), &groups);
        let due_outsiders = roster.due_outsiders(instant(now), &groups);

        let mut members = Vec::new();
        for target in group.required_fences().filter(|target| target.node != by) {
            let times =
                fence_times.entry(target).or_insert(FenceTimes { failure: now, start: now + GATHER_TIME });
            if !is_quorate || is_automatic && !due_members.contains(&target.node) {
                times.start = now + GATHER_TIME;
            }
            members.extend(Some((target, times.failure)).filter(|_| times.start <= now));
        }
        let outsiders = group.outsiders().filter(|_| is_quorate);
        let outsiders: Vec<_> = outsiders.filter_map(|node| roster.absence_of(instant(now), node)).collect();
        let absent: Vec<_> = roster.absences().collect();

        for (target, failed_at) in members {
            self.request_fence(target, by, failed_at);
        }
        // No administrator helps `--fence-peer` with a lasting fault.
        let is_impatient = (!is_automatic || self.lasting_fault.is_none()) && self.rng.chance(15);
        for absence in outsiders {
            let node = absence.incarnation.node;
            let is_due = due_outsiders.contains(&node) || is_impatient && absent.contains(&absence);
            if !is_due || self.nodes[&by].fence_requests.contains(&absence.incarnation) {
                continue;
            }

            if self.nodes[&node].fenced_in_history.is_some_and(|time| time > us(absence.since)) {
                self.bridge(id).unwrap().roster.confirm_fence(instant(now), absence.incarnation);
            } else {
                self.check_fence_of_outsider(node, by);
                self.node(by).fence_requests.insert(absence.incarnation);
                let after = 2 * SEC + self.rng.below(4 * SEC);
                self.schedule(after, Event::FenceOutsider(absence.incarnation, id));
            }
        }
    }

    /// Node `by` asks for a fence of `target`. Like Pacemaker's fencer, the device carries out the request even if the
    /// bridge gives up the region meanwhile. A slow fence outlasts any partition.
    fn request_fence(&mut self, target: Incarnation, by: u32, failed_at: Micros) {
        if !self.node(by).fence_requests.insert(target) {
            return;
        }
        if self.nodes[&by].fences_peers {
            self.check_fence_of_member(target, by, failed_at);
        }
        let limit = if self.rng.chance(30) { 15 * SEC } else { 4 * SEC };
        self.schedule_within(limit, Event::Fence(target, by));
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

    /// The administrator resets the nodes whose storage is fenced. A fenced member must first give up by itself, if
    /// another member knows of the fence.
    pub(crate) fn reset_fenced_nodes(&mut self) {
        for node in self.nodes.keys().copied().collect::<Vec<_>>() {
            let witness = self.nodes[&node].fence_witness;
            let must_give_up = witness.is_some_and(|(fenced, by)| self.is_up(fenced) && self.is_up(by));
            if self.is_fenced(node) && !must_give_up {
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
    pub(crate) fn complete_fence(&mut self, target: Incarnation, by: u32) {
        if !self.nodes[&by].fence_requests.contains(&target) {
            return;
        }
        if !self.healed && (self.now < self.device_broken_until || self.rng.chance(20)) {
            self.log(|| format!("n{by} fails to fence {target:?}"));
            return self.schedule(RETRY_INTERVAL, Event::Fence(target, by));
        }

        self.nodes.get_mut(&by).unwrap().fence_requests.remove(&target);
        if !self.is_fenced(by) {
            self.fence_and_confirm(target, by);
        }
    }

    pub(crate) fn confirm_fence(&mut self, target: Incarnation, by: u32) {
        let membership = self.nodes[&by].bridge.as_ref().and_then(|bridge| bridge.membership.as_ref());
        let waits = |group: &&Group| awaited_fences(group).any(|dead| dead == target);
        let Some(witness) = membership.map(|one| &one.group).filter(waits).map(Group::incarnation) else {
            return;
        };
        let thaw_time = self.owner(witness).unwrap().frozen_until;
        if thaw_time > self.now {
            return self.defer(thaw_time, Event::Confirm(target, by));
        }

        if self.delays_confirmation(target, witness) {
            return;
        }

        self.call(witness, Event::Input(witness, Input::Fenced(target.node)));
        if self.is_up(target) {
            self.node(target.node).fence_witness = Some((target, witness));
        }
    }

    /// The request is canceled if the node no longer blocks the join, or has a new bridge.
    pub(crate) fn complete_fence_of_outsider(&mut self, absence: Incarnation, by: Incarnation) {
        self.node(by.node).fence_requests.remove(&absence);
        let (now, is_fenced) = (instant(self.now), self.is_fenced(by.node));
        let Some(Bridge { membership: Some(Membership { group, .. }), roster, .. }) = self.bridge(by) else {
            return;
        };
        let blocks = group.outsiders().any(|node| node == absence.node);
        if is_fenced || !blocks || !roster.confirm_fence(now, absence) {
            return;
        }

        let joining = group.incarnation();
        self.fence(absence.node);
        self.call(joining, Event::Input(joining, Input::Fenced(absence.node)));
    }

    /// Whether this node's storage is fenced.
    pub(crate) fn is_fenced(&self, node: u32) -> bool {
        self.nodes[&node].is_fenced
    }

    /// Fences the node of `target`, and confirms the fence to node `by`. If `target` is no longer running, only the
    /// confirmation is sent.
    fn fence_and_confirm(&mut self, target: Incarnation, by: u32) {
        self.schedule_within(500 * MS, Event::Confirm(target, by));
        if self.membership(target).is_some() || self.nodes[&target.node].stale_user == Some(target) {
            self.fence(target.node);
        }
    }

    fn fence(&mut self, node: u32) {
        match self.device {
            Device::Storage => {
                self.end_lasting_fault(node);
                let state = self.nodes.get_mut(&node).unwrap();
                (state.is_fenced, state.stale_user) = (true, None);
                state.fence_requests.clear();
            }
            Device::Power => self.reboot(node),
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
