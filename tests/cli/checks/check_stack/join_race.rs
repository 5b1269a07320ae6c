//! The minimizer's reproducer for a node that joins before a member has linked it.

use uo2cb_test_support::create_executable;

use super::fixture::patched_example;
use super::replay::labs_with_long_silence;
use crate::common::assert_contains_all;

/// Seed 12 delays the removal of each symlink to a peer. Its second crash is a quick reboot.
#[test]
#[ignore = "host tier: needs python3"]
fn a_join_race_is_minimized_to_a_schedule_that_passes_after_the_fix() {
    let patch = include_str!("patches/join-without-confirmation.patch");
    let labs = labs_with_long_silence(&[patch]);
    let options = "--seed 12 --faults kill,slow-call --detection-time 8s --jobs 4";

    let (report, _) = labs.expect_exit(&format!("lab check {options} -- ./stack.py"), 1);

    let (_, reproducer) =
        report.split_once(" reproducer for seed 12: ").unwrap_or_else(|| panic!("{report}"));
    assert!(reproducer.starts_with("2 of "), "{report}");
    assert_eq!(reproducer.matches(" fault: ").count(), 2, "{report}");
    assert_contains_all(&labs.read("check/12/schedule.txt"), &["before symlink-peer 2s\n0.3s kill n"]);

    create_executable::script(
        &labs.path("fixed.py"),
        &patched_example(&[include_str!("patches/long-silence.patch")]),
    );
    labs.ok("lab check --replay check/12/schedule.txt -- ./fixed.py");
}
