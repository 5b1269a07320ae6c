//! The stack check with stacks that register the nodes under their own numbers.

use uo2cb_test_support::create_executable;

use super::fixture::NO_FENCING;
use super::groups::labs_with_groups;
use super::replay::labs_with_long_silence;
use crate::common::assert_contains_all;
use crate::common::labs::Labs;

/// `renumber FIRST COMMAND...` numbers the nodes from FIRST, once per boot, and then runs the stack.
const RENUMBER: &str = include_str!("renumber.sh");

const HEADER: &str = "uo2cb-schedule 1\nnodes 3\nseed 1\ndetection-time 2s\nfinal-kill n2\n";

/// Returns the report of a check that must exit with `status`.
fn replay(labs: &Labs, steps: &str, command: &str, status: i32) -> String {
    create_executable::script(&labs.path("renumber"), RENUMBER);
    labs.write("schedule", format!("{HEADER}{steps}"));
    labs.expect_exit(&format!("lab check --replay schedule --timeout 120s {command}"), status).0
}

#[test]
#[ignore = "host tier: needs python3"]
fn a_correct_stack_passes() {
    let labs = labs_with_groups(&[]);
    let steps = "regions 1\n0s mount n1 V1 busy-leave for 2s\n0s mount n3 V1 for 1s\n";
    replay(&labs, steps, "--mount-helper ./groups.py -- ./renumber 0 ./groups.py --timeout 5", 0);
}

#[test]
#[ignore = "host tier: needs python3"]
fn a_live_eviction_names_the_evicted_node() {
    let labs = labs_with_long_silence(&[NO_FENCING]);
    let report = replay(&labs, "regions 0\n0s pause n3 for 15s\n", "-- ./renumber 11 ./stack.py", 1);
    assert_contains_all(&report, &["[live-eviction]", "removed n3 from region R"]);
}
