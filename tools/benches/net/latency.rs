//! Measures the round-trip time of an o2net message.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

use rustix::net::{AddressFamily, SocketType, bind, connect, socket};
use uo2cb::Node;
use uo2cb::setup::Cluster;
use uo2cb_core::net::wire::{HANDSHAKE_BYTES, HEADER_BYTES};

use super::median;

const ROUND_TRIPS: usize = 2_000;
const TRIALS: usize = 15;
/// `O2NET_MSG_KEEP_REQ_MAGIC`.
const KEEPALIVE: u16 = 0xfa57;
const READ_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) fn measure() {
    let (node, mut peer) = connect_to_node();
    let mut echo = connect_to_echo_thread();
    let mut keepalive = [0; HEADER_BYTES];
    keepalive[..2].copy_from_slice(&KEEPALIVE.to_be_bytes());

    let mut node_times = Vec::new();
    let mut echo_times = Vec::new();
    let mut ratios = Vec::new();
    for _ in 0..TRIALS {
        let node_time = run_trial(&mut peer, &keepalive);
        let echo_time = run_trial(&mut echo, &keepalive);
        node_times.push(node_time);
        echo_times.push(echo_time);
        ratios.push(node_time / echo_time);
    }

    println!(
        "\nround trip of {HEADER_BYTES} bytes on one machine, median of {TRIALS} turns of {ROUND_TRIPS}:"
    );
    println!("  an echo by a thread that waits  {:.1} us", median(&mut echo_times));
    println!("  a keepalive by a node           {:.1} us", median(&mut node_times));
    println!(
        "  times                           {:.2} ({:.2} to {:.2}), wanted: 1.5 at most",
        median(&mut ratios),
        ratios[0],
        ratios[ratios.len() - 1]
    );
    drop(node);
}

/// Returns the mean round-trip time in microseconds.
fn run_trial(stream: &mut TcpStream, message: &[u8; HEADER_BYTES]) -> f64 {
    let mut answer = [0; HEADER_BYTES];
    let begin = Instant::now();
    for _ in 0..ROUND_TRIPS {
        stream.write_all(message).unwrap();
        stream.read_exact(&mut answer).unwrap();
    }
    begin.elapsed().as_secs_f64() * 1e6 / ROUND_TRIPS as f64
}

fn connect_to_echo_thread() -> TcpStream {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        stream.set_nodelay(true).unwrap();
        let mut message = [0; HEADER_BYTES];
        while stream.read_exact(&mut message).is_ok() {
            stream.write_all(&message).unwrap();
        }
    });
    configure_stream(TcpStream::connect(address).unwrap())
}

fn configure_stream(stream: TcpStream) -> TcpStream {
    stream.set_nodelay(true).unwrap();
    stream.set_read_timeout(Some(READ_TIMEOUT)).unwrap();
    stream
}

/// Starts a node with user heartbeat and connects to it as node 2.
fn connect_to_node() -> (Node, TcpStream) {
    let node = Node::builder().user_heartbeat().start().unwrap();
    let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
    let cluster: Cluster = format!("n1=127.0.0.1:{port},n2=127.0.0.2:{port}").parse().unwrap();
    cluster.apply(&node, "n1").unwrap();
    node.mkdir("cluster/c/heartbeat/R").unwrap();
    for num in [1, 2] {
        node.symlink(format!("cluster/c/node/n{num}"), format!("cluster/c/heartbeat/R/n{num}")).unwrap();
    }

    let socket = socket(AddressFamily::INET, SocketType::STREAM, None).unwrap();
    bind(&socket, &SocketAddr::from((Ipv4Addr::new(127, 0, 0, 2), 0))).unwrap();
    connect(&socket, &SocketAddr::from((Ipv4Addr::LOCALHOST, port))).unwrap();
    let mut stream = configure_stream(TcpStream::from(socket));

    // Echo the node's handshake, because both sides must send the same values.
    let mut handshake = [0; HANDSHAKE_BYTES];
    stream.read_exact(&mut handshake).unwrap();
    stream.write_all(&handshake).unwrap();
    (node, stream)
}
