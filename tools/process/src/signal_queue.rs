//! Receives the signals of a process that represents a command to its caller, such as `uo2cb run`.

use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::process::CommandExt;
use std::process::Command;

use nix::sys::signal::{SigSet, SigmaskHow, Signal};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use nix::unistd::{getpid, getsid};
use rustix::event::{PollFd, PollFlags, poll};

use super::signals;

/// These signals concern this process itself: its children, its faults, its writes, and job control.
const OWN_SIGNALS: [Signal; 13] = [
    Signal::SIGCHLD,
    Signal::SIGBUS,
    Signal::SIGFPE,
    Signal::SIGILL,
    Signal::SIGSEGV,
    Signal::SIGSYS,
    Signal::SIGTRAP,
    Signal::SIGPIPE,
    Signal::SIGXFSZ,
    Signal::SIGCONT,
    Signal::SIGTSTP,
    Signal::SIGTTIN,
    Signal::SIGTTOU,
];

/// The blocked signals that are meant for a command. Its descriptor is readable while one is pending.
pub struct SignalQueue {
    fd: SignalFd,
    caller_mask: CallerMask,
}

/// A signal that has been taken from the queue.
#[derive(Clone, Copy)]
pub struct Received {
    /// The signal's number.
    pub number: i32,
    /// Whether a terminal has sent the signal, which then went to the whole process group. For a signal from kill(2),
    /// the kernel does not tell whether it went to the group.
    pub was_sent_to_group: bool,
}

/// The signal mask that this process has inherited.
#[derive(Clone, Copy)]
pub struct CallerMask(SigSet);

impl SignalQueue {
    /// Blocks all signals that are meant for a command, and the signals in `also`. Must be called before other
    /// threads exist, because each thread has its own mask.
    pub fn open(also: &[i32]) -> io::Result<Self> {
        let mut set = SigSet::all();
        for signal in OWN_SIGNALS.into_iter().filter(|signal| !also.contains(&(*signal as i32))) {
            set.remove(signal);
        }

        let fd = SignalFd::with_flags(&set, SfdFlags::SFD_CLOEXEC | SfdFlags::SFD_NONBLOCK)?;
        Ok(Self { fd, caller_mask: CallerMask(set.thread_swap_mask(SigmaskHow::SIG_BLOCK)?) })
    }

    /// Removes a pending signal from the queue.
    pub fn take(&self) -> Option<Received> {
        let info = self.fd.read_signal().ok()??;
        let number = info.ssi_signo.try_into().ok()?;
        let is_terminal_signal = match number {
            libc::SIGINT | libc::SIGQUIT | libc::SIGWINCH => true,
            // At a hangup, only the session leader gets this signal. The group gets it when the leader exits.
            libc::SIGHUP => getsid(None) != Ok(getpid()),
            _ => false,
        };
        Some(Received { number, was_sent_to_group: is_terminal_signal && info.ssi_code == libc::SI_KERNEL })
    }

    /// Like [`take`](Self::take), but waits for a signal.
    pub fn wait(&self) -> i32 {
        loop {
            if let Some(signal) = self.take() {
                return signal.number;
            }
            self.wait_until_pending();
        }
    }

    /// Waits for a signal without removing it. May return early, for example after EINTR.
    pub fn wait_until_pending(&self) {
        let _ = poll(&mut [PollFd::new(self, PollFlags::IN)], None);
    }

    /// The mask from before [`open`](Self::open).
    pub fn caller_mask(&self) -> CallerMask {
        self.caller_mask
    }
}

impl AsFd for SignalQueue {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }
}

impl CallerMask {
    /// Makes `command` start with this mask. A signal that is pending in the child is delivered at that point.
    pub fn restore_on_exec(self, command: &mut Command) {
        // SAFETY: between fork and exec, the closure only makes one system call.
        unsafe { command.pre_exec(move || Ok(self.0.thread_set_mask()?)) };
    }

    /// Whether `signal` would terminate a command that has not installed a handler yet.
    pub fn is_fatal_at_start(self, signal: i32) -> bool {
        let is_blocked = Signal::try_from(signal).is_ok_and(|signal| self.0.contains(signal));
        let is_harmless = matches!(signal, libc::SIGCHLD | libc::SIGCONT | libc::SIGURG | libc::SIGWINCH);
        !(is_blocked || is_harmless || signals::is_ignored(signal))
    }
}
