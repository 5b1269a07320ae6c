//! Converts between a fast clock and its description in the status of a node or a lab.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;

use uo2cb_core::unescape_bytes;
use uo2cb_protocol::{Clock, make};
use uo2cb_sys::escape::escape_path;
use uo2cb_sys::fast_clock::FastClock;

/// Describes a fast clock for the status of a node or a lab.
pub fn describe_clock(clock: &FastClock) -> Clock {
    make!(Clock { file: clock.path().map(escape_path), skipped_ms: clock.skipped().as_millis() as u64 })
}

/// Opens the fast clock that the status of a node or a lab refers to. Returns `None` if there is no such
/// clock, or if this process cannot open it. The caller then waits in real time.
pub fn open_clock(clock: &Option<Clock>) -> Option<FastClock> {
    let file = PathBuf::from(OsString::from_vec(unescape_bytes(clock.as_ref()?.file.as_ref()?)));
    FastClock::open_existing(&file).ok()
}
