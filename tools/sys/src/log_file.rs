//! Opens a log file, and reopens it after log rotation.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use rustix::fs::{CWD, Mode, OFlags, ResolveFlags, fcntl_setfl, openat2};
use rustix::io::Errno;

/// Only the owner may read a new log file, because it may contain information that other users must not see.
const MODE: u32 = 0o600;

/// Opens a file for appending, and creates it if it does not exist.
pub fn open(path: &Path) -> io::Result<File> {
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
pub fn reopen(path: &Path) -> io::Result<Option<File>> {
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
