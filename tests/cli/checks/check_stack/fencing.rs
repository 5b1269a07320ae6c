//! The stack check with a faulty fence device, and with nodes that leave a region under a mount.

use uo2cb::protocol::CheckResult;
use uo2cb_test_support::create_executable;

use super::fixture::{NO_FALSE_TIMEOUTS, in_parallel, labs_with_example};
use super::replay::{labs_with_long_silence, replay};
use crate::common::{User, assert_contains_all};

/// n2 stays paused for long enough that its peers fence it even on a busy host.
const PAUSE: &str = "0s pause n2 for 15s";

#[test]
#[ignore = "host tier: needs python3"]
fn each_fault_of_the_fence_device_tells_a_broken_stack_from_a_correct_one() {
    let cases = [
        ("fence-fails", include_str!("patches/fence-status-ignored.patch"), "[live-eviction]"),
        ("fence-slow 5s", include_str!("patches/fence-assumed-done.patch"), "[live-eviction]"),
        ("fence-misreports", include_str!("patches/fence-error-is-fatal.patch"), "[stack-exit]"),
    ];

    in_parallel(3, &cases, |&(fault, patch, rule)| {
        let steps = format!("0s {fault} for 15s\n{PAUSE}");
        let broken = labs_with_long_silence(&[patch]);
        assert_contains_all(&replay(&broken, &steps, "-- ./stack.py", 1), &[rule, "fault: fence device "]);

        let correct = labs_with_long_silence(&[]);
        replay(&correct, &steps, "-- ./stack.py", 0);
    });
}

#[test]
#[ignore = "host tier: needs python3"]
fn a_failed_fence_names_its_requester() {
    let patch = include_str!("patches/fence-status-ignored.patch");
    let labs = labs_with_long_silence(&[patch]);

    let report = replay(&labs, &format!("0s fence-fails for 15s\n{PAUSE}"), "-- ./stack.py", 1);

    let (_, violation) = report.split_once("[live-eviction]: ").unwrap();
    let (requester, _) = violation.split_once(' ').unwrap();
    let request = format!("request by {requester} to fence n2 failed");
    assert_contains_all(&report, &[&format!("fence: {request}, at ")]);
    assert_contains_all(&labs.read("check/replay/timeline.html"), &[&format!("fencing: {request}")]);
}

#[test]
#[ignore = "host tier: needs python3"]
fn a_stack_may_use_a_delayed_kill() {
    let patch = include_str!("patches/delayed-fence.patch");
    let labs = labs_with_long_silence(&[patch]);
    replay(&labs, PAUSE, "-- ./stack.py", 0);
}

#[test]
#[ignore = "host tier: needs python3"]
fn a_node_that_leaves_under_a_mount_must_be_fenced() {
    let cases = [
        (
            include_str!("patches/sigterm-unlinks-all.patch"),
            1,
            "with its file system mounted, and then removed live member",
        ),
        (
            include_str!("patches/sigterm-unlinks-self.patch"),
            1,
            "[busy-leave]: n2 left region R with its file system mounted, and rejoined without a fence",
        ),
        (include_str!("patches/sigterm-fences-self.patch"), 0, "PASS  no violations"),
    ];

    in_parallel(3, &cases, |&(patch, status, expected)| {
        let labs = labs_with_example(User::Current, &[NO_FALSE_TIMEOUTS, patch]);
        let report = replay(&labs, "2s term-stack n2", "-- ./stack.py", status);
        assert_contains_all(&report, &[expected]);
    });
}

/// The rule does not apply on a starved host, where the fence must cause a warning instead.
#[test]
#[ignore = "host tier: needs python3"]
fn a_fence_without_a_fault_is_reported() {
    let patch = include_str!("patches/needless-fence.patch");
    let labs = labs_with_long_silence(&[patch]);
    // The helper never answers, so the run lasts until the deadline.
    create_executable::script(
        &labs.path("helper"),
        "#!/bin/sh\n[ $2 = R ] || { mkdir /sys/kernel/config/cluster/c/heartbeat/$2; sleep 999; }",
    );

    let report =
        replay(&labs, "1s mount n1 V1", "--json --timeout 10s --mount-helper ./helper -- ./stack.py", 1);

    let result: CheckResult = serde_json::from_str(report.lines().next().unwrap()).unwrap();
    let is_warning = result.hints.iter().any(|hint| hint.text == "n1 fenced healthy node n2");
    match result.broken[0].rule.as_str() {
        "needless-fence" => {
            assert_eq!(result.broken[0].text, "n1 fenced n2, although no fault had been injected")
        }
        rule => {
            assert_eq!(rule, "join-failure", "{result:?}");
            assert!(is_warning, "no warning about the fence: {result:?}");
        }
    }
}

#[test]
#[ignore = "host tier: needs python3"]
fn the_schedule_in_the_manual_finds_a_new_session_that_is_mistaken_for_a_reboot() {
    let patch = include_str!("patches/new-session-is-reboot.patch");
    let labs = labs_with_long_silence(&[patch]);
    let page = include_str!("../../../../docs/reference/schedule-files.md");
    let (_, rest) = page.split_once("<<END\n").unwrap();
    let (schedule, _) = rest.split_once("END\n").unwrap();
    labs.write("schedule", schedule);

    let (report, _) = labs.expect_exit("lab check --replay schedule -- ./stack.py", 1);

    assert_contains_all(&report, &["[live-eviction]", " removed n3 "]);
}
