//! Receives the signals of a process that represents a command to its caller, such as `uo2cb run`.
//!
//! A supervisor often sends a signal twice: to its child, and then to the child's process group. The kernel usually
//! merges the two, but not if they are forwarded one by one. The queue therefore merges them itself in two cases:
//!
//! - If the sender is the timeout(1) that leads this process group, the first signal is returned at once, and its
//!   copy is discarded.
//! - If this process leads its group, a SIGTERM from another sender is held back briefly, and a second one within that
//!   time is discarded. A signal from [`relay_group_signal`] is not held back.

use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command};
use std::time::{Duration, Instant};
use std::{fs, io, ptr};

use nix::sys::signal::{SigSet, SigmaskHow, Signal};
use nix::sys::signalfd::{SfdFlags, SignalFd, siginfo};
use nix::unistd::{getpgrp, getpid, getsid};
use parking_lot::Mutex;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use uo2cb_sys::procfs;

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

/// How long a SIGTERM is held back to wait for its copy. A later SIGTERM counts as a new request, because its sender
/// may have seen the command react to the first one.
const SIGTERM_DELAY: Duration = Duration::from_millis(20);
/// How long a supervisor may take between the signal to its child and the signal to the group.
const GROUP_SIGNAL_TIMEOUT: Duration = Duration::from_millis(100);
/// Equal signals from timeout(1) are merged within this time. It is known to send each signal twice, and can be
/// starved of CPU in between.
const TIMEOUT_MERGE_PERIOD: Duration = Duration::from_secs(5);
/// The sigqueue(3) value with which one uo2cb process tells another that a signal went to a whole group.
const GROUP_SIGNAL_VALUE: usize = u32::from_be_bytes(*b"o2cb") as usize;

/// The blocked signals that are meant for a command. Its descriptor is readable while one is pending.
pub struct SignalQueue {
    fd: SignalFd,
    caller_mask: CallerMask,
    /// The process ID of a timeout(1) that sends each signal to this process's whole group.
    timeout_pid: Option<u32>,
    /// The last signal from timeout(1), until its copy has arrived.
    last_from_timeout: Mutex<Option<Delivery>>,
}

struct Delivery {
    number: i32,
    time: Instant,
}

impl Delivery {
    fn is_repeated_by(&self, number: i32) -> bool {
        self.number == number && self.time.elapsed() < TIMEOUT_MERGE_PERIOD
    }
}

/// A signal that has been taken from the queue.
#[derive(Clone, Copy)]
pub struct Received {
    /// The signal's number.
    pub number: i32,
    /// Whether the signal is known to have gone to the whole process group, because a terminal or timeout(1) has sent
    /// it. For a signal from kill(2), the kernel does not tell.
    pub was_sent_to_group: bool,
}

impl Received {
    /// Whether the command's children must get the signal too. Other signals, such as SIGUSR1, are usually requests to
    /// one program, and would kill its children.
    pub fn is_for_whole_job(self) -> bool {
        use libc::{SIGCONT, SIGINT, SIGQUIT, SIGTERM, SIGTSTP};
        self.was_sent_to_group || matches!(self.number, SIGTERM | SIGINT | SIGQUIT | SIGTSTP | SIGCONT)
    }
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
        let caller_mask = CallerMask(set.thread_swap_mask(SigmaskHow::SIG_BLOCK)?);
        Ok(Self { fd, caller_mask, timeout_pid: timeout_of_group(), last_from_timeout: Mutex::new(None) })
    }

    /// Removes a pending signal from the queue.
    pub fn take(&self) -> Option<Received> {
        loop {
            let info = self.fd.read_signal().ok()??;
            let number = info.ssi_signo.try_into().ok()?;
            let is_from_timeout = self.is_from_timeout(&info, number);
            if is_from_timeout && self.merge_copy_from_timeout(number) {
                continue;
            }
            let is_relayed = info.ssi_code == libc::SI_QUEUE && info.ssi_ptr == GROUP_SIGNAL_VALUE as u64;
            // A supervisor that signals its child's group has made the child the leader of that group.
            if number == libc::SIGTERM && !is_from_timeout && !is_relayed && getpgrp() == getpid() {
                self.merge_next_sigterm();
            }

            let is_terminal_signal = match number {
                libc::SIGINT | libc::SIGQUIT | libc::SIGWINCH => true,
                // At a hangup, only the session leader gets this signal. The group gets it when the leader exits.
                libc::SIGHUP => getsid(None) != Ok(getpid()),
                _ => false,
            };
            let is_from_terminal = is_terminal_signal && info.ssi_code == libc::SI_KERNEL;
            let was_sent_to_group = is_from_terminal || is_from_timeout || is_relayed;
            return Some(Received { number, was_sent_to_group });
        }
    }

    /// Waits for a second SIGTERM, and discards it. Any other signal cuts the wait short, so that the signals
    /// are forwarded in the order of their arrival.
    fn merge_next_sigterm(&self) {
        self.poll(Some(SIGTERM_DELAY));

        let no_wait = libc::timespec { tv_sec: 0, tv_nsec: 0 };
        // SAFETY: the set and the timeout are valid, and the pointer for the signal's details may be null.
        unsafe { libc::sigtimedwait(SigSet::from(Signal::SIGTERM).as_ref(), ptr::null_mut(), &no_wait) };
    }

    fn is_from_timeout(&self, info: &siginfo, number: i32) -> bool {
        let Some(timeout_pid) = self.timeout_pid else { return false };
        if info.ssi_pid != 0 || info.ssi_code != libc::SI_USER {
            return info.ssi_pid == timeout_pid;
        }

        // Once kill(2) has reached a group member in a child PID namespace, Linux reports the sender as 0 to the other
        // members. A sender in an outer namespace is 0 too, so the signal counts only if timeout(1) has sent it.
        if std::os::unix::process::parent_id() == timeout_pid {
            // Its child has already received the signal directly.
            return self.last_from_timeout.lock().as_ref().is_some_and(|last| last.is_repeated_by(number));
        }
        has_signaled_its_group(timeout_pid, number)
    }

    /// Returns true if this signal from timeout(1) only repeats the previous one.
    fn merge_copy_from_timeout(&self, number: i32) -> bool {
        if number == libc::SIGCONT {
            return false;
        }

        let mut last = self.last_from_timeout.lock();
        let is_repeated = last.take().is_some_and(|last| last.is_repeated_by(number));
        if !is_repeated {
            *last = Some(Delivery { number, time: Instant::now() });
        }
        is_repeated
    }

    /// Waits for the copy of a signal that a supervisor may be about to send to the group, without removing it.
    pub fn wait_for_group_signal(&self) {
        self.poll(Some(GROUP_SIGNAL_TIMEOUT));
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
        self.poll(None);
    }

    fn poll(&self, timeout: Option<Duration>) {
        let timeout = timeout.and_then(|timeout| Timespec::try_from(timeout).ok());
        let _ = poll(&mut [PollFd::new(self, PollFlags::IN)], timeout.as_ref());
    }

    /// The mask from before [`open`](Self::open).
    pub fn caller_mask(&self) -> CallerMask {
        self.caller_mask
    }
}

/// Sends a signal that the [`SignalQueue`] of `child` reports as sent to the whole group.
pub fn relay_group_signal(child: &Child, number: i32) {
    let value = libc::sigval { sival_ptr: ptr::without_provenance_mut(GROUP_SIGNAL_VALUE) };
    // SAFETY: sigqueue(3) only copies the value.
    unsafe { libc::sigqueue(child.id() as libc::pid_t, number, value) };
}

/// Returns the leader of this process's group if it is timeout(1), which is recognized by its process name.
/// With `--foreground`, timeout(1) signals only its child, and does not count.
fn timeout_of_group() -> Option<u32> {
    let leader = getpgrp();
    if fs::read(format!("/proc/{leader}/comm")).ok()? != b"timeout\n" {
        return None;
    }

    let command_line = fs::read(format!("/proc/{leader}/cmdline")).ok()?;
    if has_foreground_option(&command_line) {
        return None;
    }
    leader.as_raw().try_into().ok()
}

/// timeout(1) starts to ignore a signal just before it sends that signal to its own group. Returns false if it has
/// exited, because a lost signal is worse than a duplicate.
fn has_signaled_its_group(timeout_pid: u32, number: i32) -> bool {
    let status = procfs::read_text(format!("/proc/{timeout_pid}/status")).unwrap_or_default();
    procfs::set(&status, "SigIgn").is_some_and(|ignored| ignored & procfs::signal_bit(number) != 0)
}

/// Whether the NUL-separated command line of timeout(1) has `-f` or `--foreground`, which may be abbreviated.
fn has_foreground_option(command_line: &[u8]) -> bool {
    let mut follows_option = false;
    for argument in command_line.split(|byte| *byte == 0).skip(1) {
        if let Some(long_name) = argument.strip_prefix(b"--") {
            if long_name.starts_with(b"f") {
                return true;
            }
            follows_option = true;
        } else if let Some(letters) = argument.strip_prefix(b"-") {
            if letters.contains(&b'f') {
                return true;
            }
            follows_option = true;
        } else if follows_option {
            // This may be the option's value, as in `-s KILL`, so more options can follow.
            follows_option = false;
        } else {
            // The options of timeout(1) have ended.
            break;
        }
    }
    false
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

#[cfg(test)]
mod tests {
    use nix::sys::signal::{kill, raise};

    use super::*;

    #[test]
    fn only_a_group_leader_merges_sigterms() {
        for (is_leader, expected) in [(false, "2 signals"), (true, "1 signals")] {
            let mut command = Command::new(std::env::current_exe().unwrap());
            command.args(["--ignored", "--nocapture", "--exact", "signal_queue::tests::count_sigterms"]);
            CallerMask(Signal::SIGTERM.into()).restore_on_exec(&mut command);
            if is_leader {
                command.process_group(0);
            }

            let output = command.output().unwrap();

            assert!(String::from_utf8_lossy(&output.stdout).contains(expected), "{output:?}");
        }
    }

    #[test]
    #[ignore = "subprocess: needs SIGTERM blocked in all threads"]
    fn count_sigterms() {
        if !SigSet::thread_get_mask().unwrap().contains(Signal::SIGTERM) {
            return;
        }
        let queue = SignalQueue::open(&[]).unwrap();

        // The kernel does not merge a signal for the thread with one for the process.
        raise(Signal::SIGTERM).unwrap();
        kill(getpid(), Signal::SIGTERM).unwrap();

        println!("{} signals", std::iter::from_fn(|| queue.take()).count());
    }
}
