//! The error type that terminates a command, and a helper that prints warnings.

use std::fmt::Display;
use std::io::Write;
use std::path::Path;
use std::process::ExitCode;

use uo2cb_core::escape_control_chars;

use crate::escape::{escape_path, strip_errno};
use crate::escaped_names::display_name;

/// An error that terminates the command, with a message for the user and an exit status.
#[derive(Debug)]
pub struct CommandError {
    /// The exit status.
    pub code: u8,
    /// The message, without the name of the program.
    pub message: String,
    /// The class of the error, which the exit status does not show.
    pub kind: ErrorKind,
}

/// The classes of [`CommandError`] that a program that runs the command must tell apart.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ErrorKind {
    /// The condition of a wait was still false at the deadline.
    Timeout,
    /// An option needs the sandbox, but this host has only the ptrace fallback.
    Unsupported,
    /// Any other error.
    Other,
}

impl CommandError {
    /// Creates a general error, with exit status 1.
    pub fn new(message: impl Into<String>) -> Self {
        Self::with_status(1, message)
    }

    /// Creates an error with the given exit status.
    pub fn with_status(code: u8, message: impl Into<String>) -> Self {
        Self { code, message: message.into(), kind: ErrorKind::Other }
    }

    /// Creates the error of a wait that has timed out, with exit status 1.
    pub fn timeout(message: impl Into<String>) -> Self {
        Self { kind: ErrorKind::Timeout, ..Self::new(message) }
    }

    /// Creates a usage error, with exit status 2.
    pub fn usage(message: impl Into<String>) -> Self {
        Self::with_status(2, message)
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

    /// The message as [`report`](Self::report) prints it, without the name of the program.
    pub fn printable_message(&self) -> String {
        printable(&self.message)
    }

    /// Prefixes the message with the name of a region.
    pub fn in_region(self, region: &str) -> Self {
        Self { message: format!("region {}: {}", display_name(region), self.message), ..self }
    }
}

/// What to do after EAGAIN from the start of a thread or a process.
pub const TASK_LIMIT_HINT: &str =
    "check the limit on tasks, which counts threads (ulimit -u, or a container's --pids-limit)";

/// Adds [`TASK_LIMIT_HINT`] to an error from the start of a thread or a process, if it applies.
pub fn name_task_limit(error: std::io::Error) -> std::io::Error {
    if error.raw_os_error() != Some(libc::EAGAIN) {
        return error;
    }
    std::io::Error::new(error.kind(), format!("{}; {TASK_LIMIT_HINT}", strip_errno(&error)))
}

/// Puts `context`, such as a path, before the error's message. The error keeps its kind.
pub fn with_context(context: impl Display, error: &std::io::Error) -> std::io::Error {
    std::io::Error::new(error.kind(), format!("{context}: {error}"))
}

/// Prints a warning on standard error. The exit status is not affected.
pub fn warn(message: &str) {
    print_message("warning: ", message);
}

fn print_message(prefix: &str, message: &str) {
    // One write keeps the messages of threads and processes apart.
    let line = format!("uo2cb: {prefix}{}\n", printable(message));
    // Ignore a closed standard error, because the exit status still signals a failure.
    let _ = std::io::stderr().write_all(line.as_bytes());
}

fn printable(message: &str) -> String {
    escape_control_chars(&strip_embedded_errnos(message)).into_owned()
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
