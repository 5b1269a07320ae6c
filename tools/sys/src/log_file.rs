//! Opens a log file, and reopens it after log rotation.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use rustix::fs::{OFlags, fcntl_setfl};

use crate::atomic_file::Destination;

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
    match Destination::of(path)? {
        Destination::Descriptor(_) => Ok(None),
        // Only a link in /proc is left unresolved.
        Destination::Stream(link) if link.is_symlink() => Ok(None),
        Destination::Stream(path) | Destination::File(path) => open(&path).map(Some),
    }
}

#[cfg(test)]
mod tests {
    use std::os::fd::AsRawFd;
    use std::os::unix::fs::symlink;
    use std::process::{Command, Stdio};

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

        let mut other =
            Command::new("cat").stdin(Stdio::piped()).stdout(log.try_clone().unwrap()).spawn().unwrap();
        let foreign = reopen(Path::new(&format!("/proc/{}/fd/1", other.id())));
        drop(other.stdin.take());
        other.wait().unwrap();

        assert!(reopen(&path("log")).unwrap().is_some());
        assert!(reopen(&path("plain")).unwrap().is_some());
        assert!(reopen(Path::new("/dev/null")).unwrap().is_some());
        assert!(reopen(&path("magic")).unwrap().is_none());
        assert!(reopen(Path::new(&descriptor)).unwrap().is_none());
        assert!(foreign.unwrap().is_none());
    }
}
