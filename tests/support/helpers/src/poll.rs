//! Polling for a condition, with a timeout.

use std::time::{Duration, Instant};

/// How long to wait for a condition. It is generous enough for a loaded host; a passing test never waits this
/// long.
pub const TIMEOUT: Duration = Duration::from_secs(180);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Waits until `condition` holds. Panics after [`TIMEOUT`], with `what` in the message.
#[track_caller]
pub fn until(what: &str, condition: impl FnMut() -> bool) {
    until_every(POLL_INTERVAL, what, condition);
}

/// Waits until `find` returns a value. Panics after [`TIMEOUT`], with `what` in the message.
#[track_caller]
pub fn until_some<T>(what: &str, find: impl FnMut() -> Option<T>) -> T {
    until_some_every(POLL_INTERVAL, what, find)
}

/// Like [`until`], for a condition that is too expensive to check more often than every `interval`.
#[track_caller]
pub fn until_every(interval: Duration, what: &str, mut condition: impl FnMut() -> bool) {
    until_some_every(interval, what, || condition().then_some(()));
}

/// Like [`until_some`], but sleeps for `interval` between two calls of `find`.
#[track_caller]
pub fn until_some_every<T>(interval: Duration, what: &str, mut find: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        if let Some(found) = find() {
            return found;
        }
        assert!(Instant::now() < deadline, "{what}: not within {TIMEOUT:?}");
        std::thread::sleep(interval);
    }
}
