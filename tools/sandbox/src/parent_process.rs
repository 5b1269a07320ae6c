//! The sandbox's parent process. It stays outside the namespaces and represents the command to the caller: it
//! forwards signals and reproduces the command's exit status.

use std::io::{self, Read, Write};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Pid, PidfdFlags, Signal, WaitOptions, getppid, kill_process, pidfd_open, waitpid};
use uo2cb_process::signals::{self, COALESCE_WINDOW, is_ignored, reraise_signal};
use uo2cb_sys::error::CommandError;

use super::init::{ExitReason, Message};
use crate::config::sandbox_error;

/// The signals that are forwarded to the command. Signals that the caller ignores, as under nohup(1), stay
/// ignored.
pub fn forwarded_signals() -> impl Iterator<Item = libc::c_int> {
    let requests = [libc::SIGHUP, libc::SIGINT, libc::SIGQUIT, libc::SIGTERM, libc::SIGUSR1, libc::SIGUSR2];
    let limits = [libc::SIGALRM, libc::SIGVTALRM, libc::SIGPROF, libc::SIGXCPU, libc::SIGPWR, libc::SIGIO];
    requests.into_iter().chain(limits).filter(|signal| !is_ignored(*signal))
}

/// How long the command may take to exit after its caller has exited. The command gets SIGTERM at the start
/// of this period, and is killed at the end.
const EXIT_GRACE_PERIOD: Duration = Duration::from_secs(5);

pub(super) struct Parent {
    init_socket: UnixStream,
    signals: OwnedFd,
    saved_mask: libc::sigset_t,
    /// A pidfd of the process that started uo2cb. When that process exits, the sandbox terminates.
    caller: Option<OwnedFd>,
    /// The terminal, if this process group was in its foreground at startup.
    terminal: Option<BorrowedFd<'static>>,
}

impl Parent {
    pub(super) fn new(init_socket: UnixStream) -> io::Result<Self> {
        let set = signals::set(forwarded_signals());
        let mut saved_mask = signals::set([]);
        // SAFETY: both signal sets are local variables, and nothing else owns the new descriptor.
        let signals = unsafe {
            if libc::sigprocmask(libc::SIG_BLOCK, &set, &mut saved_mask) != 0 {
                return Err(io::Error::last_os_error());
            }
            let fd = libc::signalfd(-1, &set, libc::SFD_CLOEXEC | libc::SFD_NONBLOCK);
            if fd < 0 {
                return Err(io::Error::last_os_error());
            }
            OwnedFd::from_raw_fd(fd)
        };

        // Under nohup(1) or setsid(1), the command must outlive the caller, so do not watch the caller.
        // SAFETY: the calls take no pointers.
        let leader = unsafe { libc::getsid(0) == libc::getpid() };
        let caller = match getppid() {
            Some(caller) if !leader && !is_ignored(libc::SIGHUP) => {
                pidfd_open(caller, PidfdFlags::empty()).ok()
            }
            _ => None,
        };

        let streams = [rustix::stdio::stdin(), rustix::stdio::stdout(), rustix::stdio::stderr()];
        // Use libc, because rustix does not expect the 0 that getpgrp(2) returns for a process group in
        // another PID namespace.
        // SAFETY: getpgrp(2) takes no pointers.
        let group = unsafe { libc::getpgrp() };
        let terminal = streams.into_iter().find(|stream| {
            // SAFETY: tcgetpgrp(3) takes no pointers.
            group > 0 && unsafe { libc::tcgetpgrp(stream.as_raw_fd()) } == group
        });
        Ok(Self { init_socket, signals, saved_mask, caller, terminal })
    }

    /// Restores the original signal mask in the forked child, and closes the descriptors that `self` owns.
    pub(super) fn restore_in_child(self) {
        // SAFETY: the set was filled in by sigprocmask(2).
        unsafe { libc::sigprocmask(libc::SIG_SETMASK, &self.saved_mask, std::ptr::null_mut()) };
    }

    /// Waits until all processes in the sandbox have exited, then exits in the same way as the command. If
    /// `joined` is set, the sandbox already existed, so only the command is waited for.
    pub(super) fn wait_and_exit(mut self, init: libc::pid_t, joined: bool) -> Result<(), CommandError> {
        let init = Pid::from_raw(init)
            .ok_or_else(|| sandbox_error("cannot start the sandbox's init process", "invalid pid"))?;
        let reason = self.event_loop(init, joined);
        if !joined {
            while matches!(waitpid(Some(init), WaitOptions::empty()), Err(rustix::io::Errno::INTR)) {}
        }

        if let Some(terminal) = self.terminal.filter(is_abandoned) {
            // SAFETY: no handler is installed. SIGTTOU is ignored, because tcsetpgrp(3) would otherwise stop
            // this process if it is in the background.
            unsafe {
                libc::signal(libc::SIGTTOU, libc::SIG_IGN);
                libc::tcsetpgrp(terminal.as_raw_fd(), libc::getpgrp());
            }
        }

        match reason {
            ExitReason::Exited(code) => std::process::exit(code),
            ExitReason::Killed(signal) => reraise_signal(signal),
            ExitReason::Failed(code, message) => Err(CommandError::with_status(code, message)),
        }
    }

    /// Forwards signals until init has exited. Init is the last process of the sandbox. In a joined sandbox,
    /// this call returns without waiting for init, which keeps serving the command's background processes.
    ///
    /// This is a single poll(2) loop, because a process cannot create threads after unshare(2) with
    /// `CLONE_NEWPID`.
    fn event_loop(&mut self, init: Pid, joined: bool) -> ExitReason {
        let kill_sandbox = || {
            if !joined {
                let _ = kill_process(init, Signal::KILL);
            }
        };

        let mut status = InitStatus::default();
        let mut deadline: Option<Instant> = None;
        loop {
            let remaining = deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
            if remaining == Some(Duration::ZERO) {
                deadline = None;
                status.exit_reason.get_or_insert_with(|| terminated("the process that started it exited"));
                kill_sandbox();
            }
            // In a joined sandbox, return without waiting for init to exit. The command cannot be left
            // running, because init kills it as soon as this process exits.
            if joined {
                if let Some(reason) = status.exit_reason.take() {
                    return reason;
                }
            }

            let timeout = deadline.and(remaining).and_then(|remaining| Timespec::try_from(remaining).ok());
            let watched = [
                Some(self.init_socket.as_fd()),
                Some(self.signals.as_fd()),
                self.caller.as_ref().map(AsFd::as_fd),
            ];
            let mut fds: Vec<_> = watched.iter().flatten().map(|fd| PollFd::new(fd, PollFlags::IN)).collect();
            if poll(&mut fds, timeout.as_ref()).is_err() {
                continue;
            }

            let ready: Vec<_> = fds.iter().map(|fd| !fd.revents().is_empty()).collect();
            if ready[0] {
                let mut buffer = [0; 4096];
                match self.init_socket.read(&mut buffer) {
                    Ok(count @ 1..) => status.add(&buffer[..count]),
                    _ => return status.exit_reason.unwrap_or(terminated("its init process was killed")),
                }
            }

            let signal = if ready[1] { self.read_signal() } else { None };
            if let Some((signal, from_terminal)) = signal {
                if status.exited_at.is_some_and(|ended| ended.elapsed() < COALESCE_WINDOW) {
                    // Ignore a signal that arrives just after the command has exited. It was probably sent to
                    // the whole process group, and is the one that terminated the command.
                } else if !status.started || status.exit_reason.is_some() {
                    // The command is not running, so the signal terminates the sandbox.
                    status.exit_reason.get_or_insert(ExitReason::Killed(signal));
                    kill_sandbox();
                } else if !from_terminal {
                    self.forward(signal);
                }
            }

            if ready.get(2) == Some(&true) {
                self.forward(libc::SIGTERM);
                self.caller = None;
                deadline = Some(Instant::now() + EXIT_GRACE_PERIOD);
            }
        }
    }

    /// Returns the signal's number and whether the kernel sent it, as it does for terminal signals.
    fn read_signal(&self) -> Option<(libc::c_int, bool)> {
        // `struct signalfd_siginfo` starts with `ssi_signo`, `ssi_errno` and `ssi_code`.
        let mut info = [0; 128];
        if rustix::io::read(self.signals.as_fd(), &mut info) != Ok(info.len()) {
            return None;
        }
        let word = |at: usize| i32::from_ne_bytes([info[at], info[at + 1], info[at + 2], info[at + 3]]);
        Some((word(0), word(8) == libc::SI_KERNEL))
    }

    fn forward(&mut self, signal: libc::c_int) {
        // This fails only if init has exited, which the next poll detects.
        let _ = self.init_socket.write_all(&[signal as u8]);
    }
}

/// Whether the terminal's foreground process group no longer exists. Only then may this process take the
/// terminal back. If a shell has moved this process to the background, the terminal must stay with the shell.
fn is_abandoned(terminal: &BorrowedFd<'_>) -> bool {
    // SAFETY: the calls take no pointers, and signal 0 only tests whether the group exists.
    unsafe {
        let group = libc::tcgetpgrp(terminal.as_raw_fd());
        group <= 0
            || (libc::killpg(group, 0) != 0 && io::Error::last_os_error().raw_os_error() == Some(libc::ESRCH))
    }
}

#[derive(Default)]
struct InitStatus {
    bytes: Vec<u8>,
    /// Whether the command has been started. It then receives terminal signals directly.
    started: bool,
    exit_reason: Option<ExitReason>,
    exited_at: Option<Instant>,
}

impl InitStatus {
    fn add(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
        while let Some(end) = self.bytes.iter().position(|byte| *byte == b'\n') {
            let line: Vec<_> = self.bytes.drain(..=end).collect();
            // A later exit reason replaces an earlier one. For example, init may report the command's exit
            // status, and then find that the node has self-fenced.
            self.exit_reason = Some(match serde_json::from_slice(&line) {
                Ok(Message::Starting) => {
                    self.started = true;
                    continue;
                }
                Ok(Message::Ended(end)) => end,
                Err(_) => terminated("its init process sent an unknown message"),
            });
            self.exited_at.get_or_insert_with(Instant::now);
        }
    }
}

fn terminated(why: &str) -> ExitReason {
    let fail = sandbox_error("the sandbox was terminated", why);
    ExitReason::Failed(fail.code, fail.message)
}
