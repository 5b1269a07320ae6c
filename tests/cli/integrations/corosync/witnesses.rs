//! A member gives up if a peer has seen it fail or has fenced it, and stays up otherwise.

use super::cluster::{ALL_NODES, Cluster};
use crate::common::User;

/// After a power failure, n1 starts alone. The others then form a quorum before they meet it.
fn start_apart() -> Cluster {
    let mut cluster = Cluster::start(User::Current, "confirm");
    cluster.lab_command("kill 2");
    cluster.lab_command("kill 3");
    cluster.start_bridge(1);
    cluster.wait_for_status(1, "no quorum");
    assert_eq!(cluster.on(1, "uo2cb bridge fenced n2,n3 2>&1 && corosync-quorumtool -e 1"), "");
    cluster.hold(1);

    cluster.lab_command("partition 1 2,3");
    for node in [2, 3] {
        cluster.lab_command(&format!("start {node}"));
        cluster.set_up_node(node);
    }
    for node in [2, 3] {
        cluster.wait_for_corosync(node);
        cluster.start_bridge(node);
    }
    for node in [2, 3] {
        cluster.wait_for_status(node, "n1 may still use the region");
    }
    cluster
}

#[test]
#[ignore = "cluster tier: needs Corosync"]
fn bridges_that_have_never_seen_a_member_are_no_witnesses() {
    let mut cluster = start_apart();

    cluster.lab_command("heal");

    cluster.wait_for_links(&[1, 2, 3], ALL_NODES);
    assert!(!cluster.labs.read_or_empty("bridgen1").contains("gave up"));
}

/// Each side has confirmed a fence of the other, but only that of n1 has hit a running bridge.
#[test]
#[ignore = "cluster tier: needs Corosync"]
fn a_bridge_that_has_fenced_a_member_is_a_witness_without_having_seen_it() {
    let mut cluster = start_apart();
    assert_eq!(cluster.on(2, "uo2cb bridge fenced n1 2>&1"), "", "a fence of the storage");
    cluster.wait_for_links(&[2, 3], "n2 n3");

    cluster.lab_command("heal");

    cluster.wait_for_log(1, "reports that this node has been fenced");
    cluster.wait_for_quorum();
    cluster.wait_for_status(1, "given up");
    assert_eq!([cluster.links(2), cluster.links(3)], ["n2 n3"; 2]);
}
