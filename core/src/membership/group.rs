//! The membership state machine for one region on one node.

use alloc::collections::btree_map::Entry;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;

use super::lease::Lease;
use super::message::MAX_INCARNATIONS;
use super::{Action, Departure, Fence, Incarnation, Input, Member, Message, Note, Reason, Ring, Seen, View};
use crate::time::Instant;

const LINK_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How long a fence confirmation is kept, in case the cluster engine has not yet detected the node's failure.
const FENCE_RETENTION_TIME: Duration = Duration::from_secs(60);

/// One node's membership in a region's group, from joining to departure. Rejoining requires a new `Group`.
///
/// After each call to [`handle`](Self::handle) or [`handle_timeout`](Self::handle_timeout), drain the actions
/// with [`poll_action`](Self::poll_action) and get the next deadline from
/// [`poll_timeout`](Self::poll_timeout). Calling `handle_timeout` early has no effect. Time must not go
/// backwards.
#[derive(Debug)]
pub struct Group {
    own: Member,
    incarnation: Incarnation,
    fence: Fence,
    phase: Phase,
    /// The group's current ring. It is `None` from the first sign of a ring change until the new ring's id is
    /// known.
    ring: Option<Ring>,
    nodes: BTreeSet<u32>,
    ring_has_all_nodes: bool,
    /// The time at which this node entered a quorate ring or a member last died, whichever is later. `None`
    /// in a ring without quorum.
    stable_since: Option<Instant>,
    /// The last notification from the quorum service: a ring, and whether that ring is quorate.
    quorum: Option<(Ring, bool)>,
    /// Each member with the last [`View`] that it has sent.
    members: BTreeMap<Member, Option<View>>,
    /// The newly started members that have not yet sent a view. Their nodes were already in this ring, so
    /// these members cannot have evicted this node from another ring.
    newcomers: BTreeSet<Member>,
    links: BTreeMap<u32, Link>,
    dead: BTreeSet<Incarnation>,
    /// Fence confirmations, with their arrival times. Each is kept for `FENCE_RETENTION_TIME`.
    fenced: BTreeMap<Incarnation, Instant>,
    /// The dead incarnations whose fence other members are waiting for, each with the time of the first
    /// report. An entry stays until the incarnation is fenced, even if the members that reported it have
    /// left.
    awaiting_fence: BTreeMap<Incarnation, Instant>,
    /// Whether a node may have been up recently although this node has no link for it.
    may_have_unknown_members: bool,
    /// The members that have stayed in the same ring as this node ever since they sent their view. They
    /// cannot have evicted this node.
    never_separated: BTreeSet<Member>,
    last_ring: Option<Ring>,
    /// Nodes that have dropped out of the ring since it was last quorate.
    dropped_nodes: BTreeSet<u32>,
    view_dirty: bool,
    /// The ring in which this node last sent its view.
    view_sent_in: Option<Ring>,
    lease: Option<Lease>,
    actions: VecDeque<Action>,
}

/// The phase of the local node's membership.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Phase {
    /// The node has not linked itself yet.
    Joining,
    /// The node has linked itself.
    Up,
    /// The node's own link is being removed. `Some` means that the node is giving up the region for that
    /// reason. `None` means that it is leaving cleanly.
    Ending(Option<Reason>),
    /// This node is out of the group. The field has the same meaning as in [`Ending`](Self::Ending).
    Ended(Option<Reason>),
}

/// A symlink in the region that declares a node to be up.
#[derive(Debug)]
struct Link {
    incarnation: Incarnation,
    pid: u32,
    state: LinkState,
    /// The time since which the link's node has been considered dead.
    dead_since: Option<Instant>,
    /// Whether the node left cleanly, so that the link can be removed immediately.
    left_cleanly: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum LinkState {
    Requested,
    Created,
    /// Creating the link failed. It is retried at this time.
    Failed(Instant),
}

impl Group {
    /// Starts joining the group as process `own`. `number` identifies this incarnation, and must never have
    /// been used on this node before.
    pub fn new(own: Member, number: u64, fence: Fence, now: Instant) -> Self {
        // Members compare their policies, so use the value that the other members will receive.
        let fence = Fence::from_millis(fence.to_millis());
        let lease = match fence {
            Fence::Confirm => None,
            Fence::Wait(time) => Some(Lease::new(time, now)),
        };
        Self {
            own,
            incarnation: Incarnation { node: own.node, number },
            fence,
            phase: Phase::Joining,
            ring: None,
            nodes: BTreeSet::new(),
            ring_has_all_nodes: false,
            stable_since: None,
            quorum: None,
            members: BTreeMap::new(),
            newcomers: BTreeSet::new(),
            links: BTreeMap::new(),
            dead: BTreeSet::new(),
            fenced: BTreeMap::new(),
            awaiting_fence: BTreeMap::new(),
            may_have_unknown_members: false,
            never_separated: BTreeSet::new(),
            last_ring: None,
            dropped_nodes: BTreeSet::new(),
            view_dirty: false,
            view_sent_in: None,
            lease,
            actions: VecDeque::new(),
        }
    }

    /// Declares that this node is rejoining after it gave up the region. Other nodes may have given up only
    /// moments ago and may still be writing. This node has no record of them, but must still wait for them.
    #[must_use]
    pub fn after_giving_up(mut self) -> Self {
        self.may_have_unknown_members = true;
        self
    }

    /// Processes an input.
    pub fn handle(&mut self, now: Instant, input: Input) {
        match input {
            Input::Members { members, left, joined } => {
                // Ignore the deaths of `newcomers`. These processes never sent a view, so they cannot have
                // been up.
                let mut died = left
                    .iter()
                    .filter(|(gone, how)| *how != Departure::Left && !self.newcomers.contains(gone));
                if died.clone().next().is_some() {
                    self.stable_since = Some(now);
                }
                self.may_have_unknown_members |=
                    died.any(|(gone, _)| self.members.get(gone).is_some_and(Option::is_none));
                self.await_fence_of_self_reported(&left, now);
                self.on_members_changed(members, &left, &joined);
                self.await_fence_of_peer_reported(&left, now);
            }
            Input::Ring { ring, nodes, whole } => {
                let last = self.last_ring.replace(ring);
                let same_ring = self.views().filter(|(member, view)| {
                    Some(view.ring) == last || self.never_separated.contains(member)
                });
                self.never_separated = same_ring.map(|(member, _)| member).collect();
                self.ring = Some(ring);
                self.ring_has_all_nodes = whole;
                self.nodes = nodes.into_iter().collect();
                self.view_dirty = true;
            }
            Input::Quorum(ring, quorate) => self.quorum = Some((ring, quorate)),
            Input::Message(from, message) => self.on_message(now, from, message),
            Input::Fenced(node) => {
                for (incarnation, dead) in self.fence_targets(node) {
                    if self.record_fence(incarnation, dead, now) {
                        self.actions.push_back(Action::Send(Message::Fenced(incarnation, dead)));
                    }
                }
            }
            Input::Linked(incarnation) => self.set_link_state(incarnation, LinkState::Created),
            Input::Refused(incarnation) => {
                self.set_link_state(incarnation, LinkState::Failed(now.after(LINK_RETRY_INTERVAL)))
            }
            Input::Unlinked { used } => {
                if let Phase::Ending(reason) = self.phase {
                    let reason = reason.or(used.then_some(Reason::InUse));
                    self.depart(reason, if reason.is_some() { Departure::Died } else { Departure::Left });
                }
            }
            Input::Leave => self.begin_departure(None),
            Input::GiveUp(reason) => self.begin_departure(Some(reason)),
        }
        self.decide(now);
    }

    /// Runs the timers that are due.
    pub fn handle_timeout(&mut self, now: Instant) {
        self.decide(now);
    }

    /// Returns the next action. Drain all actions after each input or timeout.
    #[must_use]
    pub fn poll_action(&mut self) -> Option<Action> {
        self.actions.pop_front()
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
        let down = left.iter().filter(|(_, how)| *how == Departure::NodeDown);
        self.dropped_nodes.extend(down.map(|(member, _)| member.node));
        for (member, how) in left {
            let link = self.links.get_mut(&member.node).filter(|link| link.pid == member.pid);
            if let (Some(link), Departure::Left) = (link, how) {
                // Treat the departure as clean only if no member, including this node, has already declared
                // the leaving member dead.
                link.left_cleanly |= link.dead_since.is_none() && !self.dead.contains(&link.incarnation);
            }
        }
        let mut views = core::mem::take(&mut self.members);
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
        if let (Some(other), true) = (duplicate, joined.iter().any(|(member, _)| *member == self.own)) {
            self.begin_departure(Some(Reason::Twice(other.pid)));
        }
    }

    fn on_message(&mut self, now: Instant, from: Member, message: Message) {
        match message {
            Message::View(view) => {
                let sender = Incarnation { node: from.node, number: view.number };
                // Ignore the view's `dead` list if an earlier view in the same ring declared the sender dead.
                // This rule picks the survivor of a partition under Corosync's `two_node` option. With that
                // option, both nodes keep quorum and declare each other dead. They receive the views in the
                // same order, so they agree that the first view wins.
                let mut earlier = self.members.values().flatten().filter(|other| other.ring == view.ring);
                // Also ignore the `dead` list if the view is from an earlier ring. The sender will send a new
                // view in the current ring.
                let may_evict =
                    self.ring == Some(view.ring) && !earlier.any(|other| other.dead.contains(&sender));
                if !self.members.contains_key(&from) {
                    return;
                }
                // If the fence policies differ, the member that joined later gives up the region. A sender in
                // `newcomers` joined after this node, and detects the mismatch itself. Any other sender
                // counts as earlier if this node is still joining.
                if view.fence != self.fence && self.phase == Phase::Joining && !self.newcomers.contains(&from)
                {
                    return self.begin_departure(Some(Reason::OtherFence(from.node, view.fence)));
                }
                for incarnation in view.dead.iter().filter(|_| may_evict) {
                    if *incarnation == self.incarnation {
                        return self.begin_departure(Some(Reason::Evicted(from.node)));
                    }
                    if self.dead.len() < MAX_INCARNATIONS {
                        self.dead.insert(*incarnation);
                    }
                }
                // Wait for the fences that other members are waiting for. Skip this node's own view, because
                // `self.links` has the same information and is more recent.
                let own = self.own;
                let unfenced = view.links.iter().filter(|(_, seen)| *seen == Seen::Unfenced && from != own);
                for (incarnation, _) in unfenced {
                    self.await_fence(*incarnation, now);
                }
                // An incarnation that still sends views has not been fenced.
                let fenced = self.fenced.remove(&sender).is_some();
                if !self.dead.contains(&sender) {
                    // The sender is alive and not considered dead, so no fence will come.
                    self.awaiting_fence.remove(&sender);
                    self.actions.extend(fenced.then_some(Action::Note(Note::Alive(from.node))));
                }
                self.members.insert(from, Some(view));
                self.newcomers.remove(&from);
            }
            Message::Fenced(incarnation, dead) => {
                self.record_fence(incarnation, dead, now);
                self.view_dirty |= incarnation == self.incarnation;
            }
            Message::Echo(number) => {
                let renews = self.is_surely_not_evicted();
                let lease = self.lease.as_mut().filter(|_| from == self.own);
                lease.into_iter().for_each(|lease| lease.returned(number, renews));
            }
        }
    }

    /// Records a fence confirmation, and returns whether it applies to `incarnation`. `dead` says whether the
    /// incarnation is already known to be dead.
    ///
    /// A confirmation can arrive before the cluster engine detects the failure. Such an early confirmation is
    /// rejected if the node's previous incarnation was recently fenced. It may be a late duplicate for that
    /// earlier fence.
    fn record_fence(&mut self, incarnation: Incarnation, dead: bool, now: Instant) -> bool {
        let applies = (dead || !self.was_fenced_before(incarnation)) && self.fenced.len() < MAX_INCARNATIONS;
        if applies {
            // Keep the original time, because the confirmation is resent in each new ring.
            self.fenced.entry(incarnation).or_insert(now);
        }
        applies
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

    /// Removes this node's own link and then leaves the group. The removal notifies every local consumer. The
    /// links for other nodes stay, because removing them would declare those nodes dead.
    fn begin_departure(&mut self, reason: Option<Reason>) {
        if matches!(self.phase, Phase::Ending(_) | Phase::Ended(_)) {
            return;
        }
        if let Some(reason) = reason {
            self.actions.push_back(Action::Note(Note::GivenUp(reason)));
        }
        if self.links.remove(&self.own.node).is_some_and(|link| !matches!(link.state, LinkState::Failed(_))) {
            self.phase = Phase::Ending(reason);
            self.actions.push_back(Action::Unlink(self.own.node));
        } else {
            // This node never linked itself, so no local process has used the region.
            self.depart(reason, Departure::Left);
        }
    }

    fn depart(&mut self, reason: Option<Reason>, how: Departure) {
        self.phase = Phase::Ended(reason);
        self.actions.push_back(Action::Depart(how));
    }
}

/// The decision rules, in the order in which they are applied.
impl Group {
    fn decide(&mut self, now: Instant) {
        match self.phase {
            Phase::Joining | Phase::Up => {}
            // A departing node still sends its view, because in a new ring the other members wait for every
            // view.
            Phase::Ending(_) => return self.send_view(),
            Phase::Ended(_) => return,
        }
        if self.lease.is_some_and(|lease| now >= lease.expiry()) && self.links.contains_key(&self.own.node) {
            // The lease has expired, so give up. The reason is `Unheard` if a member's missing view kept the
            // lease from being renewed. Otherwise it is `Silent`, which blames the cluster engine.
            let echo_in_flight = self.lease.is_some_and(|lease| lease.next_echo().is_none());
            let engine_silent = echo_in_flight || self.is_surely_not_evicted() || self.ring().is_none();
            return self.begin_departure(Some(if engine_silent { Reason::Silent } else { Reason::Unheard }));
        }
        self.fenced.retain(|_, at| now < at.after(FENCE_RETENTION_TIME));
        match self.ring() {
            None => return,
            Some((_, false)) => {
                self.stable_since = None;
                if self.links.contains_key(&self.own.node) {
                    return self.begin_departure(Some(Reason::NoQuorum));
                }
                // Without quorum, this node cannot track the other nodes, so remove their links. No local
                // process uses those links, because this node has not linked itself.
                self.dead.clear();
                self.may_have_unknown_members |= !self.links.is_empty();
                for (node, link) in core::mem::take(&mut self.links) {
                    if !matches!(link.state, LinkState::Failed(_)) {
                        self.actions.push_back(Action::Unlink(node));
                    }
                }
                return;
            }
            Some((_, true)) => {}
        }
        self.stable_since.get_or_insert(now);
        self.restart_waits_after_merge(now);
        self.detect_deaths(now);
        self.remove_links();
        self.retry_links(now);
        if self.is_complete() {
            self.forget_dead();
            self.link_others();
            self.link_self(now);
        }
        self.send_view();
        if self.is_surely_not_evicted() {
            let echo = self.lease.as_mut().and_then(|lease| lease.send(now));
            self.actions.extend(echo.map(Action::Send));
        }
    }

    /// The time at which to call [`handle_timeout`](Self::handle_timeout) next. Any call may change it.
    pub fn poll_timeout(&self) -> Option<Instant> {
        if matches!(self.phase, Phase::Ending(_) | Phase::Ended(_)) {
            return None;
        }
        // Without quorum, the only deadline is the expiry of the lease.
        let quorate = self.ring().is_some_and(|(_, quorate)| quorate);
        let echo = self.lease.and_then(|lease| lease.next_echo()).filter(|_| self.is_surely_not_evicted());
        let expiry =
            self.lease.map(|lease| lease.expiry()).filter(|_| self.links.contains_key(&self.own.node));
        let retry = self.links.values().filter(|link| link.dead_since.is_none());
        let retry = retry.filter_map(|link| match link.state {
            LinkState::Failed(retry) if quorate => Some(retry),
            LinkState::Requested | LinkState::Created | LinkState::Failed(_) => None,
        });
        retry.chain(echo).chain(expiry).min()
    }

    /// Whether the ring is quorate and every member has sent its view in it.
    fn is_complete(&self) -> bool {
        self.has_established_views() && self.newcomers.is_empty()
    }

    /// Like `is_complete`, but does not require a view from `newcomers`, because they cannot have evicted
    /// this node.
    fn has_established_views(&self) -> bool {
        self.all_established_current(|_| false)
    }

    /// Whether the ring is quorate and no member can have evicted this node. Every member except the
    /// newcomers must meet one of these conditions:
    ///
    /// - It has sent its view in this ring. An eviction would have shown in that view.
    /// - It has stayed in the same ring as this node since its last view.
    fn is_surely_not_evicted(&self) -> bool {
        self.all_established_current(|member| self.never_separated.contains(member))
    }

    fn all_established_current(&self, is_exempt: impl Fn(&Member) -> bool) -> bool {
        let Some((ring, true)) = self.ring() else { return false };
        let mut established = self.members.iter().filter(|(member, _)| !self.newcomers.contains(member));
        self.members.contains_key(&self.own)
            && established.all(|(member, view)| {
                view.as_ref().is_some_and(|view| view.ring == ring || is_exempt(member))
            })
    }

    fn is_up_in(&self, view: &View) -> bool {
        view.link_state(self.incarnation) == Some(Seen::Up)
    }

    /// Restarts the `Fence::Wait` time of every dead incarnation when dropped nodes return to the ring. The
    /// returning nodes may have been in a separate ring with an incarnation that counts as dead here. That
    /// incarnation may have been up until now, so it needs the full time to give up the region.
    fn restart_waits_after_merge(&mut self, now: Instant) {
        let dropped = core::mem::take(&mut self.dropped_nodes);
        if dropped.iter().any(|node| self.nodes.contains(node)) {
            let linked = self.links.values_mut().filter_map(|link| link.dead_since.as_mut());
            linked.chain(self.awaiting_fence.values_mut()).for_each(|since| *since = now);
        }
    }

    fn detect_deaths(&mut self, now: Instant) {
        for link in self.links.values_mut().filter(|link| link.dead_since.is_none() && !link.left_cleanly) {
            let member = Member { node: link.incarnation.node, pid: link.pid };
            let is_alive = match self.members.get(&member) {
                None => false,
                // The pid may have been reused by a new incarnation, so compare the incarnation number in the
                // member's view.
                Some(view) => view.as_ref().is_none_or(|view| view.number == link.incarnation.number),
            };
            // A death that another member has reported also counts, because that member may have noticed it
            // first.
            if !is_alive || self.dead.contains(&link.incarnation) {
                link.dead_since = Some(now);
                self.dead.insert(link.incarnation);
                self.view_dirty = true;
                self.actions.push_back(Action::Note(Note::Died(link.incarnation.node)));
            }
        }
    }

    fn remove_links(&mut self) {
        // The views of members that are up can also prove a fence. If such a view has no link for a dead
        // incarnation, the incarnation counts as fenced. The view's sender may have learned of the fence
        // while this node was partitioned.
        let up_views: Vec<_> =
            if self.has_established_views() { self.views_of_up().cloned().collect() } else { Vec::new() };
        // Measure the `Fence::Wait` time up to the last lease renewal, not up to now. This node may have been
        // partitioned since the renewal, and a partitioned node cannot conclude that other nodes are gone.
        let lease_start = self.lease.map(|lease| lease.renewed_at());
        let (fence, fenced, actions) = (self.fence, &self.fenced, &mut self.actions);
        let before = self.links.len();
        let is_fenced = |incarnation: Incarnation, since: Instant| {
            let waited = matches!((fence, lease_start), (Fence::Wait(time), Some(lease_start)) if lease_start >= since.after(time));
            waited
                || fenced.contains_key(&incarnation)
                || up_views.iter().any(|view| view.link_state(incarnation).is_none())
        };
        let others = self.members.iter().filter(|(member, _)| **member != self.own);
        let views: Vec<_> = others.filter_map(|(_, view)| view.as_ref()).collect();
        self.awaiting_fence.retain(|incarnation, since| {
            views.iter().any(|view| view.link_state(*incarnation) == Some(Seen::Unfenced))
                || !is_fenced(*incarnation, *since)
        });
        self.links.retain(|node, link| {
            let is_gone = link.dead_since.is_some_and(|since| is_fenced(link.incarnation, since));
            if is_gone {
                actions.push_back(Action::Note(Note::Fenced(*node)));
            }
            if (is_gone || link.left_cleanly) && !matches!(link.state, LinkState::Failed(_)) {
                actions.push_back(Action::Unlink(*node));
            }
            !is_gone && !link.left_cleanly
        });
        self.view_dirty |= self.links.len() < before;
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
        let (nodes, links) = (&self.nodes, &self.links);
        self.dead.retain(|incarnation| {
            let linked = links.get(&incarnation.node).is_some_and(|link| link.incarnation == *incarnation);
            linked || !nodes.contains(&incarnation.node) || incarnations.contains(incarnation)
        });
    }

    fn views(&self) -> impl Iterator<Item = (Member, &View)> {
        self.members.iter().filter_map(|(member, view)| Some((*member, view.as_ref()?)))
    }

    fn member_incarnations(&self) -> impl Iterator<Item = (Member, Incarnation)> {
        self.views().map(|(member, view)| (member, Incarnation { node: member.node, number: view.number }))
    }

    fn views_of_up(&self) -> impl Iterator<Item = &View> {
        // A node that was partitioned may still report itself as up after the others have evicted it.
        let up = self.views().filter(|(member, view)| {
            let incarnation = Incarnation { node: member.node, number: view.number };
            view.link_state(incarnation) == Some(Seen::Up) && !self.dead.contains(&incarnation)
        });
        up.map(|(_, view)| view)
    }

    fn link_others(&mut self) {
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
        let waits =
            !self.waits_for().is_empty() || self.links.values().any(|link| link.state != LinkState::Created);
        // This node must not link itself if its lease has expired. The check is needed here, because `decide`
        // checks the lease only after this node has its own link.
        let lease_expired = self.lease.is_some_and(|lease| now >= lease.expiry());
        if self.phase != Phase::Joining || waits || lease_expired || self.unknown_nodes_may_be_up() {
            return;
        }
        self.link(self.incarnation, self.own.pid);
    }

    /// Whether unknown nodes may still be up. This node gives such nodes the `Fence::Wait` time to give up
    /// the region, and then waits for one more lease renewal. The renewal shows that this node was not
    /// partitioned, so it has not missed any node that joined.
    fn unknown_nodes_may_be_up(&self) -> bool {
        let (Fence::Wait(time), Some(lease), Some(since)) = (self.fence, self.lease, self.stable_since)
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
        let (Some((ring, _)), true) = (self.ring(), self.view_dirty) else { return };
        let link_status = |link: &Link| match (link.dead_since, link.state) {
            (Some(_), _) => Seen::Unfenced,
            (None, LinkState::Created) => Seen::Up,
            (None, LinkState::Requested | LinkState::Failed(_)) => Seen::Asked,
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
        if self.view_sent_in.replace(ring) != Some(ring) {
            let fenced =
                self.fenced.keys().map(|incarnation| Action::Send(Message::Fenced(*incarnation, true)));
            self.actions.extend(fenced);
        }
    }
}

/// Tracks the deaths of members that this node has not linked. This node must wait until those members are
/// fenced before it links itself.
impl Group {
    /// Starts waiting for the fence of dead members that this node never linked. A member counts only if its
    /// last view shows that it had at least begun to link itself. Call this before the views of the dead
    /// members are discarded.
    fn await_fence_of_self_reported(&mut self, left: &[(Member, Departure)], now: Instant) {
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
    fn await_fence_of_peer_reported(&mut self, left: &[(Member, Departure)], now: Instant) {
        let died = |node: u32| left.iter().any(|(gone, how)| gone.node == node && *how == Departure::Died);
        let incarnations =
            self.members.values().flatten().flat_map(|view| &view.links).map(|(incarnation, _)| *incarnation);
        let unlinked: Vec<_> = incarnations
            .filter(|incarnation| died(incarnation.node) && !self.has_linked(*incarnation))
            .collect();
        unlinked.into_iter().for_each(|incarnation| self.await_fence(incarnation, now));
    }

    fn await_fence(&mut self, incarnation: Incarnation, now: Instant) {
        if self.awaiting_fence.len() < MAX_INCARNATIONS {
            self.awaiting_fence.entry(incarnation).or_insert(now);
        }
    }

    fn has_linked(&self, incarnation: Incarnation) -> bool {
        self.links.get(&incarnation.node).is_some_and(|link| link.incarnation == incarnation)
    }
}

impl Group {
    /// The policy for removing a dead node's link.
    pub fn fence(&self) -> Fence {
        self.fence
    }

    /// The phase of the local node's membership.
    pub fn phase(&self) -> Phase {
        self.phase
    }

    /// The current ring and whether it is quorate, or `None` while that is unknown.
    pub fn ring(&self) -> Option<(Ring, bool)> {
        self.quorum.filter(|(ring, _)| Some(*ring) == self.ring)
    }

    /// The end of this node's lease. Unless the lease is renewed, other nodes may evict this node after that
    /// time. Returns `None` with `Fence::Confirm`, which has no lease, or if this node has not linked itself.
    pub fn good_until(&self) -> Option<Instant> {
        let linked = self.links.contains_key(&self.own.node) || matches!(self.phase, Phase::Ending(_));
        self.lease.filter(|_| linked).map(|lease| lease.expiry())
    }

    /// The nodes that have a link, and whether each of them is dead and not fenced.
    pub fn links(&self) -> impl Iterator<Item = (u32, bool)> {
        let created = self.links.iter().filter(|(_, link)| link.state == LinkState::Created);
        created.map(|(node, link)| (*node, link.dead_since.is_some()))
    }

    /// The linked incarnations that are dead and whose fence is not yet confirmed.
    pub fn unfenced(&self) -> impl Iterator<Item = Incarnation> {
        self.links.values().filter(|link| link.dead_since.is_some()).map(|link| link.incarnation)
    }

    /// The nodes that this node is waiting for before it links itself:
    ///
    /// - members whose view does not yet show this node as up;
    /// - nodes that this node or another member considers dead and unfenced;
    /// - fenced nodes that are still in the group, until the cluster engine drops them or they prove to be
    ///   alive.
    pub fn waits_for(&self) -> BTreeSet<u32> {
        let others = self.members.iter().filter(|(member, _)| **member != self.own);
        let not_linked_by = others.filter(|(_, view)| !view.as_ref().is_some_and(|view| self.is_up_in(view)));
        let incarnations = self.member_incarnations().map(|(_, incarnation)| incarnation);
        let fenced = incarnations.filter(|incarnation| self.fenced.contains_key(incarnation));
        let dead = self.unfenced().chain(self.unfenced_elsewhere()).chain(fenced);
        not_linked_by.map(|(member, _)| member.node).chain(dead.map(|incarnation| incarnation.node)).collect()
    }

    /// The incarnations that other members report as dead and unfenced.
    pub fn unfenced_elsewhere(&self) -> impl Iterator<Item = Incarnation> {
        self.awaiting_fence.keys().copied()
    }

    /// The nodes whose link is still being created, or could not be created.
    pub fn unlinked(&self) -> impl Iterator<Item = u32> {
        self.links.iter().filter(|(_, link)| link.state != LinkState::Created).map(|(node, _)| *node)
    }

    /// Whether a fence confirmation for `node` would be accepted. A confirmation is ignored as a duplicate if
    /// the node's current incarnation is not known to be dead and an earlier one was recently fenced.
    pub fn takes_fence_of(&self, node: u32) -> bool {
        let targets = self.fence_targets(node);
        targets.is_empty()
            || targets.iter().any(|(incarnation, dead)| *dead || !self.was_fenced_before(*incarnation))
    }

    /// Whether the node's fence is confirmed but its death has not yet been detected. A node that is in fact
    /// alive clears this state by sending its view.
    pub fn has_fence_of(&self, node: u32) -> bool {
        self.links.get(&node).is_some_and(|link| self.fenced.contains_key(&link.incarnation))
    }

    fn was_fenced_before(&self, incarnation: Incarnation) -> bool {
        self.fenced.keys().any(|other| other.node == incarnation.node && *other != incarnation)
    }

    /// The incarnations to which a fence confirmation for `node` applies, each with whether it is known to be
    /// dead. These are the node's dead incarnations that await a fence. If there are none, the result is the
    /// node's linked incarnation.
    fn fence_targets(&self, node: u32) -> Vec<(Incarnation, bool)> {
        let unfenced = self.unfenced().chain(self.unfenced_elsewhere());
        let unfenced: BTreeSet<_> = unfenced.filter(|incarnation| incarnation.node == node).collect();
        if unfenced.is_empty() {
            return self.links.get(&node).map(|link| (link.incarnation, false)).into_iter().collect();
        }
        unfenced.into_iter().map(|incarnation| (incarnation, true)).collect()
    }
}
