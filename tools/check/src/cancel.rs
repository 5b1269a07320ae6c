//! Cooperative cancellation of a check.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use uo2cb_sys::error::CommandError;

/// A token that stops a check from another thread. Clones share their state.
///
/// A cancelled check still stops its labs and reports the runs that have finished.
#[derive(Clone, Default)]
pub struct Cancel(Arc<AtomicBool>);

impl Cancel {
    /// Asks the check to stop. Returns true if it had already been asked.
    pub fn request(&self) -> bool {
        self.0.swap(true, Ordering::Relaxed)
    }

    pub(crate) fn check(&self) -> Result<(), CommandError> {
        if self.0.load(Ordering::Relaxed) {
            return Err(CommandError::new("interrupted by a signal"));
        }
        Ok(())
    }
}
