//! Opens the log file, and reopens it after log rotation.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{CWD, Mode, OFlags, ResolveFlags, fcntl_setfl, openat2};
use rustix::io::Errno;
use rustix::pipe::{fcntl_getpipe_size, fcntl_setpipe_size};

/// Only the owner may read a new log file, because it may contain information that other users must not see.
const MODE: u32 = 0o600;

pub(super) fn open(path: &Path) -> io::Result<File> {
    // `O_NONBLOCK` keeps the open from blocking on a FIFO without a reader. `O_NOCTTY` keeps a terminal from
    // becoming the controlling terminal.
    let flags = libc::O_NONBLOCK | libc::O_NOCTTY;
    let file = OpenOptions::new().create(true).append(true).mode(MODE).custom_flags(flags).open(path)?;
    fcntl_setfl(&file, OFlags::APPEND)?;
    Ok(file)
}

/// Opens the file that is now at `path`.
///
/// Returns `None` if the path is a magic link such as /dev/stdout, which cannot have been rotated. Opening it
/// would be unsafe, because the descriptor behind the link may now refer to anything, even a shared disk.
pub(super) fn reopen(path: &Path) -> io::Result<Option<File>> {
    let flags = OFlags::WRONLY | OFlags::APPEND | OFlags::CREATE | OFlags::CLOEXEC;
    let flags = flags | OFlags::NONBLOCK | OFlags::NOCTTY;
    match openat2(CWD, path, flags, Mode::from_raw_mode(MODE), ResolveFlags::NO_MAGICLINKS) {
        Ok(file) => {
            fcntl_setfl(&file, OFlags::APPEND)?;
            Ok(Some(file.into()))
        }
        Err(Errno::LOOP) => Ok(None),
        Err(errno) => Err(errno.into()),
    }
}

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
