//! A partition of a two-node cluster, which heals before either node has been fenced.

use std::fs;

use uo2cb_test_support::create_executable;
use uo2cb_test_support::poll::until_every;

use super::cluster::{Cluster, POLL_INTERVAL};
use crate::common::User;

/// Fences a node's storage, so the node keeps running. The test decides when that succeeds.
const FENCE_PROGRAM: &str = "#!/bin/sh\nuntil [ -e fenced-$1 ]; do sleep 0.1; done\n";

fn start_cluster(options: &'static str) -> Cluster {
    let mut cluster = Cluster::start_with_nodes(2, User::Current, options);
    create_executable::script(&cluster.labs.path("fence"), FENCE_PROGRAM);

    cluster.start_bridge(1);
    cluster.start_bridge(2);
    cluster.wait_for_links(&[1, 2], "n1 n2");
    cluster
}

fn partition_and_heal(cluster: &mut Cluster) {
    cluster.lab_command("partition 2");
    cluster.wait_for_log(1, "n2 is dead or unreachable");
    cluster.wait_for_log(2, "n1 is dead or unreachable");
    cluster.lab_command("heal");
}

/// The node whose view is delivered first learns from the second view that both await a fence.
fn wait_for_both_views(cluster: &mut Cluster) {
    until_every(POLL_INTERVAL, "both views have been delivered", || {
        let statuses = [1, 2].map(|node| cluster.on(node, "uo2cb bridge status --json"));
        statuses.iter().any(|status| status.contains(r#""unfenced":["n1","n2"]"#))
    });
}

#[test]
#[ignore = "cluster tier: needs Corosync"]
fn with_fence_peer_the_fence_decides_which_node_survives() {
    let mut cluster = start_cluster("confirm --fence-peer ./fence");

    for (survivor, victim) in [(1, 2), (2, 1)] {
        partition_and_heal(&mut cluster);
        wait_for_both_views(&mut cluster);
        for node in [1, 2] {
            assert_eq!(cluster.links(node), "n1 n2");
        }

        let fence = cluster.labs.path(format!("fenced-n{victim}"));
        fs::write(&fence, "").unwrap();
        cluster.wait_for_log(victim, &format!("gave up the region: n{survivor} has evicted this node"));
        cluster.wait_for_links(&[survivor], &format!("n{survivor}"));

        fs::remove_file(fence).unwrap();
        assert_eq!(cluster.on(victim, "uo2cb bridge join R 2>&1"), "");
        cluster.clear_log(1);
        cluster.clear_log(2);
    }
}

#[test]
#[ignore = "cluster tier: needs Corosync"]
fn a_fence_that_ends_after_the_merge_also_ends_a_region_of_the_victim_alone() {
    let mut cluster = start_cluster("confirm --fence-peer ./fence");
    cluster.on(2, "mkdir /sys/kernel/config/cluster/c/heartbeat/S");
    assert_eq!(cluster.on(2, "uo2cb bridge join S 2>&1"), "");

    cluster.lab_command("partition 2");
    cluster.wait_for_log(1, "fencing n2");
    cluster.lab_command("heal");
    wait_for_both_views(&mut cluster);
    fs::write(cluster.labs.path("fenced-n2"), "").unwrap();

    cluster.wait_for_log(2, "S: gave up the region: n1 reports that this node has been fenced");
}

/// A script can wait for the node that gives up its regions, and then fence it.
#[test]
#[ignore = "cluster tier: needs Corosync"]
fn without_fence_peer_one_node_gives_up_before_any_fence() {
    let mut cluster = start_cluster("confirm");

    partition_and_heal(&mut cluster);

    until_every(POLL_INTERVAL, "one node has given up", || {
        let mut links = [1, 2].map(|node| cluster.links(node));
        links.sort();
        links == ["", "n1 n2"]
    });
}
