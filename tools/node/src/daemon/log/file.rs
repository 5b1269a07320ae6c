//! Adjusts the descriptors of the log: enlarges a full pipe, and redirects standard error after log rotation.

use std::fs::File;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::MetadataExt;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::pipe::{fcntl_getpipe_size, fcntl_setpipe_size};

/// If the log is a full pipe, calls `prepare` and enlarges the pipe, so that a few more lines fit. Does not wait.
pub(super) fn enlarge_full_pipe(log: BorrowedFd<'_>, prepare: impl FnOnce()) {
    // This call fails unless the log is a pipe, so only pipes are polled below. On a FUSE file, poll(2) could
    // block.
    let Ok(size) = fcntl_getpipe_size(log) else { return };
    if poll(&mut [PollFd::new(&log, PollFlags::OUT)], Some(&Timespec::default())) == Ok(0) {
        prepare();
        // Enlarging fails if the pipe already has its maximum size. The lines then stay unwritten, and the
        // wait for the writer times out.
        let _ = fcntl_setpipe_size(log, size + 1);
    }
}

/// Redirects standard error to the new log file if it pointed to the old one.
pub(super) fn redirect_stderr(old: &File, new: &File) {
    let id = |file: &File| file.metadata().map(|found| (found.dev(), found.ino())).ok();
    let stderr = rustix::stdio::stderr().as_fd().try_clone_to_owned().map(File::from);
    if stderr.is_ok_and(|stderr| id(&stderr).is_some_and(|stderr| Some(stderr) == id(old))) {
        // On failure, standard error keeps pointing to the old file.
        let _ = rustix::stdio::dup2_stderr(new);
    }
}
