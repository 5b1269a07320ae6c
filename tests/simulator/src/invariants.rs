//! The invariants that are checked after each call of an engine.

use uo2cb_core::heartbeat::disk::{Access, Block, DecodedBlock, DiskRequest, LeaveReason, SlotVerdict};
use uo2cb_core::{Action, FenceReason, Refusal, Reply, RequestId, View};

use super::disk::SLOT;
use super::event_loop::{Completion, Simulation};
use super::fencing_invariants::write_timeout;
use super::node::Purpose;
use super::region_model::{ActiveRegion, LastBlock, Region};
use super::slot_model::Slot;
use super::{SEC, Us, tree_setup};

impl Simulation {
    /// Checks and performs the actions that resulted from an input. If `must_fence` is set, they must include
    /// a fence.
    pub(super) fn check_and_perform(
        &mut self,
        n: usize,
        actions: Vec<Action>,
        completion: Completion,
        must_fence: bool,
    ) {
        self.steps += 1;
        if self.trace.is_some() {
            self.trace_actions(n, &actions);
        }
        for action in &actions {
            if let Action::Note(note) = action {
                self.check_negotiation(n, note);
            }
        }

        let fences = actions.iter().any(|action| matches!(action, Action::Fence { .. }));
        assert!(fences || !must_fence, "a fence at its deadline: node {n} keeps running");
        self.check_quorum(n, &actions);
        if fences {
            self.check_fence(n, &actions, must_fence);
            return self.on_self_fence(n);
        }

        let beats = matches!(completion, Completion::Read { .. } | Completion::Written { .. });
        self.check_completion(n, completion, &actions);
        if self.nodes[n].stopping {
            self.stop_removed_regions(n);
        }
        for action in &actions {
            if let Action::Reply { request, result } = action {
                self.on_reply(n, *request, result);
            }
        }
        self.stop_removed_regions(n);

        for action in actions {
            self.perform(n, action);
        }
        if self.nodes[n].engine.is_none() {
            return;
        }

        self.check_consumers(n);
        if self.full_checks_due() {
            self.check_heartbeating(n);
        }
        self.set_wake(n);

        // Read the engine's list of quorum regions only if there are several regions. A node with one region
        // self-fences when that region fails, whether or not it is a quorum region.
        let several = self.config.global && self.config.regions > 1;
        if beats && several && self.nodes[n].regions.iter().any(|region| region.active.is_some()) {
            self.read_quorum(n);
        }

        let late = self.deadline(n).filter(|deadline| self.nodes[n].due.is_none_or(|due| due > *deadline));
        assert!(late.is_none(), "every deadline has a timer: node {n}: {late:?}");
    }

    fn trace_actions(&mut self, n: usize, actions: &[Action]) {
        for action in actions {
            self.trace(n, format_args!("> {action:?}"));
            if let Action::Note(note) = action {
                self.log.push((self.now, n, note.to_string()));
            }
        }
    }

    /// Checks that the self-fence among `actions` is justified, and that no write accompanies it.
    fn check_fence(&self, n: usize, actions: &[Action], must_fence: bool) {
        let by_quorum =
            |action: &Action| matches!(action, Action::Fence { reason: FenceReason::Quorum(_), .. });
        let due = must_fence || actions.iter().any(by_quorum);
        assert!(due, "no fence before its deadline: node {n}");
        assert!(!self.config.user, "no self-fence with the user heartbeat: node {n}");
        assert!(!actions.iter().any(Action::is_disk_write), "no write after a fence: node {n}");
        assert!(!self.config.faults.is_empty(), "without faults nothing fails: node {n} fences");
    }

    /// Records which regions the engine counts as quorum regions.
    fn read_quorum(&mut self, n: usize) {
        let node = &mut self.nodes[n];
        let find = || tree_setup::find(node.engine.as_ref()?, View::Debugfs, "o2hb/quorum_regions");
        let file = node.quorum_file.or_else(find);
        node.quorum_file = file;
        let text = self.read_debugfs(n, file);
        let numbers: Vec<u32> = text.split_whitespace().filter_map(|token| token.parse().ok()).collect();
        for region in &mut self.nodes[n].regions {
            region.quorum = region.active.is_some() && numbers.contains(&region.num);
        }
    }

    /// Updates the reference state for a completed disk request, and checks the engine's reaction.
    fn check_completion(&mut self, n: usize, completion: Completion, actions: &[Action]) {
        let now = self.now;
        let node = &mut self.nodes[n];
        match completion {
            Completion::None => {}
            Completion::Opened { region, generation } => {
                let region = &mut node.regions[region];
                let slots = vec![Slot::default(); node.blocks as usize];
                let started = |generation| ActiveRegion { generation, slots, ..ActiveRegion::default() };
                region.active = if region.dev.is_some() { generation.map(started) } else { None };
            }
            Completion::Written { region, ok } => self.record_write(n, region, ok),
            Completion::Read { region, first, bytes, stale } => {
                if let Some(active) = &mut node.regions[region].active {
                    active.completed = now;
                    active.failing |= bytes.is_none();
                }

                let (Some(bytes), Some(item)) = (bytes, node.regions[region].item) else { return };
                let written = actions.iter().find_map(|action| match action {
                    Action::Disk(disk, DiskRequest::Slots(_, Access::Write { block, .. })) => {
                        (*disk == item).then_some(*block)
                    }
                    _ => None,
                });
                self.process_slots(n, region, first, &bytes, stale, written);
            }
        }
    }

    /// Updates the reference state for a completed heartbeat write.
    fn record_write(&mut self, n: usize, region: usize, ok: bool) {
        let now = self.now;
        let node = &mut self.nodes[n];
        let timeout = write_timeout(node.dead_threshold);
        let Some(active) = &mut node.regions[region].active else { return };
        active.completed = now;
        active.failing = !ok;

        let (Some(write), (good, changed)) = (active.write.take(), active.beat) else { return };
        if ok && good && now < write.issued + timeout {
            active.steady_beats += u32::from(!changed);
            let false_ack = active.last_good.is_some_and(|good| !good.visible);
            active.last_good = Some(write);
            active.failed = false;
            if active.deadline.is_none() || active.extended || false_ack {
                active.recovered = now;
            }
            if active.steady {
                active.arm(write.issued, timeout, now);
            }
            self.count("good beats");
        }
    }

    /// Updates the reference state with the slots that a read returned. A region's first read only records
    /// the initial contents of the slots. `written` is the heartbeat block that the engine writes after this
    /// read.
    fn process_slots(
        &mut self,
        n: usize,
        region: usize,
        first: usize,
        bytes: &[u8],
        stale: bool,
        written: Option<Block>,
    ) {
        let node = &mut self.nodes[n];
        let own = node.own;
        let dead_threshold = node.dead_threshold;
        let regions = node.regions.iter().filter(|region| region.item.is_some()).count();
        let Some(active) = &mut node.regions[region].active else { return };
        let samples = bytes.chunks_exact(SLOT).map(Block::decode);

        if !active.baseline {
            active.baseline = true;
            active.steady_threshold = if self.config.global && regions == 1 { 5 } else { 3 };
            for (slot, found) in active.slots.iter_mut().zip(samples.clone()) {
                *slot = Slot::new(&found);
            }
            let own = samples.clone().nth(own.into()).unwrap_or_default();
            return self.record_initial_seq(n, region, &own);
        }

        let block = written.unwrap_or_else(|| panic!("every beat writes: node {n} region {region}"));
        let counts = active.counts();
        let mut good = false;
        let mut changed = false;
        let mut silent = Vec::new();
        for ((num, slot), mut found) in (0..=u8::MAX).zip(&mut active.slots).skip(first).zip(samples) {
            if num == own {
                let (seq, generation) = slot.last;
                let Block { node, seq: found_seq, generation: found_generation, .. } = found.block;
                good = seq != 0 && (node, found_seq, found_generation) == (own, seq, generation);
                found = DecodedBlock { block, good: true, ..found };
            }

            // `check_silent` needs the slot's state from before `judge` changes it. Mark the copy as stale if
            // the current read is stale, because that also excuses a wrong verdict.
            let mut before = *slot;
            before.stale |= stale;
            let verdict = slot.judge(&found, dead_threshold, counts);
            slot.stale |= stale;

            let event = match verdict {
                SlotVerdict::Same => None,
                SlotVerdict::Joined => node.live.join(num),
                SlotVerdict::Left(_) => node.live.leave(num),
            };
            if verdict == SlotVerdict::Left(LeaveReason::Silent) {
                silent.push((num, before, event.is_some()));
            }
            changed |= event.is_some();
            node.expected.extend(event);
        }

        active.beat = (good, changed);
        active.samples = [active.samples[1], active.samples[2], active.began];
        for (num, slot, dead) in silent {
            self.check_silent(n, region, num, &slot);
            if dead {
                self.check_dead(n, num);
            }
        }
    }

    fn on_reply(&mut self, n: usize, request: RequestId, result: &Result<Reply, Refusal>) {
        let node = &mut self.nodes[n];
        let purpose = node.requests.remove(&request);
        match purpose.unwrap_or_else(|| panic!("one answer to a request: node {n}: {request:?} again")) {
            Purpose::Call => node.reply = Some(result.clone()),
            Purpose::Link => assert!(result.is_ok(), "links can be made and removed: node {n}: {result:?}"),
            Purpose::Dev(region) => self.on_dev_reply(n, region, result),
            Purpose::Rmdir { region, recreate_after } => {
                self.on_rmdir_reply(n, region, recreate_after, result)
            }
        }
    }

    /// Marks a region as steady, or schedules another start if the write to `dev` has failed.
    fn on_dev_reply(&mut self, n: usize, region: usize, result: &Result<Reply, Refusal>) {
        let node = &mut self.nodes[n];
        node.regions[region].dev = None;
        if result.is_err() {
            node.stop_region(region);
            if u32::from(node.own) < node.blocks {
                // Back off exponentially. If all nodes retried at the same time, they would keep each
                // other from becoming steady.
                let failures = &mut node.regions[region].failures;
                let wait = 2 * SEC + self.rngs[n].below((8 * SEC) << (*failures).min(3));
                *failures += 1;
                self.notify_after(wait, n, move |sim| sim.start_region(n, region));
            }
            return;
        }

        let timeout = write_timeout(node.dead_threshold);
        node.regions[region].failures = 0;
        let active = node.regions[region]
            .active
            .as_mut()
            .filter(|active| active.steady_beats == active.steady_threshold);
        let active = active.unwrap_or_else(|| panic!("dev returns from a steady region: node {n}"));
        active.steady = true;
        if let Some(good) = active.last_good {
            active.arm(good.issued, timeout, self.now);
        }
    }

    /// Checks the removal of a region, and recreates the region after `wait`.
    fn on_rmdir_reply(&mut self, n: usize, region: usize, wait: Us, result: &Result<Reply, Refusal>) {
        let node = &mut self.nodes[n];
        assert!(result.is_ok(), "a region can be removed: node {n}: {result:?}");
        if node.stopping {
            // During a shutdown, the engine replies before it has written the region's final
            // heartbeat block. That block is checked later, when the engine has stopped.
            return;
        }

        let entry = node.last_blocks.values().find(|(of, _)| *of == region).copied();
        node.last_blocks.retain(|_, (of, _)| *of != region);
        let written = entry.is_none_or(|(_, last_block)| last_block == LastBlock::Done);
        assert!(written, "a stopped region wrote its last block: node {n} region {region}: {entry:?}");

        self.notify_after(wait, n, move |sim| {
            // Do not recreate the region during a shutdown. On a real node, the programs that create
            // regions would have exited.
            if !sim.nodes[n].stopping {
                sim.create_region(n, region);
                sim.start_region(n, region);
            }
        });
    }

    /// Stops the regions whose directories have been removed from the engine's tree.
    fn stop_removed_regions(&mut self, n: usize) {
        let node = &mut self.nodes[n];
        let Some(engine) = &node.engine else { return };
        let items = engine.tree(View::Config).items();
        let removed = |(at, region): (usize, &Region)| {
            let item = region.item?;
            (node.stopping || (region.removing && items.kind(item).is_none())).then_some((item, at))
        };
        let mut removed: Vec<_> = node.regions.iter().enumerate().filter_map(removed).collect();
        removed.sort_unstable();

        for (item, at) in removed {
            if node.regions[at].active.as_ref().is_some_and(|active| active.steady) {
                node.last_blocks.insert(item, (at, LastBlock::Due));
            }
            node.stop_region(at);
            let region = &mut node.regions[at];
            region.item = None;
            region.removing = false;
            region.quorum = false;
        }
    }
}
