//! Tests of what a node may still do once it must self-fence.

use super::*;
use crate::effect::Effect;

/// Returns a simulation with the steady regions R and S, which share one tick. The write timeout is 12 s.
fn with_two_regions() -> Sim {
    let mut sim = Sim::running_with_short_timeout();
    sim.add_region('S');
    sim.steady('S');
    sim.wait(4000);
    sim
}

/// Pauses the process for the whole write timeout, and then runs its timers.
fn resume_after_write_timeout(sim: &mut Sim) {
    sim.harness.log.clear();
    sim.next_action = 0;
    sim.harness.wait(12_000);
}

#[test]
fn node_fences_once_when_several_regions_time_out_together() {
    let mut sim = with_two_regions();

    resume_after_write_timeout(&mut sim);

    assert_eq!(sim.log_lines("Heartbeat write timeout to device").len(), 2);
    assert_eq!(sim.fence_count(), 1);
}

/// A heartbeat is also due when the node resumes. Region T has no device to close.
#[test]
fn fenced_node_closes_its_devices_and_starts_no_io() {
    let mut sim = with_two_regions();
    sim.add_region('T');

    resume_after_write_timeout(&mut sim);

    let requests = sim.harness.log.iter().filter_map(|action| match action {
        Action::Disk(region, request) => Some((sim.ids[region], request.clone())),
        _ => None,
    });
    assert_eq!(requests.collect::<Vec<_>>(), [('R', DiskRequest::Close), ('S', DiskRequest::Close)]);
}

/// The engine runs the due timers before each input, but the disk method does not depend on that order.
#[test]
fn read_that_completes_after_the_write_timeout_causes_a_fence_and_no_write() {
    let mut sim = Sim::running_with_short_timeout();
    sim.fault.insert('R', Fault::Hang);
    sim.wait(2000);
    let (region, read) = match sim.in_flight[..] {
        [(_, Action::Disk(region, DiskRequest::Slots(op, Access::Read { .. })))] => (region, op),
        _ => panic!("{:?}", sim.in_flight),
    };

    sim.harness.mono += Duration::from_secs(12);
    let now = sim.harness.now();
    let result = DiskResult::Done(read, Ok(&sim.disks[&'R']));
    let mut effects = sim.harness.engine.effects_of_disk_result(now, region, result);

    effects.retain(|effect| !matches!(effect, Effect::Note(_)));
    assert!(matches!(effects[..], [Effect::Fence(_)]), "{effects:?}");
}

#[test]
fn reset_does_not_revive_a_fenced_node() {
    let mut sim = Sim::running_with_short_timeout();
    resume_after_write_timeout(&mut sim);

    sim.harness.reset();

    assert_eq!(sim.beats(), HeartbeatState::Fenced);
    assert_eq!(sim.harness.mkdir("cluster/d"), Err(Refusal::ShuttingDown));
}

#[test]
fn first_call_after_a_long_pause_finds_the_node_fenced() {
    let mut sim = Sim::running_with_short_timeout();

    sim.harness.mono += Duration::from_secs(12);

    assert_eq!(sim.harness.mkdir("cluster/c/node/new"), Err(Refusal::ShuttingDown));
}

#[test]
fn reset_after_a_long_pause_fences_instead_of_writing_the_final_block() {
    let mut sim = Sim::running_with_short_timeout();
    sim.writes.clear();

    sim.harness.mono += Duration::from_secs(12);
    sim.harness.reset();
    sim.serve();

    assert_eq!(sim.fence_count(), 1);
    assert_eq!(sim.writes, []);
}

/// The late read would show that node 2 has stopped.
#[test]
fn read_that_completes_after_the_fence_causes_no_event() {
    let mut sim = Sim::running_with_short_timeout();
    sim.peer_heartbeats('R', 2, 3, 1..4);
    sim.harness.subscribe(Registration::all(1)).unwrap();
    sim.fault.insert('R', Fault::Hang);
    sim.wait(2000);
    resume_after_write_timeout(&mut sim);

    sim.put(2, block(2, 4, 0));
    sim.recover();

    assert_eq!(sim.fence_count(), 1);
    assert_eq!(sim.harness.delivery_summary(), []);
}

#[test]
fn rmdir_does_not_succeed_after_the_fence() {
    let mut sim = with_two_regions();
    sim.fault.insert('S', Fault::Hang);
    let rmdir = sim.begin_remove('S');
    resume_after_write_timeout(&mut sim);

    sim.recover();

    assert_eq!(sim.fence_count(), 1);
    assert_eq!(sim.harness.done(rmdir), None);
}
