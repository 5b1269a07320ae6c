//! Tests that a write to the configfs attribute `dev` takes as long as in the kernel
//! (`o2hb_region_dev_store`), apart from scheduling delays.
//!
//! A start needs three successful heartbeats during which no node goes up or down. The first cycle runs
//! immediately. Two kinds of cycle do not count:
//!
//! - the first cycle, if the sequence number in the local node's slot is 0;
//! - the cycle that brings the local node up, which happens only if no other region is live.

use super::*;

/// `pause` is in milliseconds.
fn recreate(sim: &mut Sim, region: char, pause: u64) {
    sim.remove(region);
    sim.wait(pause);
    sim.add_region(region);
}

/// Returns a simulation in which region R is steady and last heartbeated 700 ms ago. `region` is configured
/// but not started.
fn with_second_region(region: char) -> Sim {
    let mut sim = Sim::started();
    sim.add_region(region);
    sim.wait(700);
    sim
}

#[test]
fn start_time_of_first_region() {
    assert_eq!(Sim::new().steady('R'), 8000);
    let mut sim = Sim::new();
    sim.put(0, OLD_BLOCK);
    assert_eq!(sim.steady('R'), 6000);
}

#[test]
fn start_time_of_recreated_region() {
    for pause in [0, 300, 700, 1300, 1999, 2000, 2700, 60_000] {
        let mut sim = Sim::started();
        for _ in 0..3 {
            recreate(&mut sim, 'R', pause);
            assert_eq!(sim.steady('R'), 6000, "{pause}");
        }
    }
}

#[test]
fn regions_that_start_together_keep_their_own_phases() {
    let mut sim = Sim::new();
    sim.add_region('S');
    sim.start_of('R');
    sim.wait(700);
    sim.start_of('S');

    for (ms, region) in [(1300, 'R'), (700, 'S'), (1300, 'R'), (700, 'S')] {
        sim.writes.clear();
        sim.wait(ms);
        assert_eq!(sim.writes, [(region, 0)], "at {:?}", sim.harness.mono);
    }
}

#[test]
fn start_time_of_second_region() {
    for pause in [0, 100, 300, 700, 1300, 1999] {
        let mut sim = with_second_region('S');
        sim.wait(pause);
        assert_eq!(sim.steady('S'), 6000, "{pause}");
        for _ in 0..3 {
            recreate(&mut sim, 'S', pause);
            // The start needs only three cycles this time. No cycle is lost, because the local node is
            // already up and its slot is not empty.
            assert_eq!(sim.steady('S'), 4000, "{pause}");
        }
        // Recreate the other region while the node stays up.
        recreate(&mut sim, 'R', pause);
        assert_eq!(sim.steady('R'), 4000, "{pause}");
    }
}

#[test]
fn start_time_in_global_mode() {
    let mut sim = Sim::global("R");
    assert_eq!(sim.steady('R'), 12_000);
    recreate(&mut sim, 'R', 700);
    assert_eq!(sim.steady('R'), 10_000);
    sim.add_region('T');
    sim.wait(1300);
    assert_eq!(sim.steady('T'), 6000);
    recreate(&mut sim, 'T', 0);
    assert_eq!(sim.steady('T'), 4000);
    recreate(&mut sim, 'R', 300);
    assert_eq!(sim.steady('R'), 4000);

    let mut sim = Sim::global("RT");
    assert_eq!((sim.steady('R'), sim.steady('T')), (8000, 6000));
}

#[test]
fn each_joining_node_adds_one_cycle_to_the_start() {
    for (others, took) in [(&[1][..], 10_000), (&[1, 2], 12_000)] {
        let mut sim = Sim::new();
        let request = sim.start();
        let mut seq = 100;
        while sim.harness.done(request).is_none() {
            sim.wait(100);
            if sim.harness.mono.as_millis() % 2000 == 100 {
                seq += 1;
                for (late, node) in others.iter().enumerate() {
                    if seq > 101 + late as u64 {
                        sim.put(usize::from(*node), block(*node, seq, 9));
                    }
                }
            }
        }
        assert_eq!(sim.harness.mono, Duration::from_millis(took), "{others:?}");
    }
}

/// Once a region is steady, it heartbeats together with the other regions from the next shared tick onwards.
/// That tick comes at most two seconds after the region's last heartbeat.
#[test]
fn steady_region_joins_shared_tick_after_one_short_period() {
    for after in [0, 1, 300, 1000, 1700, 1999] {
        let mut sim = with_second_region('S');
        sim.wait(after);
        sim.steady('S');

        let mut beats: BTreeMap<char, Vec<Duration>> = BTreeMap::new();
        sim.reads.clear();
        for _ in 0..20_000 {
            sim.wait(1);
            for (region, ..) in core::mem::take(&mut sim.reads) {
                beats.entry(region).or_default().push(sim.harness.mono);
            }
        }

        let periods = |region: char| {
            let beats = &beats[&region];
            beats.windows(2).map(|pair| (pair[1] - pair[0]).as_millis()).collect::<Vec<_>>()
        };
        assert!(periods('R').iter().all(|period| *period == 2000), "{after}: {beats:?}");
        let short: Vec<_> = periods('S').into_iter().filter(|period| *period != 2000).collect();
        assert!(short.len() <= 1, "{after}: {beats:?}");
        assert!(short.iter().all(|period| *period < 2000), "{after}: {beats:?}");
        assert_eq!(beats[&'R'].last(), beats[&'S'].last(), "{after}");
        // Region R heartbeated exactly once per period during these 20 s.
        assert_eq!(beats[&'R'].len(), 10);
    }
}

/// Each cycle of region S begins 100 ms before the shared tick and ends after it. Joining that tick at the end
/// of the start would delay a heartbeat, so the region joins later.
#[test]
fn region_that_becomes_steady_across_a_shared_tick_still_joins_it() {
    let mut sim = with_second_region('S');
    sim.wait(1000);
    sim.fault.insert('S', Fault::Slow(200));
    sim.steady('S');
    sim.recover();

    sim.wait(4000);
    sim.reads.clear();
    while sim.reads.is_empty() {
        sim.wait(10);
    }

    assert_eq!(sim.reads.iter().map(|(region, ..)| *region).collect::<String>(), "RS");
}
