//! The rule `minority-fencing`.

use uo2cb::protocol::CheckResult;

use super::fixture::{assert_replay, labs_with_example};
use super::replay::{labs_with_long_silence, replay};
use crate::common::{User, assert_contains_all};

const NO_QUORUM: &str = include_str!("patches/no-quorum.patch");

/// Seed 13 isolates n1 after its other trials.
#[test]
#[ignore = "host tier: needs python3"]
fn a_stack_without_quorum_fails_a_generated_trial_and_its_replay() {
    let labs = labs_with_example(User::Current, &[NO_QUORUM]);
    let options = "--seed 13 --faults partition,fence-slow --only-faults 2001,2002,2003 --detection-time 6s";

    let (output, _) = labs.expect_exit(&format!("lab check {options} -- ./stack.py"), 1);

    assert_contains_all(
        &output,
        &["[minority-fencing]: the isolated n1 asked to fence n", "asked to fence n1\n"],
    );
    let (output, _) = labs.expect_exit("lab check --json --replay check/13/schedule.txt -- ./stack.py", 1);
    let checked: CheckResult = serde_json::from_str(&output).unwrap();
    assert_eq!(checked.broken[0].rule, "minority");
    assert_eq!(checked.broken[0].nodes, ["n1"]);
}

#[test]
#[ignore = "host tier: needs python3"]
fn a_tiebreaker_may_let_the_isolated_node_win() {
    let labs = labs_with_long_silence(&[include_str!("patches/tiebreaker.patch")]);

    let checked = assert_replay(&labs, "stack.py", "isolation", 120, None);

    assert!(checked.hints.iter().any(|hint| hint.text == "n1 fenced healthy node n2"), "{checked:?}");
}

#[test]
#[ignore = "host tier: needs python3"]
fn a_report_marks_the_last_recovery() {
    let labs = labs_with_example(User::Current, &[NO_QUORUM]);
    let steps = "0s loss n2 1% for 0.1s\n1s recover\n1s fence-slow 9s for 15s\n1s partition n3 for 16s";

    let report = replay(&labs, steps, "-- ./stack.py", 1);

    let (_, block) =
        report.split_once("\nrule minority-fencing: violated in 1 of 1 run (seed 1)\n").expect(&report);
    let labels: Vec<_> = block.lines().filter_map(|line| Some(line.trim().split_once(": ")?.0)).collect();
    assert_eq!(labels[..3], ["recovery", "fault", "fault"], "{report}");
    assert_contains_all(&labs.read("check/replay/merged.log"), &["loss 1%"]);
}

/// The peers still hear n3, so they do not fence it. A stack with a tiebreaker makes the same calls.
#[test]
#[ignore = "host tier: needs python3"]
fn warns_if_only_the_minority_fences() {
    let labs = labs_with_example(User::Current, &[NO_QUORUM]);

    let report = replay(&labs, "0s partition-in n3 for 10s", "--json -- ./stack.py", 0);

    let checked: CheckResult = serde_json::from_str(report.lines().next().unwrap()).unwrap();
    assert!(checked.hints.iter().any(|hint| hint.text.contains(" fenced healthy node n")), "{checked:?}");
}
