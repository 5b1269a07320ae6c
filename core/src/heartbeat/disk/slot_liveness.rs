//! The liveness state machine for one slot, which decides when a node joins or leaves a region
//! (`o2hb_check_slot`).
//!
//! Each sample of the slot is either changed (a new sequence number) or equal. A dead node joins after
//! `LIVE_THRESHOLD` changed samples. A live node leaves after `dead_threshold` consecutive equal samples, or
//! immediately if its generation changes. A bad checksum counts as an equal sample for a live node, and is
//! ignored for a dead one.

use crate::messages::heartbeat_block::{Block, DecodedBlock, OwnSlotCheck};

/// A node joins after this many changed samples (`O2HB_LIVE_THRESHOLD`).
pub(super) const LIVE_THRESHOLD: u32 = 2;

/// The state that is kept for each slot between heartbeat cycles.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Slot {
    last_seq: u64,
    last_generation: u64,
    equal_samples: u32,
    changed_samples: u32,
    live: bool,
}

/// The reason that a node left a region.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LeaveReason {
    /// Its block did not change for `dead_threshold` samples.
    Silent,
    /// Its generation changed, so it restarted between two samples.
    Restarted,
    /// Its generation became 0, which marks a clean stop.
    Clean,
}

/// The membership change that follows from one sample of a slot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SlotVerdict {
    /// The node's membership has not changed.
    Same,
    /// The node is live in this region from now on.
    Joined,
    /// The node is no longer live in this region.
    Left(LeaveReason),
}

impl Slot {
    /// Sets the baseline before the first heartbeat cycle.
    pub fn populate(&mut self, found: &DecodedBlock) {
        *self =
            Self { last_seq: found.block.seq, last_generation: found.block.generation, ..Self::default() };
    }

    /// Whether the slot's node is live in this region.
    pub fn is_live(&self) -> bool {
        self.live
    }

    /// The number of consecutive samples without a valid change.
    pub fn equal_samples(&self) -> u32 {
        self.equal_samples
    }

    /// Marks the node as not live because the region is stopping. Returns true if it was live.
    pub fn mark_dead(&mut self) -> bool {
        core::mem::take(&mut self.live)
    }

    /// The block that the local node's slot should contain.
    pub fn expected_block(&self, node: u8, dead_ms: u32) -> Block {
        Block { seq: self.last_seq, node, generation: self.last_generation, dead_ms }
    }

    /// Compares the local node's slot with the block last written to it. As in the kernel, the checksum is
    /// ignored.
    pub fn check_own(&self, node: u8, found: &DecodedBlock) -> OwnSlotCheck {
        if self.last_seq == 0 {
            OwnSlotCheck::First
        } else if found.block.node != node {
            OwnSlotCheck::OtherNode
        } else if found.block.generation != self.last_generation {
            OwnSlotCheck::Generation
        } else if found.block.seq != self.last_seq {
            OwnSlotCheck::Seq
        } else {
            OwnSlotCheck::Good
        }
    }

    /// Whether the sample has a valid checksum and a new sequence number or generation.
    pub fn changed_by(&self, found: &DecodedBlock) -> bool {
        found.good && (found.block.seq, found.block.generation) != (self.last_seq, self.last_generation)
    }

    /// Whether this cycle can skip the slot without even verifying its checksum. A slot can be skipped if its
    /// node is not live and its contents are unchanged, which is true of most slots.
    pub fn can_skip(&self, slot: &[u8]) -> bool {
        let last = (self.last_seq, self.last_generation);
        // Do not skip the slot of a node that has just restarted. Such a node is not live, but its
        // `changed_samples` has already reached the threshold. So it rejoins at the next sample, even if the
        // slot is unchanged.
        let cannot_join = !self.live && self.changed_samples < LIVE_THRESHOLD;
        cannot_join && Block::fields(slot).is_some_and(|(block, _)| (block.seq, block.generation) == last)
    }

    /// Processes one sample of the slot, and returns the resulting membership change.
    pub fn check(&mut self, found: &DecodedBlock, dead_threshold: u32) -> SlotVerdict {
        if !found.good && !self.live {
            return SlotVerdict::Same;
        }

        let generation_change = self.record_sample(found);
        if self.live { self.check_leave(generation_change, dead_threshold) } else { self.check_join() }
    }

    /// Counts a sample as changed or equal. If the generation has changed, returns what that change means.
    fn record_sample(&mut self, found: &DecodedBlock) -> Option<LeaveReason> {
        if !found.good {
            self.equal_samples = self.equal_samples.saturating_add(1);
            return None;
        }

        let Block { seq, generation, .. } = found.block;
        if seq == self.last_seq {
            self.equal_samples = self.equal_samples.saturating_add(1);
        } else {
            self.changed_samples = self.changed_samples.saturating_add(1);
        }
        self.last_seq = seq;

        if generation == self.last_generation {
            return None;
        }
        self.last_generation = generation;
        self.equal_samples = 0;
        Some(if generation == 0 { LeaveReason::Clean } else { LeaveReason::Restarted })
    }

    fn check_join(&mut self) -> SlotVerdict {
        if self.changed_samples < LIVE_THRESHOLD {
            return SlotVerdict::Same;
        }

        self.live = true;
        self.equal_samples = 0;
        SlotVerdict::Joined
    }

    fn check_leave(&mut self, generation_change: Option<LeaveReason>, dead_threshold: u32) -> SlotVerdict {
        if let Some(reason) = generation_change {
            // A restarted node is still writing. Keep its count of changed samples, so that it rejoins soon.
            self.live = false;
            return SlotVerdict::Left(reason);
        }

        if self.equal_samples >= dead_threshold {
            self.live = false;
            self.changed_samples = 0;
            return SlotVerdict::Left(LeaveReason::Silent);
        }

        if self.changed_samples > 0 {
            self.changed_samples = 0;
            self.equal_samples = 0;
        }
        SlotVerdict::Same
    }
}

#[cfg(test)]
mod tests {
    use SlotVerdict::{Joined, Same};

    use super::*;

    fn found(seq: u64, generation: u64) -> DecodedBlock {
        DecodedBlock { block: Block { seq, node: 1, generation, dead_ms: 62_000 }, cksum: 0, good: true }
    }

    /// Feeds in samples with these sequence numbers, and returns the last verdict. The earlier samples must
    /// not change the membership.
    fn feed_samples(slot: &mut Slot, seqs: &[u64]) -> SlotVerdict {
        let (last, before) = seqs.split_last().unwrap();
        for seq in before {
            assert_eq!(slot.check(&found(*seq, 7), 5), Same, "{seq} of {seqs:?}");
        }
        slot.check(&found(*last, 7), 5)
    }

    #[test]
    fn two_changes_make_a_node_live_and_one_resets_the_miss_count() {
        let mut slot = Slot::default();
        slot.populate(&found(10, 7));
        assert_eq!(feed_samples(&mut slot, &[10, 10, 10, 10, 10, 10, 12, 12, 11]), Joined);
        assert_eq!(
            feed_samples(&mut slot, &[11, 11, 11, 11, 11, 9, 9, 9, 9, 9, 9]),
            SlotVerdict::Left(LeaveReason::Silent)
        );
        assert_eq!(feed_samples(&mut slot, &[9, 3, 4]), Joined);
    }

    fn corrupt(seq: u64, generation: u64) -> DecodedBlock {
        DecodedBlock { good: false, ..found(seq, generation) }
    }

    /// A slot whose node has joined with generation 7.
    fn live_slot() -> Slot {
        let mut slot = Slot::default();
        slot.populate(&found(10, 7));
        assert_eq!(feed_samples(&mut slot, &[11, 12]), Joined);
        slot
    }

    #[test]
    fn block_with_a_bad_checksum_is_a_missed_heartbeat_whatever_it_contains() {
        let mut slot = live_slot();
        // As in the kernel, the first sample after a join never counts as a miss.
        assert_eq!(slot.check(&found(13, 7), 3), Same);

        let verdicts = [14, 15, 16].map(|seq| slot.check(&corrupt(seq, 8), 3));

        assert_eq!(verdicts, [Same, Same, SlotVerdict::Left(LeaveReason::Silent)]);
    }

    #[test]
    fn restarted_node_rejoins_only_with_a_valid_checksum() {
        let mut slot = live_slot();
        assert_eq!(slot.check(&found(13, 8), 5), SlotVerdict::Left(LeaveReason::Restarted));

        assert_eq!(slot.check(&corrupt(14, 8), 5), Same);
        assert_eq!(slot.check(&found(15, 8), 5), Joined);
    }

    #[test]
    fn new_generation_resets_the_miss_count() {
        let mut slot = live_slot();
        feed_samples(&mut slot, &[13, 13, 13]);
        assert_eq!(slot.equal_samples(), 2);

        slot.check(&found(13, 8), 5);

        assert_eq!(slot.equal_samples(), 0);
    }

    #[test]
    fn unchanged_slot_of_dead_node_is_skipped() {
        let bytes = |seq, generation| {
            let mut bytes = [0; 64];
            found(seq, generation).block.encode(&mut bytes);
            bytes
        };
        let mut slot = Slot::default();
        slot.populate(&found(10, 7));
        assert!(slot.can_skip(&bytes(10, 7)));
        let mut corrupt = bytes(10, 7);
        corrupt[60] = 1;
        assert!(slot.can_skip(&corrupt));
        assert!(!slot.can_skip(&bytes(11, 7)));
        assert!(!slot.can_skip(&bytes(10, 8)));
        assert!(!slot.can_skip(&[0; 27]));
        assert_eq!(feed_samples(&mut slot, &[11, 12]), Joined);
        assert!(!slot.can_skip(&bytes(12, 7)));
        // The node restarts one cycle after it joined. It rejoins at the next sample, although its slot is
        // unchanged.
        assert_eq!(slot.check(&found(13, 8), 5), SlotVerdict::Left(LeaveReason::Restarted));
        assert!(!slot.can_skip(&bytes(13, 8)));
        assert_eq!(slot.check(&found(13, 8), 5), Joined);
    }

    #[test]
    fn slot_with_exactly_enough_changes_to_rejoin_is_not_skipped() {
        let mut slot = live_slot();
        let restarted = found(12, 8);
        let mut bytes = [0; 64];
        restarted.block.encode(&mut bytes);

        assert_eq!(slot.check(&restarted, 5), SlotVerdict::Left(LeaveReason::Restarted));

        assert_eq!(slot.changed_samples, LIVE_THRESHOLD);
        assert!(!slot.can_skip(&bytes));
        assert_eq!(slot.check(&restarted, 5), Joined);
    }
}
