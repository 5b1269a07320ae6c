//! Schedule files, and the requests of `--regions` that they make exactly repeatable.

use std::fs::File;
use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process};
use uo2cb_test_support::create_executable;
use uo2cb_test_support::poll::until;

use super::fixture::{NO_FENCING, labs_with_example, labs_with_shell_stack};
use super::groups::labs_with_groups;
use crate::common::labs::Labs;
use crate::common::{KillOnDrop, User, assert_contains_all};

/// Replays `steps` on three nodes with the region V1, and returns the report. `arguments` end with the command.
#[track_caller]
pub(super) fn replay(labs: &Labs, steps: &str, arguments: &str, status: i32) -> String {
    let regions = u8::from(steps.contains(" mount "));
    let header =
        format!("uo2cb-schedule 1\nnodes 3\nregions {regions}\nseed 1\ndetection-time 2s\nfinal-kill n3");
    labs.write("schedule", format!("{header}\n{steps}"));
    let (output, errors) = labs.expect_exit(&format!("lab check --replay schedule {arguments}"), status);
    output + &errors
}

/// `stack.py` with `patches`, and with a timeout that keeps a busy host from causing unintended fences.
pub(super) fn labs_with_long_silence(patches: &[&str]) -> Labs {
    let long_silence = include_str!("patches/long-silence.patch");
    labs_with_example(User::Current, &[&[long_silence], patches].concat())
}

/// `groups.py` with a mount helper that first runs `script`.
fn labs_with_helper(script: &str) -> Labs {
    let labs = labs_with_groups(&[]);
    create_executable::script(
        &labs.path("helper"),
        &format!("#!/bin/sh\n{script}\nexec ./groups.py \"$@\"\n"),
    );
    labs
}

const WITH_HELPER: &str = "--mount-helper ./helper -- ./groups.py --timeout 4";
const IS_MEMBER: &str = "[ -L /sys/kernel/config/cluster/c/heartbeat/$2/$UO2CB_NODE ]";

#[needs(Fuse, Namespaces)]
#[test]
fn bad_schedules_and_unknown_numbers_are_usage_errors() {
    let labs = labs_with_shell_stack("touch started");
    let error = replay(&labs, "1s pause n4 for 1s", "-- ./stack.sh", 2);
    assert_eq!(error, "uo2cb: schedule: line 7: expected a node from n1 to n3, found `n4`\n");

    labs.write("utf16", "\0u\0o");
    for (arguments, message) in [
        ("--replay none", "none: No such file or directory"),
        ("--replay utf16", "save it as UTF-8"),
        ("--replay /dev/zero", "at most 1048576 bytes"),
        ("--replay schedule --nodes 3", "cannot be used with"),
        ("--seed 2 --only-faults 1,55 --detection-time 2s", "seed 2 has no fault 55, but 1,2,"),
    ] {
        labs.expect_error(&format!("lab check {arguments} -- ./stack.sh"), 2, message);
    }
    assert!(!labs.path("started").exists());
}

#[test]
#[ignore = "host tier: needs python3"]
fn a_replay_makes_the_extra_requests() {
    let labs = labs_with_helper(r#"[ "$1" = join ] || { ./groups.py "$@"; exit 0; }"#);
    assert_contains_all(
        &replay(&labs, "0s mount n1 V1 busy-leave for 1ms", WITH_HELPER, 1),
        &["[busy-leave]"],
    );

    let labs = labs_with_helper(&format!("[ $1$2 != joinV1 ] || ! {IS_MEMBER} || exit 9"));
    let report =
        replay(&labs, "0s mount n1 V1 repeated-join for 1s", &format!("--timeout 10s {WITH_HELPER}"), 1);

    assert_contains_all(
        &report,
        &[
            "`join V1` on n1, which is already a member (last exit status: 9)",
            "mount: `join V1` on n1 unfinished, ",
        ],
    );
    assert_contains_all(
        &labs.read("check/replay/timeline.html"),
        &[">unfinished requests<", ">mounts<", " s idle<"],
    );
}

#[test]
#[ignore = "host tier: needs python3"]
fn a_node_that_crashes_at_every_leave_fails() {
    let labs = labs_with_helper(r#"[ "$1" = join ] || exec uo2cb lab kill "$UO2CB_NODE""#);
    let options = format!("--ignore-rule needless-fence --reboot-delay 100ms {WITH_HELPER}");
    let report = replay(&labs, "0s mount n1 V1 busy-leave for 1s", &options, 1);
    assert_contains_all(
        &report,
        &["[busy-leave]: n1 fenced itself in each of 3 attempts to `leave V1`", "  fence: n1 killed by n1, "],
    );
}

/// The node is down when its mount ends, and then joins the region again by itself.
#[test]
#[ignore = "host tier: needs python3"]
fn a_stack_may_remember_its_regions() {
    let patch = include_str!("patches/groups-remembered-regions.patch");
    let labs = labs_with_groups(&[patch]);
    let steps = "0s mount n1 V1 for 9s\n0s mount n3 V1\n8s kill n1 for 2s";
    assert_contains_all(&replay(&labs, steps, "-- ./groups.py --timeout 4", 0), &["join latency: median "]);
}

/// The node crashes during the extra request. It must not join again, which would replace the stale symlink.
#[test]
#[ignore = "host tier: needs python3"]
fn a_crash_during_a_busy_leave_exposes_a_stale_symlink() {
    let patch = include_str!("patches/groups-stale-symlink.patch");
    let labs = labs_with_groups(&[patch]);
    let helper = "#!/bin/sh\n[ $1 = join ] || ! mkdir leaving || sleep 999\nexec ./groups.py \"$@\"\n";
    create_executable::script(&labs.path("helper"), helper);

    let steps = "0s mount n1 V1 busy-leave for 5s\n0s mount n2 V1\n15s kill n1 for 0.1s";
    let report = replay(&labs, steps, "--timeout 10s --mount-helper ./helper -- ./groups.py --timeout 30", 1);
    assert_contains_all(&report, &["[left-not-removed]", "n2 still has a symlink to n1 in region V1"]);
}

#[test]
#[ignore = "host tier: needs python3"]
fn a_replay_of_a_single_failing_join_fails() {
    let labs = labs_with_long_silence(&[]);
    let report = replay(&labs, "0s mount n1 V1", "--timeout 10s --mount-helper false -- ./stack.py", 1);
    assert_contains_all(&report, &["[join-failure]"]);
}

#[test]
#[ignore = "host tier: needs python3"]
fn the_longest_schedule_can_be_replayed() {
    let labs = labs_with_long_silence(&[]);
    let steps = "0s fence-misreports for 1s\n".repeat(999) + "0s delay n1 1ms for 1s";
    let errors = replay(&labs, &steps, "-- ./stack.py", 3);
    assert_contains_all(&errors, &["the step `0s fence-misreports for 1s` never took full effect"]);
}

/// A join waits for all nodes that were alive when it began.
#[test]
#[ignore = "host tier: needs python3"]
fn a_join_must_not_wait_for_a_node_that_has_just_died() {
    let patch = include_str!("patches/groups-join-awaits-dead-node.patch");
    let labs = labs_with_groups(&[patch]);
    let report = replay(&labs, "0s mount n1 V1", "--timeout 20s -- ./groups.py --timeout 10", 1);
    assert_contains_all(&report, &["[join-failure]", "`join V1` on n2"]);
}

#[test]
#[ignore = "host tier: needs python3"]
fn fail_fast_ends_the_runs_and_a_signal_prints_the_best_result() {
    let labs = labs_with_long_silence(&[NO_FENCING]);
    // With this detection time, the time limit of the minimizer is longer than the limit of `until`.
    let options = "--runs 1000 --jobs 2 --fail-fast --detection-time 6s --faults pause";
    let mut check = labs.command(&format!("lab check {options} -- ./stack.py"));
    check.stdout(File::create(labs.path("out")).unwrap()).stderr(Stdio::null());
    let mut check = KillOnDrop(check.spawn().unwrap());

    let has_sample = |seed| labs.path(format!("check/{seed}/minimal/merged.log")).exists();
    until("a violation is reported", || labs.read("out").contains("FAIL"));
    until("a run of the minimizer has failed", || (1..=10).any(has_sample));
    kill_process(Pid::from_child(&check.0), Signal::TERM).unwrap();
    assert_eq!(check.0.wait().unwrap().code(), Some(1));

    let report = labs.read("out");
    assert_contains_all(&report, &[" reproducer for seed ", "      violation at "]);
    assert!(!report.contains("--only-faults"), "{report}");
    let replay = report.rsplit_once("replay: uo2cb ").unwrap().1.lines().next().unwrap();
    labs.expect_exit(&replay.replace(" --repeat 20", "").replace(" -- ", " --repeat 3 -- "), 1);
}

#[test]
#[ignore = "host tier: slow"]
fn reports_and_logs_keep_the_end_of_much_output() {
    let stack =
        "[ $UO2CB_NODE = n2 ] || { seq -f 'debug: %01000.0f' 9000; echo 'fatal: why'; }; exec sleep 999";
    let labs = labs_with_shell_stack(stack);
    let mut check = labs.command("lab check --nodes 2 --seed 1 --timeout 60m -- ./stack.sh");
    let mut check = KillOnDrop(check.stderr(Stdio::null()).spawn().unwrap());

    until("the output has been written", || labs.read_or_empty("check/1/n1.out").ends_with("fatal: why\n"));
    kill_process(Pid::from_child(&check.0), Signal::TERM).unwrap();
    assert_eq!(check.0.wait().unwrap().code(), Some(3));

    let size = labs.read("check/1/n1.out").len();
    assert!(size <= 8 << 20, "n1.out has {size} bytes");
    assert!(labs.read("check/1/merged.log").contains("| fatal: why\n"));
}
