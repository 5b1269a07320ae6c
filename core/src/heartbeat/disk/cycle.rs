//! The heartbeat cycle of a running region: read the slots, write the local node's block, and update which
//! nodes are live.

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
    Writing { op: OpId, own_slot_intact: bool, changed: bool, since: Instant },
}

/// How a heartbeat cycle affected the start of the region.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum StartProgress {
    Continue,
    /// The region has just become steady, so the write to its attribute `dev` can complete.
    Steady,
    /// The region did not become steady in time.
    Unstable,
}

#[derive(Debug)]
pub(super) struct RunningRegion {
    id: ItemId,
    pub(super) name: Name,
    extent: Extent,
    pub(super) info: DiskInfo,
    /// The write to the configfs attribute `dev` that is waiting for the region to become steady. `None` once
    /// the region is steady.
    pub(super) dev_write: Option<RequestId>,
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
    /// The start time of the last sample. A sample is a cycle that counts towards the dead threshold (see
    /// [`tick`](Self::tick)). `is_sample` says whether the current cycle is one.
    pub(super) last_sample: Option<Instant>,
    is_sample: bool,
    pub(super) steady_cycles_left: u32,
    pub(super) start_cycles_left: u32,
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
            dev_write: None,
            local_num,
            local_item,
            slots: alloc::vec![Slot::default(); blocks],
            cycle: CycleState::Idle,
            seq: 0,
            clock_warning_logged: false,
            next_beat: None,
            overdue: false,
            last_sample: None,
            is_sample: true,
            steady_cycles_left: 0,
            start_cycles_left: 0,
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
    /// heartbeats on its own schedule until `steady` cycles have succeeded without a membership change.
    ///
    /// Returns the sequence number in the local node's slot if it is too large, so that the caller can log
    /// it.
    pub(super) fn populate(
        &mut self,
        bytes: &[u8],
        dev_write: RequestId,
        steady: u32,
        now: Instant,
    ) -> Option<u64> {
        let (mut invalid_seq, block_bytes) = (None, self.extent.block_bytes as usize);
        for (num, (slot, bytes)) in self.slots.iter_mut().zip(bytes.chunks_exact(block_bytes)).enumerate() {
            let found = Block::decode(bytes);
            slot.populate(&found);
            if num == usize::from(self.local_num.get()) {
                self.own_slot_generation = found.block.generation;
            }
            if num == usize::from(self.local_num.get()) && found.good {
                // Continue from the sequence number on disk, so that peers see a new number even if the clock
                // has been set back.
                match found.block.seq {
                    seq if seq < SEQ_LIMIT => self.seq = seq,
                    seq => invalid_seq = Some(seq),
                }
            }
        }
        self.dev_write = Some(dev_write);
        self.steady_cycles_left = steady;
        self.start_cycles_left = steady * 3;
        self.next_beat = Some(now);
        invalid_seq
    }

    pub(super) fn is_steady(&self) -> bool {
        self.steady_cycles_left == 0
    }

    pub(super) fn in_flight(&self) -> Option<OpId> {
        match self.cycle {
            CycleState::Idle => None,
            CycleState::Reading { op, .. } | CycleState::Writing { op, .. } => Some(op),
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
        let (node, generation) = (self.local_num.get(), self.info.generation);
        Block { seq: self.seq, node, generation, dead_ms: cx.shared.dead_ms() }
    }

    /// Builds the block that announces a clean stop. The caller must advance the block's sequence number.
    pub(super) fn final_block(&self, cx: &DiskContext<'_>) -> Block {
        Block { seq: self.seq, node: self.local_num.get(), generation: 0, dead_ms: cx.shared.dead_ms() }
    }

    /// Moves a steady region from its own schedule to the shared tick, unless that would delay its next
    /// heartbeat. In that case the region keeps its own schedule for one more heartbeat.
    pub(super) fn join_shared_tick(&mut self, timers: &mut Timers<TIMER_COUNT>) {
        let Some(next) = self.next_beat else { return };
        if timers.get(DiskTimer::Tick).is_none() {
            timers.set(DiskTimer::Tick, Some(next));
        }
        if timers.expired(DiskTimer::Tick, next) {
            self.next_beat = None;
        }
    }

    /// Starts a heartbeat cycle, or marks it as overdue if the previous one is still in progress.
    pub(super) fn tick(&mut self, cx: &mut DiskContext<'_>) -> StartProgress {
        if self.next_beat.is_some() {
            self.next_beat = Some(cx.now.mono.after(PERIOD));
        }
        if self.cycle != CycleState::Idle {
            self.overdue = true;
            return StartProgress::Continue;
        }
        self.overdue = false;
        // Count this cycle towards the dead threshold only if a full period has passed since the last cycle
        // that counted. Otherwise a node could be declared dead too early. Cycles come closer together after
        // a late cycle and when the region joins the shared tick.
        self.is_sample = self.last_sample.is_none_or(|last| cx.now.mono >= last.after(PERIOD));
        let slot_count = self.slots.len() as u64;
        let monitored = cx.monitored_nodes();
        let mut with_slot = monitored.iter().map(NodeNum::get).filter(|num| u64::from(*num) < slot_count);
        let Some(first) = with_slot.next() else {
            self.log(DiskNote::NoNodes, cx);
            return self.finish_cycle(false);
        };
        let highest = with_slot.last().unwrap_or(first);
        if !self.missing_slot_logged && monitored.iter().any(|num| u64::from(num.get()) >= slot_count) {
            self.missing_slot_logged = true;
            self.log(DiskNote::BeyondBlocks(self.slots.len() as u32), cx);
        }
        let (op, count) = (cx.next_op(), highest - first + 1);
        self.cycle = CycleState::Reading { op, first, count, began: cx.now.mono };
        cx.stack.read_slots(self.id, op, first.into(), count.into());
        StartProgress::Continue
    }

    /// Handles a completed read or write. Returns the effect on the region's start, and whether a heartbeat
    /// succeeded. Returns `None` if `op` is not the request in flight.
    pub(super) fn handle_completion(
        &mut self,
        op: OpId,
        result: Result<&[u8], Errno>,
        cx: &mut DiskContext<'_>,
    ) -> Option<(StartProgress, bool)> {
        self.in_flight().filter(|wanted| *wanted == op)?;
        Some(match (self.cycle, result) {
            (_, Err(errno)) => (self.on_io_error(errno, cx), false),
            (CycleState::Writing { own_slot_intact, changed, since, .. }, Ok(_)) => {
                self.on_write_done(own_slot_intact, changed, since, cx)
            }
            (CycleState::Reading { first, count, began, .. }, Ok(bytes)) => {
                match bytes.get(..usize::from(count) * self.extent.block_bytes as usize) {
                    Some(bytes) => self.on_read_done(first, began, bytes, cx),
                    None => (self.on_io_error(Errno::EIO, cx), false),
                }
            }
            (CycleState::Idle, Ok(_)) => return None,
        })
    }

    /// Submits the write of the local node's block, and checks the other slots.
    fn on_read_done(
        &mut self,
        first: u8,
        began: Instant,
        bytes: &[u8],
        cx: &mut DiskContext<'_>,
    ) -> (StartProgress, bool) {
        // A cycle counts towards the dead threshold only if its read succeeded.
        if self.is_sample {
            self.last_sample = Some(began);
        }
        let block_bytes = self.extent.block_bytes as usize;
        let slot = |num: u8| {
            let from = usize::from(num.wrapping_sub(first)) * block_bytes;
            bytes.get(from..from + block_bytes).unwrap_or_default()
        };
        let own = self.local_num.get();
        let own_slot_intact = self.check_own_slot(&Block::decode(slot(own)), cx);
        let block = self.next_block(cx);
        let op = cx.next_op();
        cx.stack.write_slot(self.id, op, own.into(), block);
        let written = DecodedBlock { block, cksum: 0, good: true };
        // First find the few slots that need a check, since most are unchanged. A single sequential pass is
        // fastest, because the slot states have dropped out of the CPU cache since the last cycle.
        let states = self.slots.iter().enumerate().skip(first.into());
        let read = states.zip(bytes.chunks_exact(block_bytes));
        let monitored = cx.monitored_nodes();
        let to_check = read.filter_map(|((num, state), slot)| {
            let num = NodeNum::new(num as u64)?;
            if num != self.local_num && state.can_skip(slot) {
                return None;
            }
            if !monitored.contains(num) {
                self.diagnostics.record_unconfigured_writer(num, slot);
                return None;
            }
            Some(num)
        });
        let to_check: NodeSet = to_check.collect();
        self.diagnostics.end_cycle();
        let mut changed = false;
        for num in to_check.iter() {
            let Some(state) = self.slots.get(usize::from(num.get())) else { continue };
            let found = if num == self.local_num { written } else { Block::decode(slot(num.get())) };
            if self.is_sample || state.changed_by(&found) {
                changed |= self.check_slot(num, &found, cx);
            }
        }
        self.cycle = CycleState::Writing { op, own_slot_intact, changed, since: cx.now.mono };
        (StartProgress::Continue, false)
    }

    fn on_write_done(
        &mut self,
        own_slot_intact: bool,
        changed: bool,
        since: Instant,
        cx: &mut DiskContext<'_>,
    ) -> (StartProgress, bool) {
        let deadline = since.after(cx.shared.write_timeout());
        // A write that took the whole timeout does not count as a success, because peers may already have
        // declared this node dead.
        let good = own_slot_intact && cx.now.mono < deadline;
        self.last_cycle_failed = false;
        let outcome = self.finish_cycle(good && !changed);
        if good {
            // The heartbeat's time is `since`, when the write was submitted. Peers may have seen the block at
            // any time between the submission and the completion.
            self.diagnostics.record_success(self.last_success.map(|last| since.since(last)));
            self.last_success = Some(since);
            // Arm the write timeout even for the heartbeat that made the region steady, because it may be the
            // last one that succeeds.
            if self.is_steady() {
                self.arm_write_timeout(since, cx);
            }
        }
        (outcome, good)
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
        self.last_success.map(|good| now.since(good)).unwrap_or_default()
    }

    /// Whether a heartbeat became due during the cycle that has just finished.
    pub(super) fn take_overdue(&mut self) -> bool {
        self.cycle == CycleState::Idle && core::mem::take(&mut self.overdue)
    }

    pub(super) fn mark_all_nodes_down(&mut self, cause: Cause, cx: &mut DiskContext<'_>) {
        for (num, slot) in self.slots.iter_mut().enumerate() {
            if let (true, Some(num)) = (slot.mark_dead(), NodeNum::new(num as u64)) {
                cx.stack.node_down(self.id, num, cause);
            }
        }
    }

    fn on_io_error(&mut self, errno: Errno, cx: &mut DiskContext<'_>) -> StartProgress {
        self.last_cycle_failed = true;
        self.diagnostics.record_failure(cx.now.unix, errno);
        self.log(DiskNote::BeatFailed(errno), cx);
        self.finish_cycle(false)
    }

    fn finish_cycle(&mut self, counts_towards_steady: bool) -> StartProgress {
        self.cycle = CycleState::Idle;
        if self.steady_cycles_left == 0 {
            return StartProgress::Continue;
        }
        if counts_towards_steady {
            self.steady_cycles_left -= 1;
            if self.steady_cycles_left == 0 {
                return StartProgress::Steady;
            }
        }
        self.start_cycles_left = self.start_cycles_left.saturating_sub(1);
        if self.start_cycles_left == 0 { StartProgress::Unstable } else { StartProgress::Continue }
    }

    fn check_own_slot(&mut self, found: &DecodedBlock, cx: &mut DiskContext<'_>) -> bool {
        self.own_slot_generation = found.block.generation;
        let Some(slot) = self.slots.get(usize::from(self.local_num.get())) else { return false };
        let own = slot.check_own(self.local_num.get(), found);
        match own {
            OwnSlotCheck::First | OwnSlotCheck::Good => {}
            OwnSlotCheck::OtherNode | OwnSlotCheck::Generation | OwnSlotCheck::Seq => {
                let expected = slot.expected_block(self.local_num.get(), cx.shared.dead_ms());
                self.diagnostics.record_own_slot_mismatch(cx.now.unix, own, found.block);
                self.log(DiskNote::OwnSlot { own, expected, found: found.block }, cx);
            }
        }
        own == OwnSlotCheck::Good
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
                let (theirs, ours) = (found.block.dead_ms, cx.shared.dead_ms());
                let other = (theirs != 0 && theirs != ours).then_some(theirs);
                self.diagnostics.record_join(num, other);
                if let Some(theirs) = other {
                    self.log(DiskNote::DeadThreshold { node: num, theirs, ours }, cx);
                }
                cx.node_up(self.id, num)
            }
            SlotVerdict::Left(LeaveReason::Silent) => cx.stack.node_down(self.id, num, Cause::Silent),
            SlotVerdict::Left(LeaveReason::Restarted) => cx.stack.node_down(self.id, num, Cause::Restarted),
            SlotVerdict::Left(LeaveReason::Clean) => cx.stack.node_down(self.id, num, Cause::Stopped),
        }
    }

    /// See [`DiskStatus::beats`](super::DiskStatus::beats).
    pub(super) fn last_heartbeats(&self) -> impl Iterator<Item = (NodeNum, Instant)> {
        let last = self.last_sample.unwrap_or_default().since_start();
        self.slots.iter().enumerate().filter(|(_, slot)| slot.is_live()).filter_map(move |(num, slot)| {
            let num = NodeNum::new(num as u64)?;
            let seen = Instant::at(last.saturating_sub(PERIOD.saturating_mul(slot.equal_samples())));
            Some((num, self.last_success.filter(|_| num == self.local_num).unwrap_or(seen)))
        })
    }

    pub(super) fn findings(&self) -> Findings {
        let live = |num: &NodeNum| self.slots.get(usize::from(num.get())).is_some_and(Slot::is_live);
        self.diagnostics.findings(live)
    }
}
