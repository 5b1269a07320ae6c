//! The membership state machine for one region on one node. The [parent module](super) describes the protocol.

mod decisions;
mod fences;
mod inputs;
mod views;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use uo2cb_core::Instant;

use super::lease::Lease;
use super::{Action, Admission, Departure, FencePolicy, Incarnation, Member, Note, Reason, Ring, View};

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
    fence: FencePolicy,
    /// Whether the driver fences the members that this node declares dead.
    fences_peers: bool,
    phase: Phase,
    /// The group's current ring. It is `None` from the first sign of a ring change until the new ring's id is
    /// known.
    ring: Option<Ring>,
    nodes: BTreeSet<u32>,
    ring_has_all_nodes: bool,
    /// The time at which this node entered a quorate ring or a member last died, whichever is later. `None`
    /// in a ring without quorum.
    stable_since: Option<Instant>,
    /// The last [`Input::Quorum`](super::Input::Quorum): a ring, and whether that ring is quorate.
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
    /// Whether this node has stayed up although it may have missed a quorate ring, so that its links may be incomplete.
    is_in_doubt: bool,
    /// Whether that has happened since the last decision with all views.
    is_doubt_new: bool,
    admission: Admission,
    /// The last [`Input::Outsiders`](super::Input::Outsiders).
    outsiders: BTreeSet<u32>,
    /// Whether `outsiders` is newer than the last change of the group or the ring.
    are_outsiders_current: bool,
    /// The nodes whose fence has been confirmed for this region since that change.
    fenced_outsiders: BTreeSet<u32>,
    /// The members that have stayed in the same ring as this node ever since they sent their view. They
    /// cannot have evicted this node.
    never_separated: BTreeSet<Member>,
    last_ring: Option<Ring>,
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
    pub fn new(own: Member, number: u64, fence: FencePolicy, now: Instant) -> Self {
        // Members compare their policies, so use the value that the other members will receive.
        let fence = FencePolicy::from_millis(fence.to_millis());
        let lease = match fence {
            FencePolicy::Confirm => None,
            FencePolicy::Wait(time) => Some(Lease::new(time, now)),
        };

        Self {
            own,
            incarnation: Incarnation { node: own.node, number },
            fence,
            fences_peers: false,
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
            is_in_doubt: false,
            is_doubt_new: false,
            admission: Admission::Pending,
            outsiders: BTreeSet::new(),
            are_outsiders_current: false,
            fenced_outsiders: BTreeSet::new(),
            never_separated: BTreeSet::new(),
            last_ring: None,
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

    /// Declares that the driver fences each member that this node declares dead. If such a member has also evicted this
    /// node, the fence decides which of the two survives. Otherwise one node could give up the region while its fence
    /// of the other is still in progress, and neither would survive. Has no effect with [`FencePolicy::Wait`].
    #[must_use]
    pub fn with_peer_fencing(mut self) -> Self {
        self.fences_peers = self.fence == FencePolicy::Confirm;
        self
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

    /// The time at which to call [`handle_timeout`](Self::handle_timeout) next. Any call may change it.
    pub fn poll_timeout(&self) -> Option<Instant> {
        if !self.is_active() {
            return None;
        }

        // Without quorum, the only deadline is the expiry of the lease.
        let quorate = self.ring().is_some_and(|(_, quorate)| quorate);
        let echo = match self.lease {
            Some(lease) if self.is_surely_not_evicted() => lease.next_echo(),
            _ => None,
        };
        let expiry = match self.lease {
            Some(lease) if self.has_own_link() => Some(lease.expiry()),
            _ => None,
        };

        let retry = self.links.values().filter(|link| link.dead_since.is_none());
        let retry = retry.filter_map(|link| match link.state {
            LinkState::Failed(retry) if quorate => Some(retry),
            LinkState::Requested | LinkState::Created | LinkState::Failed(_) => None,
        });
        retry.chain(echo).chain(expiry).min()
    }

    /// Removes this node's own link and then leaves the group. The removal notifies every local consumer. The
    /// links for other nodes stay, because removing them would declare those nodes dead.
    fn begin_departure(&mut self, reason: Option<Reason>) {
        if !self.is_active() {
            return;
        }

        if let Some(reason) = reason {
            self.actions.push_back(Action::Note(Note::GivenUp(reason)));
        }

        let own_link = self.links.remove(&self.own.node);
        if own_link.is_some_and(|link| !matches!(link.state, LinkState::Failed(_))) {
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

impl Group {
    /// The local node's incarnation.
    pub fn incarnation(&self) -> Incarnation {
        self.incarnation
    }

    /// The policy for removing a dead node's link.
    pub fn fence(&self) -> FencePolicy {
        self.fence
    }

    /// Whether the driver [fences the dead members](Self::with_peer_fencing).
    pub fn fences_peers(&self) -> bool {
        self.fences_peers
    }

    /// The phase of the local node's membership.
    pub fn phase(&self) -> Phase {
        self.phase
    }

    /// Whether this node is neither leaving nor out of the group.
    pub(crate) fn is_active(&self) -> bool {
        matches!(self.phase, Phase::Joining | Phase::Up)
    }

    /// The other bridges' last answer to this node's join. `None` once this node has begun to link itself, or to leave.
    pub(crate) fn admission(&self) -> Option<Admission> {
        (self.phase == Phase::Joining && !self.has_own_link()).then_some(self.admission)
    }

    fn has_own_link(&self) -> bool {
        self.links.contains_key(&self.own.node)
    }

    /// The current ring and whether it is quorate, or `None` while that is unknown.
    pub fn ring(&self) -> Option<(Ring, bool)> {
        self.quorum.filter(|(ring, _)| Some(*ring) == self.ring)
    }

    /// The end of this node's lease. Unless the lease is renewed, other nodes may evict this node after that
    /// time. Returns `None` with `FencePolicy::Confirm`, which has no lease, or if this node has not linked itself.
    pub fn good_until(&self) -> Option<Instant> {
        let linked = self.has_own_link() || matches!(self.phase, Phase::Ending(_));
        if !linked {
            return None;
        }
        self.lease.map(|lease| lease.expiry())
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

    /// Returns `None` unless this node would be the region's first member, and needs the [`Roster`](super::Roster) for
    /// that. Otherwise returns the roster's last answer, if it is still valid.
    pub(crate) fn first_join(&self) -> Option<Option<&BTreeSet<u32>>> {
        (self.is_first() && self.members.contains_key(&self.own))
            .then_some(self.are_outsiders_current.then_some(&self.outsiders))
    }

    fn is_first(&self) -> bool {
        self.fence == FencePolicy::Confirm
            && self.phase == Phase::Joining
            && self.views_of_up().next().is_none()
    }

    /// The nodes outside the group that keep this node from becoming the region's first member.
    pub fn outsiders(&self) -> impl Iterator<Item = u32> {
        let is_first = self.is_first();
        let is_member = |node: &u32| self.members.keys().any(|member| member.node == *node);
        let unfenced = self.outsiders.difference(&self.fenced_outsiders).copied();
        unfenced.filter(move |node| is_first && !is_member(node))
    }

    /// The incarnations that other members report as dead and unfenced.
    pub fn unfenced_elsewhere(&self) -> impl Iterator<Item = Incarnation> {
        self.awaiting_fence.keys().copied()
    }

    /// The nodes whose link is still being created, or could not be created.
    pub fn unlinked(&self) -> impl Iterator<Item = u32> {
        self.links.iter().filter(|(_, link)| link.state != LinkState::Created).map(|(node, _)| *node)
    }
}
