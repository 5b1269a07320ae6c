//! What a lab offers the author of a cluster stack: regions that appear later, the merged log, and crashes.

use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process};

use crate::common::labs::Labs;
use crate::common::{User, assert_contains_all, until};

#[needs(Fuse, Namespaces)]
#[test]
fn wait_works_for_a_future_region_and_some_nodes() {
    let labs = Labs::of(User::Current);
    labs.ok("lab up --mode user");
    let mut wait =
        labs.command("lab wait agreed A --on 1,2 --timeout 10m").stderr(Stdio::null()).spawn().unwrap();
    labs.fails("lab wait up n1 A --on 1 --timeout 0", "region A does not exist");
    labs.fails("lab wait down n1 A", "unknown region A");

    labs.sh(1, "mkdir heartbeat/A; ln -s $PWD/node/n2 heartbeat/A");
    labs.sh(2, "mkdir heartbeat/A; ln -s $PWD/node/n1 $PWD/node/n2 heartbeat/A");
    labs.fails("lab wait agreed A --on 1,2 --timeout 0", "n1 sees n2 as up");
    labs.sh(1, "ln -s $PWD/node/n1 heartbeat/A");
    assert!(wait.wait().unwrap().success());
    labs.fails("lab wait agreed A --timeout 0", "the running nodes are: n1");
}

#[needs(Fuse, Namespaces)]
#[test]
fn a_violation_is_in_the_merged_log_and_the_exit_status() {
    let labs = Labs::of(User::Current);
    labs.ok("lab up --nodes 2 --mode user");
    assert_eq!(labs.ok("lab run 2 --log -- echo hello"), "hello\n");
    labs.sh(1, "mkdir heartbeat/A; ln -s $PWD/node/n1 heartbeat/R");
    labs.ok("lab status --check");

    labs.sh(2, "ln -s $PWD/node/n2 heartbeat/R");
    labs.expect_error("lab status --check", 1, "FAIL: premature join");
    labs.ok("lab status");
    labs.ok("lab kill 2");
    labs.ok("lab down --keep");

    let log = labs.ok("lab logs");
    let parts = [
        "n1   booted",
        "n2   | hello",
        "mkdir cluster/c/heartbeat/A",
        "lab  FAIL  premature",
        "fault: n2 killed",
    ];
    assert_contains_all(&log, &parts);
    assert!(parts.map(|part| log.find(part)).is_sorted(), "{log}");

    labs.up_fast("--nodes 1");
    labs.expect_error("lab status --check", 3, "only a lab with --mode user");
}

#[needs(Fuse, Namespaces)]
#[test]
fn a_killed_node_runs_no_further_instruction() {
    let labs = Labs::with_namespaces(User::Current);
    labs.ok("lab up --nodes 1 --mode user");
    // Only shell builtins, so that the loop notices the loss of the tree within microseconds.
    let script = "while read mode </sys/kernel/config/cluster/heartbeat_mode; do : >ready; done; : >survived";

    for option in ["--shared-namespaces", "", "--shared-namespaces", ""] {
        let mut run = labs.command(&format!("lab run 1 {option} -- sh -c"));
        let mut run = run.arg(script).stderr(Stdio::null()).spawn().unwrap();
        until("the loop runs", || labs.path("ready").exists());
        labs.ok("lab kill 1");
        run.wait().unwrap();
        assert!(!labs.path("survived").exists(), "{option}");

        std::fs::remove_file(labs.path("ready")).unwrap();
        labs.ok("lab start 1");
    }
}

#[needs(Fuse, Namespaces)]
#[test]
fn a_lab_passes_only_with_evidence() {
    let labs = Labs::of(User::Current);
    let link = "ln -s $PWD/node/$UO2CB_NODE heartbeat/R/ || true";
    // Each of these makes the node lose its rules, or unable to report them.
    for end in ["status", "call-fault 1 none", "kill 1", "stop 1", "pause 1"] {
        for (rule, status) in [("symlink:R/*=delay:1ms", 0), ("symlink:misspelled/*=EIO", 3)] {
            labs.ok("lab up --mode user --nodes 1");
            labs.expect_error("lab status --check", 3, "no node has created a symlink");

            labs.ok(&format!("lab call-fault 1 {rule}"));
            labs.sh(1, link);
            labs.ok(&format!("lab {end}"));
            let (out, err) = labs.expect_exit("lab status --check", status);
            if status == 0 {
                assert_contains_all(&out, &["PASS  no violations; checked: "]);
            } else {
                assert_contains_all(&err, &["INCONCLUSIVE: n1: the call fault", rule, "never injected"]);
            }

            let verdict = labs.status("lab").verdict;
            assert_eq!(i32::from(verdict.result().exit_status()), status, "{end}: {verdict:?}");
            labs.ok("lab down");
        }
    }
}

#[needs(Fuse, Namespaces)]
#[test]
fn only_the_crash_of_a_stack_fails_the_verdict() {
    let labs = Labs::with_namespaces(User::Current);
    labs.ok("lab up --nodes 2 --mode user");
    let verdict = || labs.status("lab").verdict;
    let command = |node: u8, options: &str, script: &str| {
        let mut run = labs.command(&format!("lab run {node} {options} -- sh -c"));
        run.arg(script).stdout(Stdio::piped()).stderr(Stdio::null());
        run
    };
    let stack = |node, script| command(node, "--shared-namespaces --log", script);

    command(1, "--shared-namespaces", "exit 1").status().unwrap();
    command(1, "--log", "exit 1").status().unwrap();
    stack(1, "exit 0").status().unwrap();
    assert_contains_all(&verdict().untested().concat(), &["stack-exit, because no stack"]);

    stack(1, "kill $$").status().unwrap();
    stack(2, "uo2cb lab kill n2; exit 1").status().unwrap();
    // The command has died with its node, possibly before the node's other processes.
    until("n2 is dead", || labs.node(2).0 == "killed");
    labs.ok("lab start 2");
    let mut stopped = stack(1, "trap 'exit 1' TERM; touch ready; sleep 600 & wait").spawn().unwrap();
    until("the stack runs", || labs.path("ready").exists());
    kill_process(Pid::from_child(&stopped), Signal::TERM).unwrap();
    stopped.wait().unwrap();
    assert_eq!((verdict().violations(), verdict().untested()), (&[][..], &[][..]));

    labs.ok("lab call-fault 2 mkdir:A=EIO");
    stack(2, "mkdir /sys/kernel/config/cluster/c/heartbeat/A").status().unwrap();
    stack(1, "exit 7").status().unwrap();
    let verdict = verdict();
    assert_eq!(verdict.violations().len(), 1, "{verdict:?}");
    assert_contains_all(&verdict.violations()[0], &["[stack-exit]: the stack on n1 exited with status 7"]);
    assert_contains_all(&verdict.untested().concat(), &["on n2, whose stack exited after a call fault"]);
}
