//! The check detects stacks with a bug.

use std::fs;

use uo2cb::protocol::CheckResult;
use uo2cb_protocol::violation_names::stack_violation;

use super::buggy_stacks;
use super::fixture::{
    NO_FALSE_TIMEOUTS, PARALLEL_LABS, assert_replay, in_parallel, labs_with_example, labs_with_shell_stack,
    patched_example, timeout_secs,
};
use super::patch::apply_patches;
use crate::common::json_keys::{Keys, collect_keys, documented_keys};
use crate::common::{User, assert_contains_all};

#[test]
#[ignore = "host tier: needs python3"]
fn buggy_stacks_are_detected() {
    // The stacks that wait for a deadline take longest, so they start first.
    let mut stacks = buggy_stacks::all();
    stacks.sort_by_key(|buggy| timeout_secs(&buggy.rule));

    in_parallel(PARALLEL_LABS, &stacks, |buggy| {
        let labs = labs_with_example(User::Current, &[NO_FALSE_TIMEOUTS, &buggy.patch]);
        let stack = buggy.name.replace(' ', "-");
        fs::rename(labs.path("stack.py"), labs.path(&stack)).unwrap();

        let checked =
            assert_replay(&labs, &stack, &buggy.schedule, timeout_secs(&buggy.rule), Some(&buggy.rule));

        let broken = &checked.broken[0];
        let page = labs.read(&format!("{}/timeline.html", broken.folder));
        assert!(page.contains(&broken.text), "{stack}: the timeline lacks the violation");
        assert!(page.contains(&format!("{} at ", stack_violation(&broken.rule))), "{stack}: no marker");

        let mut printed = Keys::new();
        collect_keys(&mut printed, "", &serde_json::to_value(&checked).unwrap());
        assert!(printed.is_subset(&documented_keys("lab check --json")), "{printed:?}");
        assert_contains_all(&labs.read("tests.xml"), &["failures=\"1\""]);
    });
}

/// `apply_patches` panics if a patch does not match. This test is in the default tier, so that is noticed early.
#[test]
fn all_bug_patches_apply_to_the_example() {
    let stack = patched_example(&[NO_FALSE_TIMEOUTS]);
    let bugs = buggy_stacks::all();
    assert_eq!(bugs.len(), 25);

    for buggy in bugs {
        assert_ne!(apply_patches(&stack, &[&buggy.patch]), stack, "{}", buggy.name);
    }
}

/// The stack creates a symlink for every node. It keeps all of them, even when a node crashes at the end of
/// the run.
fn check_stack_that_never_removes_a_link(options: &str) {
    let stack = r#"cd /sys/kernel/config/cluster/c
link() { ln -s "$PWD/node/$1" "heartbeat/$UO2CB_REGION/$1"; }
for node in $UO2CB_NODES; do [ "$node" = "$UO2CB_NODE" ] || link "$node"; done
touch "$OLDPWD/$UO2CB_NODE.ready"
for node in $UO2CB_NODES; do until [ -e "$OLDPWD/$node.ready" ]; do sleep 0.1; done; done
link "$UO2CB_NODE"
exec sleep 1000"#;
    let labs = labs_with_shell_stack(stack);

    let check = format!("lab check --json --seed 1 --only-faults none --timeout 15s {options} -- ./stack.sh");
    let (output, _) = labs.expect_exit(&check, 1);

    let checked: CheckResult = serde_json::from_str(&output).unwrap();
    assert_eq!(checked.broken[0].rule, "dead", "{checked:?}");
    assert_contains_all(&labs.read("check/1/timeline.html"), &[&checked.broken[0].text]);
}

#[needs(Fuse, Namespaces)]
#[test]
fn detects_a_shell_stack_that_never_removes_a_link() {
    check_stack_that_never_removes_a_link("--no-minimize");
}

/// Each run of the minimizer waits for the whole timeout.
#[test]
#[ignore = "host tier: slow, and depends on the user"]
fn detects_a_shell_stack_that_never_removes_a_link_with_the_minimizer() {
    check_stack_that_never_removes_a_link("");
}

/// The stack waits for a timeout instead of fencing. Only a fault that outlasts the timeout exposes this bug,
/// so the check must generate such faults.
#[test]
#[ignore = "host tier: needs python3"]
fn some_faults_outlast_the_failure_detection_time() {
    let patch = include_str!("patches/timeout-instead-of-fence.patch");
    let labs = labs_with_example(User::Current, &[patch]);

    let options = "--json --runs 6 --jobs 4 --no-minimize --faults partition,pause";
    let output = labs.run(&format!("lab check {options} -- ./stack.py"));

    let checked: CheckResult = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(checked.broken.first().map(|broken| &*broken.rule), Some("alive"), "{checked:?}");
    assert!(checked.notice_ms > Some(4_000), "{checked:?}");
    assert!(checked.longer > 0, "{checked:?}");
    assert!(checked.longer < checked.faults, "{checked:?}");
}

/// Status 125 usually means that a wrapper, such as `uo2cb lab run`, docker or timeout(1), has failed. If the
/// stack itself exits with 125, the check must still blame the stack.
#[test]
#[ignore = "host tier: needs python3"]
fn stack_exit_with_status_125_is_a_violation() {
    let patch = include_str!("patches/exit-125.patch");
    let labs = labs_with_example(User::Current, &[NO_FALSE_TIMEOUTS, patch]);

    let output = labs.run("lab check --json --runs 1 -- ./stack.py");

    let checked: CheckResult = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(checked.broken.first().map(|broken| &*broken.rule), Some("ended"), "{checked:?}");

    // The node crash at the end of the first run is enough, so there is no step to minimize.
    assert!(checked.broken[0].enough.is_none(), "{checked:?}");
}
