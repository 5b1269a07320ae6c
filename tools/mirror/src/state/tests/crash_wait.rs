//! The return of node 0, which has the disk heartbeat. Node 1 is its peer.

use uo2cb_core::heartbeat::disk::{DecodedBlock, Slot};

use super::*;

const THRESHOLD: u32 = 31;
const RELEASED: Block = Block { seq: 5, node: 0, generation: 0, dead_ms: 62_000 };
const OCCUPIED: Block = Block { generation: 7, ..RELEASED };

/// Returns the second at which the wait ends. `slots` gives the contents of a disk in each second. The node is about to
/// start a region on another disk, which it has left cleanly.
fn end_of_wait(slots: impl Fn(u64) -> Option<[Block; 2]>) -> u64 {
    let mut wait = CrashWait::default();
    let has_ended = |second: &u64| {
        let now = Duration::from_secs(*second);
        for (disk, slots) in [("earlier", slots(*second)), ("new", Some([RELEASED, OCCUPIED]))] {
            if wait.begin_read(now, disk) {
                wait.slots_read(now, disk, num(0), slots.as_ref().map(|slots| &slots[..]));
            }
        }
        wait.try_end(now, THRESHOLD)
    };
    (0..10_000).find(has_ended).unwrap()
}

#[test]
fn a_crashed_node_returns_only_after_its_peer_has_declared_it_dead() {
    for (threshold, period) in [(31, 2), (31, 5), (7, 2), (90, 2)] {
        let peer = |second| Block { seq: second / period, dead_ms: threshold * 2000, ..OCCUPIED };

        let end = end_of_wait(|second| Some([OCCUPIED, peer(second)]));

        let mut slot = Slot::default();
        let mut sample = |seq| {
            slot.check(&DecodedBlock { block: Block { seq, ..OCCUPIED }, cksum: 0, good: true }, threshold);
            slot.is_live()
        };
        assert!([3, 4, 5].map(&mut sample)[2]);
        let cycles = (1..).find(|_| !sample(5)).unwrap();
        assert!((cycles * period..=(cycles + 4) * period).contains(&end), "{threshold} {period}: {end}");
    }
}

#[test]
fn a_node_does_not_wait_after_a_clean_stop_or_without_peers() {
    assert_eq!(end_of_wait(|seq| Some([RELEASED, Block { seq, ..OCCUPIED }])), 0);
    assert_eq!(end_of_wait(|_| Some([OCCUPIED, RELEASED])), 0);
}

#[test]
fn a_peer_that_stops_or_restarts_the_region_is_not_awaited() {
    for generation in [0, 8] {
        let peer = |second| if second < 10 { OCCUPIED } else { Block { generation, ..OCCUPIED } };

        assert_eq!(end_of_wait(|second| Some([OCCUPIED, peer(second)])), 10);
    }
}

#[test]
fn a_silent_peer_or_an_unreadable_disk_costs_one_dead_time() {
    assert_eq!(end_of_wait(|_| Some([OCCUPIED, OCCUPIED])), 70);
    assert_eq!(end_of_wait(|_| None), 70);
}

#[test]
fn a_recorded_crash_costs_one_dead_time_from_the_boot() {
    let mut wait = CrashWait::default();

    wait.crashed_before_boot("record".into());

    assert!(!wait.try_end(Duration::from_secs(69), THRESHOLD));
    assert!(wait.try_end(Duration::from_secs(70), THRESHOLD));
}
