//! Tests of connection setup: which node connects, when it retries, and which connections are accepted.

use super::*;
use crate::error::Errno;

const REFUSED: CloseCause = CloseCause::Reset(Errno(111));

#[test]
fn the_higher_node_connects_when_it_sees_the_lower_one() {
    let mut net = Fixture::new(2);
    net.up(2);
    net.wait(9000);
    assert!(net.effects.is_empty(), "the local node is not a peer: {:?}", net.effects);
    net.up(1);
    net.up(5);
    net.wait(0);
    let connection = ConnectionId::Made(1);
    let from = Address([10, 9, 0, 2]);
    let to = Address([10, 9, 0, 1]);
    let connect = NetRequest::Connect { connection, from, to, port: 7777 };
    let asked: Vec<_> =
        net.effects.iter().filter(|(_, effect)| matches!(effect, Effect::Action(_))).collect();
    assert_eq!(asked, [&(9000, Effect::Action(Action::Net(connect)))]);
    assert_eq!(net.pins(), [(1, 1)]);
    net.event(NetEvent::Connected { connection, port: 50_000 });
    // The handshake of a kernel with the same timeouts.
    let handshake = b"\0\0\0\0\0\0\0\x0b\0\0\0\0\0\0\0\x01\0\0\x2e\xe0\0\0\x13\x88\0\0\x03\xe8\0\0\x03\xe8";
    assert_eq!(net.sent(connection), handshake);
    assert!(net.log_lines().is_empty(), "{:?}", net.log_lines());
    assert!(net.edges().is_empty(), "{:?}", net.edges());
    assert!(net.net.connected().is_empty(), "{:?}", net.net.connected());
    net.receive_handshake(connection);
    assert_eq!(net.log_lines(), ["o2net: Connected to node n1 (num 1) at 10.9.0.1:7777"]);
    assert_eq!(net.edges(), [(9000, 1, ConnectionEdge::Up)]);
    assert_eq!(net.net.connected().to_string(), "1 ");
}

#[test]
fn lower_node_accepts_and_sends_its_handshake_immediately() {
    let mut net = Fixture::new(1);
    net.up(2);
    net.wait(100);
    let connection = net.accept(7, 2);
    assert_eq!(net.sent(connection).len(), HANDSHAKE_BYTES);
    assert!(net.log_lines().is_empty(), "{:?}", net.log_lines());
    assert!(net.net.connected().is_empty(), "{:?}", net.net.connected());
    net.receive_handshake(connection);
    assert_eq!(net.log_lines(), ["o2net: Accepted connection from node n2 (num 2) at 10.9.0.2:7777"]);
    assert!(net.attempts().is_empty());
    assert_eq!((net.pins(), net.net.socket_count()), (Vec::from([(2, 1)]), 1));
}

#[test]
fn rejected_connection_is_closed_and_logged() {
    let (mut net, connection) = Fixture::connected(3, 5);
    let mut refused = |from: u8, line: &str| {
        let before = net.net.socket_count();
        net.effects.clear();
        let rejected = net.accept(u64::from(from) + 10, from);
        assert_eq!(net.closed(), [(0, rejected)]);
        assert_eq!(net.net.socket_count(), before);
        assert!(net.sent(rejected).is_empty(), "{:?}", net.sent(rejected));
        assert!(net.pins().is_empty(), "{:?}", net.pins());
        assert_eq!(net.log_lines(), [line]);
    };

    refused(99, "o2net: Attempt to connect from unknown node at 10.9.0.99:40000");
    refused(
        2,
        "o2net: Unexpected connect attempt seen at node 'n3' (3, 10.9.0.3:7777) from node 'n2' (2, 10.9.0.2:40000)",
    );
    refused(
        3,
        "o2net: Unexpected connect attempt seen at node 'n3' (3, 10.9.0.3:7777) from node 'n3' (3, 10.9.0.3:40000)",
    );
    refused(4, "o2net: attempt to connect from node 'n4' at 10.9.0.4:40000 but it isn't heartbeating");
    refused(
        5,
        "o2net: Attempt to connect from node 'n5' at 10.9.0.5:40000 but it already has an open connection",
    );

    // Events of refused connections are ignored.
    net.effects.clear();
    net.receive(ConnectionId::Accepted(12), &[0; 64]);
    net.event(NetEvent::Closed(ConnectionId::Accepted(15), CloseCause::Ended));
    assert!(net.effects.is_empty());

    net.message(connection, WireMessage::KeepaliveRequest);
    assert_eq!(net.sent(connection).len(), 24);
}

#[test]
fn refused_connection_is_retried_and_logged_every_second() {
    let mut net = Fixture::new(2);
    net.up(1);
    for _ in 0..11 {
        net.wait(1);
        let attempt = net.attempt();
        net.event(NetEvent::Closed(attempt, REFUSED));
        net.wait(999);
    }
    let times: Vec<_> = net.attempts().iter().map(|(at, _)| *at).take(11).collect();
    assert_eq!(times, (0..11).map(|second| second * 1000).collect::<Vec<_>>());
    let (expired, refused): (Vec<_>, Vec<_>) =
        net.timed_log_lines().into_iter().partition(|(_, line)| line.contains("No connection"));
    assert_eq!(refused.len(), 11);
    let line = "o2net: Connection to node n1 (num 1) at 10.9.0.1:7777 shutdown, state 7";
    assert!(refused.iter().all(|(_, logged)| logged == line));
    assert!((1..=2).contains(&expired.len()), "{expired:?}");
    assert!(net.closed().is_empty(), "{:?}", net.closed());
    assert!(net.edges().is_empty(), "{:?}", net.edges());
}

#[test]
fn unanswered_connect_is_retried_after_each_idle_timeout() {
    let mut net = Fixture::new(2);
    net.up(1);
    net.wait(16_000);
    let times: Vec<_> = net.attempts().iter().map(|(at, _)| *at).collect();
    assert_eq!(times, [0, 5000, 10_000, 15_000]);
    let line = "o2net: No connection established with node 1 after 5.0 seconds, check network and cluster configuration.";
    assert_eq!(net.timed_log_lines(), [5000, 10_000, 15_000].map(|at| (at, line.to_string())));
    assert_eq!((net.closed().len(), net.pins()), (3, Vec::from([(1, 1)])));
}

#[test]
fn lower_node_also_logs_a_missing_connection() {
    let mut net = Fixture::new(1);
    net.up(2);
    net.wait(10_000);
    assert_eq!(net.timed_log_lines().iter().map(|(at, _)| *at).collect::<Vec<_>>(), [5000, 10_000]);
    assert!(net.attempts().is_empty());
}

#[test]
fn rejected_handshake_is_retried_after_the_idle_timeout() {
    let mut net = Fixture::new(2);
    net.up(1);
    net.wait(300);
    for turn in 0..3 {
        let connection = net.attempt();
        net.event(NetEvent::Connected { connection, port: 1 });
        let theirs = Timing { heartbeat: Duration::from_secs(16), ..TIMING };
        net.receive(connection, &theirs.handshake().encode());
        assert_eq!(net.closed().last(), Some(&(300 + turn * 5000, connection)));
        net.wait(5000);
    }
    let times: Vec<_> = net.attempts().iter().map(|(at, _)| *at).collect();
    assert_eq!(times, [0, 5000, 10_000, 15_000]);
    let line = "o2net: node n1 (num 1) at 10.9.0.1:7777 uses a heartbeat timeout of 16000 ms, but we use 12000 ms \
                locally. Disconnecting.";
    assert_eq!(net.log_lines().iter().filter(|logged| *logged == line).count(), 3);
    assert!(net.edges().is_empty(), "a rejected peer is not reported to quorum");
}

#[test]
fn user_mode_node_rejects_disk_mode_peer() {
    let mut net = Fixture::new(1);
    net.timing = Timing { heartbeat: Duration::ZERO, quorum_delay: None, ..TIMING };
    net.up(2);
    net.establish_inbound(1, 2);
    let line = "o2net: node n2 (num 2) at 10.9.0.2:7777 uses a heartbeat timeout of 12000 ms, but we use 0 ms \
                locally. Disconnecting.";
    assert_eq!(net.log_lines(), [line]);
}

#[test]
fn partial_handshake_times_out() {
    let mut net = Fixture::new(1);
    net.up(2);
    let connection = net.accept(1, 2);
    let handshake = TIMING.handshake().encode();
    net.receive(connection, &handshake[..31]);
    net.wait(5000);
    assert_eq!((net.closed().len(), net.net.socket_count(), net.pins().len()), (1, 0, 0));
    // A handshake may come byte by byte.
    let connection = net.accept(2, 2);
    handshake.iter().for_each(|byte| net.receive(connection, &[*byte]));
    assert_eq!(net.net.connected().len(), 1);
}

#[test]
fn lost_connection_is_retried_after_the_expiry_timer() {
    for (closing, state) in [(CloseCause::Ended, 8), (REFUSED, 7)] {
        let (mut net, connection) = Fixture::outbound();
        net.wait(700);
        net.effects.clear();
        net.event(NetEvent::Closed(connection, closing));
        let peer = "node n1 (num 1) at 10.9.0.1:7777";
        let shutdown = format!("o2net: Connection to {peer} shutdown, state {state}");
        assert_eq!(net.log_lines(), [shutdown, format!("o2net: No longer connected to {peer}")]);
        assert_eq!(net.edges(), [(700, 1, ConnectionEdge::Error)]);
        net.wait(30_000);
        // The reconnect delay ends at 1000 ms. After a lost connection, the node also waits for one idle
        // timeout (5000 ms) before it tries again.
        assert_eq!(net.attempts().first().map(|(at, _)| *at), Some(6000));
        assert_eq!(net.edges()[1..], [(18_700, 1, ConnectionEdge::StillUp)]);
    }
}

#[test]
fn lower_node_accepts_a_reconnect_immediately() {
    let (mut net, connection) = Fixture::connected(1, 2);
    net.event(NetEvent::Closed(connection, REFUSED));
    net.establish_inbound(2, 2);
    assert_eq!(net.net.connected().len(), 1);
    let edges: Vec<_> = net.edges().into_iter().map(|(_, _, edge)| edge).collect();
    assert_eq!(edges, [ConnectionEdge::Error, ConnectionEdge::Up]);
}

#[test]
fn a_node_that_is_down_is_closed_and_forgotten() {
    let (mut net, connection) = Fixture::connected(1, 2);
    net.down(2);
    assert_eq!(net.closed(), [(0, connection)]);
    assert_eq!(net.log_lines(), ["o2net: No longer connected to node n2 (num 2) at 10.9.0.2:7777"]);
    assert_eq!((net.net.next_timeout(), net.net.socket_count(), net.pins()), (None, 0, Vec::from([(2, -1)])));
    net.effects.clear();
    net.message(connection, WireMessage::KeepaliveRequest);
    net.wait(60_000);
    assert!(net.effects.is_empty());
    // When the node is up again, it can connect immediately.
    net.up(2);
    net.establish_inbound(2, 2);
    assert_eq!(net.net.connected().len(), 1);
}

#[test]
fn failed_connect_call_is_logged_and_retried() {
    let mut net = Fixture::new(2);
    net.up(1);
    net.wait(0);
    let attempt = net.attempt();
    net.event(NetEvent::Closed(attempt, CloseCause::NotTried(Errno(101))));
    let line = "o2net: Connect attempt to node n1 (num 1) at 10.9.0.1:7777 failed with errno -101";
    assert_eq!(net.log_lines(), [line]);
    net.wait(1000);
    assert_eq!(net.attempts().len(), 2);
}

#[test]
fn start_adds_live_peers_and_stop_disconnects_them() {
    let mut net = Fixture::new(3);
    net.with_net(|net, cx| net.stop(cx));
    net.up(1);
    net.accept(1, 5);
    assert!(net.net.next_timeout().is_none());
    assert_eq!(net.net.socket_count(), 0);
    let up: NodeSet = [node(1), node(3), node(5)].into_iter().collect();
    net.with_net(|net, cx| net.start(node(3), &up, cx));
    net.wait(0);
    let five = net.accept(2, 5);
    assert_eq!((net.attempts().len(), net.net.socket_count()), (1, 2));
    net.effects.clear();
    net.with_net(|net, cx| net.stop(cx));
    assert_eq!(net.closed(), [(0, ConnectionId::Made(1)), (0, five)]);
    assert_eq!(net.net.next_timeout(), None);
}

#[test]
fn established_connection_ignores_a_repeated_connect_result() {
    let (mut net, connection) = Fixture::outbound();
    net.effects.clear();

    net.event(NetEvent::Connected { connection, port: 2 });

    assert_eq!(net.sent(connection), [], "the handshake is sent only once");
    assert_eq!(net.net.connected().iter().collect::<Vec<_>>(), [node(1)]);
}

#[test]
fn repeated_up_event_ends_the_wait_after_a_lost_connection() {
    let (mut net, connection) = Fixture::outbound();
    net.event(NetEvent::Closed(connection, CloseCause::Ended));
    net.wait(2000);

    net.up(1);
    net.wait(0);

    assert_eq!(net.attempts().last(), Some(&(2000, ConnectionId::Made(2))));
}

#[test]
fn repeated_up_event_cancels_the_reconnect_delay() {
    let mut net = Fixture::new(2);
    net.up(1);
    net.wait(100);

    net.up(1);
    net.event(NetEvent::Closed(net.attempt(), REFUSED));
    net.wait(0);

    assert_eq!(net.attempts().last(), Some(&(100, ConnectionId::Made(2))));
}

#[test]
fn status_has_the_port_and_the_times_of_the_handshake_and_the_last_message() {
    let status = |net: &Fixture| net.net.peers[&node(1)].status();
    let mut net = Fixture::new(2);
    net.up(1);
    net.wait(100);

    let connection = net.establish_outbound();
    assert_eq!(status(&net).port, Some(1));
    assert_eq!(status(&net).last_received, Some(at_ms(100)));

    net.wait(200);
    net.message(connection, WireMessage::KeepaliveRequest);
    assert_eq!(status(&net).since, Some(at_ms(100)));
    assert_eq!(status(&net).last_received, Some(at_ms(300)));
}
