//! A pipe that a short log fills.

use std::fs::File;
use std::os::fd::OwnedFd;

use rustix::pipe::{PipeFlags, fcntl_setpipe_size, pipe_with};

/// Enough log lines to fill a [`small_pipe`] several times.
pub const CALLS: usize = 200;

pub fn small_pipe() -> (File, OwnedFd) {
    let (reader, writer) = pipe_with(PipeFlags::CLOEXEC).unwrap();
    fcntl_setpipe_size(&writer, 4096).unwrap();
    (reader.into(), writer)
}
