//! Tests of the write timeout, which expires (`dead_threshold` - 1) x 2 s after the last successful
//! heartbeat.
//!
//! The simulator also checks the timeout and its negotiation against a separate specification, at arbitrary
//! disk speeds. See `tests/simulator/src/negotiation_model.rs` and `fencing_invariants.rs`.

use super::*;

/// Returns a simulation in which node 1 is live too. Without a live peer, this node would grant itself
/// timeout extensions forever.
fn with_live_peer() -> Sim {
    let mut sim = Sim::running_with_short_timeout();
    sim.peer_heartbeats('R', 1, 9, 1..4);
    assert_eq!(sim.debugfs("livenodes"), "0 1 \n");
    sim
}

#[test]
fn errors_and_hangs_fence_after_the_timeout() {
    for fault in [Fault::Read, Fault::Write, Fault::Hang] {
        let mut sim = with_live_peer();
        sim.harness.write("cluster/c/fence_method", "panic\n").unwrap();
        sim.fault.insert('R', fault);
        sim.wait(11_999);
        assert_eq!(sim.fence_count(), 0, "{fault:?}");
        assert!(sim.log_lines("Heartbeat write timeout").is_empty());
        sim.wait(1);
        let fences = sim.harness.log.iter().filter_map(|action| match action {
            Action::Fence { method, reason } => Some((*method, reason.to_string())),
            _ => None,
        });
        let reason = "heartbeat write timeout on region R (vda) after 12000 milliseconds".to_string();
        assert_eq!(fences.collect::<Vec<_>>(), [(crate::FenceMethod::Panic, reason)], "{fault:?}");
        assert_eq!(sim.log_lines("Heartbeat write timeout to device vda after 12000 milliseconds").len(), 1);
        let errors = if fault == Fault::Hang { 0 } else { 5 };
        assert_eq!(sim.log_lines("Heartbeat on region R (vda) failed: EIO").len(), errors, "{fault:?}");
        let writes = sim.writes.len();
        sim.fault.clear();
        sim.wait(100_000);
        assert_eq!((sim.writes.len(), sim.fence_count()), (writes, 1));
    }
}

#[test]
fn beats_that_find_the_own_slot_changed_do_not_count() {
    let mut sim = with_live_peer();
    while sim.fence_count() == 0 {
        sim.put(0, OLD_BLOCK);
        sim.wait(1000);
    }
    assert_eq!(sim.log_lines("to device vda after 12000 milliseconds").len(), 1);
    assert_eq!(sim.log_lines("generation mismatch").len(), 5);
}

/// A node without live peers keeps extending its own timeout, as in the kernel. An extension requires that
/// the writes of all live nodes hang, and this node is the only live node.
#[test]
fn lone_node_is_not_fenced_for_a_hang_or_an_overwritten_slot() {
    for hang in [true, false] {
        let mut sim = Sim::running_with_short_timeout();
        if hang {
            sim.fault.insert('R', Fault::Hang);
        }
        for _ in 0..60 {
            if !hang {
                sim.put(0, OLD_BLOCK);
            }
            sim.wait(1000);
        }
        assert_eq!(sim.fence_count(), 0);
        assert_eq!(sim.log_lines("node 0 hb write hung for 6s on region R (vda).").len(), 10);
        assert_eq!(sim.log_lines("all nodes hb write hung, maybe region R (vda) is down.").len(), 10);
    }
}

#[test]
fn write_timeout_applies_only_once_steady() {
    let mut sim = Sim::with_threshold(7);
    sim.fault.insert('R', Fault::Hang);
    let request = sim.start();
    sim.wait(200_000);
    assert_eq!((sim.fence_count(), sim.harness.done(request)), (0, None));

    let mut sim = Sim::with_threshold(7);
    sim.steady('R');
    sim.fault.insert('R', Fault::Write);
    sim.wait(12_000);
    assert_eq!(sim.fence_count(), 1);
}

#[test]
fn node_resumed_after_timeout_fences_before_any_input() {
    for first in 0..4 {
        let mut sim = Sim::running_with_short_timeout();
        sim.fault.insert('R', Fault::Slow(1000));
        sim.wait(2000);
        sim.serve();
        let (_, late) = sim.in_flight.pop().unwrap();
        sim.harness.mono += Duration::from_secs(12);
        sim.harness.log.clear();
        sim.next_action = 0;

        match first {
            0 => sim.harness.wait(0),
            1 => sim.complete_io(&late),
            2 => drop(sim.harness.submit_rmdir(REGION)),
            _ => sim.harness.input(Input::Shutdown),
        }

        let written = sim.harness.log.iter().any(Action::is_disk_write);
        // Only the log records that explain the fence may precede the fence action.
        let is_log_record = |action: &&Action| matches!(action, Action::Note(_) | Action::Watched(..));
        let records = sim.harness.log.iter().take_while(is_log_record).collect::<Vec<_>>();
        let fenced = matches!(sim.harness.log.get(records.len()), Some(Action::Fence { .. }));
        let watched = records.iter().any(|action| matches!(action, Action::Watched(crate::Topic::Fence, _)));
        let log = &sim.harness.log;
        assert!(!written, "input {first} caused a disk write: {log:?}");
        assert!(fenced, "input {first} did not cause a fence first: {log:?}");
        assert!(watched, "input {first} did not report the fence to watchers: {log:?}");
    }
}

#[test]
fn fence_suppresses_final_block_of_stopping_region() {
    let mut sim = Sim::running_with_short_timeout();
    sim.add_region('S');
    sim.steady('S');
    sim.fault = BTreeMap::from([('R', Fault::Hang), ('S', Fault::Write)]);
    sim.wait(2000);
    // R must wait for its hung cycle before it can write its final block. Meanwhile the write timeout of S
    // fences the node.
    let rmdir = sim.harness.submit_rmdir(REGION);
    sim.wait(12_000);
    assert_eq!((sim.fence_count(), sim.harness.answer(rmdir)), (1, None));
    let writes = sim.writes.len();
    sim.recover();
    sim.wait(10_000);
    assert_eq!(sim.writes.len(), writes);
}

/// A slow write that finally completes must not shorten a deadline that the negotiation has extended.
#[test]
fn negotiated_deadline_survives_a_slow_write() {
    let mut sim = Sim::running_with_short_timeout();
    sim.fault.insert('R', Fault::Slow(1));
    sim.wait(2000);
    sim.fault.insert('R', Fault::Slow(11_800));
    sim.wait(11_800);
    assert!(!sim.log_lines("all nodes hb write hung").is_empty());
    sim.fault.insert('R', Fault::Read);
    sim.wait(1000);
    assert_eq!(sim.fence_count(), 0);
}

/// The only live node is the master of the negotiation, so it extends its own timeout.
#[test]
fn earlier_io_error_does_not_prevent_the_negotiation() {
    let mut sim = Sim::running_with_short_timeout();
    sim.fault.insert('R', Fault::Read);
    sim.wait(2000);
    sim.recover();
    sim.wait(2000);

    sim.fault.insert('R', Fault::Hang);
    sim.wait(30_000);

    assert_eq!(sim.fence_count(), 0);
}
