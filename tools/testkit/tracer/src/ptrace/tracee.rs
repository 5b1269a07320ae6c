//! Access to a stopped thread: its registers, its memory and its entries in /proc.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use libc::{c_int, c_long, siginfo_t};
use nix::sys::ptrace;
use nix::unistd::Pid;
use rustix::io::Errno;
use uo2cb_sys::process_memory;
use uo2cb_sys::procfs::{self, SignalSets, SleepingCall};

use super::action::Failure;

/// The ways to end a stop. nix has no `PTRACE_LISTEN`, and cannot pass on a real-time signal.
#[derive(Clone, Copy)]
pub(super) enum Resume {
    Continue = libc::PTRACE_CONT as isize,
    /// Stops again at the next entry to or exit from a system call.
    UntilSyscall = libc::PTRACE_SYSCALL as isize,
    /// Leaves the thread paused until SIGCONT.
    Listen = libc::PTRACE_LISTEN as isize,
}

/// The contents of /proc/TID/status.
pub(super) struct Status {
    pub(super) signals: SignalSets,
    pub(super) main_thread: Option<Tracee>,
    /// Whether the thread is in a sleep that SIGKILL at most can end.
    pub(super) is_uninterruptible: bool,
}

/// The state of an open file.
pub(super) struct OpenFileInfo {
    pub(super) position: u64,
    pub(super) flags: i32,
}

impl OpenFileInfo {
    /// `link` is the descriptor's link in /proc.
    pub(super) fn of(link: &[u8]) -> Option<Self> {
        let (process, fd) = std::str::from_utf8(link).ok()?.rsplit_once("/fd/")?;
        let info = procfs::read_text(format!("{process}/fdinfo/{fd}")).ok()?;
        let value = |name, radix| u64::from_str_radix(procfs::field(&info, name)?, radix).ok();
        Some(Self { position: value("pos", 10)?, flags: value("flags", 8)? as i32 })
    }
}

/// A traced thread. SIGKILL can end a stop at any time, and waitpid(2) then reports the exit. The methods that
/// change the thread therefore ignore errors.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) struct Tracee(pub(super) libc::pid_t);

impl Tracee {
    pub(super) fn pid(self) -> Pid {
        Pid::from_raw(self.0)
    }

    /// Describes the signal that the thread is about to receive.
    pub(super) fn signal_info(self) -> Option<siginfo_t> {
        ptrace::getsiginfo(self.pid()).ok()
    }

    pub(super) fn set_signal_info(self, info: &siginfo_t) {
        let _ = ptrace::setsiginfo(self.pid(), info);
    }

    pub(super) fn set_signal_mask(self, mask: u64) {
        const PTRACE_SETSIGMASK: c_long = 0x420b;
        // SAFETY: the kernel only reads `mask`, whose size it is given.
        unsafe {
            libc::syscall(libc::SYS_ptrace, PTRACE_SETSIGMASK, self.0, size_of::<u64>(), &raw const mask)
        };
    }

    pub(super) fn resume(self, how: Resume, signal: c_int) {
        // SAFETY: these requests take no pointers.
        unsafe { libc::syscall(libc::SYS_ptrace, how as c_long, self.0, 0usize, signal as usize) };
    }

    /// The new thread of a fork event, or the former ID of the thread in an exec event.
    pub(super) fn event_thread(self) -> Option<Self> {
        ptrace::getevent(self.pid()).ok().map(|id| Self(id as libc::pid_t))
    }

    /// Sends a signal to this very thread. Returns whether the thread exists.
    pub(super) fn send(self, signal: c_int) -> bool {
        // SAFETY: the call takes no pointers. The ID cannot have been reused, because the thread is not reaped yet.
        unsafe { libc::syscall(libc::SYS_tkill, self.0, signal) == 0 }
    }

    pub(super) fn read(self, address: u64, length: usize) -> Result<Vec<u8>, Failure> {
        let mut data = vec![0; length];
        self.read_into(address, &mut data)?;
        Ok(data)
    }

    fn read_into(self, address: u64, buffer: &mut [u8]) -> Result<(), Failure> {
        process_memory::read(self.0, address, buffer)
            .or_else(|errno| self.retry_if_denied(errno, |memory| memory.read_exact_at(buffer, address)))
    }

    pub(super) fn write(self, address: u64, data: &[u8]) -> Result<(), Failure> {
        process_memory::write(self.0, address, data)
            .or_else(|errno| self.retry_if_denied(errno, |memory| memory.write_all_at(data, address)))
    }

    /// Older seccomp profiles deny process_vm_readv(2). `retry` then repeats the transfer through /proc.
    fn retry_if_denied(
        self,
        errno: Errno,
        retry: impl FnOnce(&File) -> io::Result<()>,
    ) -> Result<(), Failure> {
        if !matches!(errno, Errno::PERM | Errno::NOSYS) {
            return Err(Errno::FAULT.into());
        }
        let memory = File::options().read(true).write(true).open(format!("/proc/{}/mem", self.0));
        retry(&memory.map_err(|_| Failure::Unreadable)?).map_err(|_| Errno::FAULT.into())
    }

    pub(super) fn read_words(self, address: u64, count: usize) -> Result<Vec<u64>, Failure> {
        let bytes = self.read(address, count * 8)?;
        Ok(bytes
            .chunks_exact(8)
            .map(|word| u64::from_ne_bytes(word.try_into().unwrap_or_default()))
            .collect())
    }

    /// Reads a path without its NUL.
    pub(super) fn read_path(self, address: u64) -> Result<Vec<u8>, Failure> {
        process_memory::read_path(address, |address, buffer| self.read_into(address, buffer))
    }

    /// The link in /proc for a descriptor or for `AT_FDCWD`.
    pub(super) fn link(self, fd: i32) -> Vec<u8> {
        match fd {
            libc::AT_FDCWD => format!("/proc/{}/cwd", self.0).into(),
            _ => format!("/proc/{}/fd/{fd}", self.0).into(),
        }
    }

    /// Reads a file in the thread's directory in /proc. The text is empty if the thread has exited.
    pub(super) fn proc_text(self, name: &str) -> String {
        procfs::read_text(format!("/proc/{0}/task/{0}/{name}", self.0)).unwrap_or_default()
    }

    pub(super) fn status(self) -> Status {
        let text = self.proc_text("status");
        Status {
            signals: SignalSets::parse(&text),
            main_thread: procfs::field(&text, "Tgid").and_then(|id| id.parse().ok()).map(Self),
            is_uninterruptible: procfs::field(&text, "State").is_some_and(|state| state.starts_with('D')),
        }
    }

    /// The thread need not be stopped.
    pub(super) fn sleeping_call(self) -> Option<SleepingCall> {
        SleepingCall::parse(&self.proc_text("syscall"))
    }
}
