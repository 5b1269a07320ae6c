//! Tests that the sequence number increases whatever the wall clock does, and that clock changes do not
//! affect liveness.

use super::*;
use crate::testing::WALL_CLOCK_START;

fn clock(sim: &Sim) -> u64 {
    (WALL_CLOCK_START + sim.harness.mono).as_secs()
}

#[test]
fn seq_rises_whatever_the_wall_clock_does() {
    let stopped: fn(Duration) -> Duration = |_| WALL_CLOCK_START;
    let clocks = [
        stopped,
        |_| Duration::ZERO,
        |_| Duration::MAX,
        |mono| WALL_CLOCK_START.saturating_sub(mono * 1000),
        |mono| WALL_CLOCK_START + mono / 10,
        |mono| if mono.as_secs() % 10 < 5 { Duration::MAX } else { Duration::ZERO },
        |mono| {
            if mono.as_secs() % 6 < 3 {
                WALL_CLOCK_START
            } else {
                WALL_CLOCK_START - Duration::from_secs(86_400)
            }
        },
    ];

    for (number, clock) in clocks.into_iter().enumerate() {
        let mut sim = Sim::new();
        sim.harness.wall = clock;
        let mut last = 0;

        // The region is removed and immediately recreated. Its sequence number continues from the old block.
        for _ in 0..2 {
            let request = sim.start();
            for beat in 0..40 {
                let seq = sim.slot(0).block.seq;
                assert!(last < seq, "clock {number}, beat {beat}: {seq} after {last}");
                assert!(seq < SEQ_LIMIT, "clock {number}, beat {beat}: {seq} after {last}");
                last = seq;
                sim.wait(2000);
            }
            assert_eq!(sim.harness.done(request), Some(Ok(())), "clock {number}");
            assert_eq!(sim.fence_count(), 0, "clock {number}");

            sim.remove('R');
            sim.add_region('R');
        }
    }
}

#[test]
fn clock_set_back_is_logged_once_per_occurrence() {
    let mut sim = Sim::new();
    let ahead = WALL_CLOCK_START.as_secs() + 3600;
    sim.put(0, block(0, ahead, 9));
    sim.steady('R');
    assert_eq!(sim.slot(0).block.seq, ahead + 4);
    let message =
        "The clock is 3601 s behind this node's slot in region R (vda); continuing from seq 1700003601";
    assert_eq!(sim.log_lines(message).len(), 1, "{:?}", sim.log_lines("clock"));
    // The clock catches up, and is then set back again.
    sim.harness.wall = |mono| WALL_CLOCK_START + mono + Duration::from_secs(7200);
    sim.wait(2000);
    assert_eq!(sim.slot(0).block.seq, clock(&sim) + 7200);
    sim.harness.wall = |mono| WALL_CLOCK_START + mono;
    sim.wait(20_000);
    assert_eq!(sim.log_lines("The clock is ").len(), 2);
}

#[test]
fn slightly_slow_clock_is_not_logged() {
    let mut sim = Sim::started();
    sim.harness.wall = |mono| WALL_CLOCK_START + mono - Duration::from_secs(9);
    sim.wait(20_000);
    assert!(sim.log_lines("clock").is_empty());
}

/// A region ignores the old sequence number in its slot if the number is too large or the block has a bad
/// checksum.
#[test]
fn invalid_seq_is_not_continued() {
    let last = SEQ_LIMIT - 1;
    for (seq, corrupt) in
        [(last, false), (last, true), (SEQ_LIMIT, false), (1 << 60, false), (u64::MAX, false)]
    {
        let mut sim = Sim::new();
        sim.put(0, block(0, seq, 9));
        if corrupt {
            sim.corrupt(0);
        }
        assert_eq!(sim.steady('R'), 6000);
        let counts = seq == last && !corrupt;
        let expected = if counts { last + 4 } else { clock(&sim) };
        assert_eq!(sim.slot(0).block.seq, expected, "{seq} {corrupt}");
        assert_eq!(sim.log_lines("which is not a valid time").len(), usize::from(seq > last));
        assert_eq!(sim.log_lines("behind").len(), usize::from(counts));
    }
}
