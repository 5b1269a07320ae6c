//! Checks how `uo2cb status` reports the disks of real daemons.

use super::*;
use crate::common::labs::Labs;
use crate::common::{User, assert_contains_all};
use uo2cb::protocol::{self, RegionPhase, Word};

impl Daemon {
    #[track_caller]
    fn wait_for_phase(&self, region: usize, phase: RegionPhase) -> protocol::Disk {
        let mut client = self.env.client();
        until_some(phase.word(), || {
            let status = client.state().unwrap().regions.swap_remove(region);
            if status.phase.as_ref() != Some(&phase) {
                return None;
            }
            status.disk.map(|disk| *disk)
        })
    }
}

#[needs(Fuse)]
#[test]
fn shows_a_hung_disk() {
    require_fuse();
    let disk = disk();
    let mut daemon = Daemon::new(31, "--disk-fault hang=write@7..");
    assert_eq!(daemon.env.status().regions[0].phase, Some(RegionPhase::NoDevice));
    assert_contains_all(&daemon.env.ok("status"), &["not started (dev is not set)"]);

    thread::scope(|scope| {
        let start = scope.spawn(|| daemon.start_region("R", disk.path()));
        let status = daemon.wait_for_phase(0, RegionPhase::Starting);
        assert!(status.start_at_least_in_ms.unwrap() <= 8000, "{status:?}");
        assert!((8000..=18_000).contains(&status.start_at_most_in_ms.unwrap()), "{status:?}");
        start.join().unwrap();
    });

    let status = daemon.wait_for_phase(0, RegionPhase::Silent);
    // The value can be exactly 3000, because the status rounds down to whole milliseconds.
    assert!(status.silent_in_ms.unwrap() >= 3000, "{status:?}");
    assert!(status.steady, "{status:?}");
    assert_eq!(status.write_timeout_in_ms, 60_000);
    let text = daemon.env.ok("status");
    assert!(text.contains(", silent for "), "{text}");
    assert!(text.contains(" ms (write timeout 60000 ms)"), "{text}");

    // Shutdown waits for the final heartbeat write, but only for a limited time.
    let begin = Instant::now();
    crate::common::kill(daemon.pid(), libc::SIGTERM);
    daemon.wait_for_exit();
    let took = begin.elapsed().as_secs_f64();
    assert!(took >= 2.7, "{took} s");
    assert!(daemon.log().contains("timed out writing the final heartbeat"), "{}", daemon.log());
}

#[needs(Fuse)]
#[test]
fn follows_renamed_and_deleted_files() {
    require_fuse();
    let dirs = [0; 2].map(|_| tempfile::tempdir().unwrap());
    let paths = dirs.each_ref().map(|dir| fs::canonicalize(dir).unwrap().join("disk.img"));
    let daemon = Daemon::new(31, "");
    daemon.create_region("S");
    thread::scope(|scope| {
        for (region, path) in ["R", "S"].into_iter().zip(&paths) {
            File::create(path).unwrap().set_len(16 * 512).unwrap();
            let daemon = &daemon;
            scope.spawn(move || daemon.start_region(region, path));
        }
    });

    // A late heartbeat briefly puts a region in the silent phase, so wait until it is steady.
    let disk = |region: usize| daemon.wait_for_phase(region, RegionPhase::Steady);
    for (region, path) in paths.iter().enumerate() {
        let status = disk(region);
        assert_eq!(status.device, "disk.img");
        assert_eq!(status.path.as_deref(), path.to_str());
        assert!(!status.deleted, "{status:?}");
    }

    let elsewhere = paths[1].with_file_name("moved.img");
    fs::rename(&paths[1], &elsewhere).unwrap();
    fs::remove_file(&paths[0]).unwrap();

    let removed = disk(0);
    assert_eq!(removed.device, "disk.img");
    assert_eq!(removed.path.as_deref(), paths[0].to_str());
    assert!(removed.deleted, "{removed:?}");
    assert_eq!(disk(1).path.as_deref(), elsewhere.to_str());
    let text = daemon.env.ok("status");
    assert!(text.contains(&format!(" of {} (deleted)\n", paths[0].display())), "{text}");

    fs::remove_dir(daemon.at("cluster/c/heartbeat/R")).unwrap();
    assert_eq!(daemon.env.status().regions.len(), 1);
}

/// Starts two connected nodes. Their timeouts are so long that a fault takes no node down during a test.
fn start_lab_with_long_timeouts() -> Labs {
    let labs = Labs::of(User::Current);
    labs.ok("lab up --nodes 2 --fast-clock --set dead_threshold=300");
    labs.ok("lab wait connected n2 --on 1");
    labs
}

#[needs(Fuse, Namespaces)]
#[test]
fn shows_the_overdue_heartbeat_of_a_killed_peer() {
    let labs = start_lab_with_long_timeouts();

    labs.ok("lab kill 2");
    labs.ok("lab sleep 12s");

    let status = labs.ok("status --mount lab/n1");
    let line = |start| status.lines().find(|line| line.starts_with(start)).expect(&status);
    assert_contains_all(line("  node     n2"), &[", up, heartbeat overdue"]);
    assert_contains_all(line("quorum"), &["; overdue: ", "2; connected: 1"]);
    assert_contains_all(line("  hold     n2"), &["heartbeat overdue, and no working connection"]);
    assert_contains_all(line("  up       n2"), &["heartbeat overdue: last seen ", " s ago"]);
}

#[needs(Fuse, Namespaces)]
#[test]
fn shows_the_overdue_heartbeat_of_the_local_node() {
    let labs = start_lab_with_long_timeouts();

    labs.ok("lab disk-fault 1 hang");
    labs.ok("lab sleep 12s");

    let status = labs.ok("status --mount lab/n1");
    assert_contains_all(&status, &[", local, up, heartbeat overdue", ", silent for "]);
}
