//! Injects and heals the faults that the lab supervisor delegates to the check: stack, consumer and clock
//! faults.

use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, Instant};

use uo2cb_lab::rpc::ScheduledFault;
use uo2cb_process::spawn;
use uo2cb_protocol::{Fault, FaultKind};
use uo2cb_sys::fast_clock::unix_now;

use super::Runner;

/// How long a stack may take to exit when its node is shut down.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(3);

impl Runner<'_> {
    pub(super) fn has_active_fault(&self, num: u8, kind: &FaultKind) -> bool {
        let is_active = |planned: &ScheduledFault| {
            planned.fault.kind == *kind
                && planned.fault.cables.node == Some(num)
                && self.snapshot.injected.iter().any(|one| one.number == planned.number && !one.healed)
        };
        self.run.faults.iter().any(is_active)
    }

    pub(super) fn inject(&mut self, fault: &Fault) {
        let Some(num) = fault.cables.node else { return };
        let Some(node) = self.nodes.get_mut(&num) else { return };

        match fault.kind {
            FaultKind::Stop => {
                node.shutdown_deadline = Some(Instant::now() + SHUTDOWN_TIMEOUT);
                if let Some(consumer) = &node.consumer {
                    consumer.release();
                }
                if let Some(stack) = &mut node.stack {
                    stack.terminate();
                }
            }
            FaultKind::KillStack => {
                if let Some(stack) = &mut node.stack {
                    stack.kill();
                }
            }
            FaultKind::HangStack => {
                if let Some(stack) = &mut node.stack {
                    stack.set_paused(true);
                }
            }
            FaultKind::Slow => {
                if let Some(consumer) = &node.consumer {
                    consumer.set_slow(true);
                }
            }
            FaultKind::Clock => self.set_clock(num, fault.seconds.unwrap_or_default()),
            _ => {}
        }
    }

    pub(super) fn heal(&mut self, fault: &Fault) {
        let Some(num) = fault.cables.node else { return };
        if self.has_active_fault(num, &fault.kind) {
            return;
        }
        let Some(node) = self.nodes.get_mut(&num) else { return };

        match fault.kind {
            FaultKind::HangStack => {
                if let Some(stack) = &mut node.stack {
                    stack.set_paused(false);
                }
            }
            FaultKind::Slow => {
                if let Some(consumer) = &node.consumer {
                    consumer.set_slow(false);
                }
            }
            FaultKind::Clock => self.set_clock(num, 0),
            _ => {}
        }
    }

    /// Sets a VM's clock to the current time plus `offset_secs`. A VM that is still booting is not affected
    /// and starts with the correct time.
    fn set_clock(&self, num: u8, offset_secs: i64) {
        let time = format!("@{}", unix_now(None).as_secs() as i64 + offset_secs);
        let error = Arc::clone(&self.clock_error);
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
