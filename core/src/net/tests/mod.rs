//! The fixture for the o2net tests. Each test drives a single node.
//!
//! The expected times and log messages were observed on real kernels (`tests/kernels/harness/partition/scenarios`). The
//! times leave out the slack of the kernel's timers.

mod connecting;
mod idle;
mod messages;

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use super::*;
use crate::call_context::Call;
use crate::effect::Effect;
use crate::ids::ItemId;
use crate::messages::net_wire::{HANDSHAKE_BYTES, Message as WireMessage};
use crate::nodeman::NodeFile;
use crate::testing::{at_ms, name, node};

/// `heartbeat` and `quorum_delay` follow from a dead threshold of 7.
const TIMING: Timing = Timing {
    idle: Duration::from_millis(5000),
    keepalive: Duration::from_millis(1000),
    reconnect: Duration::from_millis(1000),
    heartbeat: Duration::from_secs(12),
    quorum_delay: Some(Duration::from_secs(18)),
};

/// One listening node in a cluster of n1 to n5, at 10.9.0.1 to 10.9.0.5.
struct Fixture {
    nodes: NodeManager,
    net: Net,
    timing: Timing,
    now: u64,
    /// All effects so far, each with its time in milliseconds.
    effects: Vec<(u64, Effect)>,
}

impl Fixture {
    fn new(own: u8) -> Self {
        let mut nodes = NodeManager::default();
        nodes.make_cluster(ItemId(100), &name("c")).unwrap();
        let call = Call::internal(crate::Now::default());
        for num in 1..=5 {
            let id = ItemId(num);
            nodes.make_node(id, &name(&format!("n{num}"))).unwrap();
            let mut effects = Effects::default();
            for (file, value) in [
                (NodeFile::Port, String::from("7777")),
                (NodeFile::Address, format!("10.9.0.{num}")),
                (NodeFile::Num, num.to_string()),
            ] {
                nodes.store_node(call, id, file, value.as_bytes(), &mut effects).unwrap();
            }
        }
        let mut fixture = Self { nodes, net: Net::default(), timing: TIMING, now: 0, effects: Vec::new() };
        fixture.with_net(|net, cx| net.start(node(own), &NodeSet::EMPTY, cx));
        fixture
    }

    fn with_net(&mut self, call: impl FnOnce(&mut Net, NetContext<'_>)) {
        let mut effects = Effects::default();
        let now = at_ms(self.now);
        let cx = NetContext { now, nodes: &self.nodes, timing: self.timing, effects: &mut effects };
        call(&mut self.net, cx);
        self.effects.extend(effects.take().into_iter().map(|effect| (self.now, effect)));
    }

    fn up(&mut self, num: u8) {
        self.with_net(|net, cx| net.heartbeat_up(node(num), cx));
    }

    fn down(&mut self, num: u8) {
        self.with_net(|net, cx| net.disconnect(node(num), cx));
    }

    fn event(&mut self, event: NetEvent<'_>) {
        self.with_net(|net, cx| net.handle(event, cx));
    }

    fn accept(&mut self, id: u64, from: u8) -> ConnectionId {
        let connection = ConnectionId::Accepted(id);
        let from = Address([10, 9, 0, from]);
        self.event(NetEvent::Accepted { connection, from, port: 40_000 });
        connection
    }

    fn receive(&mut self, connection: ConnectionId, bytes: &[u8]) {
        self.event(NetEvent::Received(connection, bytes));
    }

    fn receive_handshake(&mut self, connection: ConnectionId) {
        self.receive(connection, &TIMING.handshake().encode());
    }

    fn message(&mut self, connection: ConnectionId, message: WireMessage<'_>) {
        self.receive(connection, &[&message.header().unwrap(), message.payload()].concat());
    }

    /// Accepts a connection and receives the peer's handshake.
    fn establish_inbound(&mut self, id: u64, from: u8) -> ConnectionId {
        let connection = self.accept(id, from);
        self.receive_handshake(connection);
        connection
    }

    /// Completes the last connection attempt and receives the peer's handshake.
    fn establish_outbound(&mut self) -> ConnectionId {
        let connection = self.attempt();
        self.event(NetEvent::Connected { connection, port: 1 });
        self.receive_handshake(connection);
        connection
    }

    /// Returns a fixture with an established inbound connection from node `other`, which has the higher
    /// number.
    fn connected(own: u8, other: u8) -> (Self, ConnectionId) {
        let mut fixture = Self::new(own);
        fixture.up(other);
        let connection = fixture.establish_inbound(1, other);
        assert_eq!(fixture.net.connected().iter().collect::<Vec<_>>(), [node(other)]);
        fixture.effects.clear();
        (fixture, connection)
    }

    /// Returns a fixture for node 2 with an established outbound connection to node 1.
    fn outbound() -> (Self, ConnectionId) {
        let mut fixture = Self::new(2);
        fixture.up(1);
        fixture.wait(0);
        let connection = fixture.establish_outbound();
        (fixture, connection)
    }

    fn wait(&mut self, ms: u64) {
        let end = self.now + ms;
        while let Some(due) = self.net.next_timeout().filter(|due| *due <= at_ms(end)) {
            self.now = self.now.max(u64::try_from(due.since_start().as_millis()).unwrap());
            self.with_net(|net, cx| net.timeout(cx));
        }
        self.now = end;
    }

    fn attempt(&self) -> ConnectionId {
        self.attempts().last().unwrap().1
    }

    fn attempts(&self) -> Vec<(u64, ConnectionId)> {
        let attempts = self.effects.iter().filter_map(|(at, effect)| match effect {
            Effect::Action(Action::Net(NetRequest::Connect { connection, .. })) => Some((*at, *connection)),
            _ => None,
        });
        attempts.collect()
    }

    fn closed(&self) -> Vec<(u64, ConnectionId)> {
        let closed = self.effects.iter().filter_map(|(at, effect)| match effect {
            Effect::Action(Action::Net(NetRequest::Close(connection))) => Some((*at, *connection)),
            _ => None,
        });
        closed.collect()
    }

    fn sent(&self, over: ConnectionId) -> Vec<u8> {
        let sent = self.effects.iter().filter_map(|(_, effect)| match effect {
            Effect::Action(Action::Net(NetRequest::Send { connection, bytes })) if *connection == over => {
                Some(bytes)
            }
            _ => None,
        });
        sent.flatten().copied().collect()
    }

    fn edges(&self) -> Vec<(u64, u8, ConnectionEdge)> {
        let edges = self.effects.iter().filter_map(|(at, effect)| match effect {
            Effect::Connection(node, edge) => Some((*at, node.get(), *edge)),
            _ => None,
        });
        edges.collect()
    }

    fn timed_log_lines(&self) -> Vec<(u64, String)> {
        let lines = self.effects.iter().filter_map(|(at, effect)| match effect {
            Effect::Note(note @ Note::Net(_)) => Some((*at, note.to_string())),
            _ => None,
        });
        lines.collect()
    }

    fn log_lines(&self) -> Vec<String> {
        self.timed_log_lines().into_iter().map(|(_, line)| line).collect()
    }

    /// The nonzero pin counts, as (item id, count).
    fn pins(&self) -> Vec<(u64, i32)> {
        let mut pins: BTreeMap<u64, i32> = BTreeMap::new();
        for (_, effect) in &self.effects {
            match effect {
                Effect::Pin(item) => *pins.entry(item.0).or_default() += 1,
                Effect::Unpin(item) => *pins.entry(item.0).or_default() -= 1,
                _ => {}
            }
        }
        pins.into_iter().filter(|(_, pins)| *pins != 0).collect()
    }
}
