//! Measures the CPU cost of o2net connections in an idle cluster on one host.

use std::thread;
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use uo2cb::Node;
use uo2cb::setup::Cluster;

use super::median;

const NODES: usize = 32;
const IDLE_DURATION: Duration = Duration::from_secs(30);
const TRIALS: usize = 3;

pub(super) fn measure() {
    let mut connected = Vec::new();
    let mut alone = Vec::new();
    for _ in 0..TRIALS {
        connected.push(run_trial(true));
        alone.push(run_trial(false));
    }

    let connected = median(&mut connected);
    let alone = median(&mut alone);
    println!(
        "\n{NODES} quiet nodes on one disk, CPU use of each, median of {TRIALS} trials of {} s:",
        IDLE_DURATION.as_secs()
    );
    println!("  without connections             {alone:.3} %");
    println!("  with {:>4} connections          {connected:.3} %", NODES * (NODES - 1) / 2);
    println!("  each node's 31 connections      {:.3} %, times {:.2}", connected - alone, connected / alone);
}

/// Runs an idle cluster and returns the CPU usage per node, in percent.
fn run_trial(connected: bool) -> f64 {
    let dir = tempfile::tempdir().unwrap();
    let disk = dir.path().join("disk");
    std::fs::write(&disk, vec![0; 512 * (NODES + 1)]).unwrap();
    let port = uo2cb_test_support::port::reserve();

    let nodes: Vec<_> = (0..NODES).map(|own| start_node(own, port, connected)).collect();
    thread::scope(|scope| {
        for node in &nodes {
            scope.spawn(|| node.start_region("cluster/c/heartbeat/R", &disk).unwrap());
        }
    });

    let peers = if connected { NODES - 1 } else { 0 };
    let ready = |node: &Node| {
        let status = node.state();
        let count = status.quorum.map_or(0, |quorum| quorum.connected.len());
        status.cluster.is_some_and(|cluster| cluster.nodes.iter().filter(|node| node.up).count() == NODES)
            && count == peers + 1
    };
    uo2cb_test_support::poll::until("all nodes are up and connected", || nodes.iter().all(ready));

    let before = cpu_time();
    thread::sleep(IDLE_DURATION);
    let spent = cpu_time() - before;
    assert!(nodes.iter().all(ready));
    spent.as_secs_f64() * 100.0 / IDLE_DURATION.as_secs_f64() / NODES as f64
}

/// Starts and configures the node with the number `own`. If `connected` is false, the node gets a wrong port
/// for its peers and tries to connect only once.
fn start_node(own: usize, port: u16, connected: bool) -> Node {
    let node = Node::builder().start().unwrap();
    let member = |num: usize| {
        let port = if connected || num == own { port } else { port + 1 };
        format!("n{num}:{num}=127.0.1.{}:{port}", num + 1)
    };
    let mut cluster: Cluster = (0..NODES).map(member).collect::<Vec<_>>().join(",").parse().unwrap();
    if !connected {
        cluster.settings = "reconnect_delay_ms=4000000000".parse().unwrap();
    }
    cluster.apply(&node, &format!("n{own}")).unwrap();

    node.mkdir("cluster/c/heartbeat/R").unwrap();
    for (file, value) in [("block_bytes", "512"), ("start_block", "1"), ("blocks", &NODES.to_string())] {
        node.write(format!("cluster/c/heartbeat/R/{file}"), value).unwrap();
    }
    node
}

fn cpu_time() -> Duration {
    clock_gettime(ClockId::ProcessCPUTime).try_into().unwrap()
}
