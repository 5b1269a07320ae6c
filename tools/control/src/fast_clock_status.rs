//! Converts between a fast clock and its description in the status of a node or a lab.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;

use uo2cb_core::unescape_bytes;
use uo2cb_fast_clock::FastClock;
use uo2cb_protocol::{Clock, make};
use uo2cb_sys::error::CommandError;
use uo2cb_sys::escape::escape_path;

/// Describes a fast clock for the status of a node or a lab.
pub fn describe_clock(clock: &FastClock) -> Clock {
    make!(Clock {
        file: clock.path().map(escape_path),
        id: format_id(clock),
        skipped_ms: clock.skipped().as_millis() as u64
    })
}

fn format_id(clock: &FastClock) -> String {
    format!("{:#018x}", clock.id())
}

/// Opens the fast clock that the status of a node or a lab refers to. Returns `None` if there is no such
/// clock, or if this process cannot open it. The caller then waits in real time.
pub fn open_clock(clock: &Option<Clock>) -> Option<FastClock> {
    try_open_clock(clock.as_ref()?).ok()
}

/// Like [`open_clock`], but says why the clock cannot be used.
///
/// # Errors
/// The clock has no file, or its file cannot be opened or no longer contains this clock.
pub fn try_open_clock(described: &Clock) -> Result<FastClock, CommandError> {
    let file = described.file.as_ref().ok_or_else(|| CommandError::new("the clock has no file"))?;
    let file = PathBuf::from(OsString::from_vec(unescape_bytes(file)));
    let clock = FastClock::open_in_use(&file).map_err(|error| CommandError::at(&file, error))?;

    if described.id != format_id(&clock) {
        return Err(CommandError::at(&file, "the clock file was replaced"));
    }
    Ok(clock)
}
