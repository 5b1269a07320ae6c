//! The join of a region that looks empty.

use uo2cb_test_support::create_executable;
use uo2cb_test_support::poll::until_every;

use super::cluster::{Cluster, POLL_INTERVAL};
use crate::common::{User, assert_contains_all};

const FENCE_PEER: &str = "--fence-peer ./fence";

impl Cluster {
    pub(super) fn start_idle_bridge(&mut self, node: usize, options: &str) {
        self.start_bridge_with(node, options);
        self.wait_for_status(node, "quorate");
    }

    #[track_caller]
    pub(super) fn wait_for_status(&mut self, node: usize, expected: &str) {
        until_every(POLL_INTERVAL, expected, || self.on(node, "uo2cb bridge status").contains(expected));
    }

    #[track_caller]
    pub(super) fn join_and_leave(&mut self, node: usize) {
        assert_eq!(self.on(node, "uo2cb bridge join R --timeout 100s 2>&1"), "");
        assert_eq!(self.on(node, "uo2cb bridge leave R 2>&1"), "");
    }
}

/// Only n3 is a member, and it has a consumer.
fn start_cluster(options: &str) -> Cluster {
    let mut cluster = Cluster::start(User::Current, "confirm");
    create_executable::script(&cluster.labs.path("fence"), "#!/bin/sh\necho $1 >>fences\n");
    for node in 1..=3 {
        cluster.start_idle_bridge(node, options);
    }
    assert_eq!(cluster.on(3, "uo2cb bridge join R 2>&1"), "");
    cluster.hold(3);
    cluster
}

#[test]
#[ignore = "cluster tier: needs Corosync"]
fn the_first_join_waits_for_the_fence_of_an_absent_member() {
    let mut cluster = start_cluster("");
    cluster.lab_command("pause 3");

    cluster.on(1, "uo2cb bridge join R --timeout 1s");

    cluster.wait_for_status(1, "confirm a fence with `uo2cb bridge fenced n3`");
    cluster.wait_for_log(1, "not up yet: n3 may still use the region");
    assert_eq!(cluster.links(1), "");

    cluster.lab_command("kill 3");
    assert_eq!(cluster.on(2, "uo2cb bridge join R --timeout 1s; uo2cb bridge fenced n3 2>&1"), "");
    cluster.wait_for_links(&[1, 2], "n1 n2");
}

#[test]
#[ignore = "cluster tier: needs Corosync"]
fn the_first_join_waits_for_a_consumer_that_has_outlived_its_bridge() {
    let mut cluster = start_cluster("");

    for signal in ["KILL", "TERM"] {
        cluster.on(3, &format!("kill -{signal} $BRIDGE; wait $BRIDGE"));
        let join = cluster.on(1, "uo2cb bridge join R --timeout 3s 2>&1");
        assert_contains_all(&join, &["n3 may still use the region"]);
        cluster.start_idle_bridge(3, "");
    }
    assert_contains_all(
        &cluster.on(1, "uo2cb bridge join R --timeout 3s 2>&1"),
        &["n3 may still use the region"],
    );

    cluster.on(3, "kill $HOLDER; wait $HOLDER");
    cluster.wait_for_links(&[1], "n1");
}

/// The program fences only the storage, so n3 keeps reporting that it uses the region.
#[test]
#[ignore = "cluster tier: needs Corosync"]
fn a_node_that_has_given_up_is_fenced_if_its_consumer_blocks_the_first_join() {
    let mut cluster = start_cluster(FENCE_PEER);
    cluster.lab_command("partition 3");
    cluster.wait_for_log(3, "gave up the region");
    cluster.lab_command("heal");
    cluster.wait_for_quorum();

    assert_eq!(cluster.on(1, "uo2cb bridge join R --timeout 100s 2>&1"), "");

    assert_eq!(cluster.labs.read_or_empty("fences"), "n3\n");
}

#[test]
#[ignore = "cluster tier: needs Corosync"]
fn a_node_is_fenced_for_a_first_join_only_once_and_not_after_a_clean_stop() {
    let mut cluster = start_cluster(FENCE_PEER);
    cluster.on(3, "kill $HOLDER; wait $HOLDER; kill $BRIDGE; wait $BRIDGE; kill $COROSYNC; wait $COROSYNC");

    // Each new bridge learns of that stop from the other.
    for node in [1, 2] {
        cluster.on(node, "kill $BRIDGE; wait $BRIDGE");
        cluster.start_idle_bridge(node, FENCE_PEER);
        cluster.join_and_leave(node);
    }
    assert_eq!(cluster.labs.read_or_empty("fences"), "");

    cluster.start_corosync(3);
    cluster.wait_for_quorum();
    cluster.start_idle_bridge(3, FENCE_PEER);
    cluster.join_and_leave(3);
    cluster.lab_command("kill 3");
    for node in [1, 2, 1] {
        cluster.join_and_leave(node);
    }
    assert_eq!(cluster.labs.read_or_empty("fences"), "n3\n");
}

#[test]
#[ignore = "cluster tier: needs Corosync"]
fn a_node_that_only_votes_does_not_block_the_first_join() {
    let mut cluster = Cluster::start(User::Current, "confirm");
    cluster.start_bridge(1);
    cluster.wait_for_status(1, "uo2cb bridge fenced n2,n3");

    cluster.on(1, "rmdir /sys/kernel/config/cluster/c/node/n3");
    cluster.start_idle_bridge(2, "");

    cluster.wait_for_links(&[1], "n1");
}
