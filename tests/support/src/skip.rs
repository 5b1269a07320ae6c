//! Reports a test, or a part of one, that cannot run because a precondition is missing.

use std::io::Write as _;

/// Reports that `what` is not tested on this host. The text should name the missing precondition. The test
/// harness cannot mark a running test as ignored, so this prints a line that is visible even if the test
/// passes.
///
/// Panics if the environment variable `UO2CB_TEST_STRICT` is `1`. The project's own CI sets it, because every
/// selected test must run there. `CI=true` is not enough, because any CI system sets that.
#[track_caller]
pub fn skip(what: &str) {
    let is_strict = std::env::var_os("UO2CB_TEST_STRICT").is_some_and(|value| value == "1");
    assert!(!is_strict, "missing precondition, which is a failure with UO2CB_TEST_STRICT=1: {what}");
    let line = format!("SKIPPED {}: {what}\n", std::thread::current().name().unwrap_or("a test"));
    // Write to standard error directly, because the test harness captures the print macros. A single write
    // keeps the lines of parallel tests from interleaving.
    std::io::stderr().write_all(line.as_bytes()).expect("standard error is writable");
}

/// Whether a thread can have its own descriptor table. A default container denies every unshare(2), and `what` is
/// then skipped.
pub fn can_unshare_descriptors(what: &str) -> bool {
    // SAFETY: without flags, the call changes nothing.
    let is_allowed = unsafe { libc::unshare(0) } == 0;
    if !is_allowed {
        skip(&format!("{what}: unshare(2) is denied"));
    }
    is_allowed
}
