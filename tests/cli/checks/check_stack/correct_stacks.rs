//! A correct stack passes the check.

use super::buggy_stacks;
use super::fixture::{
    NO_FALSE_TIMEOUTS, PARALLEL_LABS, assert_replay, in_parallel, labs_with_example, timeout_secs,
};
use crate::common::{User, assert_contains_all};

fn assert_example_passes(user: User, options: &str) {
    let labs = labs_with_example(user, &[]);

    let output = labs.ok(&format!("lab check --runs 2 --jobs 2 --timeout 120s {options} -- ./stack.py"));

    let (untested, lines): (Vec<_>, Vec<_>) =
        output.lines().partition(|line| line.starts_with("not tested: "));
    assert!(untested.iter().any(|line| line.contains("Identify nodes by name")), "{output}");
    assert!(!output.contains("Monitor your own agent"), "{output}");
    assert!(output.contains("; 20 runs try them all"), "{output}");

    // On a busy host, a starved node may be fenced, which adds a warning before these lines.
    let [.., activity, detection_time, verdict] = lines[..] else { panic!("{output}") };
    assert!(verdict.starts_with("PASS  no violations in 2 runs ("), "{output}");
    assert!(activity.starts_with("stack activity: "), "{output}");
    assert!(!activity.contains(": 0 symlinks"), "{output}");
    assert!(detection_time.starts_with("failure detection time: "), "{output}");
    assert!(detection_time.ends_with(" faults lasted longer)"), "{output}");
    assert_eq!(
        labs.path("check").exists(),
        output.contains("warning: "),
        "only a warning keeps files: {output}"
    );
}

#[test]
#[ignore = "host tier: needs python3"]
fn example_stack_passes_a_partition_into_groups() {
    let labs = labs_with_example(User::Current, &[]);
    labs.ok("lab check --nodes 5 --seed 1 --faults partition-groups --detection-time 2s --timeout 120s --keep -- ./stack.py");
    assert_contains_all(&labs.read("check/1/merged.log"), &["fault: partition n", " <-> others\n"]);
}

#[test]
#[ignore = "host tier: needs python3"]
fn example_stack_passes() {
    assert_example_passes(User::Current, "");
}

/// Most clusters have two nodes, neither of which has a majority alone.
#[test]
#[ignore = "host tier: needs python3"]
fn example_stack_passes_on_two_nodes() {
    assert_example_passes(User::Current, "--nodes 2");
}

#[test]
#[ignore = "host tier: needs python3"]
fn example_stack_passes_without_root() {
    assert_example_passes(User::Nobody, "");
}

#[test]
#[ignore = "host tier: needs python3"]
fn node_boots_only_after_its_shutdown_completes() {
    let patch = include_str!("patches/slow-shutdown.patch");
    let labs = labs_with_example(User::Current, &[patch]);
    labs.ok("lab check --seed 1 --faults stop --max-concurrent-faults 1 --no-minimize -- ./stack.py");
}

/// Each schedule has the shortest deadline that a buggy stack gets on it.
#[test]
#[ignore = "host tier: needs python3"]
fn correct_stack_passes_the_schedules_of_the_buggy_stacks() {
    let mut cases: Vec<_> =
        buggy_stacks::all().into_iter().map(|buggy| (buggy.schedule, timeout_secs(&buggy.rule))).collect();
    cases.sort_unstable();
    cases.dedup_by_key(|(schedule, _)| schedule.clone());

    in_parallel(PARALLEL_LABS, &cases, |(schedule, timeout)| {
        let labs = labs_with_example(User::Current, &[NO_FALSE_TIMEOUTS]);
        assert_replay(&labs, "stack.py", schedule, *timeout, None);
    });
}
