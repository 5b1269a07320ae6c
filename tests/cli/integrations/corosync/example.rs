//! Which nodes the example corosync.sh fences.

use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::process::Stdio;

use uo2cb::protocol::CheckResult;
use uo2cb_test_support::poll::until_every;

use super::EXAMPLE;
use super::cluster::{POLL_INTERVAL, require_corosync};
use crate::common::labs::Labs;
use crate::common::{KillOnDrop, User, program, text, wait_for_exit};

const WRAPPER: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/cli/integrations/corosync/example-tools");

fn start_lab() -> Labs {
    let labs = Labs::of(User::Current);
    require_corosync(User::Current);
    fs::create_dir(labs.path("wrappers")).unwrap();
    fs::create_dir(labs.path("real")).unwrap();
    for (name, real) in [("uo2cb", program()), ("corosync", "/usr/sbin/corosync".into())] {
        symlink(WRAPPER, labs.path("wrappers").join(name)).unwrap();
        symlink(real, labs.path("real").join(name)).unwrap();
    }

    labs.ok("lab up --nodes 3 --net namespaces --mode user");
    labs
}

fn start_stack(labs: &Labs, node: u8) -> KillOnDrop {
    let path = format!("PATH={}:/usr/sbin:/usr/bin:/sbin:/bin", labs.path("wrappers").display());
    let log = File::create(labs.path(format!("n{node}.out"))).unwrap();
    let mut command = labs.command(&format!("lab run {node} -- env"));
    KillOnDrop(command.args([&path, EXAMPLE]).stdin(Stdio::null()).stderr(log).spawn().unwrap())
}

#[track_caller]
fn wait_for_status(labs: &Labs, nodes: &[u8], expected: &str) {
    for node in nodes {
        until_every(4 * POLL_INTERVAL, &format!("the bridge on n{node} shows {expected}"), || {
            text(&labs.run(&format!("lab run {node} -- real/uo2cb bridge status")).stdout).contains(expected)
        });
    }
}

#[test]
#[ignore = "cluster tier: needs Corosync"]
fn only_a_crashed_member_is_fenced_and_only_once() {
    let labs = start_lab();
    labs.write("slow-n3", "");
    let mut stacks = [1, 2, 3].map(|node| start_stack(&labs, node));
    wait_for_status(&labs, &[1, 2, 3], "R: up; links: n1, n2, n3\n");

    // n3 leaves cleanly, and is absent while n2 joins again.
    labs.write("stop-n3", "");
    assert!(stacks[2].0.wait().unwrap().success());
    assert!(labs.read("n3.out").contains("Engine exiting normally"), "the script must outlive Corosync");
    wait_for_status(&labs, &[2], "R: up; links: n1, n2\n");
    labs.ok("lab run 2 -- real/uo2cb bridge leave R");
    wait_for_status(&labs, &[2], "R: up; links: n1, n2\n");
    stacks[2] = start_stack(&labs, 3);
    wait_for_status(&labs, &[1, 2, 3], "R: up; links: n1, n2, n3\n");
    assert_eq!(labs.read_or_empty("fences"), "");

    labs.ok("lab kill 3");
    wait_for_status(&labs, &[1, 2], "R: up; links: n1, n2\n");
    assert_eq!(labs.read_or_empty("fences"), "n3\n");
}

#[test]
#[ignore = "cluster tier: needs Corosync"]
fn only_a_majority_fences_an_absent_node_before_the_first_join() {
    let labs = start_lab();
    let _stacks = [1, 2].map(|node| start_stack(&labs, node));
    wait_for_status(&labs, &[1, 2], "R: up; links: n1, n2\n");
    assert_eq!(labs.node(3).0, "killed");

    // Both nodes give up the region, and start another first join without quorum.
    labs.ok("lab partition 2");
    wait_for_status(&labs, &[1, 2], "R: joining: no quorum");
    labs.ok("lab heal");

    wait_for_status(&labs, &[1, 2], "R: up; links: n1, n2\n");
    let fences = labs.read("fences");
    assert!(fences.lines().all(|target| target == "n3"), "{fences}");
}

#[test]
#[ignore = "cluster tier: needs Corosync"]
fn a_sigterm_to_the_script_alone_is_a_clean_leave() {
    let labs = start_lab();
    let _peers = [1, 2].map(|node| start_stack(&labs, node));
    let script = r#"PATH=$PWD/real:/usr/sbin:/usr/bin:/sbin:/bin
        "$0" --mount /sys/kernel/config &
        until [ -e stop ]; do sleep 0.2; done
        kill $!
        wait $!"#;
    let mut stack = KillOnDrop(labs.command("lab run 3 -- sh -c").args([script, EXAMPLE]).spawn().unwrap());
    wait_for_status(&labs, &[1, 2, 3], "R: up; links: n1, n2, n3\n");

    labs.write("stop", "");

    assert_eq!(wait_for_exit(&mut stack.0).code(), Some(0));
    wait_for_status(&labs, &[1, 2], "R: up; links: n1, n2\n");
    assert_eq!(labs.read_or_empty("fences"), "");
}

/// Replays `steps` on the example with `uo2cb lab check`, which must pass. Returns the number of fenced nodes, which
/// includes none for the final kill.
fn fences_in_replay(steps: &str) -> usize {
    let labs = Labs::of(User::Current);
    require_corosync(User::Current);
    let header = "uo2cb-schedule 1\nnodes 3\nregions 0\nseed 1\ndetection-time 5s\nfinal-kill n3";
    labs.write("schedule", format!("{header}\n{steps}"));
    symlink(EXAMPLE, labs.path("corosync.sh")).unwrap();

    let result: CheckResult = labs.json("lab check --json --replay schedule --timeout 120s -- ./corosync.sh");
    result.fences
}

/// The fault `stop` sends SIGTERM to all processes together.
#[test]
#[ignore = "cluster tier: needs Corosync"]
fn a_node_that_shuts_down_is_not_fenced() {
    let fences = fences_in_replay("1s stop n3 for 5s");
    assert_eq!(fences, 0);
}

/// The script removes an empty region to learn whether it is in use.
#[test]
#[ignore = "cluster tier: needs Corosync"]
fn a_restarted_script_creates_the_missing_region() {
    fences_in_replay("0s kill-stack-at-call n3 after rmdir\n1s kill n3 for 10s");
}
