//! Scenarios in which a peer stops sending, or sends only partial messages.

use std::time::{Duration, Instant};

use uo2cb_tests::guest::Error;

use super::{LOST, PEER, SHUTDOWN, Scenario, UNHANDLED, expect_closed_by_subject};
use crate::harness::o2net_wire::Header;
use crate::o2net_interop::testbed::Testbed;

pub(super) const ALL: &[Scenario] = &[
    ("a peer is silent", silent),
    ("half a message, and nothing more", half),
    ("a message comes byte by byte", slow),
    ("a peer dies", dies),
    ("a peer restarts while its connection is open", restarts),
];

const IDLE_MESSAGE: &str = "o2net: Connection to node n6 (num 6) at 10.9.0.6:7777 has been idle for ";
/// Bounds for the time from the peer's last message until the subject logs the connection as idle. The upper
/// bound is generous, because the log line may be late.
const MIN_IDLE_SECS: f64 = 4.9;
const MAX_IDLE_SECS: f64 = 10.0;

fn expect_idle(env: &Testbed) -> Result<(), Error> {
    let at = env.expect_line(IDLE_MESSAGE)?;
    if !(MIN_IDLE_SECS..MAX_IDLE_SECS).contains(&at) {
        return Err(format!("idle after {at:.2} s").into());
    }
    Ok(())
}

fn silent(env: &mut Testbed) -> Result<(), Error> {
    let mut peer = env.establish(PEER)?;
    expect_idle(env)?;
    env.expect_no_line(LOST)?;
    // Answer the keepalive requests that have arrived in the meantime. The connection must still work.
    peer.ping()
}

fn half(env: &mut Testbed) -> Result<(), Error> {
    let mut peer = env.establish(PEER)?;
    let request = Header { number: 5, ..UNHANDLED };
    peer.send(&request.bytes()[..10]);
    expect_idle(env)?;
    peer.send(&request.bytes()[10..]);
    super::messages::expect_status(&mut peer, request, 1)?;
    env.expect_no_line(LOST)
}

/// Only complete messages reset the idle timer. Single bytes do not.
fn slow(env: &mut Testbed) -> Result<(), Error> {
    let mut peer = env.establish(PEER)?;
    let request = Header { number: 5, ..UNHANDLED };
    let message = request.with(&[0; 60]);
    let begin = Instant::now();
    let mut sent = 0;
    let mut logged = false;
    while !logged && begin.elapsed() < Duration::from_secs_f64(MAX_IDLE_SECS) {
        peer.send(&message[sent..=sent]);
        sent += 1;
        let next = begin + Duration::from_millis(300) * u32::try_from(sent).unwrap_or(u32::MAX);
        std::thread::sleep(next.saturating_duration_since(Instant::now()));
        logged = env.count(IDLE_MESSAGE) > 0;
    }
    expect_idle(env)?;
    peer.send(&message[sent..]);
    super::messages::expect_status(&mut peer, request, 1)?;
    env.expect_no_line(SHUTDOWN)
}

/// When a peer stops heartbeating, the subject closes the connection.
fn dies(env: &mut Testbed) -> Result<(), Error> {
    let mut peer = env.establish(PEER)?;
    env.beats.silence(PEER);
    expect_closed_by_subject(env, &mut peer)?;
    env.wait_for_liveness(PEER, false)?;
    env.up(PEER)?;
    env.establish(PEER).map(drop)
}

/// A peer restarts while its old connection is still open. The subject sees the peer's new generation in its
/// next heartbeat cycle and closes that connection. Until then, it would reject a new connection from the
/// peer.
fn restarts(env: &mut Testbed) -> Result<(), Error> {
    let mut old = env.establish(PEER)?;
    env.beats.up(PEER);
    expect_closed_by_subject(env, &mut old)?;
    env.wait_for_liveness(PEER, true)?;
    env.establish(PEER).map(drop)
}
