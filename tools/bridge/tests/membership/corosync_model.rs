//! A model of Corosync for one process group: rings, membership changes, and totally ordered messages.

use std::collections::{BTreeMap, BTreeSet};

use uo2cb_bridge::membership::{Departure, Incarnation, Input, Member, Ring};

use crate::faults::Fault;
use crate::sim::{Event, MS, Micros, Outgoing, Sim};

/// Added to a node's number to form the member id of a silent process on that node. A silent process joins
/// the group but never sends a message.
const SILENT_MEMBER_OFFSET: u32 = 100;

/// The Corosync instances of all nodes.
pub(crate) struct Corosync {
    pub(crate) nodes: BTreeMap<u32, State>,
    seq: u64,
}

/// The Corosync instance of one node.
pub(crate) struct State {
    pub(crate) running: bool,
    pub(crate) frozen: bool,
    /// The node's side of a network partition.
    pub(crate) side: u8,
    ring: Ring,
    ring_nodes: BTreeSet<u32>,
    /// Whether this instance has been in a ring with all nodes.
    has_seen_all: bool,
    /// The bridge of this node, while it is in the group.
    own: Option<(Member, Incarnation)>,
    silent_member: Option<Member>,
    /// The members that have been reported to this node's bridge.
    reported: BTreeSet<Member>,
    /// The time at which the last queued input reaches the bridge. Later inputs must not overtake it.
    last_delivery: Micros,
}

impl Corosync {
    pub(crate) fn new(count: u32) -> Self {
        let mut engine = Self { nodes: BTreeMap::new(), seq: 0 };
        (1..=count).for_each(|node| engine.start(node));
        engine
    }

    /// Starts Corosync on a node, alone in its ring.
    pub(crate) fn start(&mut self, node: u32) {
        self.seq += 4;
        let ring = Ring { node, seq: self.seq };
        let state = State {
            running: true,
            frozen: false,
            side: self.nodes.get(&node).map_or(0, |before| before.side),
            ring,
            ring_nodes: BTreeSet::from([node]),
            has_seen_all: false,
            own: None,
            silent_member: None,
            reported: BTreeSet::new(),
            last_delivery: 0,
        };
        self.nodes.insert(node, state);
    }

    pub(crate) fn state_mut(&mut self, node: u32) -> &mut State {
        self.nodes.get_mut(&node).unwrap()
    }

    pub(crate) fn runs(&self, node: u32) -> bool {
        let state = &self.nodes[&node];
        state.running && !state.frozen
    }

    /// Whether Corosync is running on this node and no bridge of the node is in the group, so that a new
    /// bridge can join.
    pub(crate) fn is_free(&self, node: u32) -> bool {
        self.runs(node) && self.nodes[&node].own.is_none()
    }

    /// The nodes that could be in a ring with `node`.
    fn reachable(&self, node: u32) -> BTreeSet<u32> {
        let side = self.nodes[&node].side;
        let reached = |other: &u32| self.runs(*other) && self.nodes[other].side == side;
        self.nodes.keys().copied().filter(reached).collect()
    }

    /// Whether this node's ring can currently deliver messages.
    pub(crate) fn can_deliver(&self, node: u32) -> bool {
        let ring_nodes = &self.nodes[&node].ring_nodes;
        let complete = || ring_nodes.iter().all(|other| self.same_ring(*other, node));
        self.runs(node) && self.reachable(node).is_superset(ring_nodes) && complete()
    }

    fn ring_input(&self, ring: Ring, nodes: &BTreeSet<u32>) -> Input {
        let whole = nodes.len() == self.nodes.len();
        Input::Ring { ring, nodes: nodes.iter().copied().collect(), whole }
    }

    fn host(member: Member) -> u32 {
        member.node % SILENT_MEMBER_OFFSET
    }

    pub(crate) fn same_ring(&self, one: u32, other: u32) -> bool {
        self.nodes[&one].ring == self.nodes[&other].ring
    }

    pub(crate) fn is_two_node(&self) -> bool {
        self.nodes.len() == 2
    }

    /// With `two_node`, a node has quorum from the moment at which it has seen its peer (`wait_for_all`).
    pub(crate) fn has_quorum(&self, node: u32) -> bool {
        let state = &self.nodes[&node];
        if self.is_two_node() { state.has_seen_all } else { state.ring_nodes.len() * 2 > self.nodes.len() }
    }
}

impl Sim {
    /// Sends an input to the bridge of a node; it arrives after all earlier ones.
    fn notify(&mut self, node: u32, input: Input) {
        self.deliver(node, |incarnation| Event::Input(incarnation, input));
    }

    fn deliver(&mut self, node: u32, event: impl FnOnce(Incarnation) -> Event) {
        let slow = self.rng.chance(5);
        let delay = self.rng.below(if slow { 100 * MS } else { MS });
        let now = self.now;
        let state = self.engine.state_mut(node);
        state.last_delivery = state.last_delivery.max(now + delay);
        let after = state.last_delivery - now;
        if let Some((_, incarnation)) = state.own {
            self.schedule(after, event(incarnation));
        }
    }

    fn notify_members(&mut self, node: u32, left: Vec<(Member, Departure)>, joined: Vec<(Member, bool)>) {
        if left.is_empty() && joined.is_empty() {
            return;
        }
        let reported = &mut self.engine.state_mut(node).reported;
        reported.retain(|member| !left.iter().any(|(gone, _)| gone == member));
        reported.extend(joined.iter().map(|(member, _)| *member));
        let members = reported.iter().copied().collect();
        self.notify(node, Input::Members { members, left, joined });
    }

    pub(crate) fn join(&mut self, incarnation: Incarnation, member: Member) {
        let state = self.engine.state_mut(incarnation.node);
        state.own = Some((member, incarnation));
        state.last_delivery = self.now;
        let ring = state.ring;
        let ring_nodes = state.ring_nodes.clone();
        // A new member first receives the ring membership. It then receives the quorum state, which Corosync
        // sends over a separate connection.
        self.notify(incarnation.node, self.engine.ring_input(ring, &ring_nodes));
        self.notify(incarnation.node, Input::Quorum(ring, self.engine.has_quorum(incarnation.node)));
        self.schedule(0, Event::Join(incarnation, member));
    }

    /// Announces a new member to its ring.
    pub(crate) fn joined(&mut self, incarnation: Incarnation, member: Member) {
        if self.engine.nodes[&incarnation.node].own.is_none_or(|(_, own)| own != incarnation) {
            return;
        }
        if !self.engine.can_deliver(incarnation.node) {
            return self.schedule(20 * MS, Event::Join(incarnation, member));
        }
        let ring_nodes = self.engine.nodes[&incarnation.node].ring_nodes.clone();
        let known = ring_nodes.iter().flat_map(|node| self.engine.nodes[node].reported.clone());
        let known = known.filter(|known| *known != member).collect();
        self.engine.state_mut(incarnation.node).reported = known;
        for node in ring_nodes {
            if !self.engine.nodes[&node].reported.contains(&member) {
                self.notify_members(node, Vec::new(), vec![(member, false)]);
            }
        }
    }

    /// Announces a member's departure to its ring.
    pub(crate) fn departed(&mut self, incarnation: Incarnation, how: Departure) {
        let state = &self.engine.nodes[&incarnation.node];
        let Some((member, _)) = state.own.filter(|(_, own)| *own == incarnation && state.running) else {
            return;
        };
        if !self.engine.can_deliver(incarnation.node) {
            return self.schedule(20 * MS, Event::Departed(incarnation, how));
        }
        let ring_nodes = state.ring_nodes.clone();
        let state = self.engine.state_mut(incarnation.node);
        (state.own, state.reported) = (None, BTreeSet::new());
        for node in ring_nodes {
            if self.engine.nodes[&node].reported.contains(&member) {
                self.notify_members(node, vec![(member, how)], Vec::new());
            }
        }
    }

    /// Makes a process on `node` join the group, or leave it if `joins` is false. The process never sends a
    /// message.
    pub(crate) fn set_silent_member(&mut self, node: u32, joins: bool) {
        if !self.engine.can_deliver(node) {
            // While the ring cannot deliver messages, a join is dropped and a leave is retried later.
            return if !joins {
                self.schedule(20 * MS, Event::Fault(Fault::SilentMember(node, joins)))
            };
        }
        let silent = Member { node: node + SILENT_MEMBER_OFFSET, pid: 1 };
        let state = self.engine.state_mut(node);
        if state.silent_member.is_some() == joins {
            return;
        }
        state.silent_member = joins.then_some(silent);
        for other in state.ring_nodes.clone() {
            if joins {
                self.notify_members(other, Vec::new(), vec![(silent, false)]);
            } else {
                self.notify_members(other, vec![(silent, Departure::Left)], Vec::new());
            }
        }
    }

    /// Broadcasts a bridge's next message to its ring, as soon as the ring can deliver messages.
    pub(crate) fn send(&mut self, incarnation: Incarnation) {
        let state = &self.engine.nodes[&incarnation.node];
        let Some((member, _)) = state.own.filter(|(_, own)| *own == incarnation) else { return };
        if !self.engine.can_deliver(incarnation.node) {
            return self.schedule(20 * MS, Event::Send(incarnation));
        }
        let ring_nodes = state.ring_nodes.clone();
        let Some(message) = self.bridge(incarnation).and_then(|bridge| bridge.outbox.pop_front()) else {
            return;
        };
        for node in ring_nodes {
            self.deliver(node, |to| match message.clone() {
                Outgoing::Message(message) => Event::Input(to, Input::Message(member, message)),
                Outgoing::Report(report) => Event::Report(to, member, report),
            });
        }
    }

    /// Forms a new ring in each partition whose set of reachable nodes has changed.
    pub(crate) fn form_rings(&mut self) {
        let mut rest: BTreeSet<_> =
            self.engine.nodes.keys().copied().filter(|node| self.engine.runs(*node)).collect();
        while let Some(first) = rest.first().copied() {
            let partition = self.engine.reachable(first);
            rest.retain(|node| !partition.contains(node));
            let same = partition.iter().all(|node| self.engine.same_ring(*node, first));
            if same && self.engine.nodes[&first].ring_nodes == partition {
                continue;
            }
            // Transient rings may form first. The quorum service does not report them.
            while self.rng.chance(40) {
                let split: BTreeSet<_> = partition.iter().copied().filter(|_| self.rng.chance(50)).collect();
                let other: BTreeSet<_> = partition.difference(&split).copied().collect();
                for partition in [split, other] {
                    self.install_ring(&partition, false);
                }
            }
            self.install_ring(&partition, true);
        }
    }

    fn install_ring(&mut self, nodes: &BTreeSet<u32>, is_final: bool) {
        self.engine.seq += 4;
        let Some(first) = nodes.first() else { return };
        let ring = Ring { node: *first, seq: self.engine.seq };
        let has_all_nodes = nodes.len() == self.nodes.len();
        self.log(|| format!("ring {ring:?} of {nodes:?}, final: {is_final}"));

        let before: BTreeMap<_, _> = nodes.iter().map(|node| (*node, self.engine.nodes[node].ring)).collect();
        for node in nodes {
            let state = self.engine.state_mut(*node);
            state.ring = ring;
            state.ring_nodes.clone_from(nodes);
            state.has_seen_all |= has_all_nodes;

            // Do not report a member as leaving or joining if it already shared this node's previous ring.
            let shared_ring = |member: &Member| before.get(&Corosync::host(*member)) == before.get(node);
            let left = state.reported.iter().filter(|member| !shared_ring(member));
            let left: Vec<_> = left.map(|member| (*member, Departure::NodeDown)).collect();
            let all = nodes.iter().map(|node| &self.engine.nodes[node]);
            let all =
                all.flat_map(|state| state.own.map(|(own, _)| own).into_iter().chain(state.silent_member));
            let joined = all.filter(|member| !shared_ring(member)).map(|member| (member, true)).collect();

            self.notify_members(*node, left, Vec::new());
            self.notify_members(*node, Vec::new(), joined);
            self.notify(*node, self.engine.ring_input(ring, nodes));
            if is_final {
                self.notify(*node, Input::Quorum(ring, self.engine.has_quorum(*node)));
            }
        }
    }
}
