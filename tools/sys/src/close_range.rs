//! Closes all descriptors from a given number on. Both functions only make system calls, so a forked child may use
//! them.

use std::os::fd::RawFd;

use rustix::process::{Resource, getrlimit};

/// Without close_range(2), descriptors with higher numbers stay as they are. The resource limit can be a billion, and
/// /proc/self/fd is not available everywhere.
const MAX_DESCRIPTORS: u64 = 1 << 14;

/// Closes the descriptors from `first` on.
///
/// # Safety
/// Nothing may use these descriptors afterwards, as in a thread that has just unshared its descriptor table.
pub unsafe fn close_from(first: RawFd) {
    // SAFETY: the calls take no pointers, and the caller gives the descriptors up.
    unsafe {
        if libc::syscall(libc::SYS_close_range, first, libc::c_uint::MAX, 0) != 0 {
            for fd in first..limit() {
                libc::close(fd);
            }
        }
    }
}

/// Sets `FD_CLOEXEC` on the descriptors from `first` on.
pub fn close_on_exec_from(first: RawFd) {
    // SAFETY: the calls take no pointers, and close nothing before exec.
    unsafe {
        // The flag needs Linux 5.11.
        if libc::syscall(libc::SYS_close_range, first, libc::c_uint::MAX, libc::CLOSE_RANGE_CLOEXEC) != 0 {
            for fd in first..limit() {
                libc::fcntl(fd, libc::F_SETFD, libc::FD_CLOEXEC);
            }
        }
    }
}

/// An inherited descriptor can be above the soft limit.
fn limit() -> RawFd {
    getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX).min(MAX_DESCRIPTORS) as RawFd
}
