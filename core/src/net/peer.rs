//! The state machine of the connection to one peer (the kernel's `struct o2net_node`).
//!
//! ```text
//! no connection --connect timer--> Connecting --TCP is up--> Handshake --timeouts agree--> Established
//!       |                                                        ^
//!       +--------------------------accept------------------------+
//! ```
//!
//! From every phase, a closed socket or a protocol error leads back to "no connection", and the next attempt is
//! scheduled. The same happens if no connection has been established within one idle timeout. An established
//! connection that reaches its idle timeout stays established, with `timed_out` set.

use alloc::vec::Vec;
use core::time::Duration;

use super::NetContext;
use super::handler_table::{self, Handlers, Requests};
use crate::effect::Effect;
use crate::ids::{ConnectionId, NodeNum};
use crate::messages::net_io::{CloseCause, ConnectionEdge, Handler, Incoming, NetRequest, SendError};
use crate::messages::net_log::{Endpoint, NetNote};
use crate::messages::net_wire::{
    self, HANDSHAKE_BYTES, Handshake, MessageKind, ProtocolError, SystemStatus, Ticket,
};
use crate::nodeman::Node;
use crate::time::Instant;
use crate::timers::Timers;

/// This process counts as stalled if an idle timer is late by more than this. Messages from the peer may then
/// be waiting unread. The timer is postponed, so that those messages are read first.
const STALL_THRESHOLD: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum PeerTimer {
    /// The next connection attempt is due.
    Connect,
    /// No connection was established in time. This is logged, and the attempts start over.
    ConnectExpired,
    /// The keepalive delay has passed without a message, so a keepalive request is sent.
    Keepalive,
    /// No message has arrived for half of the idle timeout.
    HalfIdle,
    /// No message has arrived for the idle timeout.
    Idle,
    /// The quorum delay ends.
    StillUp,
}

impl From<PeerTimer> for usize {
    fn from(timer: PeerTimer) -> Self {
        timer as Self
    }
}

/// The state of the connection to a peer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PeerPhase {
    /// There is no connection yet.
    None,
    /// An outbound connection attempt is in progress.
    Connecting,
    /// The TCP connection is established, but the peer's handshake has not arrived yet.
    Handshake,
    /// The handshake succeeded.
    Connected,
    /// The handshake succeeded, but no message has arrived for the idle timeout.
    Silent,
    /// The connection was lost or its handshake was rejected. The next attempt follows after the idle
    /// timeout.
    Lost,
}

/// Counts the requests to and from a peer, without keepalives.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Counters {
    /// Requests that were sent.
    pub sent: u64,
    /// Requests that were received and passed to a handler.
    pub received: u64,
    /// The last request that was received and passed to a handler.
    pub last: Option<Message>,
}

/// A request that was handled.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Message {
    /// The message type and key.
    pub kind: MessageKind,
    /// The time of arrival.
    pub at: Instant,
}

/// A node that heartbeats, and the connection to it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PeerStatus {
    /// The peer's node number.
    pub num: NodeNum,
    /// The state of the connection.
    pub phase: PeerPhase,
    /// `true` for an outbound connection, `false` for an inbound one, and `None` if there is no connection.
    pub made: Option<bool>,
    /// The time at which the connection entered this phase.
    pub since: Option<Instant>,
    /// The time at which the last message arrived.
    pub heard: Option<Instant>,
    /// The time at which the idle timer was last restarted.
    pub idle_since: Option<Instant>,
    /// The ephemeral source port. It is this node's port for an outbound connection, and the peer's port for
    /// an inbound one.
    pub port: Option<u16>,
    /// The number of received bytes that do not yet form a complete message.
    pub inbox: usize,
    /// The time at which a quorum decision will be requested, unless a message arrives first.
    pub still_up: Option<Instant>,
    /// The number of requests that are queued or awaiting a reply.
    pub requests: usize,
    /// How many requests were sent and handled.
    pub counters: Counters,
}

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
    /// delays the next connection attempt until [`PeerTimer::ConnectExpired`] fires, unless `timed_out` is set.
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

    fn arm_if_stopped(&mut self, timer: PeerTimer, due: Instant) {
        if self.timers.get(timer).is_none() {
            self.timers.set(timer, Some(due));
        }
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        self.timers.next()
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

    pub(super) fn is_connect_due(&self, now: Instant) -> bool {
        self.timers.expired(PeerTimer::Connect, now)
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

    /// Appends `bytes` to the inbox, and handles the handshake and each message that is now complete
    /// (`o2net_advance_rx`).
    pub(super) fn on_received(&mut self, bytes: &[u8], handlers: &Handlers, cx: &mut NetContext<'_>) {
        debug_assert!(self.has_socket(), "`Net` finds the peer by its connection");
        let Some(connection) = &mut self.connection else { return };
        let mut inbox = core::mem::take(&mut connection.inbox);
        inbox.extend_from_slice(bytes);

        // A rejected handshake or a protocol error drops the connection, which ends the loop.
        let mut consumed = 0;
        while let Some(connection) = &self.connection {
            let unread = inbox.get(consumed..).unwrap_or_default();
            match connection.phase {
                ConnectionPhase::Connecting => break,
                ConnectionPhase::Handshake => {
                    let Some(theirs) = unread.first_chunk::<HANDSHAKE_BYTES>() else { break };
                    consumed += HANDSHAKE_BYTES;
                    self.on_handshake(&Handshake::decode(theirs), cx);
                }
                ConnectionPhase::Established => match net_wire::Message::decode(unread) {
                    Ok(None) => break,
                    Ok(Some((message, length))) => {
                        consumed += length;
                        self.on_message(connection.id, message, handlers, cx);
                    }
                    Err(error) => self.on_protocol_error(error, cx),
                },
            }
        }

        if let Some(connection) = &mut self.connection {
            inbox.drain(..consumed);
            connection.inbox = inbox;
        }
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

    /// `o2net_process_message` in the kernel.
    fn on_message(
        &mut self,
        id: ConnectionId,
        message: net_wire::Message<'_>,
        handlers: &Handlers,
        cx: &mut NetContext<'_>,
    ) {
        self.postpone_idle(cx);

        match message {
            net_wire::Message::Request { kind, ticket, payload } => {
                match handler_table::find_handler(handlers, kind, payload.len()) {
                    Ok(user) => {
                        self.counters.received += 1;
                        self.counters.last = Some(Message { kind, at: cx.now });

                        let incoming = Incoming {
                            user,
                            connection: id,
                            from: self.num,
                            kind,
                            ticket,
                            payload: payload.to_vec(),
                        };
                        cx.effects.push(Effect::Message(incoming));
                    }
                    Err(system) => self.send_status(kind, ticket, Err(system), cx),
                }
            }
            net_wire::Message::Status { ticket, system, status, .. } => {
                if let Some((kind, user)) = self.requests.take_sent(ticket.number) {
                    let handled = system == SystemStatus::Ok;
                    let result = if handled { Ok(status) } else { Err(SendError::System(system)) };
                    cx.effects.push(Effect::Answered { node: self.num, kind, user, result });
                }
            }
            net_wire::Message::KeepaliveRequest => self.send_header(net_wire::Message::KeepaliveAnswer, cx),
            net_wire::Message::KeepaliveAnswer => {}
        }
    }

    /// Restarts the idle timers, because any message shows that the peer is alive (`o2net_sc_postpone_idle`).
    fn postpone_idle(&mut self, cx: &mut NetContext<'_>) {
        if self.timed_out {
            self.timed_out = false;
            self.timers.set(PeerTimer::StillUp, None);
            self.notify_quorum(ConnectionEdge::Up, cx);
        }

        self.timers_postponed = false;
        if let Some(connection) = &mut self.connection {
            connection.last_received = cx.now;
        }
        self.reset_idle_timers(cx);
    }

    fn reset_idle_timers(&mut self, cx: &NetContext<'_>) {
        debug_assert!(self.is_established(), "only an established connection has idle timers");
        let Some(connection) = &mut self.connection else { return };
        connection.idle_since = cx.now;

        self.timers.set(PeerTimer::Keepalive, Some(cx.now.after(cx.timing.keepalive)));
        self.timers.set(PeerTimer::HalfIdle, Some(cx.now.after(cx.timing.silence_warning_delay())));
        self.timers.set(PeerTimer::Idle, Some(cx.now.after(cx.timing.idle)));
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

    /// Runs the timers that are due, except for the connect timer. `Net::timeout` handles that timer, because
    /// only `Net` can allocate connection ids.
    pub(super) fn timeout(&mut self, cx: &mut NetContext<'_>) {
        if self.take_expired(PeerTimer::ConnectExpired, cx) {
            self.on_connect_expired(cx);
        }
        if self.take_expired(PeerTimer::Keepalive, cx) {
            self.send_header(net_wire::Message::KeepaliveRequest, cx);
        }

        if self.missed_by_stall(PeerTimer::HalfIdle, cx) {
            self.postpone_after_stall(PeerTimer::HalfIdle, cx);
        }
        if self.take_expired(PeerTimer::HalfIdle, cx) {
            self.on_half_idle(cx);
        }

        let stalled =
            self.missed_by_stall(PeerTimer::Idle, cx) || self.missed_by_stall(PeerTimer::StillUp, cx);
        if stalled && !self.timers_postponed {
            self.timers_postponed = true;
            self.postpone_after_stall(PeerTimer::Idle, cx);
            self.postpone_after_stall(PeerTimer::StillUp, cx);
            return;
        }

        if self.take_expired(PeerTimer::Idle, cx) {
            self.on_idle_timeout(cx);
        }
        if self.take_expired(PeerTimer::StillUp, cx) {
            self.notify_quorum(ConnectionEdge::StillUp, cx);
        }
    }

    /// Logs that no connection was established in time, and starts over (`o2net_connect_expired`).
    fn on_connect_expired(&mut self, cx: &mut NetContext<'_>) {
        if self.is_established() {
            return;
        }

        cx.note(NetNote::NotEstablished(self.num, cx.timing.idle));
        self.has_persistent_error = false;
        self.abandon_attempt(cx);
    }

    /// Warns of a silent peer, unless its idle timeout has already been logged.
    fn on_half_idle(&self, cx: &mut NetContext<'_>) {
        if self.timed_out {
            return;
        }

        if let Some(connection) = &self.connection {
            cx.note(NetNote::HalfIdle(connection.node.clone(), cx.now.since(connection.last_received)));
        }
    }

    /// Reports the connection to quorum as failed, but keeps it open (`o2net_idle_timer`).
    fn on_idle_timeout(&mut self, cx: &mut NetContext<'_>) {
        if let Some(connection) = &self.connection {
            cx.note(NetNote::Idle(connection.node.clone(), cx.now.since(connection.idle_since)));
        }

        self.timed_out = true;
        self.report_error(cx);

        self.reset_idle_timers(cx);
        self.timers_postponed = false;
    }

    /// Whether the timer is so late that this process must have stalled.
    fn missed_by_stall(&self, timer: PeerTimer, cx: &NetContext<'_>) -> bool {
        self.timers.get(timer).is_some_and(|due| due.after(STALL_THRESHOLD) < cx.now)
    }

    /// Stops the timer if it is due, and returns whether it was.
    fn take_expired(&mut self, timer: PeerTimer, cx: &NetContext<'_>) -> bool {
        let expired = self.timers.expired(timer, cx.now);
        if expired {
            self.timers.set(timer, None);
        }
        expired
    }

    /// Postpones the timer if it is due, so that the messages that arrived during a stall are read first.
    fn postpone_after_stall(&mut self, timer: PeerTimer, cx: &NetContext<'_>) {
        if self.timers.expired(timer, cx.now) {
            self.timers.set(timer, Some(cx.now.after(STALL_THRESHOLD)));
        }
    }

    /// Sends a request, or queues it until there is a connection.
    pub(super) fn send_request(
        &mut self,
        kind: MessageKind,
        payload: &[u8],
        user: Handler,
        cx: &mut NetContext<'_>,
    ) {
        if let Err(error) = self.try_send_request(kind, payload, user, cx) {
            handler_table::report_failure(self.num, kind, user, error, cx.effects);
        }
    }

    fn try_send_request(
        &mut self,
        kind: MessageKind,
        payload: &[u8],
        user: Handler,
        cx: &mut NetContext<'_>,
    ) -> Result<(), SendError> {
        if let Some(&PeerConnection { id, .. }) = self.established_connection() {
            let bytes = self.requests.register_and_encode(kind, payload, user).ok_or(SendError::TooMuch)?;
            self.counters.sent += 1;
            cx.request(NetRequest::Send { connection: id, bytes });
            return Ok(());
        }

        if self.has_persistent_error && cx.timing.uses_quorum() {
            return Err(SendError::NotConnected);
        }

        let queued = self.requests.enqueue(kind, payload, user);
        if queued { Ok(()) } else { Err(SendError::TooMuch) }
    }

    pub(super) fn send_status(
        &self,
        kind: MessageKind,
        ticket: Ticket,
        result: Result<i32, SystemStatus>,
        cx: &mut NetContext<'_>,
    ) {
        let (system, status) = match result {
            Ok(status) => (SystemStatus::Ok, status),
            Err(system) => (system, 0),
        };
        self.send_header(net_wire::Message::Status { kind, ticket, system, status }, cx);
    }

    /// Sends a message that has no payload. It is discarded unless the connection is established.
    fn send_header(&self, message: net_wire::Message<'_>, cx: &mut NetContext<'_>) {
        if let (Some(connection), Some(header)) = (self.established_connection(), message.header()) {
            cx.request(NetRequest::Send { connection: connection.id, bytes: header.into() });
        }
    }

    pub(super) fn status(&self) -> PeerStatus {
        let phase = match &self.connection {
            None if self.has_persistent_error => PeerPhase::Lost,
            None => PeerPhase::None,
            Some(connection) => match connection.phase {
                ConnectionPhase::Connecting => PeerPhase::Connecting,
                ConnectionPhase::Handshake => PeerPhase::Handshake,
                ConnectionPhase::Established if self.timed_out => PeerPhase::Silent,
                ConnectionPhase::Established => PeerPhase::Connected,
            },
        };

        let connection = self.connection.as_ref();
        let established = self.established_connection();
        // The quorum delay keeps running after a reconnect, but is not shown then.
        let still_up = if phase == PeerPhase::Connected { None } else { self.timers.get(PeerTimer::StillUp) };

        PeerStatus {
            num: self.num,
            phase,
            made: connection.map(|connection| matches!(connection.id, ConnectionId::Made(_))),
            since: connection.map(|connection| connection.since),
            heard: established.map(|connection| connection.last_received),
            idle_since: established.map(|connection| connection.idle_since),
            port: connection.map(|connection| connection.port),
            inbox: connection.map_or(0, |connection| connection.inbox.len()),
            still_up,
            requests: self.requests.len(),
            counters: self.counters,
        }
    }
}
