//! What the local node knows about one other node in one region.

use core::time::Duration;

use super::marker::{Marker, little_endian};

/// All times are uptimes of the local host.
#[derive(Clone, Debug, Default)]
pub(super) struct Peer {
    pub(super) is_linked: bool,
    pub(super) linked_at: Duration,
    /// Whether a link stands for a later incarnation than the one that the kernel has. That is so after an unlink,
    /// and for a link that was created while a death was pending.
    pub(super) is_link_new: bool,
    /// The time of an unlink, until a later read of the marker shows whether the node has left or died.
    pub(super) unlinked_at: Option<Duration>,
    /// Whether the stack has unlinked the incarnation that wrote the marker.
    pub(super) is_dismissed: bool,

    pub(super) marker: Marker,
    /// The time since which the marker has not changed, or of the last probe if that is later.
    pub(super) quiet_since: Duration,
    pub(super) sign_of_life: Option<SignOfLife>,

    /// The incarnation that wrote the marker died at this time or earlier.
    pub(super) dead_by: Option<Duration>,
    /// The last time at which the kernel cannot have had the node in the volume's lock domain, because the node was
    /// not live or the volume was not in use.
    pub(super) absent_at: Duration,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum SignOfLife {
    MarkerChanged,
    KernelListens,
}

impl Peer {
    /// The size of the result of [`save`](Self::save).
    pub(super) const SAVED_BYTES: usize = 48;

    /// Whether the node may have the volume mounted.
    pub(super) fn is_user(&self) -> bool {
        self.marker.generation != 0 && self.dead_by.is_none()
    }

    /// Whether the node is dead, but may still be in the volume's lock domain.
    pub(super) fn is_death_pending(&self) -> bool {
        self.dead_by.is_some_and(|dead_by| self.absent_at < dead_by)
    }

    pub(super) fn died_by(&mut self, time: Duration) {
        self.dead_by = Some(self.dead_by.map_or(time, |known| known.min(time)));
    }

    /// Takes in a marker whose read began at `read_at`. `previous_read` is the same time for the marker before.
    /// Returns whether the node has written the marker between these reads.
    pub(super) fn update(
        &mut self,
        marker: Marker,
        previous_read: Option<Duration>,
        read_at: Duration,
    ) -> bool {
        let is_written = previous_read.is_some() && marker != self.marker && marker.generation != 0;
        if is_written || previous_read.is_none() {
            self.quiet_since = read_at;
            self.sign_of_life = is_written.then_some(SignOfLife::MarkerChanged);
        }

        let is_other_generation = marker.generation != self.marker.generation;
        if is_other_generation {
            self.dead_by = None;
            self.is_dismissed = false;
        }

        // Only a write that certainly came after the supposed death disproves it.
        let is_alive = is_written && !marker.is_waiting() && self.dead_by <= previous_read;
        if is_alive {
            self.dead_by = None;
        }
        if is_alive && self.is_linked && self.unlinked_at.is_none() {
            self.is_link_new = false;
        }

        self.marker = marker;
        is_written
    }

    /// Encodes what the next daemon cannot observe again. Byte 0 is left for the node's number.
    pub(super) fn save(&self) -> [u8; Self::SAVED_BYTES] {
        let mut bytes = [0; Self::SAVED_BYTES];
        bytes[1..4].copy_from_slice(&[self.is_linked, self.is_link_new, self.is_dismissed].map(u8::from));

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

    pub(super) fn restore(bytes: &[u8]) -> Self {
        let number = |at: usize| little_endian(&bytes[at..at + 8]);
        let time = |at| (number(at) != u64::MAX).then(|| Duration::from_nanos(number(at)));
        Self {
            is_linked: bytes[1] != 0,
            is_link_new: bytes[2] != 0,
            is_dismissed: bytes[3] != 0,
            marker: Marker { generation: number(8), ..Marker::default() },
            unlinked_at: time(16),
            dead_by: time(24),
            absent_at: time(32).unwrap_or_default(),
            linked_at: time(40).unwrap_or_default(),
            ..Self::default()
        }
    }
}
