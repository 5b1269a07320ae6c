//! Opens a log file, and reopens it after log rotation.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use rustix::fs::{CWD, OFlags, fcntl_setfl};

use crate::statx;

/// Only the owner may read a new log file, because it may contain information that other users must not see.
const MODE: u32 = 0o600;
/// The kernel's limit for one path.
const MAX_SYMLINKS: u32 = 40;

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
    if has_magic_link(path, &mut { MAX_SYMLINKS }) { Ok(None) } else { open(path).map(Some) }
}

/// `RESOLVE_NO_MAGICLINKS` would do this, but openat2(2) needs Linux 5.6.
fn has_magic_link(path: &Path, budget: &mut u32) -> bool {
    for link in path.ancestors() {
        let Ok(target) = fs::read_link(link) else { continue };
        // /proc/self has no length either, but it is followed by its text.
        let is_self = link.ends_with("self") || link.ends_with("thread-self");
        let fd = statx::open(CWD, link, OFlags::NOFOLLOW);
        if !is_self && fd.and_then(statx::is_magic_link) == Ok(true) {
            return true;
        }

        // With too many symlinks, the caller's open(2) fails.
        let Some(remaining) = budget.checked_sub(1) else { return false };
        *budget = remaining;
        if has_magic_link(&link.with_file_name(target), budget) {
            return true;
        }
    }
    false
}
