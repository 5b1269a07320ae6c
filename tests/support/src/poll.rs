//! Polling for a condition, with a timeout.

use std::time::{Duration, Instant};

/// How long to wait for a condition. It is generous enough for a loaded host; a passing test never waits this
/// long.
pub const TIMEOUT: Duration = Duration::from_secs(180);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Waits until `condition` holds. Panics after [`TIMEOUT`], with `what` in the message.
#[track_caller]
pub fn until(what: &str, mut condition: impl FnMut() -> bool) {
    until_some(what, || condition().then_some(()));
}

/// Waits until `find` returns a value. Panics after [`TIMEOUT`], with `what` in the message.
#[track_caller]
pub fn until_some<T>(what: &str, mut find: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        if let Some(found) = find() {
            return found;
        }
        assert!(Instant::now() < deadline, "{what}: not within {TIMEOUT:?}");
        std::thread::sleep(POLL_INTERVAL);
    }
}
