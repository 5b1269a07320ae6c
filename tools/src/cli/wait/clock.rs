//! Opens the fast clock for a command that waits, and tells the user if the wait happens in real time.

use std::sync::Once;

use uo2cb::protocol::Clock;
use uo2cb_control::try_open_clock;
use uo2cb_fast_clock::FastClock;
use uo2cb_sys::error::warn;

/// Returns `None` if the node or lab has no fast clock, or after a warning that the clock cannot be used.
pub(crate) fn open_clock_for_waiting(clock: Option<&Clock>) -> Option<FastClock> {
    match try_open_clock(clock?) {
        Ok(clock) => {
            clock.set_warning_handler(warn_once);
            Some(clock)
        }
        Err(error) => {
            warn_once(&format!("cannot use the fast clock: {}; waiting in real time", error.message));
            None
        }
    }
}

fn warn_once(message: &str) {
    static WARNED: Once = Once::new();
    WARNED.call_once(|| warn(message));
}
