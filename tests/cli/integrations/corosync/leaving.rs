//! A clean leave while Corosync's ring is stalled.

use super::cluster::{ALL_NODES, Cluster};
use crate::common::{User, assert_contains_all};

fn start_cluster() -> Cluster {
    let mut cluster = Cluster::start(User::Current, "confirm");
    for node in 1..=3 {
        cluster.start_bridge(node);
    }
    cluster.wait_for_links(&[1, 2, 3], ALL_NODES);
    cluster
}

#[test]
#[ignore = "cluster tier: needs Corosync"]
fn a_leave_reaches_the_peers_before_corosync_can_be_stopped() {
    for leave in ["kill $BRIDGE; wait $BRIDGE", "uo2cb bridge leave R"] {
        let mut cluster = start_cluster();
        cluster.hold(2);
        cluster.on(1, "kill -STOP $COROSYNC");

        let status = cluster.on(3, &format!("{leave}; echo $?; kill -KILL $COROSYNC"));

        assert_eq!(status, "0", "{leave}");
        cluster.wait_for_event(2, "down n3");
    }
}

#[test]
#[ignore = "cluster tier: needs Corosync"]
fn a_node_can_join_again_before_its_leave_is_delivered() {
    let mut cluster = start_cluster();
    cluster.on(1, "kill -STOP $COROSYNC");
    cluster
        .on(3, "uo2cb bridge leave R & LEAVE=$!; until uo2cb bridge status | grep -q 'R: left'; do :; done");

    cluster.on(3, "uo2cb bridge join R >join-output 2>&1 & JOIN=$!");
    cluster.wait_for_log(2, "n1 is dead or unreachable");
    cluster.on(2, "uo2cb bridge fenced n1");

    assert_eq!(cluster.on(3, "wait $LEAVE; echo $?"), "0");
    assert_eq!(cluster.on(3, "wait $JOIN; cat join-output"), "");
    assert_eq!(cluster.links(3), "n2 n3");
}

#[test]
#[ignore = "cluster tier: needs Corosync"]
fn the_wait_for_a_stalled_ring_is_limited() {
    let mut cluster = start_cluster();
    for node in 1..=3 {
        cluster.on(node, "sed -i 's/token: 1000/token: 300000/; /consensus/d' /etc/corosync/corosync.conf");
    }
    cluster.on(1, "corosync-cfgtool -R");
    cluster.on(3, "until corosync-cmapctl runtime.config.totem.token | grep -q 300000; do sleep 0.2; done");
    cluster.on(1, "kill -STOP $COROSYNC");

    assert_eq!(cluster.on(3, "uo2cb bridge leave R --timeout 2s 2>/run/error; echo $?"), "3");
    assert_contains_all(
        &cluster.on(3, "cat /run/error"),
        &["stopping Corosync now will get this node fenced"],
    );

    // A bridge that called cpg_join(3) now would fail with "Corosync is busy", and forget the leave.
    let join = cluster.on(3, "uo2cb bridge join R --timeout 1s 2>&1");
    assert_contains_all(&join, &["region R: Corosync has not delivered the leave yet"]);

    assert_eq!(cluster.on(3, "kill $BRIDGE; wait $BRIDGE; echo $?"), "0");

    cluster.wait_for_log(3, "Corosync has not delivered the leave within 60 s");
    assert_eq!(cluster.links(2), ALL_NODES);
}
