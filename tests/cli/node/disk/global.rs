//! Global heartbeat: a node survives as long as more than half of its quorum regions work.

use uo2cb_core::heartbeat::disk::Block;
use uo2cb_test_support::heartbeat_peer::FakePeer;

use super::*;
use crate::common::encode_slot;

/// A dead threshold of 4 gives a write timeout of 6 s.
const DEAD_THRESHOLD: u32 = 4;
const WRITE_TIMEOUT_MS: u32 = 6000;
const HEARTBEAT_PERIOD_MS: u32 = 2000;

/// Asserts that `line` reports a plausible write timeout. The number of milliseconds follows `prefix`.
///
/// A node must self-fence within 2 s after its write timeout. After those 2 s, its peers declare it dead.
/// Core's `timeout.rs` tests that exact bound in virtual time. This check allows another 3 s for a busy host.
#[track_caller]
fn assert_timeout_in_range(line: &str, prefix: &str) {
    let number =
        line.split_once(prefix).and_then(|(_, rest)| rest.split_once(" milliseconds")).map(|(ms, _)| ms);
    let elapsed_ms: u32 = number.and_then(|ms| ms.parse().ok()).unwrap_or_else(|| panic!("no time: {line}"));
    assert!((WRITE_TIMEOUT_MS..WRITE_TIMEOUT_MS + 5000).contains(&elapsed_ms), "{line}");
}

fn read_debugfs(debugfs: &Path, file: &str) -> String {
    fs::read_to_string(debugfs.join("o2hb").join(file)).unwrap().trim().to_owned()
}

/// The lists of region numbers in debugfs.
struct Regions {
    live: String,
    quorum: String,
    failed: String,
}

impl Regions {
    fn read(debugfs: &Path) -> Self {
        Self {
            live: read_debugfs(debugfs, "live_regions"),
            quorum: read_debugfs(debugfs, "quorum_regions"),
            failed: read_debugfs(debugfs, "failed_regions"),
        }
    }
}

/// Creates the regions R0 to R3, and returns a disk for each.
fn create_regions(daemon: &Daemon) -> [NamedTempFile; 4] {
    let disks = [0; 4].map(|_| disk());
    for (region, disk) in disks.iter().enumerate() {
        daemon.create_region(&format!("R{region}"));
        // A region becomes steady sooner if the local slot has been used before.
        let used = encode_slot(Block { seq: 1, ..Block::default() });
        disk.as_file().write_all_at(&used, 512).unwrap();
    }
    disks
}

/// Starts the regions, and waits until all are steady. The pauses after R0 and R1 separate their failures.
fn start_regions(daemon: &Daemon, disks: &[NamedTempFile; 4]) {
    thread::scope(|scope| {
        for (region, pause_secs) in [(0, 8), (1, 4), (2, 0), (3, 0)] {
            let disk = disks[region].path();
            scope.spawn(move || daemon.start_region(&format!("R{region}"), disk));
            thread::sleep(Duration::from_secs(pause_secs));
        }
    });
}

#[test]
#[ignore = "host tier: takes a minute"]
fn a_node_that_loses_half_of_its_regions_is_fenced() {
    require_fuse();
    // Each disk hangs at its 32nd request, so the regions fail in the order in which they start. A region
    // makes one initial read, and then two requests every 2 s. R0 therefore hangs 30 s after its start. Its
    // write timeout expires 4 s later.
    let mut daemon = Daemon::new(DEAD_THRESHOLD, "--disk-fault hang@32.. --debugfs debug");
    // The mode can only change while there is no region.
    fs::remove_dir(daemon.at("cluster/c/heartbeat/R")).unwrap();
    fs::write(daemon.at("cluster/c/heartbeat/mode"), "global").unwrap();

    let disks = create_regions(&daemon);

    // Add a peer. A lone node would extend its write timeout instead of self-fencing.
    let dead_ms = DEAD_THRESHOLD * HEARTBEAT_PERIOD_MS;
    let peer_slot = move |seq| encode_slot(Block { seq, node: 1, generation: 1, dead_ms });
    let _peer = FakePeer::on(disks.iter().map(NamedTempFile::path), 2, peer_slot).unwrap();

    let debug = daemon.env.path("debug");

    start_regions(&daemon, &disks);
    until("a quorum of four", || {
        let regions = Regions::read(&debug);
        regions.live == "0 1 2 3" && regions.quorum == "0 1 2 3" && regions.failed.is_empty()
    });

    // The node survives the failure of R0.
    let regions = until_some("a region has failed", || {
        let regions = Regions::read(&debug);
        if regions.failed.is_empty() { None } else { Some(regions) }
    });
    let live_nodes = read_debugfs(&debug, "livenodes");
    let elapsed_ms = read_debugfs(&debug, "R0/elapsed_time_in_ms");
    assert_eq!(regions.live, "0 1 2 3");
    assert_eq!(regions.quorum, "0 1 2 3");
    assert_eq!(regions.failed, "0");
    assert!(elapsed_ms.parse::<u32>().unwrap() >= WRITE_TIMEOUT_MS, "{elapsed_ms}");
    assert_eq!(live_nodes, "0 1", "no node is declared dead");

    // With R1, half of the regions have failed.
    assert_eq!(daemon.wait_for_exit().code(), Some(uo2cb::SELF_FENCE_STATUS));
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

    // The timeout of R0 was logged once.
    let device = disks[0].path().file_name().unwrap().to_str().unwrap();
    let message = format!("Heartbeat write timeout to device {device} ");
    let lines: Vec<_> = log.lines().filter(|line| line.contains(&message)).collect();
    assert_eq!(lines.len(), 1, "{log}");
    assert_timeout_in_range(lines[0], " after ");
}
