//! Follows the administrator's procedures in docs/integrations/pacemaker-agent.md. None may get a node fenced.

use super::*;

const QUORUM_DEVICE: &str = "    provider: corosync_votequorum
    device {
        model: net
        votes: 1
        timeout: 2000
        sync_timeout: 6000
        net {
            host: 10.9.0.3
            tls: off
            algorithm: ffsplit
        }
    }
";
const NODE_3: &str = "    node {
        name: n3
        nodeid: 3
        ring0_addr: 10.9.0.3
    }
";
const NODE_DIR: &str = "/sys/kernel/config/cluster/c/node";
const STOP_SERVICES: &str = "stop_pacemaker; stop_bridge_and_corosync";
const BOTH: Expected = ("n1 n2", &["mounted with n1 n2"]);

impl Cluster {
    /// Waits until node `num` follows a DC that is still running. Pacemaker must have stopped on all earlier nodes.
    fn wait_for_election(&mut self, num: usize) {
        until_every(POLL_INTERVAL, &format!("n{num} has a DC"), || {
            let dc = self.on(num, "crmadmin --dc_lookup --quiet --timeout 1s || true");
            let state = self.on(num, &format!("crmadmin --status n{num} --timeout 1s || true"));
            (num..=3).any(|running| dc.contains(&format!("n{running}")))
                && (state.contains("S_IDLE") || state.contains("S_NOT_DC"))
        });
    }

    /// The fencer forgets its history when all nodes stop, so this asks the lab.
    #[track_caller]
    fn assert_no_node_was_killed(&self) {
        let faults = self.labs.read_or_empty("lab/faults.log");
        assert!(!faults.contains("kill"), "{faults}");
    }

    /// Copies the file `corosync.conf` to `nodes`, and makes Corosync reload it.
    fn reload_corosync(&mut self, nodes: &[usize]) {
        for num in nodes {
            self.on(*num, "cp $folder/corosync.conf /etc/corosync");
        }
        self.on(1, "corosync-cfgtool -R");
    }

    fn wait_for_quorum_device(&mut self) {
        for num in [1, 2] {
            until_every(POLL_INTERVAL, &format!("n{num} has all three votes"), || {
                self.on(num, "corosync-quorumtool || true").contains("Total votes:      3")
            });
        }
    }
}

/// Starts a cluster of n1 and n2. n3 runs corosync-qnetd.
fn start_two_nodes_with_quorum_device() -> Cluster {
    require_file("/usr/bin/corosync-qnetd");
    let labs = pacemaker_labs();
    Cluster::install_files(&labs);
    let conf = labs.read("corosync.conf").replace(NODE_3, "");
    labs.write("corosync.conf", conf.replace("    provider: corosync_votequorum\n", QUORUM_DEVICE));

    let mut cluster = Cluster::boot_all(labs);
    cluster.wait_for_quorum_device();
    until_every(POLL_INTERVAL, "both nodes are online", || {
        cluster.on(1, "crm_mon --one-shot || true").contains("Online: [ n1 n2 ]")
    });
    cluster.on(
        1,
        "crm_attribute --type crm_config --name no-quorum-policy --update freeze; crm_resource --wait",
    );
    for property in ["startup-fencing", "stop-all-resources"] {
        cluster.on(1, &format!("crm_attribute --type crm_config --name {property} --delete"));
    }
    cluster.expect_state("both start", [BOTH, BOTH, DEAD]);
    cluster
}

#[test]
#[ignore = "cluster tier: needs Pacemaker and corosync-qnetd"]
fn two_nodes_with_a_quorum_device_survive_maintenance_and_a_crash() {
    let mut cluster = start_two_nodes_with_quorum_device();
    let n2_left = [("n1", &["n2 down"][..]), STOPPED, DEAD];
    let n2_back = [("n1 n2", &["n2 up"][..]), BOTH, DEAD];
    let n1_left = [STOPPED, ("n2", &["n1 down"][..]), DEAD];
    let n1_back = [BOTH, ("n1 n2", &["n1 up"][..]), DEAD];

    for (num, other, left, back) in [(2, 1, n2_left, n2_back), (1, 2, n1_left, n1_back)] {
        cluster.on(other, &format!("crm_standby --node n{num} --update on; crm_resource --wait"));
        cluster.expect_state("the node is in standby", left);

        cluster.on(num, STOP_SERVICES);
        cluster.on(other, "until corosync-quorumtool | grep -q '^Nodes: *1'; do sleep 0.3; done");
        cluster.on(num, "start_corosync_and_bridge; start_pacemaker");
        cluster.wait_for_quorum_device();

        cluster.on(other, &format!("crm_standby --node n{num} --delete"));
        cluster.expect_state("the node is back", back);
    }
    cluster.assert_no_node_was_killed();

    // The survivor keeps quorum only if its quorum device has returned after the maintenance.
    cluster.delay_fences();
    cluster.labs.ok("lab kill 1");
    cluster.expect_before_fence("n1 has died", [DEAD, ("n1 n2", &[]), DEAD]);
    cluster.expect_state("n1 is fenced", [DEAD, ("n2", &["n1 down"]), DEAD]);
}

#[test]
#[ignore = "cluster tier: needs Pacemaker"]
fn a_node_is_removed_and_added_and_the_cluster_is_stopped() {
    let mut cluster = start_cluster_without_timeouts();
    let conf = cluster.labs.read("corosync.conf");

    cluster.on(1, "crm_standby --node n3 --update on; crm_resource --wait");
    cluster.expect_state("n3 is in standby", [N3_LEFT, N3_LEFT, STOPPED]);
    cluster.on(3, STOP_SERVICES);
    cluster.labs.ok("lab stop 3");
    cluster.labs.write("corosync.conf", conf.replace(NODE_3, ""));
    cluster.reload_corosync(&[1, 2]);
    // Pacemaker ignores the removal while it is still handling the node's departure.
    until_every(POLL_INTERVAL, "Pacemaker has forgotten n3", || {
        cluster.on(1, "crm_node --force --remove n3");
        [1, 2].iter().all(|num| !cluster.on(*num, "crm_node --list").contains("n3"))
    });
    for num in [1, 2] {
        cluster.on(num, &format!("rmdir {NODE_DIR}/n3"));
    }
    cluster.expect_state("n3 is removed", [("n1 n2", &[]), ("n1 n2", &[]), DEAD]);

    for num in [1, 2] {
        cluster.on(num, &format!("mkdir {NODE_DIR}/n3; cd {NODE_DIR}/n3"));
        cluster.on(num, "echo 10.9.0.3 >ipv4_address; echo 7777 >ipv4_port; echo 3 >num; cd /");
    }
    cluster.labs.write("corosync.conf", conf);
    cluster.reload_corosync(&[1, 2]);
    cluster.boot(3);
    cluster.expect_state("n3 is added", [N3_JOINED, N3_JOINED, ALL]);

    for num in 1..=3 {
        cluster.wait_for_election(num);
        cluster.on(num, "stop_pacemaker");
    }
    for num in 1..=3 {
        cluster.on(num, "stop_bridge_and_corosync");
    }
    let n2_stopped = ("", &["n1 down", "unmounted"][..]);
    let n3_stopped = ("", &["n1 down", "n2 down", "unmounted"][..]);
    cluster.expect_state("the cluster has stopped", [STOPPED, n2_stopped, n3_stopped]);
    cluster.assert_no_node_was_killed();
}
