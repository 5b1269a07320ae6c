//! What a check prints, and the files that it leaves.

use std::fs;
use std::io::Read;
use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process};
use uo2cb::protocol::journal::FaultLine;
use uo2cb::protocol::{CheckResult, CheckViolation};
use uo2cb_test_support::poll::until;

use super::fixture::{NO_FALSE_TIMEOUTS, labs_with_example, labs_with_shell_stack};
use super::replay;
use crate::common::labs::Labs;
use crate::common::{User, assert_contains_all, expect_exit};

#[test]
#[ignore = "host tier: slow"]
fn replay_script_ends_with_the_permanent_kill() {
    // This stack links its peer and then itself, and never removes a symlink.
    let stack = r#"c=/sys/kernel/config/cluster/c
for n in $UO2CB_NODES; do [ $n = $UO2CB_NODE ] || ln -s $c/node/$n $c/heartbeat/R/$n; done
touch "$UO2CB_DATA/ready"
until [ -e "$UO2CB_LAB/n1.data/ready" ] && [ -e "$UO2CB_LAB/n2.data/ready" ]; do sleep 0.1; done
ln -s $c/node/$UO2CB_NODE $c/heartbeat/R/$UO2CB_NODE
sleep 999"#;
    let labs = labs_with_shell_stack(stack);

    labs.expect_exit(
        "lab check --nodes 2 --seed 1 --only-faults none --timeout 5s --no-minimize -- ./stack.sh",
        1,
    );

    let killed = ["n1", "n2"]
        .map(|node| labs.read("check/1/lab/lab.log").contains(&format!("{node} is down: killed")));
    let (replay, _) = expect_exit(&mut labs.external("check/1/faults.sh"), 1);
    let replayed = ["n1", "n2"].map(|node| replay.contains(&format!("the removal of dead node {node}")));
    assert!(killed.contains(&true), "{killed:?}, {replay}");
    assert_eq!(replayed, killed, "{killed:?}, {replay}");
    assert!(labs.path("by-hand.html").exists());
    assert!(labs.path("by-hand").symlink_metadata().is_err());
}

#[test]
#[ignore = "host tier: needs python3"]
fn faults_on_a_node_that_is_off_are_not_counted() {
    let labs = labs_with_example(User::Current, &[NO_FALSE_TIMEOUTS]);
    // A killed node is not off until its process has exited, which can take seconds on a busy host.
    let steps = "0s kill n2 for 20s
        10s kill n2 for 1s
        10s stop n2 for 1s
        10s pause n2 for 1s
        10s kill-stack n2
        10s partition n2 for 1s";

    let report = replay::replay(&labs, steps, "--json --timeout 120s --keep -- ./stack.py", 3);

    let result: CheckResult = serde_json::from_str(report.lines().next().unwrap()).unwrap();
    assert_eq!(result.faults, 1, "{report}");
    assert_contains_all(&report, &["the step `10s kill n2 for 1s` never took full effect"]);

    let journal = labs.read("check/replay/lab/faults.log");
    let lines = journal.lines().map(|line| serde_json::from_str::<FaultLine>(line).unwrap());
    let numbers: Vec<_> = lines.filter_map(|line| line.fault_number).collect();
    assert_eq!(numbers, [1, 1], "only the first kill starts and heals: {journal}");
}

/// The user may not want to wait until the failed run has been shrunk.
#[test]
#[ignore = "host tier: needs python3"]
fn verdict_is_written_before_shrinking() {
    // A timeout during a slow start would violate another rule.
    let patch = include_str!("patches/no-fencing-once-joined.patch");
    let labs = labs_with_example(User::Current, &[patch]);

    let mut check = labs.command(
        "lab check --json --runs 4 --detection-time 2s --faults partition --junit tests.xml -- ./stack.py",
    );
    let mut check = check.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();

    let read = |name: &str| labs.read_or_empty(name);
    let verdict =
        || (1..=4).map(|seed| read(&format!("check/{seed}/broken.json"))).find(|text| !text.is_empty());
    until("a violation is reported", || {
        verdict().is_some() && read("tests.xml").contains("<failure type=\"alive\"")
    });
    let broken: CheckViolation = serde_json::from_str(&verdict().unwrap()).unwrap();
    assert_eq!(broken.rule, "alive");

    until("runs are replayed", || {
        let runs = fs::read_dir(labs.path("check")).unwrap().flatten();
        runs.into_iter().any(|run| run.file_name().to_string_lossy().contains('-'))
    });

    // The verdict is also printed if the check is terminated by a signal.
    kill_process(Pid::from_child(&check), Signal::TERM).unwrap();
    let mut output = String::new();
    check.stdout.take().unwrap().read_to_string(&mut output).unwrap();
    assert_eq!(check.wait().unwrap().code(), Some(1), "{output}");
    let checked: CheckResult = serde_json::from_str(&output).unwrap();
    assert!(!checked.broken.is_empty(), "{output}");
}

#[test]
#[ignore = "host tier: needs python3"]
fn keep_option_retains_run_directories() {
    let labs = labs_with_example(User::Current, &[NO_FALSE_TIMEOUTS]);

    replay::replay(&labs, "0s recover", "--timeout 120s --keep -- ./stack.py", 0);

    assert_contains_all(&labs.read("check/replay/timeline.html"), &["killed"]);
    assert!(labs.path("check/replay/n1.out").exists());
}

#[needs(Fuse, Namespaces)]
#[test]
fn help_does_not_offer_a_lab_directory() {
    let labs = Labs::with_namespaces(User::Current);
    let help = labs.ok("lab check --help");
    assert!(!help.contains("--dir "), "each run has its own directory: {help}");
}
