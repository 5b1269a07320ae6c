//! The error type that terminates a command, and a helper that prints warnings.

use std::fmt::Display;
use std::io::Write;
use std::path::Path;
use std::process::ExitCode;

use uo2cb_core::escape_control_chars;

use crate::escape::escape_path;
use crate::escaped_names::display_name;

/// An error that terminates the command, with a message for the user and an exit status.
#[derive(Debug)]
pub struct CommandError {
    /// The exit status.
    pub code: u8,
    /// The message, without the name of the program.
    pub message: String,
}

impl CommandError {
    /// Creates a general error, with exit status 1.
    pub fn new(message: impl Into<String>) -> Self {
        Self { code: 1, message: message.into() }
    }

    /// Creates a usage error, with exit status 2.
    pub fn usage(message: impl Into<String>) -> Self {
        Self { code: 2, message: message.into() }
    }

    /// Maps exit status 1 to 125, as env(1) does. Used by commands that otherwise exit with the status of the
    /// program they run.
    pub fn for_wrapper(self) -> Self {
        Self { code: if self.code == 1 { 125 } else { self.code }, ..self }
    }

    /// Creates an error about a file or directory.
    pub fn at(path: &Path, reason: impl Display) -> Self {
        Self::new(format!("{}: {reason}", escape_path(path)))
    }

    /// Prints the error on standard error and returns the exit status.
    pub fn report(&self) -> ExitCode {
        print_message("", &self.message);
        ExitCode::from(self.code)
    }

    /// Prefixes the message with the name of a region.
    pub fn in_region(self, region: &str) -> Self {
        Self { message: format!("region {}: {}", display_name(region), self.message), ..self }
    }
}

/// Prints a warning on standard error. The exit status is not affected.
pub fn warn(message: &str) {
    print_message("warning: ", message);
}

fn print_message(prefix: &str, message: &str) {
    let message = strip_embedded_errnos(message);
    // Ignore a closed standard error, because the exit status still signals a failure.
    let _ = writeln!(std::io::stderr(), "uo2cb: {prefix}{}", escape_control_chars(&message));
}

/// Removes every "(os error N)" that the standard library has added to `message`.
fn strip_embedded_errnos(message: &str) -> String {
    let mut out = String::new();
    for (index, part) in message.split(" (os error ").enumerate() {
        out += if index == 0 { part } else { part.split_once(')').map_or("", |(_, rest)| rest) };
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn os_error_numbers_are_stripped() {
        assert_eq!(
            strip_embedded_errnos("log x: No such file (os error 2), really"),
            "log x: No such file, really"
        );
        assert_eq!(strip_embedded_errnos("as it is"), "as it is");
    }

    #[test]
    fn an_error_about_a_file_is_one_line() {
        assert_eq!(CommandError::at(Path::new("a\nb"), "no such file").message, "a\\nb: no such file");
    }
}
