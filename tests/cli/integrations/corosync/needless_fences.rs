//! Nodes that need no fence, and an administrator's confirmations.

use uo2cb_test_support::create_executable;

use super::cluster::{ALL_NODES, Cluster};
use crate::common::{User, assert_contains_all};

const OPTIONS: &str = "--region R --fence-peer ./fence";

/// Starts three members whose fence device records each request and fails.
fn start_cluster() -> Cluster {
    let mut cluster = Cluster::start(User::Current, "confirm");
    create_executable::script(
        &cluster.labs.path("fence"),
        "#!/bin/sh\necho $UO2CB_NODE:$1 >>fences\nexit 1\n",
    );
    for node in 1..=3 {
        cluster.start_bridge_with(node, OPTIONS);
    }
    cluster.wait_for_links(&[1, 2, 3], ALL_NODES);
    cluster
}

fn reboot(cluster: &mut Cluster, node: usize) {
    cluster.lab_command(&format!("kill {node}"));
    cluster.lab_command(&format!("start {node}"));
    cluster.set_up_node(node);
    cluster.wait_for_quorum();
}

fn stop(cluster: &mut Cluster, node: usize) {
    cluster.on(node, "kill $BRIDGE; wait $BRIDGE; kill $COROSYNC; wait $COROSYNC");
}

#[test]
#[ignore = "cluster tier: needs Corosync"]
fn a_reboot_replaces_a_fence_but_a_restart_of_the_bridge_does_not() {
    let mut cluster = start_cluster();
    cluster.on(3, "kill -KILL $BRIDGE; wait $BRIDGE");
    cluster.start_bridge_with(3, OPTIONS);
    cluster.wait_for_log(3, "not up yet: the other nodes are waiting for a fence of this node");

    reboot(&mut cluster, 3);
    cluster.start_bridge_with(3, OPTIONS);

    cluster.wait_for_links(&[1, 2, 3], ALL_NODES);
    assert_contains_all(&cluster.on(1, "uo2cb bridge fenced n3 2>&1"), &["n3 has rejoined"]);
}

/// The option of the failed node does not count, because that bridge cannot fence its own node.
#[test]
#[ignore = "cluster tier: needs Corosync"]
fn without_fence_peer_a_rebooted_node_waits_for_the_confirmation() {
    let mut cluster = Cluster::start(User::Current, "confirm");
    for node in 1..=3 {
        cluster.start_bridge(node);
    }
    cluster.wait_for_links(&[1, 2, 3], ALL_NODES);

    reboot(&mut cluster, 3);
    cluster.start_idle_bridge(3, "--fence-peer /bin/false");
    let join = cluster.on(3, "uo2cb bridge join R --timeout 8s 2>&1");
    assert_contains_all(&join, &["waiting for a fence of this node", "`uo2cb bridge fenced n3`"]);

    assert_eq!(cluster.on(1, "uo2cb bridge fenced n3 2>&1"), "");
    cluster.wait_for_links(&[1, 2, 3], ALL_NODES);
}

#[test]
#[ignore = "cluster tier: needs Corosync"]
fn a_resumed_node_does_not_fence_the_peers_that_have_left() {
    let mut cluster = start_cluster();
    cluster.lab_command("pause 3");
    cluster.wait_for_log(1, "n3 is dead");
    cluster.on(1, "uo2cb bridge leave R");
    cluster.on(2, "uo2cb bridge leave R");

    cluster.lab_command("resume 3");

    cluster.wait_for_log(3, "gave up the region: ");
    assert!(!cluster.labs.read_or_empty("fences").contains("n3:"));
}

#[test]
#[ignore = "cluster tier: needs Corosync"]
fn a_resumed_member_does_not_vouch_for_a_join() {
    let mut cluster = Cluster::start(User::Current, "confirm");
    for node in 1..=3 {
        cluster.start_idle_bridge(node, "");
    }
    assert_eq!(cluster.on(3, "uo2cb bridge join R 2>&1"), "");
    cluster.lab_command("pause 3");
    cluster.on(2, "uo2cb bridge join R --timeout 1s");
    cluster.wait_for_status(2, "`uo2cb bridge fenced n3`");
    assert_eq!(cluster.on(2, "uo2cb bridge fenced n3 2>&1"), "", "a fence of the storage");
    cluster.hold(2);

    cluster.lab_command("partition 1,3 2");
    cluster.lab_command("resume 3");

    cluster.wait_for_log(3, "gave up the region: ");
    cluster.on(1, "uo2cb bridge join R --timeout 1s");
    cluster.wait_for_status(1, "n2 may still use the region");
    assert_eq!(cluster.links(1), "");
}

#[test]
#[ignore = "cluster tier: needs Corosync"]
fn a_clean_stop_outlasts_a_loss_of_quorum() {
    let mut cluster = start_cluster();
    cluster.on(1, "uo2cb bridge leave R");
    stop(&mut cluster, 3);
    stop(&mut cluster, 2);
    cluster.wait_for_status(1, "no quorum");

    cluster.start_corosync(2);
    cluster.wait_for_status(1, ", quorate");
    cluster.start_idle_bridge(2, "");

    cluster.join_and_leave(1);
    assert_eq!(cluster.labs.read_or_empty("fences"), "");
}

#[test]
#[ignore = "cluster tier: needs Corosync"]
fn a_confirmation_before_quorum_counts_or_fails() {
    let mut cluster = Cluster::start(User::Current, "confirm");
    cluster.lab_command("kill 2");
    cluster.lab_command("kill 3");
    cluster.start_bridge(1);
    cluster.wait_for_status(1, "no quorum");

    let partial = cluster.on(1, "uo2cb bridge fenced n2 2>&1; echo status $?");
    assert_contains_all(&partial, &["`uo2cb bridge fenced n2,n3`", "status 1"]);
    assert_eq!(cluster.on(1, "uo2cb bridge fenced n2,n3 2>&1"), "");
    cluster.on(1, "corosync-quorumtool -e 1");

    cluster.wait_for_links(&[1], "n1");
}
