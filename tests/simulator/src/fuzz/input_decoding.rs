//! Turns fuzzer input into choices. Also has an independent slot decoder, written from the specification
//! alone.

use std::ops::Range;

use uo2cb_core::heartbeat::disk::{Block, DecodedBlock};

/// The size of a slot in bytes.
pub(super) const SLOT: usize = 512;
/// The bytes of a slot that hold its checksum.
const CHECKSUM: Range<usize> = 12..16;

/// A cursor over the fuzzer input. Reading past the end yields zeros.
pub(super) struct Bytes<'a>(&'a [u8]);

impl<'a> Bytes<'a> {
    pub(super) fn new(input: &'a [u8]) -> Self {
        Self(input)
    }

    /// The next byte, or `None` at the end of the input.
    pub(super) fn op(&mut self) -> Option<u8> {
        let (first, rest) = self.0.split_first()?;
        self.0 = rest;
        Some(*first)
    }

    pub(super) fn byte(&mut self) -> u8 {
        self.op().unwrap_or(0)
    }

    pub(super) fn below(&mut self, bound: usize) -> usize {
        usize::from(self.byte()) % bound
    }

    pub(super) fn number(&mut self) -> u64 {
        (0..8).fold(0, |number, _| number << 8 | u64::from(self.byte()))
    }
}

/// Advances a CRC-32 remainder by eight zero bits, using the reflected polynomial.
pub(super) const fn crc32_step(mut remainder: u32) -> u32 {
    let mut bit = 0;
    while bit < 8 {
        remainder = if remainder & 1 == 1 { remainder >> 1 ^ 0xEDB8_8320 } else { remainder >> 1 };
        bit += 1;
    }
    remainder
}

const CRC32_TABLE: [u32; 256] = {
    let mut table = [0; 256];
    let mut at = 0;
    while at < 256 {
        table[at] = crc32_step(at as u32);
        at += 1;
    }
    table
};

/// Computes a slot's checksum, with the checksum field taken as zero.
fn crc32_le(slot: &[u8]) -> u32 {
    slot.iter().enumerate().fold(0, |rest: u32, (at, byte)| {
        let byte = if CHECKSUM.contains(&at) { 0 } else { *byte };
        rest >> 8 ^ CRC32_TABLE[usize::from(rest as u8 ^ byte)]
    })
}

fn read_le(slot: &[u8], from: usize, count: usize) -> u64 {
    (0..count).rev().fold(0, |number, at| number << 8 | u64::from(slot[from + at]))
}

/// Decodes a slot, and asserts that core's decoder gives the same result.
pub(super) fn decode(slot: &[u8]) -> DecodedBlock {
    let block = Block {
        seq: read_le(slot, 0, 8),
        node: slot[8],
        generation: read_le(slot, 16, 8),
        dead_ms: read_le(slot, 24, 4) as u32,
    };
    let cksum = read_le(slot, CHECKSUM.start, CHECKSUM.len()) as u32;
    let expected = DecodedBlock { block, cksum, good: cksum == crc32_le(slot) };
    let found = Block::decode(slot);
    assert_eq!(found, expected, "decoded");
    found
}

/// Modifies a slot as its owner, another node or a faulty disk would.
pub(super) fn corrupt(slot: &mut [u8], num: u8, input: &mut Bytes<'_>) {
    let old = Block::decode(slot).block;
    let block = match input.below(12) {
        // A normal heartbeat is more likely than any other change.
        0..3 => Block { seq: old.seq.wrapping_add(1), node: num, ..old },
        3 => Block { seq: input.byte().into(), ..old },
        4 => {
            let seq = input.number();
            let node = input.byte();
            Block { seq, node, generation: input.number(), dead_ms: input.byte().into() }
        }
        5 => Block { generation: input.byte().into(), ..old },
        // A clean shutdown.
        6 => Block { seq: old.seq.wrapping_add(1), generation: 0, ..old },
        7 => Block { node: input.byte(), ..old },
        // Flip one bit. Its offset needs two bytes of input.
        8 => {
            let at = input.below(256) + 256 * input.below(2);
            slot[at] ^= 1 << input.below(8);
            return;
        }
        9 => {
            let from = input.below(256);
            let count = input.below(32);
            for byte in &mut slot[from..from + count] {
                *byte = input.byte();
            }
            return;
        }
        10 => {
            slot.fill(input.byte());
            return;
        }
        // Make the checksum valid for the slot's current contents.
        _ => {
            let cksum = crc32_le(slot);
            slot[CHECKSUM].copy_from_slice(&cksum.to_le_bytes());
            return;
        }
    };

    block.encode(slot);
    assert_eq!(decode(slot), DecodedBlock { block, cksum: crc32_le(slot), good: true }, "encoded");
    assert!(slot[28..].iter().chain(&slot[9..12]).all(|byte| *byte == 0), "not empty behind the fields");
}
