//! Follows the faults that the lab supervisor injects, and carries out the parts that concern the check's consumers.
//! Records the faults that have an effect.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use uo2cb_fast_clock::unix_now;
use uo2cb_lab::client::send_without_reply;
use uo2cb_lab::rpc::{LabRequest, NodeAction, ScheduledFault, is_delegated};
use uo2cb_protocol::FaultKind;
use uo2cb_sys::error::CommandError;

use super::Runner;
use crate::lab::journal_writer::{record_fault, record_heal};
use crate::stack::running::simulated_mount::{Consumer, Slowness};

#[derive(Default)]
pub(super) struct Injector {
    /// The numbers of the faults whose start the check has written to the journal, but not their end.
    journaled: BTreeSet<usize>,
}

/// The `slow` faults of one node.
#[derive(Default)]
pub(super) struct SlowFault {
    slowness: Arc<Slowness>,
    /// When the latest one started, as Unix time.
    started: Option<Duration>,
    /// The number of calls that were delayed before that.
    earlier_calls: usize,
}

impl SlowFault {
    /// The state that the node's consumers share.
    pub(super) fn slowness(&self) -> Arc<Slowness> {
        Arc::clone(&self.slowness)
    }

    pub(super) fn delayed_calls(&self) -> usize {
        self.slowness.delayed_calls.load(Ordering::Relaxed)
    }

    fn start(&mut self, now: Duration) {
        self.started = Some(now);
        self.earlier_calls = self.delayed_calls();
        self.slowness.is_slow.store(true, Ordering::Relaxed);
    }

    fn end(&self) {
        self.slowness.is_slow.store(false, Ordering::Relaxed);
    }
}

impl<'a> Runner<'a> {
    /// The faults and mounts that have started and not ended.
    pub(super) fn active_steps(&self) -> Vec<&'a ScheduledFault> {
        let is_active = |number| self.snapshot.injected.iter().any(|one| one.number == number && !one.healed);
        self.run.steps.iter().filter(|step| is_active(step.number)).collect()
    }

    pub(super) fn has_active_fault(&self, num: u8, kind: &FaultKind) -> bool {
        self.active_steps().iter().any(|step| step.fault.kind == *kind && step.fault.target.node == Some(num))
    }

    pub(super) fn has_had_effect(&self, number: usize) -> bool {
        self.outcome.steps.iter().any(|(_, step)| step.number == number)
    }

    /// Counts a fault or mount that has taken effect at `time`.
    pub(super) fn count_effect(&mut self, number: usize, time: Duration) -> Option<&'a ScheduledFault> {
        let step = self.run.step(number)?;
        if !self.has_had_effect(number) {
            let recorded = ScheduledFault { at: self.saved_start(step), ..step.clone() };
            self.outcome.add_step(time, recorded);
        }
        Some(step)
    }

    /// Like [`count_effect`](Self::count_effect), but also adds the fault to the journal unless the supervisor does.
    pub(super) fn record_effect(&mut self, number: usize, time: Duration) -> Result<(), CommandError> {
        let Some(step) = self.count_effect(number, time) else { return Ok(()) };
        if !is_delegated(&step.fault) || !self.injector.journaled.insert(number) {
            return Ok(());
        }

        record_fault(&self.lab_dir, step, time)
    }

    /// Ends a fault that [`record_effect`](Self::record_effect) has added to the journal.
    pub(super) fn record_end(&mut self, number: usize) -> Result<(), CommandError> {
        let Some(step) = self.run.step(number) else { return Ok(()) };
        if self.injector.journaled.remove(&number) {
            record_heal(&self.lab_dir, step, unix_now(None))?;
        }
        Ok(())
    }

    /// Records the `slow` faults that have delayed a call.
    pub(super) fn record_slow_faults(&mut self) -> Result<(), CommandError> {
        for step in self.active_steps() {
            if step.fault.kind != FaultKind::Slow {
                continue;
            }

            let Some(node) = step.fault.target.node.and_then(|num| self.nodes.get(&num)) else { continue };
            let Some(started) = node.slow.started else { continue };
            if node.slow.delayed_calls() > node.slow.earlier_calls {
                self.record_effect(step.number, started)?;
            }
        }
        Ok(())
    }

    pub(super) fn inject(&mut self, step: &ScheduledFault) {
        let fault = &step.fault;
        let Some(num) = fault.target.node else { return };
        if matches!(fault.kind, FaultKind::Kill | FaultKind::Stop) {
            self.expect_node_exit(num);
        }

        let Some(node) = self.nodes.get_mut(&num) else { return };
        match fault.kind {
            FaultKind::Stop => {
                node.stopped_incarnation = self.snapshot.running.get(&num).copied();
                node.consumers().for_each(Consumer::release);
                let stop = LabRequest::Node { action: NodeAction::Stop, node: num, after_ms: None };
                send_without_reply(&self.lab_dir, &stop);
            }
            FaultKind::Slow => node.slow.start(unix_now(None)),
            _ => {}
        }
    }

    pub(super) fn heal(&mut self, step: &ScheduledFault) -> Result<(), CommandError> {
        let fault = &step.fault;
        // A mount ends only when the node has left the region.
        if fault.kind != FaultKind::Mount {
            self.record_end(step.number)?;
        }

        let Some(num) = fault.target.node else { return Ok(()) };
        if self.has_active_fault(num, &fault.kind) {
            return Ok(());
        }

        let Some(node) = self.nodes.get_mut(&num) else { return Ok(()) };
        match fault.kind {
            FaultKind::HangStack | FaultKind::Pause => self.expect_reaction_after_hang(num),
            FaultKind::Slow => node.slow.end(),
            _ => {}
        }
        Ok(())
    }
}
