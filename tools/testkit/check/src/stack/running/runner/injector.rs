//! Injects and heals the faults that the lab supervisor delegates to the check: stack, consumer and clock
//! faults. Records the faults that have an effect.

use std::collections::BTreeSet;
use std::process::Stdio;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use uo2cb_fast_clock::unix_now;
use uo2cb_lab::rpc::{ScheduledFault, is_delegated};
use uo2cb_process::spawn;
use uo2cb_protocol::FaultKind;
use uo2cb_sys::error::CommandError;

use super::Runner;
use crate::lab::journal_writer::{record_fault, record_heal};
use crate::stack::running::simulated_mount::Slowness;

#[derive(Default)]
pub(super) struct Injector {
    /// The numbers of the faults whose start the check has written to the journal, but not their end.
    journaled: BTreeSet<usize>,
    clock_error: Arc<OnceLock<String>>,
}

impl Injector {
    /// Why a `clock` fault could not be injected.
    pub(super) fn clock_error(&self) -> Option<&String> {
        self.clock_error.get()
    }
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

        record_fault(&self.lab_dir, step, time)?;
        if matches!(step.fault.kind, FaultKind::KillStack | FaultKind::TermStack) {
            self.injector.journaled.remove(&number);
            record_heal(&self.lab_dir, step, time)?;
        }
        Ok(())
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

    pub(super) fn inject(&mut self, step: &ScheduledFault) -> Result<(), CommandError> {
        let fault = &step.fault;
        let Some(num) = fault.target.node else { return Ok(()) };
        // On a busy host, the supervisor may already have carried out a later kill.
        let is_killed = self.has_active_fault(num, &FaultKind::Kill);
        let ends_node = matches!(fault.kind, FaultKind::Kill | FaultKind::Stop);
        if ends_node {
            self.prevent_reaction(num);
        }

        let Some(node) = self.nodes.get_mut(&num) else { return Ok(()) };
        let now = unix_now(None);
        if ends_node {
            node.mounts.expect_node_exit();
        }

        let stack = if is_killed { None } else { node.services.running_stack() };
        match (&fault.kind, stack) {
            (FaultKind::Stop, stack) => {
                let is_stack_running = stack.is_some();
                node.services.start_shutdown();
                for consumer in node.consumers() {
                    consumer.release();
                }
                if is_stack_running {
                    node.services.terminate_stack();
                }
            }
            (FaultKind::KillStack, Some(stack)) => {
                stack.kill();
                self.expect_restart(num, step.number);
                self.record_effect(step.number, now)?;
            }
            (FaultKind::TermStack, Some(stack)) => {
                stack.terminate();
                node.services.kill_stack_after_timeout();
                self.expect_restart(num, step.number);
                self.record_effect(step.number, now)?;
            }
            (FaultKind::HangStack, Some(stack)) => {
                stack.set_paused(true);
                self.record_effect(step.number, now)?;
            }
            (FaultKind::Slow, _) => node.slow.start(now),
            (FaultKind::Clock, _) => self.set_clock(num, fault.seconds.unwrap_or_default()),
            _ => {}
        }
        Ok(())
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
            FaultKind::HangStack | FaultKind::Pause => self.resume_stack(num),
            FaultKind::Slow => node.slow.end(),
            FaultKind::Clock => self.set_clock(num, 0),
            _ => {}
        }
        Ok(())
    }

    /// Resumes the stack on a node, unless another fault keeps it paused.
    pub(super) fn resume_stack(&mut self, num: u8) {
        if self.has_active_fault(num, &FaultKind::HangStack) || self.action_faults.is_stalling(num) {
            return;
        }
        if let Some(node) = self.nodes.get_mut(&num) {
            node.services.resume_stack();
        }
        self.expect_reaction(num);
    }

    /// Sets a VM's clock to the current time plus `offset_secs`. A VM that is still booting is not affected
    /// and starts with the correct time.
    fn set_clock(&self, num: u8, offset_secs: i64) {
        let time = format!("@{}", unix_now(None).as_secs() as i64 + offset_secs);
        let error = Arc::clone(&self.injector.clock_error);
        let report = move |why: String| {
            let _ = error.set(format!("cannot set the clock of n{num}: {why}"));
        };

        let date = self.launcher.command(num, &[], &["date", "-s", &time].map(Into::into));
        let report_in_thread = report.clone();
        let started = spawn("clock", move || {
            match date.and_then(|mut date| date.stdout(Stdio::null()).stderr(Stdio::null()).status()) {
                // Only these statuses mean that `date` failed. Any other failure status comes from `lab run`
                // and means that the node is down.
                Ok(status) if matches!(status.code(), Some(1 | 126 | 127)) => {
                    report_in_thread(format!("date: {status}"))
                }
                Ok(_) => {}
                Err(error) => report_in_thread(error.to_string()),
            }
        });
        if let Err(error) = started {
            report(error.message);
        }
    }
}
