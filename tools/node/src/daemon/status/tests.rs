use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};
use uo2cb_core::heartbeat::NodeName;
use uo2cb_core::heartbeat::disk::{BeatCount, Block, DiskStatus, Findings, OwnSlotCheck, OwnSlotMismatch};
use uo2cb_core::net::{Counters, PeerPhase, PeerStatus};
use uo2cb_core::{DiskPhase, Errno, Instant, ItemId, Name, NodeNum, Now, RegionStatus};

use super::{peer, warning};

fn num(num: u64) -> NodeNum {
    NodeNum::new(num).unwrap()
}

const COUNT: BeatCount = BeatCount { good: 9, failed: 2, late: Duration::from_millis(1500) };

fn disk() -> DiskStatus {
    DiskStatus {
        device: "disk.img".into(),
        pid: 7,
        block_bytes: 512,
        start_block: 1,
        blocks: 8,
        steady: true,
        beats_left: 0,
        attempts_left: 0,
        next_beat: None,
        beating: false,
        last_good: Some(Instant::at(Duration::from_secs(10))),
        write_timeout: Duration::from_secs(60),
        dead_ms: 62_000,
        findings: Findings::default(),
        beats: vec![(num(1), Instant::at(Duration::from_millis(9_500))), (num(3), Instant::default())],
    }
}

fn region(disk: Option<DiskStatus>, phase: Option<DiskPhase>) -> RegionStatus {
    let name = |text: &[u8]| Name::new(text).unwrap();
    let node = |of: u64| (NodeName { num: num(of), name: name(b"n\"\xff") }, Duration::from_millis(1_001));
    RegionStatus {
        id: ItemId(3),
        name: name(b"R\\"),
        method: "disk",
        holds: 1,
        pins: 2,
        phase,
        disk,
        beat_count: COUNT,
        up: vec![node(1), node(2)],
        unconfigured: [num(2)].into_iter().collect(),
    }
}

fn region_json(region: &RegionStatus, device_path: Option<&str>, seconds: u64) -> Value {
    let now = Instant::at(Duration::from_secs(seconds));
    json!(super::regions::region(region, device_path.map(Path::new), now))
}

#[test]
fn status_of_a_disk_heartbeat_region() {
    let steady = region_json(&region(Some(disk()), Some(DiskPhase::Steady)), Some("/a/disk.img"), 11);
    let texts = [("name", "R\\\\"), ("method", "disk"), ("phase", "steady")];
    texts.into_iter().for_each(|(key, value)| assert_eq!(steady[key], value, "{key}"));
    assert_eq!((&steady["holds"], &steady["pins"]), (&1.into(), &2.into()));
    let up = json!([
        {"name": "n\"\\xff", "num": 1, "since": "1970-01-01T00:00:01.001Z", "beat_ms_ago": 1500},
        {"name": "n\"\\xff", "num": 2, "since": "1970-01-01T00:00:01.001Z", "configured": false}]);
    assert_eq!(steady["up"], up);
    let disk = &steady["disk"];
    assert_eq!([&disk["good_beats"], &disk["failed_beats"], &disk["late_ms"]], [9, 2, 1500]);
    assert_eq!(disk["path"], "/a/disk.img");
    assert_eq!((&disk["deleted"], &disk["steady"]), (&false.into(), &true.into()));
    assert_eq!((&disk["elapsed_time_in_ms"], &disk["silent_in_ms"]), (&1000.into(), &Value::Null));
    assert_eq!((&disk["own_slot"], &disk["warnings"]), (&Value::Null, &Value::Array(Vec::new())));
}

#[test]
fn status_of_a_region_without_a_device() {
    let phase = DiskPhase::NoDevice { numbered: true };
    let actual = region_json(&region(None, Some(phase)), None, 11);
    assert_eq!((&actual["phase"], &actual["disk"]), (&"no device".into(), &Value::Null));
}

#[test]
fn a_steady_region_that_hangs_is_silent() {
    let silent = region_json(&region(Some(disk()), Some(DiskPhase::Steady)), Some("/a/x (deleted)"), 14);
    assert_eq!((&silent["phase"], &silent["disk"]["silent_in_ms"]), (&"silent".into(), &4000.into()));
    assert_eq!((&silent["disk"]["path"], &silent["disk"]["deleted"]), (&"/a/x".into(), &true.into()));
    assert_eq!(silent["disk"]["write_timeout_in_ms"], 60_000);
}

#[test]
fn findings_and_warnings() {
    let at = Duration::from_secs(60);
    let found = Block { seq: 16, node: 4, generation: 255, dead_ms: 0 };
    let findings = Findings {
        own_slot: Some(OwnSlotMismatch { at, own: OwnSlotCheck::OtherNode, found, beats: 3 }),
        failed: Some((at, Errno::EIO)),
        dead_ms: vec![(num(1), 20_000), (num(2), 64_000)],
        unconfigured: [num(5), num(6)].into_iter().collect(),
    };
    let disk = DiskStatus { findings, beats_left: 3, attempts_left: 2, steady: false, ..disk() };

    let actual = region_json(&region(Some(disk), Some(DiskPhase::Starting)), None, 11);
    let disk = &actual["disk"];
    assert_eq!(disk["own_slot"]["generation"], "0xff");
    assert_eq!(disk["last_failure"]["errno"], "EIO");
    assert_eq!(disk["strangers"], json!([5, 6]));
    assert_eq!(disk["other_dead_ms"][1], json!({"num": 2, "dead_ms": 64_000}));
    assert_eq!(disk["start_at_least_in_ms"], 4000);
    assert_eq!(disk["start_at_most_in_ms"], 2000);

    let warnings: Vec<_> =
        disk["warnings"].as_array().unwrap().iter().map(|one| one.as_str().unwrap()).collect();
    let expected = [
        "can no longer become steady (successful heartbeats needed: 3, attempts left: 2)",
        "this node's slot was overwritten by another node (last at 1970-01-01T00:01:00.000Z, \
         heartbeats affected: 3; found node 4",
        "a heartbeat failed, most recently at 1970-01-01T00:01:00.000Z (EIO)",
        "node 5 is heartbeating in this region but is not configured",
        "node 6 is heartbeating in this region but is not configured",
        "node 1 declares peers dead after 20000 ms, but this node does so after 62000 ms \
         and self-fences only after 60000 ms",
        "node 2 declares peers dead after 64000 ms, but this node does so after 62000 ms; dead_threshold",
    ];
    assert_eq!(warnings.len(), expected.len(), "{warnings:?}");
    for (warning, part) in warnings.iter().zip(expected) {
        assert!(warning.contains(part), "no {part:?} in {warning:?}");
    }
}

fn at(ms: u64) -> Instant {
    Instant::at(Duration::from_millis(ms))
}

fn status(phase: PeerPhase) -> PeerStatus {
    PeerStatus {
        num: NodeNum::new(2).unwrap(),
        phase,
        is_outbound: Some(true),
        since: Some(at(1000)),
        last_received: Some(at(7400)),
        idle_since: Some(at(7400)),
        port: Some(40_000),
        inbox: 0,
        decision_at: None,
        requests: 0,
        counters: Counters::default(),
    }
}

#[test]
fn peer_silent_for_half_the_idle_timeout_gets_a_warning() {
    let idle = Some(Duration::from_secs(5));
    let warned = |phase, silent| warning(&status(phase), idle, Some(Duration::from_millis(silent)));
    assert_eq!(warned(PeerPhase::Connected, 2500), None);
    assert_eq!(warned(PeerPhase::Connected, 2501).unwrap(), "silent for 2501 ms (idle timeout 5000 ms)");
    assert_eq!(warned(PeerPhase::Connecting, 9000), None);
    assert!(warned(PeerPhase::Lost, 0).is_some());
}

#[test]
fn status_of_a_connection() {
    let now = Now { mono: at(8000), unix: Duration::from_secs(100) };
    let actual = serde_json::to_value(peer(&status(PeerPhase::Connected), None, now)).unwrap();
    let expected = json!({"num": 2, "name": null, "phase": "connected", "made": true, "port": 40_000,
        "since": "1970-01-01T00:01:33.000Z", "heard_ms_ago": 600, "idle_timeout_ms": null,
        "decision_in_ms": null, "waiting": 0, "sent": 0, "received": 0, "warning": null});
    assert_eq!(actual, expected);
}
