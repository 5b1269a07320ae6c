//! A simulated cluster in virtual time, and the invariants that are checked on it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use uo2cb_bridge::membership::{
    Action, Departure, FencePolicy, Group, Incarnation, Input, LocalState, Member, Message, Note, Phase,
    Report, Roster,
};
use uo2cb_core::Instant;
use uo2cb_test_support::rng::Rng;

use crate::corosync_model::Corosync;
use crate::faults::Fault;
use crate::fencing::Device;

pub(crate) type Micros = u64;
pub(crate) const MS: Micros = 1000;
pub(crate) const SEC: Micros = 1000 * MS;
/// If a bridge sends no report for this long, the watchdog process removes the symlink of the bridge's node.
const WATCHDOG_TIMEOUT: Micros = 3 * SEC;
const REGION: &str = "R";
/// The watchdog always allows a bridge at least this much time between two reports.
const MIN_REPORT_TIMEOUT: Micros = SEC;

#[derive(Clone, Debug)]
pub(crate) enum Event {
    /// An input for this incarnation of a bridge, from Corosync or from its tree.
    Input(Incarnation, Input),
    Timeout(Incarnation),
    /// A message to the group of all bridges reaches this incarnation of a bridge.
    Report(Incarnation, Member, Report),
    /// The next message of a bridge reaches the ring.
    Send(Incarnation),
    /// The node creates or removes a symlink. The operation is the next one in this bridge's queue.
    LinkOp(Incarnation),
    /// The node's watchdog checks this incarnation of its bridge.
    Watchdog(Incarnation),
    /// Corosync detects which nodes can reach each other, and forms rings.
    FormRings,
    /// Corosync announces that a member has joined the group.
    Join(Incarnation, Member),
    Departed(Incarnation, Departure),
    /// A bridge starts, or retries later if it cannot start yet.
    Start(u32),
    Fault(Fault),
    /// Confirms that the incarnation has been fenced. The `u32` is the node that receives the confirmation.
    Confirm(Incarnation, u32),
    /// The fence device ends an attempt to fence the incarnation. The `u32` is the node that has asked for it.
    Fence(Incarnation, u32),
    /// The fence device ends an attempt to end an absence in the roster of the second incarnation.
    FenceAbsent(Incarnation, Incarnation),
    /// Occurs periodically once all faults have been healed.
    ReviewFences,
}

#[derive(Default)]
pub(crate) struct Node {
    pub(crate) powered: bool,
    pub(crate) bridge: Option<Bridge>,
    /// The symlinks in this node's region. Each maps a node number to the incarnation for which the symlink
    /// was created.
    pub(crate) tree: BTreeMap<u32, Incarnation>,
    /// True until the node has a fault that would justify removing its symlink from the region.
    pub(crate) healthy: bool,
    /// Whether this node's bridges have the option `--fence-peer`.
    fences_peers: bool,
    /// The fences that this node has requested, and that have not completed.
    pub(crate) fence_requests: BTreeSet<Incarnation>,
}

#[derive(Clone)]
pub(crate) enum Outgoing {
    Message(Message),
    Report(Report),
}

/// A bridge runs only while it is in the region's group, so the group of all bridges has the same members.
pub(crate) struct Bridge {
    pub(crate) group: Group,
    pub(crate) roster: Roster,
    pub(crate) incarnation: Incarnation,
    link_ops: VecDeque<Action>,
    pub(crate) outbox: VecDeque<Outgoing>,
    timeout: Option<Micros>,
    /// The time until which the bridge is frozen.
    pub(crate) frozen_until: Micros,
    /// The time of the bridge's last report to the watchdog, and the lease expiry in that report.
    pub(crate) last_report: (Micros, Option<Micros>),
    /// Whether the node's storage has been fenced since this bridge started.
    pub(crate) is_fenced: bool,
    /// The bridge that has received the confirmation of that fence.
    pub(crate) fence_witness: Option<Incarnation>,
}

pub(crate) struct Sim {
    pub(crate) now: Micros,
    pub(crate) rng: Rng,
    queue: BTreeMap<(Micros, u64), Event>,
    last_seq: u64,
    /// The sequence number of the current event.
    current_seq: u64,
    pub(crate) nodes: BTreeMap<u32, Node>,
    pub(crate) engine: Corosync,
    pub(crate) fence: FencePolicy,
    pub(crate) device: Device,
    /// Whether this run has only one fault.
    pub(crate) has_one_fault: bool,
    /// The members just before that fault, if one of them must survive it.
    must_survive: Vec<Incarnation>,
    link_failure_percent: u64,
    last_incarnation: u64,
    /// The incarnations that have come up, by linking their own node into the region. An incarnation is also
    /// in `evicted` once another node has evicted it.
    was_up: BTreeSet<Incarnation>,
    evicted: BTreeSet<Incarnation>,
    /// Whether all faults have been healed, so that all nodes must recover.
    pub(crate) healed: bool,
    pub(crate) traced: bool,
    pub(crate) trace: Vec<String>,
    violation: Option<String>,
}

impl Sim {
    pub(crate) fn new(seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        let count = 2 + rng.below(4) as u32;
        // The bridge refuses `FencePolicy::Wait` with `two_node`.
        let fence = if count == 2 || rng.chance(50) {
            FencePolicy::Confirm
        } else {
            FencePolicy::Wait(Duration::from_secs(10))
        };
        let link_failure_percent = if rng.chance(10) { 25 } else { 1 };

        let peer_fencing_percent = [0, 50, 100, 100][rng.below(4) as usize];
        let mut nodes = BTreeMap::new();
        for node in 1..=count {
            let fences_peers = rng.chance(peer_fencing_percent);
            nodes.insert(node, Node { powered: true, healthy: true, fences_peers, ..Node::default() });
        }

        // Without that option, the first view can pick a survivor that the fence device does not spare.
        let fence_decides = count == 2 && peer_fencing_percent == 100;
        let device = if fence_decides && rng.chance(50) { Device::Storage } else { Device::Power };
        let has_one_fault = fence_decides && rng.chance(50);

        let mut sim = Self {
            now: 0,
            rng,
            queue: BTreeMap::new(),
            last_seq: 0,
            current_seq: 0,
            nodes,
            engine: Corosync::new(count),
            fence,
            device,
            has_one_fault,
            must_survive: Vec::new(),
            link_failure_percent,
            last_incarnation: 0,
            was_up: BTreeSet::new(),
            evicted: BTreeSet::new(),
            healed: false,
            traced: false,
            trace: Vec::new(),
            violation: None,
        };

        sim.schedule(0, Event::FormRings);
        for node in 1..=count {
            sim.schedule_within(2 * SEC, Event::Start(node));
        }
        sim.schedule_faults();
        sim
    }

    pub(crate) fn schedule(&mut self, after: Micros, event: Event) {
        self.last_seq += 1;
        self.queue.insert((self.now + after, self.last_seq), event);
    }

    /// Schedules an event after a random delay below `limit`.
    pub(crate) fn schedule_within(&mut self, limit: Micros, event: Event) {
        let after = self.rng.below(limit);
        self.schedule(after, event);
    }

    pub(crate) fn log(&mut self, line: impl FnOnce() -> String) {
        if self.traced {
            self.trace.push(format!("{:>10} {}", self.now, line()));
        }
    }

    /// Runs the simulation until 60 s after the faults are healed. Then checks that every node's region has a
    /// symlink for every node.
    pub(crate) fn run(&mut self) -> Result<(), String> {
        let end = crate::faults::HEAL_TIME + 60 * SEC;
        while let Some(((time, number), event)) = self.queue.pop_first() {
            if time > end {
                break;
            }
            (self.now, self.current_seq) = (time, number);
            self.handle_event(event);
            self.check_survivor();
            if let Some(violation) = self.violation.take() {
                return Err(format!("{violation} at {time}"));
            }
        }
        let all: Vec<_> = self.nodes.keys().copied().collect();
        for (node, state) in &self.nodes {
            let linked: Vec<_> = state.tree.keys().copied().collect();
            if linked != all {
                return Err(format!("at the end n{node} has linked {linked:?}"));
            }
            if self.is_fenced(*node) {
                return Err(format!("at the end n{node} is fenced, but has not given up"));
            }
        }
        Ok(())
    }

    fn handle_event(&mut self, event: Event) {
        match event {
            Event::Input(incarnation, _) | Event::Timeout(incarnation) | Event::Report(incarnation, ..) => {
                self.call(incarnation, event);
            }
            Event::Send(incarnation) => self.send(incarnation),
            Event::LinkOp(incarnation) => self.run_link_op(incarnation),
            Event::Watchdog(incarnation) => self.run_watchdog(incarnation),
            Event::Join(incarnation, member) => self.joined(incarnation, member),
            Event::Departed(incarnation, how) => self.departed(incarnation, how),
            Event::FormRings => self.form_rings(),
            Event::Start(node) => self.start(node),
            Event::Fault(fault) => {
                if self.has_one_fault
                    && self.must_survive.is_empty()
                    && self.members().len() == self.nodes.len()
                {
                    self.must_survive = self.members();
                }
                self.inject(fault);
            }
            Event::Confirm(incarnation, by) => self.confirm_fence(incarnation, by),
            Event::Fence(incarnation, by) => self.complete_fence(incarnation, by),
            Event::FenceAbsent(absence, by) => self.complete_fence_of_absent(absence, by),
            Event::ReviewFences => {
                self.reset_nodes_with_forgotten_fences();
                self.repeat_fence_requests();
                self.schedule(20 * SEC, Event::ReviewFences);
            }
        }
    }

    /// The incarnations that are up and can write.
    pub(crate) fn members(&self) -> Vec<Incarnation> {
        let unfenced = self.nodes.iter().filter(|(node, _)| !self.is_fenced(**node));
        unfenced.filter_map(|(node, state)| state.tree.get(node)).copied().collect()
    }

    /// Checks that a member of a two-node cluster survives one fault. In larger clusters, `Node::healthy` covers that.
    fn check_survivor(&mut self) {
        if !self.must_survive.is_empty() && !self.members().iter().any(|one| self.must_survive.contains(one))
        {
            self.violation = Some("no member has survived one fault".into());
        }
    }

    pub(crate) fn bridge(&mut self, incarnation: Incarnation) -> Option<&mut Bridge> {
        let node = self.nodes.get_mut(&incarnation.node)?;
        node.bridge.as_mut().filter(|bridge| bridge.incarnation == incarnation)
    }

    fn start(&mut self, node: u32) {
        let number = self.last_incarnation + 1;
        let fence = self.fence;
        let now = self.now;
        let Some(state) = self.nodes.get(&node).filter(|node| node.powered) else { return };
        let blocked = state.bridge.is_some() || !self.engine.is_free(node) || state.tree.contains_key(&node);
        let waits_for_peer = self.engine.is_two_node() && !self.engine.has_quorum(node);
        if blocked || waits_for_peer {
            return self.schedule(SEC, Event::Start(node));
        }

        self.reset_nodes_with_forgotten_fences();
        let state = self.nodes.get_mut(&node).unwrap();
        self.last_incarnation = number;
        let incarnation = Incarnation { node, number };
        // Give all bridges the same pid, as happens in containers.
        let member = Member { node, pid: 1 };
        let mut group = Group::new(member, number, fence, instant(now));
        if state.fences_peers {
            group = group.with_peer_fencing();
        }
        state.tree.clear();
        state.bridge = Some(Bridge {
            group,
            roster: Roster::new(member, number << 32),
            incarnation,
            link_ops: VecDeque::new(),
            outbox: VecDeque::new(),
            timeout: None,
            frozen_until: 0,
            last_report: (now, None),
            is_fenced: false,
            fence_witness: None,
        });

        self.log(|| format!("n{node} joins as {number}"));
        self.join(incarnation, member);
        self.schedule(WATCHDOG_TIMEOUT, Event::Watchdog(incarnation));
    }

    pub(crate) fn call(&mut self, incarnation: Incarnation, event: Event) {
        let now = self.now;
        let line = if self.traced { format!("n{} {event:?}", incarnation.node) } else { String::new() };
        let regions = self.nodes[&incarnation.node].tree.get(&incarnation.node).map(|_| REGION.to_owned());
        let state = LocalState {
            nodes: self.nodes.keys().copied().collect(),
            regions: regions.into_iter().collect(),
        };
        let Some(bridge) = self.bridge(incarnation) else { return };
        if bridge.frozen_until > now {
            // Requeue the event with its original sequence number, so that it stays ahead of later events.
            let thaw_time = bridge.frozen_until;
            self.queue.insert((thaw_time, self.current_seq), event);
            return;
        }

        let Bridge { group, roster, outbox, .. } = bridge;
        match event {
            Event::Input(_, input) => {
                roster.handle(instant(now), &input);
                group.handle(instant(now), input);
            }
            Event::Confirm(target, _) => group.handle(instant(now), Input::Fenced(target.node)),
            Event::Report(_, from, report) => roster.on_report(instant(now), from, report),
            _ => group.handle_timeout(instant(now)),
        }
        if let Some(input) = roster.check_first_join(REGION, group) {
            group.handle(instant(now), input);
        }
        let report = if roster.poll_query(false) { roster.finish_query(instant(now), state) } else { None };
        let has_report = report.is_some();
        outbox.extend(report.map(Outgoing::Report));

        let actions: Vec<_> = std::iter::from_fn(|| bridge.group.poll_action()).collect();
        let timeout = bridge.group.poll_timeout().map(us);
        bridge.last_report = (now, bridge.group.good_until().map(us));

        self.log(|| format!("{line} -> {actions:?}"));
        if has_report {
            self.schedule_within(2 * MS, Event::Send(incarnation));
        }
        self.request_fences_of_absent(incarnation);
        for action in actions {
            self.perform(incarnation, action);
        }
        if timeout.is_some_and(|timeout| timeout <= now) {
            self.violation = Some(format!("n{} has a timeout in the past", incarnation.node));
        }

        let Some(bridge) = self.bridge(incarnation) else { return };
        // Schedule only one timeout event per deadline.
        let before = std::mem::replace(&mut bridge.timeout, timeout);
        if timeout == before {
            return;
        }
        if let Some(timeout) = timeout {
            self.schedule(timeout.saturating_sub(now), Event::Timeout(incarnation));
        }
    }

    fn perform(&mut self, incarnation: Incarnation, action: Action) {
        match action {
            Action::Send(message) => {
                self.bridge(incarnation).unwrap().outbox.push_back(Outgoing::Message(message));
                self.schedule_within(2 * MS, Event::Send(incarnation));
            }
            Action::Link(_) | Action::Unlink(_) => {
                self.bridge(incarnation).unwrap().link_ops.push_back(action);
                self.schedule_within(5 * MS, Event::LinkOp(incarnation));
            }
            Action::Depart(how) => {
                self.departed(incarnation, how);
                let node = self.nodes.get_mut(&incarnation.node).unwrap();
                let healthy = node.healthy
                    && !matches!(node.bridge.as_ref().unwrap().group.phase(), Phase::Ended(None));
                node.bridge = None;
                if healthy {
                    self.violation = Some(format!("healthy n{} has given up", incarnation.node));
                }
                self.schedule_within(3 * SEC, Event::Start(incarnation.node));
            }
            Action::Note(Note::Died(node)) => {
                if self.nodes[&node].healthy && self.nodes[&incarnation.node].healthy {
                    self.violation =
                        Some(format!("healthy n{node} was declared dead by n{}", incarnation.node));
                }
                let bridge = self.nodes[&incarnation.node].bridge.as_ref().unwrap();
                let dead = bridge.group.unfenced().find(|dead| dead.node == node);
                if let Some(dead) = dead {
                    self.request_fence(dead, incarnation.node);
                }
            }
            Action::Note(Note::Fenced(node)) => {
                let gone = self.nodes[&incarnation.node].tree.get(&node);
                if self.fence == FencePolicy::Confirm
                    && gone.is_some_and(|gone| self.members().contains(gone))
                {
                    self.violation = Some(format!("n{} unlinks n{node} without a fence", incarnation.node));
                }
                self.evicted.extend(gone.filter(|gone| self.was_up.contains(gone)));
            }
            Action::Note(Note::GivenUp(_) | Note::Alive(_)) => {}
        }
    }

    fn run_link_op(&mut self, incarnation: Incarnation) {
        let refused = !self.healed && self.rng.chance(self.link_failure_percent);
        let now = self.now;
        let delivers = self.engine.can_deliver(incarnation.node);
        let Some(bridge) = self.bridge(incarnation) else { return };
        // A bridge may have stale state if it has just been thawed, or if Corosync is not delivering messages
        // to it.
        let stale = now < bridge.frozen_until + 100 * MS || !delivers;
        let Some(action) = bridge.link_ops.pop_front() else { return };
        self.log(|| format!("n{} does {action:?}", incarnation.node));

        let node = self.nodes.get_mut(&incarnation.node).unwrap();
        let mut relinks_evicted = false;
        let answer = match action {
            Action::Link(other) if refused => Some(Input::Refused(other)),
            Action::Link(other) => {
                let replaced = node.tree.insert(other.node, other);
                // A partition can keep this node from learning that a peer was evicted. Linking that peer is
                // therefore allowed while this node is down. This node must not come up while the symlink
                // exists.
                let up = node.tree.contains_key(&incarnation.node);
                relinks_evicted = replaced.is_some() || (up && self.evicted.contains(&other));
                if other == incarnation {
                    self.was_up.insert(incarnation);
                    relinks_evicted |=
                        !stale && node.tree.values().any(|linked| self.evicted.contains(linked));
                }
                Some(Input::Linked(other))
            }
            Action::Unlink(other) => {
                node.tree.remove(&other);
                (other == incarnation.node).then_some(Input::Unlinked { used: false })
            }
            _ => None,
        };

        if relinks_evicted {
            self.violation =
                Some(format!("n{} linked an evicted incarnation, or linked a node twice", incarnation.node));
        }
        if let Some(answer) = answer {
            self.schedule(0, Event::Input(incarnation, answer));
        }
        self.check_invariant();
    }

    /// Checks that each node that is up has a symlink for every other node that is up. The symlink must be
    /// for the other node's current incarnation.
    fn check_invariant(&mut self) {
        let active = self.members();
        for one in &active {
            let tree = &self.nodes[&one.node].tree;
            if let Some(other) = active.iter().find(|other| tree.get(&other.node) != Some(other)) {
                self.violation = Some(format!("{one:?} is up without a link for {other:?}, which is up"));
            }
        }
    }

    /// Models the watchdog, which kills a hung bridge and removes the symlink of the bridge's node.
    fn run_watchdog(&mut self, incarnation: Incarnation) {
        let now = self.now;
        let Some(bridge) = self.bridge(incarnation) else { return };
        let (reported, lease_end) = bridge.last_report;
        let end = reported + WATCHDOG_TIMEOUT;
        let deadline = lease_end.map_or(end, |lease_end| lease_end.clamp(reported + MIN_REPORT_TIMEOUT, end));
        let due = if bridge.frozen_until > now { deadline } else { now + SEC };
        if due > now {
            self.schedule((due - now).min(100 * MS), Event::Watchdog(incarnation));
        } else {
            self.log(|| format!("n{}: the watchdog kills the hung bridge", incarnation.node));
            self.kill_bridge(incarnation.node);
        }
    }

    /// Kills the bridge, which has no chance to leave the group. The watchdog immediately removes the node's
    /// own symlink.
    pub(crate) fn kill_bridge(&mut self, node: u32) {
        let state = self.nodes.get_mut(&node).unwrap();
        state.healthy = false;
        state.tree.remove(&node);
        if let Some(bridge) = state.bridge.take() {
            self.departed(bridge.incarnation, Departure::Died);
        }
        self.schedule_within(3 * SEC, Event::Start(node));
    }
}

pub(crate) fn instant(us: Micros) -> Instant {
    Instant::at(Duration::from_micros(us))
}

pub(crate) fn us(instant: Instant) -> Micros {
    instant.since_start().as_micros() as Micros
}
