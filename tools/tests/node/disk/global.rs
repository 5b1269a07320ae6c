//! Global heartbeat: a node survives as long as more than half of its quorum regions work.

use super::*;
use crate::common::encode_slot;
use uo2cb::core::heartbeat::disk::Block;
use uo2cb_test_support::heartbeat_peer::FakePeer;

/// A dead threshold of 4 gives a write timeout of 6 s.
const DEAD_THRESHOLD: u32 = 4;

/// Asserts that `line` reports a plausible write timeout. The number of milliseconds follows `prefix`.
///
/// A node must self-fence within 2 s after its write timeout. After those 2 s, its peers declare it dead.
/// Core's `timeout.rs` tests that exact bound in virtual time. This check allows another 3 s for a busy host.
#[track_caller]
fn assert_timeout_in_range(line: &str, prefix: &str) {
    let number =
        line.split_once(prefix).and_then(|(_, rest)| rest.split_once(" milliseconds")).map(|(ms, _)| ms);
    let elapsed_ms: u32 = number.and_then(|ms| ms.parse().ok()).unwrap_or_else(|| panic!("no time: {line}"));
    assert!((6000..11_000).contains(&elapsed_ms), "{line}");
}

#[test]
#[ignore = "host tier: takes a minute"]
fn a_node_that_loses_half_of_its_regions_is_fenced() {
    if !can_mount() {
        return;
    }
    // Each disk hangs at its 32nd request, so the regions fail in the order in which they start. A region
    // makes one initial read, and then two requests every 2 s. R0 therefore hangs 30 s after its start. Its
    // write timeout expires 4 s later.
    let mut daemon = Daemon::new(DEAD_THRESHOLD, "--disk-fault hang@32.. --debugfs debug");
    // The mode can only change while there is no region.
    fs::remove_dir(daemon.at("cluster/c/heartbeat/R")).unwrap();
    fs::write(daemon.at("cluster/c/heartbeat/mode"), "global").unwrap();

    let disks = [0; 4].map(|_| disk());
    for (region, disk) in disks.iter().enumerate() {
        daemon.create_region(&format!("R{region}"));
        // A region becomes steady sooner if the local slot has been used before.
        let used = encode_slot(Block { seq: 1, ..Block::default() });
        disk.as_file().write_all_at(&used, 512).unwrap();
    }

    // Add a peer. A lone node would extend its write timeout instead of self-fencing.
    let dead_ms = DEAD_THRESHOLD * 2000;
    let peer_slot = move |seq| encode_slot(Block { seq, node: 1, generation: 1, dead_ms });
    let _peer = FakePeer::on(disks.iter().map(NamedTempFile::path), 2, peer_slot).unwrap();

    let debug = daemon.env.path("debug");
    let read_debugfs =
        |file: &str| fs::read_to_string(debug.join("o2hb").join(file)).unwrap().trim().to_owned();
    let sets = || ["live_regions", "quorum_regions", "failed_regions"].map(read_debugfs);

    thread::scope(|scope| {
        for (region, wait) in [(0, 8), (1, 4), (2, 0), (3, 0)] {
            let daemon = &daemon;
            let disk = disks[region].path();
            scope.spawn(move || daemon.start_region(&format!("R{region}"), disk));
            thread::sleep(Duration::from_secs(wait));
        }
    });
    until("a quorum of four", || sets() == ["0 1 2 3", "0 1 2 3", ""]);

    let ([live_regions, quorum_regions, failed_regions], live, elapsed_ms) =
        until_some("a region has failed", || {
            let sets = sets();
            let live = read_debugfs("livenodes");
            let elapsed_ms = read_debugfs("R0/elapsed_time_in_ms");
            let [.., failed] = &sets;
            if failed.is_empty() { None } else { Some((sets, live, elapsed_ms)) }
        });
    assert_eq!(live_regions, "0 1 2 3");
    assert_eq!(quorum_regions, "0 1 2 3");
    assert_eq!(failed_regions, "0");
    assert!(elapsed_ms.parse::<u32>().unwrap() >= 6000, "{elapsed_ms}");
    assert_eq!(live, "0 1", "no node is declared dead");

    assert_eq!(daemon.wait_for_exit().code(), Some(uo2cb::CRASH_STATUS));
    let stderr = daemon.stderr();
    let log = daemon.log();
    assert!(stderr.contains("fenced: heartbeat write timeout on region R1 ("), "{stderr}");
    assert_timeout_in_range(&stderr, ") after ");
    assert!(!mountpoint::ours(&daemon.env.mount));
    assert!(!mountpoint::ours(&debug));
    for disk in &disks {
        let own_slot = &fs::read(disk.path()).unwrap()[512..1024];
        assert_ne!(Block::decode(own_slot).block.generation, 0, "a fenced node must not record a clean stop");
    }

    let device = disks[0].path().file_name().unwrap().to_str().unwrap();
    let message = format!("Heartbeat write timeout to device {device} ");
    let lines: Vec<_> = log.lines().filter(|line| line.contains(&message)).collect();
    assert_eq!(lines.len(), 1, "{log}");
    assert_timeout_in_range(lines[0], " after ");
}
