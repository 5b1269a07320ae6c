//! Builds errors and warnings, and converts errors to errnos.

use std::io::{self, Write};
use std::path::Path;

use rustix::io::Errno;
use uo2cb_sys::error::{CommandError, with_context};
use uo2cb_sys::escape::escape_path;

pub(crate) fn errno(error: io::Error) -> Errno {
    Errno::from_io_error(&error).unwrap_or(Errno::IO)
}

/// The error of the libc call that has just failed. Does not allocate.
pub(crate) fn last_errno() -> Errno {
    errno(io::Error::last_os_error())
}

pub(crate) fn with_path<E: Into<io::Error>>(path: &Path) -> impl FnOnce(E) -> io::Error {
    move |error| with_context(escape_path(path), &error.into())
}

/// Treats a `NotFound` error as success, because the host may remove or unmount a path while the sandbox is
/// being built.
pub(crate) fn ignore_missing(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

pub(crate) fn sandbox_error(what: &str, why: impl std::fmt::Display) -> CommandError {
    CommandError::new(format!("run: {what}: {why}"))
}

/// Prints a warning. Unlike [`uo2cb_sys::error::warn`], it keeps "(os error N)" suffixes and escapes nothing.
pub(crate) fn warn_verbatim(message: &str) {
    let _ = writeln!(io::stderr(), "uo2cb: warning: {message}");
}
