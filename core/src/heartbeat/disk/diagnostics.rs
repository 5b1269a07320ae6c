//! Collects the counters and problems of a running region for its status. No decision depends on them.

use alloc::vec::Vec;
use core::time::Duration;

use super::PERIOD;
use crate::error::Errno;
use crate::ids::{NodeNum, NodeSet};
use crate::messages::disk_status::{BeatCount, Findings, OwnSlotMismatch};
use crate::messages::heartbeat_block::{Block, OwnSlotCheck};

/// Writes by unconfigured nodes are tracked in windows of this many heartbeat cycles. Such a node stays in
/// the status for one to two windows after its last write.
const UNCONFIGURED_WINDOW_CYCLES: u32 = 4;

#[derive(Debug, Default)]
pub(super) struct Diagnostics {
    /// The raw data for `findings()`, which corrects two fields:
    ///
    /// - `dead_ms` still includes nodes that have died.
    /// - `unconfigured` lacks the unconfigured nodes in `previous_window`.
    findings: Findings,
    pub(super) count: BeatCount,
    /// The unconfigured nodes that wrote heartbeats during the previous window.
    previous_window: NodeSet,
    cycles_in_window: u32,
    /// The last valid sequence number seen in each slot whose node is neither configured nor live.
    seqs: Vec<u64>,
}

impl Diagnostics {
    /// Preallocates for all slots, so that a heartbeat cycle does not allocate.
    pub(super) fn new(blocks: usize) -> Self {
        Self { seqs: alloc::vec![0; blocks], ..Self::default() }
    }

    /// `period` is the time since the previous successful heartbeat.
    pub(super) fn record_success(&mut self, period: Option<Duration>) {
        self.count.good += 1;
        self.count.late += period.unwrap_or_default().saturating_sub(PERIOD);
    }

    pub(super) fn record_own_slot_mismatch(&mut self, at: Duration, own: OwnSlotCheck, found: Block) {
        let beats = self.findings.own_slot.map_or(0, |before| before.beats).saturating_add(1);
        self.findings.own_slot = Some(OwnSlotMismatch { at, own, found, beats });
    }

    pub(super) fn record_failure(&mut self, at: Duration, errno: Errno) {
        self.findings.failed = Some((at, errno));
        self.count.failed += 1;
    }

    /// Records whether a joining node's dead threshold differs from the local one. `other` is the differing
    /// threshold in milliseconds, or `None` if the two are equal.
    pub(super) fn record_join(&mut self, num: NodeNum, other: Option<u32>) {
        self.findings.dead_ms.retain(|(node, _)| *node != num);
        self.findings.dead_ms.extend(other.map(|theirs| (num, theirs)));
    }

    pub(super) fn record_unconfigured_writer(&mut self, num: NodeNum, slot: &[u8]) {
        let Some(last_seq) = self.seqs.get_mut(usize::from(num.get())) else { return };
        let Some((block, _)) = Block::fields(slot) else { return };
        if block.seq != *last_seq && block.generation != 0 && Block::decode(slot).good {
            *last_seq = block.seq;
            self.findings.unconfigured.insert(num);
        }
    }

    /// Advances the window in which writes by unconfigured nodes are tracked. Call this once per cycle, after
    /// all slots have been scanned.
    pub(super) fn end_cycle(&mut self) {
        self.cycles_in_window += 1;
        if self.cycles_in_window >= UNCONFIGURED_WINDOW_CYCLES {
            self.cycles_in_window = 0;
            self.previous_window = core::mem::take(&mut self.findings.unconfigured);
        }
    }

    pub(super) fn findings(&self, live: impl Fn(&NodeNum) -> bool) -> Findings {
        let mut findings = self.findings.clone();
        findings.dead_ms.retain(|(num, _)| live(num));
        findings.dead_ms.sort_unstable();
        findings.unconfigured.extend(&self.previous_window);
        findings
    }
}
