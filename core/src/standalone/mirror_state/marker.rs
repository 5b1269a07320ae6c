//! Presence markers, which a node writes to its slot in a volume's heartbeat area while it may use the volume.
//!
//! A marker is a heartbeat block. Versions after 0.9.0 add these little-endian fields, which the block's checksum
//! covers. Kernels and earlier versions ignore them.
//!
//! | Offset | Field |
//! |---|---|
//! | 32 | `uo2m` |
//! | 36 | 1 if the node is waiting to join, otherwise 0 |
//! | 37 | The number of acknowledgments |
//! | 40 | The boot ID (64 bits) |
//! | 48 | The uptime in milliseconds (64 bits) |
//! | 56 | The acknowledgments. Each has a node number (8 bits) and the low 32 bits of a generation |
//! | 504 | A value without meaning (64 bits), which shows whether two devices are the same disk |

use alloc::vec::Vec;
use core::time::Duration;

use crate::heartbeat::disk::Block;
use crate::heartbeat::kernel_mirror::DEAD_MS;
use crate::ids::NodeNum;

const MAGIC: &[u8] = b"uo2m";
const ACKNOWLEDGMENTS: core::ops::Range<usize> = 56..504;
const ACKNOWLEDGMENT_BYTES: usize = 5;

/// The contents of a slot. The default is a slot that has never been written.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Marker {
    pub(super) seq: u64,
    /// Identifies one join of the node. It is 0 if no kernel has the node in this volume any more.
    pub(super) generation: u64,
    pub(super) details: Option<Details>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Details {
    /// Whether the node has rebooted and is waiting to join. The marker then keeps the crashed generation.
    pub(super) is_waiting: bool,
    pub(super) boot: u64,
    pub(super) uptime: Duration,
    /// The dead nodes that the writer's kernel no longer has, each with the generation of its marker.
    pub(super) acknowledged: Vec<(u8, u32)>,
}

impl Marker {
    pub(super) fn is_waiting(&self) -> bool {
        self.details.as_ref().is_some_and(|details| details.is_waiting)
    }

    pub(super) fn boot(&self) -> Option<u64> {
        self.details.as_ref().map(|details| details.boot)
    }

    pub(super) fn acknowledges(&self, node: NodeNum, generation: u64) -> bool {
        let entry = (node.get(), generation as u32);
        self.details.as_ref().is_some_and(|details| details.acknowledged.contains(&entry))
    }

    /// Decodes a slot of at least 512 bytes.
    pub fn decode(slot: &[u8]) -> Self {
        let Block { seq, generation, .. } = Block::fields(slot).unwrap_or_default().0;
        let details = (&slot[32..36] == MAGIC).then(|| {
            let entries = slot[ACKNOWLEDGMENTS].chunks_exact(ACKNOWLEDGMENT_BYTES).take(slot[37].into());
            Details {
                is_waiting: slot[36] != 0,
                boot: little_endian(&slot[40..48]),
                uptime: Duration::from_millis(little_endian(&slot[48..56])),
                acknowledged: entries.map(|entry| (entry[0], little_endian(&entry[1..]) as u32)).collect(),
            }
        });
        Self { seq, generation, details }
    }

    /// Fills the slot of `node`, which has at least 512 bytes. Omits the acknowledgments that do not fit. They follow
    /// in a later marker, once the first dead nodes have been cleared.
    pub fn encode(&self, node: NodeNum, slot: &mut [u8]) {
        Block { seq: self.seq, node: node.get(), generation: self.generation, dead_ms: DEAD_MS }.encode(slot);
        let Some(details) = &self.details else { return };

        let mut count = 0;
        let entries = slot[ACKNOWLEDGMENTS].chunks_exact_mut(ACKNOWLEDGMENT_BYTES);
        for (entry, (node, generation)) in entries.zip(&details.acknowledged) {
            entry[0] = *node;
            entry[1..].copy_from_slice(&generation.to_le_bytes());
            count += 1;
        }

        slot[32..36].copy_from_slice(MAGIC);
        slot[36] = details.is_waiting.into();
        slot[37] = count;
        slot[40..48].copy_from_slice(&details.boot.to_le_bytes());
        slot[48..56].copy_from_slice(&(details.uptime.as_millis() as u64).to_le_bytes());
        Block::update_checksum(slot);
    }

    /// Changes the bytes of a slot without changing the marker in it.
    pub fn tag(slot: &mut [u8], tag: u64) {
        slot[504..512].copy_from_slice(&tag.to_le_bytes());
        Block::update_checksum(slot);
    }
}

pub(super) fn little_endian(bytes: &[u8]) -> u64 {
    bytes.iter().rev().fold(0, |number, byte| number << 8 | u64::from(*byte))
}
