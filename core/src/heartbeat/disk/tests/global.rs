//! Tests of global heartbeat mode: region bitmaps, quorum regions and pins.

use super::*;

fn sets(sim: &mut Sim) -> [String; 4] {
    ["live_regions", "quorum_regions", "failed_regions", "livenodes"].map(|file| sim.debugfs(file))
}

#[test]
fn region_sets_track_each_phase() {
    let mut sim = Sim::global("AB");
    assert_eq!(sets(&mut sim), ["\n", "\n", "\n", "\n"]);
    assert_eq!((sim.debugfs("A/num"), sim.debugfs("B/num")), ("0\n".into(), "1\n".into()));
    assert_eq!(sim.steady('A'), 8000);
    assert_eq!(sets(&mut sim), ["0 \n", "\n", "\n", "0 \n"]);
    assert_eq!(sim.log_lines("Heartbeat started on region A (vda)").len(), 1);
    assert!(sim.log_lines("quorum device").is_empty());
    sim.wait(2000);
    assert_eq!(sets(&mut sim), ["0 \n", "0 \n", "\n", "0 \n"]);
    assert_eq!(sim.log_lines("Region A (vda) is now a quorum device").len(), 1);
    assert_eq!(sim.steady('B'), 6000);
    assert_eq!(sets(&mut sim), ["0 1 \n", "0 \n", "\n", "0 \n"]);
    sim.wait(2000);
    assert_eq!(sets(&mut sim), ["0 1 \n", "0 1 \n", "\n", "0 \n"]);
    sim.remove('A');
    assert_eq!(sets(&mut sim), ["1 \n", "1 \n", "\n", "0 \n"]);
    assert_eq!(sim.log_lines("Heartbeat stopped on region A (vda)").len(), 1);
}

#[test]
fn a_region_that_never_started_stops_without_a_device() {
    let mut sim = Sim::global("AB");
    sim.harness.rmdir("cluster/c/heartbeat/B").unwrap();
    assert_eq!(sim.log_lines("Heartbeat stopped on region B ((null))").len(), 1);
}

#[test]
fn local_mode_keeps_no_sets_and_logs_nothing() {
    let mut sim = Sim::started();
    sim.wait(4000);
    assert_eq!(sets(&mut sim), ["\n", "\n", "\n", "0 \n"]);
    sim.remove('R');
    assert!(sim.log_lines("Heartbeat").is_empty());
}

#[test]
fn region_missing_a_live_node_is_not_a_quorum_device() {
    let mut sim = Sim::quorum("A");
    sim.peer_heartbeats('A', 2, 3, 1..4);
    sim.add_region('B');
    sim.steady('B');
    sim.peer_heartbeats('A', 2, 3, 4..10);
    assert_eq!(sim.debugfs("quorum_regions"), "0 \n");
    for seq in 10..14 {
        sim.put_in('B', 2, block(2, seq, 3));
        sim.peer_heartbeats('A', 2, 3, seq..seq + 1);
    }
    assert_eq!(sim.debugfs("quorum_regions"), "0 1 \n");
}

#[test]
fn clearing_local_node_empties_region_sets() {
    let mut sim = Sim::quorum("AB");
    sim.harness.write("cluster/c/node/n0/local", "0").unwrap();
    sim.serve();
    assert_eq!(sets(&mut sim), ["\n", "\n", "\n", "\n"]);
    assert_eq!(sim.close_count(), 2);
}

#[test]
fn a_consumer_pins_every_region_up_to_three_quorum_regions() {
    let mut sim = Sim::quorum("ABE");
    assert_eq!(sim.pinned("ABE"), "000");
    sim.harness.subscribe(Registration::of(1, "B")).unwrap();
    sim.harness.subscribe(Registration::of(2, "B")).unwrap();
    assert_eq!(sim.pinned("ABE"), "111");
    assert_eq!(sim.harness.rmdir("cluster/c/heartbeat/A"), Err(Refusal::Pinned));
    // A fourth quorum region exceeds `PIN_CUT_OFF`, so all regions are unpinned.
    sim.add_region('H');
    sim.steady('H');
    sim.wait(4000);
    assert_eq!(sim.pinned("ABEH"), "0000");
    sim.remove('A');
    assert_eq!(sim.pinned("BEH"), "111");
    assert_eq!(sim.harness.rmdir("cluster/c/heartbeat/E"), Err(Refusal::Pinned));
    sim.harness.unsubscribe(1);
    assert_eq!(sim.pinned("BEH"), "111");
    sim.harness.unsubscribe(2);
    assert_eq!(sim.pinned("BEH"), "000");
    sim.remove('E');
}

/// Unsubscribing unpins the other regions even if the held region is gone, as in the kernel
/// (`o2hb_unregister_callback`).
#[test]
fn unsubscribe_unpins_after_region_was_removed() {
    let mut sim = Sim::quorum("ABEH");
    sim.harness.subscribe(Registration::of(1, "A")).unwrap();
    sim.remove('A');
    assert_eq!(sim.pinned("BEH"), "111");
    sim.harness.unsubscribe(1);
    assert_eq!(sim.pinned("BEH"), "000");
}

#[test]
fn pin_applies_after_pending_rmdir_is_canceled() {
    let mut sim = Sim::quorum("A");
    sim.add_region('B');
    let start = sim.start_of('B');
    let rmdir = sim.harness.submit_rmdir("cluster/c/heartbeat/B");
    sim.harness.subscribe(Registration::of(1, "A")).unwrap();
    sim.harness.input(Input::Cancel(rmdir));
    assert_eq!(sim.until_done(start).1, Ok(()));
    assert_eq!(sim.pinned("AB"), "11");
    assert_eq!(sim.harness.rmdir("cluster/c/heartbeat/B"), Err(Refusal::Pinned));
}

/// Regions E and H are created after the first consumer has subscribed. As in the kernel, a second consumer
/// does not pin them (`o2hb_region_inc_user`). Such regions are pinned only when a quorum region is removed
/// (`o2hb_heartbeat_group_drop_item`).
#[test]
fn later_regions_are_pinned_only_when_a_quorum_region_is_removed() {
    let mut sim = Sim::quorum("AB");
    sim.harness.subscribe(Registration::of(1, "A")).unwrap();
    sim.add_region('E');
    sim.add_region('H');
    sim.harness.subscribe(Registration::of(2, "A")).unwrap();
    assert_eq!(sim.pinned("ABEH"), "1100");
    sim.harness.rmdir("cluster/c/heartbeat/E").unwrap();
    assert_eq!(sim.pinned("ABH"), "110");
}

#[test]
fn only_the_deciding_failure_warns_of_a_fence() {
    for (regions, announced) in [("A", 1), ("ABE", 0)] {
        let mut sim = Sim::quorum(regions);
        sim.fault.insert('A', Fault::Write);
        sim.wait(40_000);
        assert_eq!(sim.log_lines("No successful heartbeat on region A").len(), 1, "{regions}");
        assert_eq!(sim.log_lines("this node will self-fence at the timeout").len(), announced, "{regions}");
    }
}

/// Consumers identify a node by the name in its up event.
#[test]
fn down_event_uses_name_from_up_event() {
    let mut sim = Sim::quorum("AB");
    sim.harness.subscribe(Registration::all(1)).unwrap();
    sim.peer_heartbeats('A', 2, 3, 1..4);
    let (consumer, event) = sim.harness.deliveries().remove(0);
    sim.harness.delivered(consumer, event.number);
    sim.harness.rmdir("cluster/c/node/n2").unwrap();
    for seq in 4..8 {
        sim.put_in('B', 2, block(2, seq, 3));
        sim.peer_heartbeats('A', 2, 3, seq..seq + 1);
    }
    sim.wait(70_000);
    let names = sim.harness.deliveries().into_iter().map(|(_, event)| event.node.name.to_string());
    assert_eq!(names.collect::<Vec<_>>(), ["n2", "n2"]);
}

#[test]
fn region_becomes_a_quorum_region_once() {
    let mut sim = Sim::quorum("A");

    sim.wait(10_000);

    assert_eq!(sim.log_lines("is now a quorum device").len(), 1);
}

#[test]
fn removed_region_no_longer_counts_towards_a_fence() {
    let mut sim = Sim::quorum("ABEH");
    sim.fault.insert('A', Fault::Write);
    sim.wait(62_000);
    assert_eq!(sim.debugfs("failed_regions"), "0 \n");

    sim.remove('A');
    sim.fault.insert('B', Fault::Write);
    sim.wait(62_000);

    assert_eq!(sim.fence_count(), 0);
    assert_eq!(sim.debugfs("failed_regions"), "1 \n");
}
