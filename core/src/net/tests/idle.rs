//! Tests of keepalives, the idle timeout and the quorum delay.

use super::*;

const IDLE: &str = "o2net: Connection to node n2 (num 2) at 10.9.0.2:7777 has been idle for 5.0 secs.";

#[test]
fn quiet_peer_gets_keepalives_and_any_message_resets_the_idle_timer() {
    let (mut net, connection) = Fixture::connected(1, 2);
    net.wait(999);
    assert!(net.effects.is_empty());
    net.wait(1);
    let ask = WireMessage::KeepaliveRequest.header().unwrap();
    assert_eq!(net.sent(connection), ask);
    for _ in 0..100 {
        net.message(connection, WireMessage::KeepaliveAnswer);
        net.wait(1000);
    }
    assert_eq!(net.sent(connection), ask.repeat(101));
    assert!(net.log_lines().is_empty(), "{:?}", net.log_lines());
    assert!(net.edges().is_empty(), "{:?}", net.edges());
}

#[test]
fn keepalive_requests_are_answered_and_suppress_own_keepalives() {
    let (mut net, connection) = Fixture::connected(1, 2);
    for _ in 0..10 {
        net.wait(900);
        net.message(connection, WireMessage::KeepaliveRequest);
    }
    assert_eq!(net.sent(connection), WireMessage::KeepaliveAnswer.header().unwrap().repeat(10));
}

#[test]
fn idle_is_logged_per_timeout_and_decided_once_per_quorum_delay() {
    let (mut net, connection) = Fixture::connected(1, 2);
    net.wait(50_000);
    let (idle, half): (Vec<_>, Vec<_>) =
        net.timed_log_lines().into_iter().partition(|(_, line)| line == IDLE);
    assert_eq!(
        idle.iter().map(|(at, _)| *at).collect::<Vec<_>>(),
        (1..=10).map(|n| n * 5000).collect::<Vec<_>>()
    );
    let warning = "o2net: Connection to node n2 (num 2) at 10.9.0.2:7777 \
                   has been silent for 2.500 secs (half of the idle timeout)";
    assert_eq!(half, [(2500, warning.to_string())], "one warning per period of silence");
    let still_up: Vec<_> =
        net.edges().into_iter().filter(|(_, _, edge)| *edge == ConnectionEdge::StillUp).collect();
    // When a quorum delay has expired, the next idle timeout starts a new one.
    assert_eq!(still_up, [(23_000, 2, ConnectionEdge::StillUp), (43_000, 2, ConnectionEdge::StillUp)]);
    assert_eq!(net.edges().len(), 12);
    // Each idle timeout causes one more keepalive request, and the connection stays open.
    assert_eq!((net.sent(connection).len() / 24, net.closed().len()), (10, 0));
    assert_eq!(net.net.connected().to_string(), "2 ");
}

/// A healthy peer must not trigger the warning at half of the idle timeout, even if the keepalive delay is
/// longer than that half.
#[test]
fn healthy_peer_triggers_no_silence_warning() {
    let (mut net, connection) = Fixture::connected(1, 2);
    net.timing.keepalive = Duration::from_secs(3);
    net.message(connection, WireMessage::KeepaliveAnswer);
    for _ in 0..10 {
        net.wait(3000);
        net.message(connection, WireMessage::KeepaliveAnswer);
    }
    assert!(net.log_lines().is_empty(), "{:?}", net.log_lines());
    net.wait(4000);
    assert_eq!(net.log_lines().len(), 1);
}

#[test]
fn message_during_quorum_delay_cancels_the_decision() {
    let (mut net, connection) = Fixture::connected(1, 2);
    net.wait(22_999);
    net.message(connection, WireMessage::KeepaliveRequest);
    assert_eq!(net.edges().last(), Some(&(22_999, 2, ConnectionEdge::Up)));
    net.effects.clear();
    net.wait(5000);
    assert_eq!(net.edges(), [(27_999, 2, ConnectionEdge::Error)]);
    net.wait(17_999);
    assert!(net.edges().iter().all(|(_, _, edge)| *edge != ConnectionEdge::StillUp));
    net.wait(1);
    assert_eq!(net.edges().last(), Some(&(45_999, 2, ConnectionEdge::StillUp)));
}

#[test]
fn partial_message_does_not_reset_the_idle_timer() {
    let (mut net, connection) = Fixture::connected(1, 2);
    let request = WireMessage::KeepaliveRequest.header().unwrap();
    for byte in &request[..23] {
        net.receive(connection, &[*byte]);
        net.wait(700);
    }
    assert_eq!(net.log_lines().iter().filter(|line| *line == IDLE).count(), 3);
    net.receive(connection, &request[23..]);
    assert_eq!(net.edges().last().map(|(_, _, edge)| *edge), Some(ConnectionEdge::Up));
}

#[test]
fn without_quorum_idle_is_only_logged() {
    let (mut net, _) = Fixture::connected(1, 2);
    net.timing.quorum_delay = None;
    net.wait(60_000);
    assert_eq!(net.log_lines().iter().filter(|line| *line == IDLE).count(), 12);
    assert!(net.edges().iter().all(|(_, _, edge)| *edge == ConnectionEdge::Error));
}

/// A process that was paused has not yet read the messages that arrived during the pause. It must read them
/// before its timers declare the peer idle.
#[test]
fn after_a_pause_received_messages_precede_timers() {
    let (mut net, connection) = Fixture::connected(1, 2);
    net.wait(6000);
    assert_eq!(net.edges(), [(5000, 2, ConnectionEdge::Error)]);
    // The process is paused until after the quorum delay would have expired.
    net.now = 30_000;
    net.with_net(|net, cx| net.timeout(cx));
    assert_eq!(net.edges().len(), 1);
    net.message(connection, WireMessage::KeepaliveAnswer);
    net.wait(4000);
    assert_eq!(net.edges()[1..], [(30_000, 2, ConnectionEdge::Up)]);

    // The warning at half of the idle timeout is postponed too.
    let (mut net, connection) = Fixture::connected(1, 2);
    net.now = 4000;
    net.with_net(|net, cx| net.timeout(cx));
    net.message(connection, WireMessage::KeepaliveAnswer);
    net.wait(2000);
    assert!(net.log_lines().is_empty());

    // If nothing was received, the timers are postponed only once.
    let (mut net, _) = Fixture::connected(1, 2);
    net.wait(6000);
    for now in [30_000, 40_000] {
        net.now = now;
        net.with_net(|net, cx| net.timeout(cx));
    }
    assert_eq!(net.edges().last().map(|(at, _, edge)| (*at, *edge)), Some((40_000, ConnectionEdge::StillUp)));
}

/// The connection to a peer becomes idle and is then lost. The first message on the next connection must not
/// be reported to quorum as a recovery from idleness.
#[test]
fn new_connection_does_not_inherit_the_idle_state() {
    let (mut net, connection) = Fixture::outbound();
    net.wait(5000);
    net.event(NetEvent::Closed(connection, CloseCause::Ended));
    net.wait(1000);
    let connection = net.establish_outbound();
    net.effects.clear();
    net.message(connection, WireMessage::KeepaliveAnswer);
    assert_eq!(net.edges(), []);
}

impl Fixture {
    /// Pauses the process for a minute, and runs the timers. Only the effects since the pause are kept.
    fn stall(&mut self) {
        self.effects.clear();
        self.now += 60_000;
        self.wait(0);
    }
}

#[test]
fn stall_postpones_the_idle_timeout_and_the_decision_by_one_second() {
    let (mut net, _) = Fixture::connected(1, 2);
    net.wait(6000);

    net.stall();
    net.wait(1000);

    assert_eq!(net.edges(), [(67_000, 2, ConnectionEdge::Error), (67_000, 2, ConnectionEdge::StillUp)]);
}

#[test]
fn timers_are_postponed_again_after_a_message() {
    let (mut net, connection) = Fixture::connected(1, 2);
    net.stall();
    net.message(connection, WireMessage::KeepaliveAnswer);

    net.stall();

    assert_eq!(net.edges(), []);
}

#[test]
fn timers_are_postponed_again_after_an_idle_timeout() {
    let (mut net, _) = Fixture::connected(1, 2);
    net.stall();
    net.wait(1000);

    net.stall();

    assert_eq!(net.edges(), []);
}

#[test]
fn timers_are_postponed_again_on_a_new_connection() {
    let (mut net, connection) = Fixture::connected(1, 2);
    net.stall();
    net.event(NetEvent::Closed(connection, CloseCause::Ended));
    net.establish_inbound(2, 2);

    net.stall();

    assert_eq!(net.edges(), []);
}

#[test]
fn recovery_from_an_idle_timeout_is_reported_once() {
    let (mut net, connection) = Fixture::connected(1, 2);
    net.wait(5000);

    net.message(connection, WireMessage::KeepaliveAnswer);
    net.message(connection, WireMessage::KeepaliveAnswer);

    assert_eq!(net.edges(), [(5000, 2, ConnectionEdge::Error), (5000, 2, ConnectionEdge::Up)]);
}
