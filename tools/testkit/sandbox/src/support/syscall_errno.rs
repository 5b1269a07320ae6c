//! Converts errors to errnos, such as those in the replies to intercepted system calls.

use std::io;

use rustix::io::Errno;

pub(crate) fn errno(error: io::Error) -> Errno {
    Errno::from_io_error(&error).unwrap_or(Errno::IO)
}

/// The error of the libc call that has just failed. Does not allocate.
pub(crate) fn last_errno() -> Errno {
    errno(io::Error::last_os_error())
}
