//! Runs a function in a child process, so that it can change namespaces without affecting the caller.

use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;

use rustix::io::{Errno, retry_on_intr};
use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, sendmsg};
use rustix::process::{Pid, WaitOptions, waitpid};
use uo2cb_fusefs::receive_descriptor;

use super::errors::last_errno;

/// Runs `job` in a child process, and waits for its result.
///
/// # Safety
/// The caller may have other threads, so `job` must only make system calls. It must not allocate or lock.
pub(crate) unsafe fn run(job: impl FnOnce() -> Result<(), Errno>) -> Result<(), Errno> {
    // Create a child that sends no signal when it exits. A plain wait(2) in another thread ignores such a
    // child, so only this function can reap it.
    // SAFETY: without flags, clone(2) copies the process like fork(2). The child only runs `job`.
    let pid = unsafe { libc::syscall(libc::SYS_clone, 0_usize, 0_usize, 0_usize, 0_usize, 0_usize) };
    if pid < 0 {
        return Err(last_errno());
    }

    let Some(child) = Pid::from_raw(pid as i32) else {
        let status = match job() {
            Ok(()) => 0,
            Err(errno) => errno.raw_os_error(),
        };
        // SAFETY: exits without running the parent's exit handlers.
        unsafe { libc::_exit(status) }
    };

    let options = WaitOptions::from_bits_retain(libc::__WALL as u32);
    match retry_on_intr(|| waitpid(Some(child), options))?.and_then(|(_, status)| status.exit_status()) {
        Some(0) => Ok(()),
        Some(errno) => Err(Errno::from_raw_os_error(errno)),
        None => Err(Errno::INTR),
    }
}

/// Like [`run`], for a job that opens a descriptor.
///
/// # Safety
/// As for [`run`].
pub(crate) unsafe fn open(job: impl FnOnce() -> Result<OwnedFd, Errno>) -> io::Result<OwnedFd> {
    let (sender, receiver) = UnixStream::pair()?;
    // SAFETY: the caller guarantees that `job` only makes system calls, and so does `send_descriptor`.
    unsafe { run(|| send_descriptor(&sender, &job()?)) }?;
    receive_descriptor(&receiver)?.ok_or_else(|| Errno::MFILE.into())
}

/// Passes a descriptor to [`receive_descriptor`]. It only makes a system call, so it is safe after fork(2).
pub(crate) fn send_descriptor(socket: &UnixStream, descriptor: &OwnedFd) -> Result<(), Errno> {
    let descriptors = [descriptor.as_fd()];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    control.push(SendAncillaryMessage::ScmRights(&descriptors));
    sendmsg(socket, &[IoSlice::new(&[0])], &mut control, SendFlags::NOSIGNAL).map(drop)
}
