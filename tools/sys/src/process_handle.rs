//! A handle with which to wait for a process and to signal it, even after its PID has been reused.
//!
//! The handle is a pidfd. Linux before 5.3 has none, and a seccomp profile may deny them. The handle then polls
//! /proc/PID/stat through an open descriptor, which also stays tied to its process.

use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::process::Child;
use std::time::{Duration, Instant};
use std::{io, thread};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{Mode, OFlags, open};
use rustix::io::{Errno, pread, read};
use rustix::process::{
    Pid, PidfdFlags, Signal, kill_process, pidfd_open, pidfd_send_signal, test_kill_process,
};
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, timerfd_create, timerfd_settime,
};

use crate::procfs;

/// How often a process without a pidfd is examined.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A process that may or may not be a child of this one.
///
/// In a poll(2) loop, the handle is readable when the process may have exited. [`has_exited`](Self::has_exited) then
/// decides.
#[derive(Debug)]
pub struct ProcessHandle {
    pid: Pid,
    /// The pidfd, or /proc/PID/stat.
    identity: OwnedFd,
    /// A periodic timer, if `identity` is not a pidfd.
    timer: Option<OwnedFd>,
}

impl ProcessHandle {
    /// Returns `None` if no such process exists.
    pub fn open(pid: Pid) -> io::Result<Option<Self>> {
        let denial = match pidfd_open(pid, PidfdFlags::empty()) {
            Ok(identity) => return Ok(Some(Self { pid, identity, timer: None })),
            Err(Errno::SRCH) => return Ok(None),
            Err(errno @ (Errno::NOSYS | Errno::PERM)) => errno,
            Err(errno) => return Err(errno.into()),
        };

        match open(format!("/proc/{pid}/stat"), OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty()) {
            Ok(stat) if procfs::try_proc_is_own()? => Self::from_identity(pid, stat).map(Some),
            _ if test_kill_process(pid) == Err(Errno::SRCH) => Ok(None),
            Err(errno @ (Errno::MFILE | Errno::NFILE | Errno::NOMEM)) => Err(errno.into()),
            _ => Err(io::Error::other(format!(
                "pidfd_open(2), which needs Linux 5.3, fails ({denial}), and /proc does not show process {pid}"
            ))),
        }
    }

    /// Like [`open`](Self::open), for a process that must exist, such as a child that has not been reaped.
    pub fn open_existing(pid: Pid) -> io::Result<Self> {
        Self::open(pid)?.ok_or_else(|| Errno::SRCH.into())
    }

    /// The child must not have been reaped.
    pub fn of_child(child: &Child) -> io::Result<Self> {
        Self::open_existing(Pid::from_child(child))
    }

    /// Creates a handle from a copy of another handle's [`identity`](Self::identity).
    pub fn from_identity(pid: Pid, identity: OwnedFd) -> io::Result<Self> {
        let timer = if procfs::is_proc(&identity)? { Some(start_timer()?) } else { None };
        Ok(Self { pid, identity, timer })
    }

    /// Duplicates the handle.
    pub fn try_clone(&self) -> io::Result<Self> {
        Self::from_identity(self.pid, self.identity.try_clone()?)
    }

    /// The PID that the process has or had.
    pub fn pid(&self) -> Pid {
        self.pid
    }

    /// The descriptor that is tied to the process. It can be passed to another process.
    pub fn identity(&self) -> BorrowedFd<'_> {
        self.identity.as_fd()
    }

    /// Returns whether the process has exited or exits within `timeout`.
    pub fn has_exited(&self, timeout: Duration) -> bool {
        let Some(timer) = &self.timer else {
            let mut fds = [PollFd::new(&self.identity, PollFlags::IN)];
            return poll(&mut fds, Timespec::try_from(timeout).ok().as_ref()).is_ok_and(|ready| ready > 0);
        };

        // This makes the timer unreadable until its next period.
        let _ = read(timer, &mut [0; 8]);
        let start = Instant::now();
        while !self.stat_shows_exit() {
            let Some(remaining) = timeout.checked_sub(start.elapsed()) else { return false };
            thread::sleep(remaining.min(POLL_INTERVAL));
        }
        true
    }

    /// Waits until the process has exited.
    pub fn wait(&self) {
        while !self.has_exited(Duration::MAX) {}
    }

    /// Fails if the process has been reaped, and possibly as soon as it has exited.
    pub fn signal(&self, signal: Signal) -> Result<(), Errno> {
        if self.timer.is_none() {
            match pidfd_send_signal(&self.identity, signal) {
                Err(Errno::NOSYS | Errno::PERM) => {}
                result => return result,
            }
        }
        if self.has_exited(Duration::ZERO) { Err(Errno::SRCH) } else { kill_process(self.pid, signal) }
    }

    /// As for a pidfd, a process has exited once it is a zombie without any other thread.
    fn stat_shows_exit(&self) -> bool {
        const THREADS_FIELD: usize = 20;

        let mut buffer = [0; 1024];
        let length = match pread(&self.identity, &mut buffer, 0) {
            Ok(length) => length,
            Err(errno) => return errno == Errno::SRCH,
        };
        let stat = String::from_utf8_lossy(&buffer[..length]);
        let is_zombie = matches!(procfs::parse_stat_field(&stat, 3), Some("Z" | "X"));
        is_zombie && matches!(procfs::parse_stat_field(&stat, THREADS_FIELD), Some("0" | "1"))
    }
}

impl AsFd for ProcessHandle {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.timer.as_ref().unwrap_or(&self.identity).as_fd()
    }
}

fn start_timer() -> io::Result<OwnedFd> {
    let timer = timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::CLOEXEC | TimerfdFlags::NONBLOCK)?;
    let period = Timespec { tv_sec: 0, tv_nsec: POLL_INTERVAL.subsec_nanos().into() };
    timerfd_settime(
        &timer,
        TimerfdTimerFlags::empty(),
        &Itimerspec { it_interval: period, it_value: period },
    )?;
    Ok(timer)
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::process::Command;

    use super::*;

    fn without_pidfd(child: &Child) -> io::Result<ProcessHandle> {
        let stat = File::open(format!("/proc/{}/stat", child.id()))?;
        ProcessHandle::from_identity(Pid::from_child(child), stat.into())
    }

    #[test]
    fn both_kinds_of_handle_follow_a_process_until_it_is_reaped() {
        for open in [ProcessHandle::of_child, without_pidfd] {
            let mut child = Command::new("sleep").arg("600").spawn().unwrap();
            let process = open(&child).unwrap().try_clone().unwrap();
            assert!(!process.has_exited(Duration::from_millis(1)));

            process.signal(Signal::KILL).unwrap();
            while !process.has_exited(Duration::ZERO) {
                poll(&mut [PollFd::new(&process, PollFlags::IN)], None).unwrap();
            }

            assert!(child.try_wait().unwrap().is_some());
            process.wait();
            assert_eq!(process.signal(Signal::KILL), Err(Errno::SRCH));
        }
    }
}
