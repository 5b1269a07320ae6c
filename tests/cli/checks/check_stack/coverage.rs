//! What the stack check says about the limits of a PASS, and about its waits.

use uo2cb_test_support::create_executable;

use super::fixture::{NO_FALSE_TIMEOUTS, labs_with_example, labs_with_shell_stack};
use super::replay::replay;
use crate::common::{User, assert_contains_all, expect_exit};

/// Seed 2 crashes n1 and n3 briefly while n2 stays up. Seed 3 restarts stacks, which the guideline also needs.
const CHECK_REBOOTS: &str = "lab check --seed 2 --runs 2 --faults kill,kill-stack --max-concurrent-faults 1 \
    --detection-time 1.5s --timeout 120s";
/// One test requires this text and another forbids it, so the tests notice if its wording changes.
const REBOOT_NOT_TESTED: &str = "guideline \"Mark a rebooted node as down, then as up\"";

#[test]
#[ignore = "host tier: needs python3"]
fn a_reboot_within_the_timeout_counts_as_tested() {
    let patch = include_str!("patches/very-long-silence.patch");
    let labs = labs_with_example(User::Current, &[patch]);

    let output = labs.ok(&format!("{CHECK_REBOOTS} -- ./stack.py"));

    assert_contains_all(&output, &["guideline \"Verify stop notifications\" (needs the fault "]);
    assert!(!output.contains(REBOOT_NOT_TESTED), "{output}");
}

#[test]
#[ignore = "host tier: needs python3"]
fn a_reboot_is_not_tested_if_the_stack_starts_after_the_timeout() {
    let labs = labs_with_example(User::Current, &[]);
    let script = "#!/bin/sh\n[ -e /run/stack.json ] || sleep 10\nexec ./stack.py\n";
    create_executable::script(&labs.path("late-stack"), script);

    let output = labs.ok(&format!("{CHECK_REBOOTS} -- ./late-stack"));

    assert_contains_all(
        &output,
        &[&format!("{REBOOT_NOT_TESTED} (no rebooted stack was seen running before")],
    );
}

#[test]
#[ignore = "host tier: waits 20 s for a progress line"]
fn a_progress_line_gives_the_deadline() {
    let labs = labs_with_shell_stack("exec sleep 999");

    let report = replay(&labs, "", "--timeout 22s -- ./stack.sh", 3);

    assert_contains_all(&report, &["for the cluster to form (deadline 22 s"]);
}

#[test]
#[ignore = "host tier: needs python3"]
fn all_faults_are_the_default() {
    let labs = labs_with_example(User::Current, &[NO_FALSE_TIMEOUTS]);
    let in_fallback = |option: &str| {
        let mut check = labs.command(&format!("lab check {option} -- ./stack.py"));
        expect_exit(check.env("UO2CB_FALLBACK", "force"), 3).1
    };

    let by_default = in_fallback("");

    assert_contains_all(&by_default, &["--faults available"]);
    assert_eq!(in_fallback("--faults all"), by_default);
    assert_eq!(in_fallback("--faults kill,all"), by_default);
}

#[test]
#[ignore = "host tier: needs python3"]
fn the_last_line_names_the_unavailable_faults() {
    let labs = labs_with_example(User::Current, &[NO_FALSE_TIMEOUTS]);
    let mut check =
        labs.command("lab check --seed 1 --only-faults none --faults available --junit r.xml -- ./stack.py");

    let (output, _) = expect_exit(check.env("UO2CB_FALLBACK", "force"), 0);

    assert!(output.ends_with("; not tested, because unavailable: network faults\n"), "{output}");
    assert_contains_all(&labs.read("r.xml"), &["skipped=\"1\"", "name=\"network faults\"><skipped "]);

    // A user who has chosen the faults misses none.
    let mut check =
        labs.command("lab check --seed 1 --only-faults none --faults kill --junit r.xml -- ./stack.py");
    expect_exit(check.env("UO2CB_FALLBACK", "force"), 0);
    assert!(!labs.read("r.xml").contains("skipped"), "{}", labs.read("r.xml"));
}
