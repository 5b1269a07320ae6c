//! Simulates TCP between the nodes. Data arrives in order, delayed and possibly fragmented, and is
//! retransmitted during a partition.
//!
//! - Each direction of a connection is a `Flow`. Its data arrives if the network passes it, and is
//!   acknowledged if the reverse direction works too. Otherwise the data is retransmitted on Linux's schedule
//!   (see `simulated_tcp_stream.rs`), and later data queues behind it.
//! - A one-way partition therefore stalls both directions. In the working direction, data arrives once but is
//!   never acknowledged, which is invisible above TCP. This matches the behavior observed between two
//!   kernels.
//! - A host that is powered off does not respond. A running host responds to an unknown connection with RST.
//! - When a process exits, its host immediately closes its connections with FIN or RST.
//! - A connection attempt succeeds if both directions work. It is refused if no process listens. Without a
//!   response, the SYN is retransmitted after 1, 3, 7 s and so on.

use std::collections::VecDeque;
use std::ops::{Index, IndexMut};

use uo2cb_core::net::{CloseCause, NetEvent, NetRequest};
use uo2cb_core::{ConnectionId, Errno, Input};

use super::event_loop::{Completion, Simulation};
use super::run_config::Filter;
use super::{MS, SEC, Us};

pub(super) const RESET: SocketEvent = SocketEvent::Closed(CloseCause::Reset(Errno(libc::ECONNRESET)));
const REFUSED: SocketEvent = SocketEvent::Closed(CloseCause::Reset(Errno(libc::ECONNREFUSED)));
const UNREACHABLE: SocketEvent = SocketEvent::Closed(CloseCause::Reset(Errno(libc::EHOSTUNREACH)));
const NO_ROUTE: SocketEvent = SocketEvent::Closed(CloseCause::NotTried(Errno(libc::ENETUNREACH)));

/// How many times an unanswered SYN is retransmitted. The interval starts at 1 s and doubles each time.
const SYN_RETRIES: usize = 6;
/// How long ARP resolution takes to fail with `EHOSTUNREACH`, as observed on kernels.
const ARP_TIMEOUT: Us = 3_070 * MS;
/// How often an attempt to reach an unreachable host fails in ARP resolution, instead of being retried.
const ARP_FAILURE_PERCENT: u64 = 30;
/// How often data is delivered in two pieces.
const FRAGMENT_PERCENT: u64 = 20;
/// The client's port is within Linux's default range of ephemeral ports.
const FIRST_EPHEMERAL_PORT: u16 = 32_768;
const EPHEMERAL_PORTS: u64 = 28_000;

/// One end of a connection. The client connects, and the server accepts.
#[derive(Clone, Copy, Debug)]
pub(super) enum Side {
    Client,
    Server,
}

impl Side {
    pub(super) const BOTH: [Self; 2] = [Self::Client, Self::Server];

    pub(super) fn opposite(self) -> Self {
        match self {
            Self::Client => Self::Server,
            Self::Server => Self::Client,
        }
    }
}

impl<T> Index<Side> for [T; 2] {
    type Output = T;

    fn index(&self, side: Side) -> &T {
        &self[side as usize]
    }
}

impl<T> IndexMut<Side> for [T; 2] {
    fn index_mut(&mut self, side: Side) -> &mut T {
        &mut self[side as usize]
    }
}

/// An event on a socket, to be reported to its node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum SocketEvent {
    /// Another node has connected.
    Accepted,
    /// The node's own attempt has succeeded.
    Connected,
    Bytes(Vec<u8>),
    Closed(CloseCause),
}

#[derive(Clone, Debug, Default)]
pub(super) struct Endpoint {
    pub(super) node: usize,
    pub(super) incarnation: u32,
    /// The engine's ID for the connection, or `None` until the node has accepted it.
    pub(super) id: Option<ConnectionId>,
    /// Whether the process has this endpoint open.
    pub(super) open: bool,
    /// Whether the send buffer has overflowed. The process then receives `CloseCause::Full`, and any further
    /// data that it sends is discarded.
    pub(super) full: bool,
    /// Events that the process has not received yet.
    pub(super) inbox: VecDeque<SocketEvent>,
}

/// One direction of a connection.
#[derive(Clone, Debug, Default)]
pub(super) struct Flow {
    /// Bytes that are not acknowledged yet.
    pub(super) bytes: Vec<u8>,
    /// Whether a FIN follows `bytes`.
    pub(super) fin: bool,
    /// How much of `bytes` the receiver already has. This data is unacknowledged because the ACK was lost.
    pub(super) arrived: usize,
    /// `None` unless the last transmission failed.
    pub(super) lost: Option<Loss>,
    /// The arrival time of the latest data. Data sent later must not arrive earlier.
    pub(super) arrival: Us,
}

/// The retransmission state of a flow.
#[derive(Clone, Copy, Debug)]
pub(super) struct Loss {
    /// When the first transmission failed.
    pub(super) since: Us,
    /// How many transmissions have failed.
    pub(super) failures: usize,
}

/// A connection or a connection attempt.
#[derive(Clone, Debug)]
pub(super) struct Tcp {
    /// The endpoint of each [`Side`].
    pub(super) ends: [Endpoint; 2],
    /// The data that each [`Side`] sends.
    pub(super) flows: [Flow; 2],
    pub(super) established: bool,
    to: [u8; 4],
    port: u16,
    from: [u8; 4],
    /// Whether a reset will interrupt the next message.
    pub(super) breaks: bool,
}

impl Simulation {
    pub(super) fn net_request(&mut self, n: usize, request: NetRequest) {
        match request {
            NetRequest::Connect { connection, from, to, port } => {
                self.connect(n, connection, from.0, to.0, port)
            }
            NetRequest::Send { connection, .. } | NetRequest::Close(connection)
                if self.nodes[n].closing == Some(connection) => {}
            NetRequest::Send { connection, bytes } => {
                let (number, side) = self.socket(n, connection, "sends over");
                self.count("messages");
                self.send(number, side, bytes);
            }
            NetRequest::Close(connection) => {
                let (number, side) = self.socket(n, connection, "closes");
                self.close(number, side);
            }
        }
    }

    fn socket(&self, n: usize, connection: ConnectionId, verb: &str) -> (u64, Side) {
        let socket = self.nodes[n].sockets.get(&connection).copied();
        socket.unwrap_or_else(|| panic!("only open connections are used: node {n} {verb} {connection:?}"))
    }

    fn connect(&mut self, n: usize, id: ConnectionId, from: [u8; 4], to: [u8; 4], port: u16) {
        self.check_attempt(n, to[3]);
        let node = &mut self.nodes[n];
        self.last_connection += 1;
        let number = self.last_connection;
        let is_unique = node.sockets.insert(id, (number, Side::Client)).is_none();
        assert!(is_unique, "connection IDs are unique: node {n}: {id:?}");

        let end = Endpoint { node: n, ..Endpoint::default() };
        let ends = [Endpoint { incarnation: node.incarnation, id: Some(id), open: true, ..end.clone() }, end];
        let flows = Default::default();
        let tcp = Tcp { ends, flows, established: false, to, port, from, breaks: false };
        self.connections.insert(number, tcp);

        if self.connect_filter(n, to) == Some(Filter::NoRoute) {
            self.schedule_arrival(number, Side::Client, NO_ROUTE, self.now);
            return;
        }
        self.schedule(self.now, n, move |sim| sim.send_syn(number, 0));
    }

    /// Sends the SYN of a pending attempt, and schedules the outcome. `retries` is 0 for the first SYN.
    fn send_syn(&mut self, number: u64, retries: usize) {
        let Some(tcp) =
            self.connections.get(&number).filter(|tcp| tcp.ends[Side::Client].open && !tcp.established)
        else {
            return;
        };
        let n = tcp.ends[Side::Client].node;
        let to = tcp.to;
        let port = tcp.port;

        let listener = self.find_listener(to, port);
        // Without a listener, the owner of the address can still refuse the attempt.
        let has_owner = to[2] == 0;
        let host = if has_owner { listener.or(self.default_owner(to)) } else { listener };
        let reachable_host = host
            .filter(|&host| self.nodes[host].powered && self.can_reach(n, host) && self.can_reach(host, n));

        let filter = self.connect_filter(n, to);
        let server = match reachable_host {
            Some(server) if filter != Some(Filter::Drop) => server,
            _ => {
                self.on_syn_lost(n, number, retries, filter);
                return;
            }
        };

        let forward = self.latency(n, server);
        let back = self.latency(server, n);
        if listener != Some(server) || filter.is_some() {
            self.schedule_arrival(number, Side::Client, REFUSED, self.now + forward + back);
            return;
        }

        let incarnation = self.nodes[server].incarnation;
        let connected_at = self.now + forward + back;
        let accepted_at = self.now + forward + back + forward;
        if let Some(tcp) = self.connections.get_mut(&number) {
            tcp.established = true;
            tcp.ends[Side::Server].node = server;
            tcp.ends[Side::Server].incarnation = incarnation;
            tcp.ends[Side::Server].open = true;
            tcp.flows[Side::Client].arrival = accepted_at;
            tcp.flows[Side::Server].arrival = connected_at;
        }
        self.schedule_arrival(number, Side::Client, SocketEvent::Connected, connected_at);
        self.schedule_arrival(number, Side::Server, SocketEvent::Accepted, accepted_at)
    }

    /// The node whose index is the last octet of `address`.
    fn default_owner(&self, address: [u8; 4]) -> Option<usize> {
        let index = usize::from(address[3]);
        (index < self.nodes.len()).then_some(index)
    }

    /// Finds the node that listens on an address. This is normally the default owner, but a misconfigured
    /// node may have taken the address.
    fn find_listener(&self, address: [u8; 4], port: u16) -> Option<usize> {
        let listens = |n: &usize| self.nodes[*n].listens == Some((address, port));
        self.default_owner(address).filter(listens).or_else(|| (0..self.nodes.len()).find(listens))
    }

    /// Retransmits an unanswered SYN, or lets ARP resolution fail.
    fn on_syn_lost(&mut self, n: usize, number: u64, retries: usize, filter: Option<Filter>) {
        if retries == 0 && filter.is_none() && self.rngs[n].chance(ARP_FAILURE_PERCENT) {
            self.schedule(self.now + ARP_TIMEOUT, n, move |sim| {
                sim.on_arrival(number, Side::Client, UNREACHABLE)
            });
        } else if retries < SYN_RETRIES {
            self.schedule(self.now + (SEC << retries), n, move |sim| sim.send_syn(number, retries + 1));
        }
    }

    pub(super) fn schedule_arrival(&mut self, number: u64, side: Side, event: SocketEvent, at: Us) {
        if let Some(n) = self.connections.get(&number).map(|tcp| tcp.ends[side].node) {
            self.schedule(at, n, move |sim| sim.on_arrival(number, side, event));
        }
    }

    /// Handles an event that reaches a host. If the endpoint is open, queues the event for the process.
    fn on_arrival(&mut self, number: u64, side: Side, event: SocketEvent) {
        let Some(tcp) = self.connections.get_mut(&number) else { return };
        let end = &tcp.ends[side];
        let other = &tcp.ends[side.opposite()];
        let n = end.node;
        let from = other.node;
        if tcp.established && !self.nodes[n].powered {
            return;
        }

        if !end.open {
            // The process has closed this endpoint, so incoming data is answered with RST.
            if other.open && matches!(event, SocketEvent::Bytes(_)) && self.can_reach(n, from) {
                let at = self.now + self.latency(n, from);
                self.schedule_arrival(number, side.opposite(), RESET, at);
                return;
            }
            self.forget_if_closed(number);
            return;
        }

        let pieces = match event {
            SocketEvent::Bytes(bytes) if bytes.len() > 1 && self.rngs[n].chance(FRAGMENT_PERCENT) => {
                let at = 1 + self.rngs[n].below(bytes.len() as u64 - 1) as usize;
                let (first, second) = bytes.split_at(at);
                vec![SocketEvent::Bytes(first.into()), SocketEvent::Bytes(second.into())]
            }
            event => vec![event],
        };

        for event in pieces {
            let Some(end) = self.connections.get_mut(&number).map(|tcp| &mut tcp.ends[side]) else { break };
            end.inbox.push_back(event);
            let incarnation = end.incarnation;
            self.dispatch(n, incarnation, Box::new(move |sim| sim.deliver_socket_event(n, number, side)));
        }
    }

    /// Passes the oldest event in an endpoint's inbox to the engine.
    fn deliver_socket_event(&mut self, n: usize, number: u64, side: Side) {
        let Some(tcp) = self.connections.get_mut(&number) else { return };
        let from = tcp.from;
        let peer = self.nodes[tcp.ends[side.opposite()].node].own;
        let end = &mut tcp.ends[side];
        let Some(next) = end.inbox.pop_front() else { return };
        if !end.open {
            return;
        }

        let port = FIRST_EPHEMERAL_PORT + (number % EPHEMERAL_PORTS) as u16;
        let event = match (&next, end.id) {
            (SocketEvent::Accepted, _) => {
                self.nodes[n].last_accepted += 1;
                let connection = ConnectionId::Accepted(self.nodes[n].last_accepted);
                end.id = Some(connection);
                self.nodes[n].sockets.insert(connection, (number, side));
                NetEvent::Accepted { connection, from: uo2cb_core::nodeman::Address(from), port }
            }
            (_, None) => return,
            (SocketEvent::Connected, Some(connection)) => NetEvent::Connected { connection, port },
            (SocketEvent::Bytes(bytes), Some(connection)) => NetEvent::Received(connection, bytes),
            (SocketEvent::Closed(closing), Some(connection)) => {
                self.nodes[n].sockets.remove(&connection);
                end.open = false;
                self.nodes[n].closing = Some(connection);
                if matches!(closing, CloseCause::Ended | CloseCause::Full) {
                    self.send_fin(number, side);
                }
                NetEvent::Closed(connection, *closing)
            }
        };

        self.input(n, Input::Net(event), Completion::None);
        self.nodes[n].closing = None;

        // Update the reference model last. The engine runs its due timers before it handles the event, so it
        // may report the connection as idle. That report must be checked against the old state.
        match event {
            NetEvent::Received(connection, bytes) if self.nodes[n].sockets.contains_key(&connection) => {
                self.record_received(n, connection, peer, bytes);
            }
            NetEvent::Closed(connection, _) => self.forget_stream(n, connection),
            _ => {}
        }
    }
}
