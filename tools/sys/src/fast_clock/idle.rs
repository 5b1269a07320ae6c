//! Decides whether time may be skipped. The clock may skip only if no participant is busy and no data is in
//! flight.

use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use super::shared_memory::{FREE, MAX_FLOWS, Memory, NODE_SLOTS, PAUSED, SLOTS, Slot};
use super::{FastClock, nanos};
use crate::range_lock;

/// How long to wait in real time for data that may never arrive. For example, a host may send a TCP reset
/// after its node has exited. Data may also cross a one-way partition in the open direction.
const UNCERTAIN_DATA_TIME: Duration = Duration::from_millis(1);

/// A snapshot of the running participants.
pub(super) struct Participants<'a> {
    memory: &'a Memory,
    /// Each slot with its index, in ascending order.
    pub(super) slots: Vec<(usize, &'a Slot)>,
    /// The slots that are not in `slots` because they are marked as stopped.
    pub(super) stopped: Vec<(usize, &'a Slot)>,
    /// True while a supervised node has no slot, because it is still starting or has just exited.
    pub(super) is_node_missing: bool,
}

#[derive(PartialEq, Debug)]
pub(super) enum Traffic {
    /// All data has been processed, or is known not to arrive before the next deadline.
    None,
    /// Data might still arrive. The value is how much longer to wait for it, in real time.
    Uncertain(Duration),
    /// Data will arrive, at the latest when TCP retransmits it.
    InFlight,
}

impl<'a> Participants<'a> {
    pub(super) fn of(clock: &'a FastClock) -> Self {
        let memory = clock.memory();
        let used = |kind: usize| memory.used_slots[kind].load(SeqCst) as usize;
        let indices = (0..used(0).min(NODE_SLOTS)).chain(NODE_SLOTS..(NODE_SLOTS + used(1)).min(SLOTS));
        let own = clock.0.own_slots.lock().clone();
        let is_alive = |index: usize| {
            let lock = || range_lock::find(&clock.0.mapping.file, index as u64..index as u64 + 1);
            own.contains(&index) || !matches!(lock(), Ok(None))
        };
        let mut slots: Vec<_> = indices
            .map(|index| (index, &memory.slots[index]))
            .filter(|(index, slot)| slot.role.load(SeqCst) != FREE && is_alive(*index))
            .collect();
        let mut is_node_missing = false;
        for entry in memory.supervised.iter().map(|entry| entry.load(SeqCst)).filter(|entry| *entry != 0) {
            let is_process = |slot: &Slot| slot.pid.load(SeqCst) == entry & !PAUSED;
            if entry & PAUSED != 0 {
                slots.retain(|(_, slot)| !is_process(slot));
            } else if !slots.iter().any(|(index, slot)| *index < NODE_SLOTS && is_process(slot)) {
                is_node_missing = true;
            }
        }
        let (stopped, slots) = slots.into_iter().partition(|(_, slot)| slot.stopped.load(SeqCst) != 0);
        Self { memory, slots, stopped, is_node_missing }
    }

    /// Determines whether data is in flight, by comparing the byte counts at the two ends of each connection.
    /// The result is valid only if no node is busy.
    pub(super) fn traffic(&self, real_time: Duration) -> Traffic {
        let nodes = || self.slots.iter().take_while(|(index, _)| *index < NODE_SLOTS);
        let mut ends = Vec::new();
        for (index, slot) in nodes() {
            let records =
                &self.memory.flows[*index][..(slot.flow_count.load(SeqCst) as usize).min(MAX_FLOWS)];
            ends.extend(
                records.iter().map(|end| ((end.local.load(SeqCst), end.peer.load(SeqCst)), end, slot)),
            );
        }
        ends.sort_unstable_by_key(|(addresses, ..)| *addresses);
        let mut uncertain_until = 0;
        for ((local, peer), end, slot) in &ends {
            let other_end = ends.binary_search_by_key(&(*peer, *local), |(addresses, ..)| *addresses);
            let (from, to) = (usize::from((local >> 16) as u8), usize::from((peer >> 16) as u8));
            let is_cut = |from: usize, to: usize| self.memory.partitioned[from][to].load(SeqCst) != 0;
            // If the peer has not published its end, the connection is being opened or closed.
            let other_end = other_end.ok().filter(|_| end.connecting.load(SeqCst) == 0).map(|at| ends[at].1);
            let bytes =
                other_end.map(|other| end.sent.load(SeqCst).wrapping_sub(other.received.load(SeqCst)));
            if bytes == Some(0) {
                continue;
            }
            let delayed = |from: usize, to: usize| self.memory.delayed[from][to].load(SeqCst);
            if bytes.map_or(delayed(from, to) > 0 || delayed(to, from) > 0, |bytes| bytes < delayed(from, to))
            {
                continue;
            }
            // A partition in either direction stalls TCP, because it also drops the acknowledgements.
            let is_peer_running = other_end.is_some()
                || nodes().any(|(_, node)| u64::from(node.address.load(SeqCst)) == peer >> 16);
            if is_peer_running && !is_cut(from, to) && !is_cut(to, from) {
                return Traffic::InFlight;
            }
            uncertain_until = uncertain_until
                .max(slot.flows_changed.load(SeqCst).saturating_add(nanos(UNCERTAIN_DATA_TIME)));
        }
        Duration::from_nanos(uncertain_until).checked_sub(real_time).map_or(Traffic::None, Traffic::Uncertain)
    }
}
