//! Delays the reply to an unlink(2) of the local node until the kernel has lost the region.

use std::time::Duration;

use uo2cb_core::Caller;
use uo2cb_sys::procfs;

use super::{Shared, uptime};

/// An unlink(2) of the local node that has not returned, because a tool has delayed the leave.
pub(super) struct PendingUnlink {
    pub(super) name: String,
    pub(super) caller: Caller,
    /// The last time at which the kernel had the region.
    pub(super) delayed_at: Duration,
    pub(super) reply: Box<dyn FnOnce() + Send>,
}

impl Shared {
    /// Lets each unlink return whose leave is complete. A killed caller cannot exit before it has a reply.
    pub(super) fn complete_unlinks(&self) {
        let pending = std::mem::take(&mut self.state.lock().pending_unlinks);
        for mut unlink in pending {
            let status = procfs::read_text(format!("/proc/{}/status", unlink.caller.pid));
            let is_killed = status.is_ok_and(|status| procfs::SignalSets::parse(&status).is_dying());

            let mut state = self.state.lock();
            if state.machine.is_leave_delayed(&unlink.name) {
                unlink.delayed_at = uptime();
            }
            let has_left = state.machine.is_leave_complete(&unlink.name, uptime() - unlink.delayed_at);

            if has_left || is_killed || state.stopping {
                drop(state);
                (unlink.reply)();
            } else {
                state.pending_unlinks.push(unlink);
            }
        }
    }
}
