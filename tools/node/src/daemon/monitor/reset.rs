//! The monitor's part of a reset: stops the engine, replaces its state, and waits for the mounts to follow.

use std::thread;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError, bounded};
use uo2cb_core::Config;

use super::{CloseReason, Monitor, PendingRequest, Stage};

/// The limit for each step that waits for a disk, a thread or the kernel.
const STEP_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// How long a removal waits for the mounts while a call through a mount is blocked.
const BLOCKED_MOUNT_TIMEOUT: Duration = Duration::from_millis(50);

/// A step of a reset has timed out. The other steps were still carried out.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ResetTimeout {
    #[error("a disk did not accept the final heartbeat within {STEP_TIMEOUT:?}; check the device")]
    FinalHeartbeat,
    #[error("calls on the tree were still blocked after {STEP_TIMEOUT:?}; stop the processes that use it")]
    BlockedCalls,
}

impl Monitor {
    /// Leaves the monitor without a cluster, consumers, pending calls and call faults.
    pub(crate) fn reset(&self, config: &Config) -> Result<(), ResetTimeout> {
        let (sender, stopped) = bounded(1);
        self.enter(|state, now| {
            state.resetting = Some(sender);
            state.engine.begin_reset(now);
        });

        // The engine now rejects all calls, so a released call cannot change the new tree.
        self.clear_call_faults();
        self.disks.release_faults();
        let written = stopped.recv_timeout(STEP_TIMEOUT).map_err(|_| ResetTimeout::FinalHeartbeat);
        let released = self.wait_for_released_calls();

        self.enter(|state, now| {
            state.resetting = None;
            for (id, consumer) in std::mem::take(&mut state.consumers) {
                self.record_fast_clock_activity(|activity| activity.consumer_done(id));
                consumer.close(CloseReason::Reset);
            }
            self.disks.restore_faults();
            self.log.clear_recent_errors();
            state.engine.finish_reset(config, now);
        });
        written.and(released)
    }

    /// Drops the heartbeat methods of a node that has shut down. A subscription or a thread can keep the monitor alive
    /// for longer, so an empty, stopped engine takes their place.
    pub(crate) fn drop_methods(&self) {
        let old = self.enter(|state, now| {
            let mut stopped = uo2cb_core::Engine::new(&Config::default(), Vec::new(), now);
            stopped.handle(now, uo2cb_core::Input::Shutdown);
            while stopped.poll_action().is_some() {}
            std::mem::replace(&mut state.engine, stopped)
        });
        drop(old);
    }

    fn wait_for_released_calls(&self) -> Result<(), ResetTimeout> {
        let deadline = Instant::now() + STEP_TIMEOUT;
        while self.call_faults.is_releasing_calls() {
            if Instant::now() >= deadline {
                return Err(ResetTimeout::BlockedCalls);
            }
            thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    /// Waits until the kernel's caches and the shadow reflect all changes to the trees so far.
    pub(crate) fn wait_for_mounts(&self) -> Result<(), ResetTimeout> {
        match self.mount_barrier().recv_timeout(STEP_TIMEOUT) {
            Err(RecvTimeoutError::Timeout) => Err(ResetTimeout::BlockedCalls),
            Ok(()) | Err(RecvTimeoutError::Disconnected) => Ok(()),
        }
    }

    /// Like [`wait_for_mounts`](Self::wait_for_mounts), but gives up if a call through a mount may be blocked. The
    /// kernel cannot update the directory of such a call, and the call may be waiting for this thread.
    pub(crate) fn wait_for_unblocked_mounts(&self) {
        let barrier = self.mount_barrier();
        let started = Instant::now();
        let is_from_mount = |request: &PendingRequest| matches!(request, PendingRequest::Call(Some(_), _));

        while barrier.recv_timeout(BLOCKED_MOUNT_TIMEOUT) == Err(RecvTimeoutError::Timeout) {
            let is_blocked = self.with_lock(|state| state.pending.values().any(is_from_mount));
            if is_blocked || self.hooks.is_attached(Stage::CallFaults) || started.elapsed() >= STEP_TIMEOUT {
                return;
            }
        }
    }

    /// Returns a channel that disconnects when the last mount reflects all changes so far.
    fn mount_barrier(&self) -> Receiver<()> {
        let (sender, pending) = bounded::<()>(0);
        self.enter(|state, _| {
            for (_, mounted) in &state.views {
                let sender = sender.clone();
                mounted.after_invalidation(move || drop(sender));
            }
            if let Some(shadow) = &state.shadow {
                shadow.barrier(sender.clone());
            }
        });
        drop(sender);
        pending
    }
}
