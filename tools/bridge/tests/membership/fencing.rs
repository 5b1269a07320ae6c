//! The fence devices of the simulated cluster, and the programs that use them.

use uo2cb_bridge::membership::{FencePolicy, Incarnation};

use crate::faults::{Fault, TOKEN_TIMEOUT};
use crate::sim::{Bridge, Event, MS, SEC, Sim, instant, us};

const RETRY_INTERVAL: u64 = 5 * SEC;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Device {
    /// The fenced node is powered off, and boots again later.
    Power,
    /// The fenced node keeps running, but cannot write until it joins again.
    Storage,
}

/// The incarnations that `uo2cb bridge status` lists as unfenced.
fn awaited_fences(bridge: &Bridge) -> impl Iterator<Item = Incarnation> {
    bridge.group.unfenced().chain(bridge.group.unfenced_elsewhere())
}

impl Sim {
    /// Node `by` asks for a fence of `target`. Like Pacemaker's fencer, the device carries out the request even if the
    /// bridge gives up the region meanwhile. A slow fence outlasts any partition.
    pub(crate) fn request_fence(&mut self, target: Incarnation, by: u32) {
        if self.fence == FencePolicy::Confirm
            && !self.is_fenced(by)
            && self.nodes.get_mut(&by).unwrap().fence_requests.insert(target)
        {
            let limit = if self.rng.chance(30) { 15 * SEC } else { 4 * SEC };
            self.schedule_within(limit, Event::Fence(target, by));
        }
    }

    /// Requests the fences that a node may have missed, as a resource agent's monitor action does.
    pub(crate) fn repeat_fence_requests(&mut self) {
        let mut requests = Vec::new();
        for (by, state) in &self.nodes {
            let targets = state.bridge.iter().flat_map(awaited_fences);
            requests.extend(targets.map(|target| (target, *by)));
        }

        for (target, by) in requests {
            self.request_fence(target, by);
        }
    }

    /// If no running bridge knows of a fence of a node's storage, only that node's I/O errors can end its membership.
    pub(crate) fn reset_nodes_with_forgotten_fences(&mut self) {
        for node in self.nodes.keys().copied().collect::<Vec<_>>() {
            let witness = self.nodes[&node].bridge.as_ref().and_then(|bridge| bridge.fence_witness);
            if self.is_fenced(node) && witness.is_none_or(|witness| self.bridge(witness).is_none()) {
                self.reboot(node);
            }
        }
    }

    /// Ends an attempt of the fence device. A node that has been fenced itself can fence no other.
    pub(crate) fn complete_fence(&mut self, target: Incarnation, by: u32) {
        if !self.nodes[&by].fence_requests.contains(&target) {
            return;
        }
        if !self.healed && self.rng.chance(20) {
            self.log(|| format!("n{by} fails to fence {target:?}"));
            return self.schedule(RETRY_INTERVAL, Event::Fence(target, by));
        }

        self.nodes.get_mut(&by).unwrap().fence_requests.remove(&target);
        if !self.is_fenced(by) {
            self.fence_and_confirm(target, by);
        }
    }

    pub(crate) fn confirm_fence(&mut self, target: Incarnation, by: u32) {
        let waits = |bridge: &&Bridge| awaited_fences(bridge).any(|dead| dead == target);
        let Some(bridge) = self.nodes[&by].bridge.as_ref().filter(waits) else { return };
        let witness = bridge.incarnation;

        self.call(witness, Event::Confirm(target, by));
        if let Some(fenced) = self.bridge(target) {
            fenced.fence_witness = Some(witness);
        }
    }

    /// Asks for a fence of each absent node that blocks the first join of the bridge `by`. An administrator may do that
    /// earlier than `--fence-peer` would.
    pub(crate) fn request_fences_of_absent(&mut self, by: Incarnation) {
        let Some(Bridge { group, roster, .. }) = self.bridge(by) else { return };
        let blockers: Vec<_> = roster
            .absences()
            .filter(|absence| group.outsiders().any(|node| node == absence.incarnation.node))
            .collect();

        for absence in blockers {
            if self.nodes.get_mut(&by.node).unwrap().fence_requests.insert(absence.incarnation) {
                let grace =
                    if self.rng.chance(50) { 0 } else { us(absence.awaited_until).saturating_sub(self.now) };
                let after = grace + 2 * SEC + self.rng.below(4 * SEC);
                self.schedule(after, Event::FenceAbsent(absence.incarnation, by));
            }
        }
    }

    /// The request is canceled if the node is no longer absent.
    pub(crate) fn complete_fence_of_absent(&mut self, absence: Incarnation, by: Incarnation) {
        self.nodes.get_mut(&by.node).unwrap().fence_requests.remove(&absence);
        let is_absent = |bridge: &mut Bridge| bridge.roster.absences().any(|one| one.incarnation == absence);
        if self.is_fenced(by.node) || !self.bridge(by).is_some_and(is_absent) {
            return;
        }

        self.fence(absence.node);
        let now = instant(self.now);
        self.bridge(by).unwrap().roster.confirm_fence(now, absence);
        self.schedule(0, Event::Timeout(by));
    }

    /// Whether this node's storage is fenced.
    pub(crate) fn is_fenced(&self, node: u32) -> bool {
        self.nodes[&node].bridge.as_ref().is_some_and(|bridge| bridge.is_fenced)
    }

    /// Fences the node of `target`, and confirms the fence to node `by`. If `target` is no longer running, only the
    /// confirmation is sent.
    fn fence_and_confirm(&mut self, target: Incarnation, by: u32) {
        self.schedule_within(500 * MS, Event::Confirm(target, by));
        if self.bridge(target).is_some() {
            self.fence(target.node);
        }
    }

    fn fence(&mut self, node: u32) {
        match self.device {
            Device::Storage => {
                let state = self.nodes.get_mut(&node).unwrap();
                state.bridge.iter_mut().for_each(|bridge| bridge.is_fenced = true);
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
