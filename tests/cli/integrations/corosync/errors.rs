//! The bridge reports each error in one line that says how to fix it.

use uo2cb_test_support::poll::until_every;

use super::cluster::{Cluster, POLL_INTERVAL};
use crate::common::json_keys::{self, Keys};
use crate::common::{AS_NOBODY, TestEnv, User, stderr_of};

const CLUSTER_DIR: &str = "/sys/kernel/config/cluster/c";

impl Cluster {
    /// Runs `command` on n3.
    #[track_caller]
    fn fails(&mut self, command: &str, with: &str) {
        let out = self.on(3, &format!("{command} 2>&1; echo \"status $?\""));
        assert!(out.contains(with), "{command}: {out}");
        assert!(out.ends_with("status 1"), "{command}: {out}");
        assert_eq!(out.lines().count(), 2, "{command}: {out}");
    }
}

#[test]
#[ignore = "cluster tier: needs Corosync"]
fn errors_are_reported_in_one_line() {
    let mut cluster = Cluster::start(User::Current, "confirm");
    let cluster = &mut cluster;
    cluster.fails(
        "uo2cb bridge join R",
        "no bridge is running on this node; start one with `uo2cb bridge corosync`",
    );
    cluster.fails("uo2cb bridge corosync --region X", "region X: no such region; create it with mkdir /sys/");

    for node in 1..=3 {
        cluster.start_bridge(node);
    }
    cluster.wait_for_links(&[1, 2, 3], "n1 n2 n3");
    assert_status_keys_are_documented(&cluster.on(3, "uo2cb bridge status --json"));

    check_bad_requests(cluster);
    check_foreign_symlinks(cluster);
    check_mismatched_nodes(cluster);

    // Stop the bridge on n1. It cannot link n3, which is no longer in n1's tree.
    cluster.on(1, "kill $BRIDGE; wait $BRIDGE");
    check_bad_libraries(cluster);
    check_daemon_loss(cluster);
    check_paused_corosync(cluster);
    check_access_denied(cluster);
    check_unusable_corosync(cluster);
}

fn check_bad_requests(cluster: &mut Cluster) {
    cluster.fails("uo2cb bridge corosync", "a bridge is already running on this node (pid ");
    cluster.fails("uo2cb bridge join X", "region X: no such region");
    cluster.fails("uo2cb bridge fenced n9", "n9: no such node in the Corosync nodelist");
    cluster.fails(
        "uo2cb bridge fenced n3",
        "n3 is the local node and is still running; confirm fencing on another node",
    );

    for name in ["", "..", "a/b", "123456789012345678901234567890123"] {
        let status = cluster.on(3, &format!("uo2cb bridge join '{name}' 2>/dev/null; echo $?"));
        assert_eq!(status, "2", "region name {name:?}");
    }

    cluster.fails("uo2cb bridge fenced n2", "n2 is still alive, so the fencing confirmation was ignored");
    assert_eq!(
        cluster.on(3, "uo2cb bridge leave X 2>&1; echo $?"),
        "uo2cb: warning: the bridge is not in region X (its regions: R)\n0",
        "leaving a region that was never joined only warns"
    );
    cluster.wait_for_log(3, "R: n2 is still alive; ignoring the fencing confirmation");
}

fn check_foreign_symlinks(cluster: &mut Cluster) {
    cluster
        .on(3, &format!("uo2cb bridge leave R; ln -s {CLUSTER_DIR}/node/n1 {CLUSTER_DIR}/heartbeat/R/other"));
    // A bridge lists the regions in which it has created symlinks in a record file. Simulate a stale record
    // from an earlier daemon that had the same PID. The bridge must ignore this record.
    let record = r#"{"since":"2026-01-01T00:00:00.000Z","regions":["R"]}"#;
    cluster
        .on(3, &format!("for node in /run/uo2cb/*.sock; do echo '{record}' >${{node%.sock}}.regions; done"));

    cluster.fails("uo2cb bridge join R", "region R: found symlinks of another cluster stack (other)");
    cluster.on(3, &format!("rm {CLUSTER_DIR}/heartbeat/R/other"));
}

/// Checks a node that is missing from a tree, and a node with another fence policy.
fn check_mismatched_nodes(cluster: &mut Cluster) {
    // Remove n3 from n1's tree while n3 is still a member of the Corosync ring. The bridge on n1 must log the
    // missing node and keep running.
    cluster.wait_for_links(&[1, 2], "n1 n2");
    cluster.on(1, &format!("rmdir {CLUSTER_DIR}/node/n3"));
    cluster.fails(
        // The error must name only n1. The timeout is 8 s so that n2 has enough time to link n3.
        "uo2cb bridge join R --timeout 8s",
        "region R: waiting for n1 to link this node or to be fenced",
    );
    cluster.wait_for_log(
        1,
        "n3 is a Corosync member, but is missing from the configfs tree: no directory /sys/",
    );
    cluster.wait_for_links(&[1], "n1 n2");

    cluster.on(3, "kill $BRIDGE; wait $BRIDGE");
    // A bridge exits if it cannot join its only region.
    let other = cluster.on(3, "uo2cb bridge corosync --region R --fence-policy wait=9s 2>&1; echo $?");
    let why = "uses --fence-policy confirm; all nodes must use the same value";
    assert!(other.contains("uo2cb: region R: n"), "{other}");
    assert!(other.ends_with(&format!("{why}\n1")), "{other}");

    cluster.on(
        3,
        &format!("rmdir {CLUSTER_DIR}/heartbeat/R {CLUSTER_DIR}/node/n3; mkdir {CLUSTER_DIR}/heartbeat/R"),
    );
    cluster
        .fails("uo2cb bridge corosync --region R", "this node is named n3 in Corosync, but no node in /sys/");
}

/// Checks a Corosync in two-node mode, and a Corosync that is not running.
fn check_unusable_corosync(cluster: &mut Cluster) {
    cluster.on(3, "kill $COROSYNC; wait $COROSYNC");
    // With `two_node: 1`, both nodes of a two-node cluster keep quorum when partitioned.
    let two = "/node {/{N;/n1/{N;N;N;d}}; s/.*votequorum/& \\n two_node: 1/";
    cluster.on(3, &format!("sed -i '{two}' /etc/corosync/corosync.conf"));
    cluster.start_corosync(3);
    cluster.fails(
        "uo2cb bridge corosync --fence-policy wait=30s",
        "Corosync has `two_node: 1`, so both nodes keep quorum",
    );

    cluster.on(3, "kill $COROSYNC; wait $COROSYNC");
    cluster
        .fails("uo2cb bridge corosync", "Corosync is not running or not ready on this node; start it first");
}

fn assert_status_keys_are_documented(status: &str) {
    let mut keys = Keys::new();
    // An empty list contributes no keys, so add an element to `unfenced`.
    let status = status.replace(r#""unfenced":[]"#, r#""unfenced":["n2"]"#);
    // Only a bridge with `--fence-peer` has this list.
    let fencing = serde_json::json!({"fencing": [uo2cb::protocol::BridgeFencing::default()]});
    json_keys::collect_keys(&mut keys, "", &fencing);
    json_keys::collect_keys(&mut keys, "", &serde_json::from_str(&status).unwrap());
    assert_eq!(keys, json_keys::documented_keys("bridge status --json"));
}

/// Replaces libcpg first with an empty file, and then with a library that lacks the `cpg_*` symbols.
fn check_bad_libraries(cluster: &mut Cluster) {
    cluster.on(3, "mkdir /run/none /run/old; : >/run/none/libcpg.so.4");
    cluster.on(3, "cp $(ldconfig -p | sed -n 's/.*libquorum.so.5 .*=> //p') /run/old/libcpg.so.4");
    let bridge = "uo2cb bridge corosync";
    cluster.fails(
        &format!("(export LD_LIBRARY_PATH=/run/none; {bridge})"),
        "cannot load libcpg.so.4; install Corosync 3.1",
    );
    cluster.fails(
        &format!("(export LD_LIBRARY_PATH=/run/old; {bridge})"),
        "libcpg.so.4 is too old (missing symbol cpg_",
    );
}

/// Runs a bridge for a second daemon on n3, and then kills or stops that daemon.
fn check_daemon_loss(cluster: &mut Cluster) {
    let start = "mkdir -p /run/tree; uo2cb mount /run/tree --heartbeat-mode user --nodes n2=127.0.0.2,n3=127.0.0.1 --local n3 --region R \
                 >/dev/null; export UO2CB_MOUNT=/run/tree";

    for (signal, why) in [("KILL", "lost the node's daemon and all its regions"), ("STOP", "did not respond")]
    {
        cluster.on(3, start);
        let daemon = cluster.on(3, "uo2cb status --json | grep -o '\"pid\":[0-9]*' | head -1 | cut -d: -f2");
        cluster.start_bridge(3);
        until_every(POLL_INTERVAL, "up", || cluster.on(3, "ls /run/tree/cluster/c/heartbeat/R") == "n2\nn3");

        cluster.on(3, &format!("kill -{signal} {daemon}"));
        cluster.wait_for_log(3, why);
        assert_eq!(cluster.on(3, "wait $BRIDGE; echo $?"), "1");

        cluster.wait_for_log(2, "n3 is dead or unreachable");
        cluster.on(2, "uo2cb bridge fenced n3");
        cluster.wait_for_links(&[2], "n2");

        cluster.clear_log(2);
        cluster.clear_log(3);
        cluster.on(3, &format!("kill -KILL {daemon}; uo2cb umount /run/tree"));
    }
    cluster.on(3, "export UO2CB_MOUNT=/sys/kernel/config");
}

/// Checks three cases: the local node has different names in Corosync and in the tree, Corosync is paused
/// while commands need it, and a reload lengthens Corosync's timeouts.
fn check_paused_corosync(cluster: &mut Cluster) {
    let mount = |local: &str| {
        format!(
            "uo2cb mount /run/tree --heartbeat-mode user --nodes n2=127.0.0.2,n3=127.0.0.1 --local {local} --region S --region T \
             >/dev/null; export UO2CB_MOUNT=/run/tree"
        )
    };

    cluster.on(3, &mount("n2"));
    let bridge =
        format!("{} bridge corosync --region S --fence-policy wait=20s", cluster.labs.quoted_program());
    let bridge = bridge.as_str();
    cluster.fails(
        bridge,
        "this node is named n3 in Corosync, but n2 in the configfs tree; the names must match",
    );
    cluster.on(3, &format!("uo2cb umount /run/tree; {}", mount("n3")));

    cluster.on(3, "kill -STOP $COROSYNC");
    cluster.fails(bridge, "Corosync is running but did not respond within 12 s");
    cluster.on(3, "kill -CONT $COROSYNC");
    cluster.wait_for_quorum();

    cluster.on(3, &format!("{bridge} </dev/null >>bridge$(hostname) 2>&1 & BRIDGE=$!"));
    until_every(POLL_INTERVAL, "up", || cluster.on(3, "ls /run/tree/cluster/c/heartbeat/S") == "n3");
    cluster.start_consumer(3, "hold S");

    for node in 1..=3 {
        cluster.on(node, "sed -i 's/token: 1000/token: 20000/; s/consensus: .*/consensus: 24000/' /etc/corosync/corosync.conf");
    }
    cluster.on(1, "corosync-cfgtool -R");
    let warning = "the --fence-policy wait time must be longer than 50s: Corosync needs up to 44s to form a new ring, so one \
                   node failure would make all nodes give up their regions";
    cluster.wait_for_log(3, &format!("S: {warning}"));
    assert!(cluster.on(3, "uo2cb bridge status").contains(&format!("warning: {warning}")));

    // Pause Corosync for longer than the 3 s after which a silent bridge counts as hung.
    let pause = "kill -STOP $COROSYNC; (sleep 5; kill -CONT $COROSYNC) & ";
    let requests = "uo2cb bridge join T 2>&1 & JOIN=$!; uo2cb bridge fenced n7 2>&1; wait $JOIN; echo $?";
    let output = cluster.on(3, &format!("{pause} {requests}"));
    assert_eq!(output, "uo2cb: n7: no such node in the Corosync nodelist\n0");
    assert_eq!(cluster.events(3), [], "no consumer received a down event for n3");

    let stop_bridge = format!("kill $HOLDER; wait $HOLDER; {pause} kill $BRIDGE; wait $BRIDGE; echo $?");
    assert_eq!(cluster.on(3, &stop_bridge), "0", "the bridge exits cleanly");
    cluster.on(3, "uo2cb umount /run/tree; export UO2CB_MOUNT=/sys/kernel/config");
}

fn check_access_denied(cluster: &mut Cluster) {
    let env = TestEnv::for_nobody();
    env.ok("mount config --heartbeat-mode user");
    let dir = env.dir.path().display();

    let mut command = cluster.labs.command(&format!("lab run 3 --no-sandbox -- {} env", AS_NOBODY.join(" ")));
    command.arg(format!("UO2CB_RUNTIME_DIR={dir}/run")).arg(format!("{dir}/uo2cb"));
    let why = stderr_of(command.args(["bridge", "corosync", "--mount"]).arg(&env.mount));

    let advice = "Corosync denies access to uid 65534; to allow it, run as root: printf 'uidgid";
    assert!(why.contains(advice), "{why}");
    env.ok("umount config");
}
