//! Tests of the disk heartbeat together with o2net and quorum: connections to live nodes, the negotiation of
//! the write timeout, and network partitions.
//!
//! The dead threshold is 7, so the write timeout is 12 s and the quorum delay is 18 s.

use super::super::timeout_negotiation::{NEGO_APPROVE_MSG, NEGO_TIMEOUT_MSG, key};
use super::*;
use crate::address::Address;
use crate::ids::ConnectionId;
use crate::log_record::Topic;
use crate::messages::net_io::{CloseCause, NetEvent, NetRequest};
use crate::messages::net_wire::{Handshake, Message, MessageKind, SystemStatus, Ticket};
use crate::quorum::QuorumNote;
use crate::testing::name;

const GENERATION: u64 = 3;

fn address(node: u8) -> Address {
    Address([10, 0, 0, node])
}

/// The kind of a negotiation message for region R.
fn kind(message: u16) -> MessageKind {
    MessageKind { message, key: key(0, &name("R")) }
}

impl Sim {
    /// Returns a simulation in which region R is steady. The nodes in `peers` are live, but not connected.
    fn with_peers(local: &str, peers: &[u8]) -> Self {
        let mut sim = Self::with_nodes(local, &[0, 1, 2, 3]);
        sim.harness.write("cluster/c/heartbeat/dead_threshold", "7").unwrap();
        sim.add_region('R');
        sim.steady('R');
        sim.run_with_peers(peers, 6);
        sim
    }

    /// Runs for `secs` seconds, during which the nodes in `peers` heartbeat.
    fn run_with_peers(&mut self, peers: &[u8], secs: u64) {
        for _ in 0..secs {
            for &peer in peers {
                self.put(peer.into(), block(peer, self.harness.mono.as_secs(), GENERATION));
            }
            self.harness.wait(1000);
            self.serve();
        }
    }

    /// The local node's last attempt to connect to `peer`.
    fn attempt(&self, peer: u8) -> ConnectionId {
        let attempt = self.harness.log.iter().rev().find_map(|action| match action {
            Action::Net(NetRequest::Connect { connection, to, .. }) if *to == address(peer) => {
                Some(*connection)
            }
            _ => None,
        });
        attempt.unwrap()
    }

    /// Establishes the connection to a peer with a lower number.
    fn connect(&mut self, peer: u8) -> ConnectionId {
        let connection = self.attempt(peer);
        self.harness.input(Input::Net(NetEvent::Connected { connection, port: 40_000 }));
        self.receive_handshake(connection);
        connection
    }

    /// Establishes the connection from a peer with a higher number.
    fn accept(&mut self, peer: u8) -> ConnectionId {
        let connection = ConnectionId::Accepted(peer.into());
        self.harness.input(Input::Net(NetEvent::Accepted { connection, from: address(peer), port: 40_000 }));
        self.receive_handshake(connection);
        connection
    }

    fn receive_handshake(&mut self, connection: ConnectionId) {
        let handshake = Handshake::new(12_000, 30_000, 2000, 2000).encode();
        self.harness.input(Input::Net(NetEvent::Received(connection, &handshake)));
    }

    fn receive(&mut self, connection: ConnectionId, message: Message<'_>) {
        let bytes = [&message.header().unwrap(), message.payload()].concat();
        self.harness.input(Input::Net(NetEvent::Received(connection, &bytes)));
    }

    fn receive_negotiation(&mut self, connection: ConnectionId, message: u16, from: u8) {
        self.receive(
            connection,
            Message::Request { kind: kind(message), ticket: 1.into(), payload: &[from] },
        );
    }

    /// Establishes the connections to these peers with lower numbers, and then loses them.
    fn connect_and_lose(&mut self, peers: &[u8]) {
        for &peer in peers {
            let connection = self.connect(peer);
            self.harness.input(Input::Net(NetEvent::Closed(connection, CloseCause::Ended)));
        }
    }

    /// The messages that the local node has sent, without its handshakes.
    fn sent(&self) -> impl Iterator<Item = Message<'_>> {
        self.harness.log.iter().filter_map(|action| match action {
            Action::Net(NetRequest::Send { bytes, .. }) => Some(Message::decode(bytes).ok()??.0),
            _ => None,
        })
    }

    /// The tickets of the negotiation messages of this type that the local node has sent.
    fn sent_negotiations(&self, message: u16) -> Vec<Ticket> {
        let tickets = self.sent().filter_map(|sent| match sent {
            Message::Request { kind: sent_kind, ticket, .. } if sent_kind == kind(message) => Some(ticket),
            _ => None,
        });
        tickets.collect()
    }
}

/// Node 2 stays live while its directory is removed, so no up event follows its new number.
#[test]
fn live_node_can_connect_once_it_has_its_number() {
    let mut sim = Sim::with_peers("n0", &[2]);
    sim.harness.rmdir("cluster/c/node/n2").unwrap();

    sim.harness.node(2);
    sim.accept(2);

    assert_eq!(sim.log_lines("Accepted connection from node n2").len(), 1);
}

#[test]
fn master_extends_the_write_timeout_only_when_every_live_node_has_asked() {
    for (asking, approvals, fences) in [(&[1][..], 0, 1), (&[1, 2], 2, 0)] {
        let mut sim = Sim::with_peers("n0", &[1, 2]);
        let connections = BTreeMap::from([1, 2].map(|peer| (peer, sim.accept(peer))));
        sim.fault.insert('R', Fault::Hang);
        sim.wait(6000);

        for peer in asking {
            sim.receive_negotiation(connections[peer], NEGO_TIMEOUT_MSG, *peer);
        }
        sim.wait(6000);

        assert_eq!(sim.sent_negotiations(NEGO_APPROVE_MSG).len(), approvals, "{asking:?}");
        assert_eq!(sim.fence_count(), fences, "{asking:?}");
    }
}

#[test]
fn approval_from_the_master_restarts_the_write_timeout() {
    let mut sim = Sim::with_peers("n1", &[0]);
    let master = sim.connect(0);
    sim.fault.insert('R', Fault::Hang);
    sim.wait(7000);

    sim.receive_negotiation(master, NEGO_APPROVE_MSG, 0);

    sim.wait(11_999);
    assert_eq!(sim.fence_count(), 0);
    sim.wait(1);
    assert_eq!(sim.fence_count(), 1);
}

#[test]
fn hung_node_asks_the_master_again_once_its_last_request_is_answered() {
    for (is_answered, requests) in [(false, 1), (true, 2)] {
        let mut sim = Sim::with_peers("n1", &[0]);
        let master = sim.connect(0);
        sim.fault.insert('R', Fault::Hang);
        sim.wait(6000);

        if is_answered {
            let ticket = sim.sent_negotiations(NEGO_TIMEOUT_MSG)[0];
            let kind = kind(NEGO_TIMEOUT_MSG);
            sim.receive(master, Message::Status { kind, ticket, system: SystemStatus::Ok, status: 0 });
        }
        sim.receive_negotiation(master, NEGO_APPROVE_MSG, 0);
        sim.wait(6000);

        assert_eq!(sim.sent_negotiations(NEGO_TIMEOUT_MSG).len(), requests, "answered: {is_answered}");
    }
}

#[test]
fn node_without_quorum_fences_after_the_quorum_delay() {
    let mut sim = Sim::with_peers("n1", &[0]);

    sim.connect_and_lose(&[0]);

    sim.run_with_peers(&[0], 17);
    assert_eq!(sim.fence_count(), 0);
    sim.run_with_peers(&[0], 1);
    assert_eq!(sim.fence_count(), 1);
}

/// A keepalive request to node 2 is due at the instant of the quorum decision.
#[test]
fn node_that_loses_quorum_sends_nothing_more() {
    for (peers, lost, fences, keepalives) in [(&[0, 2][..], &[0][..], 0, 1), (&[0, 1, 2], &[0, 1], 1, 0)] {
        let mut sim = Sim::with_peers("n3", peers);
        let connection = sim.connect(2);
        sim.connect_and_lose(lost);
        sim.run_with_peers(peers, 16);
        sim.receive(connection, Message::KeepaliveAnswer);
        let sent_before = sim.sent().count();

        sim.run_with_peers(peers, 2);

        assert_eq!(sim.fence_count(), fences, "{lost:?}");
        assert_eq!(sim.sent().count() - sent_before, keepalives, "{lost:?}");
    }
}

/// Returns a simulation in which node 3 has lost its connection to node 0. The quorum decision waits for the
/// hold on node 2, which has never connected. The next heartbeat cycle finds that node 2 has stopped.
fn with_pending_decision() -> Sim {
    let mut sim = Sim::with_peers("n3", &[0, 2]);
    sim.connect_and_lose(&[0]);
    sim.run_with_peers(&[0, 2], 20);
    assert_eq!(sim.fence_count(), 0);

    sim.put(2, block(2, 1000, 0));
    sim
}

/// The read that clears the last hold also submits the next heartbeat write.
#[test]
fn node_that_loses_quorum_during_a_cycle_does_not_write_its_block() {
    let mut sim = with_pending_decision();
    let writes = sim.writes.len();

    sim.run_with_peers(&[0], 2);

    assert_eq!(sim.fence_count(), 1);
    assert_eq!(sim.writes.len(), writes);
}

/// The down event of node 2 closes the connection attempt to that node, and causes the fence.
#[test]
fn fence_delays_but_keeps_the_actions_that_write_nothing() {
    let mut sim = with_pending_decision();
    let close = Action::Net(NetRequest::Close(sim.attempt(2)));

    sim.run_with_peers(&[0], 2);

    let mut from_fence = sim.harness.log.iter().skip_while(|action| !matches!(action, Action::Fence { .. }));
    assert!(from_fence.any(|action| *action == close));
}

/// The warning is due after the quorum delay plus the idle timeout of 30 s.
#[test]
fn live_node_that_never_connects_causes_a_warning() {
    let mut sim = Sim::with_peers("n0", &[2]);

    sim.run_with_peers(&[2], 50);

    assert_eq!(sim.log_lines("quorum hold on node 2 has lasted 48 s").len(), 1);
}

#[test]
fn decision_to_stay_is_logged_and_kept_for_the_status() {
    let mut sim = Sim::with_peers("n0", &[2]);
    let connection = sim.accept(2);

    sim.harness.input(Input::Net(NetEvent::Closed(connection, CloseCause::Ended)));
    sim.run_with_peers(&[2], 18);

    let (_, decision) = sim.harness.engine.status().quorum.unwrap().decided.unwrap();
    assert!(!decision.must_fence());
    let note = Note::Quorum(QuorumNote::Decided(decision));
    assert_eq!(sim.harness.logged(&Action::Watched(Topic::Decision, note)), 1);
}

#[test]
fn connected_node_causes_no_warning() {
    let mut sim = Sim::with_peers("n0", &[2]);
    let connection = sim.accept(2);

    for _ in 0..5 {
        sim.run_with_peers(&[2], 10);
        sim.receive(connection, Message::KeepaliveAnswer);
    }

    assert_eq!(sim.log_lines("has lasted").len(), 0);
}

#[test]
fn only_an_unknown_key_is_logged_with_the_order_of_regions() {
    for (system, hints) in [(SystemStatus::NoHandler, 1), (SystemStatus::Overflow, 0)] {
        let mut sim = Sim::with_peers("n1", &[0]);
        let master = sim.connect(0);
        sim.fault.insert('R', Fault::Hang);
        sim.wait(6000);

        let ticket = sim.sent_negotiations(NEGO_TIMEOUT_MSG)[0];
        sim.receive(master, Message::Status { kind: kind(NEGO_TIMEOUT_MSG), ticket, system, status: 0 });

        assert_eq!(sim.log_lines("send NEGO_TIMEOUT msg to node 0 fail").len(), 1);
        assert_eq!(sim.log_lines("start the same regions in the same order").len(), hints, "{system:?}");
    }
}

#[test]
fn removed_region_has_no_message_handler() {
    let mut sim = Sim::with_peers("n0", &[2]);
    let connection = sim.accept(2);
    sim.add_region('S');
    sim.remove('S');

    let kind = MessageKind { message: NEGO_TIMEOUT_MSG, key: key(0, &name("S")) };
    let ticket = 1.into();
    sim.receive(connection, Message::Request { kind, ticket, payload: &[2] });

    let reply = Message::Status { kind, ticket, system: SystemStatus::NoHandler, status: 0 };
    assert_eq!(sim.sent().last(), Some(reply));
}

/// As in the kernel, the removal cancels the quorum delay (`o2net_disconnect_node`).
#[test]
fn lost_connection_to_a_removed_node_causes_no_fence() {
    let mut sim = Sim::with_peers("n1", &[0]);
    sim.connect_and_lose(&[0]);

    sim.harness.rmdir("cluster/c/node/n0").unwrap();
    sim.run_with_peers(&[0], 30);

    assert_eq!(sim.fence_count(), 0);
}

#[test]
fn call_at_the_end_of_the_quorum_delay_finds_the_node_fenced() {
    let mut sim = Sim::with_peers("n1", &[0]);
    sim.connect_and_lose(&[0]);
    sim.run_with_peers(&[0], 17);

    sim.harness.mono += Duration::from_secs(1);

    assert_eq!(sim.harness.mkdir("cluster/c/node/new"), Err(Refusal::ShuttingDown));
}

/// Node 3 never connects, so its quorum hold has a timer.
#[test]
fn fenced_node_answers_no_keepalive_and_has_no_timers() {
    let mut sim = Sim::with_peers("n0", &[2, 3]);
    let connection = sim.accept(2);
    sim.harness.wait(12_000);
    assert_eq!(sim.fence_count(), 1);

    sim.receive(connection, Message::KeepaliveRequest);

    assert_eq!(sim.sent().count(), 0);
    assert_eq!(sim.harness.engine.poll_timeout(), None);
}

#[test]
fn clearing_the_local_node_stops_quorum() {
    let mut sim = Sim::with_peers("n1", &[0]);
    sim.connect_and_lose(&[0]);

    sim.harness.write("cluster/c/node/n1/local", "0").unwrap();

    assert_eq!(sim.harness.engine.status().quorum, None);
    assert_eq!(sim.fence_count(), 0);
}

/// Returns a simulation with three global regions, of which R hangs and has timed out. One more failed region
/// would fence the node.
fn with_failed_global_region(local: &str, peer: u8) -> Sim {
    let mut sim = Sim::with_nodes(local, &[0, 1]);
    sim.harness.write("cluster/c/heartbeat/dead_threshold", "7").unwrap();
    sim.harness.write("cluster/c/heartbeat/mode", "global").unwrap();
    for region in ['R', 'A', 'E'] {
        sim.add_region(region);
        sim.steady(region);
    }
    sim.wait(4000);
    sim.run_with_peers(&[peer], 6);

    sim.fault.insert('R', Fault::Hang);
    sim.wait(12_000);
    assert_eq!(sim.debugfs("failed_regions"), "0 \n");
    sim
}

#[test]
fn late_approval_revives_a_failed_global_region() {
    let mut sim = with_failed_global_region("n1", 0);

    let master = sim.connect(0);
    sim.receive_negotiation(master, NEGO_APPROVE_MSG, 0);

    assert_eq!(sim.debugfs("failed_regions"), "\n");
}

#[test]
fn late_request_revives_a_failed_global_region_on_the_master() {
    let mut sim = with_failed_global_region("n0", 1);

    let peer = sim.accept(1);
    sim.receive_negotiation(peer, NEGO_TIMEOUT_MSG, 1);
    sim.wait(1000);

    assert_eq!(sim.debugfs("failed_regions"), "\n");
}
