//! Stacks that rely on a real server on the lab's service host.

use std::fs;

use uo2cb_test_support::create_executable;

use super::patch::apply_patches;
use crate::common::labs::Labs;
use crate::common::{User, assert_contains_all, ok, require_file};

const SCHEDULE: &str = "uo2cb-schedule 1
    nodes 2
    detection-time 6s
    timeout 120s
    0s partition-pair n1 service for 8s
    9s recover
    9s partition service for 8s";

#[test]
#[ignore = "host tier: needs redis-server"]
fn a_stack_with_leases_on_redis_passes() {
    let labs = Labs::with_namespaces(User::Current);
    require_file("/usr/bin/redis-server");
    create_executable::script(&labs.path("stack.py"), include_str!("lease_stack.py"));
    labs.write("schedule", SCHEDULE);

    // The stack cannot start before its service.
    let service = "sleep 2; exec redis-server --protected-mode no --dir $UO2CB_DATA";
    ok(labs.command("lab check --keep --replay schedule --service").args([service, "--", "./stack.py"]));

    let log = labs.read("check/replay/merged.log");
    assert_contains_all(
        &log,
        &["Ready to accept connections", "fault: partition service <-> all", "fence: n1 killed"],
    );
    assert_contains_all(&labs.read("check/replay/timeline.html"), &["partition n1 &lt;-&gt; service"]);
}

#[test]
#[ignore = "cluster tier: needs corosync-qnetd"]
fn two_nodes_of_corosync_with_a_quorum_device_pass() {
    let labs = Labs::with_namespaces(User::Current);
    require_file("/usr/bin/corosync-qnetd");
    let example = fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/examples/corosync.sh")).unwrap();
    let stack = apply_patches(&example, &[include_str!("patches/quorum-device.patch")]);
    create_executable::script(&labs.path("stack.sh"), &stack);
    labs.write("schedule", SCHEDULE);

    // The survivor of the final crash has quorum only with the device's vote.
    let service = "mkdir -p /run/corosync-qnetd; exec corosync-qnetd -f -s off";
    ok(labs.command("lab check --replay schedule --service").args([service, "--", "./stack.sh"]));
}
