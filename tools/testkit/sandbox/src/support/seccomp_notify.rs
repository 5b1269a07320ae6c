//! Receives and answers seccomp user notifications, and accesses the memory of the calling process.

use std::os::fd::{AsFd, OwnedFd};
use std::time::Duration;

use libc::{pid_t, seccomp_notif, seccomp_notif_resp};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use rustix::ioctl::{IntegerSetter, Opcode, Updater, ioctl, opcode};
use rustix::process::{Pid, PidfdFlags, PidfdGetfdFlags, pidfd_getfd, pidfd_open};
use uo2cb_sys::process_memory;
use uo2cb_sys::procfs::{field, read_text};

use super::errors::errno;

const RECEIVE: Opcode = opcode::read_write::<seccomp_notif>(b'!', 0);
const SEND: Opcode = opcode::read_write::<seccomp_notif_resp>(b'!', 1);
const IS_VALID: Opcode = opcode::write::<u64>(b'!', 2);
const SET_FLAGS: Opcode = opcode::write::<u64>(b'!', 4);
/// `SECCOMP_USER_NOTIF_FD_SYNC_WAKE_UP`.
const SYNC_WAKE_UP: usize = 1;

/// An intercepted system call.
#[derive(Clone, Copy, Debug)]
pub struct Call {
    pub(crate) id: u64,
    /// The ID of the calling thread, or 0 if it is not visible in this PID namespace.
    pub(crate) thread: u32,
    pub(crate) number: i32,
    pub(crate) arguments: [u64; 6],
}

impl Call {
    /// Reads the NUL-terminated string to which a system call argument points.
    pub(crate) fn path(&self, argument: usize) -> Result<Vec<u8>, Errno> {
        let read = |address, buffer: &mut [u8]| process_memory::read(self.thread as pid_t, address, buffer);
        process_memory::read_path(self.arguments[argument], read)
    }

    pub(crate) fn read(&self, argument: usize, buffer: &mut [u8]) -> Result<(), Errno> {
        process_memory::read(self.thread as pid_t, self.arguments[argument], buffer)
    }

    /// Writes to the memory that an argument points to. Fails unless that memory is writable in the caller.
    pub(crate) fn write(&self, argument: usize, bytes: &[u8]) -> Result<(), Errno> {
        process_memory::write(self.thread as pid_t, self.arguments[argument], bytes)
    }

    /// Duplicates a file descriptor of the caller.
    pub(crate) fn copy_descriptor(&self, descriptor: i32) -> Result<OwnedFd, Errno> {
        copy_descriptor(self.thread, descriptor)
    }
}

/// Duplicates a file descriptor of `thread`. Requires Linux 5.6.
pub(crate) fn copy_descriptor(thread: u32, descriptor: i32) -> Result<OwnedFd, Errno> {
    let status = read_text(format!("/proc/{thread}/status")).map_err(errno)?;
    let process =
        field(&status, "Tgid").and_then(|pid| Pid::from_raw(pid.parse().ok()?)).ok_or(Errno::SRCH)?;
    pidfd_getfd(pidfd_open(process, PidfdFlags::empty())?, descriptor, PidfdGetfdFlags::empty())
}

pub(crate) enum Next {
    Call(Call),
    TimedOut,
    /// All processes that use the filter have exited.
    Closed,
}

/// The response to an intercepted call.
#[derive(Clone, Copy, Debug)]
pub enum Outcome {
    /// The kernel executes the call as if there were no filter.
    Continue,
    /// The supervisor has emulated the call, which returns 0.
    Done,
    /// Like `Done`, with a return value other than 0.
    Returns(i64),
    /// The call fails with this error.
    Fails(Errno),
}

pub(crate) struct Listener(OwnedFd);

impl Listener {
    pub(crate) fn new(listener: OwnedFd) -> Self {
        // The calling thread and the supervisor never run at the same time, so ask the kernel to switch
        // between them on one CPU. Linux before 6.6 rejects this flag. Intercepted calls are then slower, but
        // still work.
        // SAFETY: this request takes an integer argument.
        let _ = unsafe { ioctl(&listener, IntegerSetter::<SET_FLAGS>::new_usize(SYNC_WAKE_UP)) };
        Self(listener)
    }

    pub(crate) fn next(&self, timeout: Option<Duration>) -> Next {
        let timeout = timeout.and_then(|timeout| Timespec::try_from(timeout).ok());
        loop {
            let mut wanted = [PollFd::new(&self.0, PollFlags::IN)];
            match poll(&mut wanted, timeout.as_ref()) {
                Ok(0) => return Next::TimedOut,
                Ok(_) if wanted[0].revents().contains(PollFlags::IN) => {}
                Ok(_) if wanted[0].revents().contains(PollFlags::HUP) => return Next::Closed,
                Ok(_) | Err(_) => continue,
            }

            // SAFETY: the structure contains only integers. The kernel requires it to be zeroed.
            let mut call: seccomp_notif = unsafe { std::mem::zeroed() };
            // This fails if the caller was killed in the meantime.
            if request::<RECEIVE, _>(&self.0, &mut call).is_ok() {
                let seccomp_notif { id, pid: thread, data, .. } = call;
                return Next::Call(Call { id, thread, number: data.nr, arguments: data.args });
            }
        }
    }

    /// Whether the caller is still waiting for the response. If so, its thread ID has not been reused since
    /// the call began.
    pub(crate) fn is_pending(&self, call: &Call) -> bool {
        request::<IS_VALID, _>(&self.0, &mut { call.id }).is_ok()
    }

    pub(crate) fn answer(&self, id: u64, outcome: Outcome) {
        // This fails if the caller was killed in the meantime.
        let _ = request::<SEND, _>(&self.0, &mut response(id, outcome));
    }
}

/// Probes for `SECCOMP_USER_NOTIF_FLAG_CONTINUE` (Linux 5.5) by sending a response with that flag and a dummy
/// notification ID. Older kernels reject the flag with EINVAL, regardless of the ID.
pub(crate) fn supports_continue(listener: &OwnedFd) -> bool {
    request::<SEND, _>(listener, &mut response(0, Outcome::Continue)) != Err(Errno::INVAL)
}

fn response(id: u64, outcome: Outcome) -> seccomp_notif_resp {
    let (val, error, flags) = match outcome {
        Outcome::Continue => (0, 0, libc::SECCOMP_USER_NOTIF_FLAG_CONTINUE as u32),
        Outcome::Done => (0, 0, 0),
        Outcome::Returns(value) => (value, 0, 0),
        Outcome::Fails(errno) => (0, -errno.raw_os_error(), 0),
    };
    seccomp_notif_resp { id, val, error, flags }
}

fn request<const OPCODE: Opcode, T>(listener: impl AsFd, value: &mut T) -> Result<(), Errno> {
    // SAFETY: each opcode takes a pointer to the type from which it was constructed.
    unsafe { ioctl(listener, Updater::<OPCODE, T>::new(value)) }
}
