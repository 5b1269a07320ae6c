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
    /// Whether the send buffer has overflowed. The process then receives `Closing::Full`, and any further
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

    fn socket(&self, n: usize, connection: ConnectionId, what: &str) -> (u64, Side) {
        let socket = self.nodes[n].sockets.get(&connection).copied();
        socket.unwrap_or_else(|| panic!("only open connections are used: node {n} {what} {connection:?}"))
    }

    fn connect(&mut self, n: usize, id: ConnectionId, from: [u8; 4], to: [u8; 4], port: u16) {
        self.check_attempt(n, to[3]);
        let node = &mut self.nodes[n];
        self.last_connection += 1;
        let number = self.last_connection;
        let new = node.sockets.insert(id, (number, Side::Client)).is_none();
        assert!(new, "connection IDs are unique: node {n}: {id:?}");

        let end = Endpoint { node: n, ..Endpoint::default() };
        let ends = [Endpoint { incarnation: node.incarnation, id: Some(id), open: true, ..end.clone() }, end];
        let flows = Default::default();
        let tcp = Tcp { ends, flows, established: false, to, port, from, breaks: false };
        self.connections.insert(number, tcp);

        if self.connect_filter(n, to) == Some(Filter::NoRoute) {
            return self.schedule_arrival(number, Side::Client, NO_ROUTE, self.now);
        }
        self.schedule(self.now, n, move |sim| sim.syn(number, 0));
    }

    fn syn(&mut self, number: u64, retries: usize) {
        let Some(tcp) =
            self.connections.get(&number).filter(|tcp| tcp.ends[Side::Client].open && !tcp.established)
        else {
            return;
        };
        let n = tcp.ends[Side::Client].node;
        let to = tcp.to;
        let port = tcp.port;
        // Find the node that listens on the destination address. This is normally the node whose index is the
        // last octet. Search the other nodes too, because a misconfigured node may have taken the address.
        let listens = |node: &super::node::Node| node.listens == Some((to, port));
        let usual = Some(usize::from(to[3])).filter(|usual| *usual < self.nodes.len());
        let target = usual
            .filter(|usual| listens(&self.nodes[*usual]))
            .or_else(|| self.nodes.iter().position(listens));
        let host = if to[2] == 0 { target.or(usual) } else { target };
        let reached = host.filter(|other| {
            self.nodes[*other].powered && self.can_reach(n, *other) && self.can_reach(*other, n)
        });

        let filter = self.connect_filter(n, to);
        let other = match reached {
            Some(other) if filter != Some(Filter::Drop) => other,
            _ => return self.on_syn_lost(n, number, retries, filter),
        };

        let forward = self.latency(n, other);
        let back = self.latency(other, n);
        if target != Some(other) || filter.is_some() {
            return self.schedule_arrival(number, Side::Client, REFUSED, self.now + forward + back);
        }

        let incarnation = self.nodes[other].incarnation;
        let known = self.now + forward + back;
        let accepted = self.now + forward + back + forward;
        if let Some(tcp) = self.connections.get_mut(&number) {
            tcp.established = true;
            tcp.ends[Side::Server].node = other;
            tcp.ends[Side::Server].incarnation = incarnation;
            tcp.ends[Side::Server].open = true;
            tcp.flows[Side::Client].arrival = accepted;
            tcp.flows[Side::Server].arrival = known;
        }
        self.schedule_arrival(number, Side::Client, SocketEvent::Connected, known);
        self.schedule_arrival(number, Side::Server, SocketEvent::Accepted, accepted)
    }

    /// Retransmits an unanswered SYN, or lets ARP resolution fail.
    fn on_syn_lost(&mut self, n: usize, number: u64, retries: usize, filter: Option<Filter>) {
        if retries == 0 && filter.is_none() && self.rngs[n].chance(30) {
            self.schedule(self.now + ARP_TIMEOUT, n, move |sim| {
                sim.on_arrival(number, Side::Client, UNREACHABLE)
            });
        } else if retries < SYN_RETRIES {
            self.schedule(self.now + (SEC << retries), n, move |sim| sim.syn(number, retries + 1));
        }
    }

    pub(super) fn schedule_arrival(&mut self, number: u64, side: Side, event: SocketEvent, at: Us) {
        if let Some(n) = self.connections.get(&number).map(|tcp| tcp.ends[side].node) {
            self.schedule(at, n, move |sim| sim.on_arrival(number, side, event));
        }
    }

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
                return self.schedule_arrival(number, side.opposite(), RESET, at);
            }
            return self.forget_if_closed(number);
        }

        let pieces = match event {
            SocketEvent::Bytes(bytes) if bytes.len() > 1 && self.rngs[n].chance(20) => {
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

    fn deliver_socket_event(&mut self, n: usize, number: u64, side: Side) {
        let Some(tcp) = self.connections.get_mut(&number) else { return };
        let from = tcp.from;
        let peer = self.nodes[tcp.ends[side.opposite()].node].own;
        let end = &mut tcp.ends[side];
        let Some(next) = end.inbox.pop_front() else { return };
        if !end.open {
            return;
        }

        let port = 32_768 + (number % 28_000) as u16;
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
