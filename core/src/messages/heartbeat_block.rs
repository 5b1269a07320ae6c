//! The block that a node writes into its slot (`struct o2hb_disk_heartbeat_block`).

use core::time::Duration;

use crc32fast::Hasher;

/// The heartbeat interval (`O2HB_REGION_TIMEOUT_MS`).
pub const PERIOD: Duration = Duration::from_millis(2000);
/// Wall-clock seconds are clamped to this value (the year 3058) when they are used as a sequence number.
const CLOCK_LIMIT: u64 = 1 << 35;
/// Sequence numbers at or above this limit are invalid even if the checksum matches. A healthy node never
/// reaches the limit. Its clock value is capped at `CLOCK_LIMIT`, and counting up from there takes 2000
/// years.
pub const SEQ_LIMIT: u64 = 1 << 36;

/// Returns the next sequence number. It is the wall clock in seconds, but at least `last` + 1, so that a
/// stopped or rewound clock does not make this node look dead. `last` is 0 before the first write.
pub fn next_seq(last: u64, clock: Duration) -> u64 {
    clock.as_secs().min(CLOCK_LIMIT).max(last.saturating_add(1))
}

/// The fields of a block, without its checksum.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Block {
    /// The wall-clock seconds at the time of the write, or the previous `seq` + 1 if that is greater.
    pub seq: u64,
    /// Node number.
    pub node: u8,
    /// A random value chosen each time the region starts. Zero marks a clean stop.
    pub generation: u64,
    /// The writer's dead threshold, in milliseconds.
    pub dead_ms: u32,
}

/// A block as read from the disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DecodedBlock {
    /// The decoded fields. They are meaningless if the checksum does not match.
    pub block: Block,
    /// The stored checksum.
    pub cksum: u32,
    /// Whether the stored checksum matches.
    pub good: bool,
}

/// The result of comparing the local node's slot with the block last written to it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OwnSlotCheck {
    /// There is no earlier block to compare with.
    First,
    /// The slot is unchanged.
    Good,
    /// The node number differs.
    OtherNode,
    /// The generation differs.
    Generation,
    /// The sequence number differs, so a write was lost or reordered.
    Seq,
}

impl Block {
    /// Bytes at the start of a slot that carry fields; the rest of the slot is zero.
    pub const FIELDS: usize = 28;

    /// Writes the block to the start of `slot` and zeroes the rest of the slot. If `slot` is too short for
    /// the fields, it is left unchanged. No real device has slots that small.
    pub fn encode(&self, slot: &mut [u8]) {
        if slot.len() < Self::FIELDS {
            return;
        }

        slot.fill(0);
        slot[0..8].copy_from_slice(&self.seq.to_le_bytes());
        slot[8] = self.node;
        slot[16..24].copy_from_slice(&self.generation.to_le_bytes());
        slot[24..28].copy_from_slice(&self.dead_ms.to_le_bytes());
        Self::update_checksum(slot);
    }

    /// Stores the checksum of the whole `slot`, which must be long enough for the fields.
    pub fn update_checksum(slot: &mut [u8]) {
        let cksum = checksum(slot);
        slot[12..16].copy_from_slice(&cksum.to_le_bytes());
    }

    /// Decodes a slot. A buffer that is too short is treated as a checksum mismatch.
    pub fn decode(slot: &[u8]) -> DecodedBlock {
        let Some((block, cksum)) = Self::fields(slot) else { return DecodedBlock::default() };
        DecodedBlock { block, cksum, good: cksum == checksum(slot) }
    }

    /// Returns the fields and the stored checksum, which is not verified.
    pub fn fields(slot: &[u8]) -> Option<(Self, u32)> {
        let block = Self {
            seq: u64::from_le_bytes(field(slot, 0)?),
            node: *slot.get(8)?,
            generation: u64::from_le_bytes(field(slot, 16)?),
            dead_ms: u32::from_le_bytes(field(slot, 24)?),
        };
        let cksum = u32::from_le_bytes(field(slot, 12)?);
        Some((block, cksum))
    }
}

fn field<const N: usize>(slot: &[u8], at: usize) -> Option<[u8; N]> {
    slot.get(at..at + N)?.try_into().ok()
}

/// The kernel's `crc32_le` with seed 0 over the whole slot, with the checksum field treated as zero.
fn checksum(slot: &[u8]) -> u32 {
    // zlib's crc32 inverts both its initial and its final value. This seed and the `!` below undo the
    // inversions.
    let mut hasher = Hasher::new_with_initial(u32::MAX);
    let mut start = [0; 16];
    start[..12].copy_from_slice(&slot[..12]);
    hasher.update(&start);
    hasher.update(&slot[16..]);
    !hasher.finalize()
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIELDS: usize = Block::FIELDS;

    fn slot(fields: [u8; FIELDS]) -> [u8; 512] {
        let mut slot = [0; 512];
        slot[..FIELDS].copy_from_slice(&fields);
        slot
    }

    /// The block that a kernel wrote when node 0 stopped cleanly.
    const STOPPED: [u8; FIELDS] = [
        0x27, 0x86, 0x02, 0x6b, 0, 0, 0, 0, 0, 0, 0, 0, 0x31, 0xd8, 0xcf, 0x66, 0, 0, 0, 0, 0, 0, 0, 0, 0x30,
        0xf2, 0, 0,
    ];
    /// A block that a kernel wrote while node 0 was heartbeating.
    const ALIVE: [u8; FIELDS] = [
        0x92, 0x8b, 0x02, 0x6b, 0, 0, 0, 0, 0, 0, 0, 0, 0xec, 0xdc, 0xf3, 0x0f, 0x00, 0xdb, 0x96, 0x08, 0xc5,
        0xd6, 0xa9, 0x73, 0x30, 0xf2, 0, 0,
    ];

    #[test]
    fn kernel_blocks_round_trip() {
        let stopped = Block { seq: 0x6b02_8627, node: 0, generation: 0, dead_ms: 62_000 };
        let alive = Block { seq: 0x6b02_8b92, node: 0, generation: 0x73a9_d6c5_0896_db00, dead_ms: 62_000 };
        for (fields, block, cksum) in [(STOPPED, stopped, 0x66cf_d831), (ALIVE, alive, 0x0ff3_dcec)] {
            assert_eq!(Block::decode(&slot(fields)), DecodedBlock { block, cksum, good: true });
            let mut written = [0xff; 512];
            block.encode(&mut written);
            assert_eq!(written, slot(fields));
        }
    }

    #[test]
    fn short_buffer_is_not_a_valid_block() {
        for length in 0..FIELDS {
            assert!(!Block::decode(&[0; FIELDS][..length]).good);
            Block::default().encode(&mut [0; FIELDS][..length]);
        }
    }
}
