//! Tests of starting a region, from the write to its configfs attribute `dev` until the region is steady or
//! the start fails. `start_duration.rs` tests the timing.

use super::*;
use crate::heartbeat::Edge;

#[test]
fn running_region_shows_device_pid_and_live_nodes() {
    let mut sim = Sim::new();
    sim.harness.subscribe(Registration::all(1)).unwrap();
    sim.steady('R');
    assert_eq!(sim.harness.read(&alloc::format!("{REGION}/dev")), "vda\n");
    assert_eq!(sim.harness.read(&alloc::format!("{REGION}/pid")), "77\n");
    assert_eq!(sim.debugfs("livenodes"), "0 \n");
    assert_eq!(sim.harness.delivery_summary(), [(1, Edge::Up, 0)]);
    assert_eq!(sim.harness.write(&alloc::format!("{REGION}/blocks"), "9"), Err(Refusal::RegionStarted));
    assert_eq!(sim.harness.write(&alloc::format!("{REGION}/dev"), "3"), Err(Refusal::RegionStarted));
    assert_eq!(sim.harness.rmdir("cluster/c/node/n0"), Err(Refusal::Pinned));
    let before = sim.slot(0).block;
    let request = sim.harness.submit_rmdir(REGION);
    assert_eq!(sim.harness.done(request), None);
    sim.serve();
    // The rmdir completes only after the final block is written and the consumer has acknowledged its events.
    assert_eq!(sim.harness.done(request), None);
    sim.harness.delivered(1, 0);
    sim.harness.delivered(1, 1);
    assert_eq!(sim.harness.done(request), Some(Ok(())));
    let last = sim.slot(0).block;
    assert_eq!((last.generation, last.node, last.dead_ms), (0, 0, before.dead_ms));
    assert_eq!(sim.harness.rmdir("cluster/c/node/n0"), Ok(()));
}

#[test]
fn short_or_unreadable_device_fails_immediately() {
    for (length, fault) in
        [(BLOCKS * BLOCK_BYTES - 1, Fault::None), (0, Fault::None), (BLOCKS * BLOCK_BYTES, Fault::Read)]
    {
        let mut sim = Sim::new();
        sim.disks.get_mut(&'R').unwrap().truncate(length);
        sim.fault.insert('R', fault);
        let request = sim.start();
        assert_eq!(sim.harness.done(request), Some(Err(Refusal::Unreadable)));
        assert_eq!(Refusal::Unreadable.errno(), Errno::EIO);
        let logged = sim.log_lines("Cannot read the slots of region R (vda): EIO");
        assert_eq!((sim.close_count(), logged.len()), (1, 1));
        // The failed start leaves the region unchanged, so it can be configured and started again.
        sim.harness.write(&alloc::format!("{REGION}/blocks"), "8").unwrap();
        sim.disks.insert('R', alloc::vec![0; BLOCKS * BLOCK_BYTES]);
        sim.fault.clear();
        assert_eq!(sim.steady('R'), 8000);
    }
}

#[test]
fn block_size_must_match_sector_size_or_be_a_multiple_for_files() {
    for (sector_bytes, regular_file, result) in [
        (4096, false, Some(Err(Refusal::WrongBlockSize(4096)))),
        (256, false, Some(Err(Refusal::WrongBlockSize(256)))),
        (4096, true, Some(Err(Refusal::WrongBlockSize(4096)))),
        (0, true, Some(Err(Refusal::WrongBlockSize(0)))),
        (256, true, None),
        (512, true, None),
        (512, false, None),
    ] {
        let mut sim = Sim::new();
        sim.info = DiskInfo { sector_bytes, regular_file, ..sim.info };
        let request = sim.start();
        assert_eq!(sim.harness.done(request), result, "{sector_bytes} {regular_file}");
        let refused = usize::from(result.is_some());
        let logged = sim.log_lines("blocksize 512 incorrect for device");
        assert_eq!((sim.close_count(), logged.len()), (refused, refused));
    }
}

#[test]
fn the_local_node_must_have_a_slot() {
    let mut sim = Sim::with_nodes("n0", &[0]);
    sim.add_region('R');
    sim.harness.node(9);
    let first = sim.write_dev('R');
    let disk = sim.opening();
    // While the device is being opened, a different node becomes the local node.
    sim.harness.rmdir("cluster/c/node/n0").unwrap();
    sim.harness.local("n9");
    sim.opened(disk);
    assert_eq!(sim.harness.done(first), Some(Err(Refusal::SlotOutOfRange)));
    assert_eq!(sim.close_count(), 1);
    let second = sim.write_dev('R');
    assert_eq!(sim.harness.done(second), Some(Err(Refusal::SlotOutOfRange)));
    assert_eq!(Refusal::SlotOutOfRange.errno(), Errno::EINVAL);
}

#[test]
fn device_is_opened_only_if_the_local_node_has_a_slot() {
    for (local, result, opens) in [(7, None, 1), (8, Some(Err(Refusal::SlotOutOfRange)), 0)] {
        let mut sim = Sim::with_nodes(&alloc::format!("n{local}"), &[local]);
        sim.add_region('R');

        let request = sim.start();

        assert_eq!(sim.harness.done(request), result, "node {local}");
        assert_eq!(sim.starts, opens, "node {local}");
    }
}

#[test]
fn slot_of_the_local_node_is_checked_again_when_the_device_is_open() {
    for (local, result) in [(7, None), (8, Some(Err(Refusal::SlotOutOfRange)))] {
        let mut sim = Sim::with_nodes("n0", &[0, local]);
        sim.add_region('R');
        let request = sim.write_dev('R');
        let disk = sim.opening();

        sim.harness.rmdir("cluster/c/node/n0").unwrap();
        sim.harness.local(&alloc::format!("n{local}"));
        sim.opened(disk);

        assert_eq!(sim.harness.done(request), result, "node {local}");
    }
}

#[test]
fn removing_local_node_during_baseline_read_aborts_start() {
    let mut sim = Sim::new();
    sim.fault.insert('R', Fault::Slow(100));
    let request = sim.start();
    sim.harness.rmdir("cluster/c/node/n0").unwrap();
    sim.wait(100);
    assert_eq!(sim.harness.done(request), Some(Err(Refusal::NoLocalNode)));
    assert_eq!((sim.close_count(), sim.harness.engine.poll_timeout()), (1, None));
}

#[test]
fn start_on_read_only_device_fails_after_nine_cycles_and_can_be_retried() {
    let mut sim = Sim::new();
    sim.fault.insert('R', Fault::Write);
    let request = sim.start();
    assert_eq!(sim.until_done(request), (16_000, Err(Refusal::Unstable)));
    assert_eq!(Refusal::Unstable.errno(), Errno::EIO);
    assert_eq!(sim.writes.len(), 9);
    assert_eq!(sim.log_lines("Unable to stabilize heartbeat on region R (vda)").len(), 1);
    assert_eq!((sim.close_count(), sim.fence_count()), (1, 0));
    assert_eq!(sim.harness.read(&alloc::format!("{REGION}/pid")), "");
    assert_eq!(sim.harness.rmdir("cluster/c/node/n0"), Ok(()));
    sim.harness.node(0);
    sim.harness.local("n0");
    sim.fault.clear();
    sim.wait(2000);
    assert_eq!(sim.steady('R'), 8000);

    // In global mode with only one region, the start is aborted after fifteen cycles.
    let mut sim = Sim::global("R");
    sim.fault.insert('R', Fault::Write);
    let request = sim.start();
    assert_eq!(sim.until_done(request), (28_000, Err(Refusal::Unstable)));
    assert_eq!((sim.debugfs("live_regions"), sim.log_lines("Heartbeat started").len()), ("\n".into(), 0));
}

#[test]
fn device_opened_for_canceled_write_is_closed() {
    let mut sim = Sim::new();
    let first = sim.write_dev('R');
    let disk = sim.opening();
    sim.harness.input(Input::Cancel(first));
    assert_eq!(sim.harness.done(first), Some(Err(Refusal::StartInterrupted)));
    // Another write to `dev` must fail while the device is still being opened for the earlier write.
    // Otherwise the engine could not tell which write an open result belongs to.
    let second = sim.write_dev('R');
    assert_eq!(sim.harness.done(second), Some(Err(Refusal::RegionStarted)));
    sim.opened(disk);
    assert_eq!(sim.close_count(), 1);
    sim.next_action = sim.harness.log.len();
    assert_eq!(sim.steady('R'), 8000);
    // A duplicate result must not close a device that is in use.
    sim.opened(disk);
    assert_eq!(sim.close_count(), 1);
}

#[test]
fn device_opened_for_removed_region_is_closed() {
    let mut sim = Sim::new();
    let start = sim.write_dev('R');
    let disk = sim.opening();
    let rmdir = sim.harness.submit_rmdir(REGION);
    assert_eq!(sim.harness.answer(rmdir), None);
    sim.harness.input(Input::Cancel(start));
    assert_eq!(sim.harness.done(rmdir), Some(Ok(())));
    sim.opened(disk);
    assert_eq!(sim.harness.logged(&Action::Disk(disk, DiskRequest::Close)), 1);
}

#[test]
fn rmdir_waits_for_the_write_to_dev() {
    let mut sim = Sim::new();
    let start = sim.start();
    sim.wait(3000);
    let rmdir = sim.harness.submit_rmdir(REGION);
    assert_eq!(sim.until_done(rmdir), (5000, Ok(())));
    assert_eq!(sim.harness.done(start), Some(Ok(())));
    assert_eq!(sim.slot(0).block.generation, 0);
}

#[test]
fn a_caller_may_be_killed_in_every_phase() {
    for (slow, wait) in [(100, 0), (100, 50), (100, 150), (100, 250), (0, 4000)] {
        let mut sim = Sim::new();
        sim.fault.insert('R', Fault::Slow(slow));
        let request = sim.start();
        sim.wait(wait);
        sim.harness.input(Input::Cancel(request));
        sim.serve();
        assert_eq!(sim.harness.done(request), Some(Err(Refusal::StartInterrupted)), "{slow} {wait}");
        assert_eq!(
            (sim.close_count(), sim.harness.read(&alloc::format!("{REGION}/pid"))),
            (1, String::new())
        );
        sim.wait(10_000);
        // An aborted start writes no final block. If a regular heartbeat was written, it stays in the slot.
        assert_eq!(sim.slot(0).block.generation != 0, wait == 4000);
        sim.fault.clear();
        assert!(matches!(sim.steady('R'), 6000 | 8000));
    }
}

#[test]
fn write_to_dev_waits_for_a_consumer_of_per_region_events() {
    for (each_region, before_acknowledgement) in [(false, Some(Ok(()))), (true, None)] {
        let mut sim = Sim::new();
        sim.harness.subscribe(Registration { each_region, ..Registration::all(1) }).unwrap();

        let request = sim.start();
        sim.wait(10_000);
        assert_eq!(sim.harness.done(request), before_acknowledgement, "each_region: {each_region}");

        sim.harness.delivered(1, sim.harness.deliveries()[0].1.number);
        assert_eq!(sim.harness.done(request), Some(Ok(())), "each_region: {each_region}");
    }
}

#[test]
fn start_on_the_slots_of_a_running_region_fails_before_its_first_write() {
    let mut sim = Sim::running();
    sim.add_region('S');
    sim.put_in('S', 0, sim.slot(0).block);
    sim.fault.insert('S', Fault::Slow(100));

    let start = sim.start_of('S');
    sim.wait(100);

    assert_eq!(sim.harness.done(start), Some(Err(Refusal::SlotsTaken(sim.harness.dir(REGION)))));
}
