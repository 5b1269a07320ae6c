//! The stack check with several regions, and with the workload of `--regions`.

use uo2cb::protocol::CheckResult;
use uo2cb_test_support::create_executable;

use super::fixture::{
    NO_FALSE_TIMEOUTS, PARALLEL_LABS, assert_replay, in_parallel, labs_with_example, labs_with_shell_stack,
    timeout_secs,
};
use super::patch::{apply_patches, header_field, read_bugs};
use super::replay::replay;
use crate::common::labs::Labs;
use crate::common::{User, assert_contains_all};

/// The example of 0.9.4, to which the patches apply.
const EXAMPLE: &str = include_str!("stacks/groups.py");
const SLOW_LEAVE: &str = include_str!("patches/groups-slow-leave.patch");

pub(super) fn labs_with_groups(patches: &[&str]) -> Labs {
    let labs = labs_with_example(User::Current, &[]);
    create_executable::script(&labs.path("groups.py"), &apply_patches(EXAMPLE, patches));
    labs
}

#[test]
fn all_bug_patches_apply_to_the_example() {
    let bugs = read_bugs("groups");
    assert_eq!(bugs.len(), 12);

    for patch in bugs.iter().map(String::as_str).chain([SLOW_LEAVE]) {
        assert_ne!(apply_patches(EXAMPLE, &[patch]), EXAMPLE, "{patch}");
    }
}

#[test]
#[ignore = "host tier: needs python3"]
fn group_example_stack_passes() {
    let labs = labs_with_groups(&[]);
    let result: CheckResult =
        labs.json("lab check --json --regions 2 --runs 3 --jobs 2 --timeout 120s -- ./groups.py");

    assert_eq!(Vec::from_iter(result.regions.unwrap()), ["R", "V1", "V2"]);
    let latency = result.leave_latency.unwrap();
    assert!(latency.median_ms <= latency.max_ms, "{latency:?}");
    assert!(result.joins > result.leaves, "{:?} joins, {:?} leaves", result.joins, result.leaves);
    assert!(result.leaves > Some(0), "{:?} leaves", result.leaves);
}

/// Seed 15 delays the removal of each node's own symlink.
#[test]
#[ignore = "host tier: needs python3"]
fn a_delayed_leave_is_minimized_and_recurs() {
    let labs = labs_with_groups(&[SLOW_LEAVE]);

    let check = "lab check --regions 1 --seed 15 --detection-time 8s";
    let (report, _) = labs.expect_exit(&format!("{check} -- ./groups.py --timeout 10"), 1);

    assert_contains_all(
        &report,
        &["FAIL  live node evicted", "fault: all nodes wait 2000 ms before unlink of the local node"],
    );

    let log = labs.read("check/15/minimal/merged.log");
    assert_contains_all(
        &log,
        &["booted", "mkdir cluster/c/heartbeat/V1", "| check: leave V1: started", " s  lab  FAIL  live"],
    );
    assert_contains_all(
        &labs.read("check/15/faults.sh"),
        &[&labs.read("check/15/schedule.txt"), "s mount n", "\n0s slow-call "],
    );

    let (_, verdict) = labs
        .expect_exit("lab check --replay check/15/schedule.txt --repeat 2 -- ./groups.py --timeout 10", 1);
    assert_contains_all(&verdict, &["2 of 2 runs"]);
}

#[test]
#[ignore = "host tier: needs python3"]
fn wrong_answers_and_leftovers_are_detected() {
    let cases = [
        ("busy-leave", include_str!("patches/groups-busy-leave.patch")),
        ("leave-failure", include_str!("patches/groups-leave-failure.patch")),
        ("join-failure", include_str!("patches/groups-join-failure.patch")),
        ("left-not-removed", include_str!("patches/groups-left-not-removed.patch")),
    ];

    in_parallel(PARALLEL_LABS, &cases, |&(rule, patch)| {
        let labs = labs_with_groups(&[NO_FALSE_TIMEOUTS, patch]);
        assert_replay(&labs, "groups.py", "leave", timeout_secs(rule), Some(rule));
    });

    let correct = labs_with_groups(&[NO_FALSE_TIMEOUTS]);
    assert_replay(&correct, "groups.py", "leave", timeout_secs("leave-failure"), None);
}

#[test]
#[ignore = "host tier: needs python3"]
fn a_dead_node_must_be_removed_from_a_second_region() {
    let labs = labs_with_example(User::Current, &[NO_FALSE_TIMEOUTS]);
    let second = labs.read("stack.py").replace("PORT = 7000", "PORT = 7001").replace("stack.json", "a.json");
    labs.write("a.py", apply_patches(&second, &[include_str!("bugs/stack/never-removes-a-link.patch")]));
    create_executable::script(
        &labs.path("both"),
        "#!/bin/sh\nUO2CB_REGION=A /usr/bin/python3 a.py & exec ./stack.py\n",
    );

    let report = replay(&labs, "0s recover", "--timeout 5s -- ./both", 1);
    assert_contains_all(&report, &["[dead-not-removed]", " in region A", "regions checked: A, R\n"]);
}

#[test]
#[ignore = "host tier: slow"]
fn a_helper_that_always_fails_is_inconclusive() {
    let stack = r#"c=/sys/kernel/config/cluster/c
for n in $UO2CB_NODES; do [ $n = $UO2CB_NODE ] || ln -s $c/node/$n $c/heartbeat/R/$n; done
touch $UO2CB_NODE.$UO2CB_SEED
until [ -e n1.5 ] && [ -e n2.5 ]; do sleep 0.1; done
ln -s $c/node/$UO2CB_NODE $c/heartbeat/R/$UO2CB_NODE
exec sleep 999"#;
    let labs = labs_with_shell_stack(stack);

    let options =
        "--nodes 2 --regions 1 --seed 5 --faults kill --detection-time 2s --timeout 10s --mount-helper false";
    labs.expect_error(&format!("lab check {options} -- ./stack.sh"), 3, "(last exit status: 1)");
}

/// Prints a line for each bug, with the result of a default check and how often its reproducer fails.
#[test]
#[ignore = "manual: a measurement that takes a quarter of an hour"]
fn detection_table() {
    for patch in read_bugs("groups") {
        let name = header_field(&patch, "Bug");
        let kind = header_field(&patch, "Kind");
        let labs = labs_with_groups(&[&patch]);
        let check = |options: &str| -> CheckResult {
            serde_json::from_slice(&labs.run(&format!("lab check --json {options} -- ./groups.py")).stdout)
                .unwrap()
        };

        let result = check("--regions 3");
        let minimized = result.broken.iter().find(|violation| violation.enough.is_some());
        let recurrences = minimized.map(|violation| {
            check(&format!("--replay {}/schedule.txt --repeat 10", violation.folder)).broken.len()
        });
        println!(
            "{name} | {kind}: {} of {} runs failed, {recurrences:?} of 10 re-runs",
            result.broken.len(),
            result.runs
        );
    }
}
