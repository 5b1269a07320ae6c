//! Open file description locks on byte ranges; see fcntl(2). The range may lie beyond the end of the file.
//!
//! A lock lasts until the last descriptor of the open file is closed. The lock therefore also shows whether
//! its owner is still running.

use std::io;
use std::ops::Range;
use std::os::fd::{AsFd, AsRawFd};

/// The range of an image in which the ptrace fallback keeps a program's locks on the disk. uo2cb's own locks must lie
/// outside it.
pub const DISK_LOCK_BYTES: Range<u64> = 1 << 60..1 << 61;

/// Takes an exclusive lock on one byte. Returns false if another open file has locked that byte.
///
/// # Errors
/// The file is not open for writing, or its file system does not support locks.
pub fn try_lock(file: impl AsFd, byte: u64) -> io::Result<bool> {
    try_set(file, libc::F_WRLCK, byte)
}

/// Takes a shared lock on one byte. Returns false if another open file has locked that byte exclusively.
///
/// # Errors
/// The file is not open for reading, or its file system does not support locks.
pub fn try_lock_shared(file: impl AsFd, byte: u64) -> io::Result<bool> {
    try_set(file, libc::F_RDLCK, byte)
}

/// Releases this open file's lock on one byte.
pub fn unlock(file: impl AsFd, byte: u64) {
    // This fails only if the file does not support locks, in which case there is none to release.
    let _ = try_set(file, libc::F_UNLCK, byte);
}

/// Checks whether another open file has locked any part of `bytes`. Returns the offset at which that lock
/// starts, which may be before `bytes`.
///
/// # Errors
/// The file system does not support locks.
pub fn find(file: impl AsFd, bytes: Range<u64>) -> io::Result<Option<u64>> {
    // fcntl(2) would take a length of 0 to mean the rest of the file.
    if bytes.is_empty() {
        return Ok(None);
    }
    let found = fcntl(file, libc::F_OFD_GETLK, libc::F_WRLCK, bytes)?;
    Ok((i32::from(found.l_type) != libc::F_UNLCK).then_some(found.l_start.unsigned_abs()))
}

fn try_set(file: impl AsFd, kind: i32, byte: u64) -> io::Result<bool> {
    match fcntl(file, libc::F_OFD_SETLK, kind, byte..byte.saturating_add(1)) {
        Ok(_) => Ok(true),
        Err(error) if matches!(error.raw_os_error(), Some(libc::EAGAIN | libc::EACCES)) => Ok(false),
        Err(error) => Err(error),
    }
}

fn fcntl(file: impl AsFd, command: i32, kind: i32, bytes: Range<u64>) -> io::Result<libc::flock> {
    let offset = |value: u64| i64::try_from(value).unwrap_or(i64::MAX);
    // SAFETY: `flock` contains only integers, for which zero is valid.
    let mut lock: libc::flock = unsafe { std::mem::zeroed() };
    lock.l_type = kind as i16;
    lock.l_whence = libc::SEEK_SET as i16;
    lock.l_start = offset(bytes.start);
    lock.l_len = offset(bytes.end - bytes.start);

    // SAFETY: the kernel accesses only `lock`, which is a writable `flock` that outlives the call.
    let result = unsafe { libc::fcntl(file.as_fd().as_raw_fd(), command, &raw mut lock) };
    if result == 0 { Ok(lock) } else { Err(io::Error::last_os_error()) }
}
