//! Scenarios in which the subject connects to a peer with a lower node number.

use std::net::TcpListener;
use std::thread;
use std::time::Instant;

use uo2cb_tests::guest::Error;

use super::Scenario;
use crate::harness::o2net_wire::Handshake;
use crate::o2net_interop::scripted_peer::Peer;
use crate::o2net_interop::testbed::{Testbed, WAIT_TIMEOUT, wait};

pub(super) const ALL: &[Scenario] = &[
    ("it connects to a lower number, which leaves", connect_and_leave),
    ("a peer that does not listen", refused),
    ("it is refused after the connection was made", closed),
    ("its peer is silent", silent),
    ("its peer's handshake differs", differs),
    ("its connection is lost", lost),
    ("its peer sends what is no message", garbage),
];

/// The minimum time between two connection attempts when the subject must wait for the idle timeout (5 s).
/// The value is above the reconnect delay (1 s), so that a retry after only that delay is detected. It is
/// well below 5 s, because a busy host may accept the first attempt late.
const MIN_RETRY_SECS: f64 = 2.5;
/// A peer with a lower node number than the subject's, so the subject connects to it.
const LOWER: u8 = 2;
const CONNECTED: &str = "o2net: Connected to node n2 (num 2) at 10.9.0.2:7777";
const LOST: &str = "o2net: No longer connected to node n2 (num 2) at 10.9.0.2:7777";
const NO_CONNECTION: &str = "o2net: No connection established with node 2 after 5.0 seconds, \
    check network and cluster configuration.";
const STATE_7: &str = "o2net: Connection to node n2 (num 2) at 10.9.0.2:7777 shutdown, state 7";
const STATE_8: &str = "o2net: Connection to node n2 (num 2) at 10.9.0.2:7777 shutdown, state 8";

fn accept(env: &Testbed, listener: &TcpListener) -> Result<Peer, Error> {
    let socket = listener.try_clone()?;
    let (sender, accepted) = std::sync::mpsc::channel();
    // `accept` has no timeout, so run it in a thread. If the wait below times out, the thread stays blocked
    // until a connection arrives.
    thread::spawn(move || {
        let _ = sender.send(socket.accept());
    });
    let accepted = accepted.recv_timeout(WAIT_TIMEOUT).map_err(|_| "it does not connect")?;
    Peer::new(accepted?.0, env.handshake)
}

fn logged_twice(env: &Testbed, text: &str) -> Result<(), Error> {
    wait(&format!("two lines {text}"), || Ok(env.count(text) > 1))
}

/// Accepts two connections from the subject. On each, reads the handshake, sends the next of `payloads` and
/// calls `finish`. The second connection must come at least [`MIN_RETRY_SECS`] after the first. The interval
/// is measured at the listener, because the subject's log may lag.
fn accept_twice(
    env: &mut Testbed,
    payloads: [&[u8]; 2],
    finish: fn(Peer) -> Result<(), Error>,
) -> Result<TcpListener, Error> {
    let listener = env.listen(LOWER)?;
    env.up(LOWER)?;
    let mut begun = Vec::new();
    for bytes in payloads {
        let mut peer = accept(env, &listener)?;
        begun.push(Instant::now());
        peer.expect_handshake()?;
        peer.send(bytes);
        finish(peer)?;
    }
    let interval = (begun[1] - begun[0]).as_secs_f64();
    if interval < MIN_RETRY_SECS { Err(format!("again after {interval:.2} s").into()) } else { Ok(listener) }
}

fn connect_and_leave(env: &mut Testbed) -> Result<(), Error> {
    let listener = env.listen(LOWER)?;
    env.up(LOWER)?;
    let mut peer = accept(env, &listener)?;
    // The subject sends its handshake without waiting for the peer's.
    peer.expect_handshake()?;
    env.expect_no_line("Connected to")?;
    peer.send(&env.handshake.bytes());
    env.expect_line(CONNECTED)?;
    peer.ping()?;
    env.beats.leave(LOWER);
    peer.expect_close()?;
    env.expect_line(LOST)?;
    env.expect_no_line("shutdown, state")?;
    env.leave(LOWER)
}

/// If the peer refuses connections, the subject retries every second (the reconnect delay) and logs each
/// failure. Nine attempts should span 8 s. The test requires only 4 s, because log lines may arrive late.
fn refused(env: &mut Testbed) -> Result<(), Error> {
    env.up(LOWER)?;
    wait("nine attempts", || Ok(env.count(STATE_7) > 8))?;
    let lines = env.lines();
    let mut times = lines.iter().filter(|line| line.text.contains(STATE_7)).map(|line| line.at);
    let elapsed = times.next().zip(times.nth(7)).map_or(0.0, |(first, ninth)| (ninth - first).as_secs_f64());
    if elapsed < 4.0 {
        return Err(format!("nine attempts in {elapsed:.2} s").into());
    }
    env.expect_line(NO_CONNECTION)?;
    let listener = env.listen(LOWER)?;
    let mut peer = accept(env, &listener)?;
    peer.expect_handshake()?;
    peer.send(&env.handshake.bytes());
    env.expect_line(CONNECTED)?;
    env.leave(LOWER)
}

fn closed(env: &mut Testbed) -> Result<(), Error> {
    let listener = env.listen(LOWER)?;
    env.up(LOWER)?;
    drop(accept(env, &listener)?);
    // The subject sees either a FIN or an RST. The peer's closed socket sends the RST in response to the
    // subject's handshake.
    wait("a line of the shutdown", || Ok(env.count(STATE_7) + env.count(STATE_8) > 0))?;
    // The subject tries again after the reconnect delay.
    let mut peer = accept(env, &listener)?;
    peer.expect_handshake()?;
    peer.send(&env.handshake.bytes());
    env.expect_line(CONNECTED)?;
    env.expect_no_line(LOST)?;
    env.leave(LOWER)
}

/// The peer never completes its handshake. After the idle timeout, the subject closes the connection and
/// connects again.
fn silent(env: &mut Testbed) -> Result<(), Error> {
    let listener = accept_twice(env, [&env.handshake.bytes()[..20], &[]], |mut peer| peer.expect_close())?;
    accept(env, &listener)?.expect_handshake()?;
    logged_twice(env, NO_CONNECTION)?;
    env.leave(LOWER)
}

/// After a handshake mismatch, the subject must wait for the idle timeout before it connects again.
fn differs(env: &mut Testbed) -> Result<(), Error> {
    let message =
        "o2net: node n2 (num 2) at 10.9.0.2:7777 Advertised net protocol version 12 but 11 is required.";
    let other = Handshake { version: 12, ..env.handshake }.bytes();
    let _listener = accept_twice(env, [&other; 2], |mut peer| peer.expect_close())?;
    logged_twice(env, message)?;
    env.expect_line(NO_CONNECTION)?;
    env.leave(LOWER)
}

/// An established connection that is lost is retried after the idle timeout, not after the reconnect delay.
fn lost(env: &mut Testbed) -> Result<(), Error> {
    let _listener = accept_twice(env, [&env.handshake.bytes(); 2], |mut peer| {
        peer.ping()?;
        peer.close()
    })?;
    logged_twice(env, CONNECTED)?;
    env.expect_line(STATE_8)?;
    env.expect_line(NO_CONNECTION)?;
    env.leave(LOWER)
}

/// The peer sends an invalid message. The subject closes the connection and waits for the idle timeout before
/// it connects again.
fn garbage(env: &mut Testbed) -> Result<(), Error> {
    let garbage = [env.handshake.bytes(), vec![0x5a; 24]].concat();
    let _listener = accept_twice(env, [&garbage; 2], |mut peer| peer.expect_close())?;
    logged_twice(env, CONNECTED)?;
    env.expect_line(LOST)?;
    env.expect_line(NO_CONNECTION)?;
    env.expect_no_line(STATE_7)?;
    env.expect_no_line(STATE_8)?;
    env.leave(LOWER)
}
