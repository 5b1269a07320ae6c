//! The reference state of a node's region, derived from its disk I/O independently of the engine.

use std::collections::BTreeSet;

use uo2cb_core::{ItemId, RequestId};

use super::slot_model::Slot;
use super::{PERIOD, SEC, Us};

#[derive(Debug, Default)]
pub(super) struct Region {
    /// The region's directory.
    pub(super) item: Option<ItemId>,
    /// The heartbeat state, while the region is running.
    pub(super) active: Option<ActiveRegion>,
    /// The pending write to the configfs attribute `dev`, which starts the region.
    pub(super) dev: Option<RequestId>,
    /// How many consecutive writes to the configfs attribute `dev` have failed.
    pub(super) failures: u32,
    /// A rmdir has been requested.
    pub(super) removing: bool,
    /// With global heartbeat, whether the engine lists the region in `quorum_regions`.
    pub(super) quorum: bool,
    /// The region's number with global heartbeat.
    pub(super) num: u32,
    /// The last sequence number that the node wrote in this region. Before the first write, this is the
    /// number that the node found in its slot.
    pub(super) seq: u64,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct BeatWrite {
    /// When the write was submitted.
    pub(super) issued: Us,
    /// Whether other nodes will see the write. They see it only if the whole block reaches the disk and has a
    /// new sequence number.
    pub(super) visible: bool,
}

/// A region that heartbeats.
#[derive(Debug, Default)]
pub(super) struct ActiveRegion {
    /// The generation chosen when the region started.
    pub(super) generation: u64,
    pub(super) slots: Vec<Slot>,
    /// Whether the region's first read has completed. That read is the baseline, with which the first
    /// heartbeat is compared.
    pub(super) baseline: bool,
    /// How many good heartbeats without a membership change make the region steady.
    pub(super) steady_threshold: u32,
    /// How many heartbeats have started.
    pub(super) beats: u32,
    /// When the last heartbeat or the baseline read completed.
    pub(super) completed: Us,
    /// When the current heartbeat started.
    pub(super) began: Us,
    /// The start time of the last heartbeat for which `counts` returned true.
    pub(super) counted: Option<Us>,
    /// The write in flight.
    pub(super) write: Option<BeatWrite>,
    /// The outcome of the current heartbeat. The first flag is true if the node's own slot was intact, and
    /// the second if any node joined or left.
    pub(super) beat: (bool, bool),
    /// The number of good heartbeats in which no node joined or left. Only these count towards becoming
    /// steady.
    pub(super) steady_beats: u32,
    /// The write of the last good heartbeat. A heartbeat is good if the node found its own slot intact, and
    /// the write succeeded within the write timeout.
    pub(super) last_good: Option<BeatWrite>,
    /// Whether the region is steady, which means that the write to the configfs attribute `dev` has returned.
    pub(super) steady: bool,
    /// When the region's write timeout expires.
    pub(super) deadline: Option<Us>,
    /// The time at which the region last recovered. A region recovers when it completes its first good
    /// heartbeat after an interruption. Interruptions are the region's start, an expired write timeout, a
    /// timeout extension, and a write that no other node saw.
    pub(super) recovered: Us,
    /// The start times of the last three heartbeats that read the slots, oldest first.
    pub(super) samples: [Us; 3],
    /// With global heartbeat, whether this is a quorum region whose write timeout has expired.
    pub(super) failed: bool,
    /// A write counts as hung if it is still pending at this time. This is halfway between the last restart
    /// of the write timeout and `deadline`.
    pub(super) hung_at: Us,
    /// Whether the last heartbeat failed with an I/O error. While this is set, the node must not report a
    /// hung write.
    pub(super) failing: bool,
    /// The nodes that have requested an extension since the last approval or good heartbeat.
    pub(super) requesters: BTreeSet<u8>,
    /// Whether this node is the master of the timeout negotiation (the lowest live node) and is waiting for
    /// requests. The master checks once per second whether all nodes have requested an extension.
    pub(super) polling: bool,
    /// Whether the write timeout was extended since the last good heartbeat.
    pub(super) extended: bool,
}

impl ActiveRegion {
    /// Restarts the write timeout at `from`, after a good write or an extension. Never moves the deadline
    /// earlier.
    pub(super) fn arm(&mut self, from: Us, timeout: Us, now: Us) {
        let deadline = self.deadline.unwrap_or_default().max(from + timeout);
        self.deadline = Some(deadline);
        self.hung_at = (now + deadline.saturating_sub(now).div_ceil(2)).max(from + 3 * SEC);
        self.requesters.clear();
        (self.polling, self.extended) = (false, self.extended && deadline > from + timeout);
    }

    /// Restarts the write timeout after the lowest live node has approved an extension.
    pub(super) fn extend(&mut self, timeout: Us, now: Us) {
        self.arm(now, timeout, now);
        (self.failed, self.extended) = (false, true);
    }

    /// Whether the current heartbeat counts towards the dead threshold of the slots that have not changed. It
    /// counts if it started at least one period after the last heartbeat that counted. Updates `counted`.
    pub(super) fn counts(&mut self) -> bool {
        let counts = self.counted.is_none_or(|last| self.began >= last + PERIOD);
        if counts {
            self.counted = Some(self.began);
        }
        counts
    }
}

/// The state of the final heartbeat block that a stopped region writes. That block has generation 0.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum LastBlock {
    /// The block must still be written.
    Due,
    Submitted,
    Done,
}
