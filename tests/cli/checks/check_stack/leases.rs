//! The trial in which the leases of all nodes expire together.

use super::fixture::labs_with_example;
use crate::common::{User, assert_contains_all};

/// Runs the last trial of seed 2 on two nodes. The stack reacts to an expired lease with the Python `statement`.
fn check_freeze(statement: &str, timeout: &str, status: i32) -> String {
    let lease = include_str!("patches/lease.patch").replace("return True", statement);
    let labs = labs_with_example(User::Current, &[include_str!("patches/long-silence.patch"), &lease]);

    let steps = "--nodes 2 --seed 2 --only-faults 3002,3003 --detection-time 6s";
    let (report, _) =
        labs.expect_exit(&format!("lab check {steps} --timeout {timeout} -- ./stack.py"), status);
    report
}

#[test]
#[ignore = "host tier: needs python3"]
fn a_stack_that_never_replaces_its_lease_fails() {
    let report = check_freeze("return False", "20s", 1);
    assert_contains_all(&report, &["[dead-not-removed]", "n1 paused", "n2 paused", "crash: n"]);
    assert_eq!(report.matches(" fault: ").count(), 2, "{report}");
}

#[test]
#[ignore = "host tier: needs python3"]
fn a_stack_may_replace_its_lease() {
    check_freeze("return True", "120s", 0);
}

#[test]
#[ignore = "host tier: needs python3"]
fn a_fence_of_the_peer_after_a_freeze_is_a_warning_that_the_last_line_counts() {
    let report = check_freeze("return ME == 'n2' or fence('n2')", "120s", 0);

    assert_contains_all(&report, &["warning: n1 fenced healthy node n2"]);
    assert_contains_all(report.lines().last().unwrap(), &["PASS ", "; 1 warning"]);
}

/// After a boot, this stack needs its peer. So the final kill must not begin until the stack has had time to react.
#[test]
#[ignore = "host tier: needs python3"]
fn a_stack_may_fence_its_own_node_when_its_lease_expires() {
    let report = check_freeze("time.sleep(3); return fence(ME)", "120s", 0);
    assert!(!report.contains(" 0 nodes fenced"), "{report}");
}

/// The stack stops its services for longer than the check waits, so the survivor's fence follows the final kill.
#[test]
#[ignore = "host tier: needs python3"]
fn a_slow_fence_of_the_own_node_leaves_the_survivors_untested() {
    let report = check_freeze("time.sleep(20); return fence(ME)", "60s", 0);
    assert_contains_all(&report, &["not tested: the survivors of the final crash in seed 2, because "]);
}
