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
    /// The retransmission state, as (time of the first loss, number of failed transmissions). `None` if no
    /// data is lost.
    pub(super) lost: Option<(Us, usize)>,
    /// The arrival time of the latest data. Data sent later must not arrive earlier.
    pub(super) arrival: Us,
}

/// A connection or a connection attempt.
#[derive(Clone, Debug)]
pub(super) struct Tcp {
    /// The connecting endpoint, followed by the accepting endpoint.
    pub(super) ends: [Endpoint; 2],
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

    fn socket(&self, n: usize, connection: ConnectionId, what: &str) -> (u64, usize) {
        let socket = self.nodes[n].sockets.get(&connection).copied();
        socket.unwrap_or_else(|| panic!("only open connections are used: node {n} {what} {connection:?}"))
    }

    fn connect(&mut self, n: usize, id: ConnectionId, from: [u8; 4], to: [u8; 4], port: u16) {
        self.check_attempt(n, to[3]);
        let node = &mut self.nodes[n];
        self.last_connection += 1;
        let number = self.last_connection;
        let new = node.sockets.insert(id, (number, 0)).is_none();
        assert!(new, "connection IDs are unique: node {n}: {id:?}");

        let end = Endpoint { node: n, ..Endpoint::default() };
        let ends = [Endpoint { incarnation: node.incarnation, id: Some(id), open: true, ..end.clone() }, end];
        let flows = Default::default();
        let tcp = Tcp { ends, flows, established: false, to, port, from, breaks: false };
        self.connections.insert(number, tcp);

        if self.connect_filter(n, to) == Some(Filter::NoRoute) {
            return self.schedule_arrival(number, 0, NO_ROUTE, self.now);
        }
        self.schedule(self.now, n, move |sim| sim.syn(number, 0));
    }

    fn syn(&mut self, number: u64, retries: usize) {
        let Some(tcp) = self.connections.get(&number).filter(|tcp| tcp.ends[0].open && !tcp.established)
        else {
            return;
        };
        let n = tcp.ends[0].node;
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
            return self.schedule_arrival(number, 0, REFUSED, self.now + forward + back);
        }

        let incarnation = self.nodes[other].incarnation;
        let known = self.now + forward + back;
        let accepted = self.now + forward + back + forward;
        if let Some(tcp) = self.connections.get_mut(&number) {
            tcp.established = true;
            tcp.ends[1].node = other;
            tcp.ends[1].incarnation = incarnation;
            tcp.ends[1].open = true;
            tcp.flows[0].arrival = accepted;
            tcp.flows[1].arrival = known;
        }
        self.schedule_arrival(number, 0, SocketEvent::Connected, known);
        self.schedule_arrival(number, 1, SocketEvent::Accepted, accepted)
    }

    /// Retransmits an unanswered SYN, or lets ARP resolution fail.
    fn on_syn_lost(&mut self, n: usize, number: u64, retries: usize, filter: Option<Filter>) {
        if retries == 0 && filter.is_none() && self.rngs[n].chance(30) {
            self.schedule(self.now + ARP_TIMEOUT, n, move |sim| sim.on_arrival(number, 0, UNREACHABLE));
        } else if retries < SYN_RETRIES {
            self.schedule(self.now + (SEC << retries), n, move |sim| sim.syn(number, retries + 1));
        }
    }

    pub(super) fn schedule_arrival(&mut self, number: u64, side: usize, event: SocketEvent, at: Us) {
        if let Some(n) = self.connections.get(&number).map(|tcp| tcp.ends[side].node) {
            self.schedule(at, n, move |sim| sim.on_arrival(number, side, event));
        }
    }

    fn on_arrival(&mut self, number: u64, side: usize, event: SocketEvent) {
        let Some(tcp) = self.connections.get_mut(&number) else { return };
        let end = &tcp.ends[side];
        let other = &tcp.ends[1 - side];
        let n = end.node;
        let from = other.node;
        if tcp.established && !self.nodes[n].powered {
            return;
        }

        if !end.open {
            // The process has closed this endpoint, so incoming data is answered with RST.
            if other.open && matches!(event, SocketEvent::Bytes(_)) && self.can_reach(n, from) {
                let at = self.now + self.latency(n, from);
                return self.schedule_arrival(number, 1 - side, RESET, at);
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

    fn deliver_socket_event(&mut self, n: usize, number: u64, side: usize) {
        let Some(tcp) = self.connections.get_mut(&number) else { return };
        let from = tcp.from;
        let peer = self.nodes[tcp.ends[1 - side].node].own;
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
