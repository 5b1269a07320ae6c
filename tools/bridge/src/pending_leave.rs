//! A leave that Corosync has not delivered yet.
//!
//! cpg_leave(3) only queues a message, which waits while a new ring forms. If Corosync exits meanwhile, the other nodes
//! see a failure. Corosync also refuses a new join of this process until it has delivered the message.

use std::time::Duration;

use uo2cb_core::Instant;
use uo2cb_sys::error::CommandError;

use crate::corosync::Connection;
use crate::membership::Input;

/// How long clients and a stopping bridge wait for the delivery.
pub(super) const LEAVE_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct PendingLeave {
    pub(super) connection: Box<dyn Connection>,
    is_accepted: bool,
    /// `None` once the leave is overdue.
    deadline: Option<Instant>,
}

impl PendingLeave {
    pub(super) fn new(connection: Box<dyn Connection>, now: Instant) -> Self {
        let deadline = Some(now.after(LEAVE_TIMEOUT));
        Self { connection, is_accepted: false, deadline }
    }

    /// Passes the leave to Corosync, unless it has accepted it before. Returns false while Corosync is busy.
    pub(super) fn send(&mut self) -> Result<bool, CommandError> {
        if !self.is_accepted {
            self.is_accepted = self.connection.leave()?;
        }
        Ok(self.is_accepted)
    }

    /// Whether `input` is the local process's own departure on the connection `handle`.
    pub(super) fn is_delivered_by(&self, handle: u64, input: &Input) -> bool {
        let Input::Members { left, .. } = input else { return false };
        let own = self.connection.local_member();
        self.connection.handle() == handle && left.iter().any(|(member, _)| *member == own)
    }

    /// Returns true once, when the leave becomes overdue.
    pub(super) fn expire(&mut self, now: Instant) -> bool {
        self.deadline.take_if(|deadline| *deadline <= now).is_some()
    }

    pub(super) fn is_overdue(&self) -> bool {
        self.deadline.is_none()
    }
}
