//! The safety invariants of the disk heartbeat. They define when a node must have self-fenced, and when other
//! nodes may declare it dead.
//!
//! The writer is the node that heartbeats in a slot, and an observer is a node that reads the slot. Each read
//! is one sample. Let `issued` be the time at which the writer submitted its last good heartbeat, and D the
//! dead threshold. The period is 2 s.
//!
//! - The write timeout expires at `issued` + (D - 1) x 2 s. With local heartbeat, the writer then
//!   self-fences. With global heartbeat, the region fails, and the writer self-fences if half of the quorum
//!   regions have failed. A running writer reacts exactly at the timeout. A paused writer reacts as soon as
//!   it resumes, before any write.
//! - An observer never declares the writer dead before the write timeout expires. This holds regardless of
//!   latencies, pauses and late heartbeats. After it has seen the write, the observer needs D unchanged
//!   samples that start at least 2 s apart. Even the first of these samples starts no earlier than `issued`.
//! - An observer that heartbeats on time sees the write up to one period after it reaches the disk. That
//!   observer declares the writer dead no later than `issued` + (D + 1) x 2 s. The durations of the write and
//!   of one heartbeat add to this limit.
//! - A write submitted before the deadline may reach the disk at any later time. No program can prevent that.
//!
//! The protocol guarantees nothing in the following cases, so [`Simulation::check_silent`] accepts them:
//!
//! - The disk acknowledged the write, but lost or tore it.
//! - The observer has read stale data since it last saw the slot change.
//! - The observer's dead threshold is smaller than the writer's.
//! - Two nodes write to one slot.
//! - The observer has taken no sample since the writer last recovered. A writer recovers with its first good
//!   heartbeat after an interruption. Interruptions are the region's start, an expired write timeout, a
//!   timeout extension, and a lost or torn write.
//! - The writer's timeout was extended for a hung write, and the writer has not written since. An observer
//!   may then declare the writer dead too early. The observer may have counted up to (D - 1) / 2 samples
//!   before its own write hung. If its disk recovers first, it continues from that count. It is early by at
//!   most half the write timeout plus 1 s. (The lowest live node polls for extension requests once per
//!   second.)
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
    /// Handles the write timeouts of node `n` that have expired. Returns whether the node's engine must
    /// self-fence in the current call.
    pub(super) fn expire_write_timeouts(&mut self, n: usize) -> bool {
        let now = self.now;
        let global = self.config.global;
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
        let first = writers.next();
        if writers.next().is_none() { first } else { None }
    }

    /// Whether the protocol guarantees that `observer` sees `writer` as live. The module comment lists the
    /// cases without this guarantee.
    fn is_guaranteed_live(&self, writer: &Node, active: &ActiveRegion, observer: &Node, slot: &Slot) -> bool {
        active.deadline.is_some_and(|deadline| deadline > self.now)
            && active.last_good.is_some_and(|good| good.visible)
            && !slot.stale
            && !active.extended
            && observer.dead_threshold >= writer.dead_threshold
    }

    /// Checks that node `b` is allowed to declare node `num` dead. Called when `b` finds `num` silent in the
    /// last region in which `num` was live.
    ///
    /// The check skips a region in which `b` cannot know yet that `num` is alive:
    ///
    /// - `b` has never seen `num` live in the region.
    /// - `b` has read the slot fewer than three times since `num` resumed heartbeating. Three reads are
    ///   needed, because `b` must see the slot change twice.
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
