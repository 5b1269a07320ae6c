//! Updates a group's state from its inputs: membership changes, messages and the results of link requests.

use uo2cb_core::Instant;

use super::{Group, LINK_RETRY_INTERVAL, LinkState, Phase};
use crate::membership::message::MAX_INCARNATIONS;
use crate::membership::{
    Action, Admission, Departure, Incarnation, Input, Member, Message, Note, Reason, ReportedLink, Ring, View,
};

impl Group {
    /// Processes an input.
    pub fn handle(&mut self, now: Instant, input: Input) {
        if matches!(input, Input::Members { .. } | Input::Ring { .. }) {
            self.are_outsiders_current = false;
            self.fenced_outsiders.clear();
        }

        match input {
            Input::Members { members, left, joined } => {
                self.record_deaths(&left, now);
                self.await_fence_of_self_reported(&left, now);
                self.on_members_changed(members, &left, &joined);
                self.await_fence_of_peer_reported(&left, now);
            }
            Input::Ring { ring, nodes, whole } => {
                self.on_ring(ring, nodes);
                self.ring_has_all_nodes = whole;
            }
            Input::MissedRing => {
                self.quorum = None;
                self.on_missed_ring();
            }
            Input::LostQuorum => {
                self.quorum = None;
                self.on_no_quorum();
            }
            Input::SeenFailing(incarnation, by) => {
                self.on_testimony(incarnation, by, Reason::SeenFailing(by))
            }
            Input::SeenFenced(incarnation, by) => self.on_testimony(incarnation, by, Reason::SeenFenced(by)),
            Input::Admission(admission) => self.admission = admission,
            Input::Quorum(ring, quorate) => self.quorum = Some((ring, quorate)),
            Input::Message(from, message) => self.on_message(now, from, message),
            Input::Outsiders(nodes) => (self.outsiders, self.are_outsiders_current) = (nodes, true),
            Input::Fenced(node) => {
                self.fenced_outsiders.extend(self.outsiders.get(&node));
                for (incarnation, dead) in self.fence_targets(node) {
                    let applies = self.record_fence(incarnation, dead, now);
                    if applies {
                        self.actions.push_back(Action::Send(Message::Fenced(incarnation, dead)));
                    }
                }
            }
            Input::Ended(incarnation) | Input::FenceRecorded(incarnation) => {
                if self.record_fence(incarnation, true, now) {
                    if matches!(input, Input::Ended(_)) {
                        self.actions.push_back(Action::Note(Note::Ended(incarnation.node)));
                    }
                    self.actions.push_back(Action::Send(Message::Fenced(incarnation, true)));
                }
            }
            Input::Linked(incarnation) => self.set_link_state(incarnation, LinkState::Created),
            Input::Refused(incarnation) => {
                self.set_link_state(incarnation, LinkState::Failed(now.after(LINK_RETRY_INTERVAL)));
            }
            Input::Unlinked { used } => {
                if let Phase::Ending(reason) = self.phase {
                    let reason = if reason.is_none() && used { Some(Reason::InUse) } else { reason };
                    self.depart(reason, if reason.is_some() { Departure::Died } else { Departure::Left });
                }
            }
            Input::Leave => self.begin_departure(None),
            Input::GiveUp(reason) => self.begin_departure(Some(reason)),
        }

        self.decide(now);
    }

    fn on_missed_ring(&mut self) {
        if self.has_own_link() {
            self.is_in_doubt = true;
            self.is_doubt_new = true;
            self.view_dirty = true;
        } else {
            self.restart_join();
        }
    }

    /// Handles a statement of the bridge on `by` that `incarnation` is over. An evicted join is repeated.
    fn on_testimony(&mut self, incarnation: Incarnation, by: u32, reason: Reason) {
        if incarnation == self.incarnation {
            self.begin_departure(Some(if self.has_own_link() { reason } else { Reason::Evicted(by) }));
        }
    }

    /// Records that members have died. Call this before their views are discarded.
    fn record_deaths(&mut self, left: &[(Member, Departure)], now: Instant) {
        for (member, how) in left {
            // Ignore the deaths of `newcomers`. These processes never sent a view, so they cannot have been up.
            if *how == Departure::Left || self.newcomers.contains(member) {
                continue;
            }

            self.stable_since = Some(now);
            let sent_no_view = self.members.get(member).is_some_and(Option::is_none);
            self.may_have_unknown_members |= sent_no_view;
        }
    }

    fn on_members_changed(
        &mut self,
        members: Vec<Member>,
        left: &[(Member, Departure)],
        joined: &[(Member, bool)],
    ) {
        // The ring changes when a node joins it or drops out of it. The new ring's id is not yet known.
        if left.iter().any(|(_, how)| *how == Departure::NodeDown) || joined.iter().any(|(_, merged)| *merged)
        {
            self.ring = None;
        }

        for (member, how) in left {
            let link = self.links.get_mut(&member.node).filter(|link| link.pid == member.pid);
            if let (Some(link), Departure::Left) = (link, how) {
                // Treat the departure as clean only if no member, including this node, has already declared
                // the leaving member dead.
                link.left_cleanly |= link.dead_since.is_none() && !self.dead.contains(&link.incarnation);
            }
        }

        let mut views = std::mem::take(&mut self.members);
        // Discard the view of every member that left, even if the same change shows it joining again.
        views.retain(|member, _| !left.iter().any(|(gone, _)| gone == member));
        self.never_separated.retain(|member| views.contains_key(member));
        self.members = members.into_iter().map(|member| (member, views.remove(&member).flatten())).collect();
        self.view_dirty |= !joined.is_empty();

        self.newcomers.extend(joined.iter().filter(|(_, merged)| !merged).map(|(member, _)| *member));
        self.newcomers.retain(|member| {
            let gone = left.iter().any(|(gone, _)| gone == member) || joined.contains(&(*member, true));
            *member != self.own && !gone
        });

        let duplicate =
            self.members.keys().find(|member| member.node == self.own.node && **member != self.own);
        if let Some(other) = duplicate {
            if joined.iter().any(|(member, _)| *member == self.own) {
                self.begin_departure(Some(Reason::Twice(other.pid)));
            }
        }
    }

    fn on_ring(&mut self, ring: Ring, nodes: Vec<u32>) {
        // Until its own join is delivered, this node does not see which members drop out of the ring.
        if !self.members.contains_key(&self.own) {
            self.stable_since = None;
        }

        let last = self.last_ring.replace(ring);
        let same_ring = self
            .views()
            .filter(|(member, view)| Some(view.ring) == last || self.never_separated.contains(member));
        self.never_separated = same_ring.map(|(member, _)| member).collect();

        self.ring = Some(ring);
        self.admission = Admission::Pending;
        self.nodes = nodes.into_iter().collect();
        self.view_dirty = true;
    }

    fn on_message(&mut self, now: Instant, from: Member, message: Message) {
        match message {
            Message::View(view) => self.on_view(now, from, view),
            Message::Fenced(incarnation, dead) => {
                self.record_fence(incarnation, dead, now);
                if incarnation == self.incarnation {
                    self.on_own_fence(from);
                }
            }
            Message::Echo(number) => {
                let renews = self.is_surely_not_evicted();
                if from == self.own {
                    if let Some(lease) = &mut self.lease {
                        lease.returned(number, renews);
                    }
                }
            }
        }
    }

    /// Handles a confirmation from `from` that this node has been fenced. A node keeps running after a fence of its
    /// storage.
    fn on_own_fence(&mut self, from: Member) {
        let has_evicted =
            |(member, view): (Member, &View)| member == from && view.dead.contains(&self.incarnation);
        if self.fences_peers && self.views().any(has_evicted) {
            self.begin_departure(Some(Reason::Evicted(from.node)));
        }

        // A new view refutes a confirmation for a node that is not considered dead.
        self.view_dirty = true;
    }

    fn on_view(&mut self, now: Instant, from: Member, view: View) {
        if !self.members.contains_key(&from) {
            return;
        }
        let sender = Incarnation { node: from.node, number: view.number };

        // If the fence policies differ, the member that joined later gives up the region. A sender in
        // `newcomers` joined after this node, and detects the mismatch itself. Any other sender counts as
        // earlier if this node is still joining.
        if view.fence != self.fence && self.phase == Phase::Joining && !self.newcomers.contains(&from) {
            self.begin_departure(Some(Reason::OtherFence(from.node, view.fence)));
            return;
        }

        if self.may_evict(sender, &view) {
            for incarnation in &view.dead {
                if *incarnation == self.incarnation {
                    self.begin_departure(Some(Reason::Evicted(from.node)));
                    return;
                }
                if self.dead.len() < MAX_INCARNATIONS {
                    self.dead.insert(*incarnation);
                }
            }
        }

        // Wait for the fences that other members are waiting for. Skip this node's own view, because
        // `self.links` has the same information and is more recent.
        if from != self.own {
            for (incarnation, state) in &view.links {
                if *state == ReportedLink::Unfenced {
                    self.await_fence(*incarnation, now);
                }
            }
        }

        // An incarnation that still sends views has not been fenced.
        let was_fenced = self.fenced.remove(&sender).is_some();
        if !self.dead.contains(&sender) {
            // The sender is alive and not considered dead, so no fence will come.
            self.awaiting_fence.remove(&sender);
            if was_fenced && from != self.own {
                self.actions.push_back(Action::Note(Note::Alive(from.node)));
            }
        }

        self.members.insert(from, Some(view));
        self.newcomers.remove(&from);
    }

    /// Whether the `dead` list counts in a view from `sender`.
    fn may_evict(&self, sender: Incarnation, view: &View) -> bool {
        // Ignore a view from an earlier ring. The sender will send a new view in the current ring.
        let ring = view.ring;
        if self.ring != Some(ring) {
            return false;
        }

        // This node's fence of a dead sender may still succeed, so only a completed fence of this node counts.
        if self.fences_peers {
            return !self.dead.contains(&sender) || self.is_fenced_in(sender, view);
        }

        // Ignore the list if an earlier view in the same ring declared the sender dead. This rule picks the
        // survivor of a partition under Corosync's `two_node` option. With that option, both nodes keep quorum
        // and declare each other dead. They receive the views in the same order, so they agree that the first
        // view wins.
        !self.views().any(|(_, earlier)| earlier.ring == ring && earlier.dead.contains(&sender))
    }

    fn set_link_state(&mut self, incarnation: Incarnation, state: LinkState) {
        let link = self.links.get_mut(&incarnation.node).filter(|link| link.incarnation == incarnation);
        let Some(link) = link else { return };

        link.state = state;
        self.view_dirty |= state == LinkState::Created;

        if incarnation.node == self.own.node && state == LinkState::Created && self.phase == Phase::Joining {
            self.phase = Phase::Up;
        }
    }
}
