//! Checks the output and the timing of `uo2cb demo --disk` and `uo2cb demo --cut`.

use super::*;

/// Runs the demo and returns its output.
fn run_demo(option: &str) -> String {
    let env = TestEnv::new();
    // Use tmpfs if possible. On a slow disk, a node with a dead threshold of four would self-fence.
    let memory = tempfile::tempdir_in("/dev/shm").ok();
    let temp_dir = memory.as_ref().unwrap_or(&env.dir);
    crate::common::ok(env.command(&format!("demo {option}")).env("TMPDIR", temp_dir.path()))
}

/// The duration that the demo printed for a step, in seconds.
fn step_duration(out: &str, step: &str) -> f64 {
    let rest = out.split_once(step).unwrap_or_else(|| panic!("{step}: {out}")).1;
    let time = rest.split_once("# took ").and_then(|(_, rest)| rest.split_once(" s\n"));
    time.unwrap_or_else(|| panic!("no time after {step}: {out}")).0.parse().unwrap()
}

/// The expected times were measured with two nodes that ran the kernel's o2cb. One node self-fenced 22.9 s
/// after the partition, and was declared dead at 37.0 s.
#[test]
#[ignore = "host tier: takes a minute"]
fn partition_demo_matches_kernel_timing() {
    if !can_mount() || !crate::common::labs::can_unshare(crate::common::User::Current) {
        return;
    }
    let out = run_demo("--cut");
    let fence = step_duration(&out, "$ uo2cb lab wait quorum decided");
    assert!((20.4..25.4 + TOLERANCE_SECS).contains(&fence), "{out}");
    // n2 is declared dead 14 to 16 s after its last heartbeat, which it wrote at most 2 s before it
    // self-fenced.
    //
    // Check the total time since the partition, which includes the demo's one-second pause between `wait
    // quorum` and `wait down`. The duration of `wait down` alone is unreliable, because it is shorter if
    // `wait quorum` returns late on a busy host.
    let dead = fence + 1.0 + step_duration(&out, "$ uo2cb lab wait down n2");
    assert!((32.3..41.9 + TOLERANCE_SECS).contains(&dead), "{fence}, {dead}: {out}");
    crate::common::assert_contains_all(
        &out,
        &["half-quorum of 1 out of 2 nodes which doesn't include the lowest active node 1"],
    );
    assert_eq!(out.matches("n2 (2) down").count(), 1, "reported once: {out}");
}

#[test]
fn disk_demo_shows_a_crash_and_a_clean_stop() {
    if !can_mount() {
        return;
    }
    let out = run_demo("--disk");
    let first = |needle: &str| out.find(needle).unwrap_or_else(|| panic!("{needle}: {out}"));
    // The region is steady after 8.0 s, plus one heartbeat for each peer that comes up in that time. The lower
    // bound allows 0.1 s for rounding. The upper bound allows 2 s for each of the two peers, and for a busy host.
    assert!((7.9..12.0 + TOLERANCE_SECS).contains(&step_duration(&out, "$ uo2cb lab up")), "{out}");
    // A node is declared dead after 4 unchanged samples. Its last block was written up to one heartbeat
    // before the kill, and read up to one heartbeat after the write.
    //
    // The node dies at some point during `lab kill`, which takes seconds on a busy host. The lower bound
    // therefore counts from the node's last write, as shown in the final dump.
    let timestamp = |needle: &str| -> Duration {
        let line =
            out.lines().find(|line| line.contains(needle)).unwrap_or_else(|| panic!("{needle}: {out}"));
        let word = line.split_whitespace().find(|word| word.ends_with('Z')).unwrap();
        word.parse::<uo2cb::protocol::Time>().unwrap().unix()
    };
    assert!(timestamp("n3 (3) down") - timestamp("3     silent") >= Duration::from_millis(7900), "{out}");
    let waited = &out[first("$ uo2cb lab wait down n3")..first("# n2 shuts down")];
    assert!(!waited.contains("# took ") || step_duration(waited, "\n") < 10.0 + TOLERANCE_SECS, "{out}");
    let after_stop = &out[first("$ uo2cb lab stop 2")..];
    assert!(after_stop.contains("n2 (2) down, stopped") && after_stop.contains("2     left"), "{after_stop}");
    let order = ["# n3 crashes", "n3 (3) down, heartbeat timed out", "n2 (2) down", "Demo complete"];
    assert!(order.map(first).is_sorted(), "{out}");
}
