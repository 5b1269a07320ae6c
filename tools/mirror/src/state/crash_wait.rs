//! Decides when a node with the disk heartbeat may start its first region.
//!
//! A peer's kernel learns of a death only when the node leaves its last region. A node that has crashed must therefore
//! start no region until it has timed out in all of its earlier ones. Its slot there is still *occupied*: it has no
//! final block.
//!
//! A peer counts its own heartbeat cycles towards the dead threshold, so the node counts that peer's heartbeats.

use std::collections::BTreeMap;
use std::time::Duration;

use uo2cb_core::NodeNum;
use uo2cb_core::heartbeat::disk::{Block, PERIOD};

use crate::synthetic_heartbeat::DEAD_MS;

/// Allows for the cycle that reads the last heartbeat, and for late cycles, which a peer does not count.
const EXTRA_BEATS: u32 = 4;

/// What the node knows about its earlier regions.
#[derive(Debug, Default)]
pub(crate) struct CrashWait {
    disks: BTreeMap<String, Disk>,
    is_over: bool,
}

#[derive(Debug)]
struct Disk {
    is_being_read: bool,
    found_at: Duration,
    /// The peers that may still consider the node alive, or `None` before the first successful read.
    peers: Option<BTreeMap<NodeNum, Peer>>,
}

#[derive(Debug)]
struct Peer {
    block: Block,
    beats: u32,
    changed_at: Duration,
}

impl Peer {
    /// `threshold` is the local dead threshold. It applies if the peer's block has none.
    fn beats_to_await(&self, threshold: u32) -> u32 {
        let threshold = match self.block.dead_ms {
            0 | DEAD_MS => threshold,
            dead_ms => dead_ms / PERIOD.as_millis() as u32,
        };
        threshold.saturating_add(EXTRA_BEATS)
    }

    /// A peer that has been silent for its dead time has crashed or fenced itself.
    fn is_awaited(&self, now: Duration, threshold: u32) -> bool {
        let beats = self.beats_to_await(threshold);
        self.beats < beats && now < self.changed_at + PERIOD * beats
    }
}

impl Disk {
    /// The heartbeats on an unreadable disk cannot be counted, so only the time counts there.
    fn is_awaited(&self, now: Duration, threshold: u32) -> bool {
        match &self.peers {
            Some(peers) => peers.values().any(|peer| peer.is_awaited(now, threshold)),
            None => now < self.found_at + PERIOD * threshold.saturating_add(EXTRA_BEATS),
        }
    }
}

impl CrashWait {
    /// Reports that an earlier boot ended with a running region, according to `source`. The region's disk may not
    /// be attached now, so it counts as unreadable since the boot.
    pub(crate) fn crashed_before_boot(&mut self, source: String) {
        self.disks.insert(source, Disk { is_being_read: false, found_at: Duration::ZERO, peers: None });
    }

    /// Returns whether the caller must read the slots on a disk, and report them with [`slots_read`](Self::slots_read).
    #[must_use]
    pub(crate) fn begin_read(&mut self, now: Duration, name: &str) -> bool {
        let disk = self.disks.entry(name.into()).or_insert(Disk {
            is_being_read: false,
            found_at: now,
            peers: None,
        });
        let must_read = !disk.is_being_read && disk.peers.as_ref().is_none_or(|peers| !peers.is_empty());
        disk.is_being_read |= must_read;
        must_read
    }

    /// Takes in all slots of a disk, in order. `slots` is empty if the disk has none, and `None` after an error.
    pub(crate) fn slots_read(&mut self, now: Duration, name: &str, local: NodeNum, slots: Option<&[Block]>) {
        let Some(disk) = self.disks.get_mut(name) else { return };
        disk.is_being_read = false;
        let Some(slots) = slots else { return };

        let block_of =
            |node: NodeNum| slots.get(usize::from(node.get())).filter(|block| **block != Block::default());
        let peers = disk.peers.get_or_insert_with(|| {
            let has_crashed = block_of(local).is_some_and(|block| block.generation != 0);
            let all = (0..).map_while(NodeNum::new).zip(slots);
            all.filter(|(node, block)| has_crashed && *node != local && block.generation != 0)
                .map(|(node, block)| (node, Peer { block: *block, beats: 0, changed_at: now }))
                .collect()
        });

        peers.retain(|node, peer| {
            let Some(block) = block_of(*node) else { return true };
            // A peer that has stopped or restarted the region has forgotten the node there.
            if block.generation != peer.block.generation {
                return false;
            }
            if block.seq != peer.block.seq {
                *peer = Peer { block: *block, beats: peer.beats + 1, changed_at: now };
            }
            true
        });
    }

    /// The disks on which a peer may still consider the node alive.
    pub(crate) fn awaited_disks(&self, now: Duration, threshold: u32) -> Vec<String> {
        let awaited = self.disks.iter().filter(|(_, disk)| !self.is_over && disk.is_awaited(now, threshold));
        awaited.map(|(name, _)| name.clone()).collect()
    }

    /// Ends the wait if no disk is awaited. Later regions need no wait, because the node is already back.
    pub(crate) fn try_end(&mut self, now: Duration, threshold: u32) -> bool {
        self.is_over = self.awaited_disks(now, threshold).is_empty();
        self.is_over
    }

    pub(crate) fn is_over(&self) -> bool {
        self.is_over
    }
}
