//! The error type for a VM that could not be started or has exited.

use std::panic::AssertUnwindSafe;
use std::{error, fmt, io};

/// The reason why a VM could not be started or has exited, as a message for the user.
pub struct Error {
    message: String,
    console: Option<String>,
    /// The wrapper keeps this type unwind safe. The cause is never modified.
    source: Option<AssertUnwindSafe<io::Error>>,
}

impl Error {
    pub(super) fn new(message: impl Into<String>) -> Self {
        Self { message: message.into(), console: None, source: None }
    }

    pub(super) fn of_crash(message: String, console: &str) -> Self {
        Self { message, console: Some(console.into()), source: None }
    }

    /// The guest's console output, if the error is a crash of its kernel.
    pub fn crash_console(&self) -> Option<&str> {
        self.console.as_deref()
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

/// Prints the plain message, so that the output is readable when `main` returns this error.
impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl error::Error for Error {
    fn source(&self) -> Option<&(dyn error::Error + 'static)> {
        Some(&self.source.as_ref()?.0)
    }
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        Self { message: error.to_string(), console: None, source: Some(AssertUnwindSafe(error)) }
    }
}
