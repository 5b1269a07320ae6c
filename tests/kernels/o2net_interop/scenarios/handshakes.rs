//! Scenarios that test the validation of o2net handshakes.

use uo2cb_tests::guest::Error;

use super::{LOST, PEER, Scenario, UNHANDLED, expect_disconnect};
use crate::harness::o2net_wire::{Handshake, Header, KEEP_REQUEST, keepalive};
use crate::o2net_interop::testbed::Testbed;

pub(super) const ALL: &[Scenario] = &[
    ("a handshake differs", refused),
    ("a handshake differs in what is not compared", accepted),
    ("two handshakes come", duplicate),
    ("a message comes in one segment with the handshake", with_message),
    ("no handshake comes", incomplete),
    ("garbage comes instead of a handshake", garbage),
    ("a connection ends inside the handshake", interrupted),
];

/// The subject logs only the first mismatch in a handshake. It checks the fields in this order: version, idle
/// timeout, keepalive delay, heartbeat timeout.
fn refused(env: &mut Testbed) -> Result<(), Error> {
    let valid = env.handshake;
    let version = "Advertised net protocol version 12 but 11 is required";
    let idle = &*format!("uses a network idle timeout of 6000 ms, but we use {} ms locally", valid.idle);
    let keepalive = &*format!("uses a keepalive delay of 900 ms, but we use {} ms locally", valid.keepalive);
    let heartbeat = "uses a heartbeat timeout of 10000 ms, but we use 12000 ms locally";
    let none = "uses a heartbeat timeout of 0 ms, but we use 12000 ms locally";

    for (handshake, reason) in [
        (Handshake { version: 12, ..valid }, version),
        (Handshake { idle: 6000, ..valid }, idle),
        (Handshake { keepalive: 900, ..valid }, keepalive),
        (Handshake { heartbeat: 10000, ..valid }, heartbeat),
        (Handshake { heartbeat: 0, ..valid }, none),
        (Handshake { version: 12, idle: 6000, keepalive: 900, heartbeat: 10000, ..valid }, version),
        (Handshake { idle: 6000, keepalive: 900, heartbeat: 10000, ..valid }, idle),
        (Handshake { keepalive: 900, heartbeat: 10000, ..valid }, keepalive),
    ] {
        expect_rejected(env, &handshake.bytes(), reason)?;
        env.expect_no_line(LOST)?;
        env.expect_no_line("shutdown, state")?;
        env.wait_for_no_sockets()?;
    }

    // The next valid handshake is accepted immediately.
    env.establish(PEER).map(drop)
}

fn expect_rejected(env: &mut Testbed, bytes: &[u8], reason: &str) -> Result<(), Error> {
    env.mark();
    env.greet(PEER, bytes)?.expect_close()?;
    env.expect_line(&format!("o2net: node n6 (num 6) at 10.9.0.6:7777 {reason}. Disconnecting."))?;
    env.expect_no_line("Accepted")
}

fn accepted(env: &mut Testbed) -> Result<(), Error> {
    let valid = env.handshake;
    for handshake in [
        Handshake { connector: 0, ..valid },
        Handshake { connector: 2, ..valid },
        Handshake { reconnect: 1500, ..valid },
    ] {
        env.mark();
        let mut peer = env.greet(PEER, &handshake.bytes())?;
        env.expect_line("o2net: Accepted connection from node n6 (num 6)")?;
        peer.ping()?;
        peer.close()?;
        expect_disconnect(env, 8)?;
        env.wait_for_no_sockets()?;
    }
    Ok(())
}

fn duplicate(env: &mut Testbed) -> Result<(), Error> {
    env.mark();
    let mut peer = env.greet(PEER, &[env.handshake.bytes(), env.handshake.bytes()].concat())?;
    peer.expect_close()?;
    env.expect_line(LOST)?;
    env.wait_for_no_sockets()?;
    let mut peer = env.establish(PEER)?;
    peer.send(&env.handshake.bytes());
    peer.expect_close()?;
    env.expect_line(LOST)?;
    env.expect_no_line("shutdown, state")
}

fn with_message(env: &mut Testbed) -> Result<(), Error> {
    env.mark();
    let mut peer = env.connect(PEER)?;
    let request = Header { key: 1, number: 3, ..UNHANDLED };
    peer.send(&[env.handshake.bytes(), keepalive(KEEP_REQUEST), request.bytes()].concat());
    peer.expect_handshake()?;
    env.expect_line("o2net: Accepted connection from node n6 (num 6)")?;
    super::messages::expect_status(&mut peer, request, 1)
}

/// The subject parses the first 32 bytes as a handshake and rejects its protocol version. It ignores the
/// remaining bytes.
fn garbage(env: &mut Testbed) -> Result<(), Error> {
    for bytes in [
        vec![0xff; 32],
        vec![0; 32],
        b"GET / HTTP/1.0\r\nHost: 10.9.0.5\r\n\r\n".to_vec(),
        UNHANDLED.with(&[1; 4000]),
    ] {
        let version = bytes.first_chunk().map_or(0, |version| u64::from_be_bytes(*version));
        let reason = format!("Advertised net protocol version {version} but 11 is required");
        expect_rejected(env, &bytes, &reason)?;
        env.wait_for_no_sockets()?;
    }
    env.establish(PEER).map(drop)
}

/// The peer sends fewer bytes than a full handshake. Whatever those bytes are, the subject waits for the rest
/// until the idle timeout expires.
fn incomplete(env: &mut Testbed) -> Result<(), Error> {
    let half = env.handshake.bytes()[..31].to_vec();
    for bytes in [half, keepalive(KEEP_REQUEST), Vec::new()] {
        env.mark();
        let mut peer = env.greet(PEER, &bytes)?;
        peer.expect_close()?;
        env.expect_line(
            "o2net: No connection established with node 6 after 5.0 seconds, \
         check network and cluster configuration.",
        )?;
        env.expect_no_line("Accepted")?;
        env.expect_no_line(LOST)?;
        env.wait_for_no_sockets()?;
    }
    Ok(())
}

fn interrupted(env: &mut Testbed) -> Result<(), Error> {
    for length in [0, 16] {
        env.mark();
        let mut peer = env.connect(PEER)?;
        peer.send(&env.handshake.bytes()[..length]);
        drop(peer);
        env.wait_for_no_sockets()?;
        let mut peer = env.connect(PEER)?;
        peer.send(&env.handshake.bytes()[..length]);
        peer.reset()?;
        env.wait_for_no_sockets()?;
        env.expect_no_line(LOST)?;
        env.expect_no_line("Accepted")?;
    }
    env.establish(PEER).map(drop)
}
