//! Stacks that rely on a real server on the lab's service host.

use std::fs::{self, File};

use uo2cb_test_support::create_executable;

use super::fixture::in_parallel;
use super::patch::apply_patches;
use crate::common::labs::Labs;
use crate::common::{User, assert_contains_all, expect_exit, ok, require_file};

const SCHEDULE: &str = "uo2cb-schedule 1
    nodes 2
    detection-time 6s
    timeout 120s
    0s partition-pair n1 service for 8s
    9s recover
    9s partition service for 8s";

const REDIS: &str = "redis-server --protected-mode no --appendonly yes --dir $UO2CB_DATA";

fn labs_with_lease_stack() -> Labs {
    let labs = Labs::with_namespaces(User::Current);
    require_file("/usr/bin/redis-server");
    create_executable::script(&labs.path("stack.py"), include_str!("lease_stack.py"));
    labs
}

#[test]
#[ignore = "host tier: needs redis-server"]
fn a_stack_with_leases_on_redis_passes() {
    let labs = labs_with_lease_stack();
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
#[ignore = "host tier: needs redis-server"]
fn a_port_on_loopback_is_reported_while_the_check_keeps_waiting() {
    let labs = labs_with_lease_stack();
    labs.write("schedule", "uo2cb-schedule 1\nnodes 2\ndetection-time 6s\ntimeout 120s");
    let service = format!(
        "redis-server --bind 127.0.0.1 --port 5432 &
        until grep -q loopback errors; do sleep 0.1; done
        exec {REDIS}"
    );
    let mut check = labs.command("lab check --replay schedule --service");
    check.args([&service, "--", "./stack.py"]).stderr(File::create(labs.path("errors")).unwrap());

    assert!(check.status().unwrap().success(), "{}", labs.read("errors"));

    let errors = labs.read("errors");
    assert_eq!(errors.matches("listens only on loopback (127.0.0.1:5432)").count(), 1, "{errors}");
}

/// Runs seed 1, whose last trial crashes the service.
fn check_crashes(labs: &Labs, service: &str, status: i32) -> String {
    let options =
        "--nodes 2 --runs 1 --faults kill --max-concurrent-faults 1 --detection-time 4s --timeout 120s";
    let mut check = labs.command(&format!("lab check {options} --no-minimize --service"));
    expect_exit(check.args([service, "--", "./stack.py"]), status).0
}

#[test]
#[ignore = "host tier: needs redis-server"]
fn no_deadline_runs_until_the_service_is_back() {
    let labs = labs_with_lease_stack();
    labs.write("schedule", "uo2cb-schedule 1\nnodes 2\ndetection-time 4s\n0s kill service for 1s");
    // The stacks cannot remove the victim of the final crash without the service.
    let service = format!("mkdir $UO2CB_DATA/first || sleep 30; exec {REDIS}");

    ok(labs.command("lab check --replay schedule --timeout 20s --service").args([
        &service,
        "--",
        "./stack.py",
    ]));
}

#[test]
#[ignore = "host tier: needs redis-server"]
fn a_stack_that_takes_lost_data_for_a_dead_node_fails() {
    let labs = labs_with_lease_stack();
    // n1 is the first member to find the service again.
    let failure = r#"log.info("cannot renew the lease: %s", error)"#;
    let delay = "time.sleep(60 * (self.name == 'n2' and self.region.is_linked('n2', self.incarnation)))";
    let stack = include_str!("lease_stack.py")
        .replace(
            "            if view.is_fenced(peer):",
            "            if view.is_fenced(peer) or peer not in view.booted:",
        )
        .replace(failure, &format!("{failure}; {delay}"));
    create_executable::script(&labs.path("stack.py"), &stack);

    let report = check_crashes(&labs, "exec redis-server --protected-mode no --save ''", 1);

    assert_contains_all(&report, &["[live-eviction]", "fault: service killed"]);
    assert_contains_all(&labs.read("check/1/schedule.txt"), &[" kill service for 0.1s"]);
}

#[test]
#[ignore = "host tier: needs redis-server"]
fn a_service_that_cannot_start_twice_is_not_crashed() {
    let create = "mkdir $UO2CB_DATA/schema";
    let services = [
        format!("{create} && exec {REDIS}"),
        format!("{REDIS} & until redis-cli ping; do sleep 0.1; done; sleep 1; {create} && wait"),
        // The setup fails after the check has stopped watching for that.
        format!("{REDIS} & {create} || {{ sleep 7; {create}; exit; }}; wait"),
    ];
    in_parallel(3, &services, |service| {
        let report = check_crashes(&labs_with_lease_stack(), service, 0);

        assert_contains_all(
            &report,
            &["not tested: a crash of the service, because its command cannot", "File exists"],
        );
    });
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
