//! Fuzzes the decoding of a heartbeat slot and the liveness decision for it.

use uo2cb_core::heartbeat::disk::{Block, DecodedBlock, OwnSlotCheck, Slot, SlotVerdict};

use super::input_decoding::{Bytes, SLOT, corrupt, decode};
use crate::slot_model;

/// `last` is the previous (sequence number, generation) of the local node's slot.
fn expected_own_slot(last: (u64, u64), node: u8, found: &DecodedBlock) -> OwnSlotCheck {
    let Block { seq, node: other, generation, .. } = found.block;
    let (last_seq, last_generation) = last;
    if last_seq == 0 {
        OwnSlotCheck::First
    } else if other != node {
        OwnSlotCheck::OtherNode
    } else if generation != last_generation {
        OwnSlotCheck::Generation
    } else if seq != last_seq {
        OwnSlotCheck::Seq
    } else {
        OwnSlotCheck::Good
    }
}

/// `input` encodes the dead threshold and then the changes to the slot between samples.
pub(super) fn fuzz_slots(input: &[u8]) {
    let mut input = Bytes::new(input);
    let dead_threshold = 3 + input.below(6) as u32;
    let mut bytes = [0; SLOT];
    let mut slot = Slot::default();
    let mut expected = slot_model::Slot::default();

    while let Some(op) = input.op() {
        match op % 16 {
            0 => {
                let found = decode(&bytes);
                slot.populate(&found);
                expected = slot_model::Slot::new(&found);
            }
            1 => {
                let short = input.below(28);
                assert!(!Block::decode(&bytes[..short]).good, "good, with {short} bytes");
            }
            2..6 => {}
            _ => corrupt(&mut bytes, 1, &mut input),
        }

        let found = decode(&bytes);
        let before = slot;
        let node = input.below(3) as u8;
        assert_eq!(slot.check_own(node, &found), expected_own_slot(expected.last, node, &found), "own slot");
        let changed = found.good && expected.last != (found.block.seq, found.block.generation);
        assert_eq!(slot.changed_by(&found), changed, "news");

        let expected_verdict = expected.judge(&found, dead_threshold, true);
        let idle = slot.can_skip(&bytes);
        let verdict = slot.check(&found, dead_threshold);
        // A slot is idle if it is unchanged and its node is not live. The engine may skip such a slot, so a
        // skip must not change any later verdict. In half of the cases, simulate a skip by restoring the
        // slot's previous state.
        assert!(!idle || verdict == SlotVerdict::Same, "idle");
        if idle && input.below(2) == 1 {
            slot = before;
        }

        assert_eq!(verdict, expected_verdict, "verdict");
        if !found.good && !before.is_live() {
            assert_eq!(slot, before, "taken from a block with a wrong checksum");
        }
        assert_eq!(slot.is_live(), expected.live);
    }
}
