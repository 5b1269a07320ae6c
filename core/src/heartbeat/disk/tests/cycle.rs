//! Tests of the heartbeat cycle: the local node's slot, the slots of peers, and timing.

use super::*;
use crate::heartbeat::{Cause, Edge};

/// A zeroed slot contains node number 0, but must not be reported as written by node 0.
#[test]
fn zeroed_own_slot_is_not_blamed_on_another_node() {
    let mut sim = Sim::started_with_nodes("n3", &[0, 3]);
    sim.wait(2000);
    sim.put(3, Block::default());
    sim.wait(2000);
    assert_eq!(sim.log_lines("generation mismatch").len(), 1);
    assert!(sim.log_lines("generation mismatch")[0].contains("expected(3:"));
    assert!(sim.log_lines("Another node").is_empty());
}

#[test]
fn a_wrong_checksum_in_the_own_slot_is_ignored() {
    let mut sim = Sim::running();
    let notes = sim.harness.log_records().len();
    sim.corrupt(0);
    sim.wait(2000);
    assert_eq!(sim.harness.log_records().len(), notes);
    assert!(sim.slot(0).good);
    assert_eq!(sim.debugfs("R/elapsed_time_in_ms"), "0\n");
}

#[test]
fn bad_checksum_is_a_logged_miss_only_for_live_nodes() {
    let mut sim = Sim::running();
    sim.corrupt(3);
    sim.peer_heartbeats('R', 2, 3, 100..104);
    for _ in 0..30 {
        sim.corrupt(2);
        sim.wait(2000);
        sim.corrupt(2);
    }
    // Node 2 is still live, because 30 corrupt samples are one fewer than the dead threshold.
    assert_eq!(sim.debugfs("livenodes"), "0 2 \n");
    assert_eq!(sim.log_lines("Node 2 has written a bad crc to vda: seq = 0x67, node = 2").len(), 30);
    assert!(sim.log_lines("Node 3").is_empty());
    sim.wait(2000);
    assert_eq!(sim.debugfs("livenodes"), "0 \n");
}

#[test]
fn dead_threshold_mismatch_is_logged_once_per_join() {
    let mut sim = Sim::running();
    for generation in [3, 4] {
        for seq in 1..6 {
            let seq = generation * 10 + seq;
            sim.put(2, Block { dead_ms: 14_000, ..block(2, seq, generation) });
            sim.wait(2000);
        }
    }
    let lines = sim.log_lines("Node 2 on device vda has a dead count of 14000 ms, but our count is 62000 ms");
    assert_eq!(lines.len(), 2);
    assert!(lines[0].contains("'O2CB_HEARTBEAT_THRESHOLD'"));
    // A block without a dead threshold (0) is not reported.
    for seq in [90, 91] {
        sim.put(2, Block { dead_ms: 0, ..block(2, seq, 9) });
        sim.wait(2000);
    }
    assert_eq!(sim.log_lines("dead count").len(), 2);
}

#[test]
fn down_event_reports_its_cause() {
    for cause in [Cause::Restarted, Cause::Stopped, Cause::Silent] {
        let mut sim = Sim::running_with_short_timeout();
        assert_eq!(sim.slot(0).block.dead_ms, 14_000);
        sim.harness.write_in(View::Sysfs, "fs/o2cb/logmask/HEARTBEAT", "allow").unwrap();
        sim.peer_heartbeats('R', 2, 3, 1..4);

        match cause {
            Cause::Restarted => sim.peer_heartbeats('R', 2, 4, 4..5),
            Cause::Stopped => sim.peer_heartbeats('R', 2, 0, 4..5),
            _ => {
                sim.wait(6 * 2000);
                assert_eq!(sim.debugfs("livenodes"), "0 2 \n");
                sim.wait(2000);
            }
        }

        assert_eq!(sim.debugfs("livenodes"), "0 \n");
        let events = sim.harness.log_records().into_iter().filter_map(|note| match note {
            Note::Event(event) if event.node.num.get() == 2 => Some((event.edge, event.cause)),
            _ => None,
        });
        assert_eq!(events.collect::<Vec<_>>(), [(Edge::Up, Cause::Beats), (Edge::Down, cause)]);

        // The node is now down. If it went down because it restarted, its next heartbeat brings it back up.
        sim.wait(2000);
        assert_eq!(sim.debugfs("livenodes"), "0 \n");
        if cause == Cause::Restarted {
            sim.peer_heartbeats('R', 2, 4, 5..6);
            assert_eq!(sim.debugfs("livenodes"), "0 2 \n");
        }
    }
}

#[test]
fn node_number_in_peer_slot_is_ignored() {
    let mut sim = Sim::running();
    for seq in 1..4 {
        sim.put(2, block(99, seq, 3));
        sim.wait(2000);
    }
    assert_eq!(sim.debugfs("livenodes"), "0 2 \n");
}

#[test]
fn unconfigured_node_is_ignored_unless_still_live() {
    let mut sim = Sim::started_with_nodes("n0", &[0, 2, 3]);
    sim.peer_heartbeats('R', 1, 3, 1..5);
    assert_eq!(sim.debugfs("livenodes"), "0 \n");
    sim.peer_heartbeats('R', 2, 3, 1..4);
    assert_eq!(sim.debugfs("livenodes"), "0 2 \n");
    sim.harness.rmdir("cluster/c/node/n2").unwrap();
    sim.harness.rmdir("cluster/c/node/n3").unwrap();
    sim.peer_heartbeats('R', 2, 3, 4..6);
    assert_eq!(sim.debugfs("livenodes"), "0 2 \n");
    assert_eq!(sim.reads.last(), Some(&('R', 0, 3)));
    sim.peer_heartbeats('R', 2, 0, 6..7);
    assert_eq!(sim.debugfs("livenodes"), "0 \n");
    sim.peer_heartbeats('R', 2, 4, 7..12);
    assert_eq!(sim.debugfs("livenodes"), "0 \n");
    assert_eq!(sim.reads.last(), Some(&('R', 0, 1)));
}

#[test]
fn only_slots_from_the_lowest_to_the_highest_node_are_read() {
    let sim = Sim::started_with_nodes("n3", &[3, 5]);
    assert_eq!(sim.reads[0], ('R', 0, 8));
    assert!(sim.reads[1..].iter().all(|read| *read == ('R', 3, 3)));
    assert!(sim.writes.iter().all(|write| *write == ('R', 3)));
}

#[test]
fn slots_beyond_the_region_are_never_touched() {
    let sim = Sim::started_with_nodes("n0", &[0, 7, 8, 200]);
    assert!(sim.reads.iter().all(|read| *read == ('R', 0, 8)));
    assert!(sim.writes.iter().all(|write| *write == ('R', 0)));
    assert_eq!(sim.log_lines("Nodes numbered 8 or higher have no slot in region R (vda)").len(), 1);
}

#[test]
fn heartbeats_are_a_full_period_apart_despite_late_timers() {
    let mut sim = Sim::running();
    let mut last = sim.harness.mono;
    let writes = sim.writes.len();
    for beat in 0..10_000u64 {
        // Advance to the next heartbeat, past any earlier wake-ups for the write timeout. Then fire the
        // heartbeat timer up to a second late, by a varying amount.
        let mut due = sim.harness.engine.poll_timeout().unwrap().since_start();
        while due < last + Duration::from_secs(2) {
            sim.harness.wait((due - sim.harness.mono).as_millis() as u64);
            due = sim.harness.engine.poll_timeout().unwrap().since_start();
        }
        assert_eq!(due, last + Duration::from_secs(2));
        let late = Duration::from_millis(beat * 37 % 1000);
        sim.harness.wait((due + late - sim.harness.mono).as_millis() as u64);
        last = sim.harness.mono;
        sim.serve();
        sim.harness.log.clear();
        sim.next_action = 0;
    }
    assert_eq!(sim.writes.len() - writes, 10_000);
}

#[test]
fn no_cycle_starts_while_the_previous_one_hangs() {
    let mut sim = Sim::running();

    sim.fault.insert('R', Fault::Hang);
    sim.wait(10_000);

    assert_eq!(sim.in_flight.len(), 1);
}

#[test]
fn overdue_heartbeat_starts_as_soon_as_the_late_cycle_ends() {
    let mut sim = Sim::running();
    sim.fault.insert('R', Fault::Hang);
    sim.wait(7000);
    let writes = sim.writes.len();

    sim.recover();

    assert_eq!(sim.writes.len() - writes, 2, "the late cycle, and one cycle for all missed ticks");
}
