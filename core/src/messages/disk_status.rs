//! The status of a region that uses a disk. It is informational only, and no decision depends on it.

use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use super::heartbeat_block::{Block, OwnSlotCheck, PERIOD};
use crate::entry_name::Name;
use crate::error::Errno;
use crate::ids::{NodeNum, NodeSet};
use crate::time::Instant;

/// The phase of a disk region.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum DiskPhase {
    /// The region has no device and is not heartbeating.
    NoDevice {
        /// Whether `block_bytes`, `start_block` and `blocks` are set, so that a write to the attribute `dev`
        /// can start the region.
        numbered: bool,
    },
    /// The device is being opened. If the start has been aborted in the meantime, the device is closed as
    /// soon as it is open.
    Opening,
    /// All slots are being read once to establish the baseline.
    Reading,
    /// The region is heartbeating but not yet steady. The write to the configfs attribute `dev` is still
    /// blocked.
    Starting,
    /// The region is steady. See also [`DiskStatus::time_without_heartbeat`].
    Steady,
    /// The region is writing its final heartbeat block.
    Stopping,
}

impl DiskPhase {
    /// A short name for display.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::NoDevice { numbered: false } => "incomplete",
            Self::NoDevice { numbered: true } => "no device",
            Self::Opening => "opening",
            Self::Reading => "reading",
            Self::Starting => "starting",
            Self::Steady => "steady",
            Self::Stopping => "stopping",
        }
    }
}

/// The status of a region whose device is open.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DiskStatus {
    /// The device name.
    pub device: String,
    /// Id of the thread that heartbeats.
    pub pid: u32,
    /// Size of a slot.
    pub block_bytes: u32,
    /// The offset of the first slot, in units of `block_bytes`.
    pub start_block: u64,
    /// The number of slots.
    pub blocks: u32,
    /// Whether the region is steady. The write to the configfs attribute `dev` blocks until then.
    pub steady: bool,
    /// While starting, how many more heartbeats must succeed without a membership change.
    pub beats_left: u32,
    /// While starting, the number of heartbeat cycles left before the start is aborted.
    pub attempts_left: u32,
    /// The time of the next heartbeat of a starting region. `None` if the region uses the tick that all
    /// steady regions share.
    pub next_beat: Option<Instant>,
    /// Whether a heartbeat cycle is in progress.
    pub beating: bool,
    /// The time at which the last successful heartbeat write was submitted, if there was one. The write
    /// timeout runs from this time.
    pub last_good: Option<Instant>,
    /// The time from `last_good` until this node self-fences.
    pub write_timeout: Duration,
    /// This node's dead threshold in milliseconds, as written in its block.
    pub dead_ms: u32,
    /// Faults and peer misconfigurations that the heartbeat has detected.
    pub findings: Findings,
    /// The live nodes of the region, sorted by number, each with the time of its last heartbeat. For the
    /// local node, this is the time of the write. For a peer, it is the time at which this node read the new
    /// block, which may be up to one period after the peer wrote it.
    pub beats: Vec<(NodeNum, Instant)>,
}

impl DiskStatus {
    /// Returns the time since the last successful heartbeat if the region is steady and its next heartbeat is
    /// late. Like the write timeout, the time is measured from the submission of the write.
    pub fn time_without_heartbeat(&self, now: Instant) -> Option<Duration> {
        if !self.steady {
            return None;
        }

        let silent = now.since(self.last_good?);
        (silent > PERIOD * 3 / 2).then_some(silent)
    }

    /// Returns the minimum and maximum time until the start finishes, not counting disk latency. The minimum
    /// assumes that every heartbeat succeeds.
    pub fn remaining_start_time(&self, now: Instant) -> Option<(Duration, Duration)> {
        if self.beats_left == 0 {
            return None;
        }
        Some((self.time_for_beats(self.beats_left, now), self.time_for_beats(self.attempts_left, now)))
    }

    /// The time until the last of `count` heartbeats starts. A cycle that is in progress counts as the first.
    fn time_for_beats(&self, count: u32, now: Instant) -> Duration {
        let not_started = count.saturating_sub(u32::from(self.beating));
        if not_started == 0 {
            return Duration::ZERO;
        }

        let until_next = self.next_beat.map_or(Duration::ZERO, |next| next.since(now));
        until_next.saturating_add(PERIOD.saturating_mul(not_started - 1))
    }

    /// Whether the region's start is certain to fail. That is the case when too few cycles remain for the
    /// heartbeats that must still succeed.
    pub fn start_must_fail(&self) -> bool {
        self.beats_left > self.attempts_left
    }
}

/// A region that is writing its final heartbeat block. Its directory may already have been removed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StoppingStatus {
    /// The region's name.
    pub region: Name,
    /// The device name.
    pub device: String,
}

/// Problems that the heartbeat has detected and that an administrator should know about.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Findings {
    /// The last mismatch in the local node's slot.
    pub own_slot: Option<OwnSlotMismatch>,
    /// The wall-clock time (since the epoch) and errno of the last failed heartbeat read or write.
    pub failed: Option<(Duration, Errno)>,
    /// The live nodes whose dead threshold differs from this node's, each with its threshold in milliseconds.
    pub dead_ms: Vec<(NodeNum, u32)>,
    /// The nodes that are neither configured nor live but are writing heartbeats. Only writers within the
    /// range of slots that this node reads are detected.
    pub unconfigured: NodeSet,
}

/// Heartbeat counters of a region.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct BeatCount {
    /// The number of successful heartbeats.
    pub good: u64,
    /// The number of heartbeats that failed with an I/O error.
    pub failed: u64,
    /// The total time by which the intervals between successful heartbeats exceeded the period.
    pub late: Duration,
}

/// A mismatch between the local node's slot and the block last written to it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OwnSlotMismatch {
    /// The wall-clock time (since the epoch) of the last mismatch.
    pub at: Duration,
    /// The field that differed.
    pub own: OwnSlotCheck,
    /// The block that was read back.
    pub found: Block,
    /// The number of cycles that have found a mismatch since the region started.
    pub beats: u32,
}

impl OwnSlotMismatch {
    /// Explains the likely cause of the mismatch.
    pub fn likely_cause(&self) -> &'static str {
        match self.own {
            _ if self.found == Block::default() => "was zeroed",
            OwnSlotCheck::OtherNode => "was overwritten by another node",
            OwnSlotCheck::Generation => "was overwritten by another daemon with the same node number",
            OwnSlotCheck::Seq | OwnSlotCheck::First | OwnSlotCheck::Good => {
                "contained stale data (a write was lost or reordered)"
            }
        }
    }
}
