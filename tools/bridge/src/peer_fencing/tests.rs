//! Tests the schedules of several bridges in virtual time, and the runs of real programs.
#![allow(clippy::disallowed_methods, reason = "tests use temporary directories")]

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::Duration;

use uo2cb_core::Instant;
use uo2cb_test_support::poll;

use super::program::{Program, Run};
use super::schedule::{Failures, Schedule, Step};
use crate::membership::{Incarnation, Member};

/// The node that fails.
const VICTIM: u32 = 9;

struct Bridge {
    schedule: Schedule,
    failures: Failures,
    quorum: Option<bool>,
    is_hung: bool,
}

struct Survivors {
    now: Instant,
    bridges: BTreeMap<u32, Bridge>,
    last_since: Option<Instant>,
}

fn member(node: u32) -> Member {
    Member { node, pid: 1 }
}

impl Survivors {
    fn new(count: u32) -> Self {
        let bridge = |node| Bridge {
            schedule: Schedule::new(member(node)),
            failures: Failures::new(),
            quorum: Some(true),
            is_hung: false,
        };
        let bridges = (1..=count).map(|node| (node, bridge(node))).collect();
        Self { now: Instant::at(Duration::from_secs(1000)), bridges, last_since: None }
    }

    fn bridge(&mut self, node: u32) -> &mut Bridge {
        self.bridges.get_mut(&node).unwrap()
    }

    /// An incarnation of the victim fails in a region that has these other `members`.
    fn fail(&mut self, number: u64, members: &[u32]) {
        let now = self.now;
        for &node in members {
            self.bridge(node).failures.insert(Incarnation { node: VICTIM, number }, now);
        }
    }

    fn exit(&mut self, node: u32, result: Result<(), &str>) {
        let now = self.now;
        self.bridge(node).schedule.on_result(now, VICTIM, result.map_err(str::to_owned));
    }

    /// Returns all steps but the reports.
    fn run(&mut self, seconds: u32) -> Vec<String> {
        let mut steps = Vec::new();
        for _ in 0..seconds * 10 {
            self.now = self.now.after(Duration::from_millis(100));
            let mut reports = Vec::new();
            for (own, bridge) in self.bridges.iter_mut().filter(|(_, bridge)| !bridge.is_hung) {
                for step in bridge.schedule.poll(self.now, &bridge.failures, bridge.quorum) {
                    match step {
                        Step::Send(report) => reports.push((*own, serde_json::to_vec(&report).unwrap())),
                        Step::Start { node, since } => {
                            steps.push(format!("{own} fences {node}"));
                            self.last_since = Some(since);
                        }
                        Step::Cancel(_) => steps.push(format!("{own} cancels")),
                        Step::Confirm(incarnation) => {
                            steps.push(format!("{own} confirms {}", incarnation.number));
                            bridge.failures.remove(&incarnation);
                        }
                    }
                }
            }

            for (from, bytes) in reports {
                for bridge in self.bridges.values_mut() {
                    bridge.schedule.on_report(
                        self.now,
                        member(from),
                        serde_json::from_slice(&bytes).unwrap(),
                    );
                }
            }
        }
        steps
    }
}

#[test]
fn a_run_continues_while_its_node_fails_in_a_loop() {
    let mut survivors = Survivors::new(1);
    survivors.fail(10, &[1]);
    assert_eq!(survivors.run(5), ["1 fences 9"]);

    survivors.bridge(1).failures.clear();
    survivors.fail(20, &[1]);
    assert_eq!(survivors.run(5), [""; 0]);

    survivors.exit(1, Ok(()));
    assert_eq!(survivors.run(5), ["1 fences 9"], "the first run does not cover the later failure");
}

#[test]
fn one_slow_run_serves_all_regions_and_survivors() {
    let mut survivors = Survivors::new(4);
    survivors.fail(10, &[2, 3]);
    survivors.fail(20, &[2]);
    survivors.fail(30, &[4]);
    assert_eq!(survivors.run(110), ["2 fences 9"]);

    survivors.exit(2, Ok(()));

    assert_eq!(survivors.run(500), ["2 confirms 10", "2 confirms 20", "3 confirms 10", "4 confirms 30"]);
}

#[test]
fn a_success_does_not_confirm_a_second_crash_during_the_run() {
    let mut survivors = Survivors::new(1);
    survivors.fail(10, &[1]);
    survivors.fail(20, &[1]);
    assert_eq!(survivors.run(10), ["1 fences 9"]);

    // An administrator confirms the fence in one region. The node rejoins it, and crashes again.
    survivors.bridge(1).failures.pop_first();
    assert!(survivors.run(10).is_empty());
    let second_crash = survivors.now;
    survivors.fail(11, &[1]);
    assert!(survivors.run(10).is_empty());

    survivors.exit(1, Ok(()));
    assert_eq!(survivors.run(10), ["1 confirms 20", "1 fences 9"]);
    assert_eq!(survivors.last_since, Some(second_crash));

    survivors.exit(1, Ok(()));
    assert_eq!(survivors.run(10), ["1 confirms 11"]);
}

#[test]
fn an_earlier_fence_counts_only_if_it_follows_the_latest_failure() {
    let mut survivors = Survivors::new(2);
    survivors.bridge(1).quorum = None;
    survivors.fail(10, &[1]);
    survivors.run(5);
    let second_crash = survivors.now;
    survivors.fail(20, &[2]);

    survivors.bridge(1).quorum = Some(true);

    assert_eq!(survivors.run(5), ["1 fences 9"]);
    assert_eq!(survivors.last_since, Some(second_crash));
}

#[test]
fn a_run_ends_when_no_survivor_needs_it() {
    let mut survivors = Survivors::new(2);
    survivors.fail(10, &[1]);
    survivors.fail(20, &[2]);
    assert_eq!(survivors.run(10), ["1 fences 9"]);

    survivors.bridge(1).failures.clear();
    assert!(survivors.run(10).is_empty());

    survivors.bridge(2).failures.clear();
    assert_eq!(survivors.run(500), ["1 cancels"]);
}

#[test]
fn survivors_take_turns_after_failures() {
    let mut survivors = Survivors::new(3);
    survivors.fail(10, &[1, 2, 3]);

    for node in [1, 2, 3, 1, 2] {
        assert_eq!(survivors.run(100), [format!("{node} fences 9")]);
        survivors.exit(node, Err("no route"));
    }

    let targets: Vec<_> = survivors.bridges[&2].schedule.targets().collect();
    assert_eq!(targets, [(VICTIM, false, Some(&"no route".into()))]);
}

#[test]
fn a_lone_survivor_tries_again_after_a_pause() {
    let mut survivors = Survivors::new(1);
    survivors.fail(10, &[1]);
    survivors.run(2);

    survivors.exit(1, Err("no route"));

    assert!(survivors.run(4).is_empty());
    assert_eq!(survivors.run(2), ["1 fences 9"]);
}

#[test]
fn a_survivor_takes_over_from_a_bridge_that_has_died() {
    let mut survivors = Survivors::new(2);
    survivors.fail(10, &[1, 2]);
    assert_eq!(survivors.run(2), ["1 fences 9"]);

    survivors.bridges.remove(&1);
    survivors.bridge(2).schedule.on_members(&[member(2)]);

    assert_eq!(survivors.run(2), ["2 fences 9"]);
}

#[test]
fn one_survivor_takes_over_from_a_bridge_that_hangs() {
    for (hangs_after, takeover_within) in [(1, 40), (2, 160)] {
        let mut survivors = Survivors::new(3);
        survivors.fail(10, &[1, 2, 3]);
        survivors.run(hangs_after);

        survivors.bridge(1).is_hung = true;

        assert_eq!(survivors.run(takeover_within), ["2 fences 9"]);
    }
}

#[test]
fn a_run_needs_quorum_but_survives_a_ring_change() {
    let mut survivors = Survivors::new(1);
    survivors.fail(10, &[1]);

    for (quorum, steps) in
        [(Some(false), ""), (None, ""), (Some(true), "1 fences 9"), (None, ""), (Some(false), "1 cancels")]
    {
        survivors.bridge(1).quorum = quorum;
        assert_eq!(survivors.run(10).concat(), steps);
    }
}

#[test]
fn a_hung_run_does_not_delay_another_node_and_no_bridge_fences_its_own() {
    let mut survivors = Survivors::new(1);
    survivors.fail(10, &[1]);
    survivors.run(2);

    let now = survivors.now;
    survivors.bridge(1).failures.extend([1, 8].map(|node| (Incarnation { node, number: 5 }, now)));

    assert_eq!(survivors.run(2), ["1 fences 8"]);
}

/// Runs the shell, with a script in place of the node's name.
fn start(dir: &Path, script: &str, timeout: Duration) -> Run {
    let path = dir.join("script");
    fs::write(&path, script).unwrap();
    let shell = Program::find("/bin/sh".as_ref()).unwrap();
    shell.start(path.to_str().unwrap(), Duration::from_secs(77), timeout, |_| ())
}

#[test]
fn only_status_0_is_a_success() {
    let dir = tempfile::tempdir().unwrap();
    for (script, timeout, expected) in [
        ("[ $UO2CB_FAILED_AFTER = 77 ]", poll::TIMEOUT, Ok(())),
        ("head -c 300000 /dev/zero", poll::TIMEOUT, Ok(())),
        ("echo one; echo two >&2; exit 3", poll::TIMEOUT, Err("/bin/sh has failed (exit status: 3): two")),
        ("kill -9 $$", poll::TIMEOUT, Err("/bin/sh has failed (signal: 9 (SIGKILL))")),
        (
            "trap 'exit 0' TERM; sleep 1000 & wait",
            Duration::from_secs(1),
            Err("/bin/sh has timed out after 1 s"),
        ),
    ] {
        let run = start(dir.path(), script, timeout);

        assert_eq!(run.result.recv().unwrap(), expected.map_err(str::to_owned));
    }
}

#[test]
fn a_canceled_run_leaves_no_process() {
    let dir = tempfile::tempdir().unwrap();
    let run =
        start(dir.path(), r#"trap '' TERM; sleep 1000 & echo $! >"$0.pid"; wait"#, Duration::from_secs(1000));
    let read_pid = || fs::read_to_string(dir.path().join("script.pid")).ok()?.trim().parse::<u32>().ok();
    let pid = poll::until_some("the program has a child", read_pid);

    drop(run);

    poll::until("the child has exited", || fs::read_link(format!("/proc/{pid}/exe")).is_err());
}

#[test]
fn the_program_must_be_an_executable_file() {
    for (name, is_found) in
        [("sh", true), ("sh -c", false), ("/no/such", false), ("/etc/passwd", false), ("/", false)]
    {
        assert_eq!(Program::find(name.as_ref()).is_ok(), is_found, "{name}");
    }
}
