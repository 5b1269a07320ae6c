//! Fuzzes o2net with arbitrary connection events at arbitrary times. Checks the engine's requests and its
//! peer and quorum state.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use uo2cb_core::heartbeat::disk::{Access, Block, DiskRequest, DiskResult};
use uo2cb_core::net::wire::{Handshake, Message, MessageKind, PAYLOAD_MAX, SystemStatus};
use uo2cb_core::net::{CloseCause, NetEvent, NetRequest, PeerPhase};
use uo2cb_core::nodeman::Address;
use uo2cb_core::{Action, ConnectionId, Errno, Input, ItemId, NodeSet, View};

use super::fixture::{DEAD_THRESHOLD, Fixture, disk_info};
use super::input_decoding::{Bytes, SLOT, crc32_step};
use crate::tree_setup;

const OWN: u8 = 2;
const NODES: u8 = 5;
/// Idle timeout, keepalive delay, reconnect delay.
const TIMEOUTS_MS: [u32; 3] = [5000, 1000, 1000];

/// The driver's view of an open connection.
#[derive(Default)]
struct Socket {
    peer: u8,
    established: bool,
    /// All bytes passed to the engine from this connection.
    received: Vec<u8>,
    /// The number of complete requests, including keepalives, received after the handshake.
    requests: usize,
    responses: usize,
}

struct Harness {
    fixture: Fixture,
    disk: ItemId,
    bytes: Vec<u8>,
    seq: u64,
    heartbeating: BTreeSet<u8>,
    sockets: BTreeMap<ConnectionId, Socket>,
    /// The IDs of all outgoing connections so far. The engine must not reuse an ID.
    used_ids: BTreeSet<ConnectionId>,
    accepted: u64,
    /// The connection whose closure is being reported to the engine. The engine runs its timers before it
    /// handles that report, so it may still send on the connection.
    closing: Option<ConnectionId>,
    fenced: bool,
}

pub(super) fn fuzz_peers(input: &[u8]) {
    Harness::run(input);
}

/// Like `fuzz_peers`, but ends with simultaneous events on up to three connections. The order of these events
/// must not affect the outcome.
pub fn fuzz_event_order(input: &[u8]) {
    let (now, before) = input.split_at(input.len().min(3));
    let outcome = |order: [usize; 3]| {
        let mut harness = Harness::run(before);
        let sockets: Vec<_> = harness.sockets.keys().copied().collect();
        let events: Vec<_> =
            order.iter().filter_map(|at| Some((sockets.get(*at)?, *now.get(*at)?))).collect();
        for (connection, byte) in events {
            harness.inject_event(*connection, byte);
        }
        harness.outcome()
    };
    let first = outcome([0, 1, 2]);
    for order in [[0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]] {
        assert_eq!(outcome(order), first, "{order:?}");
    }
}

/// The key of region A's messages in local mode: `crc32_le` of the region's name, with 32 as the initial value.
const KEY: u32 = crc32_step(32 ^ b'A' as u32);

impl Harness {
    /// Creates a node with a steady region in which all other nodes heartbeat.
    fn new() -> Self {
        let fixture = Fixture::new(OWN, NODES, TIMEOUTS_MS, &["A"], NODES.into());
        let disk = tree_setup::dir(&fixture.engine, "cluster/c/heartbeat/A");
        let mut harness = Self {
            fixture,
            disk,
            bytes: vec![0; SLOT * usize::from(NODES)],
            seq: 0,
            heartbeating: (0..NODES).filter(|num| *num != OWN).collect(),
            sockets: BTreeMap::new(),
            used_ids: BTreeSet::new(),
            accepted: 0,
            closing: None,
            fenced: false,
        };

        harness.fixture.write("cluster/c/heartbeat/A/dev", "5");
        harness.perform();
        for _ in 0..6 {
            harness.wait(2000);
        }
        harness
    }

    fn run(input: &[u8]) -> Self {
        let mut input = Bytes::new(input);
        let mut harness = Self::new();
        while !harness.fenced {
            let Some(op) = input.op() else { break };
            harness.step(op, &mut input);
            harness.check();
        }
        harness
    }

    fn step(&mut self, op: u8, input: &mut Bytes<'_>) {
        match op % 16 {
            0 | 1 => self.wait(10 * u64::from(input.byte())),
            2 => self.wait(5000),
            3 => {
                let num = input.byte() % NODES;
                if !self.heartbeating.remove(&num) {
                    self.heartbeating.insert(num);
                }
            }
            4 | 5 => self.accept(input.byte() % (NODES + 1)),
            6 => self.connected(input.byte()),
            7 => self.send_handshake(input.byte(), None),
            8 => self.send_handshake(input.byte(), Some((input.below(32), input.byte()))),
            9 => self.message(input.byte(), Message::KeepaliveRequest),
            10 => {
                let socket = input.byte();
                let payload = vec![input.byte(); [0, 1, 2, PAYLOAD_MAX][input.below(4)]];
                let message = 1 + u16::from(input.byte() % 3);
                let ticket = u32::from(input.byte()).into();
                let kind = MessageKind { message, key: KEY };
                self.message(socket, Message::Request { kind, ticket, payload: &payload });
            }
            11 => {
                let kind = MessageKind { message: 1, key: KEY };
                let ticket = u32::from(input.byte() % 3).into();
                let system = SystemStatus::Ok;
                self.message(input.byte(), Message::Status { kind, ticket, system, status: 0 });
            }
            12 => {
                let socket = input.byte();
                let bytes: Vec<u8> = (0..input.byte() % 40).map(|_| input.byte()).collect();
                self.receive(socket, &bytes);
            }
            13 | 14 => {
                let how = [
                    CloseCause::Ended,
                    CloseCause::Reset(Errno(104)),
                    CloseCause::Full,
                    CloseCause::NotTried(Errno(101)),
                ];
                let socket = input.byte();
                self.close(socket, how[input.below(4)]);
            }
            _ => self.remove_node(input.byte() % NODES),
        }
    }

    fn inject_event(&mut self, connection: ConnectionId, byte: u8) {
        let Some(index) = self.sockets.keys().position(|other| *other == connection) else { return };
        let index = index as u8;
        match byte % 5 {
            0 => self.close(index, CloseCause::Ended),
            1 => self.connected(index),
            2 => self.send_handshake(index, None),
            _ => self.message(index, Message::KeepaliveRequest),
        }
    }

    /// Returns the node's state after 15 s without further network input.
    fn outcome(mut self) -> impl PartialEq + std::fmt::Debug {
        self.wait(15_000);
        let status = self.fixture.engine.status_without_regions();
        let peers: Vec<_> = status.peers.iter().map(|peer| (peer.num, peer.phase)).collect();
        let quorum = status.quorum.map(|quorum| (quorum.connected, quorum.heartbeating, quorum.pending));
        (self.fenced, peers, quorum)
    }

    /// Advances the clock by `ms`, stopping at each timer.
    fn wait(&mut self, ms: u64) {
        let end = self.fixture.time + Duration::from_millis(ms);
        while let Some(due) = self.fixture.engine.poll_timeout().map(|due| due.since_start()) {
            if due > end || self.fenced {
                break;
            }
            let wait = due.saturating_sub(self.fixture.time);
            self.fixture.wait(wait);
            self.perform();
        }
        self.fixture.time = end.max(self.fixture.time);
        self.fixture.wait(Duration::ZERO);
        self.perform();
    }

    fn input(&mut self, event: NetEvent<'_>) {
        self.fixture.input(Input::Net(event));
        self.perform();
    }

    /// Carries out the engine's actions. Disk requests succeed immediately.
    fn perform(&mut self) {
        while let Some(action) = self.fixture.actions.pop_front() {
            match action {
                Action::Disk(disk, request) if disk == self.disk => self.disk_request(&request),
                Action::Net(request) => self.net_request(request),
                Action::Fence { .. } => self.fenced = true,
                Action::Deliver { consumer, event } => {
                    self.fixture.input(Input::Delivered { consumer, event: event.number });
                }
                _ => {}
            }
        }
    }

    fn disk_request(&mut self, request: &DiskRequest) {
        let result = match *request {
            DiskRequest::Open(_) => DiskResult::Opened(Ok(disk_info(7))),
            DiskRequest::Slots(op, Access::Read { first, count }) => {
                self.seq += 1;
                for num in self.heartbeating.iter().filter(|num| **num != OWN) {
                    let dead_ms = DEAD_THRESHOLD * 2000;
                    let block = Block { seq: self.seq, node: *num, generation: 9, dead_ms };
                    block.encode(&mut self.bytes[usize::from(*num) * SLOT..][..SLOT]);
                }
                DiskResult::Done(op, Ok(&self.bytes[first as usize * SLOT..][..count as usize * SLOT]))
            }
            DiskRequest::Slots(op, Access::Write { slot, block }) => {
                assert!(!self.fenced, "a write after the fence");
                block.encode(&mut self.bytes[slot as usize * SLOT..][..SLOT]);
                DiskResult::Done(op, Ok(&[]))
            }
            DiskRequest::Close => return,
        };
        self.fixture.input(Input::Disk(self.disk, result));
    }

    fn net_request(&mut self, request: NetRequest) {
        match request {
            NetRequest::Connect { connection, from, to, port } => {
                let peer = to.0[3];
                assert_eq!((from, port), (Address([10, 0, 0, OWN]), 7777));
                assert!(peer < OWN, "{OWN} connects to {peer}");
                assert!(matches!(connection, ConnectionId::Made(_)), "{connection:?} is not outgoing");
                assert!(self.used_ids.insert(connection), "{connection:?} is reused");
                self.open(connection, peer);
            }
            NetRequest::Send { connection, .. } | NetRequest::Close(connection)
                if self.closing == Some(connection) => {}
            NetRequest::Send { connection, bytes } => {
                let socket = self.sockets.get_mut(&connection).expect("sends over an open connection");
                assert!(socket.established, "sends before it is established");
                let is_response = matches!(bytes[..2], [0xfa, 0x56 | 0x58]);
                socket.responses += usize::from(is_response);
            }
            NetRequest::Close(connection) => {
                assert!(self.sockets.remove(&connection).is_some(), "closes an open connection");
            }
        }
    }

    fn open(&mut self, connection: ConnectionId, peer: u8) {
        assert!(self.sockets.values().all(|socket| socket.peer != peer), "two connections to {peer}");
        self.sockets.insert(connection, Socket { peer, ..Socket::default() });
    }

    fn live(&self) -> NodeSet {
        self.fixture.engine.live_nodes()
    }

    fn accept(&mut self, from: u8) {
        self.accepted += 1;
        let connection = ConnectionId::Accepted(self.accepted);
        let live = self.live().iter().any(|num| num.get() == from);
        let address = Address([10, 0, 0, from]);
        let cluster = self.fixture.engine.cluster();
        let configured =
            cluster.is_some_and(|cluster| cluster.nodes().any(|node| node.address == Some(address)));
        let already_connected = self.sockets.values().any(|socket| socket.peer == from);
        let should_accept = from > OWN && live && configured && !already_connected;

        // A connection that the engine must reject belongs to no peer. Give it the invalid number `u8::MAX`.
        let peer = if should_accept { from } else { u8::MAX };
        self.sockets.insert(connection, Socket { peer, established: true, ..Socket::default() });
        self.input(NetEvent::Accepted { connection, from: address, port: 4000 });

        // The engine also runs its timers while it handles the connection, so the node may self-fence. A
        // fenced node may either accept or reject the connection.
        let accepted = self.sockets.contains_key(&connection);
        assert!(self.fenced || accepted == should_accept, "accepts {from}: {accepted}, not {should_accept}");
    }

    fn pick_connection(&self, choice: u8) -> Option<ConnectionId> {
        self.sockets.keys().nth(usize::from(choice) % self.sockets.len().max(1)).copied()
    }

    fn connected(&mut self, choice: u8) {
        let Some(connection) = self.pick_connection(choice) else { return };
        let Some(socket) = self.sockets.get_mut(&connection) else { return };
        if !core::mem::replace(&mut socket.established, true) {
            self.input(NetEvent::Connected { connection, port: 4000 });
        }
    }

    fn send_handshake(&mut self, choice: u8, corruption: Option<(usize, u8)>) {
        let [idle, keepalive, reconnect] = TIMEOUTS_MS;
        let mut bytes = Handshake::new((DEAD_THRESHOLD - 1) * 2000, idle, keepalive, reconnect).encode();
        if let Some((at, byte)) = corruption {
            bytes[at] ^= byte;
        }
        self.receive(choice, &bytes);
    }

    fn message(&mut self, choice: u8, message: Message<'_>) {
        let mut bytes = message.header().expect("a payload that fits").to_vec();
        bytes.extend_from_slice(message.payload());
        self.receive(choice, &bytes);
    }

    fn receive(&mut self, choice: u8, bytes: &[u8]) {
        let Some(connection) = self.pick_connection(choice) else { return };
        let Some(socket) = self.sockets.get_mut(&connection).filter(|socket| socket.established) else {
            return;
        };
        socket.received.extend_from_slice(bytes);

        // Every complete request after the handshake must be answered, up to the first invalid message.
        let mut at = 32;
        let mut requests = 0;
        while let Some(Ok(Some((message, length)))) = socket.received.get(at..).map(Message::decode) {
            requests += usize::from(matches!(message, Message::Request { .. } | Message::KeepaliveRequest));
            at += length;
        }
        socket.requests = requests;

        self.input(NetEvent::Received(connection, bytes));
        if self.fenced {
            return;
        }
        if let Some(socket) = self.sockets.get(&connection) {
            assert_eq!(socket.responses, socket.requests, "answers");
        }
    }

    fn close(&mut self, choice: u8, how: CloseCause) {
        let Some(connection) = self.pick_connection(choice) else { return };
        self.sockets.remove(&connection);
        self.closing = Some(connection);
        self.input(NetEvent::Closed(connection, how));
        self.closing = None;
    }

    /// Tries to remove a node. This must succeed, unless the node is the local node or a connection pins it.
    fn remove_node(&mut self, num: u8) {
        let exists = |harness: &Self| {
            let path = format!("cluster/c/node/n{num}");
            tree_setup::find(&harness.fixture.engine, View::Config, &path).is_some()
        };

        let before = exists(self);
        self.fixture.rmdir("cluster/c/node", &format!("n{num}"));
        self.perform();

        let pinned = num == OWN || self.sockets.values().any(|socket| socket.peer == num);
        if !self.fenced {
            assert_eq!(exists(self), before && pinned, "whether node {num} exists, pinned: {pinned}");
        }
    }

    /// Checks the invariants that hold between any two engine calls.
    fn check(&self) {
        if self.fenced {
            return;
        }

        let status = self.fixture.engine.status_without_regions();
        let live = self.live();
        let made = status.peers.iter().filter(|peer| peer.is_outbound.is_some()).map(|peer| peer.num.get());
        let connected: BTreeSet<u8> = self.sockets.values().map(|socket| socket.peer).collect();
        assert!(made.eq(connected), "a socket of each peer at most");
        for peer in &status.peers {
            assert!(peer.inbox < 32.max(24 + PAYLOAD_MAX), "too much buffered input: {peer:?}");
            assert!(live.contains(peer.num), "a peer is not live: {peer:?}");
        }

        let Some(quorum) = status.quorum else { return };
        assert_eq!(quorum.heartbeating, live);
        for peer in &status.peers {
            let is_connected = peer.phase == PeerPhase::Connected;
            assert_eq!(quorum.connected.contains(peer.num), is_connected, "{peer:?}");
        }
        let is_undecided = |num| quorum.heartbeating.contains(num) != quorum.connected.contains(num);
        assert!(quorum.holds.iter().all(|hold| is_undecided(hold.node)), "{:?}", quorum.holds);
    }
}
