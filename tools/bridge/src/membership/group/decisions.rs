//! The decision rules, in the order in which they are applied after each input or timeout.

use std::collections::btree_map::Entry;

use uo2cb_core::Instant;

use super::{FENCE_RETENTION_TIME, Group, LINK_RETRY_INTERVAL, Link, LinkState, Phase};
use crate::membership::message::MAX_INCARNATIONS;
use crate::membership::{
    Action, Admission, FencePolicy, Incarnation, Message, Note, Reason, ReportedLink, View,
};

impl Group {
    pub(super) fn decide(&mut self, now: Instant) {
        match self.phase {
            Phase::Joining | Phase::Up => {}
            // A member that has joined since this node's fence would link it again. Only a lease needs the view.
            Phase::Ending(Some(Reason::NoQuorum | Reason::SeenFailing(_) | Reason::SeenFenced(_)))
                if self.lease.is_none() =>
            {
                return;
            }
            // Any other departing node still sends its view, because in a new ring the other members wait for every
            // view.
            Phase::Ending(_) => {
                self.send_view();
                return;
            }
            Phase::Ended(_) => return,
        }

        if self.is_lease_expired(now) && self.has_own_link() {
            self.begin_departure(Some(self.lease_expiry_reason()));
            return;
        }

        // An awaited confirmation must last until this node has quorum again.
        self.fenced
            .retain(|one, at| now < at.after(FENCE_RETENTION_TIME) || self.awaiting_fence.contains_key(one));
        let Some((_, quorate)) = self.ring() else { return };
        if !quorate {
            self.on_no_quorum();
            return;
        }

        if self.stable_since.is_none() {
            self.stable_since = Some(now);
        }
        self.detect_deaths(now);
        if self.is_doubt_new && self.has_established_views() {
            self.restart_waits(now);
        }
        self.remove_links();
        self.retry_links(now);
        if self.has_all_views() {
            self.forget_dead();
            self.link_peers();
            self.link_self(now);
            self.resolve_doubt();
        }

        self.send_view();
        self.send_echo(now);
    }

    fn is_lease_expired(&self, now: Instant) -> bool {
        self.lease.is_some_and(|lease| now >= lease.expiry())
    }

    /// The reason is `Unheard` if a member's missing view kept the lease from being renewed. Otherwise it is
    /// `Silent`, which blames the cluster engine.
    fn lease_expiry_reason(&self) -> Reason {
        let echo_in_flight = self.lease.is_some_and(|lease| lease.next_echo().is_none());
        let engine_silent = echo_in_flight || self.is_surely_not_evicted() || self.ring().is_none();
        if engine_silent { Reason::Silent } else { Reason::Unheard }
    }

    pub(super) fn on_no_quorum(&mut self) {
        if self.has_own_link() {
            self.begin_departure(Some(Reason::NoQuorum));
        } else {
            self.restart_join();
        }
    }

    /// Removes the links of a joining node that has lost track of the others. No local process uses those links,
    /// because this node has not linked itself.
    pub(super) fn restart_join(&mut self) {
        if !self.is_active() {
            return;
        }
        self.stable_since = None;
        self.admission = Admission::Pending;

        // A fenced incarnation stays dead, because a fence of its storage does not keep it from returning.
        self.dead.retain(|incarnation| self.fenced.contains_key(incarnation));
        self.may_have_unknown_members |= !self.links.is_empty();
        for (node, link) in std::mem::take(&mut self.links) {
            if !matches!(link.state, LinkState::Failed(_)) {
                self.actions.push_back(Action::Unlink(node));
            }
        }
    }

    fn detect_deaths(&mut self, now: Instant) {
        let live = self.links.values().filter(|link| link.dead_since.is_none() && !link.left_cleanly);
        // A death that another member has reported also counts, because that member may have noticed it first.
        let dead = live.filter(|link| !self.is_in_group(link) || self.dead.contains(&link.incarnation));

        for incarnation in dead.map(|link| link.incarnation).collect::<Vec<_>>() {
            self.links.entry(incarnation.node).and_modify(|link| link.dead_since = Some(now));
            self.dead.insert(incarnation);
            self.view_dirty = true;
            self.actions.push_back(Action::Note(Note::Died(incarnation.node)));
        }
    }

    /// Starts the [`FencePolicy::Wait`] time anew for each dead incarnation that may have renewed its lease in a ring
    /// that this node has missed. One that is gone from a node in the ring has lost its link, and is not waited for
    /// again, or a node that crashes in a loop would stay linked.
    fn restart_waits(&mut self, now: Instant) {
        self.is_doubt_new = false;
        let members: Vec<_> = self.member_incarnations().map(|(_, incarnation)| incarnation).collect();
        for link in self.links.values_mut() {
            if members.contains(&link.incarnation) || !self.nodes.contains(&link.incarnation.node) {
                link.dead_since = link.dead_since.and(Some(now));
            }
        }
    }

    fn remove_links(&mut self) {
        // The views of members that are up can also prove a fence. If such a view has no link for a dead
        // incarnation, the incarnation counts as fenced. The view's sender may have learned of the fence
        // while this node was partitioned.
        let up_views: Vec<_> =
            if self.has_established_views() { self.views_of_up().cloned().collect() } else { Vec::new() };

        // Measure the `FencePolicy::Wait` time up to the last lease renewal, not up to now. This node may have been
        // partitioned since the renewal, and a partitioned node cannot conclude that other nodes are gone.
        let lease_start = self.lease.filter(|_| !self.is_doubt_new).map(|lease| lease.renewed_at());
        let is_fenced = |incarnation: Incarnation, since: Instant| {
            let waited = match (self.fence, lease_start) {
                (FencePolicy::Wait(time), Some(lease_start)) => lease_start >= since.after(time),
                (FencePolicy::Wait(_), None) | (FencePolicy::Confirm, _) => false,
            };
            waited
                || self.fenced.contains_key(&incarnation)
                || up_views.iter().any(|view| view.link_state(incarnation).is_none())
        };

        let others = self.members.iter().filter(|(member, _)| **member != self.own);
        let views: Vec<_> = others.filter_map(|(_, view)| view.as_ref()).collect();
        // Only another member can have this node fenced. Without one, this node is in the position of any first member.
        let is_own = |one: &Incarnation| one.node == self.own.node && self.fence == FencePolicy::Confirm;
        self.awaiting_fence.retain(|incarnation, since| {
            views.iter().any(|view| view.link_state(*incarnation) == Some(ReportedLink::Unfenced))
                || !is_fenced(*incarnation, *since) && !is_own(incarnation)
        });

        let mut removed = Vec::new();
        for (&node, link) in &self.links {
            let is_gone = link.dead_since.is_some_and(|since| is_fenced(link.incarnation, since));
            if !is_gone && !link.left_cleanly {
                continue;
            }

            if is_gone {
                self.actions.push_back(Action::Note(Note::Fenced(node)));
            }
            if !matches!(link.state, LinkState::Failed(_)) {
                self.actions.push_back(Action::Unlink(node));
            }
            removed.push(node);
        }

        for node in removed {
            self.links.remove(&node);
            self.view_dirty = true;
        }
    }

    fn retry_links(&mut self, now: Instant) {
        // If creating this node's own link failed, leave the retry to `link_self` by forgetting the link. A
        // member may have died in the meantime, so the conditions in `link_self` must be checked again.
        let own = self.links.get(&self.own.node).map(|link| link.state);
        if matches!(own, Some(LinkState::Failed(retry_at)) if now >= retry_at) {
            self.links.remove(&self.own.node);
        }

        // An incarnation that died before its link was created needs no link, because no local consumer knows
        // of it.
        for link in self.links.values_mut().filter(|link| link.dead_since.is_none()) {
            if !matches!(link.state, LinkState::Failed(retry_at) if now >= retry_at) {
                continue;
            }
            if self.fenced.contains_key(&link.incarnation) {
                link.state = LinkState::Failed(now.after(LINK_RETRY_INTERVAL));
            } else {
                link.state = LinkState::Requested;
                self.actions.push_back(Action::Link(link.incarnation));
            }
        }
    }

    /// Forgets the dead incarnations that can no longer reappear in the group. An incarnation is gone for
    /// good if its node is in the ring but the incarnation is not a member.
    fn forget_dead(&mut self) {
        let incarnations: Vec<_> = self.member_incarnations().map(|(_, incarnation)| incarnation).collect();
        let nodes = &self.nodes;
        let links = &self.links;
        self.dead.retain(|incarnation| {
            let linked = links.get(&incarnation.node).is_some_and(|link| link.incarnation == *incarnation);
            linked || !nodes.contains(&incarnation.node) || incarnations.contains(incarnation)
        });
    }

    fn link_peers(&mut self) {
        // Do not link a fenced incarnation. It stays a member until the cluster engine detects its failure.
        let new: Vec<_> = self
            .member_incarnations()
            .filter(|(_, incarnation)| !self.fenced.contains_key(incarnation))
            .filter(|(member, incarnation)| member.node != self.own.node && !self.dead.contains(incarnation))
            .collect();
        for (member, incarnation) in new {
            self.link(incarnation, member.pid);
        }
    }

    /// Creates this node's own link. That happens last, when all other members have linked this node and no
    /// fence is outstanding.
    fn link_self(&mut self, now: Instant) {
        let waits = self.admission != Admission::Granted
            || !self.waits_for().is_empty()
            || self.links.values().any(|link| link.state != LinkState::Created);
        // This node must not link itself if its lease has expired. The check is needed here, because `decide`
        // checks the lease only after this node has its own link.
        let lease_expired = self.is_lease_expired(now);
        if self.phase != Phase::Joining || waits || lease_expired || self.unknown_nodes_may_be_up() {
            return;
        }

        let has_answer = self.are_outsiders_current && !self.outsiders.contains(&self.own.node);
        if self.is_first() && (!has_answer || self.outsiders().next().is_some()) {
            return;
        }

        self.link(self.incarnation, self.own.pid);
    }

    /// Lets this node vouch again once a member that does has linked it, and has no link that this node lacks.
    fn resolve_doubt(&mut self) {
        let vouches =
            |view: &View| self.is_up_in(view) && view.links.iter().all(|(one, _)| self.has_linked(*one));
        if self.is_in_doubt && self.views_of_up().any(vouches) {
            self.is_in_doubt = false;
            self.view_dirty = true;
        }
    }

    /// Whether unknown nodes may still be up. This node gives such nodes the `FencePolicy::Wait` time to give up
    /// the region, and then waits for one more lease renewal. The renewal shows that this node was not
    /// partitioned, so it has not missed any node that joined.
    fn unknown_nodes_may_be_up(&self) -> bool {
        let (FencePolicy::Wait(time), Some(lease), Some(since)) = (self.fence, self.lease, self.stable_since)
        else {
            return false;
        };
        (!self.ring_has_all_nodes || self.may_have_unknown_members)
            && self.views_of_up().next().is_none()
            && lease.renewed_at() < since.after(time)
    }

    /// Requests a link for the incarnation, unless its node already has one, even for an earlier incarnation.
    fn link(&mut self, incarnation: Incarnation, pid: u32) {
        if let Entry::Vacant(entry) = self.links.entry(incarnation.node) {
            let state = LinkState::Requested;
            entry.insert(Link { incarnation, pid, state, dead_since: None, left_cleanly: false });
            self.actions.push_back(Action::Link(incarnation));
        }
    }

    fn send_view(&mut self) {
        let Some((ring, _)) = self.ring() else { return };
        if !self.view_dirty {
            return;
        }

        let link_status = |link: &Link| match (link.dead_since, link.state) {
            (Some(_), _) => ReportedLink::Unfenced,
            (None, _) if self.is_in_doubt && link.incarnation == self.incarnation => ReportedLink::Asked,
            (None, LinkState::Created) => ReportedLink::Up,
            (None, LinkState::Requested | LinkState::Failed(_)) => ReportedLink::Asked,
        };
        // Truncate both lists, because the other members ignore a view with more than `MAX_INCARNATIONS`
        // entries in a list.
        let links = self.links.values().take(MAX_INCARNATIONS);
        let links = links.map(|link| (link.incarnation, link_status(link))).collect();
        let dead = self.dead.iter().copied().take(MAX_INCARNATIONS).collect();
        let view = View { ring, number: self.incarnation.number, fence: self.fence, links, dead };

        self.view_dirty = false;
        self.actions.push_back(Action::Send(Message::View(view)));

        // Members from other rings may have missed a fence confirmation and still be waiting for it.
        if self.view_sent_in != Some(ring) {
            self.view_sent_in = Some(ring);
            let fenced =
                self.fenced.keys().map(|incarnation| Action::Send(Message::Fenced(*incarnation, true)));
            self.actions.extend(fenced);
        }
    }

    fn send_echo(&mut self, now: Instant) {
        if !self.is_surely_not_evicted() {
            return;
        }
        let Some(lease) = &mut self.lease else { return };

        if let Some(echo) = lease.send(now) {
            self.actions.push_back(Action::Send(echo));
        }
    }
}
