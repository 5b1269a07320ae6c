//! Scenarios that test the messages that a connected peer may send.

use uo2cb_tests::guest::Error;

use super::{LOST, PEER, SHUTDOWN, Scenario, UNHANDLED, expect_disconnect};
use crate::harness::nodes::Kind;
use crate::harness::o2net_wire::{
    HEADER, Header, KEEP_REQUEST, KEEP_RESPONSE, PAYLOAD_MAX, REQUEST, STATUS, keepalive,
};
use crate::o2net_interop::scripted_peer::{Peer, Received};
use crate::o2net_interop::testbed::Testbed;

pub(super) const ALL: &[Scenario] = &[
    ("a message is none", invalid),
    ("a request has no handler", unhandled),
    ("a request is too long for its handler", too_long),
    ("an unexpected status, and keepalives", ignored),
    ("a negotiation comes while nothing hangs", negotiation),
    ("a connection ends inside a message", interrupted),
    ("a flood of keepalives", flood),
    ("a peer that never reads", never_reads),
];

/// The message types of the timeout negotiation, and the handler key of region R1.
pub(super) const TIMEOUT: u16 = 1;
const APPROVAL: u16 = 2;
pub(super) const KEY: u32 = 0x4cd7_1b4e;

/// Checks that the next message is the status response to `request`. The response must echo the request's
/// identifying fields and padding.
pub(super) fn expect_status(peer: &mut Peer, request: Header, sys: u32) -> Result<(), Error> {
    let expected = Header { magic: STATUS, length: 0, sys, status: 0, ..request };
    match peer.next()? {
        Received::Message(header, data) if header == expected && data.is_empty() => Ok(()),
        got => Err(format!("{got:?}, and not {expected:?}").into()),
    }
}

fn invalid(env: &mut Testbed) -> Result<(), Error> {
    let long = u16::try_from(PAYLOAD_MAX + 1).unwrap_or(u16::MAX);
    for bytes in [
        Header { magic: 0x1234, ..Header::default() }.bytes(),
        Header { magic: REQUEST - 1, ..Header::default() }.bytes(),
        Header { magic: KEEP_RESPONSE + 1, ..Header::default() }.bytes(),
        vec![0xff; 24],
        vec![0; 24],
        Header { magic: REQUEST, length: long, ..Header::default() }.bytes(),
        Header { magic: REQUEST, length: u16::MAX, ..Header::default() }.bytes(),
        Header { magic: STATUS, length: long, ..Header::default() }.bytes(),
        Header { magic: KEEP_REQUEST, length: long, ..Header::default() }.bytes(),
        Header { magic: REQUEST, ..Header::default() }.with(&[7; PAYLOAD_MAX + 1]),
    ] {
        // Do not send an oversized payload to a kernel. The kernel keeps receiving until it has closed the
        // connection, and would write the payload past the end of its receive page.
        if bytes.len() > HEADER && env.kind == Kind::Kernel {
            continue;
        }

        let mut peer = env.establish(PEER)?;
        peer.send(&bytes);

        peer.expect_close().map_err(|error| format!("{:02x?}: {error}", &bytes[..HEADER]))?;
        env.expect_line(LOST)?;
        env.expect_no_line(SHUTDOWN)?;
        env.wait_for_no_sockets()?;
    }
    Ok(())
}

fn unhandled(env: &mut Testbed) -> Result<(), Error> {
    let mut peer = env.establish(PEER)?;
    let request = Header { magic: REQUEST, ..Header::default() };
    for (request, data) in [
        // The request that a kernel sends when it mounts a volume.
        (Header { kind: 510, key: 0x666c_6172, number: 77, ..request }, vec![7; 104]),
        (Header { number: u32::MAX, ..request }, Vec::new()),
        (Header { kind: u16::MAX, key: u32::MAX, ..request }, vec![1]),
        (Header { kind: TIMEOUT, key: 0xdead_beef, number: 3, ..request }, vec![PEER]),
        (Header { kind: APPROVAL + 1, key: KEY, number: 4, ..request }, vec![PEER]),
        (Header { pad: 0x1234, sys: 5, status: 6, number: 5, ..UNHANDLED }, Vec::new()),
        (Header { number: 6, ..UNHANDLED }, vec![7; PAYLOAD_MAX]),
    ] {
        peer.send(&request.with(&data));
        expect_status(&mut peer, request, 1)?;
    }
    // Pipelined requests are answered in order.
    let requests = (0..100).map(|number| Header { number, ..UNHANDLED });
    peer.send(&requests.clone().flat_map(|request| request.with(b"data")).collect::<Vec<_>>());
    requests.into_iter().try_for_each(|request| expect_status(&mut peer, request, 1))
}

fn too_long(env: &mut Testbed) -> Result<(), Error> {
    let mut peer = env.establish(PEER)?;
    for (kind, length) in [(TIMEOUT, 2), (APPROVAL, 2), (TIMEOUT, 5), (TIMEOUT, PAYLOAD_MAX)] {
        let request = Header { magic: REQUEST, kind, key: KEY, number: 9, ..Header::default() };
        peer.send(&request.with(&vec![PEER; length]));
        expect_status(&mut peer, request, 2)?;
    }
    env.expect_no_line("o2hb:")
}

fn ignored(env: &mut Testbed) -> Result<(), Error> {
    let mut peer = env.establish(PEER)?;
    let status = Header { magic: STATUS, kind: TIMEOUT, key: KEY, number: 5, ..Header::default() };
    for bytes in [
        status.bytes(),
        Header { number: 0, ..status }.bytes(),
        Header { number: u32::MAX, ..status }.bytes(),
        Header { sys: 4, ..status }.bytes(),
        Header { sys: u32::MAX, status: u32::MAX, ..status }.bytes(),
        status.with(b"abc"),
        keepalive(KEEP_RESPONSE),
    ] {
        peer.send(&bytes);
        peer.ping()?;
    }
    // A keepalive request gets the normal response, regardless of its other fields.
    let request =
        Header { magic: KEEP_REQUEST, kind: 9, pad: 4, sys: 6, status: 5, key: 8, number: 7, length: 0 };
    for bytes in [request.bytes(), request.with(&[65; 8])] {
        peer.send(&bytes);
        peer.ping()?;
    }
    env.expect_no_line("o2net:")
}

/// The subject does not check the node number in the payload against the actual sender.
fn negotiation(env: &mut Testbed) -> Result<(), Error> {
    let mut peer = env.establish(PEER)?;
    let request = Header { magic: REQUEST, key: KEY, number: 9, ..Header::default() };
    for (kind, sender, expected) in [
        (TIMEOUT, PEER, "o2hb: receive negotiate timeout message from node 6 on region R1 ("),
        (TIMEOUT, 7, "o2hb: receive negotiate timeout message from node 7 on region R1 ("),
        (TIMEOUT, 255, "got nego timeout message from bad node."),
        (APPROVAL, PEER, "o2hb: negotiate timeout approved by master node on region R1 ("),
    ] {
        let request = Header { kind, ..request };
        peer.send(&request.with(&[sender]));
        expect_status(&mut peer, request, 0)?;
        env.expect_line(expected)?;
    }
    peer.ping()
}

fn interrupted(env: &mut Testbed) -> Result<(), Error> {
    let long = Header { length: 100, ..UNHANDLED };
    for bytes in [keepalive(KEEP_REQUEST)[..10].to_vec(), long.bytes()] {
        for reset in [false, true] {
            let mut peer = env.establish(PEER)?;
            peer.send(&bytes);
            if reset {
                peer.reset()?;
            } else {
                peer.close()?;
            }
            expect_disconnect(env, if reset { 7 } else { 8 })?;
            env.wait_for_no_sockets()?;
        }
    }
    env.establish(PEER).map(drop)
}

fn flood(env: &mut Testbed) -> Result<(), Error> {
    let mut peer = env.establish(PEER)?;
    for _ in 0..20 {
        peer.send(&keepalive(KEEP_REQUEST).repeat(500));
        for _ in 0..500 {
            peer.expect_keepalive_response()?;
        }
    }
    peer.ping()?;
    env.expect_no_line("o2net:")
}

/// The peer sends requests but does not read the responses. The subject must keep working, and must buffer
/// only a bounded amount of data.
fn never_reads(env: &mut Testbed) -> Result<(), Error> {
    let mut peer = env.establish(PEER)?;
    let request = UNHANDLED.bytes().repeat(1000);
    let mut sent = 0;
    super::floods::run_flood(env, |_| {
        sent = peer.flood(&request, 64 << 20)?;
        Ok(sent)
    })?;
    if sent >= 64 << 20 {
        return Err("the subject accepts unlimited requests although its replies are not read".into());
    }
    env.expect_no_line(LOST)?;
    // Once the peer reads, the subject answers all requests that it has received.
    peer.mute = true;
    for _ in 0..sent / HEADER {
        expect_status(&mut peer, UNHANDLED, 1)?;
    }
    if sent % HEADER > 0 {
        peer.send(&UNHANDLED.bytes()[sent % HEADER..]);
        expect_status(&mut peer, UNHANDLED, 1)?;
    }
    peer.mute = false;
    env.expect_no_line(LOST)
}
