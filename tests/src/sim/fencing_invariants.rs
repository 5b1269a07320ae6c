//! The safety invariants of the disk heartbeat. They define when a node must have self-fenced, and when other
//! nodes may declare it dead.
//!
//! The writer is the node that heartbeats in a slot, and an observer is a node that reads the slot. Each read
//! is one sample. Let `issued` be the time at which the writer submitted its last good heartbeat, and D the
//! dead threshold. The period is 2 s.
//!
//! - The write timeout expires at `issued` + (D - 1) x 2 s. A running writer reacts exactly then. A paused
//!   writer reacts as soon as it resumes, before any write. With local heartbeat, it self-fences. With global
//!   heartbeat, the region fails, and the node self-fences if half of the quorum regions have failed.
//! - An observer never declares the writer dead before that timeout expires, regardless of latencies, pauses
//!   and late heartbeats. The observer needs D unchanged samples that start at least 2 s apart. They all
//!   follow the sample that saw the write, so none of them precedes `issued`.
//! - An observer that heartbeats on time may take up to 2 s longer, because it first sees the write up to one
//!   period later. It declares the writer dead no later than `issued` + (D + 1) x 2 s, plus the duration of
//!   the write and of one heartbeat.
//! - A write submitted before the deadline may reach the disk at any later time. No program can prevent that.
//!
//! The protocol guarantees nothing in the following cases, so [`Simulation::check_silent`] accepts them:
//!
//! - The write was acknowledged but lost or torn, or the observer has read stale data since it last saw a
//!   change.
//! - The observer's dead threshold is smaller than the writer's, or two nodes write to one slot.
//! - The observer's last sample is older than the writer's last recovery. A recovery is the first good
//!   heartbeat after an interruption. Interruptions are the region's start, an expired write timeout, an
//!   extension, and a lost or torn write.
//! - The writer's timeout was extended for a hung write, and the writer has not written since. An observer
//!   may have taken up to (D - 1) / 2 samples before its own write hung, and resumes counting if its disk
//!   recovers first. It may therefore declare the writer dead too early. The error is at most half the write
//!   timeout plus 1 s, the interval at which the lowest live node polls for extension requests.
//! - The region is not steady yet. It has no write timeout, and the write to its configfs attribute `dev` has
//!   not returned.

use super::event_loop::Simulation;
use super::node::Node;
use super::region_model::ActiveRegion;
use super::slot_model::Slot;
use super::{PERIOD, Us};

/// How long a node may keep running without a good heartbeat.
pub(super) fn write_timeout(dead_threshold: u32) -> Us {
    Us::from(dead_threshold - 1) * PERIOD
}

impl Simulation {
    /// Expires the due write timeouts of node `n`. Returns whether the node's engine must self-fence in the
    /// current call.
    pub(super) fn expire_write_timeouts(&mut self, n: usize) -> bool {
        let (now, global) = (self.now, self.config.global);
        let mut expired = false;
        let regions = &mut self.nodes[n].regions;
        for region in regions.iter_mut() {
            let quorum = region.quorum;
            let Some(active) = &mut region.active else { continue };
            if active.deadline.take_if(|deadline| *deadline <= now).is_some() {
                active.failed = quorum;
                expired = true;
            }
        }
        let quorum = regions.iter().filter(|region| region.quorum).count();
        let failed = regions
            .iter()
            .filter(|region| region.active.as_ref().is_some_and(|active| active.failed))
            .count();
        expired && (!global || failed * 2 >= quorum)
    }

    /// The earliest time at which a write timeout of node `n` expires.
    pub(super) fn deadline(&self, n: usize) -> Option<Us> {
        self.nodes[n].regions.iter().filter_map(|region| region.active.as_ref()?.deadline).min()
    }

    /// The node that writes to this slot, if there is exactly one.
    fn sole_writer(&self, num: u8) -> Option<&Node> {
        let mut writers = self.nodes.iter().filter(|node| node.own == num);
        writers.next().filter(|_| writers.next().is_none())
    }

    /// Whether the protocol guarantees that `observer` sees `writer` as live. The module comment lists the
    /// cases in which it does not.
    fn is_guaranteed_live(&self, writer: &Node, active: &ActiveRegion, observer: &Node, slot: &Slot) -> bool {
        active.deadline.is_some_and(|deadline| deadline > self.now)
            && active.last_good.is_some_and(|good| good.visible)
            && !slot.stale
            && !active.extended
            && observer.dead_threshold >= writer.dead_threshold
    }

    /// Checks that node `b` is allowed to declare node `num` dead. Called when `num` has fallen silent in its
    /// last live region.
    ///
    /// Skips a region in which `b` has never seen `num` live. Also skips a region until `b` has read the slot
    /// three times since `num` resumed heartbeating. One good heartbeat makes `num` alive again, but `b` must
    /// see the slot change twice to know that.
    pub(super) fn check_dead(&self, b: usize, num: u8) {
        let (observer, Some(writer)) = (&self.nodes[b], self.sole_writer(num)) else { return };
        for (at, (written, observed)) in writer.regions.iter().zip(&observer.regions).enumerate() {
            let (Some(active), Some(view)) = (&written.active, &observed.active) else { continue };
            let Some(slot) = view.slots.get(usize::from(num)) else { continue };
            let known = slot.was_live && view.samples[0] > active.recovered;
            let alive = known && self.is_guaranteed_live(writer, active, observer, slot);
            assert!(
                !alive,
                "a node declared dead has fenced: node {b} declares {num} dead, which is alive in region {at}"
            );
        }
    }

    /// Checks that observer `b` is allowed to consider node `num` silent in a region.
    pub(super) fn check_silent(&mut self, b: usize, region: usize, num: u8, slot: &Slot) {
        self.count("silences");
        let (observer, Some(writer)) = (&self.nodes[b], self.sole_writer(num)) else { return };
        let active = [writer, observer].map(|node| node.regions.get(region)?.active.as_ref());
        let [Some(written), Some(observed)] = active else { return };
        // The observer's last read counts only if it started after the writer resumed heartbeating. A slow
        // read may return data that is as old as the start of the read.
        let alive = observed.samples[2] > written.recovered
            && self.is_guaranteed_live(writer, written, observer, slot);
        assert!(!alive, "a silent node is past its deadline: node {b} finds {num} silent in region {region}");
    }
}
