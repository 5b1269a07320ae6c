//! The state that a daemon leaves for its successor, on the private disk of each region. It has what the successor
//! cannot observe again.
//!
//! The format is `uo2s`, the number of peers (8 bits), and an entry for each. Numbers are little-endian. A time is in
//! nanoseconds, and has all bits set if it is missing.
//!
//! | Offset | Field |
//! |---|---|
//! | 0 | The node number |
//! | 1 | 1 if the successor must link the node, otherwise 0 |
//! | 2 | [`IS_NEW`] and [`IS_HELD_BACK`] |
//! | 3 | 1 if [`Link::is_dismissed`], otherwise 0 |
//! | 4 | The marker's `seq` minus its generation, plus 1 (32 bits). Version 0.9.1 has 0 here |
//! | 8 | The marker's generation (64 bits) |
//! | 16 | [`Link::unlinked_at`] |
//! | 24 | [`Death::dead_by`] |
//! | 32 | [`Death::absent_at`] |
//! | 40 | [`Link::linked_at`] |

use std::collections::BTreeMap;
use std::time::Duration;

use uo2cb_core::{NodeNum, NodeSet};

use super::marker::{Marker, little_endian};
use super::peer::{Death, Link, Peer, Slot};
use super::{MirrorState, Phase, Region};

const MAGIC: &[u8] = b"uo2s";
const ENTRY_BYTES: usize = 48;
const IS_NEW: u8 = 1;
const IS_HELD_BACK: u8 = 2;

impl MirrorState {
    /// The largest result of [`save`](Self::save).
    pub(crate) const MAX_SAVED_BYTES: usize = MAGIC.len() + 1 + NodeNum::LIMIT as usize * ENTRY_BYTES;

    /// Encodes the knowledge about a region that a restarted daemon needs. Store it before writing the heartbeats.
    pub(crate) fn save(&self, name: &str) -> Vec<u8> {
        let Some(region) = self.regions.get(name) else { return Vec::new() };
        let mut bytes = MAGIC.to_vec();
        bytes.push(region.peers.len() as u8);

        for (&node, peer) in &region.peers {
            // The next daemon restores the local link, so it must also link the nodes for which a tool may wait.
            let is_awaited = region.is_stopping() && self.is_live_in(name, node);
            let link = Link { exists: peer.link.exists || is_awaited, ..peer.link };
            bytes.extend(encode_entry(node, &link, &peer.slot.marker, &peer.death));
        }
        bytes
    }

    /// Takes over a region with the user heartbeat that an earlier daemon has left in the kernel.
    pub(crate) fn restore(&mut self, name: &str, local: NodeNum, saved: &[u8], beating: NodeSet) {
        let peers = match saved.strip_prefix(MAGIC).and_then(<[u8]>::split_first) {
            Some((count, entries)) => {
                entries.chunks_exact(ENTRY_BYTES).take((*count).into()).filter_map(decode_entry).collect()
            }
            None => BTreeMap::new(),
        };

        self.configured.extend(&beating);
        let region = Region {
            has_markers: true,
            local: Some(local),
            is_local_up: true,
            phase: Phase::Joined { generation: 0, is_ready: false },
            peers,
            ..Region::default()
        };
        self.regions.insert(name.into(), region);
    }
}

fn encode_entry(node: NodeNum, link: &Link, marker: &Marker, death: &Death) -> [u8; ENTRY_BYTES] {
    let mut bytes = [0; ENTRY_BYTES];
    bytes[0] = node.get();
    bytes[1] = link.exists.into();
    bytes[2] = (u8::from(link.is_new) * IS_NEW) | (u8::from(link.is_held_back) * IS_HELD_BACK);
    bytes[3] = link.is_dismissed.into();
    let age = marker.seq.wrapping_sub(marker.generation) as u32;
    bytes[4..8].copy_from_slice(&age.wrapping_add(1).to_le_bytes());

    let nanos = |time: Option<Duration>| time.map_or(u64::MAX, |time| time.as_nanos() as u64);
    let numbers = [
        marker.generation,
        nanos(link.unlinked_at),
        nanos(death.dead_by),
        nanos(Some(death.absent_at)),
        nanos(Some(link.linked_at)),
    ];
    for (field, number) in bytes[8..].chunks_exact_mut(8).zip(numbers) {
        field.copy_from_slice(&number.to_le_bytes());
    }
    bytes
}

fn decode_entry(bytes: &[u8]) -> Option<(NodeNum, Peer)> {
    let node = NodeNum::new(bytes[0].into())?;
    let number = |at: usize| little_endian(&bytes[at..at + 8]);
    let time = |at| (number(at) != u64::MAX).then(|| Duration::from_nanos(number(at)));

    let link = Link {
        exists: bytes[1] != 0,
        is_new: bytes[2] & IS_NEW != 0,
        is_held_back: bytes[2] & IS_HELD_BACK != 0,
        is_dismissed: bytes[3] != 0,
        unlinked_at: time(16),
        linked_at: time(40).unwrap_or_default(),
    };
    let generation = number(8);
    let seq = little_endian(&bytes[4..8]).checked_sub(1).map_or(0, |age| generation.wrapping_add(age));
    let slot = Slot { marker: Marker { seq, generation, details: None }, ..Slot::default() };
    let death = Death { dead_by: time(24), absent_at: time(32).unwrap_or_default() };
    Some((node, Peer { link, slot, death }))
}
