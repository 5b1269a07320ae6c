//! Reads and writes the memory of another process. A partial transfer fails with EFAULT.

use std::io;

use libc::{iovec, pid_t};
use rustix::io::Errno;

/// Every page size is a multiple of this.
const PAGE_BYTES: usize = 4096;
const PATH_MAX: usize = libc::PATH_MAX as usize;
/// Most paths are shorter than this, and reading less is faster.
const FIRST_READ_BYTES: usize = 256;

/// Fills `buffer` from `address` in the memory of `thread`.
pub fn read(thread: pid_t, address: u64, buffer: &mut [u8]) -> Result<(), Errno> {
    let local = iovec { iov_base: buffer.as_mut_ptr().cast(), iov_len: buffer.len() };
    let remote = iovec { iov_base: address as *mut _, iov_len: buffer.len() };
    // SAFETY: the local iovec describes `buffer`, and the remote one refers to another process.
    let count = unsafe { libc::process_vm_readv(thread, &local, 1, &remote, 1, 0) };
    check_complete(count, buffer.len())
}

/// Writes `bytes` to `address`. Fails unless that memory is writable in `thread`.
pub fn write(thread: pid_t, address: u64, bytes: &[u8]) -> Result<(), Errno> {
    let local = iovec { iov_base: bytes.as_ptr().cast_mut().cast(), iov_len: bytes.len() };
    let remote = iovec { iov_base: address as *mut _, iov_len: bytes.len() };
    // SAFETY: the local iovec describes `bytes`, which is only read, and the remote one refers to another process.
    let count = unsafe { libc::process_vm_writev(thread, &local, 1, &remote, 1, 0) };
    check_complete(count, bytes.len())
}

/// Returns the path at `address`, without its NUL. `read` fills a buffer from an address. No read crosses a page
/// boundary, because the page after the path may be unmapped.
pub fn read_path<E: From<Errno>>(
    address: u64,
    read: impl Fn(u64, &mut [u8]) -> Result<(), E>,
) -> Result<Vec<u8>, E> {
    let mut path = Vec::new();
    while path.len() < PATH_MAX {
        let start = path.len();
        let next = address.checked_add(start as u64).ok_or(Errno::FAULT)?;
        let limit = if start == 0 { FIRST_READ_BYTES } else { PATH_MAX - start };
        path.resize(start + limit.min(PAGE_BYTES - next as usize % PAGE_BYTES), 0);

        read(next, &mut path[start..])?;
        if let Some(length) = path[start..].iter().position(|byte| *byte == 0) {
            path.truncate(start + length);
            return Ok(path);
        }
    }
    Err(Errno::NAMETOOLONG.into())
}

fn check_complete(count: isize, length: usize) -> Result<(), Errno> {
    match usize::try_from(count) {
        Ok(count) if count == length => Ok(()),
        Ok(_) => Err(Errno::FAULT),
        Err(_) => Err(Errno::from_io_error(&io::Error::last_os_error()).unwrap_or(Errno::IO)),
    }
}
