//! Applies the faults that kill, terminate or pause a stack, and those that step the clock of a VM.

use std::process::Stdio;

use uo2cb_fast_clock::unix_now;
use uo2cb_process::spawn;
use uo2cb_protocol::{Fault, FaultKind, LabNodeState};

use super::{Event, Supervisor};

impl Supervisor {
    /// Returns false if the node has no running stack.
    pub(super) fn signal_stack(&mut self, num: u8, kind: &FaultKind) -> bool {
        let is_serving = self.nodes.iter().any(|node| node.num == num && node.is_serving());
        let Some(stack) = self.manager.running_stack(num).filter(|_| is_serving) else { return false };

        match kind {
            FaultKind::TermStack => stack.terminate(),
            FaultKind::HangStack | FaultKind::StallAtCall => {
                stack.is_hung = true;
                stack.process.set_paused(true);
            }
            _ => stack.process.kill(),
        }
        true
    }

    /// Resumes the hung stacks whose faults have ended. On a paused node, that waits until the node resumes.
    pub(super) fn resume_stacks(&mut self) {
        for node in self.nodes.iter().filter(|node| node.state == LabNodeState::Up) {
            let hangs =
                |fault: &Fault| fault.kind == FaultKind::HangStack && fault.target.node == Some(node.num);
            let must_hang =
                self.schedule.active_faults().any(hangs) || self.action_faults.is_stalling(node.num);

            if let Some(stack) = self.manager.process(node.num).filter(|stack| stack.is_hung && !must_hang) {
                stack.is_hung = false;
                stack.process.set_paused(false);
            }
        }
    }

    /// Resumes a node, but not its hung stack.
    pub(super) fn resume_node(&mut self, num: u8) {
        if let Some(node) = self.nodes.iter_mut().find(|node| node.num == num) {
            node.resume();
        }
        if let Some(stack) = self.manager.process(num).filter(|stack| stack.is_hung) {
            stack.process.set_paused(true);
        }
    }

    /// Sets a VM's clock to the current time plus `offset_secs`. A VM that is still booting is not affected, and starts
    /// with the correct time.
    pub(super) fn set_clock(&self, num: u8, offset_secs: i64) {
        let time = format!("@{}", unix_now(None).as_secs() as i64 + offset_secs);
        let events = self.sender.clone();
        let report = move |why: String| {
            let _ = events.send(Event::FaultFailed(format!("cannot set the clock of n{num}: {why}")));
        };

        let date = self.manager.launcher.command(num, &[], &["date", "-s", &time].map(Into::into));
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
