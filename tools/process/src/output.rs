//! Writes to standard output, and remembers write errors for the exit status.

use std::io::{self, Write};
use std::sync::OnceLock;

use serde::Serialize;
use uo2cb_core::{escape_control_chars, escape_control_chars_json};
use uo2cb_sys::error::CommandError;

/// The first error from a write to standard output. A closed pipe is not recorded.
static STDOUT_ERROR: OnceLock<String> = OnceLock::new();

/// Prints `text` with control characters escaped, and returns whether the write succeeded. Any error other
/// than a closed pipe also makes the command fail when it finishes.
pub fn print_text(text: &str) -> bool {
    print_unescaped(&escape_control_chars(text))
}

pub(crate) fn print_unescaped(text: &str) -> bool {
    let mut out = io::stdout().lock();
    record_write(out.write_all(text.as_bytes()).and_then(|()| out.flush()))
}

/// Records the result of a write to standard output for [`check_stdout`]. Returns whether the write
/// succeeded.
pub fn record_write(result: io::Result<()>) -> bool {
    let Err(error) = result else { return true };
    if error.kind() != io::ErrorKind::BrokenPipe {
        let _ = STDOUT_ERROR.set(error.to_string());
    }
    false
}

/// Fails if an earlier write to standard output has failed.
pub fn check_stdout() -> Result<(), CommandError> {
    let Some(why) = STDOUT_ERROR.get() else { return Ok(()) };
    Err(CommandError::new(format!("cannot write to standard output: {why}")))
}

/// Serializes a value as one line of JSON.
pub fn json_line(value: &impl Serialize) -> String {
    // This cannot fail, because all keys are strings.
    escape_control_chars_json(&serde_json::to_string(value).unwrap_or_default()).into_owned() + "\n"
}

/// Formats a count with a noun whose plural ends in "s": `1 node`, `2 nodes`.
pub fn plural(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
