//! Scenarios that test which incoming connections the subject accepts.

use std::time::{Duration, Instant};

use uo2cb_tests::guest::Error;

use super::{PEER, Scenario, expect_closed_by_subject, expect_disconnect};
use crate::o2net_interop::testbed::Testbed;

pub(super) const ALL: &[Scenario] = &[
    ("a lower number connects", lower_node),
    ("a node that does not beat connects", not_beating),
    ("a node that beats connects", live_node),
    ("a connection was lost for a moment", decided_later),
    ("the subject leaves and comes back", rejoin),
];

fn lower_node(env: &mut Testbed) -> Result<(), Error> {
    let mut peer = env.connect(2)?;
    peer.send(&env.handshake.bytes());
    peer.expect_close_without_data()?;
    let message =
        "o2net: Unexpected connect attempt seen at node 'n5' (5, 10.9.0.5:7777) from node 'n2' (2, 10.9.0.2:";
    env.expect_line(&format!("{message}{})", peer.port))?;
    env.expect_no_line("Accepted")
}

/// The subject rejects a node that is not heartbeating. No log line is expected, because the kernel logs none
/// by default.
fn not_beating(env: &mut Testbed) -> Result<(), Error> {
    let mut peer = env.connect(7)?;
    peer.expect_close_without_data()?;
    let mut peer = env.connect(7)?;
    peer.send(&env.handshake.bytes());
    peer.expect_close_without_data()?;
    env.expect_no_line("Accepted")
}

fn live_node(env: &mut Testbed) -> Result<(), Error> {
    env.mark();
    let mut peer = env.connect(PEER)?;
    // The subject sends its handshake without waiting for the peer's.
    peer.expect_handshake()?;
    env.expect_no_line("Accepted")?;
    peer.send(&env.handshake.bytes());
    env.expect_line("o2net: Accepted connection from node n6 (num 6) at 10.9.0.6:7777")?;
    peer.ping()
}

/// Checks that a requested quorum decision waits until a quorum hold is released.
///
/// 1. The peer disconnects, which sets a hold and starts the quorum delay.
/// 2. The peer reconnects, which releases the hold. The delay keeps running.
/// 3. The delay expires and requests a decision. No hold is released at this point, so the decision waits.
/// 4. The peer disconnects and reconnects again. This sets and releases a hold, which triggers the decision.
fn decided_later(env: &mut Testbed) -> Result<(), Error> {
    const DECISION: &str = "not fencing this node, heartbeating: 2, connected: 2, lowest: 5 (reachable)";
    for _ in 0..2 {
        env.establish(PEER)?.close()?;
        expect_disconnect(env, 8)?;
        env.wait_for_no_sockets()?;
    }
    let mut peer = env.establish(PEER)?;
    // Wait for the quorum delay plus the slack of the kernel's timers. No log line marks the end of the
    // delay.
    peer.stay_open(Duration::from_secs(22))?;
    peer.close()?;
    expect_disconnect(env, 8)?;
    env.expect_no_line(DECISION)?;
    env.wait_for_no_sockets()?;
    let begin = Instant::now();
    let _peer = env.greet(PEER, &env.handshake.bytes())?;
    env.expect_line(DECISION)?;
    if begin.elapsed() > Duration::from_secs(10) {
        return Err("the decision did not come with the connection".into());
    }
    Ok(())
}

/// A subject that leaves closes its connections without logging their shutdown.
fn rejoin(env: &mut Testbed) -> Result<(), Error> {
    let mut peer = env.establish(PEER)?;
    env.subject.leave()?;
    expect_closed_by_subject(env, &mut peer)?;
    let mut early = env.connect(PEER)?;
    early.expect_close_without_data()?;
    env.subject.start()?;
    env.wait_for_liveness(PEER, true)?;
    env.establish(PEER).map(drop)
}
