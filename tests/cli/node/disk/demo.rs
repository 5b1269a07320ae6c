//! Checks the output and the timing of `uo2cb demo --disk` and `uo2cb demo --partition`.

use super::*;

fn run_demo(option: &str) -> String {
    let env = TestEnv::new();
    // Use tmpfs if possible. On a slow disk, a node with a dead threshold of four would self-fence.
    let memory = tempfile::tempdir_in("/dev/shm").ok();
    let temp_dir = memory.as_ref().unwrap_or(&env.dir);
    crate::common::ok(env.command(&format!("demo {option}")).env("TMPDIR", temp_dir.path()))
}

/// Finds the last line of `out` that contains `needle`. Returns its timestamp in seconds on the lab's clock.
fn timestamp(out: &str, needle: &str) -> f64 {
    let line = out.lines().rfind(|line| line.contains(needle)).unwrap_or_else(|| panic!("{needle}: {out}"));
    let word = line.split_whitespace().find(|word| word.ends_with('Z')).unwrap();
    word.parse::<uo2cb::protocol::Time>().unwrap().unix().as_secs_f64()
}

/// The expected times were measured with two nodes that ran the kernel's o2cb. One node self-fenced 22.9 s
/// after the partition, and was declared dead at 37.0 s.
#[needs(Fuse, Namespaces)]
#[test]
fn partition_demo_matches_kernel_timing() {
    require_fuse();
    crate::common::labs::require_namespaces(crate::common::User::Current);
    let out = run_demo("--partition");

    let cut = timestamp(&out, "fault: partition");
    let fence = timestamp(&out, "not fencing this node") - cut;
    assert!((20.4..25.4 + TOLERANCE_SECS).contains(&fence), "{fence}: {out}");

    // Expect n2 to be declared dead 12 to 16 s after it self-fences. Its last heartbeat is up to 2 s before
    // the self-fence, and n1 declares it dead 14 to 16 s after that heartbeat.
    let dead = timestamp(&out, "n2 (2) down") - cut;
    assert!((32.3..41.9 + TOLERANCE_SECS).contains(&dead), "{fence}, {dead}: {out}");

    let why = "half-quorum of 1 out of 2 nodes which doesn't include the lowest active node 1";
    assert!(out.contains(why), "{out}");
    assert_eq!(out.matches("n2 (2) down").count(), 1, "reported once: {out}");
    assert!(!out.contains("has been idle"), "{out}");
}

#[needs(Fuse)]
#[test]
fn disk_demo_shows_a_crash_and_a_clean_stop() {
    require_fuse();
    let out = run_demo("--disk");
    let first = |needle: &str| out.find(needle).unwrap_or_else(|| panic!("{needle}: {out}"));

    // Expect 62 to 65 s. A node is declared dead after 31 unchanged samples, which take 62 s. The peers read
    // n3's last heartbeat up to 2 s late. `dump` rounds the time of that heartbeat down, which adds up to 1
    // s.
    let silence = timestamp(&out, "n3 (3) down") - timestamp(&out, "3     silent");
    assert!((61.9..65.0 + TOLERANCE_SECS).contains(&silence), "{silence}: {out}");

    assert!(out.matches("No connection established").count() <= 2, "{out}");

    let after_stop = &out[first("$ uo2cb lab stop 2")..];
    assert!(after_stop.contains("n2 (2) down, stopped"), "{after_stop}");
    assert!(after_stop.contains("2     left"), "{after_stop}");
    let order = ["# n3 crashes", "n3 (3) down, heartbeat timed out", "n2 (2) down", "Demo complete"];
    assert!(order.map(first).is_sorted(), "{out}");
}
