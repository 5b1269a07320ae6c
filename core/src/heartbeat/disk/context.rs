//! The state shared by all disk regions of a node, and the context through which a heartbeat cycle reaches
//! the rest of the engine.

use alloc::vec::Vec;
use core::time::Duration;

use super::PERIOD;
use super::attributes::Mode;
use crate::entry_name::Name;
use crate::heartbeat::method_context::Context;
use crate::ids::{ItemId, NodeNum, NodeSet, OpId};
use crate::log_record::Note;
use crate::messages::disk_log::DiskNote;
use crate::messages::node_event::{Cause, NodeName};
use crate::time::Now;
use crate::timers::Timers;

/// In global mode, regions are pinned for consumers only while there are at most this many quorum regions
/// (`O2HB_PIN_CUT_OFF`).
const PIN_CUT_OFF: u32 = 3;
/// `O2HB_DEFAULT_DEAD_THRESHOLD` in the kernel.
const DEFAULT_DEAD_THRESHOLD: u32 = 31;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum DiskTimer {
    /// The shared tick, at which all steady regions start a heartbeat cycle. It is stopped while no region is
    /// steady.
    SharedTick,
    /// Drives the regions that still have their own schedule, which includes all starting ones. It may fire early.
    RegionTick,
    /// Fires when the earliest write timeout expires. It may fire early.
    WriteTimeout,
    /// Fires when the next step of a timeout negotiation is due. It may fire early.
    Negotiation,
}

pub(super) const TIMER_COUNT: usize = 4;

impl From<DiskTimer> for usize {
    fn from(timer: DiskTimer) -> Self {
        timer as Self
    }
}

/// A bitmap of region numbers in global heartbeat mode.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct RegionSet(u32);

impl RegionSet {
    pub(super) fn insert(&mut self, num: u32) {
        self.0 |= 1u32.checked_shl(num).unwrap_or(0);
    }

    pub(super) fn remove(&mut self, num: u32) {
        self.0 &= !1u32.checked_shl(num).unwrap_or(0);
    }

    pub(super) fn contains(self, num: u32) -> bool {
        self.0 & 1u32.checked_shl(num).unwrap_or(0) != 0
    }

    fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }

    pub(super) fn len(self) -> u32 {
        self.0.count_ones()
    }
}

/// Formats the set as in debugfs, with a space after each number.
impl core::fmt::Display for RegionSet {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        for num in (0..u32::BITS).filter(|num| self.contains(*num)) {
            write!(f, "{num} ")?;
        }
        Ok(())
    }
}

/// The region bitmaps. debugfs shows the first three.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct RegionSets {
    /// Regions that are steady.
    pub live: RegionSet,
    /// Regions that count towards the region quorum. A steady region is added once all live nodes heartbeat
    /// in it.
    pub quorum: RegionSet,
    /// Quorum regions whose write timeout has expired.
    pub failed: RegionSet,
    /// Regions whose rmdir waits for a heartbeat cycle.
    pub removing: RegionSet,
}

impl RegionSets {
    /// Returns how many more quorum regions must fail before this node self-fences. The node self-fences when
    /// half of the quorum regions have failed. Zero means that it must self-fence now.
    pub(super) fn failures_until_fence(&self) -> u32 {
        self.quorum.len().div_ceil(2).saturating_sub(self.failed.len())
    }

    pub(super) fn remove(&mut self, num: u32) {
        self.live.remove(num);
        self.quorum.remove(num);
        self.failed.remove(num);
        self.removing.remove(num);
    }
}

#[derive(Debug)]
pub(super) struct SharedState {
    /// `dead_threshold` and `mode` keep their values when the cluster is removed.
    pub(super) dead_threshold: u32,
    pub(super) mode: Mode,
    pub(super) sets: RegionSets,
    pub(super) timers: Timers<TIMER_COUNT>,
    /// The number of consumers of global heartbeat. `pinned` lists the regions that are pinned for them.
    pub(super) consumers: u32,
    pub(super) pinned: Vec<ItemId>,
    pub(super) next_op: OpId,
}

impl Default for SharedState {
    fn default() -> Self {
        Self {
            dead_threshold: DEFAULT_DEAD_THRESHOLD,
            mode: Mode::Local,
            sets: RegionSets::default(),
            timers: Timers::default(),
            consumers: 0,
            pinned: Vec::new(),
            next_op: OpId(0),
        }
    }
}

impl SharedState {
    pub(super) fn is_global(&self) -> bool {
        self.mode == Mode::Global
    }

    pub(super) fn dead_ms(&self) -> u32 {
        self.dead_threshold.saturating_mul(PERIOD.as_millis() as u32)
    }

    /// The time from the last successful heartbeat write until the node self-fences. It is one period shorter
    /// than the time after which peers declare the node dead.
    pub(super) fn write_timeout(&self) -> Duration {
        PERIOD.saturating_mul(self.dead_threshold.saturating_sub(1))
    }

    /// The delay between the loss of a connection and the quorum decision (`O2NET_QUORUM_DELAY_MS`).
    pub(super) fn quorum_delay(&self) -> Duration {
        PERIOD.saturating_mul(self.dead_threshold.saturating_add(2))
    }

    /// Whether the regions must be pinned for consumers. No pins are needed with more than `PIN_CUT_OFF`
    /// quorum regions, because enough regions remain if one is removed.
    ///
    /// A region whose rmdir is pending does not count. Otherwise concurrent rmdir calls could remove all regions.
    pub(super) fn should_pin(&self) -> bool {
        self.consumers > 0 && self.sets.quorum.without(self.sets.removing).len() <= PIN_CUT_OFF
    }

    /// Unpins all regions, unless the consumers need them pinned. Call this when a consumer has left, and when a
    /// quorum region has been added.
    pub(super) fn unpin_unless_needed(&mut self, cx: &mut Context<'_>) {
        if self.should_pin() {
            return;
        }

        for region in self.pinned.drain(..) {
            cx.unpin(region);
        }
    }
}

pub(super) struct DiskContext<'a> {
    pub(super) shared: &'a mut SharedState,
    pub(super) engine: Context<'a>,
    pub(super) now: Now,
}

impl<'a> DiskContext<'a> {
    pub(super) fn new(shared: &'a mut SharedState, engine: Context<'a>) -> Self {
        Self { shared, now: engine.call.now, engine }
    }

    pub(super) fn next_op(&mut self) -> OpId {
        self.shared.next_op.0 += 1;
        self.shared.next_op
    }

    /// The nodes whose slots are checked: all configured nodes, and unconfigured nodes that are still live.
    pub(super) fn monitored_nodes(&self) -> NodeSet {
        let mut monitored = self.engine.nodes.cluster().map(|cluster| *cluster.numbers()).unwrap_or_default();
        monitored.extend(&self.engine.layer.fill_node_map(None));
        monitored
    }

    /// Returns true if the node was not live in any region before.
    pub(super) fn node_up(&mut self, region: ItemId, num: NodeNum) -> bool {
        let node = NodeName { num, name: self.engine.nodes.name_of(num) };
        self.engine.node_up(region, node, Cause::Beats)
    }

    pub(super) fn log(&mut self, region: &Name, device: &str, note: DiskNote) {
        self.engine.log(Note::Disk { region: region.clone(), device: device.into(), note });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The kernel's condition is: failed regions x 2 >= quorum regions (`o2hb_write_timeout`).
    #[test]
    fn fences_when_half_of_the_quorum_regions_fail() {
        let first = |count| {
            (0..count).fold(RegionSet::default(), |mut set, num| {
                set.insert(num);
                set
            })
        };
        for (quorum, failed) in (0..=32).flat_map(|quorum| (0..=quorum).map(move |failed| (quorum, failed))) {
            let sets = RegionSets { quorum: first(quorum), failed: first(failed), ..RegionSets::default() };
            assert_eq!(sets.failures_until_fence() == 0, failed * 2 >= quorum, "{failed} of {quorum}");
        }
    }
}
