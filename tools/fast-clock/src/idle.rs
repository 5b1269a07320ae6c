//! Decides whether time may be skipped. The clock may skip only if no participant is busy and no data is in
//! flight.

use std::net::SocketAddrV4;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use super::shared_memory::{FREE, FlowRecord, MAX_FLOWS, Memory, NODE_SLOTS, PAUSED, SLOTS, Slot};
use super::{FastClock, nanos};
use uo2cb_sys::range_lock;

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

/// One end of a connection, with a snapshot of its addresses.
struct ConnectionEnd<'a> {
    local: SocketAddrV4,
    peer: SocketAddrV4,
    flow: &'a FlowRecord,
    /// The slot of the node that has published this end.
    slot: &'a Slot,
}

impl<'a> Participants<'a> {
    pub(super) fn of(clock: &'a FastClock) -> Self {
        let memory = clock.memory();
        let used_node_slots = memory.used_node_slots.load(SeqCst) as usize;
        let used_other_slots = memory.used_other_slots.load(SeqCst) as usize;
        let node_indices = 0..used_node_slots.min(NODE_SLOTS);
        let other_indices = NODE_SLOTS..(NODE_SLOTS + used_other_slots).min(SLOTS);

        let own_slots = clock.0.own_slots.lock().clone();
        let is_alive = |index: usize| {
            let lock = || range_lock::find(&clock.0.mapping.file, index as u64..index as u64 + 1);
            own_slots.contains(&index) || !matches!(lock(), Ok(None))
        };
        let mut slots: Vec<_> = node_indices
            .chain(other_indices)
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
        let ends = self.connection_ends();
        let is_cut = |from: usize, to: usize| self.memory.partitioned[from][to].load(SeqCst) != 0;
        let mut uncertain_until = 0;

        for &ConnectionEnd { local, peer, flow, slot } in &ends {
            let from = host_index(local);
            let to = host_index(peer);

            // If the peer has not published its end, the connection is being opened or closed.
            let other_end = match ends.binary_search_by_key(&(peer, local), |end| (end.local, end.peer)) {
                Ok(index) if flow.connecting.load(SeqCst) == 0 => Some(ends[index].flow),
                _ => None,
            };
            let bytes =
                other_end.map(|other| flow.sent.load(SeqCst).wrapping_sub(other.received.load(SeqCst)));
            if bytes == Some(0) || self.is_delayed(from, to, bytes) {
                continue;
            }

            // A partition in either direction stalls TCP, because it also drops the acknowledgements.
            let is_peer_running = other_end.is_some()
                || self.nodes().any(|(_, node)| node.address.load(SeqCst) == peer.ip().to_bits());
            if is_peer_running && !is_cut(from, to) && !is_cut(to, from) {
                return Traffic::InFlight;
            }
            uncertain_until = uncertain_until
                .max(slot.flows_changed.load(SeqCst).saturating_add(nanos(UNCERTAIN_DATA_TIME)));
        }

        Duration::from_nanos(uncertain_until).checked_sub(real_time).map_or(Traffic::None, Traffic::Uncertain)
    }

    fn nodes(&self) -> impl Iterator<Item = (usize, &Slot)> {
        self.slots.iter().copied().take_while(|(index, _)| *index < NODE_SLOTS)
    }

    /// The ends that the nodes have published, sorted by local and then peer address.
    fn connection_ends(&self) -> Vec<ConnectionEnd<'_>> {
        let mut ends = Vec::new();
        for (index, slot) in self.nodes() {
            let count = (slot.flow_count.load(SeqCst) as usize).min(MAX_FLOWS);
            for flow in &self.memory.flows[index][..count] {
                ends.push(ConnectionEnd { local: flow.local.load(), peer: flow.peer.load(), flow, slot });
            }
        }

        ends.sort_unstable_by_key(|end| (end.local, end.peer));
        ends
    }

    /// Whether the network is holding back all outstanding `bytes`. If their number is unknown, a delayed
    /// frame in either direction counts.
    fn is_delayed(&self, from: usize, to: usize, bytes: Option<u32>) -> bool {
        let delayed = |from: usize, to: usize| self.memory.delayed[from][to].load(SeqCst);
        match bytes {
            Some(bytes) => bytes < delayed(from, to),
            None => delayed(from, to) > 0 || delayed(to, from) > 0,
        }
    }
}

/// The last octet of an address in a [`FlowRecord`], which indexes the tables of network faults.
fn host_index(address: SocketAddrV4) -> usize {
    usize::from(address.ip().octets()[3])
}
