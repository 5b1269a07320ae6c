//! Stops a node, either cleanly or by a fence.

use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use uo2cb_core::{FenceReason, Input, Refusal, View};
use uo2cb_fusefs::Mounted;
use uo2cb_protocol::CallFaultState;

use super::{Activity, CloseReason, LockedState, Monitor};
use crate::daemon::fence;

const FINAL_HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(3);

/// A latch that is set when the engine has stopped.
#[derive(Debug, Default)]
pub(super) struct StopLatch {
    stopped: Mutex<bool>,
    changed: Condvar,
}

impl StopLatch {
    /// Returns false if the latch was already set.
    fn set(&self) -> bool {
        let first = !std::mem::replace(&mut *self.stopped.lock(), true);
        self.changed.notify_all();
        first
    }

    fn is_set(&self) -> bool {
        *self.stopped.lock()
    }

    /// Returns false on timeout.
    fn wait(&self, time: Duration) -> bool {
        let mut stopped = self.stopped.lock();
        self.changed.wait_while_for(&mut stopped, |stopped| !*stopped, time);
        *stopped
    }
}

impl Monitor {
    /// Answers all pending requests, lets every region write its final block, notifies the consumers, closes
    /// the sockets and stops the threads. Returns false if a hung disk did not complete its write within
    /// [`FINAL_HEARTBEAT_TIMEOUT`].
    pub(crate) fn shut_down(&self) -> bool {
        self.enter(|state, now| state.engine.handle(now, Input::Shutdown));
        // Release the calls that rules block. The engine now rejects them.
        let mut rules = self.clear_call_faults();
        rules.retain(|state| self.call_faults.initial_rules.lock().get(&state.rule) != Some(&true));
        for warning in rules.iter().filter_map(CallFaultState::unused_warning) {
            self.log.warn(&warning);
            self.call_faults.unused.lock().push(warning);
        }

        let written = match self.fast_clock() {
            Some(clock) => clock.wait_until(FINAL_HEARTBEAT_TIMEOUT, || self.stopped.is_set()),
            None => self.stopped.wait(FINAL_HEARTBEAT_TIMEOUT),
        };
        if !written {
            self.log.warn(
                "timed out writing the final heartbeat; peers will see a node failure instead of a \
                     clean stop",
            );
            self.enter(|state, _| state.stop(self));
        }

        self.disks.stop();
        self.sockets.stop();
        self.callers.stop();
        self.timer.stop();
        self.record_fast_clock_activity(Activity::leave);
        written
    }

    /// Terminates the process. If `stop_on_fence` is set, cuts the node off from its disks and peers instead,
    /// and returns. The node then has no further effect on them.
    pub(super) fn fence(&self, reason: &FenceReason) {
        if self.stop_on_fence.is_none() {
            fence::self_fence(format_args!("fenced: {reason}"));
        }
        self.disks.cut_off();
        self.sockets.cut_off();
        self.log.fenced(&format!("fenced: {reason}"));
        let _ = self.fenced.set(reason.to_string());
    }

    /// Takes the mounts out of the monitor. The caller must drop them outside the monitor's lock, because
    /// unmounting waits for threads that may need that lock.
    #[must_use]
    pub(crate) fn take_views(&self) -> Vec<(View, Mounted)> {
        self.enter(|state, _| std::mem::take(&mut state.views))
    }
}

impl LockedState {
    /// Cleans up after a fence that has stopped only the node. Fails the pending requests, disconnects the
    /// consumers, and reports the fence to the embedding program.
    pub(super) fn finish_fence(&mut self, monitor: &Monitor) {
        while let Some(&request) = self.pending.keys().next() {
            monitor.callers.remove(request);
            self.complete_request(request, Err(Refusal::ShuttingDown));
        }
        if !monitor.stopped.is_set() {
            self.stop(monitor);
            monitor.record_fast_clock_activity(Activity::leave);
            if let Some((handle, reason)) = monitor.stop_on_fence.as_ref().zip(monitor.fenced.get()) {
                handle.stop(format!("fenced: {reason}"));
            }
        }
    }

    pub(super) fn stop(&mut self, monitor: &Monitor) {
        // Setting `stopped` wakes the thread that waits in `shut_down`. That thread cannot stop the node too
        // early, because it first needs the monitor's lock, which is held here.
        if !monitor.stopped.set() {
            return;
        }
        monitor.sockets.stop_listening();
        for consumer in std::mem::take(&mut self.consumers).into_values() {
            consumer.close(CloseReason::Stopping);
        }
        if !self.pending.is_empty() {
            monitor.log.warn(&format!("{} requests were left unanswered", self.pending.len()));
        }
    }
}
