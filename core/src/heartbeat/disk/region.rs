//! The state machine of a disk region, which follows the kernel's `o2hb_region_dev_store`.
//!
//! 1. **Idle.** The attributes that locate the slots can be written. A write to `dev` starts the region.
//! 2. **Opening.** The driver opens the device.
//! 3. **Populating.** All slots are read once, so that an old block is not mistaken for a heartbeat.
//! 4. **Running.** The region runs heartbeat cycles. The write to `dev` returns once the region is steady.
//!
//! A start that fails or is interrupted returns to idle without a final block. A region that is stopped
//! after its start also returns to idle, and passes its device to a [`StoppingRegion`].

use alloc::boxed::Box;

use super::context::{DiskContext, DiskTimer, SharedState};
use super::cycle::{CycleOutcome, RunningRegion, StartProgress};
use super::slot_liveness;
use super::stopping::StoppingRegion;
use super::timeout_negotiation::{NEGO_APPROVE_MSG, NEGO_TIMEOUT_MSG, NegotiationStep};
use crate::entry_name::Name;
use crate::error::{Errno, Refusal};
use crate::fence::FenceReason;
use crate::heartbeat::method_context::Context;
use crate::ids::{ItemId, NodeNum, OpId, RequestId};
use crate::messages::disk_io::{DiskInfo, Extent};
use crate::messages::disk_log::DiskNote;
use crate::messages::disk_status::{DiskPhase, DiskStatus};
use crate::messages::net_io::SendError;
use crate::messages::net_wire::MessageKind;
use crate::messages::node_event::Cause;
use crate::time::Instant;

/// A region is steady after this many successful heartbeats without a membership change.
const STEADY_ITERATIONS: u32 = slot_liveness::LIVE_THRESHOLD + 1;
/// The number of heartbeats until a region is steady, if it is the only region in global mode.
const STEADY_ITERATIONS_SINGLE_GLOBAL: u32 = slot_liveness::LIVE_THRESHOLD * 2 + 1;

#[derive(Debug)]
pub(super) struct DiskRegion {
    id: ItemId,
    pub(super) name: Name,
    pub(super) extent: Extent,
    /// The region number in global mode, otherwise 0.
    pub(super) num: u32,
    /// The key of the region's o2net messages.
    pub(super) key: u32,
    /// Whether an rmdir is waiting for the current heartbeat cycle to finish.
    pub(super) removal_pending: bool,
    /// The last I/O error of the last start that did not become steady.
    pub(super) start_error: Option<Errno>,
    pub(super) state: RegionState,
}

#[derive(Debug, Default)]
pub(super) enum RegionState {
    #[default]
    Idle,
    /// The driver is opening the device for a write to the configfs attribute `dev`. `request` identifies
    /// that write. It is `None` if the write was canceled, and the device is then closed as soon as it is
    /// open.
    Opening { request: Option<RequestId> },
    /// All slots are being read once to establish the baseline.
    Populating { request: RequestId, op: OpId, running: Box<RunningRegion> },
    /// The region is heartbeating. The write to the configfs attribute `dev` blocks until the region is
    /// steady.
    Running(Box<RunningRegion>),
}

impl DiskRegion {
    pub(super) fn new(id: ItemId, name: Name, num: u32, key: u32, cx: &mut Context<'_>) -> Self {
        for message in [NEGO_TIMEOUT_MSG, NEGO_APPROVE_MSG] {
            cx.register_handler(id, MessageKind { message, key }, 1);
        }

        Self {
            id,
            name,
            extent: Extent::default(),
            num,
            key,
            removal_pending: false,
            start_error: None,
            state: RegionState::Idle,
        }
    }

    pub(super) fn running(&self) -> Option<&RunningRegion> {
        match &self.state {
            RegionState::Running(running) => Some(running),
            RegionState::Idle | RegionState::Opening { .. } | RegionState::Populating { .. } => None,
        }
    }

    fn running_mut(&mut self) -> Option<&mut RunningRegion> {
        match &mut self.state {
            RegionState::Running(running) => Some(running),
            RegionState::Idle | RegionState::Opening { .. } | RegionState::Populating { .. } => None,
        }
    }

    pub(super) fn device(&self) -> Option<&DiskInfo> {
        match &self.state {
            RegionState::Running(running) | RegionState::Populating { running, .. } => Some(&running.info),
            RegionState::Idle | RegionState::Opening { .. } => None,
        }
    }

    pub(super) fn uses_shared_tick(&self) -> bool {
        self.running().is_some_and(|running| running.next_beat.is_none())
    }

    /// The time of the next heartbeat, while the region runs on its own schedule.
    pub(super) fn next_region_tick(&self) -> Option<Instant> {
        self.running()?.next_beat
    }

    /// The generation last read from the local node's slot. `None` unless the write to `dev` is pending.
    pub(super) fn generation_found_while_starting(&self) -> Option<u64> {
        let running = self.running()?;
        running.dev_write().is_some().then_some(running.own_slot_generation)
    }

    pub(super) fn log(&self, note: DiskNote, cx: &mut DiskContext<'_>) {
        cx.log(&self.name, self.device().map_or("(null)", |info| &info.name), note);
    }

    pub(super) fn handle_opened(&mut self, result: Result<DiskInfo, Refusal>, cx: &mut DiskContext<'_>) {
        // Ignore a duplicate result. Handling it would close a device that is in use.
        let RegionState::Opening { request } = self.state else { return };
        self.state = RegionState::Idle;

        let is_open = result.is_ok();
        let started = match (request, result) {
            (Some(request), Ok(info)) => self.start_populating(request, info, cx),
            (Some(_), Err(refusal)) => Err(refusal),
            (None, _) => Err(Refusal::StartInterrupted),
        };

        if let Err(refusal) = started {
            if is_open {
                cx.engine.close_device(self.id);
            }
            if let Some(request) = request {
                cx.engine.complete_store(request, Err(refusal));
            }
        }
    }

    fn start_populating(
        &mut self,
        request: RequestId,
        info: DiskInfo,
        cx: &mut DiskContext<'_>,
    ) -> Result<(), Refusal> {
        let local = cx.engine.nodes.local_node().ok_or(Refusal::NoLocalNode)?;
        let local_num = local.num.ok_or(Refusal::NoLocalNode)?;
        let Extent { block_bytes, blocks, .. } = self.extent;
        if u32::from(local_num.get()) >= blocks {
            return Err(Refusal::SlotOutOfRange);
        }
        if !info.supports_block_size(block_bytes) {
            let device = info.sector_bytes;
            cx.log(&self.name, &info.name, DiskNote::BlockSize { ours: block_bytes, device });
            return Err(Refusal::WrongBlockSize(device));
        }

        let op = cx.next_op();
        cx.engine.read_slots(self.id, op, 0, blocks);

        let running =
            Box::new(RunningRegion::new(self.id, self.name.clone(), self.extent, info, local.id, local_num));
        self.state = RegionState::Populating { request, op, running };
        Ok(())
    }

    /// Handles a completed read or write. `is_only_region` is true if no other region exists.
    pub(super) fn handle_completion(
        &mut self,
        op: OpId,
        result: Result<&[u8], Errno>,
        is_only_region: bool,
        cx: &mut DiskContext<'_>,
    ) {
        match &mut self.state {
            RegionState::Populating { op: wanted, .. } if *wanted == op => {
                self.populate(result, is_only_region, cx)
            }
            RegionState::Running(running) => {
                if let Some(outcome) = running.handle_completion(op, result, cx) {
                    self.after_cycle_step(outcome, cx);
                }
            }
            RegionState::Populating { .. } | RegionState::Idle | RegionState::Opening { .. } => {}
        }
    }

    /// Takes the first read of all slots as the baseline, and starts the first heartbeat cycle.
    fn populate(&mut self, result: Result<&[u8], Errno>, is_only_region: bool, cx: &mut DiskContext<'_>) {
        let RegionState::Populating { request, mut running, .. } = core::mem::take(&mut self.state) else {
            debug_assert!(false, "the caller has checked that the region is populating");
            return;
        };

        let bytes = match self.check_first_read(&running, result, cx) {
            Ok(bytes) => bytes,
            Err(refusal) => {
                self.start_error = result.err();
                cx.engine.close_device(self.id);
                cx.engine.complete_store(request, Err(refusal));
                return;
            }
        };

        let steady_cycles = if is_only_region && cx.shared.is_global() {
            STEADY_ITERATIONS_SINGLE_GLOBAL
        } else {
            STEADY_ITERATIONS
        };
        let invalid_seq = running.populate(bytes, request, steady_cycles, cx.now.mono);
        if let Some(seq) = invalid_seq {
            running.log(DiskNote::SeqBeyond(seq), cx);
        }
        cx.engine.pin(running.local_item);

        let outcome = running.tick(cx);
        if let Some(next) = running.next_beat {
            cx.shared.timers.bring_forward(DiskTimer::RegionTick, next);
        }
        self.state = RegionState::Running(running);
        self.after_cycle_step(outcome, cx);
    }

    /// Returns the contents of all slots, unless the read failed or the local node has changed meanwhile.
    fn check_first_read<'a>(
        &self,
        running: &RunningRegion,
        result: Result<&'a [u8], Errno>,
        cx: &mut DiskContext<'_>,
    ) -> Result<&'a [u8], Refusal> {
        if cx.engine.nodes.local_node().is_none_or(|local| local.id != running.local_item) {
            return Err(Refusal::NoLocalNode);
        }

        let length = self.extent.blocks as usize * self.extent.block_bytes as usize;
        match result.and_then(|bytes| bytes.get(..length).ok_or(Errno::EIO)) {
            Ok(bytes) => Ok(bytes),
            Err(errno) => {
                running.log(DiskNote::Unreadable(errno), cx);
                Err(Refusal::Unreadable)
            }
        }
    }

    pub(super) fn tick(&mut self, cx: &mut DiskContext<'_>) {
        let Some(running) = self.running_mut() else { return };
        let outcome = running.tick(cx);
        if running.is_steady() {
            running.join_shared_tick(&mut cx.shared.timers);
        }
        self.after_cycle_step(outcome, cx);
    }

    /// Acts on the outcome of a step of the heartbeat cycle. Then continues an rmdir or a heartbeat that was
    /// waiting for the cycle to finish.
    fn after_cycle_step(&mut self, outcome: CycleOutcome, cx: &mut DiskContext<'_>) {
        let RegionState::Running(running) = &mut self.state else {
            debug_assert!(false, "only a running region has heartbeat cycles");
            return;
        };

        match outcome.start {
            StartProgress::Continue => {
                if outcome.heartbeat_succeeded && running.is_steady() {
                    cx.shared.sets.failed.remove(self.num);
                    if cx.shared.is_global() {
                        self.update_quorum_regions(cx);
                    }
                }
            }
            StartProgress::Steady { dev_write } => {
                if cx.shared.is_global() {
                    cx.shared.sets.live.insert(self.num);
                    running.log(DiskNote::Started, cx);
                }
                running.join_shared_tick(&mut cx.shared.timers);
                if let Some(request) = dev_write {
                    cx.engine.complete_store(request, Ok(()));
                }
            }
            StartProgress::Unstable => {
                running.log(DiskNote::Unstable, cx);
                self.start_error = running.findings().failed.map(|(_, errno)| errno);
                self.abort_start(Refusal::Unstable, cx);
                return;
            }
        }

        if self.removal_pending && !self.has_io_in_flight() {
            self.removal_pending = false;
            cx.engine.resume_removal(self.id);
            return;
        }

        if let RegionState::Running(running) = &mut self.state {
            if running.is_cycle_overdue() {
                let outcome = running.tick(cx);
                self.after_cycle_step(outcome, cx);
            }
        }
    }

    /// Makes this region a quorum region once all live nodes heartbeat in it (`o2hb_set_quorum_device`).
    fn update_quorum_regions(&self, cx: &mut DiskContext<'_>) {
        if cx.shared.sets.quorum.contains(self.num) {
            return;
        }
        if cx.engine.layer.fill_node_map(Some(self.id)) != cx.engine.layer.fill_node_map(None) {
            return;
        }

        cx.shared.sets.quorum.insert(self.num);
        self.log(DiskNote::QuorumDevice, cx);
        cx.shared.unpin_unless_needed(&mut cx.engine);
    }

    /// Whether `request` is the pending write to `dev` that is starting this region.
    pub(super) fn is_started_by(&self, request: RequestId) -> bool {
        match &self.state {
            RegionState::Opening { request: dev_write } => *dev_write == Some(request),
            RegionState::Populating { request: dev_write, .. } => *dev_write == request,
            RegionState::Running(running) => running.dev_write() == Some(request),
            RegionState::Idle => false,
        }
    }

    /// Aborts the region's start as if it had never been attempted. No final block is written.
    pub(super) fn abort_start(&mut self, refusal: Refusal, cx: &mut DiskContext<'_>) {
        let request = match core::mem::take(&mut self.state) {
            RegionState::Idle => return,
            RegionState::Opening { request } => {
                self.state = RegionState::Opening { request: None };
                request
            }
            RegionState::Populating { request, .. } => {
                cx.engine.close_device(self.id);
                Some(request)
            }
            RegionState::Running(mut running) => {
                running.mark_all_nodes_down(Cause::Stopped, cx);
                cx.engine.unpin(running.local_item);
                cx.engine.close_device(self.id);
                running.dev_write()
            }
        };

        if let Some(request) = request {
            cx.engine.complete_store(request, Err(refusal));
        }
    }

    /// Returns whether the region's removal must wait for the current heartbeat cycle. The wait can be long
    /// if the disk hangs. Until the cycle finishes, this node remains a member, takes part in the timeout
    /// negotiation, and can still be fenced.
    pub(super) fn defer_removal(&mut self) -> bool {
        self.removal_pending =
            self.running().is_some_and(RunningRegion::is_steady) && self.has_io_in_flight();
        self.removal_pending
    }

    fn has_io_in_flight(&self) -> bool {
        self.running().is_some_and(|running| running.in_flight().is_some())
    }

    /// Stops the region cleanly. All nodes leave the region, and a final block tells the peers that this node
    /// has left. Returns `None` if there is no final block to write.
    pub(super) fn stop(
        &mut self,
        request: Option<RequestId>,
        cx: &mut DiskContext<'_>,
    ) -> Option<StoppingRegion> {
        if self.running().is_none_or(|running| running.dev_write().is_some()) {
            self.abort_start(Refusal::StartStopped, cx);
            return None;
        }

        let RegionState::Running(mut running) = core::mem::take(&mut self.state) else {
            debug_assert!(false, "a region that is not running has been handled above");
            return None;
        };
        if self.removal_pending {
            // An rmdir was waiting for the heartbeat cycle. Let it proceed, because all regions are being
            // stopped anyway.
            self.removal_pending = false;
            cx.engine.resume_removal(self.id);
        }

        cx.shared.sets.remove(self.num);
        running.mark_all_nodes_down(Cause::Stopped, cx);
        cx.engine.unpin(running.local_item);

        let mut stopping = StoppingRegion {
            id: self.id,
            region: self.name.clone(),
            device: running.info.name.clone(),
            request,
            block: running.final_block(cx),
            op: running.in_flight().unwrap_or_default(),
            is_final_write: false,
            write_deadline: running.write_deadline,
        };

        if running.in_flight().is_none() {
            stopping.write_final_block(cx);
        }
        if let Some(request) = request {
            cx.engine.block_rmdir(request);
        }
        Some(stopping)
    }

    /// Returns the reason to self-fence, if an expired write timeout requires it.
    pub(super) fn check_write_timeout(&mut self, cx: &mut DiskContext<'_>) -> Option<FenceReason> {
        let num = self.num;
        let running = self.running_mut()?;
        if running.write_deadline.is_none_or(|deadline| deadline > cx.now.mono) {
            return None;
        }

        running.write_deadline = None;
        let silent = running.time_since_last_success(cx.now.mono);
        running.log(DiskNote::WriteTimeout(silent), cx);

        if cx.shared.is_global() {
            let sets = &mut cx.shared.sets;
            if sets.quorum.contains(num) {
                sets.failed.insert(num);
            }
            if sets.failures_until_fence() > 0 {
                return None;
            }
        }

        Some(FenceReason::WriteTimeout {
            region: running.name.clone(),
            device: running.info.name.clone(),
            silent,
        })
    }

    /// Takes the next step of the timeout negotiation, if one is due (`o2hb_nego_timeout`).
    pub(super) fn negotiate(&mut self, cx: &mut DiskContext<'_>) {
        let RegionState::Running(running) = &mut self.state else { return };
        let now = cx.now.mono;
        let is_due = running.negotiation.take_due(now);
        if !is_due {
            return;
        }

        let timeout = cx.shared.write_timeout();
        if running.last_cycle_failed {
            // I/O is returning errors instead of hanging. The fault may be local to this node, so the node
            // does not ask the master for more time.
            let silent = running.time_since_last_success(now);
            let sets = &cx.shared.sets;
            let fences = !cx.shared.is_global()
                || (sets.quorum.contains(self.num) && sets.failures_until_fence() <= 1);
            running.log(DiskNote::HalfSilent { silent, timeout, fences }, cx);
            return;
        }

        let local = running.local_num;
        let live = cx.engine.layer.fill_node_map(None);
        let (note, step) = running.negotiation.on_hung_write(now, local, &live, timeout);
        if let Some(note) = note {
            running.log(note, cx);
        }

        let send = |message, to, cx: &mut DiskContext<'_>| {
            cx.engine.send_message(self.id, to, MessageKind { message, key: self.key }, [local.get()].into());
        };
        match step {
            NegotiationStep::Wait => {}
            NegotiationStep::Ask(master) => send(NEGO_TIMEOUT_MSG, master, cx),
            NegotiationStep::Approve => {
                running.log(DiskNote::AllHung, cx);
                running.arm_write_timeout(now, cx);
                for peer in live.iter().filter(|node| *node != local) {
                    send(NEGO_APPROVE_MSG, peer, cx);
                }
                cx.shared.sets.failed.remove(self.num);
            }
        }
    }

    /// Handles a timeout negotiation message from another node.
    pub(super) fn handle_nego_message(
        &mut self,
        message: u16,
        from: NodeNum,
        payload: &[u8],
        cx: &mut DiskContext<'_>,
    ) {
        if message == NEGO_TIMEOUT_MSG {
            self.handle_nego_timeout(from, payload, cx);
        } else {
            self.handle_nego_approve(cx);
        }
    }

    /// Records that a node has asked for more time (`o2hb_nego_timeout_handler`).
    fn handle_nego_timeout(&mut self, from: NodeNum, payload: &[u8], cx: &mut DiskContext<'_>) {
        let Some(&claimed) = payload.first() else {
            self.log(DiskNote::ExtensionRequestedByNobody, cx);
            return;
        };
        self.log(DiskNote::ExtensionRequested { said: claimed, from }, cx);

        // As in the kernel, the sender is identified by the node number in the payload, not by the
        // connection.
        let Some(sender) = NodeNum::new(claimed.into()) else {
            self.log(DiskNote::ExtensionRequestedByNobody, cx);
            return;
        };
        if let Some(running) = self.running_mut() {
            running.negotiation.record_request(sender);
        }
    }

    /// Restarts the write timeout, because the master has granted more time (`o2hb_nego_approve_handler`).
    fn handle_nego_approve(&mut self, cx: &mut DiskContext<'_>) {
        self.log(DiskNote::ExtensionGranted, cx);

        let Some(running) = self.running_mut() else { return };
        if running.is_steady() {
            running.arm_write_timeout(cx.now.mono, cx);
            cx.shared.sets.failed.remove(self.num);
        }
    }

    /// Handles the reply to a negotiation message, or the failure to send it.
    pub(super) fn handle_nego_reply(
        &mut self,
        message: u16,
        node: NodeNum,
        result: Result<i32, SendError>,
        cx: &mut DiskContext<'_>,
    ) {
        let Some(running) = self.running_mut() else { return };
        if message == NEGO_TIMEOUT_MSG {
            running.negotiation.handle_reply();
        }

        if let Err(error) = result {
            let message = if message == NEGO_TIMEOUT_MSG { "NEGO_TIMEOUT" } else { "NEGO_APPROVE" };
            running.log(DiskNote::NotSent { message, node, error }, cx);
        }
    }

    /// The region's phase. It is never [`DiskPhase::Stopping`], because stopping regions are tracked
    /// separately, in `Disk::stopping`.
    pub(super) fn phase(&self) -> DiskPhase {
        match &self.state {
            RegionState::Idle => DiskPhase::NoDevice { numbered: self.extent.is_complete() },
            RegionState::Opening { .. } => DiskPhase::Opening,
            RegionState::Populating { .. } => DiskPhase::Reading,
            RegionState::Running(running) if running.is_steady() => DiskPhase::Steady,
            RegionState::Running(_) => DiskPhase::Starting,
        }
    }

    pub(super) fn status(&self, shared: &SharedState) -> Option<DiskStatus> {
        let info = self.device()?;
        let running = self.running();
        let starting = running.and_then(RunningRegion::starting);
        let Extent { block_bytes, start_block, blocks } = self.extent;

        Some(DiskStatus {
            device: info.name.clone(),
            pid: info.pid,
            block_bytes,
            start_block,
            blocks,
            steady: running.is_some_and(RunningRegion::is_steady),
            beats_left: starting.map_or(0, |start| start.steady_cycles_left),
            attempts_left: starting.map_or(0, |start| start.start_cycles_left),
            next_beat: if starting.is_some() { self.next_region_tick() } else { None },
            beating: self.has_io_in_flight(),
            last_good: running.and_then(|running| running.last_success),
            write_timeout: shared.write_timeout(),
            dead_ms: shared.dead_ms(),
            findings: running.map(RunningRegion::findings).unwrap_or_default(),
            beats: running.into_iter().flat_map(RunningRegion::last_heartbeats).collect(),
        })
    }
}
