//! Nodes that leave a region, and labs that end without `lab down`.

use crate::common::labs::Labs;
use crate::common::processes::{kill, wait_for_termination};
use crate::common::{TestEnv, User, ok, text};

const CLUSTER: &str = "/sys/kernel/config/cluster/c";

#[needs(Fuse, Namespaces)]
#[test]
fn a_node_without_the_region_is_no_witness() {
    let labs = Labs::of(User::Current);
    labs.ok("lab up --nodes 2 --mode user");
    labs.sh(1, &format!("ln -s {CLUSTER}/node/n1 {CLUSTER}/node/n2 {CLUSTER}/heartbeat/R/"));
    labs.sh(2, &format!("rmdir {CLUSTER}/heartbeat/R"));

    labs.fails("lab wait down n2 R --timeout 0", "n1: n2 is up in region R");
    labs.sh(1, &format!("rm {CLUSTER}/heartbeat/R/n2"));
    labs.ok("lab wait down n2 R --timeout 30s");
    labs.fails("lab wait down n2 R --on 2 --timeout 0", "region R does not exist");

    labs.sh(1, &format!("rm {CLUSTER}/heartbeat/R/n1; rmdir {CLUSTER}/heartbeat/R"));
    let output = labs.run("lab wait down n2 R --timeout 0");
    assert!(!output.status.success());
    assert_eq!(text(&output.stderr).matches("region R does not exist").count(), 2, "one error for each node");
}

#[needs(Fuse, Namespaces)]
#[test]
fn all_nodes_are_down_once_they_have_stopped_their_disk_heartbeats() {
    let labs = Labs::of(User::Current);
    labs.up_fast("--nodes 2");

    labs.sh(2, &format!("rmdir {CLUSTER}/heartbeat/R"));
    labs.ok("lab wait down n2");
    labs.fails("lab wait down all --timeout 0", "n1 is up");

    labs.sh(1, &format!("rmdir {CLUSTER}/heartbeat/R"));
    labs.ok("lab wait down all");
}

#[needs(Fuse, Namespaces)]
#[test]
fn umount_all_removes_the_mounts_of_its_killed_lab() {
    let labs = Labs::of(User::Current);
    labs.ok("lab --dir killed up --nodes 3 --mode user");
    labs.ok("lab --dir killed kill 3");
    labs.fails("umount killed/n3", "no uo2cb node of this user is mounted there");
    // A node that outlives its supervisor unmounts its trees.
    let supervisor = labs.status("killed").pid as i32;
    let mut processes = labs.processes("killed");
    processes.sort_by_key(|pid| *pid == supervisor);
    for signal in [libc::SIGSTOP, libc::SIGKILL] {
        processes.iter().for_each(|pid| kill(*pid, signal));
    }
    processes.into_iter().for_each(wait_for_termination);

    ok(&mut TestEnv::new().command("umount --all"));
    assert_eq!(labs.mounts().len(), 6, "another job has removed the mounts");
    labs.ok("umount --all");
    assert!(!labs.has_mounts());
    labs.ok("umount killed/n1 killed/n2.debug");
}
