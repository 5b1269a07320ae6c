//! Keeps a dead client's symlink from appearing after the removal of its tied links.
//!
//! Unlike FUSE, the shadow lets a caller die while its symlink(2) is on the way.

use uo2cb_core::tree::Op;
use uo2cb_core::{Errno, Refusal};
use uo2cb_fusefs::Responder;

use super::{Call, CallHook, Monitor, Next};
use crate::daemon::caller_signals::{InterruptOn, is_interrupted};

pub(super) struct DeadCallers;

impl CallHook for DeadCallers {
    fn call(&self, call: Call<'_>, responder: &mut dyn Responder, next: Next<'_>) {
        if !matches!(call.op, Op::Symlink { .. }) {
            return next.call(call, responder);
        }

        // The guard keeps a removal from passing between the check and the symlink.
        let has_removed_links = next.monitor.has_removed_tied_links.lock();
        if *has_removed_links && is_interrupted(call.caller.pid, InterruptOn::Death) {
            return responder.respond(Err(Refusal::System(Errno::EINTR)));
        }
        next.call(call, responder);
    }
}

impl Monitor {
    /// Must precede the removal of a client's tied links. The check reads /proc, so it is off until it is needed.
    pub(crate) fn reject_links_of_dead_callers(&self) {
        *self.has_removed_tied_links.lock() = true;
    }
}
