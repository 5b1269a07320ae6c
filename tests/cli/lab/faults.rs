//! Kills, partitions and disk faults in a lab with disk heartbeat.

use std::time::{Duration, Instant};

use crate::common::labs::Labs;
use crate::common::{User, assert_contains_all, until};

fn wait_until_n2_is_fenced(labs: &Labs) {
    // n2 cannot reach the lowest-numbered node, so it self-fences. n1 declares it dead when its heartbeats
    // stop.
    labs.ok("lab wait down n2 --on 1 --timeout 300s");
    until("n2 is reported as fenced", || labs.node(2).0 == "fenced");
    let why = &labs.status("lab").nodes[1].lab.why;
    assert!(why.contains("doesn't include the lowest active node 1"), "{why}");
    assert_eq!(labs.node(1), ("up".into(), vec!["n1".into()]));
}

fn partition_two_nodes(labs: &Labs) {
    labs.ok("lab wait connected n2 --on 1");
    labs.ok("lab wait connected n1 --on 2");

    labs.ok("lab partition 2");
    wait_until_n2_is_fenced(labs);
}

#[needs(Fuse, Namespaces)]
#[test]
fn the_higher_of_two_partitioned_nodes_is_fenced() {
    let labs = Labs::with_namespaces(User::Current);
    labs.up_fast("--nodes 2 --net namespaces");

    partition_two_nodes(&labs);
}

/// The write timeout is 20 s.
#[test]
#[ignore = "host tier: slow, and depends on the user"]
fn the_higher_of_two_partitioned_nodes_is_fenced_in_real_time() {
    let labs = Labs::with_namespaces(User::Current);
    labs.ok("lab up --nodes 2 --net namespaces --set dead_threshold=11,idle_timeout_ms=3000");

    partition_two_nodes(&labs);
}

#[test]
#[ignore = "host tier: needs root, to switch to another user"]
fn one_node_is_killed_and_another_is_isolated() {
    let labs = Labs::of(User::Nobody);
    labs.up_fast("--net namespaces");
    // Each node is up when `lab up` returns, but its peers may notice only at their next heartbeat.
    labs.ok("lab wait agreed R");
    assert_eq!(labs.node(2), ("up".into(), vec!["n1".into(), "n2".into(), "n3".into()]));
    labs.ok("lab wait connected n2 --on 1");

    labs.ok("lab kill 3");
    labs.ok("lab wait down n3");
    assert_eq!(labs.node(3).0, "killed");
    labs.ok("lab kill 3");
    labs.fails("lab stop 3", "n3 is not running (it was killed)");

    labs.ok("lab partition 2");
    assert_eq!(labs.status("lab").cut.len(), 4);
    wait_until_n2_is_fenced(&labs);

    labs.ok("lab heal 2");
    labs.ok("lab start n2");
    until("n1 sees both", || labs.node(1) == ("up".into(), vec!["n1".into(), "n2".into()]));

    labs.ok("lab down --timeline page.html");
    assert!(!labs.path("lab").exists());
    let page = labs.read("page.html");
    assert_contains_all(
        &page,
        &["n3 killed", "partition n2 &lt;-&gt; all", "include the lowest active node"],
    );
    assert!(!page.contains("Skipped "), "the timeline parses every log line");
}

#[needs(Fuse, Namespaces)]
#[test]
fn injected_disk_hang_fences_only_that_node() {
    let labs = Labs::of(User::Current);
    labs.up_fast("--nodes 2");

    labs.expect_exit("lab disk-fault 2 hanging", 2);
    labs.ok("lab disk-fault 2 delay=1ms");
    labs.ok("lab disk-fault 2 none");

    labs.ok("lab disk-fault 2 hang");
    labs.ok("lab wait down n2 --on 1");

    until("n2 is reported as fenced", || labs.node(2).0 == "fenced");
    let why = &labs.status("lab").nodes[1].lab.why;
    assert!(why.contains("heartbeat write timeout on region R"), "{why}");
    assert_eq!(labs.node(1).0, "up");
}

/// Each fault is healed before any node has to self-fence.
#[needs(Fuse, Namespaces)]
#[test]
fn faults_can_be_injected_and_healed() {
    let labs = Labs::with_namespaces(User::Current);
    labs.up_fast("--nodes 2 --net namespaces --disks 2");
    let status = labs.status("lab").nodes.swap_remove(0).status.unwrap();
    let regions: Vec<_> = status.regions.iter().map(|region| &*region.name).collect();
    assert_eq!(regions, ["R", "R2"]);

    labs.ok("lab wait connected n2 --on 1");
    for (fault, undo, observer) in [("partition 1 2 --one-way", "heal", 2), ("pause 2", "resume 2", 1)] {
        labs.ok(&format!("lab {fault}"));
        labs.ok(&format!("lab wait quorum pending --on {observer}"));
        labs.ok(&format!("lab {undo}"));
        labs.ok(&format!("lab wait quorum released --on {observer}"));
    }

    labs.ok("lab delay 2s 1 2");
    let begin = Instant::now();
    labs.ok("lab run 1 --no-sandbox -- bash -c :</dev/tcp/10.9.0.2/7777");
    assert!(begin.elapsed() >= Duration::from_secs(4), "a round trip has twice the delay");

    labs.ok("lab heal");
    assert_eq!([1, 2].map(|num| labs.node(num).0), ["up", "up"]);
    labs.ok("lab down");
}

#[needs(Fuse, Namespaces)]
#[test]
fn a_partial_heal_ends_a_partition_and_records_the_rest() {
    let labs = Labs::with_namespaces(User::Current);
    labs.ok("lab up --nodes 3 --mode user --net namespaces --die-with-parent");

    labs.ok("lab partition 3");
    labs.ok("lab heal 3 1");
    labs.ok("lab heal 2 3 --one-way");
    labs.ok("lab heal");

    let log = labs.ok("lab logs");
    let records: Vec<_> = log.lines().filter_map(|line| Some(line.split_once("  lab  ")?.1)).collect();
    let expected = ["n3 <-> all", "n2 <-> n3", "n3 -> n2"]
        .map(|links| [format!("fault: partition {links}"), format!("healed: partition {links}")]);
    assert_eq!(records, expected.concat(), "{log}");
}
