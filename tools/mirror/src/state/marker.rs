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
//! | 48 | Ignored (64 bits). Versions up to 1.0.0 wrote their uptime here |
//! | 56 | The acknowledgments. Each has a node number (8 bits) and a marker's token (32 bits), or [`HOLD`] |
//! | 496 | The writer's IPv4 address and port, in network byte order. Version 0.9.1 omits them |
//! | 504 | A value without meaning (64 bits), which shows whether two devices are the same disk |

use std::net::SocketAddrV4;
use std::time::Duration;

use uo2cb_core::NodeNum;
use uo2cb_core::heartbeat::disk::Block;

use crate::synthetic_heartbeat::DEAD_MS;

const MAGIC: &[u8] = b"uo2m";
const ACKNOWLEDGMENTS: std::ops::Range<usize> = 56..496;
const ADDRESS: std::ops::Range<usize> = 496..502;
const ACKNOWLEDGMENT_BYTES: usize = 5;
pub(super) const MAX_ACKNOWLEDGMENTS: usize =
    (ACKNOWLEDGMENTS.end - ACKNOWLEDGMENTS.start) / ACKNOWLEDGMENT_BYTES;
/// In place of a token, tells a node not to join, because the writer's kernel is about to take it down.
pub(super) const HOLD: u32 = 0;

/// The contents of a slot. The default is a slot that has never been written.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Marker {
    pub(super) seq: u64,
    /// Identifies one join of the node. It is 0 if no kernel has the node in this volume any more.
    pub(super) generation: u64,
    pub(super) details: Option<Details>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Details {
    /// Whether the node has rebooted and is waiting to join. The generation is then the last `seq` of the crashed
    /// incarnation plus 1. Version 0.9.1 keeps the crashed generation instead.
    pub(super) is_waiting: bool,
    pub(super) boot: u64,
    pub(super) address: [u8; 6],
    /// The dead nodes that the writer's kernel no longer has, each with the token of its marker. Also the nodes that
    /// must not join, each with [`HOLD`].
    pub(super) acknowledged: Vec<(u8, u32)>,
}

impl Marker {
    pub(super) fn is_waiting(&self) -> bool {
        self.details.as_ref().is_some_and(|details| details.is_waiting)
    }

    pub(super) fn boot(&self) -> Option<u64> {
        self.details.as_ref().map(|details| details.boot)
    }

    /// Whether the node has left the volume.
    pub(super) fn is_final(&self) -> bool {
        self.generation == 0 && self.seq != 0
    }

    pub(super) fn is_from(&self, address: SocketAddrV4) -> bool {
        self.details.as_ref().is_some_and(|details| details.address == encode_address(address))
    }

    /// The generation with which a rebooted node waits, if it finds this marker in its slot.
    pub(super) fn waiting_generation(&self) -> u64 {
        if self.is_waiting() { self.generation } else { self.seq.saturating_add(1) }
    }

    /// Whether the node has written nothing since the marker `known`, except that it is waiting.
    pub(super) fn shows_no_activity_since(&self, known: &Self) -> bool {
        if self.is_waiting() {
            return known.generation != 0
                && [known.generation, known.waiting_generation()].contains(&self.generation);
        }
        // The saved state of version 0.9.1 has no `seq`.
        self.generation == known.generation
            && (self.seq == known.seq || known.seq == 0 && known.generation != 0)
    }

    /// The value by which an acknowledgment names this marker. If the writer was wrongly considered dead, its next
    /// marker has another token. So has its first marker after a reboot.
    pub(super) fn token(&self) -> u32 {
        let number = if self.is_waiting() { self.generation } else { self.seq };
        if number as u32 == HOLD { u32::MAX / 2 } else { number as u32 }
    }

    pub(super) fn acknowledges(&self, node: NodeNum, token: u32) -> bool {
        let entry = (node.get(), token);
        self.details.as_ref().is_some_and(|details| details.acknowledged.contains(&entry))
    }

    pub(super) fn requests_hold(&self, node: NodeNum) -> bool {
        self.acknowledges(node, HOLD)
    }

    /// Decodes a slot of at least 512 bytes.
    pub(crate) fn decode(slot: &[u8]) -> Self {
        let Block { seq, generation, .. } = Block::fields(slot).unwrap_or_default().0;
        let details = (&slot[32..36] == MAGIC).then(|| {
            let entries = slot[ACKNOWLEDGMENTS].chunks_exact(ACKNOWLEDGMENT_BYTES).take(slot[37].into());
            Details {
                is_waiting: slot[36] != 0,
                boot: little_endian(&slot[40..48]),
                address: slot[ADDRESS].try_into().unwrap_or_default(),
                acknowledged: entries.map(|entry| (entry[0], little_endian(&entry[1..]) as u32)).collect(),
            }
        });
        Self { seq, generation, details }
    }

    /// Fills the slot of `node`, which has at least 512 bytes.
    pub(crate) fn encode(&self, node: NodeNum, slot: &mut [u8]) {
        Block { seq: self.seq, node: node.get(), generation: self.generation, dead_ms: DEAD_MS }.encode(slot);
        let Some(details) = &self.details else { return };

        let mut count = 0;
        let entries = slot[ACKNOWLEDGMENTS].chunks_exact_mut(ACKNOWLEDGMENT_BYTES);
        for (entry, (node, token)) in entries.zip(&details.acknowledged) {
            entry[0] = *node;
            entry[1..].copy_from_slice(&token.to_le_bytes());
            count += 1;
        }

        slot[32..36].copy_from_slice(MAGIC);
        slot[36] = details.is_waiting.into();
        slot[37] = count;
        slot[40..48].copy_from_slice(&details.boot.to_le_bytes());
        slot[ADDRESS].copy_from_slice(&details.address);
        Block::update_checksum(slot);
    }

    /// Changes the bytes of a slot without changing the marker in it.
    pub(crate) fn tag(slot: &mut [u8], tag: u64) {
        slot[504..512].copy_from_slice(&tag.to_le_bytes());
        Block::update_checksum(slot);
    }
}

/// Whether one of a volume's `markers` reports that the writer of `marker` is dead.
pub(super) fn is_acknowledged(markers: &[Marker], node: NodeNum, marker: &Marker) -> bool {
    markers.iter().any(|other| other.acknowledges(node, marker.token()))
}

pub(super) fn encode_address(address: SocketAddrV4) -> [u8; 6] {
    let [a, b, c, d] = address.ip().octets();
    let [high, low] = address.port().to_be_bytes();
    [a, b, c, d, high, low]
}

pub(super) fn little_endian(bytes: &[u8]) -> u64 {
    bytes.iter().rev().fold(0, |number, byte| number << 8 | u64::from(*byte))
}

/// One read of a volume's heartbeat area.
#[derive(Debug)]
pub(crate) struct MarkerRead {
    /// The time just before the read.
    pub began: Duration,
    /// The time just after the read.
    pub ended: Duration,
    /// The wall-clock time, since the Unix epoch.
    pub unix: Duration,
    /// The contents of all slots, in order.
    pub markers: Vec<Marker>,
}

impl MarkerRead {
    pub(super) fn slots(&self) -> impl Iterator<Item = (NodeNum, &Marker)> {
        (0..).map_while(NodeNum::new).zip(&self.markers)
    }
}
