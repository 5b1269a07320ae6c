//! A model of Corosync for a bridge's process groups: rings, quorum, membership changes, and totally ordered messages.

use std::collections::{BTreeMap, BTreeSet};

use uo2cb_bridge::membership::{Departure, Incarnation, Input, Member, QuorumReport, Ring};

use crate::faults::Fault;
use crate::sim::{Event, MS, Micros, REGIONS, Region, SEC, Sim};
use crate::votes::{QuorumOption, Votes};

/// Added to a node's number to form the member id of a silent process on that node. A silent process joins
/// the group but never sends a message.
const SILENT_MEMBER_OFFSET: u32 = 100;
const LAST_MAN_STANDING_WINDOW: Micros = 4 * SEC;
const CHANNELS: [Channel; 3] = [Channel::Bridges, Channel::Region(REGIONS[0]), Channel::Region(REGIONS[1])];

/// The Corosync instances of all nodes.
pub(crate) struct Corosync {
    pub(crate) nodes: BTreeMap<u32, State>,
    pub(crate) votes: Votes,
    seq: u64,
}

/// A process group. A bridge has a connection for each, and their events can overtake each other.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Channel {
    Bridges,
    Region(Region),
}

#[derive(Default)]
struct Connection {
    /// This node's process, while it is in the group.
    own: Option<(Member, Incarnation)>,
    silent_member: Option<Member>,
    /// The members that have been reported to that process.
    reported: BTreeSet<Member>,
    /// The time at which the last queued input arrives. Later inputs must not overtake it.
    last_delivery: Micros,
}

/// The Corosync instance of one node.
pub(crate) struct State {
    pub(crate) running: bool,
    pub(crate) frozen: bool,
    /// The node's side of a network partition.
    pub(crate) side: u8,
    pub(crate) ring: Ring,
    pub(crate) ring_nodes: BTreeSet<u32>,
    /// Whether `wait_for_all` is over.
    has_seen_all: bool,
    expected_votes: u32,
    /// Whether an administrator has granted quorum to this ring.
    is_forced: bool,
    is_quorate: bool,
    /// Whether the quorum device has dropped this node during a freeze, and the node has not connected again.
    pub(crate) has_lost_device: bool,
    /// The nodes that have been in this ring ever since the last report of a quorate ring.
    companions: BTreeSet<u32>,
    /// The nodes that have entered the ring since the last report of the quorum service.
    arrived: BTreeSet<u32>,
    last_quorum_report: Micros,
    connections: BTreeMap<Channel, Connection>,
}

impl Corosync {
    pub(crate) fn new(count: u32, votes: Votes) -> Self {
        let mut engine = Self { nodes: BTreeMap::new(), votes, seq: 0 };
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
            expected_votes: self.votes.expected(),
            is_forced: false,
            is_quorate: false,
            has_lost_device: false,
            companions: BTreeSet::new(),
            arrived: BTreeSet::new(),
            last_quorum_report: 0,
            connections: CHANNELS.map(|channel| (channel, Connection::default())).into(),
        };
        self.nodes.insert(node, state);
        self.state_mut(node).is_quorate = self.count_votes(node);
    }

    pub(crate) fn state_mut(&mut self, node: u32) -> &mut State {
        self.nodes.get_mut(&node).unwrap()
    }

    pub(crate) fn runs(&self, node: u32) -> bool {
        let state = &self.nodes[&node];
        state.running && !state.frozen
    }

    fn connection(&self, node: u32, channel: Channel) -> &Connection {
        &self.nodes[&node].connections[&channel]
    }

    fn connection_mut(&mut self, node: u32, channel: Channel) -> &mut Connection {
        self.state_mut(node).connections.get_mut(&channel).unwrap()
    }

    /// The group in which `id` is, and its member there.
    fn find(&self, id: Incarnation) -> Option<(Channel, Member)> {
        CHANNELS.into_iter().find_map(|channel| {
            let (member, _) = self.connection(id.node, channel).own.filter(|(_, own)| *own == id)?;
            Some((channel, member))
        })
    }

    /// Whether Corosync is running on this node and no process of the node is in the group, so that a new one can join.
    pub(crate) fn is_free(&self, node: u32, channel: Channel) -> bool {
        self.runs(node) && self.connection(node, channel).own.is_none()
    }

    /// Whether Corosync has delivered the join of this node's bridge.
    fn has_bridge_joined(&self, node: u32) -> bool {
        self.connection(node, Channel::Bridges).reported.iter().any(|member| member.node == node)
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

    pub(crate) fn has_quorum(&self, node: u32) -> bool {
        self.nodes[&node].is_quorate
    }

    /// Whether the current ring of `node` would get quorum now.
    fn count_votes(&self, node: u32) -> bool {
        let state = &self.nodes[&node];
        let is_waiting = self.votes.waits_for_all() && !state.has_seen_all;
        state.is_forced || !is_waiting && self.is_quorum(&state.ring_nodes, state.expected_votes)
    }

    fn is_quorum(&self, nodes: &BTreeSet<u32>, expected_votes: u32) -> bool {
        let partitions = self.nodes.keys().filter(|node| self.runs(**node)).map(|node| self.reachable(*node));
        let largest = partitions.max_by_key(|nodes| (nodes.len(), std::cmp::Reverse(nodes.first().copied())));
        let is_connected = nodes.iter().any(|node| !self.nodes[node].has_lost_device);
        self.votes.is_quorum(nodes, expected_votes, is_connected && largest.as_ref() == Some(nodes))
    }

    /// Whether `node` runs, and the nodes that it can reach are the only quorum.
    pub(crate) fn is_in_majority(&self, node: u32) -> bool {
        let nodes = self.reachable(node);
        let is_tie = self.votes.option == QuorumOption::TwoNode && nodes.len() == 1;
        self.runs(node) && !is_tie && self.is_quorum(&nodes, self.votes.expected())
    }
}

impl Sim {
    /// Sends an input to the process of a node; it arrives after all earlier ones.
    fn notify(&mut self, node: u32, channel: Channel, input: Input) {
        self.deliver(node, channel, |id| Event::Input(id, input));
    }

    fn arrival_time(&mut self, previous: Micros) -> Micros {
        let slow = self.rng.chance(5);
        previous.max(self.now + self.rng.below(if slow { 100 * MS } else { MS }))
    }

    fn deliver(&mut self, node: u32, channel: Channel, event: impl FnOnce(Incarnation) -> Event) {
        let time = self.arrival_time(self.engine.connection(node, channel).last_delivery);
        let connection = self.engine.connection_mut(node, channel);
        connection.last_delivery = time;
        if let Some((_, id)) = connection.own {
            self.schedule(time - self.now, event(id));
        }
    }

    /// The quorum service has a connection of its own.
    fn report_quorum(&mut self, node: u32) {
        let time = self.arrival_time(self.engine.nodes[&node].last_quorum_report);
        let quorate = self.engine.has_quorum(node);
        let state = self.engine.state_mut(node);
        state.last_quorum_report = time;
        let report = QuorumReport {
            ring: state.ring,
            is_quorate: quorate,
            nodes: state.ring_nodes.iter().copied().collect(),
            arrived: std::mem::take(&mut state.arrived).into_iter().collect(),
        };
        if let Some((_, id)) = self.engine.connection(node, Channel::Bridges).own {
            self.schedule(time - self.now, Event::Quorum(id, report));
        }

        let state = self.engine.state_mut(node);
        let has_stayed = state.companions.is_superset(&state.ring_nodes);
        state.companions = if quorate { state.ring_nodes.clone() } else { BTreeSet::new() };
        if self.engine.has_bridge_joined(node) {
            self.observe_quorum(node);
        }
        self.observe_failures(node, has_stayed);
    }

    /// Counts the votes in the ring of `node` again, and reports a change.
    fn recount_votes(&mut self, node: u32) {
        let is_quorate = self.engine.count_votes(node);
        if std::mem::replace(&mut self.engine.state_mut(node).is_quorate, is_quorate) != is_quorate {
            self.last_change = self.now;
            self.report_quorum(node);
        }
    }

    pub(crate) fn lower_expected_votes(&mut self, node: u32, seq: u64) {
        let state = &self.engine.nodes[&node];
        if state.ring.seq == seq && state.is_quorate && self.engine.can_deliver(node) {
            let votes = self.engine.votes.sum(&state.ring_nodes);
            self.engine.state_mut(node).expected_votes = votes;
        }
    }

    /// Grants quorum to the ring of `node` without forming a new one, as `corosync-quorumtool -e` does.
    pub(crate) fn force_quorum(&mut self, node: u32) {
        for node in self.engine.nodes[&node].ring_nodes.clone() {
            let state = self.engine.state_mut(node);
            (state.is_forced, state.has_seen_all) = (true, true);
            self.recount_votes(node);
        }
    }

    fn notify_members(
        &mut self,
        node: u32,
        channel: Channel,
        left: Vec<(Member, Departure)>,
        joined: Vec<(Member, bool)>,
    ) {
        if left.is_empty() && joined.is_empty() {
            return;
        }
        let reported = &mut self.engine.connection_mut(node, channel).reported;
        reported.retain(|member| !left.iter().any(|(gone, _)| gone == member));
        reported.extend(joined.iter().map(|(member, _)| *member));
        let members = reported.iter().copied().collect();
        if channel == Channel::Bridges {
            self.observe_bridges(node, &left, &joined);
        }
        self.notify(node, channel, Input::Members { members, left, joined });
    }

    pub(crate) fn join(&mut self, channel: Channel, id: Incarnation, member: Member) {
        let connection = self.engine.connection_mut(id.node, channel);
        connection.own = Some((member, id));
        connection.last_delivery = self.now;
        let state = &self.engine.nodes[&id.node];
        self.notify(id.node, channel, self.engine.ring_input(state.ring, &state.ring_nodes));
        if channel == Channel::Bridges {
            self.report_quorum(id.node);
        }
        self.schedule(0, Event::Join(id));
    }

    /// Announces a new member to its ring.
    pub(crate) fn joined(&mut self, id: Incarnation) {
        let Some((channel, member)) = self.engine.find(id) else { return };
        if !self.engine.can_deliver(id.node) {
            return self.schedule(20 * MS, Event::Join(id));
        }
        let ring_nodes = self.engine.nodes[&id.node].ring_nodes.clone();
        let known =
            ring_nodes.iter().flat_map(|node| self.engine.connection(*node, channel).reported.clone());
        let known = known.filter(|known| *known != member).collect();
        self.engine.connection_mut(id.node, channel).reported = known;
        for node in ring_nodes {
            if !self.engine.connection(node, channel).reported.contains(&member) {
                self.notify_members(node, channel, Vec::new(), vec![(member, false)]);
            }
        }
        if channel == Channel::Bridges {
            self.observe_quorum(id.node);
        }
    }

    /// Announces a member's departure to its ring.
    pub(crate) fn departed(&mut self, id: Incarnation, how: Departure) {
        let state = &self.engine.nodes[&id.node];
        let Some((channel, member)) = self.engine.find(id).filter(|_| state.running) else { return };
        if !self.engine.can_deliver(id.node) {
            return self.schedule(20 * MS, Event::Departed(id, how));
        }
        let ring_nodes = state.ring_nodes.clone();
        let connection = self.engine.connection_mut(id.node, channel);
        (connection.own, connection.reported) = (None, BTreeSet::new());
        for node in ring_nodes {
            if self.engine.connection(node, channel).reported.contains(&member) {
                self.notify_members(node, channel, vec![(member, how)], Vec::new());
            }
        }
    }

    /// Makes a process on `node` join the first region's group, or leave it if `joins` is false. The process never
    /// sends a message.
    pub(crate) fn set_silent_member(&mut self, node: u32, joins: bool) {
        if !self.engine.can_deliver(node) {
            // While the ring cannot deliver messages, a join is dropped and a leave is retried later.
            return if !joins {
                self.schedule(20 * MS, Event::Fault(Fault::SilentMember(node, joins)))
            };
        }
        let channel = Channel::Region(REGIONS[0]);
        let silent = Member { node: node + SILENT_MEMBER_OFFSET, pid: 1 };
        let connection = self.engine.connection_mut(node, channel);
        if connection.silent_member.is_some() == joins {
            return;
        }
        connection.silent_member = joins.then_some(silent);
        for other in self.engine.nodes[&node].ring_nodes.clone() {
            if joins {
                self.notify_members(other, channel, Vec::new(), vec![(silent, false)]);
            } else {
                self.notify_members(other, channel, vec![(silent, Departure::Left)], Vec::new());
            }
        }
    }

    /// Broadcasts a process's next message to its ring, as soon as the ring can deliver messages.
    pub(crate) fn send(&mut self, id: Incarnation) {
        let Some((channel, member)) = self.engine.find(id) else { return };
        if !self.engine.can_deliver(id.node) {
            return self.schedule(20 * MS, Event::Send(id));
        }

        let ring_nodes = self.engine.nodes[&id.node].ring_nodes.clone();
        if let Some(message) = self.membership(id).and_then(|membership| membership.outbox.pop_front()) {
            for node in ring_nodes {
                self.notify(node, channel, Input::Message(member, message.clone()));
            }
        } else if let Some(report) = self.bridge(id).and_then(|bridge| bridge.outbox.pop_front()) {
            for node in ring_nodes {
                self.deliver(node, channel, |to| Event::Report(to, member, report.clone()));
            }
        }
    }

    /// Forms a new ring in each partition whose set of reachable nodes has changed.
    pub(crate) fn form_rings(&mut self) {
        self.engine.nodes.values_mut().for_each(|state| state.has_lost_device |= state.frozen);

        let mut rest: BTreeSet<_> =
            self.engine.nodes.keys().copied().filter(|node| self.engine.runs(*node)).collect();
        while let Some(first) = rest.first().copied() {
            let partition = self.engine.reachable(first);
            rest.retain(|node| !partition.contains(node));
            let same = partition.iter().all(|node| self.engine.same_ring(*node, first));
            if same && self.engine.nodes[&first].ring_nodes == partition {
                // The quorum device may have changed its mind.
                partition.iter().for_each(|node| self.recount_votes(*node));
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
        let states = || nodes.iter().map(|node| &self.engine.nodes[node]);
        let has_seen_all = nodes.len() == self.nodes.len() || states().any(|state| state.has_seen_all);
        let expected_votes =
            states().map(|state| state.expected_votes).fold(self.engine.votes.sum(nodes), u32::max);
        self.log(|| format!("ring {ring:?} of {nodes:?}, final: {is_final}"));

        let before: BTreeMap<_, _> = nodes.iter().map(|node| (*node, self.engine.nodes[node].ring)).collect();
        for node in nodes {
            let has_stayed = |other: &u32| before.get(other) == before.get(node);
            let state = self.engine.state_mut(*node);
            state.ring = ring;
            state.ring_nodes.clone_from(nodes);
            state.has_seen_all = has_seen_all;
            state.expected_votes = expected_votes;
            state.companions.retain(has_stayed);
            state.is_forced = false;
            state.arrived.extend(nodes.iter().filter(|other| !has_stayed(other)));
            self.engine.state_mut(*node).is_quorate = self.engine.count_votes(*node);
            self.observe_ring(*node, has_stayed);

            for channel in CHANNELS {
                let has_moved = |member: &Member| !has_stayed(&Corosync::host(*member));
                let left = self.engine.connection(*node, channel).reported.iter().copied().filter(has_moved);
                let left = left.map(|member| (member, Departure::NodeDown)).collect();
                let all = nodes.iter().map(|node| self.engine.connection(*node, channel));
                let all =
                    all.flat_map(|one| one.own.map(|(own, _)| own).into_iter().chain(one.silent_member));
                let joined = all.filter(has_moved).map(|member| (member, true)).collect();

                self.notify_members(*node, channel, left, Vec::new());
                self.notify_members(*node, channel, Vec::new(), joined);
                self.notify(*node, channel, self.engine.ring_input(ring, nodes));
            }
            if is_final {
                self.report_quorum(*node);
            }
            if is_final && self.engine.votes.option == QuorumOption::LastManStanding {
                self.schedule(LAST_MAN_STANDING_WINDOW, Event::LowerExpectedVotes(*node, ring.seq));
            }
        }
    }
}
