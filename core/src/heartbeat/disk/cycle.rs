//! The heartbeat cycle of a running region (`o2hb_do_disk_heartbeat`).
//!
//! 1. A tick submits one read that covers the slots of all monitored nodes.
//! 2. When the read completes, the region checks that the local node's slot still holds the last block
//!    written, and submits the write of the next block. It then checks the slots for nodes that have joined
//!    or left.
//! 3. When the write completes, the heartbeat has succeeded if the local node's slot was intact and the
//!    write took less than the write timeout. In a steady region, a success restarts that timeout.
//!
//! An I/O error ends the cycle. Cycles never overlap, so a tick during a cycle waits for it to finish.

use alloc::vec::Vec;
use core::time::Duration;

use super::PERIOD;
use super::context::{DiskContext, DiskTimer, TIMER_COUNT};
use super::diagnostics::Diagnostics;
use super::slot_liveness::{LeaveReason, Slot, SlotVerdict};
use super::timeout_negotiation::Negotiation;
use crate::entry_name::Name;
use crate::error::Errno;
use crate::ids::{ItemId, NodeNum, NodeSet, OpId, RequestId};
use crate::messages::disk_io::{DiskInfo, Extent};
use crate::messages::disk_log::DiskNote;
use crate::messages::disk_status::Findings;
use crate::messages::heartbeat_block::{Block, DecodedBlock, OwnSlotCheck, SEQ_LIMIT, next_seq};
use crate::messages::node_event::Cause;
use crate::time::Instant;
use crate::timers::Timers;

const CLOCK_BEHIND_WARN_SECS: u64 = 10;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum CycleState {
    Idle,
    Reading { op: OpId, first: u8, count: u8, began: Instant },
    Writing(PendingWrite),
}

/// The heartbeat write in flight, and the findings of the read that preceded it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct PendingWrite {
    op: OpId,
    submitted: Instant,
    /// Whether the local node's slot held the last block written to it.
    own_slot_intact: bool,
    /// Whether a node joined its first region or left its last one.
    membership_changed: bool,
}

/// The outcome of one step of a heartbeat cycle.
#[derive(Clone, Copy, Debug)]
pub(super) struct CycleOutcome {
    pub(super) start: StartProgress,
    pub(super) heartbeat_succeeded: bool,
}

impl CycleOutcome {
    const IN_PROGRESS: Self = Self { start: StartProgress::Continue, heartbeat_succeeded: false };
}

/// How a heartbeat cycle affected the start of the region.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum StartProgress {
    Continue,
    /// The region has just become steady, so the write to its attribute `dev` can complete.
    Steady {
        dev_write: Option<RequestId>,
    },
    /// The region did not become steady in time.
    Unstable,
}

/// The contents of consecutive slots, starting with the slot of node `first`.
#[derive(Clone, Copy)]
struct SlotBuffer<'a> {
    first: u8,
    block_bytes: usize,
    bytes: &'a [u8],
}

impl SlotBuffer<'_> {
    /// A slot that was not read is decoded as a checksum mismatch.
    fn decode(&self, num: NodeNum) -> DecodedBlock {
        let start = usize::from(num.get().wrapping_sub(self.first)) * self.block_bytes;
        Block::decode(self.bytes.get(start..start + self.block_bytes).unwrap_or_default())
    }
}

/// How far a region has come since its device was opened.
#[derive(Debug)]
enum Phase {
    /// The first read of the slots is in flight, and no cycle has run.
    Populating,
    Starting(Start),
    Steady,
}

/// The state of a region that heartbeats but is not steady yet.
#[derive(Debug)]
pub(super) struct Start {
    /// The write to the configfs attribute `dev` that waits for the region. `None` once a reset has failed it.
    dev_write: Option<RequestId>,
    /// The successful cycles without a membership change that are still needed (`hr_steady_iterations`).
    pub(super) steady_cycles_left: u32,
    /// The cycles that remain until the start fails (`hr_unsteady_iterations`).
    pub(super) start_cycles_left: u32,
}

/// A region that has an open device and runs heartbeat cycles.
#[derive(Debug)]
pub(super) struct RunningRegion {
    id: ItemId,
    pub(super) name: Name,
    extent: Extent,
    pub(super) info: DiskInfo,
    phase: Phase,
    pub(super) local_num: NodeNum,
    /// The local node's configfs directory, which is pinned while the region runs.
    pub(super) local_item: ItemId,
    pub(super) slots: Vec<Slot>,
    cycle: CycleState,
    /// The last sequence number written. Before the first heartbeat, it is the number found in the local
    /// node's slot.
    pub(super) seq: u64,
    clock_warning_logged: bool,
    /// The time of the next heartbeat while the region runs on its own schedule. `None` once the region uses
    /// the tick that all steady regions share.
    pub(super) next_beat: Option<Instant>,
    /// Whether the next heartbeat became due while the current cycle was still in progress.
    overdue: bool,
    /// The start time of the last cycle that counted towards the dead threshold.
    pub(super) last_counted_cycle: Option<Instant>,
    /// Whether an unchanged slot counts towards the dead threshold in the current cycle. See [`tick`](Self::tick).
    counts_missed_heartbeats: bool,
    /// The time at which the last successful heartbeat write was submitted. Peers may have seen the block at
    /// any time since.
    pub(super) last_success: Option<Instant>,
    /// The expiry of the write timeout. `None` if it is not armed or has already expired.
    pub(super) write_deadline: Option<Instant>,
    /// Whether the last cycle failed with an I/O error.
    pub(super) last_cycle_failed: bool,
    pub(super) negotiation: Negotiation,
    missing_slot_logged: bool,
    pub(super) diagnostics: Diagnostics,
    /// The generation last read from the local node's slot.
    pub(super) own_slot_generation: u64,
}

impl RunningRegion {
    pub(super) fn new(
        id: ItemId,
        name: Name,
        extent: Extent,
        info: DiskInfo,
        local_item: ItemId,
        local_num: NodeNum,
    ) -> Self {
        let blocks = extent.blocks as usize;
        Self {
            id,
            name,
            extent,
            info,
            phase: Phase::Populating,
            local_num,
            local_item,
            slots: alloc::vec![Slot::default(); blocks],
            cycle: CycleState::Idle,
            seq: 0,
            clock_warning_logged: false,
            next_beat: None,
            overdue: false,
            last_counted_cycle: None,
            counts_missed_heartbeats: true,
            last_success: None,
            write_deadline: None,
            last_cycle_failed: false,
            negotiation: Negotiation::default(),
            missing_slot_logged: false,
            diagnostics: Diagnostics::new(blocks),
            own_slot_generation: 0,
        }
    }

    /// Records the initial contents of all slots, which later cycles compare against. The region then
    /// heartbeats on its own schedule until `steady_cycles` cycles succeed without a membership change.
    ///
    /// Returns the sequence number in the local node's slot if it is too large, so that the caller can log
    /// it.
    pub(super) fn populate(
        &mut self,
        bytes: &[u8],
        dev_write: RequestId,
        steady_cycles: u32,
        now: Instant,
    ) -> Option<u64> {
        let mut invalid_seq = None;
        let blocks = bytes.chunks_exact(self.extent.block_bytes as usize);
        for (num, (slot, bytes)) in self.slots.iter_mut().zip(blocks).enumerate() {
            let found = Block::decode(bytes);
            slot.populate(&found);
            if num != usize::from(self.local_num.get()) {
                continue;
            }

            self.own_slot_generation = found.block.generation;
            if found.good {
                // Continue from the sequence number on disk, so that peers see a new number even if the clock
                // has been set back.
                if found.block.seq < SEQ_LIMIT {
                    self.seq = found.block.seq;
                } else {
                    invalid_seq = Some(found.block.seq);
                }
            }
        }

        self.phase = Phase::Starting(Start {
            dev_write: Some(dev_write),
            steady_cycles_left: steady_cycles,
            start_cycles_left: steady_cycles * 3,
        });
        self.next_beat = Some(now);
        invalid_seq
    }

    pub(super) fn is_steady(&self) -> bool {
        matches!(self.phase, Phase::Steady)
    }

    pub(super) fn starting(&self) -> Option<&Start> {
        match &self.phase {
            Phase::Starting(start) => Some(start),
            Phase::Populating | Phase::Steady => None,
        }
    }

    /// The write to `dev` that is waiting for the region to become steady.
    pub(super) fn dev_write(&self) -> Option<RequestId> {
        self.starting()?.dev_write
    }

    pub(super) fn take_dev_write(&mut self) -> Option<RequestId> {
        let Phase::Starting(start) = &mut self.phase else { return None };
        start.dev_write.take()
    }

    pub(super) fn in_flight(&self) -> Option<OpId> {
        match self.cycle {
            CycleState::Idle => None,
            CycleState::Reading { op, .. } | CycleState::Writing(PendingWrite { op, .. }) => Some(op),
        }
    }

    pub(super) fn log(&self, note: DiskNote, cx: &mut DiskContext<'_>) {
        cx.log(&self.name, &self.info.name, note);
    }

    fn next_block(&mut self, cx: &mut DiskContext<'_>) -> Block {
        let clock = cx.now.unix.as_secs();
        self.seq = next_seq(self.seq, cx.now.unix);

        let behind = self.seq.saturating_sub(clock) >= CLOCK_BEHIND_WARN_SECS;
        if behind && !self.clock_warning_logged {
            self.log(DiskNote::ClockBehind { seq: self.seq, clock }, cx);
        }
        self.clock_warning_logged = behind;

        Block {
            seq: self.seq,
            node: self.local_num.get(),
            generation: self.info.generation,
            dead_ms: cx.shared.dead_ms(),
        }
    }

    /// Builds the block that announces a clean stop. The caller must advance the block's sequence number.
    pub(super) fn final_block(&self, cx: &DiskContext<'_>) -> Block {
        Block { seq: self.seq, node: self.local_num.get(), generation: 0, dead_ms: cx.shared.dead_ms() }
    }

    /// Moves a steady region from its own schedule to the shared tick, unless that would delay its next
    /// heartbeat. In that case the region keeps its own schedule for one more heartbeat.
    pub(super) fn join_shared_tick(&mut self, timers: &mut Timers<TIMER_COUNT>) {
        let Some(next) = self.next_beat else { return };
        if timers.get(DiskTimer::SharedTick).is_none() {
            timers.set(DiskTimer::SharedTick, Some(next));
        }
        if timers.expired(DiskTimer::SharedTick, next) {
            self.next_beat = None;
        }
    }

    /// Starts a heartbeat cycle, or marks it as overdue if the previous one is still in progress.
    pub(super) fn tick(&mut self, cx: &mut DiskContext<'_>) -> CycleOutcome {
        if self.next_beat.is_some() {
            self.next_beat = Some(cx.now.mono.after(PERIOD));
        }

        self.overdue = self.cycle != CycleState::Idle;
        if self.overdue {
            return CycleOutcome::IN_PROGRESS;
        }

        // Count this cycle towards the dead threshold only if a full period has passed since the last cycle
        // that counted. Otherwise a node could be declared dead too early. Cycles come closer together after
        // a late cycle and when the region joins the shared tick.
        self.counts_missed_heartbeats =
            self.last_counted_cycle.is_none_or(|last| cx.now.mono >= last.after(PERIOD));
        self.submit_read(cx)
    }

    /// Reads the slots from the lowest to the highest monitored node.
    fn submit_read(&mut self, cx: &mut DiskContext<'_>) -> CycleOutcome {
        let slot_count = self.slots.len();
        let has_slot = |num: &NodeNum| usize::from(num.get()) < slot_count;
        let monitored = cx.monitored_nodes();
        let mut with_slot = monitored.iter().filter(has_slot).map(NodeNum::get);
        let Some(first) = with_slot.next() else {
            self.log(DiskNote::NoNodes, cx);
            return self.fail_cycle();
        };
        let last = with_slot.last().unwrap_or(first);

        if !self.missing_slot_logged && monitored.iter().any(|num| !has_slot(&num)) {
            self.missing_slot_logged = true;
            self.log(DiskNote::SlotOutOfRange(slot_count as u32), cx);
        }

        let op = cx.next_op();
        let count = last - first + 1;
        self.cycle = CycleState::Reading { op, first, count, began: cx.now.mono };
        cx.engine.read_slots(self.id, op, first.into(), count.into());
        CycleOutcome::IN_PROGRESS
    }

    /// Handles a completed read or write. Returns `None` if `op` is not the request in flight.
    pub(super) fn handle_completion(
        &mut self,
        op: OpId,
        result: Result<&[u8], Errno>,
        cx: &mut DiskContext<'_>,
    ) -> Option<CycleOutcome> {
        if self.in_flight() != Some(op) {
            return None;
        }

        let bytes = match result {
            Ok(bytes) => bytes,
            Err(errno) => return Some(self.on_io_error(errno, cx)),
        };
        match self.cycle {
            CycleState::Reading { first, count, began, .. } => {
                let block_bytes = self.extent.block_bytes as usize;
                let Some(bytes) = bytes.get(..usize::from(count) * block_bytes) else {
                    return Some(self.on_io_error(Errno::EIO, cx));
                };
                self.on_read_done(SlotBuffer { first, block_bytes, bytes }, began, cx);
                Some(CycleOutcome::IN_PROGRESS)
            }
            CycleState::Writing(write) => Some(self.on_write_done(write, cx)),
            CycleState::Idle => {
                debug_assert!(false, "an idle region has no request in flight");
                None
            }
        }
    }

    /// Submits the write of the local node's block, and checks the other slots.
    fn on_read_done(&mut self, buffer: SlotBuffer<'_>, began: Instant, cx: &mut DiskContext<'_>) {
        // A cycle counts towards the dead threshold only if its read succeeded.
        if self.counts_missed_heartbeats {
            self.last_counted_cycle = Some(began);
        }
        let own_slot_intact = self.check_own_slot(&buffer.decode(self.local_num), cx);

        let block = self.next_block(cx);
        let op = cx.next_op();
        cx.engine.write_slot(self.id, op, self.local_num.get().into(), block);

        let membership_changed = self.update_membership(buffer, block, cx);
        self.cycle = CycleState::Writing(PendingWrite {
            op,
            submitted: cx.now.mono,
            own_slot_intact,
            membership_changed,
        });
    }

    /// Updates which nodes are live. The local node is checked with `written`, the block that it is writing.
    /// Returns true if a node joined its first region or left its last one.
    fn update_membership(
        &mut self,
        buffer: SlotBuffer<'_>,
        written: Block,
        cx: &mut DiskContext<'_>,
    ) -> bool {
        let to_check = self.select_slots_to_check(buffer, &cx.monitored_nodes());
        self.diagnostics.end_cycle();

        let mut membership_changed = false;
        for num in to_check.iter() {
            let Some(slot) = self.slots.get(usize::from(num.get())) else { continue };
            let found = if num == self.local_num {
                DecodedBlock { block: written, cksum: 0, good: true }
            } else {
                buffer.decode(num)
            };
            if self.counts_missed_heartbeats || slot.changed_by(&found) {
                membership_changed |= self.check_slot(num, &found, cx);
            }
        }
        membership_changed
    }

    /// Returns the few nodes whose slots need a check, and records the writes of unconfigured nodes.
    ///
    /// A single sequential pass is fastest, because the slot states have dropped out of the CPU cache since
    /// the last cycle.
    fn select_slots_to_check(&mut self, buffer: SlotBuffer<'_>, monitored: &NodeSet) -> NodeSet {
        let mut to_check = NodeSet::EMPTY;
        let slots = self.slots.iter().enumerate().skip(buffer.first.into());
        for ((index, slot), bytes) in slots.zip(buffer.bytes.chunks_exact(buffer.block_bytes)) {
            let Some(num) = NodeNum::new(index as u64) else { continue };
            if num != self.local_num && slot.can_skip(bytes) {
                continue;
            }

            if monitored.contains(num) {
                to_check.insert(num);
            } else {
                self.diagnostics.record_unconfigured_writer(num, bytes);
            }
        }
        to_check
    }

    fn on_write_done(&mut self, write: PendingWrite, cx: &mut DiskContext<'_>) -> CycleOutcome {
        let PendingWrite { submitted, own_slot_intact, membership_changed, .. } = write;

        // A write that took the whole timeout does not count as a success, because peers may already have
        // declared this node dead.
        let is_in_time = cx.now.mono < submitted.after(cx.shared.write_timeout());
        let heartbeat_succeeded = own_slot_intact && is_in_time;

        self.last_cycle_failed = false;
        let counts_towards_steady = heartbeat_succeeded && !membership_changed;
        let start = self.finish_cycle(counts_towards_steady);

        if heartbeat_succeeded {
            // The heartbeat counts from its submission. Peers may have seen the block at any time
            // between the submission and the completion.
            self.diagnostics.record_success(self.last_success.map(|last| submitted.since(last)));
            self.last_success = Some(submitted);

            // Arm the write timeout even for the heartbeat that made the region steady, because it may be the
            // last one that succeeds.
            if self.is_steady() {
                self.arm_write_timeout(submitted, cx);
            }
        }
        CycleOutcome { start, heartbeat_succeeded }
    }

    /// Restarts the write timeout at `from`. If the negotiation master has already granted a later deadline,
    /// that deadline is kept.
    pub(super) fn arm_write_timeout(&mut self, from: Instant, cx: &mut DiskContext<'_>) {
        let deadline = from.after(cx.shared.write_timeout());
        let deadline = self.write_deadline.map_or(deadline, |granted| granted.max(deadline));
        self.write_deadline = Some(deadline);
        cx.shared.timers.bring_forward(DiskTimer::WriteTimeout, deadline);

        let next = self.negotiation.restart(cx.now.mono, from, deadline);
        cx.shared.timers.bring_forward(DiskTimer::Negotiation, next);
    }

    pub(super) fn time_since_last_success(&self, now: Instant) -> Duration {
        self.last_success.map(|last| now.since(last)).unwrap_or_default()
    }

    /// Whether a heartbeat became due during the cycle that has just finished.
    pub(super) fn is_cycle_overdue(&self) -> bool {
        self.cycle == CycleState::Idle && self.overdue
    }

    pub(super) fn mark_all_nodes_down(&mut self, cause: Cause, cx: &mut DiskContext<'_>) {
        for (index, slot) in self.slots.iter_mut().enumerate() {
            let was_live = slot.mark_dead();
            let Some(num) = NodeNum::new(index as u64) else { continue };
            if was_live {
                cx.engine.node_down(self.id, num, cause);
            }
        }
    }

    fn on_io_error(&mut self, errno: Errno, cx: &mut DiskContext<'_>) -> CycleOutcome {
        self.last_cycle_failed = true;
        self.diagnostics.record_failure(cx.now.unix, errno);
        self.log(DiskNote::BeatFailed(errno), cx);
        self.fail_cycle()
    }

    fn fail_cycle(&mut self) -> CycleOutcome {
        CycleOutcome { start: self.finish_cycle(false), heartbeat_succeeded: false }
    }

    fn finish_cycle(&mut self, counts_towards_steady: bool) -> StartProgress {
        self.cycle = CycleState::Idle;
        let Phase::Starting(start) = &mut self.phase else { return StartProgress::Continue };

        if counts_towards_steady {
            start.steady_cycles_left -= 1;
            if start.steady_cycles_left == 0 {
                let dev_write = start.dev_write;
                self.phase = Phase::Steady;
                return StartProgress::Steady { dev_write };
            }
        }

        start.start_cycles_left = start.start_cycles_left.saturating_sub(1);
        if start.start_cycles_left == 0 { StartProgress::Unstable } else { StartProgress::Continue }
    }

    /// Returns true if the local node's slot holds the last block written to it (`o2hb_check_own_slot`).
    fn check_own_slot(&mut self, found: &DecodedBlock, cx: &mut DiskContext<'_>) -> bool {
        self.own_slot_generation = found.block.generation;
        let Some(slot) = self.slots.get(usize::from(self.local_num.get())) else { return false };

        let check = slot.check_own(self.local_num.get(), found);
        match check {
            OwnSlotCheck::First | OwnSlotCheck::Good => {}
            OwnSlotCheck::OtherNode | OwnSlotCheck::Generation | OwnSlotCheck::Seq => {
                let expected = slot.expected_block(self.local_num.get(), cx.shared.dead_ms());
                self.diagnostics.record_own_slot_mismatch(cx.now.unix, check, found.block);
                self.log(DiskNote::OwnSlot { own: check, expected, found: found.block }, cx);
            }
        }
        check == OwnSlotCheck::Good
    }

    /// Returns true if the node joined its first region or left its last one.
    fn check_slot(&mut self, num: NodeNum, found: &DecodedBlock, cx: &mut DiskContext<'_>) -> bool {
        let index = usize::from(num.get());
        if !found.good && self.slots.get(index).is_some_and(Slot::is_live) {
            self.log(DiskNote::BadChecksum { node: num, found: *found }, cx);
        }

        let Some(slot) = self.slots.get_mut(index) else { return false };
        match slot.check(found, cx.shared.dead_threshold) {
            SlotVerdict::Same => false,
            SlotVerdict::Joined => {
                let theirs = found.block.dead_ms;
                let ours = cx.shared.dead_ms();
                let mismatch = (theirs != 0 && theirs != ours).then_some(theirs);
                self.diagnostics.record_join(num, mismatch);
                if mismatch.is_some() {
                    self.log(DiskNote::DeadThreshold { node: num, theirs, ours }, cx);
                }
                cx.node_up(self.id, num)
            }
            SlotVerdict::Left(LeaveReason::Silent) => cx.engine.node_down(self.id, num, Cause::Silent),
            SlotVerdict::Left(LeaveReason::Restarted) => cx.engine.node_down(self.id, num, Cause::Restarted),
            SlotVerdict::Left(LeaveReason::Clean) => cx.engine.node_down(self.id, num, Cause::Stopped),
        }
    }

    /// See [`DiskStatus::beats`](super::DiskStatus::beats).
    pub(super) fn last_heartbeats(&self) -> impl Iterator<Item = (NodeNum, Instant)> {
        let last = self.last_counted_cycle.unwrap_or_default().since_start();
        self.slots.iter().enumerate().filter(|(_, slot)| slot.is_live()).filter_map(move |(num, slot)| {
            let num = NodeNum::new(num as u64)?;
            let seen = Instant::at(last.saturating_sub(PERIOD.saturating_mul(slot.equal_samples())));
            let time = if num == self.local_num { self.last_success.unwrap_or(seen) } else { seen };
            Some((num, time))
        })
    }

    pub(super) fn findings(&self) -> Findings {
        let live = |num: &NodeNum| self.slots.get(usize::from(num.get())).is_some_and(Slot::is_live);
        self.diagnostics.findings(live)
    }
}
