//! Tests of stopping a region by rmdir, by clearing the local node, by shutdown and by reset, and of late I/O
//! completions.

use super::*;
use crate::heartbeat::Edge;
use crate::ids::OpId;

fn with_live_peer() -> Sim {
    let mut sim = Sim::running();
    sim.peer_heartbeats('R', 2, 3, 1..4);
    sim
}

#[test]
fn rmdir_sends_down_events_writes_generation_0_and_closes() {
    let mut sim = with_live_peer();
    sim.harness.subscribe(Registration::all(1)).unwrap();
    sim.harness.log.clear();
    sim.next_action = 0;
    let rmdir = sim.begin_remove('R');
    assert_eq!(sim.slot(0).block.generation, 0);
    assert!(sim.slot(0).block.seq > 0);
    assert_eq!(sim.harness.delivery_summary(), [(1, Edge::Down, 0)]);
    sim.harness.delivered(1, sim.harness.deliveries()[0].1.number);
    assert_eq!(sim.harness.answer(rmdir), None);
    assert_eq!(sim.harness.delivery_summary(), [(1, Edge::Down, 0), (1, Edge::Down, 2)]);
    sim.harness.delivered(1, sim.harness.deliveries()[1].1.number);
    assert_eq!(sim.harness.done(rmdir), Some(Ok(())));
    assert_eq!(sim.close_count(), 1);
    let at = |wanted: fn(&Action) -> bool| sim.harness.log.iter().position(wanted).unwrap();
    let write = at(Action::is_disk_write);
    assert!(write < at(|action| matches!(action, Action::Disk(_, DiskRequest::Close))));
    assert_eq!(sim.debugfs("livenodes"), "\n");
}

#[test]
fn a_failed_write_of_the_last_block_is_logged() {
    let mut sim = Sim::running();
    sim.fault.insert('R', Fault::Write);
    let rmdir = sim.begin_remove('R');
    assert_eq!((sim.harness.done(rmdir), sim.close_count()), (Some(Ok(())), 1));
    assert_eq!(sim.log_lines("failed: EIO").len(), 1);
}

#[test]
fn final_block_waits_for_the_cycle_in_progress() {
    for during_read in [true, false] {
        let mut sim = Sim::running();
        sim.fault.insert('R', Fault::Slow(500));
        sim.wait(if during_read { 2100 } else { 2600 });
        let rmdir = sim.begin_remove('R');
        let writes = sim.writes.len();
        sim.wait(if during_read { 1000 } else { 500 });
        // The cycle has finished, and only now is the final block submitted.
        assert_eq!((sim.harness.done(rmdir), sim.close_count()), (None, 0));
        assert_eq!(sim.writes.len(), writes + 1);
        sim.wait(500);
        assert_eq!((sim.harness.done(rmdir), sim.close_count()), (Some(Ok(())), 1));
        assert_eq!(sim.slot(0).block.generation, 0);
        sim.wait(10_000);
        assert_eq!(sim.slot(0).block.generation, 0);
    }
}

#[test]
fn leaving_node_stays_a_member_and_negotiates_while_its_disk_hangs() {
    let mut sim = Sim::running_with_short_timeout();
    sim.fault.insert('R', Fault::Hang);
    sim.wait(3000);
    let rmdir = sim.harness.submit_rmdir(REGION);
    // This node is the only live node, so it is the master of the timeout negotiation. It keeps extending its
    // own timeout.
    sim.wait(60_000);
    assert_eq!(
        (sim.harness.answer(rmdir), sim.fence_count(), sim.debugfs("livenodes")),
        (None, 0, "0 \n".into())
    );
    assert!((9..=10).contains(&sim.log_lines("all nodes hb write hung").len()));
    sim.recover();
    assert_eq!((sim.harness.done(rmdir), sim.close_count()), (Some(Ok(())), 1));
    assert_eq!((sim.slot(0).block.generation, sim.debugfs("livenodes")), (0, "\n".into()));
}

#[test]
fn leaving_node_is_fenced_if_only_its_disk_hangs() {
    let mut sim = Sim::running_with_short_timeout();
    sim.peer_heartbeats('R', 2, 3, 1..4);
    sim.fault.insert('R', Fault::Hang);
    sim.wait(3000);
    let rmdir = sim.harness.submit_rmdir(REGION);
    sim.wait(8_000);
    assert_eq!((sim.harness.answer(rmdir), sim.fence_count()), (None, 0));
    sim.wait(2_000);
    assert_eq!((sim.harness.answer(rmdir), sim.fence_count()), (None, 1));
}

#[test]
fn shutdown_completes_rmdir_blocked_on_hung_disk() {
    let mut sim = Sim::running();
    sim.fault.insert('R', Fault::Hang);
    sim.wait(3000);
    let rmdir = sim.harness.submit_rmdir(REGION);
    sim.harness.input(Input::Shutdown);
    // The rmdir completes immediately, although the final block is not yet written.
    assert_eq!((sim.harness.done(rmdir), sim.close_count()), (Some(Ok(())), 0));
    sim.recover();
    assert_eq!((sim.close_count(), sim.slot(0).block.generation), (1, 0));
}

#[test]
fn stopping_region_is_closed_after_method_change() {
    let mut sim = Sim::running();
    sim.fault.insert('R', Fault::Slow(500));
    let rmdir = sim.begin_remove('R');
    assert_eq!((sim.harness.answer(rmdir), sim.close_count()), (None, 0));
    // The region is no longer in the tree, so the cluster can be removed and another method chosen.
    (0..4).for_each(|num| sim.harness.rmdir(&alloc::format!("cluster/c/node/n{num}")).unwrap());
    sim.harness.rmdir("cluster/c").unwrap();
    sim.harness.write("cluster/heartbeat_mode", "user").unwrap();
    sim.wait(1000);
    assert_eq!((sim.harness.done(rmdir), sim.close_count()), (Some(Ok(())), 1));
    assert_eq!(sim.slot(0).block.generation, 0);
}

#[test]
fn region_stops_even_if_final_write_fails() {
    let mut sim = Sim::running();
    sim.fault.insert('R', Fault::Write);
    sim.remove('R');
    assert_eq!(sim.close_count(), 1);
}

#[test]
fn canceled_rmdir_returns_while_final_write_hangs() {
    let mut sim = Sim::running();
    sim.fault.insert('R', Fault::Hang);
    let rmdir = sim.begin_remove('R');
    assert_eq!(sim.harness.answer(rmdir), None);
    sim.harness.input(Input::Cancel(rmdir));
    assert_eq!(sim.harness.done(rmdir), Some(Ok(())));
}

#[test]
fn without_a_local_node_a_running_region_stops_cleanly() {
    let mut sim = with_live_peer();
    let before = sim.harness.dir(REGION);
    sim.harness.write("cluster/c/node/n0/local", "0").unwrap();
    sim.serve();
    assert_eq!((sim.slot(0).block.generation, sim.close_count()), (0, 1));
    assert_eq!(sim.debugfs("livenodes"), "\n");
    for file in ["dev", "pid"] {
        assert_eq!(sim.harness.read(&alloc::format!("{REGION}/{file}")), "");
    }
    assert_eq!(sim.harness.dir(REGION), before);
    let refused = sim.write_dev('R');
    assert_eq!(sim.harness.done(refused), Some(Err(Refusal::NoLocalNode)));
    // With a local node, the region can be started again.
    sim.harness.local("n0");
    sim.wait(2000);
    assert_eq!(sim.steady('R'), 6000);
}

#[test]
fn rmdir_waits_for_final_write_already_in_flight() {
    let mut sim = Sim::running();
    sim.fault.insert('R', Fault::Slow(500));
    sim.harness.write("cluster/c/node/n0/local", "0").unwrap();
    sim.serve();
    let rmdir = sim.harness.submit_rmdir(REGION);
    assert_eq!(sim.harness.answer(rmdir), None);
    sim.wait(500);
    assert_eq!(sim.harness.done(rmdir), Some(Ok(())));
}

#[test]
fn clearing_local_node_aborts_start() {
    for wait in [0, 150, 3000] {
        let mut sim = Sim::new();
        sim.fault.insert('R', Fault::Slow(100));
        let request = sim.start();
        sim.wait(wait);
        sim.harness.write("cluster/c/node/n0/local", "0").unwrap();
        assert_eq!(sim.harness.done(request), Some(Err(Refusal::StartStopped)));
        assert_eq!(sim.close_count(), 1);
    }
}

#[test]
fn shutdown_waits_for_final_blocks() {
    for (wait, last) in [(0, false), (150, false), (250, false), (4000, false), (30_000, true)] {
        let mut sim = Sim::new();
        sim.fault.insert('R', Fault::Slow(100));
        let request = sim.start();
        sim.wait(wait);
        sim.harness.input(Input::Shutdown);
        sim.serve();
        assert!(sim.harness.done(request).is_some());
        assert_eq!(sim.harness.logged(&Action::Stopped), usize::from(!last), "{wait}");
        sim.wait(200);
        assert_eq!(sim.harness.logged(&Action::Stopped), 1, "{wait}");
        assert_eq!(sim.close_count(), 1);
        assert_eq!(sim.slot(0).block.generation == 0, last || wait < 300);
        let writes = sim.writes.len();
        sim.wait(10_000);
        assert_eq!(sim.writes.len(), writes);
        assert_eq!(sim.harness.log.last(), Some(&Action::Stopped));
    }
}

#[test]
fn device_opened_after_shutdown_is_closed() {
    let mut sim = Sim::new();
    let request = sim.write_dev('R');
    let disk = sim.opening();
    sim.harness.input(Input::Shutdown);
    assert_eq!(sim.harness.done(request), Some(Err(Refusal::StartStopped)));
    sim.opened(disk);
    assert_eq!(sim.close_count(), 1);
}

#[test]
fn stale_completions_are_ignored() {
    let mut sim = Sim::running();
    sim.fault.insert('R', Fault::Slow(500));
    sim.wait(2100);
    let disk = sim.harness.dir(REGION);
    let in_flight = sim.in_flight[0].1.clone();
    let Action::Disk(_, DiskRequest::Slots(op, _)) = in_flight else { panic!() };

    let log = sim.harness.log.len();
    for other in [OpId(0), OpId(op.0 - 1), OpId(op.0 + 1), OpId(u64::MAX)] {
        for disk in [disk, ItemId(u64::MAX)] {
            sim.harness.input(Input::Disk(disk, DiskResult::Done(other, Ok(&[]))));
            sim.harness.input(Input::Disk(disk, DiskResult::Done(other, Err(Errno::EIO))));
        }
    }
    assert_eq!(sim.harness.log.len(), log);

    sim.complete_io(&in_flight);
    let log = sim.harness.log.len();
    sim.complete_io(&in_flight);
    assert_eq!(sim.harness.log.len(), log);

    let rmdir = sim.harness.submit_rmdir(REGION);
    sim.in_flight.clear();
    sim.fault.clear();
    sim.serve();
    // The rmdir had to wait for the write of the current cycle. That write has now completed.
    assert_eq!(sim.harness.done(rmdir), Some(Ok(())));

    let log = sim.harness.log.len();
    sim.complete_io(&in_flight);
    assert_eq!(sim.harness.log.len(), log);
}

#[test]
fn only_the_completion_of_the_final_write_ends_a_stopping_region() {
    let mut sim = Sim::running();
    sim.fault.insert('R', Fault::Hang);
    let rmdir = sim.begin_remove('R');
    let Action::Disk(disk, DiskRequest::Slots(final_write, _)) = sim.in_flight[0].1 else { panic!() };

    let earlier_write = OpId(final_write.0 - 1);
    sim.harness.input(Input::Disk(disk, DiskResult::Done(earlier_write, Ok(&[]))));
    assert_eq!(sim.harness.done(rmdir), None);
    assert_eq!(sim.close_count(), 0);

    sim.recover();
    assert_eq!(sim.harness.done(rmdir), Some(Ok(())));
    assert_eq!(sim.close_count(), 1);
}

#[test]
fn final_block_has_a_new_sequence_number() {
    let mut sim = Sim::running();
    let last_heartbeat = sim.slot(0).block;

    sim.remove('R');

    assert!(sim.slot(0).block.seq > last_heartbeat.seq);
}

#[test]
fn shutdown_during_a_read_ends_only_after_the_final_write() {
    let mut sim = Sim::running();
    sim.fault.insert('R', Fault::Slow(500));
    sim.wait(2000);

    sim.harness.input(Input::Shutdown);

    sim.wait(999);
    assert_eq!(sim.harness.logged(&Action::Stopped), 0);
    sim.wait(1);
    assert_eq!(sim.harness.logged(&Action::Stopped), 1);
}

#[test]
fn shutdown_delivers_no_down_events() {
    let mut sim = with_live_peer();
    sim.harness.subscribe(Registration::all(1)).unwrap();

    sim.harness.input(Input::Shutdown);

    assert_eq!(sim.harness.delivery_summary(), []);
}

/// Returns a simulation in which an rmdir waits for a hung read. The next heartbeat is overdue.
fn with_waiting_rmdir() -> (Sim, RequestId) {
    let mut sim = Sim::running();
    sim.fault.insert('R', Fault::Hang);
    sim.wait(5000);
    sim.reads.clear();

    let rmdir = sim.begin_remove('R');
    (sim, rmdir)
}

#[test]
fn waiting_rmdir_precedes_an_overdue_heartbeat() {
    let (mut sim, rmdir) = with_waiting_rmdir();

    sim.recover();

    assert_eq!(sim.harness.done(rmdir), Some(Ok(())));
    assert_eq!(sim.reads.len(), 1);
}

#[test]
fn canceled_rmdir_fails_and_does_not_delay_an_overdue_heartbeat() {
    let (mut sim, rmdir) = with_waiting_rmdir();

    sim.harness.input(Input::Cancel(rmdir));
    sim.recover();

    assert_eq!(sim.harness.done(rmdir), Some(Err(Refusal::Interrupted)));
    assert_eq!(sim.harness.engine.pending_requests(), 0);
    assert_eq!(sim.reads.len(), 2);
}

#[test]
fn region_cannot_be_held_while_its_rmdir_waits() {
    let (mut sim, _) = with_waiting_rmdir();

    assert_eq!(sim.harness.subscribe(Registration::of(1, "R")), Err(Refusal::BeingRemoved));
}

#[test]
fn reset_fails_a_start_and_writes_its_final_block() {
    let mut sim = Sim::new();
    let start = sim.start();
    sim.wait(3000);

    sim.harness.reset();
    sim.serve();

    assert_eq!(sim.harness.done(start), Some(Err(Refusal::StartStopped)));
    assert_eq!(sim.slot(0).block.generation, 0);
}

#[test]
fn reset_closes_a_device_whose_final_write_is_in_flight() {
    let mut sim = Sim::running();

    sim.harness.reset();

    assert_eq!(sim.close_count(), 1);
}

#[test]
fn reset_fails_an_rmdir_that_was_never_resumed() {
    let mut sim = Sim::running();
    sim.fault.insert('R', Fault::Hang);
    sim.wait(2000);
    let rmdir = sim.begin_remove('R');

    sim.harness.finish_reset();

    assert_eq!(sim.harness.done(rmdir), Some(Err(Refusal::ShuttingDown)));
}
