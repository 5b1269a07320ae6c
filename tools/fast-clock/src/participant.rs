//! The participants of a fast clock: nodes, switches and supervisors. Each publishes its deadlines on the
//! clock.

use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use super::shared_memory::{self, ACTIVE, FREE, MAX_FLOWS, NEVER, NODE_SLOTS, SLOTS, Slot, WAITER};
use super::stalls::pid_namespace;
use super::{FastClock, nanos, since_boot};
use uo2cb_sys::range_lock;

/// The longest time that a timer sleeps without reading the clock.
///
/// When the clock skips, only the timers that are due are woken. The rest are woken when the waiter is
/// dropped. If the waiter is killed instead, this limit keeps them from oversleeping.
const MAX_TIMER_SLEEP: Duration = Duration::from_millis(100);

/// One end of a TCP connection. The byte counts wrap around.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Flow {
    /// The address of this end.
    pub local: SocketAddrV4,
    /// The address of the other end.
    pub peer: SocketAddrV4,
    /// The bytes that this end has queued for sending.
    pub sent: u32,
    /// The bytes that this end has received and processed.
    pub received: u32,
    /// Whether connect(2) is still in progress.
    pub connecting: bool,
}

/// A member of a fast clock. It is busy until its first [`publish`](Self::publish), and leaves when dropped.
#[derive(Debug)]
pub struct Participant {
    clock: FastClock,
    index: usize,
    stopped: AtomicBool,
}

impl Participant {
    /// Joins as a participant without connections.
    ///
    /// # Errors
    /// The clock has no free slot, or its file does not support locks.
    pub fn join(clock: &FastClock) -> io::Result<Self> {
        Self::take_slot(clock, false, ACTIVE)
    }

    /// Joins as a node, which can [publish connections](Self::set_flows).
    ///
    /// # Errors
    /// As for [`join`](Self::join).
    pub fn join_as_node(clock: &FastClock) -> io::Result<Self> {
        Self::take_slot(clock, true, ACTIVE)
    }

    pub(super) fn join_as_waiter(clock: &FastClock) -> io::Result<Self> {
        Self::take_slot(clock, false, WAITER)
    }

    fn take_slot(clock: &FastClock, is_node: bool, role: u32) -> io::Result<Self> {
        let range = if is_node { 0..NODE_SLOTS } else { NODE_SLOTS..SLOTS };
        let memory = clock.memory();
        let mut own_slots = clock.0.own_slots.lock();

        for index in range.clone() {
            if own_slots.contains(&index) || !range_lock::try_lock(&clock.0.mapping.file, index as u64)? {
                continue;
            }
            own_slots.insert(index);

            // The slot may still have the state of a process that was killed.
            let slot = &memory.slots[index];
            slot.busy.store(1, SeqCst);
            slot.deadline.store(NEVER, SeqCst);
            slot.address.store(0, SeqCst);
            slot.flow_count.store(0, SeqCst);
            slot.pid.store(std::process::id(), SeqCst);
            slot.pid_namespace.store(pid_namespace("/proc/self".as_ref()).unwrap_or(0), SeqCst);
            slot.stopped.store(0, SeqCst);
            slot.role.store(role, SeqCst);

            let used_slots = if is_node { &memory.used_node_slots } else { &memory.used_other_slots };
            used_slots.fetch_max((index - range.start + 1) as u32, SeqCst);
            memory.activity.fetch_add(1, SeqCst);
            return Ok(Self { clock: clock.clone(), index, stopped: AtomicBool::new(false) });
        }

        let what = if is_node { "nodes" } else { "waiting commands" };
        Err(io::Error::other(format!("a fast clock supports at most {} {what}", range.len())))
    }

    /// The clock that this participant has joined.
    pub fn clock(&self) -> &FastClock {
        &self.clock
    }

    pub(super) fn index(&self) -> usize {
        self.index
    }

    pub(super) fn slot(&self) -> &Slot {
        &self.clock.memory().slots[self.index]
    }

    /// Keeps the clock from skipping until the next [`publish`](Self::publish).
    pub fn set_busy(&self) {
        self.slot().busy.store(1, SeqCst);
        self.slot().stopped.store(0, SeqCst);
    }

    /// Publishes whether this participant has work in progress, and its next deadline. `deadline` is a time
    /// since boot, measured on the fast clock. An expired deadline counts as work in progress. Calls must not
    /// overlap.
    pub fn publish(&self, busy: bool, deadline: Option<Duration>) {
        let memory = self.clock.memory();
        let slot = self.slot();
        let deadline = deadline.map_or(NEVER, nanos);

        self.set_busy();
        let previous = slot.deadline.swap(deadline, SeqCst);
        let was_woken = slot.woken_for.swap(NEVER, SeqCst) != NEVER;
        if deadline < previous || was_woken {
            shared_memory::wake(&slot.wakeups);
        }

        if !busy {
            // Increment `activity` first, so that a waiter restarts its scan of the slots. The scan may be
            // out of date: this participant may have just given work to a participant that was idle.
            memory.activity.fetch_add(1, SeqCst);
            slot.busy.store(0, SeqCst);
            memory.notify_skipper();
        }
    }

    /// Publishes the node's listening address and its connections. Call this only while the node is busy.
    /// Returns false if there are too many connections, in which case the node must stay busy.
    ///
    /// # Panics
    /// Panics if this participant did not join as a node.
    #[must_use]
    pub fn set_flows(&self, address: Option<Ipv4Addr>, flows: &[Flow]) -> bool {
        let now = nanos(self.clock.real_time());
        for (record, flow) in self.clock.memory().flows[self.index].iter().zip(flows) {
            record.local.store(flow.local);
            record.peer.store(flow.peer);
            record.sent.store(flow.sent, SeqCst);
            record.received.store(flow.received, SeqCst);
            record.connecting.store(flow.connecting.into(), SeqCst);
        }

        let slot = self.slot();
        slot.address.store(address.map_or(0, Ipv4Addr::to_bits), SeqCst);
        slot.flow_count.store(flows.len().min(MAX_FLOWS) as u32, SeqCst);
        slot.flows_changed.store(now, SeqCst);
        flows.len() <= MAX_FLOWS
    }

    /// Calls `on_due` whenever the published deadline has passed, until [`leave`](Self::leave) is called.
    /// `on_due` must cause another [`publish`](Self::publish), on this thread or on another one.
    pub fn run_timer(&self, mut on_due: impl FnMut()) {
        let slot = self.slot();
        loop {
            let wakeups = slot.wakeups.load(SeqCst);
            if self.stopped.load(SeqCst) {
                return;
            }

            let deadline = slot.deadline.load(SeqCst);
            let remaining = Duration::from_nanos(deadline).saturating_sub(since_boot(Some(&self.clock)));
            if remaining.is_zero() {
                slot.woken_for.store(deadline, SeqCst);
                on_due();
            }

            let timeout = if remaining.is_zero() { MAX_TIMER_SLEEP } else { remaining.min(MAX_TIMER_SLEEP) };
            shared_memory::sleep(&slot.wakeups, wakeups, timeout);
        }
    }

    /// Makes the clock ignore this participant from now on, and ends [`run_timer`](Self::run_timer).
    pub fn leave(&self) {
        if !self.stopped.swap(true, SeqCst) {
            self.clock.announce_change();
            self.slot().role.store(FREE, SeqCst);
            shared_memory::wake(&self.slot().wakeups);
            self.clock.memory().notify_skipper();
        }
    }
}

impl Drop for Participant {
    fn drop(&mut self) {
        self.leave();
        let mut own_slots = self.clock.0.own_slots.lock();
        range_lock::unlock(&self.clock.0.mapping.file, self.index as u64);
        own_slots.remove(&self.index);
    }
}
