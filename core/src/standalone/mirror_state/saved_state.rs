//! The state that a daemon leaves for its successor, on the private disk of each region.

use alloc::vec::Vec;
use core::time::Duration;

use super::marker::{Marker, little_endian};
use super::peer::Peer;
use super::{MirrorState, Phase, Region};
use crate::ids::{NodeNum, NodeSet};

const SAVED_MAGIC: &[u8] = b"uo2s";

impl MirrorState {
    /// The largest result of [`save`](Self::save).
    pub const MAX_SAVED_BYTES: usize = SAVED_MAGIC.len() + 1 + NodeNum::LIMIT as usize * Peer::SAVED_BYTES;

    /// Encodes the knowledge about a region that a restarted daemon needs. Store it before writing the heartbeats.
    pub fn save(&self, name: &str) -> Vec<u8> {
        let Some(region) = self.regions.get(name) else { return Vec::new() };
        let mut bytes = SAVED_MAGIC.to_vec();
        bytes.push(region.peers.len() as u8);
        for (node, peer) in &region.peers {
            let mut saved = peer.save();
            saved[0] = node.get();
            // The next daemon restores the local link, so it must also link the nodes for which a tool may wait.
            saved[1] |= u8::from(region.phase == Phase::Stopping && self.is_live_in(name, *node));
            bytes.extend(saved);
        }
        bytes
    }

    /// Takes over a region with the user heartbeat that an earlier daemon has left in the kernel. Daemons up to version
    /// 0.9.0 have `saved` nothing. Their linked peers are those that are `beating`.
    pub fn restore(&mut self, name: &str, local: NodeNum, saved: &[u8], beating: NodeSet) {
        let peers = match saved.strip_prefix(SAVED_MAGIC).and_then(<[u8]>::split_first) {
            Some((count, entries)) => {
                let entries = entries.chunks_exact(Peer::SAVED_BYTES).take((*count).into());
                entries
                    .filter_map(|entry| Some((NodeNum::new(entry[0].into())?, Peer::restore(entry))))
                    .collect()
            }
            None => beating.iter().map(|node| (node, Peer { is_linked: true, ..Peer::default() })).collect(),
        };

        self.configured.extend(&beating);
        let region = Region {
            has_markers: true,
            local: Some(local),
            is_local_up: true,
            phase: Phase::Joined,
            peers,
            ..Region::default()
        };
        self.regions.insert(name.into(), region);
    }
}

impl Peer {
    /// The size of the result of [`save`](Self::save).
    const SAVED_BYTES: usize = 48;

    /// Encodes what the next daemon cannot observe again. Byte 0 is left for the node's number.
    fn save(&self) -> [u8; Self::SAVED_BYTES] {
        let mut bytes = [0; Self::SAVED_BYTES];
        bytes[1] = self.is_linked.into();
        bytes[2] = u8::from(self.is_link_new) | u8::from(self.is_held_back) << 1;
        bytes[3] = self.is_dismissed.into();
        // Version 0.9.1 has saved 0 here.
        let age = self.marker.seq.wrapping_sub(self.marker.generation) as u32;
        bytes[4..8].copy_from_slice(&age.wrapping_add(1).to_le_bytes());

        let nanos = |time: Option<Duration>| time.map_or(u64::MAX, |time| time.as_nanos() as u64);
        let numbers = [
            self.marker.generation,
            nanos(self.unlinked_at),
            nanos(self.dead_by),
            nanos(Some(self.absent_at)),
            nanos(Some(self.linked_at)),
        ];
        for (field, number) in bytes[8..].chunks_exact_mut(8).zip(numbers) {
            field.copy_from_slice(&number.to_le_bytes());
        }
        bytes
    }

    fn restore(bytes: &[u8]) -> Self {
        let number = |at: usize| little_endian(&bytes[at..at + 8]);
        let time = |at| (number(at) != u64::MAX).then(|| Duration::from_nanos(number(at)));
        let generation = number(8);
        let seq = little_endian(&bytes[4..8]).checked_sub(1).map_or(0, |age| generation.wrapping_add(age));

        Self {
            is_linked: bytes[1] != 0,
            is_link_new: bytes[2] & 1 != 0,
            is_held_back: bytes[2] & 2 != 0,
            is_dismissed: bytes[3] != 0,
            marker: Marker { seq, generation, details: None },
            unlinked_at: time(16),
            dead_by: time(24),
            absent_at: time(32).unwrap_or_default(),
            linked_at: time(40).unwrap_or_default(),
            ..Self::default()
        }
    }
}
