//! `lab fault`, which injects a step of a schedule by hand.

use std::process::Command;

use super::stack_command::{JOIN, await_output, start_lab};
use crate::common::labs::Labs;
use crate::common::{User, assert_contains_all, expect_error, expect_exit, ok, until};

fn fault(labs: &Labs, step: &str) -> Command {
    let mut command = labs.command("lab fault");
    command.arg(step);
    command
}

/// The state of the stack's process, such as `S` or `T`.
fn stack_state(labs: &Labs) -> String {
    ok(labs
        .command("lab run 1 --shared-namespaces -- sh -c")
        .arg("cut -d ' ' -f 3 /proc/$(cat /run/pid)/stat"))
}

#[needs(Fuse, Namespaces)]
#[test]
fn faults_on_the_stack_violate_no_rule() {
    let labs = Labs::with_namespaces(User::Current);
    let stack = "trap 'echo terminated; exit 1' TERM; echo $$ >/run/pid; echo started; sleep infinity & wait";
    start_lab(&labs, &format!("{JOIN}; {stack}"));
    await_output(&labs, "started", 1);

    ok(&mut fault(&labs, "kill-stack n1"));
    await_output(&labs, "started", 2);
    ok(&mut fault(&labs, "0.1s term-stack n1  # from a report"));
    await_output(&labs, "terminated", 1);
    await_output(&labs, "started", 3);

    ok(&mut fault(&labs, "hang-stack n1 for 600s"));
    labs.ok("lab pause 1");
    labs.ok("lab resume 1");
    until("the stack still hangs", || stack_state(&labs) == "T\n");

    ok(&mut fault(&labs, "kill n1 for 100ms"));
    await_output(&labs, "started", 4);
    ok(&mut fault(&labs, "hang-stack n1 for 100ms"));
    until("the stack has resumed", || stack_state(&labs) == "S\n");
    labs.ok("lab status --check");
}

#[needs(Fuse, Namespaces)]
#[test]
fn a_fault_of_the_fence_device_must_take_effect() {
    let labs = Labs::with_namespaces(User::Current);
    labs.ok("lab up --nodes 2 --mode user");
    labs.sh(1, JOIN);

    ok(&mut fault(&labs, "fence-fails for 600s"));

    let (_, unused) = expect_exit(&mut labs.command("lab status --check"), 3);
    assert_contains_all(&unused, &["has not taken effect"]);
    labs.fails("lab run 1 -- uo2cb lab kill 2", "the fence device reports an error");
    assert_eq!(labs.node(2).0, "up");
    labs.ok("lab status --check");
}

#[needs(Fuse, Namespaces)]
#[test]
fn a_fault_at_an_action_waits_for_its_call() {
    let labs = Labs::with_namespaces(User::Current);
    labs.ok("lab up --nodes 3 --mode user");

    ok(&mut fault(&labs, "crash-at-call n2 before mkdir"));
    ok(&mut fault(&labs, "crash-at-call n1 after fence"));
    for command in ["2 -- mkdir /sys/kernel/config/cluster/c/heartbeat/V", "1 -- uo2cb lab kill 3"] {
        assert!(!labs.command(&format!("lab run {command}")).output().unwrap().status.success(), "{command}");
    }

    until("all nodes are down", || (1..=3).all(|node| labs.node(node).0 == "killed"));
}

#[needs(Fuse, Namespaces)]
#[test]
fn a_heal_removes_a_fault_at_an_action() {
    let labs = Labs::with_namespaces(User::Current);
    labs.ok("lab up --nodes 1 --mode user");
    ok(&mut fault(&labs, "slow-call n1 before mkdir 600s"));

    labs.ok("lab heal");

    labs.sh(1, "timeout 60 mkdir heartbeat/V");
}

#[needs(Fuse, Namespaces)]
#[test]
fn a_step_that_cannot_work_is_refused() {
    let labs = Labs::with_namespaces(User::Current);
    labs.ok("lab up --nodes 2 --mode user");
    labs.ok("lab kill 2");

    for (step, status, error) in [
        ("mount n1 V1", 2, "only in a check"),
        ("slow n1 for 1s", 2, "only in a check"),
        ("1s recover", 2, "only in a check"),
        ("renumber", 2, "only in a check"),
        ("", 2, "expected a time"),
        ("kill n3 for 1s", 2, "expected a node from n1 to n2"),
        ("pause n1", 2, "expected `for`"),
        ("pause n2 for 1s", 1, "n2 is not running"),
        ("kill service for 1s", 1, "the lab has no service"),
        ("kill-stack n1", 1, "lab up -- COMMAND"),
        ("partition n1 for 1s", 1, "--net namespaces"),
    ] {
        expect_error(&mut fault(&labs, step), status, error);
    }
}
