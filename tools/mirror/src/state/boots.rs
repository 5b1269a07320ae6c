//! Orders the boots of other hosts by this host's own reads.
//!
//! If a node writes a marker after one of its markers with another boot ID has been read, that other boot has ended.

use std::time::Duration;

use uo2cb_core::NodeNum;

use super::MirrorState;
use super::marker::Marker;

/// The latest boot of a node that was seen to write a marker.
#[derive(Clone, Copy, Debug)]
pub(super) struct Boot {
    id: u64,
    /// All earlier boots had ended at this time.
    first_seen: Duration,
    /// The boot has written a marker after this time.
    written_after: Duration,
}

impl MirrorState {
    /// Takes in that `node` has written `marker` between the times `after` and `before`.
    pub(super) fn marker_written(
        &mut self,
        node: NodeNum,
        marker: &Marker,
        after: Duration,
        before: Duration,
    ) {
        let Some(id) = marker.boot() else { return };
        let seen = Boot { id, first_seen: before, written_after: after };
        let boot = self.boots.entry(node).or_insert(seen);
        if boot.id == id {
            boot.written_after = boot.written_after.max(after);
        } else if boot.written_after <= after {
            *boot = seen;
        }

        for peer in self.regions.values_mut().filter_map(|region| region.peers.get_mut(&node)) {
            if let Some(time) = boot.end_of(&peer.slot.marker, peer.slot.quiet_since) {
                peer.death.record(time);
            }
        }
    }
}

impl Boot {
    /// Whether the host that wrote a marker has been running after `time`, without a reboot.
    pub(super) fn has_outlived(&self, marker: &Marker, time: Duration) -> bool {
        marker.boot() == Some(self.id) && !marker.is_waiting() && self.written_after >= time
    }

    /// Returns a time by which the incarnation behind a marker had died, if this boot proves that. The marker was on
    /// the disk at the time `seen_at`.
    pub(super) fn end_of(&self, marker: &Marker, seen_at: Duration) -> Option<Duration> {
        let has_ended = if marker.boot()? == self.id {
            marker.is_waiting()
        } else {
            marker.generation != 0 && seen_at <= self.written_after
        };
        has_ended.then_some(self.first_seen)
    }
}
