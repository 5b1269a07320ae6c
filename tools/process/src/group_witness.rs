//! Tells whether a signal was sent to this process alone, or to its whole process group.
//!
//! A command shares the process group of the uo2cb process that represents it, so that terminals and job control
//! work. It therefore receives the group's signals directly, and only the other signals must be forwarded. Both kinds
//! have the same `siginfo_t`. So a child, the witness, stays in the group with its signals blocked. No caller
//! addresses the witness by itself, so a signal that is pending there was sent to the group.

use std::io::{self, Read, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::UnixStream;

use rustix::io::retry_on_intr;
use rustix::process::{Pid, Signal, WaitOptions, kill_process, set_parent_process_death_signal, waitpid};
use uo2cb_sys::process_tree;

use super::signal_queue::SignalQueue;
use super::{set_title, signals};

/// How long the witness waits for its copy of a signal. timeout(1) signals its child first and then the group, which
/// counts as one signal.
const GROUP_DELAY_MS: u8 = 10;

/// The recipients of a signal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Scope {
    /// Only this process.
    Process,
    /// This process's group.
    Group,
}

/// The witness process, which is killed and reaped on drop. Its descriptor becomes readable if it dies.
pub struct GroupWitness {
    pid: Pid,
    socket: UnixStream,
}

impl GroupWitness {
    /// Starts the witness, which inherits the blocked signals of the queue. This process must have only one thread.
    pub fn start(_: &SignalQueue) -> io::Result<Self> {
        let (socket, theirs) = UnixStream::pair()?;
        let Some(pid) = process_tree::fork()? else {
            drop(socket);
            let _ = set_parent_process_death_signal(Some(Signal::KILL));
            set_title(c"signal-witness");
            let _ = answer(theirs);
            process_tree::exit_forked(0)
        };
        Ok(Self { pid, socket })
    }

    /// Call this for each signal that is taken from the queue.
    pub fn scope_of(&self, signal: i32) -> Scope {
        if !self.take_from_witness(signal, GROUP_DELAY_MS) {
            return Scope::Process;
        }

        // Repeats of a standard signal merge while it is pending, so the witness may have fewer than this process.
        while signal < libc::SIGRTMIN() && take_pending(signal, 0) {
            self.take_from_witness(signal, 0);
        }
        Scope::Group
    }

    fn take_from_witness(&self, signal: i32, timeout_ms: u8) -> bool {
        // The witness is stopped while its lab node is paused.
        let _ = kill_process(self.pid, Signal::CONT);

        let mut socket = &self.socket;
        let mut answer = [0];
        let result =
            socket.write_all(&[signal as u8, timeout_ms]).and_then(|()| socket.read_exact(&mut answer));
        result.is_ok() && answer == [1]
    }
}

impl AsFd for GroupWitness {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

impl Drop for GroupWitness {
    fn drop(&mut self) {
        let _ = kill_process(self.pid, Signal::KILL);
        let _ = retry_on_intr(|| waitpid(Some(self.pid), WaitOptions::empty()));
    }
}

/// Runs in the witness, until its parent closes the socket.
fn answer(mut socket: UnixStream) -> io::Result<()> {
    loop {
        let mut request = [0; 2];
        socket.read_exact(&mut request)?;
        let [signal, timeout_ms] = request;
        socket.write_all(&[take_pending(signal.into(), timeout_ms).into()])?;
    }
}

/// Waits for one blocked signal, and discards it. nix and rustix lack a form of this call for real-time signals.
fn take_pending(signal: i32, timeout_ms: u8) -> bool {
    let timeout = libc::timespec { tv_sec: 0, tv_nsec: libc::c_long::from(timeout_ms) * 1_000_000 };
    loop {
        // SAFETY: the set and the timeout outlive the call, which accepts a null pointer for the signal's details.
        if unsafe { libc::sigtimedwait(&signals::set([signal]), std::ptr::null_mut(), &timeout) } > 0 {
            return true;
        }
        if io::Error::last_os_error().kind() != io::ErrorKind::Interrupted {
            return false;
        }
    }
}
