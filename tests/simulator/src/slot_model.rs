//! A reference model of slot evaluation and the live map, written from the specification alone. The fuzz
//! targets also use it.

use std::collections::{BTreeMap, BTreeSet};

use uo2cb_core::heartbeat::Edge;
use uo2cb_core::heartbeat::disk::{Block, DecodedBlock, LeaveReason, SlotVerdict};

/// A node's view of one slot in one region.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Slot {
    /// The sequence number and the generation of the last sample.
    pub(super) last: (u64, u64),
    /// The numbers of unchanged and of changed samples since each counter was last reset.
    equal: u32,
    changed: u32,
    /// Whether the slot's node is live in this region.
    pub(super) live: bool,
    /// Whether a read of this slot has returned stale data. The flag is cleared when the slot's node becomes
    /// live, or when the slot changes while its node is live.
    pub(super) stale: bool,
    /// Whether the node has been live in this region with its current generation.
    pub(super) was_live: bool,
}

impl Slot {
    /// Creates the state from the baseline read, which precedes the first heartbeat.
    pub(super) fn new(found: &DecodedBlock) -> Self {
        Self { last: (found.block.seq, found.block.generation), ..Self::default() }
    }

    /// Evaluates one sample of the slot. An unchanged sample counts towards the dead threshold only if
    /// `counts` is true. Pass true if a full heartbeat period has passed since the last sample that counted.
    pub(super) fn judge(&mut self, found: &DecodedBlock, dead_threshold: u32, counts: bool) -> SlotVerdict {
        let Block { seq, generation, .. } = found.block;
        let changed = found.good && seq != self.last.0;
        let restarted = found.good && generation != self.last.1;
        if !(changed || restarted || (counts && (found.good || self.live))) {
            return SlotVerdict::Same;
        }

        self.changed += u32::from(changed);
        self.equal = if restarted { 0 } else { self.equal + u32::from(!changed) };
        // A new sequence number clears `stale` only if the slot's node is live. If stale data has made the
        // node appear dead, `stale` stays set until the node is live again. That takes two new sequence
        // numbers.
        self.stale &= !(changed && self.live);
        if found.good {
            self.last = (seq, generation);
        }

        let verdict = self.verdict(restarted, generation, dead_threshold);

        match verdict {
            SlotVerdict::Joined => {
                *self = Self { live: true, was_live: true, equal: 0, stale: false, ..*self }
            }
            SlotVerdict::Left(LeaveReason::Silent) => (self.live, self.changed) = (false, 0),
            SlotVerdict::Left(_) => (self.live, self.was_live) = (false, false),
            SlotVerdict::Same if self.live && self.changed > 0 => (self.changed, self.equal) = (0, 0),
            SlotVerdict::Same => {}
        }
        verdict
    }

    fn verdict(&self, restarted: bool, generation: u64, dead_threshold: u32) -> SlotVerdict {
        if !self.live {
            return if self.changed >= 2 { SlotVerdict::Joined } else { SlotVerdict::Same };
        }

        if restarted && generation == 0 {
            SlotVerdict::Left(LeaveReason::Clean)
        } else if restarted {
            SlotVerdict::Left(LeaveReason::Restarted)
        } else if self.equal >= dead_threshold {
            SlotVerdict::Left(LeaveReason::Silent)
        } else {
            SlotVerdict::Same
        }
    }
}

/// The number of regions in which each node is live. A node goes up when it joins its first region, and down
/// when it leaves its last.
#[derive(Debug, Default)]
pub(super) struct LiveMap(pub(super) BTreeMap<u8, u32>);

impl LiveMap {
    /// Records that node `num` joined a region. Returns an up event if the node was not live in any other
    /// region.
    pub(super) fn join(&mut self, num: u8) -> Option<(Edge, u8)> {
        let count = self.0.entry(num).or_default();
        *count += 1;
        (*count == 1).then_some((Edge::Up, num))
    }

    /// Records that node `num` left a region. Returns a down event if the node is not live in any other
    /// region.
    pub(super) fn leave(&mut self, num: u8) -> Option<(Edge, u8)> {
        let count = self.0.get_mut(&num)?;
        *count -= 1;
        (*count == 0).then(|| self.0.remove(&num)).map(|_| (Edge::Down, num))
    }

    /// Whether exactly these nodes are live.
    pub(super) fn equals(&self, nodes: &BTreeSet<u8>) -> bool {
        self.0.keys().eq(nodes)
    }
}
