//! Tests `uo2cb bridge corosync` with real Corosync daemons, as root and as an ordinary user.
//!
//! After each failure, the tests check the heartbeat symlinks on every node. They also check which events
//! each node's consumer (`uo2cb hold`) receives, and when.

mod cluster;
mod errors;
mod example;
mod first_join;
mod leaving;
mod needless_fences;
mod two_nodes;
mod two_regions;
mod witnesses;

use std::process::Command;

use cluster::{ALL_NODES, Cluster, elapsed_ms};

use crate::common::labs::Labs;
use crate::common::{User, stdout_of, text};

const EXAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/examples/corosync.sh");

/// The state of n3 after a failure, which determines how it rejoins.
enum FailedState {
    /// The bridge has given up the region but is still running.
    RegionGivenUp,
    BridgeExited,
    NodeDown,
}

impl Cluster {
    /// Checks that the other nodes unlink n3 after it is fenced, and not before. Then makes n3 rejoin.
    fn fence_and_rejoin(&mut self, state: &FailedState, why: &str) {
        self.assert_n3_is_unlinked_after_fencing(why);
        self.rejoin_n3(state, why);
    }

    fn assert_n3_is_unlinked_after_fencing(&mut self, why: &str) {
        let died = self.wait_for_log(1, "n3 is dead or unreachable");
        self.wait_for_log(2, "n3 is dead or unreachable");
        if self.fence == "confirm" {
            assert_eq!([1, 2].map(|node| self.links(node)), [ALL_NODES; 2], "{why}: unlinked before fencing");
            self.wait_for_log(1, "confirm a fence with `uo2cb bridge fenced n3`");
            assert!(self.on(1, "uo2cb bridge status").ends_with("`uo2cb bridge fenced n3`"), "{why}");
            self.on(1, "uo2cb bridge fenced n3");
            self.on(2, "uo2cb bridge fenced n3");
        }

        self.wait_for_links(&[1, 2], "n1 n2");
        let gone = self.wait_for_event(1, "down n3");
        let after = elapsed_ms(died, gone);
        println!("{why}: n1 unlinked n3 {after} ms after detecting its loss");
        // In `wait=12s` mode, n1 waits 12 s before it removes the symlink to n3. This gives n3 time to give
        // up the region. Require only 9 s, because on a busy host n1's bridge may log the loss of n3 late.
        if self.fence != "confirm" {
            assert!(after >= 9000, "{why}: {after} ms");
        }

        // The consumers on n1 and n2 must have received only alternating down and up events for n3.
        for node in [1, 2] {
            let events = self.events(node);
            let expected = ["down n3", "up n3"].into_iter().cycle().take(events.len());
            assert!(events.iter().map(|(event, _)| event).eq(expected), "{why}: {events:?}");
            assert_eq!(events.len() % 2, 1, "{why}: {events:?}");
            self.clear_log(node);
        }
    }

    fn rejoin_n3(&mut self, state: &FailedState, why: &str) {
        match state {
            FailedState::RegionGivenUp => {
                for command in ["join", "leave"] {
                    let output = self.on(3, &format!("uo2cb bridge {command} R 2>&1"));
                    assert!(output.contains("still in use by 1"), "{why}: {command}: {output}");
                }
                self.on(3, "kill $HOLDER; wait $HOLDER");
                assert_eq!(self.on(3, "uo2cb bridge leave R 2>&1"), "", "{why}");
                assert_eq!(self.links(3), "", "{why}: links remain");
                assert_eq!(self.on(3, "uo2cb bridge join R 2>&1"), "", "{why}");
            }
            FailedState::BridgeExited => {
                self.on(3, "kill $HOLDER; wait $HOLDER");
                self.start_bridge(3);
            }
            FailedState::NodeDown => {
                self.lab_command("start 3");
                self.set_up_node(3);
                self.wait_for_quorum();
                self.start_bridge(3);
            }
        }

        self.wait_for_links(&[1, 2, 3], ALL_NODES);
        self.clear_log(3);
        self.hold(3);
    }

    /// Checks that the consumer on n3 receives a down event for n3, but none for n1 or n2.
    fn assert_n3_gives_up(&mut self, why: &str) {
        self.wait_for_event(3, "down n3");
        assert_eq!(self.links(3), "n1 n2", "{why}");
        let events = self.events(3);
        assert!(
            !events.iter().any(|(event, _)| event == "down n1" || event == "down n2"),
            "{why}: {events:?}"
        );
    }
}

/// When n3 leaves cleanly, the other nodes must remove their symlinks to n3 immediately. The host may be
/// busy, so n3 leaves several times and only the shortest delay counts.
fn check_clean_leave(cluster: &mut Cluster) {
    assert_eq!(
        cluster.on(3, "uo2cb bridge leave R 2>&1"),
        "uo2cb: region R: still in use by 1 consumer; stop it first (for example, unmount the volume)"
    );
    assert_eq!(cluster.links(3), ALL_NODES);

    let mut fastest = u64::MAX;
    let mut attempts = 0;
    while attempts < 3 || (fastest > 100 && attempts < 20) {
        attempts += 1;
        cluster.on(3, "kill $HOLDER; wait $HOLDER");
        cluster.start_consumer(3, "watch");

        assert_eq!(cluster.on(3, "uo2cb bridge leave R 2>&1"), "");
        cluster.wait_for_links(&[1, 2], "n1 n2");
        let left = cluster.wait_for_event(3, "down n3");
        let last = [1, 2].map(|node| elapsed_ms(left, cluster.wait_for_event(node, "down n3")));
        fastest = fastest.min(last[0].max(last[1]));

        cluster.on(3, "kill $HOLDER; wait $HOLDER; uo2cb bridge join R");
        let links = [1, 2, 3].map(|node| cluster.links(node));
        assert_eq!(links, [ALL_NODES; 3], "`join` returns only when all nodes have linked n3");
        cluster.hold(3);
    }

    println!("clean leave: {fastest} ms from the event on n3 to the last event on its peers");
    // On an idle host this takes less than 10 ms.
    assert!(fastest <= 1000, "{fastest} ms");
}

/// Isolates all nodes. Each must give up its region without unlinking a peer, and all must be able to rejoin.
fn check_total_quorum_loss(cluster: &mut Cluster) {
    cluster.lab_command("partition 1");
    cluster.lab_command("partition 2");
    for node in 1..=3 {
        cluster.wait_for_log(node, "gave up the region: this node has lost quorum");
        let others = ALL_NODES.replace(&format!("n{node}"), "").replace("  ", " ");
        cluster.wait_for_links(&[node], others.trim());
    }

    if cluster.fence != "confirm" {
        // Without quorum, `join` must keep waiting even after the period of `--fence-policy wait=` has passed. With
        // quorum, the bridge would unlink a dead peer at that point.
        cluster.on(1, "kill $HOLDER; wait $HOLDER");
        let waited = cluster.on(1, "uo2cb bridge join R --timeout 15s 2>&1");
        assert_eq!(waited, "uo2cb: region R: no quorum");
    }

    cluster.lab_command("heal");
    cluster.wait_for_quorum();
    if cluster.fence == "confirm" {
        let join = cluster.on(1, "kill $HOLDER; wait $HOLDER; uo2cb bridge join R --timeout 3s 2>&1");
        assert!(join.contains("n2, n3 may still use the region"), "{join}");
    }
    for node in 1..=3 {
        cluster.on(node, "kill $HOLDER; wait $HOLDER");
    }
    for node in 1..=3 {
        assert_eq!(cluster.on(node, "uo2cb bridge join R 2>&1"), "");
        cluster.clear_log(node);
    }

    cluster.wait_for_links(&[1, 2, 3], ALL_NODES);
    for node in 1..=3 {
        cluster.hold(node);
    }
}

fn run_failure_scenarios(user: User, fence: &'static str) {
    let mut cluster = Cluster::start(user, fence);
    let cluster = &mut cluster;
    for node in 1..=3 {
        cluster.start_bridge(node);
    }
    cluster.wait_for_links(&[1, 2, 3], ALL_NODES);
    for node in 1..=3 {
        cluster.hold(node);
    }
    check_clean_leave(cluster);

    cluster.on(3, "kill -KILL $BRIDGE");
    cluster.assert_n3_gives_up("a bridge is killed");
    cluster.fence_and_rejoin(&FailedState::BridgeExited, "a bridge is killed");

    cluster.on(3, "kill -STOP $BRIDGE");
    cluster.assert_n3_gives_up("a bridge hangs");
    cluster.fence_and_rejoin(&FailedState::BridgeExited, "a bridge hangs");

    cluster.on(3, "kill -KILL $COROSYNC");
    cluster.assert_n3_gives_up("Corosync is killed");
    cluster.wait_for_log(1, "n3 is dead or unreachable");
    cluster.start_corosync(3);
    cluster.wait_for_quorum();
    cluster.fence_and_rejoin(&FailedState::BridgeExited, "Corosync is killed");

    cluster.lab_command("partition 3");
    cluster.wait_for_log(3, "gave up the region: this node has lost quorum");
    cluster.assert_n3_gives_up("n3 is isolated");
    cluster.wait_for_log(1, "n3 is dead or unreachable");
    cluster.lab_command("heal");
    cluster.wait_for_quorum();
    cluster.fence_and_rejoin(&FailedState::RegionGivenUp, "n3 is isolated");

    cluster.on(3, "kill -STOP $COROSYNC");
    cluster.wait_for_log(1, "n3 is dead or unreachable");
    assert_eq!(cluster.links(3), ALL_NODES, "the fence has not been confirmed");
    cluster.on(3, "kill -CONT $COROSYNC");
    // The bridge on n3 gives up the region for one of two reasons. Either it learns that its peers have
    // removed n3, or n3 first forms a ring of its own and loses quorum.
    cluster.wait_for_log(3, "gave up the region: ");
    cluster.assert_n3_gives_up("Corosync is paused");
    cluster.fence_and_rejoin(&FailedState::RegionGivenUp, "Corosync is paused");

    let own = "/sys/kernel/config/cluster/c/heartbeat/R/n3";
    cluster.on(3, &format!("rm {own}"));
    cluster.wait_for_log(3, "gave up the region: another process removed symlinks");
    cluster.fence_and_rejoin(&FailedState::RegionGivenUp, "its link is removed by another process");

    check_total_quorum_loss(cluster);

    cluster.lab_command("kill 3");
    cluster.wait_for_shell_exit(3);
    cluster.fence_and_rejoin(&FailedState::NodeDown, "a node is killed");

    // Terminate the bridge on n3 while its region is in use. The other nodes must wait for fencing, because a
    // file system may still be mounted on n3.
    assert_eq!(cluster.on(3, "kill $BRIDGE; wait $BRIDGE; echo $?"), "1");
    cluster.assert_n3_gives_up("a bridge gets SIGTERM while its region is in use");
    cluster.fence_and_rejoin(&FailedState::BridgeExited, "a bridge gets SIGTERM while its region is in use");
    cluster.on(3, "kill $HOLDER; wait $HOLDER; kill $BRIDGE; wait $BRIDGE");
    cluster.wait_for_links(&[1, 2], "n1 n2");
    if cluster.fence == "confirm" {
        check_node_replacement(cluster);
    }
}

/// Replaces n3 by a host with the same Corosync node name and a different node ID.
fn check_node_replacement(cluster: &mut Cluster) {
    cluster.on(3, "kill $COROSYNC; wait $COROSYNC");

    for change in ["/node {/{N;/n3/{N;N;N;d}}", "s/nodeid: 3/nodeid: 5/"] {
        let list = "/etc/corosync/corosync.conf";
        let edit = format!("[ -e /run/list ] || cp {list} /run/list; sed '{change}' /run/list >{list}");
        for node in 1..=3 {
            cluster.on(node, &edit);
        }
        cluster.on(1, "corosync-cfgtool -R");
    }

    cluster.start_corosync(3);
    cluster.wait_for_quorum();
    cluster.start_bridge(3);
    cluster.wait_for_links(&[1, 2, 3], ALL_NODES);

    cluster.clear_log(1);
    cluster.on(3, "kill -KILL $BRIDGE");
    cluster.wait_for_log(1, "n3 is dead or unreachable");
    assert_eq!([1, 2].map(|node| cluster.on(node, "uo2cb bridge fenced n3 2>&1")), ["", ""]);
    cluster.wait_for_links(&[1, 2], "n1 n2");
}

#[test]
#[ignore = "cluster tier: needs Corosync"]
fn failures_with_confirmed_fencing() {
    run_failure_scenarios(User::Current, "confirm");
}

#[test]
#[ignore = "cluster tier: needs Corosync"]
fn failures_without_fencing_and_without_root() {
    // The wait of 12 s consists of:
    // - 6.6 s to form a new Corosync ring, with the timeouts for `User::Nobody`.
    // - 1.5 s (an eighth of the wait) between two echoes. A bridge sends itself echo messages through
    //   Corosync, and counts the wait from the last one.
    // - A margin for a busy host.
    run_failure_scenarios(User::Nobody, "wait=12s");
}

#[test]
#[ignore = "cluster tier: needs Corosync"]
fn bridges_take_turns_until_the_fence_program_succeeds() {
    let mut cluster = Cluster::start(User::Current, "confirm");
    let program = "#!/bin/sh\n[ -e works ] || { echo no route; exit 1; }\necho $1 >>fences\n";
    uo2cb_test_support::create_executable::script(&cluster.labs.path("fence"), program);
    cluster.start_bridge(3);
    cluster.fence = "confirm --fence-peer ./fence";
    cluster.start_bridge(1);
    cluster.start_bridge(2);
    cluster.wait_for_links(&[1, 2, 3], ALL_NODES);
    for node in [2, 3] {
        cluster.on(node, "mkdir /sys/kernel/config/cluster/c/heartbeat/S; uo2cb bridge join S");
    }

    cluster.on(3, "uo2cb bridge leave R; uo2cb bridge join R");
    cluster.on(3, "kill -9 $BRIDGE");
    for node in [1, 2] {
        cluster.wait_for_log(node, "cannot fence n3");
        assert_eq!(cluster.links(node), ALL_NODES);
    }
    let status = cluster.on(1, "uo2cb bridge status");
    assert!(status.contains("./fence has failed (exit status: 1): no route"), "{status}");

    cluster.labs.write("works", "");
    cluster.wait_for_links(&[1, 2], "n1 n2");
    cluster.wait_for_log(2, "S: n3 is fenced");
    assert_eq!(cluster.labs.read_or_empty("fences"), "n3\n");

    // A bridge without the option gets the confirmation too.
    cluster.fence = "confirm";
    cluster.start_bridge(3);
    cluster.wait_for_links(&[1, 2, 3], ALL_NODES);
    cluster.on(1, "kill -9 $BRIDGE");
    cluster.wait_for_links(&[2, 3], "n2 n3");
    assert_eq!(cluster.labs.read_or_empty("fences"), "n3\nn1\n");
}

#[test]
#[ignore = "cluster tier: needs Corosync"]
fn bridge_example_passes_the_stack_check() {
    let labs = Labs::of(User::Current);
    cluster::require_corosync(User::Current);

    // `wait=6s` is safe only if no node is paused for longer than 6 s. A fault lasts up to about three times
    // the `--detection-time` time. With `--detection-time 1500ms`, a pause therefore ends within about 4.5 s.
    // Seed 3 numbers the nodes from 0.
    for (options, fence) in
        [("--seed 3", "confirm"), ("--regions 2", "confirm"), ("--detection-time 1500ms", "wait=6s")]
    {
        let check = format!("lab check --runs 1 --timeout 120s --no-minimize {options} --");
        let output = labs.command(&check).args([EXAMPLE, "--fence-policy", fence]).output().unwrap();

        // The verdict does not give the cause, so show the output of the nodes.
        let why = || {
            let logs = (1..=3).map(|node| labs.path(format!("check/1/n{node}.out")));
            stdout_of(Command::new("tail").args(["-n", "60"]).args(logs))
        };
        assert!(output.status.success(), "{}{}{}", text(&output.stdout), text(&output.stderr), why());
    }
}

/// When a partition heals, Corosync may form intermediate rings that lack live nodes. Those nodes must not be
/// declared down.
///
/// `UO2CB_HEALS` sets how often the network is partitioned and healed (default 2). Setting it also adds CPU
/// load, which makes intermediate rings likely.
#[test]
#[ignore = "cluster tier: needs Corosync"]
fn no_healthy_node_is_declared_down_while_a_partition_heals() {
    let heals = std::env::var("UO2CB_HEALS").ok().and_then(|heals| heals.parse().ok());
    let under_load = heals.is_some();
    let heals = heals.unwrap_or(2);
    let mut cluster = Cluster::start(User::Current, "confirm");
    for node in 1..=3 {
        cluster.start_bridge(node);
    }
    cluster.wait_for_links(&[1, 2, 3], ALL_NODES);
    for node in [1, 2] {
        cluster.hold(node);
    }

    if under_load {
        cluster.on(1, "for loop in $(seq $(($(nproc) * 3 / 2))); do (while :; do :; done) & done");
    }

    for _ in 0..heals {
        cluster.lab_command("partition 3");
        cluster.wait_for_log(3, "gave up the region: ");
        cluster.wait_for_log(1, "n3 is dead or unreachable");
        cluster.on(1, "uo2cb bridge fenced n3");

        cluster.lab_command("heal");
        cluster.wait_for_quorum();
        assert_eq!(cluster.on(3, "uo2cb bridge join R 2>&1"), "");
        for node in 1..=3 {
            cluster.clear_log(node);
        }
    }

    for node in [1, 2] {
        let events = cluster.events(node);
        assert!(events.iter().all(|(event, _)| event.ends_with("n3")), "{events:?}");
        assert_eq!(events.len(), 2 * heals, "{events:?}");
    }
}
