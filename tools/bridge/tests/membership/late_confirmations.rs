//! An operator who confirms a fence long after it.
//!
//! Where no bridge has `--fence-peer`, one operator confirms each failure once, on a member that awaits the fence. The
//! operator does not look at the status again, so the confirmation names only the node.

use uo2cb_bridge::membership::{Incarnation, Phase};

use crate::sim::{Micros, SEC, Sim};

const MAX_DELAY: Micros = 40 * SEC;

#[derive(Clone, Copy)]
pub(crate) struct LateConfirmation {
    target: Incarnation,
    /// The member that will receive the confirmation.
    receiver: Incarnation,
    due: Micros,
}

impl Sim {
    /// Returns true if the operator will confirm the fence of `target` later, and not now on `receiver`.
    pub(crate) fn delays_confirmation(&mut self, target: Incarnation, receiver: Incarnation) -> bool {
        let pending = self.nodes[&target.node].late_confirmation;
        if pending.is_some_and(|late| self.is_up(late.receiver)) {
            return true;
        }

        let is_manual = self.nodes.iter().all(|(node, state)| *node == target.node || !state.fences_peers);
        let may_delay =
            is_manual && !self.healed && !self.confirmed.contains(&target) && self.is_up(receiver);
        if !may_delay || self.rng.chance(50) {
            return false;
        }

        let due = self.now + self.rng.below(MAX_DELAY);
        self.node(target.node).late_confirmation = Some(LateConfirmation { target, receiver, due });
        true
    }

    /// Delivers the confirmations for the bridge on `node` that are due. The worst time is during the next failure of
    /// the fenced node, so a confirmation is due then too.
    pub(crate) fn deliver_late_confirmations(&mut self, node: u32) {
        let pending = self.nodes.values().filter_map(|state| state.late_confirmation);
        for late in pending.filter(|late| late.receiver.node == node).collect::<Vec<_>>() {
            let LateConfirmation { target, receiver, due } = late;
            let boot = self.nodes[&target.node].boot;
            let Some(bridge) = self.owner(receiver) else { continue };
            let failed: Vec<_> = bridge.memberships.values().flat_map(|one| one.group.unfenced()).collect();
            let is_running = |one: &Incarnation| self.origins[one].0 == boot && !self.fenced.contains(one);
            let has_failed_again = failed.iter().any(|one| one.node == target.node && is_running(one));
            if self.now < due && !has_failed_again && !self.healed {
                continue;
            }

            self.node(target.node).late_confirmation = None;
            if !self.confirmed.contains(&target) {
                self.log(|| format!("the operator confirms the fence of {target:?} on n{node}"));
                self.confirm_by_name(target.node, node);
            }
        }
    }

    pub(crate) fn is_up(&mut self, incarnation: Incarnation) -> bool {
        self.membership(incarnation).is_some_and(|membership| membership.group.phase() == Phase::Up)
    }
}
