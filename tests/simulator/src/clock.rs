//! Simulates each node's clocks, including clock faults, and checks the heartbeat sequence numbers derived
//! from them.

use std::time::Duration;

use uo2cb_core::heartbeat::disk::{Block, DecodedBlock, SEQ_LIMIT};
use uo2cb_core::{Instant, Now};

use super::event_loop::Simulation;
use super::run_config::{ClockFault, Kind};

/// Wall clock at the start of a run, in seconds since 1970.
const EPOCH: i64 = 1_800_000_000;

impl Simulation {
    /// Returns a node's current clock readings. The monotonic clock starts at boot and is never faulty.
    pub(super) fn clocks(&self, n: usize) -> Now {
        let node = &self.nodes[n];
        let mut wall = self.now;
        let mut reads = None;
        for fault in self.active_faults().filter(|fault| usize::from(fault.node) == n) {
            let Kind::Clock(kind) = fault.kind else { continue };
            match kind {
                ClockFault::Stopped => wall = fault.at,
                ClockFault::Repeats(every) => wall = fault.at + (self.now - fault.at) % every,
                ClockFault::Reads(seconds) => reads = Some(Duration::from_secs(seconds)),
            }
        }

        let running = || {
            let start = u64::try_from(EPOCH + node.wall_offset).unwrap_or(0);
            Duration::from_secs(start) + Duration::from_micros(wall)
        };
        Now {
            mono: Instant::at(Duration::from_micros(self.now - node.started_at)),
            unix: reads.unwrap_or_else(running),
        }
    }

    /// Records the sequence number that a region's first read found in the node's own slot. The node's writes
    /// continue from that number. They start from 0 if the number is too large to come from a clock.
    pub(super) fn record_initial_seq(&mut self, n: usize, region: usize, found: &DecodedBlock) {
        let seq = if found.good { found.block.seq } else { 0 };
        self.nodes[n].regions[region].seq = if seq < SEQ_LIMIT { seq } else { 0 };
    }

    /// Checks the sequence number of a write. The number must be the wall-clock time in seconds, but at least
    /// the previous number plus 1. This ensures that no number is written twice.
    pub(super) fn check_seq(&mut self, n: usize, region: usize, block: &Block) {
        let clock = self.clocks(n).unix.as_secs();
        let last = &mut self.nodes[n].regions[region].seq;
        let seq = block.seq;
        let before = *last;
        let rises = seq > before && seq < SEQ_LIMIT;
        assert!(rises, "seq rises whatever the clock does: node {n} writes {seq} after {before}");
        *last = seq;

        // The engine ignores a wall clock that is more than a thousand years ahead.
        let follows = seq == clock.max(before + 1) || clock >= SEQ_LIMIT / 2;
        assert!(follows, "seq follows an advancing wall clock: node {n}: {seq} after {before} at {clock}");
    }
}
