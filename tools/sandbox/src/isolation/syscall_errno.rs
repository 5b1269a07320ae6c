//! Conversion of errors for the replies to intercepted system calls.

use std::io;

use rustix::io::Errno;

pub(super) fn errno(error: io::Error) -> Errno {
    Errno::from_io_error(&error).unwrap_or(Errno::IO)
}
