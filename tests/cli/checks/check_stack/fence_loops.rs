//! A node that is fenced after each boot.

use uo2cb_test_support::create_executable;

use super::fixture::{NO_FALSE_TIMEOUTS, labs_with_example};
use crate::common::{User, assert_contains_all, text};

/// Fences its own node in the second to fifth boot, and then joins.
const STACK: &str = "#!/bin/sh
    echo >>$UO2CB_DATA/boots
    case $(wc -l <$UO2CB_DATA/boots) in [2-5]) sleep 0.5; uo2cb lab kill $UO2CB_NODE ;; esac
    exec ./stack.py";
const SCHEDULE: &str =
    "uo2cb-schedule 1\ndetection-time 2s\nreboot-delay 0.2s\ntimeout 10m\n0s kill n3 for 0.2s\n";
const LOOP: &str = "n3 fenced itself after each of ";

/// The host's load decides between the two results, and `was_slowed_within` has a unit test.
#[test]
#[ignore = "host tier: needs python3"]
fn a_loop_fails_or_is_kept_with_a_warning() {
    let labs = labs_with_example(User::Current, &[NO_FALSE_TIMEOUTS]);
    create_executable::script(&labs.path("stack.sh"), STACK);
    labs.write("schedule", SCHEDULE);

    let output = labs.run("lab check --replay schedule -- ./stack.sh");

    let label = match output.status.code() {
        Some(1) => "FAIL  fence loop [fence-loop]",
        Some(0) => "warning: check/replay: fence loop",
        _ => panic!("{output:?}"),
    };
    assert_contains_all(&text(&output.stdout), &[&format!("{label}: {LOOP}")]);
    assert_contains_all(&labs.read("check/replay/merged.log"), &["fence: n3 killed by n3"]);
}

#[test]
#[ignore = "host tier: needs python3"]
fn a_loop_during_a_fault_of_other_nodes_is_only_a_warning() {
    let labs = labs_with_example(User::Current, &[NO_FALSE_TIMEOUTS]);
    create_executable::script(&labs.path("stack.sh"), STACK);
    labs.write("schedule", format!("{SCHEDULE}0s delay n1 1ms for 60s"));

    let (report, errors) = labs.expect_exit("lab check --replay schedule -- ./stack.sh", 0);

    let warning = format!("warning: check/replay: fence loop: {LOOP}");
    assert_contains_all(&errors, &[&warning]);
    assert_contains_all(&report, &[&warning]);
    assert_contains_all(&labs.read("check/replay/merged.log"), &["fence: n3 killed by n3"]);
}
