//! Returns an engine to its initial state.
//!
//! A reset is a shutdown, followed by a return to the state of a new engine. Only the trees are
//! kept and emptied, because mounts still refer to their items and an item ID must never be reused.

use alloc::vec::Vec;
use core::mem;

use super::{Config, Engine, Lifecycle};
use crate::driver_interface::Action;
use crate::error::Refusal;
use crate::time::Now;

impl Engine {
    /// Like [`Input::Shutdown`](crate::Input::Shutdown), but regions that are still starting also write a final
    /// block. Call [`finish_reset`](Self::finish_reset) after [`Action::Stopped`].
    pub fn begin_reset(&mut self, now: Now) {
        self.run_due_timers(now);
        if self.lifecycle == Lifecycle::Running {
            let (disk, cx) = self.disk(now);
            disk.begin_reset(cx);
            self.shut_down(now);
        }
        self.finish_input(now);
    }

    /// Makes this engine equal to a new one without custom methods. Devices whose final block has not been written
    /// yet are closed. A node that has fenced itself stays fenced.
    pub fn finish_reset(&mut self, config: &Config, now: Now) {
        if self.lifecycle == Lifecycle::Fenced {
            return;
        }

        let (disk, cx) = self.disk(now);
        disk.finish_reset(cx);
        self.effects.push_action(Action::StopListening);
        self.run_effects(now, None);
        self.flush_replies();
        for (request, _) in mem::take(&mut self.pending.removals).into_values() {
            self.actions.push_back(Action::Reply { request, result: Err(Refusal::ShuttingDown) });
        }

        let old = mem::replace(self, Self::new(config, Vec::new(), now));
        self.actions = old.actions;
        self.views = old.views;
        self.views.reset(now);
        self.report_changes(None);
    }
}
