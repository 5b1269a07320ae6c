//! A reference model of connections and quorum, written from the specification alone.
//!
//! With the log mask QUORUM enabled, a node logs every input to its quorum logic. This module checks those
//! records against the following rules:
//!
//! - A connection is reported idle exactly one idle timeout after its last complete message, or after the
//!   previous report.
//! - `o2quo_hb_still_up` is logged exactly one quorum delay after the first connection error, unless the
//!   delay is canceled. No node self-fences because of quorum without logging this record.
//! - Given the same inputs, a node decides when the kernel would, and with the same outcome
//!   (`o2quo_make_decision`).
//! - The nodes that the quorum logic counts as heartbeating are those that are live on the disks.
//! - Each node that the quorum logic counts as connected has a connection that is not idle.
//!
//! A paused or slow node may be late, but never early.

use std::collections::{BTreeMap, BTreeSet};

use uo2cb_core::net::NetNote;
use uo2cb_core::quorum::{Decision, QuorumNote, Verdict};
use uo2cb_core::{Action, ConnectionId, FenceReason, Note};

use super::Us;
use super::event_loop::Simulation;
use super::run_config::quorum_delay;

const QUORUM_RULE: &str = "quorum decides by its rule";
const IDLE_RULE: &str = "a silent connection is reported at the idle timeout";
const DELAY_RULE: &str = "a decision is requested after the quorum delay";

/// The receive state of a connection.
#[derive(Clone, Debug, Default)]
struct Stream {
    peer: u8,
    partial: Vec<u8>,
    handshake_done: bool,
    /// The time at which the idle timer last restarted. The timer restarts when a complete message arrives,
    /// and when the connection is logged as idle.
    idle_since: Us,
}

/// The reference state for one peer.
#[derive(Clone, Copy, Debug, Default)]
struct PeerState {
    /// Whether the connection was reported idle and nothing has been received since.
    silent: bool,
    /// The end of the quorum delay that a connection error has started. At this time, the node must log
    /// `o2quo_hb_still_up`.
    due: Option<Us>,
    /// The time at which the connection was lost, or `None` if it was idle then. The next connection attempt
    /// must come at least one idle timeout after this time.
    lost: Option<Us>,
}

/// The state of a node's quorum, and of the connections that it depends on.
#[derive(Clone, Debug, Default)]
pub(super) struct QuorumModel {
    streams: BTreeMap<ConnectionId, Stream>,
    peers: BTreeMap<u8, PeerState>,
    heartbeating: BTreeSet<u8>,
    /// The connected nodes, including the local node.
    pub(super) connected: BTreeSet<u8>,
    held: BTreeSet<u8>,
    pending: bool,
    /// Whether a quorum hold was released while a decision was pending. A pending decision is not made until
    /// this happens.
    released: bool,
}

impl QuorumModel {
    /// Whether there are no holds and no pending or scheduled decisions.
    pub(super) fn is_quiet(&self) -> bool {
        self.held.is_empty() && !self.pending && self.peers.values().all(|peer| peer.due.is_none())
    }

    /// Whether every connection has received a message since this time.
    pub(super) fn heard_since(&self, since: Us) -> bool {
        self.streams.values().all(|stream| stream.idle_since >= since)
    }

    fn drop_hold(&mut self, node: u8) {
        self.released |= self.held.remove(&node) && self.pending;
    }

    /// Whether the inputs so far require a quorum decision. Simultaneous inputs are all applied before the
    /// decision is made.
    fn must_decide(&self) -> bool {
        self.released && self.pending && self.held.is_empty()
    }

    fn hold_unless(&mut self, node: u8, known: bool) {
        if known {
            self.drop_hold(node);
        } else {
            self.held.insert(node);
        }
    }

    fn must_fence(&self, own: u8) -> bool {
        let all = self.heartbeating.len();
        let connected = self.connected.len();
        if all <= 1 || !self.heartbeating.contains(&own) {
            return false;
        }
        let reaches_lowest = self.heartbeating.first().is_some_and(|lowest| self.connected.contains(lowest));
        connected * 2 < all || (connected * 2 == all && !reaches_lowest)
    }

    fn check_decision(&self, own: u8, decision: &Decision) -> bool {
        let numbers = (decision.heartbeating as usize, decision.connected as usize);
        self.must_decide()
            && numbers == (self.heartbeating.len(), self.connected.len())
            && self.must_fence(own) == (decision.verdict != Verdict::Stay)
    }
}

impl Simulation {
    /// Whether any fault of the run can delay this node's events and timers.
    pub(super) fn may_be_delayed(&self, n: usize) -> bool {
        self.config.faults.iter().any(|fault| fault.delays(n))
    }

    /// Records the bytes that a node has received.
    pub(super) fn record_received(&mut self, n: usize, connection: ConnectionId, peer: u8, bytes: &[u8]) {
        let now = self.now;
        let stream = self.nodes[n].quorum.streams.entry(connection).or_default();
        stream.peer = peer;
        stream.partial.extend_from_slice(bytes);

        loop {
            let length = match stream.partial.get(2..4) {
                _ if !stream.handshake_done => 32,
                Some(length) if stream.partial.len() >= 24 => {
                    24 + usize::from(u16::from_be_bytes([length[0], length[1]]))
                }
                _ => break,
            };
            if stream.partial.len() < length {
                break;
            }
            stream.partial.drain(..length);
            stream.handshake_done = true;
            stream.idle_since = now;
        }
    }

    /// Checks that a node waits for the idle timeout before it reconnects after losing a connection.
    pub(super) fn check_attempt(&self, n: usize, peer: u8) {
        let node = &self.nodes[n];
        let idle = self.config.idle_timeout();
        let lost = node.quorum.peers.get(&peer).and_then(|state| state.lost);
        let early = lost.is_some_and(|lost| self.now < lost + idle);
        let allowed = !early || node.timeouts_differ || self.config.user;
        assert!(
            allowed,
            "no reconnect before the idle timeout: node {n} connects to {peer}, lost at {lost:?}"
        );
    }

    /// Discards the receive state of a closed connection.
    pub(super) fn forget_stream(&mut self, n: usize, connection: ConnectionId) {
        self.nodes[n].quorum.streams.remove(&connection);
    }

    /// Checks a node's log records about connections and quorum.
    pub(super) fn check_quorum(&mut self, n: usize, actions: &[Action]) {
        let mut fenced = None;
        for action in actions {
            match action {
                Action::Note(Note::Listening(..)) => {
                    let streams = core::mem::take(&mut self.nodes[n].quorum.streams);
                    self.nodes[n].quorum = QuorumModel { streams, ..QuorumModel::default() };
                }
                Action::Note(Note::Net(note)) => self.check_net_record(n, note),
                Action::Note(Note::Quorum(QuorumNote::CountChanged(what, node, _))) => {
                    self.check_quorum_input(n, what, node.get())
                }
                Action::Note(Note::Quorum(QuorumNote::Decided(decision))) => {
                    self.count("decisions");
                    let node = &mut self.nodes[n];
                    let ok = node.quorum.check_decision(node.own, decision);
                    let model = &mut node.quorum;
                    assert!(ok, "{QUORUM_RULE}: node {n}: {decision}, with {model:?}");
                    model.released = false;
                    model.pending = false;
                    fenced = Some(decision.must_fence());
                }
                Action::Fence { reason: FenceReason::Quorum(_), .. } => {
                    assert!(fenced == Some(true), "{QUORUM_RULE}: node {n} fences without a decision");
                    self.quorum_fences.push((self.now, n));
                }
                _ => {}
            }
        }

        let model = &mut self.nodes[n].quorum;
        let decides = model.must_decide();
        model.released = false;
        assert!(!decides, "{QUORUM_RULE}: node {n} does not decide, with {model:?}");
    }

    fn check_net_record(&mut self, n: usize, note: &NetNote) {
        let now = self.now;
        let idle = self.config.idle_timeout();
        let delayed = self.may_be_delayed(n);
        let node = &mut self.nodes[n];

        match note {
            NetNote::Idle(address, _) => {
                let peer = address.num.get();
                let mut streams = node.quorum.streams.values_mut();
                let stream = streams.find(|stream| stream.peer == peer && stream.handshake_done);
                let since = stream.map(|stream| core::mem::replace(&mut stream.idle_since, now));
                node.quorum.peers.entry(peer).or_default().silent = true;
                let ok = since.is_some_and(|since| now == since + idle || (delayed && now > since + idle));
                let ok = ok || node.timeouts_differ;
                assert!(ok, "{IDLE_RULE}: node {n} reports {peer} as idle since {since:?}");
            }
            NetNote::NotConnected(address) => {
                let peer = address.num.get();
                let state = node.quorum.peers.entry(peer).or_default();
                // The next connection attempt must wait only if the lost connection was not idle. After an
                // idle connection closes, the kernel reconnects immediately (`nn_timeout`).
                state.lost = (!state.silent).then_some(now);
                state.silent = false;
            }
            _ => {}
        }
    }

    fn check_quorum_input(&mut self, n: usize, function: &str, peer: u8) {
        let now = self.now;
        let delayed = self.may_be_delayed(n);
        let times = |n: usize| (self.nodes[n].dead_threshold, self.nodes[n].timeouts_differ);
        let mut others = (0..self.nodes.len()).filter(|other| self.nodes[*other].own == peer && *other != n);
        let compatible = peer == self.nodes[n].own
            || others.next().is_none_or(|other| times(other) == times(n))
            || others.next().is_some();

        let node = &mut self.nodes[n];
        let delay = quorum_delay(node.dead_threshold);
        let model = &mut node.quorum;
        match function {
            "o2quo_hb_up" => {
                model.heartbeating.insert(peer);
                model.peers.remove(&peer);
                model.hold_unless(peer, model.connected.contains(&peer));
            }
            "o2quo_hb_down" => {
                model.heartbeating.remove(&peer);
                model.drop_hold(peer);
                model.peers.remove(&peer);
            }
            "o2quo_conn_up" => {
                model.connected.insert(peer);
                assert!(
                    compatible,
                    "a peer with different timeouts is rejected: node {n} connects to {peer}"
                );
                model.hold_unless(peer, model.heartbeating.contains(&peer));
                let state = model.peers.entry(peer).or_default();
                // A message on an idle connection cancels the scheduled quorum decision. Establishing a new
                // connection does not cancel it.
                if core::mem::take(&mut state.silent) {
                    state.due = None;
                }
            }
            "o2quo_conn_err" => {
                if model.connected.remove(&peer) && model.heartbeating.contains(&peer) {
                    model.held.insert(peer);
                }
                if model.heartbeating.contains(&peer) {
                    model.peers.entry(peer).or_default().due.get_or_insert(now + delay);
                }
            }
            "o2quo_hb_still_up" => {
                let due = model.peers.entry(peer).or_default().due.take();
                let ok = due.is_some_and(|due| now == due || (delayed && now > due));
                assert!(ok, "{DELAY_RULE}: node {n} reports {peer} as still up, not at {due:?}");
                model.pending = true;
                model.drop_hold(peer);
            }
            // The remaining records are `o2quo_set_hold` and `o2quo_clear_hold`. They reach this function
            // only for holds on the local node, which need no check.
            _ => {}
        }
    }

    /// Whether to run the checks that iterate over all peers. In very large clusters, they run only on every
    /// 16th call.
    pub(super) fn full_checks_due(&self) -> bool {
        self.nodes.len() <= 32 || self.steps % 16 == 0
    }

    /// Checks that no timeout is overdue after a node's timers have run.
    pub(super) fn check_overdue(&self, n: usize) {
        let node = &self.nodes[n];
        if node.stopping || self.may_be_delayed(n) || node.timeouts_differ {
            return;
        }

        let idle = self.config.idle_timeout();
        let mut streams = node.quorum.streams.values().filter(|stream| stream.handshake_done);
        let silent = streams.find(|stream| stream.idle_since + idle <= self.now);
        assert!(silent.is_none(), "{IDLE_RULE}: node {n}: {silent:?}");

        let model = &node.quorum;
        let heard = |peer: &u8| {
            let stream = model.streams.values().find(|stream| stream.peer == *peer && stream.handshake_done);
            let silent = model.peers.get(peer).is_some_and(|state| state.silent);
            *peer == node.own || (stream.is_some() && !silent)
        };
        let all_heard = model.connected.iter().all(heard);
        assert!(all_heard, "quorum tracks the connected nodes: node {n}: {model:?}");

        let undecided = model.peers.iter().find(|(_, peer)| peer.due.is_some_and(|due| due <= self.now));
        assert!(undecided.is_none(), "{DELAY_RULE}: node {n}: {undecided:?}");
    }

    /// Checks that quorum's set of heartbeating nodes equals the live map derived from the disks.
    pub(super) fn check_heartbeating(&self, n: usize) {
        let node = &self.nodes[n];
        let same = node.stopping
            || self.config.user
            || node.listens.is_none()
            || node.live.equals(&node.quorum.heartbeating);
        assert!(same, "quorum tracks the heartbeating nodes: node {n}: {:?}", node.quorum.heartbeating);
    }
}
