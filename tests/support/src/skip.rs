//! Reports a test, or a part of one, that cannot run because a precondition is missing.

use std::io::Write as _;

/// Reports that `what` is not tested on this host. The text should name the missing precondition. The test
/// harness cannot mark a running test as ignored, so this prints a line that is visible even if the test
/// passes.
///
/// Panics if the environment variable `CI` is `true`, because in CI every selected test must run.
#[track_caller]
pub fn skip(what: &str) {
    let is_ci = std::env::var_os("CI").is_some_and(|value| value == "true");
    assert!(!is_ci, "missing precondition, which is a failure with CI=true: {what}");
    let line = format!("SKIPPED {}: {what}\n", std::thread::current().name().unwrap_or("a test"));
    // Write to standard error directly, because the test harness captures the print macros. A single write
    // keeps the lines of parallel tests from interleaving.
    std::io::stderr().write_all(line.as_bytes()).expect("standard error is writable");
}
