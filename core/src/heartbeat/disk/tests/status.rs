//! Tests of the status reported for disk regions.

use super::*;
use crate::ids::NodeSet;
use crate::status::RegionStatus;

impl Sim {
    fn region_status(&self) -> RegionStatus {
        self.harness.engine.status().regions.remove(0)
    }

    fn phase(&self) -> DiskPhase {
        self.region_status().phase.unwrap()
    }

    fn disk_status(&self) -> DiskStatus {
        self.region_status().disk.unwrap()
    }

    fn beat_count(&self) -> BeatCount {
        self.region_status().beat_count
    }

    fn now(&self) -> Instant {
        Instant::at(self.harness.mono)
    }

    fn silent_ms(&self) -> Option<u128> {
        self.disk_status().time_without_heartbeat(self.now()).map(|silent| silent.as_millis())
    }
}

fn nodes(nums: &[u64]) -> NodeSet {
    nums.iter().filter_map(|num| NodeNum::new(*num)).collect()
}

#[test]
fn status_reports_each_phase() {
    let mut sim = Sim::new();
    sim.harness.mkdir("cluster/c/heartbeat/S").unwrap();
    let phases = |sim: &Sim| {
        let regions = sim.harness.engine.status().regions;
        regions.into_iter().map(|region| region.phase.unwrap()).collect::<Vec<_>>()
    };
    let bare = DiskPhase::NoDevice { numbered: false };
    let numbered = DiskPhase::NoDevice { numbered: true };
    assert_eq!(phases(&sim), [numbered, bare]);
    assert_eq!(sim.region_status().disk, None);

    let request = sim.write_dev('R');
    assert_eq!(phases(&sim), [DiskPhase::Opening, bare]);

    sim.fault.insert('R', Fault::Slow(500));
    sim.serve();
    assert_eq!(sim.phase(), DiskPhase::Reading);

    sim.wait(500);
    assert_eq!(sim.phase(), DiskPhase::Starting);

    let (_, result) = sim.until_done(request);
    assert_eq!(result, Ok(()));
    assert_eq!(sim.phase(), DiskPhase::Steady);

    sim.fault.insert('R', Fault::Hang);
    sim.harness.submit_rmdir(REGION);
    sim.serve();
    // The region's directory is gone, but the status still has its name.
    let status = sim.harness.engine.status();
    let stopping: Vec<_> =
        status.stopping.iter().map(|of| (of.region.to_string(), of.device.as_str())).collect();
    assert_eq!(status.regions.len(), 1);
    assert_eq!(stopping, [("R".to_string(), "vda")]);
}

#[test]
fn status_reports_stopping_phase_at_shutdown() {
    let mut sim = Sim::started();
    sim.fault.insert('R', Fault::Hang);
    sim.harness.input(Input::Shutdown);
    assert_eq!(sim.phase(), DiskPhase::Stopping);
    assert_eq!(sim.region_status().disk, None);
}

#[test]
fn start_time_estimate_bounds_the_actual_time() {
    let mut sim = Sim::new();
    let request = sim.start();
    let mut bounds = Vec::new();
    let mut took = 0;
    let result = loop {
        if let Some(result) = sim.harness.done(request) {
            break result;
        }
        bounds.push((took, sim.disk_status().remaining_start_time(sim.now()).unwrap()));
        assert!(!sim.disk_status().start_must_fail());
        sim.wait(100);
        took += 100;
    };
    assert_eq!((result, bounds.len()), (Ok(()), 80));
    assert_eq!(sim.disk_status().remaining_start_time(sim.now()), None);
    for (at, (least, most)) in bounds {
        let left = Duration::from_millis(took - at);
        assert!(least <= left, "{at}: {least:?} {most:?}");
        assert!(left <= most, "{at}: {least:?} {most:?}");
        assert!(most < Duration::from_secs(18), "{at}: {least:?} {most:?}");
        assert!(least + Duration::from_millis(2100) >= left, "{at}: {least:?} of {left:?}");
    }
}

#[test]
fn status_reports_start_that_cannot_succeed() {
    let mut sim = Sim::new();
    sim.fault.insert('R', Fault::Write);
    let request = sim.start();
    let mut lost = 0;
    while sim.harness.done(request).is_none() {
        lost += u32::from(sim.disk_status().start_must_fail());
        sim.wait(1000);
    }
    assert_eq!(lost, 4, "the start is reported as lost during the last two of nine cycles");
}

#[test]
fn status_reports_overdue_heartbeat() {
    let mut sim = Sim::started();
    for _ in 0..40 {
        sim.wait(100);
        assert_eq!(sim.silent_ms(), None);
    }
    sim.peer_heartbeats('R', 1, 9, 1..4);
    sim.fault.insert('R', Fault::Hang);
    let last = sim.disk_status().last_good.unwrap();
    let mut reports = 0;
    while sim.fence_count() == 0 {
        let silent = sim.now().since(last);
        let expected = (silent > Duration::from_secs(3)).then_some(silent.as_millis());
        assert_eq!(sim.silent_ms(), expected);
        assert_eq!(sim.disk_status().write_timeout, Duration::from_secs(60));
        reports += u32::from(expected.is_some());
        sim.wait(100);
    }
    assert!(reports > 500, "{reports}");
}

#[test]
fn heartbeat_counters_track_failures_and_lateness() {
    let mut sim = Sim::started();
    let before = sim.beat_count();
    assert_eq!((before.failed, before.late), (0, Duration::ZERO));
    sim.fault.insert('R', Fault::Write);
    sim.wait(4000);
    let at = (sim.harness.wall)(sim.harness.mono);
    assert_eq!(sim.disk_status().findings.failed, Some((at, Errno::EIO)));
    sim.fault.clear();
    // The first heartbeat after the fault does not count as successful. The failed write never reached the
    // local node's slot, so the slot does not contain the expected block.
    sim.wait(4000);
    let late = Duration::from_secs(6);
    assert_eq!(sim.beat_count(), BeatCount { good: before.good + 1, failed: 2, late });
}

/// If the local node's slot contains an unexpected block, the log message is the same as the kernel's. The
/// messages distinguish a second writer from a lost write.
#[test]
fn own_slot_mismatch_is_logged_with_both_values() {
    let mut sim = Sim::started();
    let other_node: fn(Block) -> Block = |own| Block { node: 5, seq: 1, ..own };
    for (beats, (change, own, line, meaning)) in (1..).zip([
        (other_node, OwnSlotCheck::OtherNode, "Another node is heartbeating", "another node"),
        (
            |own| Block { generation: 0x11, seq: 1, ..own },
            OwnSlotCheck::Generation,
            "Heartbeat generation mismatch",
            "another daemon with the same node number",
        ),
        (
            |own| Block { seq: own.seq - 1, ..own },
            OwnSlotCheck::Seq,
            "Heartbeat sequence mismatch",
            "a write was lost",
        ),
        (|_| Block::default(), OwnSlotCheck::Generation, "Heartbeat generation mismatch", "zeroed"),
    ]) {
        let expected = sim.slot(0).block;
        let found = change(expected);
        sim.put(0, found);
        // The next cycle detects the foreign block and overwrites it.
        sim.wait(2000);

        let seq = expected.seq;
        let Block { seq: other, node, generation, .. } = found;
        let values =
            alloc::format!("expected(0:0xabcd, {seq:#x}), ondisk({node}:{generation:#x}, {other:#x})");
        assert_eq!(sim.log_lines(&alloc::format!("{line} on device (vda): {values}")).len(), 1, "{values}");
        let status = sim.disk_status().findings.own_slot.unwrap();
        assert_eq!((status.own, status.found, status.beats), (own, found, beats));
        assert!(status.likely_cause().contains(meaning), "{}", status.likely_cause());
    }

    let at = sim.disk_status().findings.own_slot.unwrap().at;
    sim.wait(10_000);
    assert_eq!(
        sim.disk_status().findings.own_slot.map(|found| found.at),
        Some(at),
        "`at` stays the time of the last mismatch"
    );
}

#[test]
fn live_unconfigured_node_is_listed_and_marked() {
    let mut sim = Sim::started();
    sim.peer_heartbeats('R', 2, 7, 100..104);
    let up = |sim: &Sim| {
        let region = sim.region_status();
        let up: Vec<_> = region.up.iter().map(|(node, _)| node.name.to_string()).collect();
        (up, region.unconfigured)
    };
    let both = || ["n0", "n2"].map(ToString::to_string).to_vec();
    assert_eq!(up(&sim), (both(), nodes(&[])));
    sim.harness.rmdir("cluster/c/node/n2").unwrap();
    assert_eq!(up(&sim), (both(), nodes(&[2])));
    sim.peer_heartbeats('R', 2, 7, 104..107);
    assert_eq!(up(&sim), (both(), nodes(&[2])));
    // Node 2 is live, so it is not listed in `unconfigured`.
    assert_eq!(sim.disk_status().findings.unconfigured, nodes(&[]));
}

#[test]
fn unconfigured_writer_is_detected_within_the_read_range() {
    let mut sim = Sim::with_nodes("n0", &[0, 5]);
    sim.add_region('R');

    // A stale block does not indicate an active writer.
    sim.put(2, block(2, 5, 7));
    sim.steady('R');
    assert_eq!(sim.disk_status().findings.unconfigured, nodes(&[]));

    sim.peer_heartbeats('R', 2, 7, 100..101);
    sim.peer_heartbeats('R', 7, 7, 100..101);
    assert_eq!(
        sim.disk_status().findings.unconfigured,
        nodes(&[2]),
        "slot 7 is outside the range that is read"
    );

    // The unconfigured node does not become live, and is dropped from the list after it stops writing.
    assert_eq!(sim.region_status().up.len(), 1);
    sim.wait(2000 * 8);
    assert_eq!(sim.disk_status().findings.unconfigured, nodes(&[]));

    // Neither a final block nor a corrupt block indicates an active writer.
    sim.put(3, block(3, 200, 0));
    sim.put(4, block(4, 200, 9));
    sim.corrupt(4);
    sim.wait(2000);
    assert_eq!(sim.disk_status().findings.unconfigured, nodes(&[]));

    // The node is dropped from the list as soon as it is configured.
    sim.peer_heartbeats('R', 2, 7, 101..102);
    assert_eq!(sim.disk_status().findings.unconfigured, nodes(&[2]));
    sim.harness.node(2);
    assert_eq!(sim.disk_status().findings.unconfigured, nodes(&[]));
}

/// As in the kernel, a node's heartbeats count towards joining only once the node is configured.
#[test]
fn samples_of_unconfigured_node_do_not_count_towards_joining() {
    let mut sim = Sim::started_with_nodes("n0", &[0, 5]);
    sim.peer_heartbeats('R', 2, 7, 100..110);
    sim.harness.node(2);
    // Node 2 has stopped writing. Its block differs from the one read at the region's start. That counts as
    // one change, but a node needs two changes to join.
    sim.wait(2000 * 6);
    assert_eq!(sim.region_status().up.len(), 1);
    sim.peer_heartbeats('R', 2, 7, 110..112);
    assert_eq!(sim.region_status().up.len(), 2);
}

#[test]
fn peers_with_another_dead_threshold_are_named() {
    let mut sim = Sim::started();
    let mut put = |node: u8, seq, dead_ms| {
        sim.put(usize::from(node), Block { seq, node, generation: 7, dead_ms });
        if node == 2 {
            sim.wait(2000);
        }
    };
    for seq in 1..6 {
        put(1, seq, 62_000);
        put(2, seq, 20_000);
    }
    let status = sim.disk_status();
    assert_eq!(status.findings.dead_ms, [(NodeNum::new(2).unwrap(), 20_000)]);
    assert_eq!(status.dead_ms, 62_000);
    sim.wait(2000 * 33);
    assert_eq!(sim.disk_status().findings.dead_ms, []);
}

/// The dead time is the dead threshold in milliseconds (62 s here).
#[test]
fn heartbeat_age_reaches_dead_time_when_node_is_declared_dead() {
    let mut sim = Sim::started();
    sim.peer_heartbeats('R', 2, 7, 100..110);
    let ages = |sim: &Sim| {
        let now = sim.harness.now().mono;
        let beats = sim.disk_status().beats;
        beats.iter().map(|(num, at)| (num.get(), now.since(*at).as_millis())).collect::<Vec<_>>()
    };
    let mut last = 0;
    let mut waited = 0;
    while let [(0, own), (2, age)] = ages(&sim)[..] {
        assert!(own <= 2000, "{own} {age} {last}");
        assert!(age >= last, "{own} {age} {last}");
        assert!(age <= last + 1000, "{own} {age} {last}");
        last = age;
        sim.wait(500);
        waited += 500;
    }
    assert!((61_000..=62_000).contains(&last), "{last}");
    assert!((60_000..=64_000).contains(&waited), "{waited}");
    assert_eq!(ages(&sim).len(), 1);
}

#[test]
fn pins_of_global_mode_are_not_holders() {
    let mut sim = Sim::global("RTU");
    for region in ['R', 'T', 'U'] {
        sim.start_of(region);
    }
    sim.wait(14_000);
    sim.harness.subscribe(Registration::of(1, "R")).unwrap();
    let regions = sim.harness.engine.status().regions;
    let counts: Vec<_> = regions.iter().map(|region| (region.holds, region.pins)).collect();
    assert_eq!(counts, [(1, 1), (0, 1), (0, 1)]);
}

#[test]
fn regions_can_be_read_in_pages() {
    let mut sim = Sim::with_nodes("n0", &[0]);
    let names: Vec<_> = (0..10).map(|num| alloc::format!("cluster/c/heartbeat/R{num}")).collect();
    names.iter().for_each(|name| sim.harness.mkdir(name).unwrap());
    let engine = &sim.harness.engine;
    let mut all = Vec::new();
    let mut after = None;
    loop {
        let part = engine.regions_after(after, 3);
        let Some(last) = part.last() else { break };
        assert!(part.len() <= 3);
        after = Some(last.id);
        all.extend(part);
    }
    assert_eq!(all, engine.status().regions);
    assert_eq!((all.len(), engine.status_without_regions().regions.len()), (10, 0));
    // The last region of a page may be removed before the next page is read.
    let fourth = all[3].id;
    sim.harness.rmdir("cluster/c/heartbeat/R3").unwrap();
    assert_eq!(sim.harness.engine.regions_after(Some(fourth), 1)[0].id, all[4].id);
}

#[test]
fn peer_that_restarts_with_the_local_threshold_is_no_longer_reported() {
    let mut sim = Sim::running();
    let mismatches =
        |sim: &Sim| sim.harness.engine.status().regions.remove(0).disk.unwrap().findings.dead_ms.len();
    for seq in 1..4 {
        sim.put(2, Block { dead_ms: 14_000, ..block(2, seq, 3) });
        sim.wait(2000);
    }
    assert_eq!(mismatches(&sim), 1);

    sim.peer_heartbeats('R', 2, 4, 4..8);

    assert_eq!(sim.debugfs("livenodes"), "0 2 \n");
    assert_eq!(mismatches(&sim), 0);
}
