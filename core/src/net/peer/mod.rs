//! The state machine of the connection to one peer (the kernel's `struct o2net_node`).
//!
//! ```text
//! no connection --connect timer--> Connecting --TCP is up--> Handshake --timeouts agree--> Established
//!       |                                                        ^
//!       +--------------------------accept------------------------+
//! ```
//!
//! From every phase, a closed socket or a protocol error leads back to "no connection", and the next attempt
//! is scheduled. The same happens if no connection has been established within one idle timeout. An
//! established connection that reaches its idle timeout stays established, with `timed_out` set.
//!
//! This file has these transitions. `messaging` has the traffic on a connection, and `timeouts` has the
//! timers.

mod messaging;
mod status;
mod timeouts;

use alloc::vec::Vec;

pub use self::status::{Counters, Message, PeerPhase, PeerStatus};
use self::timeouts::PeerTimer;
use super::NetContext;
use super::handler_table::Requests;
use crate::effect::Effect;
use crate::ids::{ConnectionId, NodeNum};
use crate::messages::net_io::{CloseCause, ConnectionEdge, NetRequest};
use crate::messages::net_log::{Endpoint, NetNote};
use crate::messages::net_wire::{Handshake, ProtocolError};
use crate::nodeman::Node;
use crate::time::Instant;
use crate::timers::Timers;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum ConnectionPhase {
    Connecting,
    Handshake,
    Established,
}

/// Whether the driver still has the socket of a connection that is being dropped.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Socket {
    Open,
    Closed,
}

/// One TCP connection (the kernel's `struct o2net_sock_container`).
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct PeerConnection {
    id: ConnectionId,
    /// The node at the other end. Its directory is pinned while the connection exists.
    node: Endpoint,
    phase: ConnectionPhase,
    /// The ephemeral source port. It is this node's port for an outbound connection, and the peer's port for
    /// an inbound one.
    port: u16,
    /// Received bytes that do not yet form a complete handshake or message.
    inbox: Vec<u8>,
    /// The time at which the connection entered `phase`.
    since: Instant,
    /// The time at which the idle timer was last restarted. It restarts at every message and at every idle
    /// timeout.
    idle_since: Instant,
    last_received: Instant,
}

impl PeerConnection {
    fn outbound(id: ConnectionId, node: Endpoint, now: Instant) -> Self {
        Self {
            id,
            node,
            phase: ConnectionPhase::Connecting,
            port: 0,
            inbox: Vec::new(),
            since: now,
            idle_since: now,
            last_received: now,
        }
    }

    pub(super) fn inbound(id: ConnectionId, node: Endpoint, port: u16, now: Instant) -> Self {
        Self { phase: ConnectionPhase::Handshake, port, ..Self::outbound(id, node, now) }
    }

    fn enter(&mut self, phase: ConnectionPhase, now: Instant) {
        self.phase = phase;
        self.since = now;
    }
}

/// A heartbeating node other than the local node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Peer {
    num: NodeNum,
    connection: Option<PeerConnection>,
    /// Whether an established connection was lost or a handshake was rejected (`nn_persistent_error`). This
    /// delays the next connection attempt until [`PeerTimer::ConnectExpired`] fires, unless `timed_out` is
    /// set.
    has_persistent_error: bool,
    /// Whether the idle timeout has expired and quorum has been notified (`nn_timeout`).
    timed_out: bool,
    /// Whether the idle and quorum timers have been postponed because this process stalled. The flag keeps
    /// repeated stalls from postponing them indefinitely.
    timers_postponed: bool,
    last_attempt: Option<Instant>,
    timers: Timers<6>,
    requests: Requests,
    counters: Counters,
}

impl Peer {
    pub(super) fn new(num: NodeNum) -> Self {
        Self {
            num,
            connection: None,
            has_persistent_error: false,
            timed_out: false,
            timers_postponed: false,
            last_attempt: None,
            timers: Timers::default(),
            requests: Requests::default(),
            counters: Counters::default(),
        }
    }

    pub(super) fn has_socket(&self) -> bool {
        self.connection.is_some()
    }

    pub(super) fn has_connection(&self, id: ConnectionId) -> bool {
        self.connection.as_ref().is_some_and(|connection| connection.id == id)
    }

    /// Whether the handshake succeeded and the connection still exists. It may be idle.
    pub(super) fn is_established(&self) -> bool {
        self.established_connection().is_some()
    }

    fn established_connection(&self) -> Option<&PeerConnection> {
        self.connection.as_ref().filter(|connection| connection.phase == ConnectionPhase::Established)
    }

    pub(super) fn heartbeat_up(&mut self, cx: &mut NetContext<'_>) {
        self.last_attempt = None;
        if self.connection.is_none() {
            self.has_persistent_error = false;
            self.schedule_connect(cx);
        }
    }

    /// Closes the connection, fails all requests and stops the timers. Call this before the peer is dropped.
    pub(super) fn disconnect(&mut self, cx: &mut NetContext<'_>) {
        self.drop_connection(Socket::Open, cx);
        self.requests.fail_all(self.num, cx.effects);
        self.timers.stop();
    }

    /// Schedules the next connection attempt (`o2net_set_nn_state`). Attempts are at least the reconnect
    /// delay apart.
    ///
    /// Also arms the expiry timer, for one idle timeout after the attempt. That timer logs an error if there
    /// is still no connection.
    fn schedule_connect(&mut self, cx: &NetContext<'_>) {
        let attempt_at = match self.last_attempt {
            Some(last) => last.after(cx.timing.reconnect).max(cx.now),
            None => cx.now,
        };

        self.arm_if_stopped(PeerTimer::Connect, attempt_at);
        self.arm_if_stopped(PeerTimer::ConnectExpired, attempt_at.after(cx.timing.idle));
    }

    /// Starts a connection attempt if the local node is the initiator and the peer's address is known
    /// (`o2net_start_connect`). Returns whether an attempt was started.
    pub(super) fn start_connect(
        &mut self,
        id: ConnectionId,
        local: Option<&Endpoint>,
        cx: &mut NetContext<'_>,
    ) -> bool {
        self.timers.set(PeerTimer::Connect, None);

        let Some(local) = local else { return false };
        let is_initiator = local.num > self.num;
        let waits_for_expiry = self.has_persistent_error && !self.timed_out;
        if !is_initiator || self.connection.is_some() || waits_for_expiry {
            return false;
        }
        let Some(node) = cx.nodes.node_by_num(self.num).and_then(Node::endpoint) else { return false };

        self.last_attempt = Some(cx.now);
        cx.request(NetRequest::Connect {
            connection: id,
            from: local.address,
            to: node.address,
            port: node.port,
        });
        self.attach(PeerConnection::outbound(id, node, cx.now), cx);
        true
    }

    /// Makes `connection` the peer's connection, and pins the node. From now on, new requests wait for the
    /// handshake instead of failing.
    fn attach(&mut self, connection: PeerConnection, cx: &mut NetContext<'_>) {
        cx.effects.push(Effect::Pin(connection.node.id));
        self.connection = Some(connection);
        self.has_persistent_error = false;
        self.arm_if_stopped(PeerTimer::ConnectExpired, cx.now.after(cx.timing.idle));
    }

    pub(super) fn on_accepted(&mut self, connection: PeerConnection, cx: &mut NetContext<'_>) {
        let id = connection.id;
        self.timed_out = false;
        self.attach(connection, cx);
        Self::send_handshake(id, cx);
    }

    /// Handles the driver's report that an outbound attempt has succeeded. A report in any other phase is
    /// ignored.
    pub(super) fn on_connected(&mut self, port: u16, cx: &mut NetContext<'_>) {
        debug_assert!(self.has_socket(), "`Net` finds the peer by its connection");
        let Some(connection) = &mut self.connection else { return };
        if connection.phase != ConnectionPhase::Connecting {
            return;
        }

        connection.port = port;
        connection.enter(ConnectionPhase::Handshake, cx.now);
        Self::send_handshake(connection.id, cx);
    }

    fn send_handshake(connection: ConnectionId, cx: &mut NetContext<'_>) {
        let bytes = cx.timing.handshake().encode().into();
        cx.request(NetRequest::Send { connection, bytes });
    }

    /// Establishes the connection if the peer's handshake matches, and drops it otherwise
    /// (`o2net_check_handshake`).
    fn on_handshake(&mut self, theirs: &Handshake, cx: &mut NetContext<'_>) {
        debug_assert!(self.has_socket(), "a handshake arrives on a connection");
        let Some(connection) = &mut self.connection else { return };

        if let Err(mismatch) = cx.timing.handshake().check(theirs) {
            cx.note(NetNote::Mismatch(connection.node.clone(), mismatch));
            self.has_persistent_error = true;
            self.abandon_attempt(cx);
            return;
        }

        connection.enter(ConnectionPhase::Established, cx.now);
        connection.last_received = cx.now;
        let note = match connection.id {
            ConnectionId::Made(_) => NetNote::Connected(connection.node.clone(), connection.port),
            ConnectionId::Accepted(_) => NetNote::Accepted(connection.node.clone(), connection.port),
        };

        self.has_persistent_error = false;
        self.timed_out = false;
        self.timers_postponed = false;
        self.timers.set(PeerTimer::ConnectExpired, None);

        // As in the kernel, leave a running quorum delay alone. Reconnecting clears this peer's quorum hold.
        // The end of the delay therefore finds no hold to clear, unless the connection is lost again.
        self.notify_quorum(ConnectionEdge::Up, cx);
        cx.note(note);
        self.reset_idle_timers(cx);

        while let Some((kind, user, payload)) = self.requests.next_queued() {
            self.send_request(kind, &payload, user, cx);
        }
    }

    /// Gives up on a connection that is not established yet, if there is one, and schedules the next attempt.
    fn abandon_attempt(&mut self, cx: &mut NetContext<'_>) {
        self.drop_connection(Socket::Open, cx);
        if cx.timing.uses_quorum() {
            self.requests.fail_queued(self.num, cx.effects);
        }
        self.schedule_connect(cx);
    }

    fn on_protocol_error(&mut self, error: ProtocolError, cx: &mut NetContext<'_>) {
        if let Some(connection) = &self.connection {
            cx.note(NetNote::Broken(connection.node.clone(), error));
        }
        self.drop_and_retry(Socket::Open, cx);
    }

    /// Handles the driver's report that the connection was closed or could not be established.
    pub(super) fn on_closed(&mut self, cause: CloseCause, cx: &mut NetContext<'_>) {
        if let Some(connection) = &self.connection {
            cx.note(NetNote::Closed(connection.node.clone(), cause));
        }
        self.drop_and_retry(Socket::Closed, cx);
    }

    fn drop_and_retry(&mut self, socket: Socket, cx: &mut NetContext<'_>) {
        let was_established = self.is_established();
        self.drop_connection(socket, cx);

        // Fail the outstanding requests only if quorum is enabled. If quorum is disabled, the peer counts as
        // alive until userspace declares it down, so keep waiting for replies.
        if was_established && cx.timing.uses_quorum() {
            self.requests.fail_all(self.num, cx.effects);
        }

        self.schedule_connect(cx);
    }

    /// Drops the connection, if there is one. The loss of an established connection is reported to quorum.
    fn drop_connection(&mut self, socket: Socket, cx: &mut NetContext<'_>) {
        let Some(connection) = self.connection.take() else { return };

        for timer in [PeerTimer::Keepalive, PeerTimer::HalfIdle, PeerTimer::Idle] {
            self.timers.set(timer, None);
        }
        if socket == Socket::Open {
            cx.request(NetRequest::Close(connection.id));
        }
        cx.effects.push(Effect::Unpin(connection.node.id));

        if connection.phase == ConnectionPhase::Established {
            self.has_persistent_error = true;
            self.report_error(cx);
            cx.note(NetNote::NotConnected(connection.node));
        }
    }

    /// Notifies quorum of the connection error and starts the quorum delay. If no message arrives before the
    /// delay expires, the timer requests a quorum decision.
    fn report_error(&mut self, cx: &mut NetContext<'_>) {
        self.notify_quorum(ConnectionEdge::Error, cx);
        if let Some(delay) = cx.timing.quorum_delay {
            self.arm_if_stopped(PeerTimer::StillUp, cx.now.after(delay));
        }
    }

    fn notify_quorum(&self, edge: ConnectionEdge, cx: &mut NetContext<'_>) {
        cx.effects.push(Effect::Connection(self.num, edge));
    }
}
