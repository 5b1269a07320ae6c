//! Runs the method of examples/lease.rs on two nodes. n1 is in this process, and n2 in a child.

#[path = "../../../tools/examples/lease.rs"]
#[allow(dead_code, reason = "its main function uses a fixed port")]
mod lease;

use std::path::Path;
use std::process::{Child, Stdio};
use std::{env, fs};

use crossbeam_channel::{Receiver, unbounded};
use uo2cb::protocol::{Cause, Edge, Event, LogLine};
use uo2cb::setup::Cluster;
use uo2cb::{Builder, FenceAction, LogFormat, LogTarget, Node, Subscription};
use uo2cb_control::FenceRecord;
use uo2cb_test_support::create_executable;
use uo2cb_test_support::poll::{TIMEOUT, until};

use super::unused_address;
use crate::common::processes::wait_for_exit;
use crate::common::{TestEnv, assert_contains_all};

const NODES_VAR: &str = "UO2CB_TEST_LEASE_NODES";
/// The method's messages contain this name.
const DIR: &str = "leases\n$(id) \"ä\"";
const ESCAPED_DIR: &str = "leases\\n$(id) \"ä\"";

fn start(builder: Builder, nodes: &str, local: &str, parent: &Path) -> Node {
    let node = builder.method(Box::new(lease::Lease::default())).heartbeat_mode("lease").start().unwrap();
    nodes.parse::<Cluster>().unwrap().apply(&node, local).unwrap();
    node.mkdir("cluster/c/heartbeat/R").unwrap();
    node.write("cluster/c/heartbeat/R/dir", parent.join(DIR).to_str().unwrap()).unwrap();
    node
}

#[test]
#[ignore = "subprocess: of the other tests in this module"]
fn run_n2() {
    let Ok(nodes) = env::var(NODES_VAR) else { return };
    let dir = env::current_dir().unwrap();
    let builder = Node::builder()
        .control(uo2cb_control::new_socket().unwrap())
        .log(LogTarget::File(fs::File::create("log").unwrap()), LogFormat::Json)
        .fence(FenceAction::Exec(dir.join("fence")));

    let _node = start(builder, &nodes, "n2", &dir);
    // Standard input closes when the test ends.
    std::io::read_to_string(std::io::stdin()).unwrap();
}

struct Pair {
    n2: Child,
    _watch: Subscription,
    n1: Node,
    events_of_n2: Receiver<Event>,
    env: TestEnv,
    _leases: tempfile::TempDir,
}

impl Pair {
    /// Returns once each node sees both nodes.
    fn join() -> Self {
        let env = TestEnv::new();
        // The disk of a busy host can stall for longer than a lease.
        let leases = tempfile::tempdir_in("/dev/shm").unwrap();
        std::os::unix::fs::symlink(leases.path(), env.path(DIR)).unwrap();
        let script =
            format!("#!/bin/sh\nprintf %s \"$UO2CB_FENCE_REASON\" >'{}'\n", env.path("reason").display());
        create_executable::script(&env.path("fence"), &script);
        let nodes = format!("n1={},n2={}", unused_address(), unused_address());

        let n1 = start(Node::builder().stop_on_fence(true), &nodes, "n1", env.dir.path());
        let (sender, events_of_n2) = unbounded();
        let watch = n1.watch(move |event| {
            if event.node.name == "n2" {
                sender.send(event.clone()).unwrap();
            }
        });

        let mut command = env.external(env::current_exe().unwrap());
        command.args(["--ignored", "--exact", "node::lease_example::run_n2"]).env(NODES_VAR, nodes);
        let n2 = command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();

        let pair = Self { n2, _watch: watch.unwrap(), n1, events_of_n2, env, _leases: leases };
        assert_eq!(pair.next_event().edge, Edge::Up);
        until("n2 sees both nodes", || pair.env.status().regions[0].up.len() == 2);
        pair
    }

    fn next_event(&self) -> Event {
        self.events_of_n2.recv_timeout(TIMEOUT).unwrap()
    }
}

#[test]
fn a_node_joins_counts_its_heartbeats_and_is_down_after_a_crash() {
    let mut pair = Pair::join();

    let region = pair.env.status().regions.remove(0);
    assert_eq!(region.disk, None);
    assert!(region.good_beats >= Some(2), "{region:?}");
    let counters = ["uo2cb_beats_total{region=\"R\"} ", "uo2cb_beat_failures_total{region=\"R\"} 0\n"];
    assert_contains_all(&pair.env.ok("metrics"), &counters);

    pair.n2.kill().unwrap();
    wait_for_exit(&mut pair.n2);

    assert_eq!(pair.next_event().cause, Cause::Silent);
    assert_eq!(pair.n1.fenced(), None);
}

#[test]
fn a_failed_renewal_fences_the_node_before_its_down_event() {
    let mut pair = Pair::join();
    let dir = format!("{}/{ESCAPED_DIR}", fs::canonicalize(pair.env.dir.path()).unwrap().display());
    let reason = format!("the lease in {dir} has expired");

    until("n2 cannot write its file", || fs::create_dir(pair.env.path(DIR).join("2.new")).is_ok());

    let down = pair.next_event();
    assert_eq!(down.edge, Edge::Down);
    assert_eq!(wait_for_exit(&mut pair.n2).code(), Some(uo2cb::SELF_FENCE_STATUS));
    let record = FenceRecord::all(&pair.env.run_dir()).remove(0);
    assert!(record.time < down.time.to_string(), "{record:?}, {down:?}");

    assert_eq!(record.reason(), reason);
    until("the fence program has the reason", || pair.env.read_or_empty("reason") == reason);
    let log = pair.env.read("log");
    let lines: Vec<LogLine> = log.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let warning = format!("o2hb: cannot renew the lease in {dir}: Is a directory");
    assert!(lines.iter().any(|line| line.message.starts_with(&warning)), "{log}");
    let fence = lines.iter().find(|line| line.details.facts.why.as_deref() == Some("method"));
    assert!(fence.is_some_and(|line| line.message.contains(&reason)), "{log}");
}

/// Otherwise a later success would extend the lease with a text that the peers have long seen.
#[test]
fn a_renewal_after_a_failed_read_writes_a_new_text() {
    let env = TestEnv::new();
    fs::create_dir_all(env.path(DIR).join("2")).unwrap();
    let nodes = format!("n1={},n2={}", unused_address(), unused_address());
    let _n1 = start(Node::builder().stop_on_fence(true), &nodes, "n1", env.dir.path());

    let mut texts = std::collections::BTreeSet::new();
    until("n1 has written two texts", || {
        texts.extend(fs::read_to_string(env.path(DIR).join("1")));
        texts.len() == 2
    });
}
