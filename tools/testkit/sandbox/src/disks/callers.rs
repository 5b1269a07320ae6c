//! Lets the FUSE server of a file disk change the result of a call, after the kernel has finished it.
//!
//! A FUSE request names its thread, which waits for the reply. The server attaches to that thread with ptrace(2), asks
//! for a stop, and replies. The thread then stops before it returns to its program. No other call is affected, and a
//! signal cannot interrupt this one, because a request that the server has read is always finished.

use std::collections::HashMap;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use libc::{c_long, pid_t};
use rustix::process::{Pid, WaitOptions, waitpid};
use uo2cb_sys::procfs::{self, SignalSets, SleepingCall};

/// How long to wait for a thread that has sent its request, but is not asleep yet.
const SLEEP_POLL_INTERVAL: Duration = Duration::from_micros(10);
const SIGNAL_POLL_INTERVAL: Duration = Duration::from_millis(50);
const START_TIME_FIELD: usize = 22;

/// A thread that waits for the reply to a request.
#[derive(Clone, Copy)]
pub(super) struct Caller(pub(super) u32);

impl Caller {
    /// Returns `None` if this process may not inspect the thread, or if the thread is a worker of io_uring.
    pub(super) fn call(self) -> Option<SleepingCall> {
        loop {
            let text = procfs::read_text(format!("/proc/{}/syscall", self.0)).ok()?;
            if !text.starts_with("running") {
                // A worker has the registers of its creator, but no stack.
                return SleepingCall::parse(&text).filter(|call| call.stack_pointer != 0);
            }
            thread::sleep(SLEEP_POLL_INTERVAL);
        }
    }

    /// Arranges that `correct` runs while the thread is stopped at the end of its call. Reply only after this returns.
    /// Returns false if the thread cannot be traced, for example because it already has a tracer.
    ///
    /// Each stop gets a thread of its own, because the rest of the call may need the server again.
    pub(super) fn stop_after_call(self, correct: impl FnOnce() + Send + 'static) -> bool {
        let (attached, has_attached) = mpsc::channel();
        let _ = thread::Builder::new().name("disk-caller".into()).spawn(move || {
            if self.ptrace(libc::PTRACE_SEIZE.into(), 0) && self.ptrace(libc::PTRACE_INTERRUPT.into(), 0) {
                let _ = attached.send(());
                self.correct_at_stop(correct);
            }
        });

        loop {
            match has_attached.recv_timeout(SIGNAL_POLL_INTERVAL) {
                // While a sibling is in execve(2), attaching blocks until the caller has died, which needs the reply.
                Err(RecvTimeoutError::Timeout) if !SignalSets::parse(&self.status()).is_dying() => {}
                other => return other.is_ok(),
            }
        }
    }

    fn correct_at_stop(self, correct: impl FnOnce()) {
        let options = WaitOptions::from_bits_retain(libc::__WALL as u32);
        let Some(thread) = Pid::from_raw(self.0 as pid_t) else { return };
        let Ok(Some((_, status))) = rustix::io::retry_on_intr(|| waitpid(Some(thread), options)) else {
            return;
        };
        let Some(signal) = status.stopping_signal() else { return };

        correct();
        let is_signal_delivery = status.as_raw() >> 16 == 0;
        self.ptrace(libc::PTRACE_DETACH.into(), if is_signal_delivery { signal as usize } else { 0 });
    }

    fn ptrace(self, request: c_long, data: usize) -> bool {
        // SAFETY: the requests in this file take no pointers.
        unsafe { libc::syscall(libc::SYS_ptrace, request, self.0, 0usize, data) == 0 }
    }

    fn status(self) -> String {
        procfs::read_text(format!("/proc/{}/status", self.0)).unwrap_or_default()
    }

    fn process(self) -> Option<u32> {
        procfs::field(&self.status(), "Tgid")?.parse().ok()
    }
}

/// A set of running processes, with their start times.
#[derive(Default)]
pub(super) struct Processes(HashMap<u32, i64>);

impl Processes {
    pub(super) fn insert(&mut self, caller: Caller) {
        if self.contains(caller) {
            return;
        }
        self.0.retain(|process, started| start_time(*process) == Some(*started));
        self.0.extend(caller.process().and_then(|process| Some((process, start_time(process)?))));
    }

    pub(super) fn contains(&self, caller: Caller) -> bool {
        let is_member =
            |process| self.0.get(&process).is_some_and(|started| start_time(process) == Some(*started));
        !self.0.is_empty() && caller.process().is_some_and(is_member)
    }
}

fn start_time(process: u32) -> Option<i64> {
    procfs::stat_field(process, START_TIME_FIELD)
}
