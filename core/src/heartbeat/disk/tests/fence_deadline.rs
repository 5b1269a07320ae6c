//! Tests of the deadline that a watchdog reads from `Engine::beats`. It must predict exactly when the write
//! timeout fences the node.

use super::*;
use crate::FenceMethod;

/// The milliseconds until this node self-fences, and until peers declare it dead.
fn remaining_ms(sim: &Sim) -> Option<[u128; 2]> {
    let HeartbeatState::Good(good) = sim.beats() else { return None };
    let now = Instant::at(sim.harness.mono);
    Some([good.self_fence_at, good.declared_dead_at].map(|at| at.since(now).as_millis()))
}

fn assert_fenced_at_deadline(sim: &mut Sim, case: &str) {
    let [until, _] = remaining_ms(sim).unwrap();
    sim.wait(until as u64 - 1);
    assert_eq!(sim.fence_count(), 0, "{case}");
    assert!(matches!(sim.beats(), HeartbeatState::Good(_)), "{case}");
    sim.wait(1);
    assert_eq!((sim.fence_count(), sim.beats()), (1, HeartbeatState::Fenced), "{case}");
    sim.wait(100_000);
    assert_eq!(sim.beats(), HeartbeatState::Fenced, "{case}");
}

#[test]
fn no_deadline_before_first_region_is_steady() {
    let mut sim = Sim::new();
    assert_eq!(sim.beats(), HeartbeatState::Unwatched);
    let request = sim.start();
    while sim.harness.done(request).is_none() {
        assert_eq!(sim.beats(), HeartbeatState::Unwatched);
        sim.wait(100);
    }
    let HeartbeatState::Good(good) = sim.beats() else { panic!() };
    assert_eq!(
        (good.timeout, good.declared_dead_at.since(good.self_fence_at)),
        (Duration::from_secs(60), PERIOD)
    );
    // A start that fails changes nothing.
    sim.add_region('S');
    sim.fault.insert('S', Fault::Write);
    sim.start_of('S');
    sim.wait(40_000);
    assert!(remaining_ms(&sim).unwrap()[0] > 58_000);
}

#[test]
fn each_successful_heartbeat_advances_the_deadline() {
    let mut sim = Sim::started();
    for _ in 0..5 {
        sim.wait(2000);
        assert_eq!(remaining_ms(&sim), Some([60_000, 62_000]));
    }
    // A node without live peers would grant itself timeout extensions forever, so add node 1.
    sim.peer_heartbeats('R', 1, 9, 1..4);
    sim.fault.insert('R', Fault::Hang);
    sim.wait(30_000);
    assert_eq!(remaining_ms(&sim), Some([30_000, 32_000]));
    assert_fenced_at_deadline(&mut sim, "local");
}

/// In local mode, a write timeout in any region fences the node.
#[test]
fn oldest_heartbeat_sets_deadline_until_its_region_is_removed() {
    let mut sim = Sim::new();
    sim.add_region('S');
    sim.steady('R');
    sim.steady('S');
    sim.wait(4000);
    sim.fault.insert('S', Fault::Write);
    sim.wait(20_000);
    let [silent, _] = remaining_ms(&sim).unwrap();
    assert!((38_000..=42_000).contains(&silent), "{silent}");
    // Writing the final block of S also fails. Peers declare this node dead in S, but it stays live in R.
    sim.remove('S');
    assert!(remaining_ms(&sim).unwrap()[0] > 58_000);
    sim.wait(100_000);
    assert_eq!(sim.fence_count(), 0);
    sim.remove('R');
    assert_eq!(sim.beats(), HeartbeatState::Unwatched);
    sim.add_region('T');
    sim.steady('T');
    assert!(remaining_ms(&sim).is_some());
}

#[test]
fn no_deadline_without_local_node_or_after_shutdown() {
    let mut sim = Sim::started();
    sim.harness.write("cluster/c/node/n0/local", "0").unwrap();
    sim.serve();
    assert_eq!(sim.beats(), HeartbeatState::Unwatched);
    let mut sim = Sim::started();
    sim.harness.input(Input::Shutdown);
    // If the final block is never written, peers will declare this node dead.
    assert!(remaining_ms(&sim).is_some());
    sim.serve();
    assert_eq!((sim.beats(), sim.harness.log.last()), (HeartbeatState::Unwatched, Some(&Action::Stopped)));
}

/// The disk of region R hangs while R is being removed. Peers do not declare this node dead as long as region
/// S is steady.
#[test]
fn stopping_region_sets_deadline_only_if_none_is_steady() {
    for shut_down in [false, true] {
        let mut sim = Sim::started();
        sim.add_region('S');
        sim.steady('S');
        sim.fault.insert('R', Fault::Hang);
        sim.harness.submit_rmdir(&Sim::path('R'));
        for _ in 0..50 {
            sim.wait(2000);
            assert!(remaining_ms(&sim).unwrap()[0] > 57_000);
        }
        assert_eq!(sim.fence_count(), 0);
        // Stop S, the last steady region, cleanly. The hung region R never wrote its final block, but its
        // timeout expired long ago. So no peer relies on this node any more.
        if shut_down {
            sim.harness.input(Input::Shutdown);
            sim.serve();
        } else {
            sim.remove('S');
        }
        assert_eq!(sim.beats(), HeartbeatState::Unwatched, "{shut_down}");
    }
}

/// Peers declare this node dead only when it has timed out in its last region.
#[test]
fn latest_heartbeat_sets_deadline_if_all_regions_are_stopping() {
    let mut sim = Sim::started();
    sim.add_region('S');
    sim.steady('S');
    sim.fault.insert('R', Fault::Hang);
    sim.begin_remove('R');
    sim.wait(20_000);
    let deadlines_of_s = remaining_ms(&sim).unwrap();

    sim.fault.insert('S', Fault::Hang);
    sim.begin_remove('S');

    assert_eq!(remaining_ms(&sim), Some(deadlines_of_s));
}

#[test]
fn global_mode_fences_when_half_of_quorum_regions_time_out() {
    // The regions fail one after another, 10 s apart. The failure at index `last` is the one that fences the
    // node.
    for (regions, failing, last) in
        [("A", "A", 0), ("ABE", "AB", 1), ("ABE", "EAB", 1), ("ABEH", "HE", 1), ("ABEHI", "IHE", 2)]
    {
        let what = alloc::format!("{failing} of {regions}");
        let mut sim = Sim::quorum(regions);
        for (at, region) in failing.chars().enumerate() {
            let [before, _] = remaining_ms(&sim).unwrap();
            assert!(before > 57_000 || at > last, "{what}: {before}");
            sim.fault.insert(region, Fault::Write);
            sim.wait(10_000);
        }
        assert_fenced_at_deadline(&mut sim, &what);
    }
}

#[test]
fn remaining_regions_set_deadline_after_one_of_three_fails() {
    let mut sim = Sim::quorum("ABE");
    sim.fault.insert('A', Fault::Write);
    sim.wait(100_000);
    assert_eq!((sim.fence_count(), sim.debugfs("failed_regions")), (0, "0 \n".into()));
    assert!(remaining_ms(&sim).unwrap()[0] > 57_000);
    // One more failed region would fence the node. Region B sets the deadline, because its last heartbeat is
    // older than region E's.
    sim.fault.insert('B', Fault::Write);
    sim.wait(30_000);
    let [silent, _] = remaining_ms(&sim).unwrap();
    assert!((28_000..=32_000).contains(&silent), "{silent}");
    // Region A recovers, which postpones the deadline. When A fails again, the node is fenced.
    sim.fault.remove(&'A');
    sim.wait(4000);
    assert!(remaining_ms(&sim).unwrap()[0] > 57_000);
    sim.fault.insert('A', Fault::Write);
    assert_fenced_at_deadline(&mut sim, "A fails again");
}

#[test]
fn a_region_outside_the_quorum_does_not_count() {
    let mut sim = Sim::quorum("ABE");
    sim.add_region('X');
    sim.steady('X');
    // Region X does not join the quorum until its next heartbeat.
    assert_eq!(sim.debugfs("quorum_regions"), "0 1 2 \n");
    sim.fault.insert('X', Fault::Write);
    sim.wait(100_000);
    assert!(remaining_ms(&sim).unwrap()[0] > 57_000);
    assert_eq!((sim.fence_count(), sim.debugfs("failed_regions")), (0, "\n".into()));
}

/// There is no deadline once the healthy regions B and E are removed. Only the failed region A remains, and
/// peers declared this node dead there long ago.
#[test]
fn no_deadline_when_only_failed_regions_remain() {
    let mut sim = Sim::quorum("ABE");
    sim.fault.insert('A', Fault::Write);
    sim.wait(100_000);
    sim.remove('B');
    assert!(remaining_ms(&sim).unwrap()[0] > 57_000, "region E is still heartbeating");
    sim.remove('E');
    assert_eq!(sim.beats(), HeartbeatState::Unwatched);
    sim.wait(100_000);
    assert_eq!(sim.fence_count(), 0);
    sim.remove('A');
    assert_eq!(sim.beats(), HeartbeatState::Unwatched);
}

#[test]
fn user_heartbeat_has_no_deadline() {
    let mut harness = Harness::user();
    assert!(!harness.engine.local_node().up);
    let request = harness.submit_link("cluster/c/node/n0", "cluster/c/heartbeat/R/n0");
    assert_eq!(
        (harness.done(request), harness.engine.heartbeat_state()),
        (Some(Ok(())), HeartbeatState::Unwatched)
    );
    // The node has no fence deadline, but must still be reported as up, because peers may rely on the node.
    let own = harness.engine.local_node();
    assert_eq!((own.cluster.unwrap().to_string(), own.node.unwrap().to_string()), ("c".into(), "n0".into()));
    assert_eq!((own.num, own.up, own.fence_method), (NodeNum::new(0), true, FenceMethod::Reset));
    harness.write("cluster/c/fence_method", "panic\n").unwrap();
    assert_eq!(harness.engine.local_node().fence_method, FenceMethod::Panic);
}

/// The final block of the only region was never written, so peers have declared this node dead. A shutdown must
/// not disarm the watchdog.
#[test]
fn expired_deadline_of_the_last_region_survives_a_shutdown() {
    let mut sim = Sim::running();
    sim.fault.insert('R', Fault::Hang);
    sim.begin_remove('R');
    sim.wait(100_000);

    sim.harness.input(Input::Shutdown);

    assert_eq!(remaining_ms(&sim), Some([0, 0]));
}
