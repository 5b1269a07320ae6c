//! Opens a log file, and reopens it after log rotation.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use rustix::fs::{CWD, Mode, OFlags, ResolveFlags, fcntl_setfl, openat2};
use rustix::io::Errno;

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
    let flags = OFlags::WRONLY | OFlags::APPEND | OFlags::CREATE | OFlags::CLOEXEC;
    let flags = flags | OFlags::NONBLOCK | OFlags::NOCTTY;

    match openat2(CWD, path, flags, Mode::from_raw_mode(MODE), ResolveFlags::NO_MAGICLINKS) {
        Ok(file) => {
            fcntl_setfl(&file, OFlags::APPEND)?;
            Ok(Some(file.into()))
        }
        Err(Errno::LOOP) => Ok(None),
        Err(Errno::NOSYS | Errno::PERM) => reopen_without_openat2(path),
        Err(errno) => Err(errno.into()),
    }
}

/// For kernels before Linux 5.6, and for seccomp profiles that deny openat2(2).
fn reopen_without_openat2(path: &Path) -> io::Result<Option<File>> {
    let mut budget = MAX_SYMLINKS;
    if has_magic_link(path, &mut budget) { Ok(None) } else { open(path).map(Some) }
}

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

#[cfg(test)]
mod tests {
    use std::os::fd::AsRawFd;
    use std::os::unix::fs::symlink;

    use super::*;
    use crate::dir_tree::TempDir;

    #[test]
    fn only_magic_links_are_not_reopened() {
        let dir = TempDir::create(&std::env::temp_dir(), "uo2cb-test-").unwrap();
        let path = |name| dir.path().join(name);
        let log = open(&path("log")).unwrap();
        let descriptor = format!("/proc/self/fd/{}", log.as_raw_fd());
        symlink("log", path("plain")).unwrap();
        symlink(&descriptor, path("magic")).unwrap();

        for reopen in [reopen, reopen_without_openat2] {
            assert!(reopen(&path("log")).unwrap().is_some());
            assert!(reopen(&path("plain")).unwrap().is_some());
            assert!(reopen(&path("magic")).unwrap().is_none());
            assert!(reopen(Path::new(&descriptor)).unwrap().is_none());
        }
    }
}
