//! Tracks fence confirmations, and the deaths of members that this node has not linked. This node must wait
//! until those members are fenced before it links itself.

use std::collections::BTreeSet;

use uo2cb_core::Instant;

use super::{Group, Link};
use crate::membership::message::MAX_INCARNATIONS;
use crate::membership::{Departure, Incarnation, Member, Ring};

impl Group {
    /// Records a fence confirmation, and returns whether it applies to `incarnation`. `dead` says whether the
    /// incarnation is already known to be dead.
    ///
    /// A confirmation can arrive before the cluster engine detects the failure. Such an early confirmation is
    /// rejected if the node's previous incarnation was recently fenced. It may be a late duplicate for that
    /// earlier fence.
    pub(super) fn record_fence(&mut self, incarnation: Incarnation, dead: bool, now: Instant) -> bool {
        let applies = (dead || !self.was_fenced_before(incarnation)) && self.fenced.len() < MAX_INCARNATIONS;
        if applies {
            // Keep the original time, because the confirmation is resent in each new ring.
            self.fenced.entry(incarnation).or_insert(now);
        }
        applies
    }

    /// Starts waiting for the fence of dead members that this node never linked. A member counts only if its
    /// last view shows that it had at least begun to link itself. Call this before the views of the dead
    /// members are discarded.
    pub(super) fn await_fence_of_self_reported(&mut self, left: &[(Member, Departure)], now: Instant) {
        let own = self.own;
        for (gone, _) in left.iter().filter(|(gone, how)| *how != Departure::Left && *gone != own) {
            let Some(Some(view)) = self.members.get(gone) else { continue };
            let incarnation = Incarnation { node: gone.node, number: view.number };
            if view.link_state(incarnation).is_some() && !self.has_linked(incarnation) {
                self.await_fence(incarnation, now);
            }
        }
    }

    /// Starts waiting for the fence of dead processes that another member has linked but this node has not.
    ///
    /// The other member reports the death only in its next view. If this node linked itself before then, it
    /// would be up without a link for the dead process. The other member would take that as proof of a fence
    /// (see `remove_links`).
    pub(super) fn await_fence_of_peer_reported(&mut self, left: &[(Member, Departure)], now: Instant) {
        let died = |node: u32| left.iter().any(|(gone, how)| gone.node == node && *how == Departure::Died);
        let incarnations =
            self.members.values().flatten().flat_map(|view| &view.links).map(|(incarnation, _)| *incarnation);
        let unlinked: Vec<_> = incarnations
            .filter(|incarnation| died(incarnation.node) && !self.has_linked(*incarnation))
            .collect();

        for incarnation in unlinked {
            self.await_fence(incarnation, now);
        }
    }

    pub(super) fn await_fence(&mut self, incarnation: Incarnation, now: Instant) {
        if self.awaiting_fence.len() < MAX_INCARNATIONS {
            self.awaiting_fence.entry(incarnation).or_insert(now);
        }
    }

    pub(super) fn has_linked(&self, incarnation: Incarnation) -> bool {
        self.links.get(&incarnation.node).is_some_and(|link| link.incarnation == incarnation)
    }

    /// Whether a fence confirmation for `node` would be accepted. A confirmation is ignored as a duplicate if
    /// the node's current incarnation is not known to be dead and an earlier one was recently fenced.
    pub fn takes_fence_of(&self, node: u32) -> bool {
        let targets = self.fence_targets(node);
        targets.is_empty()
            || targets.iter().any(|(incarnation, dead)| *dead || !self.was_fenced_before(*incarnation))
    }

    /// Whether a fence of `node` is awaited, so that its confirmation takes effect immediately.
    pub fn awaits_fence_of(&self, node: u32) -> bool {
        self.fence_targets(node).iter().any(|(_, dead)| *dead)
            || self.outsiders().any(|outsider| outsider == node)
    }

    /// The incarnation for which `node` is linked, and whether its fence is confirmed. That can precede the detection of
    /// its death. A node that is in fact alive refutes the confirmation by sending its view.
    pub fn linked_incarnation(&self, node: u32) -> Option<(Incarnation, bool)> {
        self.links.get(&node).map(|link| (link.incarnation, self.fenced.contains_key(&link.incarnation)))
    }

    /// The incarnations whose fence the driver should request.
    pub fn required_fences(&self) -> impl Iterator<Item = Incarnation> {
        let dead = self.unfenced().chain(self.unfenced_elsewhere());
        dead.filter(|incarnation| self.is_active() && !self.fenced.contains_key(incarnation))
    }

    pub(crate) fn linked_incarnations(&self) -> impl Iterator<Item = Incarnation> {
        self.links.values().map(|link| link.incarnation)
    }

    /// The linked incarnations that may turn out to have failed, once this group has caught up with `ring`.
    pub(crate) fn unverified_links(&self, ring: Option<Ring>) -> impl Iterator<Item = Incarnation> {
        let is_verified = move |link: &Link| {
            self.ring == ring && self.member_incarnations().any(|(_, one)| one == link.incarnation)
        };
        let unverified = self.links.values().filter(move |link| self.is_active() && !is_verified(link));
        unverified.map(|link| link.incarnation)
    }

    fn was_fenced_before(&self, incarnation: Incarnation) -> bool {
        self.fenced.keys().any(|other| other.node == incarnation.node && *other != incarnation)
    }

    /// The incarnations to which a fence confirmation for `node` applies, each with whether it is known to be
    /// dead. These are the node's dead incarnations that await a fence. If there are none, the result is the
    /// node's linked incarnation.
    pub(super) fn fence_targets(&self, node: u32) -> Vec<(Incarnation, bool)> {
        let unfenced = self.unfenced().chain(self.unfenced_elsewhere());
        let unfenced: BTreeSet<_> = unfenced.filter(|incarnation| incarnation.node == node).collect();
        if unfenced.is_empty() {
            return self.links.get(&node).map(|link| (link.incarnation, false)).into_iter().collect();
        }
        unfenced.into_iter().map(|incarnation| (incarnation, true)).collect()
    }
}
