//! Text formatting for the console output of the stack check and the Pacemaker check.

use std::time::Instant;

/// Aligns detail lines with the text after `FAIL  `.
pub(crate) const INDENT: &str = "      ";

/// Formats the time since `start`, for example as `3 min 2 s`.
pub(crate) fn format_elapsed(start: Instant) -> String {
    let secs = start.elapsed().as_secs();
    if secs < 60 { format!("{secs} s") } else { format!("{} min {} s", secs / 60, secs % 60) }
}
