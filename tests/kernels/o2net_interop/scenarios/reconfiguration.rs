//! Scenarios that change the subject's configuration while peers are connected.

use uo2cb_tests::guest::Error;

use super::{LOST, PEER, Scenario};
use crate::harness::nodes::cluster::{Call, make_node};
use crate::harness::switch::frame;
use crate::o2net_interop::testbed::{Testbed, UNKNOWN_NODE};

pub(super) const ALL: &[Scenario] = &[
    ("timeouts change while connected", timeouts),
    ("nodes are removed", nodes),
    ("a node is to be renumbered while it is connected", renumbered),
    ("a node gets another address", moved),
    ("two names have one key", keys),
    ("the debug files with and without a connection", debug),
];

const EBUSY: &str = "Device or resource busy";
const EINVAL: &str = "Invalid argument";
const EEXIST: &str = "File exists";

fn write(path: &str, value: u32) -> Call {
    Call::Write(format!("cluster/c/{path}"), value.to_string())
}

fn rmdir(node: u8) -> Call {
    Call::Rmdir(format!("cluster/c/node/n{node}"))
}

/// `address` is the last octet of the node's new IP address.
fn recreate(node: u8, address: u8) -> Vec<Call> {
    [vec![rmdir(node)], make_node(node, frame::address(address))].concat()
}

fn timeouts(env: &mut Testbed) -> Result<(), Error> {
    let peer = env.establish(PEER)?;
    let idle = env.handshake.idle;
    let keepalive = env.handshake.keepalive;
    for (attribute, name, other, same) in [
        ("idle_timeout_ms", "idle timeout", idle + 1000, idle),
        ("keepalive_delay_ms", "keepalive delay", 900, keepalive),
    ] {
        env.expect_errno(write(attribute, other), EINVAL)?;
        let refusal = "after the first peer has agreed to it.  1 connected peers";
        env.expect_line(&format!("o2net: cannot change {name} {refusal}"))?;
        env.subject.call(&[write(attribute, same)])?;
    }
    env.subject.call(&[1500, 1000].map(|delay| write("reconnect_delay_ms", delay)))?;

    drop(peer);
    env.wait_for_no_sockets()?;
    env.subject.call(&[idle + 1000, idle].map(|idle| write("idle_timeout_ms", idle)))
}

fn nodes(env: &mut Testbed) -> Result<(), Error> {
    let mut peer = env.establish(PEER)?;
    env.expect_errno(rmdir(PEER), EBUSY)?;
    env.expect_errno(write("node/n6/local", 1), EBUSY)?;
    peer.ping()?;

    // A node without a connection can be removed and recreated.
    env.subject.call(&recreate(8, 8))?;
    env.subject.call(&[Call::Mkdir("cluster/c/node/x".into())])?;
    env.expect_errno(Call::Write("cluster/c/node/x/ipv4_address".into(), "10.9.0.8".into()), EEXIST)?;
    env.subject.call(&[Call::Rmdir("cluster/c/node/x".into())])?;

    drop(peer);
    env.expect_line(LOST)?;
    env.wait_for_no_sockets()?;

    // A live node without a connection can be removed too. Its connections are then rejected as coming from
    // an unknown node.
    env.subject.call(&[rmdir(PEER)])?;
    env.mark();
    let mut unknown = env.connect(PEER)?;
    unknown.expect_close_without_data()?;
    env.expect_line(&format!("o2net: Attempt to connect from unknown node at 10.9.0.6:{}", unknown.port))?;

    env.subject.call(&make_node(PEER, frame::address(PEER)))?;
    env.establish(PEER).map(drop)
}

fn renumbered(env: &mut Testbed) -> Result<(), Error> {
    let mut peer = env.establish(PEER)?;
    for (attribute, value) in [("num", "9"), ("num", "200"), ("num", "6"), ("ipv4_port", "7778")] {
        let call = Call::Write(format!("cluster/c/node/n6/{attribute}"), value.to_owned());
        let errno = if value == "9" || value == "6" { EEXIST } else { EBUSY };
        env.expect_errno(call, errno)?;
    }
    for (address, errno) in [("10.9.0.9", EEXIST), ("10.9.0.99", EBUSY), ("10.9.0.6", EEXIST)] {
        env.expect_errno(Call::Write("cluster/c/node/n6/ipv4_address".into(), address.to_owned()), errno)?;
    }
    peer.ping()?;
    env.expect_no_line(LOST)
}

fn moved(env: &mut Testbed) -> Result<(), Error> {
    env.subject.call(&recreate(PEER, UNKNOWN_NODE))?;
    env.mark();

    let mut old = env.connect(PEER)?;
    old.expect_close_without_data()?;
    env.expect_line(&format!("o2net: Attempt to connect from unknown node at 10.9.0.6:{}", old.port))?;

    let mut new = env.greet(UNKNOWN_NODE, &env.handshake.bytes())?;
    env.expect_line("o2net: Accepted connection from node n6 (num 6) at 10.9.0.99:7777")?;
    new.ping()?;
    env.expect_errno(rmdir(PEER), EBUSY)?;

    drop(new);
    env.wait_for_no_sockets()?;
    env.subject.call(&recreate(PEER, PEER))?;
    env.establish(PEER).map(drop)
}

/// The handler key of the negotiation messages is derived only from the region's name, so two regions whose
/// keys collide cannot coexist.
fn keys(env: &mut Testbed) -> Result<(), Error> {
    let [one, other] = ["uejgtcuo", "iiwucoup"].map(|name| format!("cluster/c/heartbeat/{name}"));
    for (one, other) in [(&one, &other), (&other, &one)] {
        env.subject.call(&[Call::Mkdir(one.clone())])?;
        env.expect_errno(Call::Mkdir(other.clone()), EEXIST)?;
        env.subject.call(&[Call::Rmdir(one.clone())])?;
    }
    Ok(())
}

/// The expected line prefixes in `sock_containers`. The first line, which is a kernel address, is omitted.
const SOCKET: [&str; 13] = [
    "  krefs:           ",
    "  sock:            10.9.0.5:7777 -> 10.9.0.6:",
    "  remote node:     n6",
    "  page off:        ",
    "  handshake ok:    1",
    "  timer:           ",
    "  data ready:      ",
    "  advance start:   ",
    "  advance stop:    ",
    "  func start:      ",
    "  func stop:       ",
    "  func key:        0x00000000",
    "  func type:       0",
];

fn debug(env: &mut Testbed) -> Result<(), Error> {
    let files = ["connected_nodes", "stats", "sock_containers", "send_tracking"];
    let read = |env: &mut Testbed, file: &str| -> Result<String, Error> {
        Ok(env.subject.debug(&format!("o2net/{file}"))?.trim_end_matches('\n').to_owned())
    };

    for file in files {
        let text = read(env, file)?;
        if !text.is_empty() {
            return Err(format!("{file} without a connection: {text:?}").into());
        }
    }

    let peer = env.establish(PEER)?;
    let [connected, stats, sockets, sends] = files.map(|file| read(env, file));
    let connected = connected?;
    let stats = stats?;
    let sockets = sockets?;
    let sends = sends?;
    if connected != "6 " || stats != "1,6,0,0,0,0,0,0" || !sends.is_empty() {
        return Err(format!("connected_nodes {connected:?}, stats {stats:?}, send_tracking {sends:?}").into());
    }

    let lines: Vec<_> = sockets.lines().collect();
    let ok = lines.len() == SOCKET.len() + 1
        && lines[0].ends_with(':')
        && lines.iter().skip(1).zip(SOCKET).all(|(line, begin)| line.starts_with(begin))
        && lines[2].ends_with(&format!(":{}", peer.port))
        && lines[6..=11].iter().all(|line| line.ends_with(" usecs"));
    if ok { Ok(()) } else { Err(format!("sock_containers: {sockets}").into()) }
}
