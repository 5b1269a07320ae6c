//! Cooperative cancellation of a check.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use rustix::process::Signal;
use uo2cb_process::signals;
use uo2cb_sys::error::CommandError;

/// A token that stops a check from another thread. Clones share their state.
///
/// A cancelled check still stops its labs and reports the runs that have finished.
#[derive(Clone, Default)]
pub struct Cancel {
    requested: Arc<AtomicBool>,
    deadline: Option<Instant>,
    parent: Option<Box<Self>>,
}

impl Cancel {
    /// Returns a token that a termination signal cancels.
    pub fn on_termination() -> Result<Self, CommandError> {
        let cancel = Self::default();
        let on_signal = cancel.clone();
        signals::on_termination(move || {
            // A second signal means that the user does not want to wait for the cleanup.
            if on_signal.request() {
                std::process::exit(128 + Signal::INT.as_raw());
            }
        })?;
        Ok(cancel)
    }

    /// Asks the check to stop. Returns true if it had already been asked.
    pub fn request(&self) -> bool {
        self.requested.swap(true, Ordering::Relaxed)
    }

    /// Returns a token for a part of the check. It is cancelled together with this one, by its own request, or at
    /// `deadline`.
    pub(crate) fn child(&self, deadline: Option<Instant>) -> Self {
        Self { requested: Arc::default(), deadline, parent: Some(Box::new(self.clone())) }
    }

    pub(crate) fn is_cancelled(&self) -> bool {
        self.requested.load(Ordering::Relaxed)
            || self.deadline.is_some_and(|deadline| Instant::now() >= deadline)
            || self.parent.as_ref().is_some_and(|parent| parent.is_cancelled())
    }

    pub(crate) fn check(&self) -> Result<(), CommandError> {
        if self.is_cancelled() {
            return Err(CommandError::new("interrupted by a signal"));
        }
        Ok(())
    }
}
