//! The stack check's faults at actions, and its reports about a node that keeps going down.

use super::fixture::{NO_FALSE_TIMEOUTS, in_parallel, labs_with_example};
use super::groups::labs_with_groups;
use super::replay::{labs_with_long_silence, replay};
use crate::common::{User, assert_contains_all};

const PENDING_FENCE: &str = include_str!("patches/pending-fence.patch");
const EARLY_ANNOUNCEMENT: &str = include_str!("patches/early-announcement.patch");
const NUMBER_FROM_NAME: &str = include_str!("patches/number-from-name.patch");

#[test]
#[ignore = "host tier: needs python3"]
fn each_effect_hits_a_fence_and_a_call() {
    let cases = [
        ("slow-call any before fence 1s", "waits 1000 ms before fence of a peer"),
        ("crash-at-call any after fence", "crashes after fence of a peer"),
        ("stall-at-call n1 before unlink-peer 1s", "stack on n1 stalls for 1000 ms before unlink of a peer"),
        ("kill-stack-at-call all after symlink-own", "stack on n3 killed after symlink of the local node"),
    ];

    in_parallel(2, &cases, |(step, text)| {
        let labs = labs_with_long_silence(&[]);
        let steps = format!("0s recover\n0s {step}\n1s pause n3 for 15s");
        replay(&labs, &steps, "--keep --timeout 120s -- ./stack.py", 0);
        assert_contains_all(&labs.read("check/replay/merged.log"), &[text, "fence: n3 killed by n"]);
    });
}

/// The stack hangs during its node's shutdown, so its peers fence the node. The reboot is then already due.
#[test]
#[ignore = "host tier: needs python3"]
fn a_fence_completes_although_its_victim_reboots_immediately() {
    let patch = include_str!("patches/hang-at-shutdown.patch");
    let labs = labs_with_example(User::Current, &[patch]);

    replay(&labs, "0s stop n3 for 0.1s", "--keep --timeout 60s -- ./stack.py", 0);

    for output in ["n1.out", "n2.out"].map(|name| labs.read(&format!("check/replay/{name}"))) {
        assert!(!output.contains("did not finish"), "{output}");
    }
}

#[test]
#[ignore = "host tier: needs python3"]
fn a_seed_finds_a_stack_that_dies_while_it_fences() {
    let labs = labs_with_example(User::Current, &[NO_FALSE_TIMEOUTS, PENDING_FENCE]);

    let options = "--seed 1 --faults kill-stack-at-call --detection-time 4s --timeout 10s --no-minimize";
    let (report, _) = labs.expect_exit(&format!("lab check {options} -- ./stack.py"), 1);

    assert_contains_all(&report, &["[dead-not-removed]", "killed before fence of a peer"]);
    assert_contains_all(
        &labs.read("check/1/schedule.txt"),
        &["\ntimeout 10s\n", "kill-stack-at-call all before fence"],
    );
}

#[test]
#[ignore = "host tier: needs python3"]
fn a_symlink_is_recognized_by_its_target() {
    let labs = labs_with_example(User::Current, &[NO_FALSE_TIMEOUTS, EARLY_ANNOUNCEMENT]);
    let report =
        replay(&labs, "0s slow-call n1 before symlink-peer 5s\n1s kill n3 for 0.1s", "-- ./stack.py", 1);
    assert_contains_all(&report, &["fault: n1 waits 5000 ms before symlink of a peer"]);
}

#[test]
#[ignore = "host tier: needs python3"]
fn other_node_numbers_expose_a_stack_that_derives_them_from_names() {
    let labs = labs_with_long_silence(&[NUMBER_FROM_NAME]);
    replay(&labs, "0s kill-stack n1", "--timeout 120s -- ./stack.py", 0);

    labs.write("schedule", labs.read("schedule").replace("kill-stack n1", "renumber"));
    let output = labs.run("lab check --replay schedule --timeout 10s -- ./stack.py");
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(!output.status.success(), "{text}");
    assert!(text.contains("nodes numbered in reverse"), "{text}");
}

#[test]
#[ignore = "host tier: needs python3"]
fn a_node_must_survive_a_request_to_leave_a_busy_region() {
    let patch = include_str!("patches/groups-self-fence-at-busy-leave.patch");
    let labs = labs_with_groups(&[patch]);

    // These are the steps of the seed's trial of a busy leave.
    let trial = "--regions 1 --seed 1 --only-faults 2002,2003 --detection-time 2s";
    let options = "--reboot-delay 500ms --ignore-rule needless-fence --timeout 120s";
    let (report, _) =
        labs.expect_exit(&format!("lab check {trial} {options} -- ./groups.py --timeout 30"), 1);
    assert_contains_all(&report, &["[busy-leave]: n", " fenced itself in each of 3 attempts"]);
}

/// Seed 2 holds the first fencer after its fence. The planned 3.6 s end before the victim's stack has started.
#[test]
#[ignore = "host tier: needs python3"]
fn a_wait_at_an_action_outlasts_a_slow_rejoin() {
    let patch = include_str!("patches/late-unlink-after-fence.patch");
    let labs = labs_with_example(User::Current, &[patch]);

    let options = "--seed 2 --only-faults 2002,2003 --detection-time 3s --reboot-delay 100ms --timeout 120s";
    let (report, _) = labs.expect_exit(&format!("lab check {options} -- ./stack.py"), 1);
    assert_contains_all(&report, &["[live-eviction]"]);

    let schedule = labs.read("check/2/schedule.txt");
    let (_, hold) = schedule.split_once("slow-call any after fence ").unwrap();
    let seconds: f64 = hold.split_once('s').unwrap().0.parse().unwrap();
    assert!(seconds > 8.0, "{schedule}");
    assert_contains_all(&report, &[&format!("waits {:.0} ms after fence", seconds * 1000.0)]);
}
