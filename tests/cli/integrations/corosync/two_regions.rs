//! A fence counts for the node. n1 and n3 are the members of R, and n2 and n3 those of S.

use uo2cb_test_support::create_executable;

use super::cluster::Cluster;
use crate::common::{User, assert_contains_all};

const HEARTBEAT: &str = "/sys/kernel/config/cluster/c/heartbeat";

fn start_cluster(options: &str) -> Cluster {
    let mut cluster = Cluster::start(User::Current, "confirm");
    create_executable::script(&cluster.labs.path("fence"), "#!/bin/sh\necho $1 >>fences\n");
    for node in 1..=3 {
        cluster.on(node, &format!("mkdir {HEARTBEAT}/S"));
        cluster.start_idle_bridge(node, options);
    }
    for (node, region) in [(1, "R"), (3, "R"), (2, "S"), (3, "S")] {
        assert_eq!(cluster.on(node, &format!("uo2cb bridge join {region} 2>&1")), "");
    }
    cluster
}

#[test]
#[ignore = "cluster tier: needs Corosync"]
fn a_rebooted_node_joins_no_region_before_the_one_confirmation() {
    let mut cluster = start_cluster("");
    assert_eq!(cluster.on(3, "uo2cb bridge leave S 2>&1"), "");
    cluster.lab_command("kill 3");
    cluster.lab_command("start 3");
    cluster.set_up_node(3);
    cluster.wait_for_quorum();
    cluster.on(3, &format!("mkdir {HEARTBEAT}/S"));
    cluster.start_idle_bridge(3, "");

    let join = cluster.on(3, "uo2cb bridge join S --timeout 5s 2>&1");
    assert_contains_all(&join, &["n1 is waiting for a fence of this node", "`uo2cb bridge fenced n3`"]);

    assert_eq!(cluster.on(2, "uo2cb bridge fenced n3 2>&1"), "");
    cluster.wait_for_links(&[1], "n1");
    cluster.wait_for_status(3, "S: up; links: n2, n3");
}

#[test]
#[ignore = "cluster tier: needs Corosync"]
fn a_storage_fence_for_one_region_ends_the_other_and_is_not_repeated() {
    let mut cluster = start_cluster("--fence-peer ./fence");
    cluster.start_consumer(3, "hold S");

    cluster.on(3, &format!("rm {HEARTBEAT}/R/n3"));

    cluster.wait_for_log(3, "S: gave up the region: n1 reports that this node has been fenced");
    cluster.wait_for_log(2, "S: n3 is fenced");
    assert_eq!(cluster.on(2, "uo2cb bridge leave S 2>&1 && uo2cb bridge join S --timeout 60s 2>&1"), "");
    assert_eq!(cluster.labs.read_or_empty("fences"), "n3\n");
}
