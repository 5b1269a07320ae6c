//! What the local node knows about one other node in one region: what the stack has said ([`Link`]), what the volume
//! shows ([`Slot`]), and what follows for the kernel ([`Death`]).
//!
//! All times are uptimes of the local host.

use std::time::Duration;

use super::INACTIVITY_TIMEOUT;
use super::marker::{Marker, MarkerRead};

#[derive(Clone, Debug, Default)]
pub(super) struct Peer {
    pub(super) link: Link,
    pub(super) slot: Slot,
    pub(super) death: Death,
}

/// The node's symlink in the local tree. A stack can link a node again before an unlink has been resolved, so the fields
/// are independent.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Link {
    pub(super) exists: bool,
    /// The time of the last link.
    pub(super) linked_at: Duration,
    /// Whether a link may stand for a later incarnation than the one that the kernel has. That is so after an unlink,
    /// and for a link that is younger than a pending death or than the marker.
    pub(super) is_new: bool,
    /// Whether the link gets no heartbeat, so that the kernel learns of a death.
    pub(super) is_held_back: bool,
    /// The time of an unlink, until the marker shows whether the node has left or died.
    pub(super) unlinked_at: Option<Duration>,
    /// Whether the stack has unlinked this join while no death was pending. Its marker then no longer keeps the node
    /// live. A link or a new join clears this.
    pub(super) is_dismissed: bool,
}

/// A node's slot in the volume's heartbeat area.
#[derive(Clone, Debug, Default)]
pub(super) struct Slot {
    pub(super) marker: Marker,
    /// The end of the first read that returned this marker.
    pub(super) quiet_since: Duration,
    /// The end of the last connection attempt to the node's kernel.
    pub(super) probed_at: Duration,
    pub(super) sign_of_life: Option<SignOfLife>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum SignOfLife {
    MarkerChanged,
    /// The kernel accepts connections, or the node is linked in some region.
    HostIsUp,
}

/// Two times whose order gives the [`DeathState`].
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Death {
    /// Each incarnation that may have mounted the volume died at this time or earlier.
    pub(super) dead_by: Option<Duration>,
    /// The last time at which the kernel cannot have had the node in the volume's lock domain, because the node was
    /// not live or the volume was not in use.
    pub(super) absent_at: Duration,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum DeathState {
    /// The node is not known to have died.
    None,
    /// The node is dead, but may still be in the volume's lock domain.
    Pending,
    /// The kernel has been seen without the node, or without the volume, since the death.
    Delivered,
}

impl Death {
    pub(super) fn state(&self) -> DeathState {
        match self.dead_by {
            None => DeathState::None,
            Some(dead_by) if self.absent_at < dead_by => DeathState::Pending,
            Some(_) => DeathState::Delivered,
        }
    }

    pub(super) fn is_known(&self) -> bool {
        self.state() != DeathState::None
    }

    pub(super) fn is_pending(&self) -> bool {
        self.state() == DeathState::Pending
    }

    /// Records that the node was dead at `time`. The earliest such time counts.
    pub(super) fn record(&mut self, time: Duration) {
        self.dead_by = Some(self.dead_by.map_or(time, |known| known.min(time)));
    }
}

impl Slot {
    /// Takes in a marker of `read`. `previous_read` is the start of the read before.
    pub(super) fn update(&mut self, marker: &Marker, previous_read: Option<Duration>, read: &MarkerRead) {
        if *marker != self.marker {
            self.marker = marker.clone();
            self.quiet_since = read.ended;
            self.sign_of_life = previous_read.map(|_| SignOfLife::MarkerChanged);
        }
    }
}

impl Link {
    /// Takes in that the node has replaced its marker `known` with `marker`, after the time `previous_read`.
    fn follow_activity(&mut self, known: &Marker, marker: &Marker, previous_read: Option<Duration>) {
        // An unlink applies to the new marker only if that can be the last one of the linked incarnation.
        let is_same_join = marker.generation == known.generation;
        self.is_dismissed &= is_same_join;
        self.unlinked_at.take_if(|at| !is_same_join || self.exists || previous_read >= Some(*at));

        let is_in_use = marker.generation != 0 && !marker.is_waiting();
        if previous_read < Some(self.linked_at) {
            self.is_new |= marker.generation != 0;
        } else if is_in_use && self.exists {
            self.is_new = false;
        }
    }
}

impl Peer {
    /// Whether the node may have the volume mounted.
    pub(super) fn is_user(&self) -> bool {
        self.slot.marker.generation != 0 && !self.death.is_known()
    }

    /// Takes in a marker of `read`. `previous_read` is the start of the read before. Returns whether the marker was
    /// written between these reads.
    pub(super) fn update(
        &mut self,
        marker: &Marker,
        previous_read: Option<Duration>,
        read: &MarkerRead,
    ) -> bool {
        let known = &self.slot.marker;
        if marker == known {
            return false;
        }

        // A final marker may be old: a node that has left gets no entry until it is linked.
        let is_written = previous_read.is_some() && marker.generation != 0 && marker.seq > known.seq;
        if !marker.shows_no_activity_since(known) {
            self.death.dead_by = None;
            self.link.follow_activity(known, marker, previous_read);
        }

        self.slot.update(marker, previous_read, read);
        is_written
    }

    /// Decides whether an unlink was a leave or a death, after a read that began at `read_at`. A stack can unlink a
    /// node late, when that node has already joined again. Such a node keeps writing its marker.
    pub(super) fn resolve_unlink(&mut self, read_at: Duration) {
        let Some(unlinked_at) = self.link.unlinked_at.filter(|at| *at <= read_at) else { return };
        let inactive_at = self.slot.quiet_since + INACTIVITY_TIMEOUT;

        if self.slot.marker.is_final() || self.death.is_known() {
            self.link.unlinked_at = None;
        } else if inactive_at <= read_at {
            self.death.record(unlinked_at.max(inactive_at));
            self.link.unlinked_at = None;
        }
    }

    /// Keeps only what does not depend on the reads of the volume.
    pub(super) fn forget_volume(&mut self) {
        let Link { exists, linked_at, is_new, .. } = self.link;
        *self = Self { link: Link { exists, linked_at, is_new, ..Link::default() }, ..Self::default() };
    }
}
