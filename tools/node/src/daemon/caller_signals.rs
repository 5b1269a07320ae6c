//! Interrupts blocked calls whose caller has received a signal. With the kernel's o2cb, a signal interrupts
//! such a call, but FUSE defers the signal until the reply arrives. A thread therefore polls the callers'
//! pending signals in /proc and cancels their calls.

use std::sync::OnceLock;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex, MutexGuard};
use uo2cb_core::RequestId;
use uo2cb_sys::procfs::{SignalSets, field, is_gone, read_text, try_proc_is_own};

use super::failpoint;

/// How often the callers are polled. Polling one caller takes about 10 microseconds.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The delay before a caller is rechecked if its process has a pending signal. Another thread of the process
/// may handle the signal in the meantime.
const RECHECK_DELAY: Duration = Duration::from_millis(20);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum InterruptOn {
    /// Any signal interrupts the call. The kernel's o2cb treats a write to the `dev` attribute this way.
    AnySignal,
    Death,
}

/// The callers that are blocked in a call.
///
/// Lock order: the monitor's lock first, then `list`. `list` is unlocked while /proc is read.
#[derive(Debug, Default)]
pub(crate) struct Callers {
    list: Mutex<List>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct List {
    callers: Vec<Caller>,
    stop: bool,
}

#[derive(Clone, Copy, Debug)]
struct Caller {
    request: RequestId,
    thread: u32,
    interrupt_on: InterruptOn,
}

impl Callers {
    pub(crate) fn add(&self, request: RequestId, thread: u32, interrupt_on: InterruptOn) {
        let mut list = self.list.lock();
        list.callers.push(Caller { request, thread, interrupt_on });
        if list.callers.len() == 1 {
            self.changed.notify_one();
        }
    }

    pub(crate) fn remove(&self, request: RequestId) {
        self.list.lock().callers.retain(|caller| caller.request != request);
    }

    pub(crate) fn stop(&self) {
        self.list.lock().stop = true;
        self.changed.notify_one();
    }

    /// Main function of the polling thread. Calls `cancel` for each request whose caller has a pending
    /// signal. `cancel` may be called repeatedly for one request, until that request is removed.
    pub(crate) fn watch(&self, cancel: impl Fn(RequestId)) {
        let mut polled = Vec::new();
        let mut list = self.list.lock();
        while !list.stop {
            if list.callers.is_empty() {
                self.changed.wait(&mut list);
                continue;
            }

            polled.clone_from(&list.callers);
            MutexGuard::unlocked(&mut list, || {
                failpoint::hit("signals");
                // Keep only the callers that must be rechecked.
                polled.retain(|caller| match caller.poll() {
                    CallerState::Waiting => false,
                    CallerState::MaybeInterrupted => true,
                    CallerState::Interrupted => {
                        cancel(caller.request);
                        false
                    }
                });
            });

            let next = Instant::now() + POLL_INTERVAL;
            if !polled.is_empty() && !list.stop {
                self.changed.wait_for(&mut list, RECHECK_DELAY);
                MutexGuard::unlocked(&mut list, || {
                    for caller in &polled {
                        if caller.poll() != CallerState::Waiting {
                            cancel(caller.request);
                        }
                    }
                });
            }
            while !list.stop && !self.changed.wait_until(&mut list, next).timed_out() {}
        }
    }
}

/// Whether a signal interrupts the call in which `thread` is blocked. May take [`RECHECK_DELAY`].
pub(crate) fn is_interrupted(thread: u32, interrupt_on: InterruptOn) -> bool {
    let caller = Caller { request: RequestId(0), thread, interrupt_on };
    match caller.poll() {
        CallerState::Waiting => false,
        CallerState::Interrupted => true,
        CallerState::MaybeInterrupted => {
            std::thread::sleep(RECHECK_DELAY);
            caller.poll() != CallerState::Waiting
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum CallerState {
    Waiting,
    /// The process has a pending signal, but another of its threads may be about to handle it.
    MaybeInterrupted,
    Interrupted,
}

impl Caller {
    fn poll(&self) -> CallerState {
        let Some(status) = self.status() else {
            // An unreadable status file does not prove that the thread has died. The thread may be hidden
            // from this process, or this process may have run out of file descriptors.
            return if is_gone(self.thread) { CallerState::Interrupted } else { CallerState::Waiting };
        };
        let Some(signals) = Signals::parse(&status) else { return CallerState::Interrupted };
        match self.interrupt_on {
            InterruptOn::Death if signals.is_dying => CallerState::Interrupted,
            InterruptOn::Death => CallerState::Waiting,
            InterruptOn::AnySignal if signals.of_thread != 0 => CallerState::Interrupted,
            InterruptOn::AnySignal if signals.of_process == 0 => CallerState::Waiting,
            InterruptOn::AnySignal if signals.single_threaded => CallerState::Interrupted,
            InterruptOn::AnySignal => CallerState::MaybeInterrupted,
        }
    }

    /// Reads all of `/proc/TID/status`. The signal masks can be far into the file, because the list of
    /// supplementary groups precedes them.
    fn status(&self) -> Option<String> {
        // If /proc belongs to another PID namespace, `self.thread` would name an unrelated thread there.
        static PROC_IS_OWN: OnceLock<bool> = OnceLock::new();
        if PROC_IS_OWN.get().is_none() {
            // A lack of descriptors may pass, so do not store it as the answer.
            let _ = PROC_IS_OWN.set(try_proc_is_own().ok()?);
        }
        if PROC_IS_OWN.get() != Some(&true) {
            return None;
        }
        read_text(format!("/proc/{}/status", self.thread)).ok().filter(|status| !status.is_empty())
    }
}

/// A thread's pending signals, except for those that are blocked or ignored.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Signals {
    of_thread: u64,
    of_process: u64,
    is_dying: bool,
    single_threaded: bool,
}

impl Signals {
    /// Parses `/proc/TID/status`. Returns `None` if the thread is dead.
    fn parse(status: &str) -> Option<Self> {
        if field(status, "State").is_some_and(|state| state.starts_with(['Z', 'X'])) {
            return None;
        }
        // An exiting thread closes its files before it becomes a zombie.
        if field(status, "FDSize") == Some("0") {
            return None;
        }
        let single_threaded = field(status, "Threads") == Some("1");
        let sets = SignalSets::parse(status);
        let effective = !(sets.blocked | sets.ignored);
        Some(Self {
            of_thread: sets.thread_pending & effective,
            of_process: sets.process_pending & effective,
            is_dying: sets.is_dying(),
            single_threaded,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::fs::File;

    use super::*;
    use crate::daemon::threads::thread_id;

    fn status(pending: u64, shared: u64, blocked: u64, ignored: u64, caught: u64) -> (u64, u64) {
        let signals = Signals::parse(&format!(
            "Name:\tsh\nState:\tD (disk sleep)\nThreads:\t2\nSigPnd:\t{pending:016x}\nShdPnd:\t{shared:016x}\n\
             SigBlk:\t{blocked:016x}\nSigIgn:\t{ignored:016x}\nSigCgt:\t{caught:016x}\n"
        ))
        .unwrap();
        assert!(!signals.single_threaded);
        (signals.of_thread, signals.of_process)
    }

    fn bit(signal: i32) -> u64 {
        1 << (signal - 1)
    }

    #[test]
    fn a_thread_without_a_descriptor_table_is_dead() {
        assert_eq!(Signals::parse("State:\tR (running)\nFDSize:\t0\n"), None);
    }

    #[test]
    fn blocked_and_ignored_signals_do_not_count() {
        let int = bit(libc::SIGINT);
        let child = bit(libc::SIGCHLD);
        assert_eq!(status(0, 0, 0, 0, 0), (0, 0));
        assert_eq!(status(int, 0, 0, 0, 0), (int, 0));
        assert_eq!(status(0, int, 0, 0, 0), (0, int));
        assert_eq!(status(int, int, int, 0, 0), (0, 0));
        assert_eq!(status(int, int, 0, int, 0), (0, 0));
        assert_eq!(status(child, child, 0, 0, 0), (0, 0));
        assert_eq!(status(child, 0, 0, 0, child), (child, 0));
        assert_eq!(Signals::parse("State:\tZ (zombie)\nSigPnd:\t0\n"), None);
    }

    fn this_thread() -> Caller {
        Caller { request: RequestId(1), thread: thread_id(), interrupt_on: InterruptOn::AnySignal }
    }

    #[test]
    fn only_dead_callers_are_interrupted_without_a_signal() {
        let here = this_thread();
        assert_eq!(here.poll(), CallerState::Waiting);
        assert!(!is_gone(here.thread));
        let gone = Caller { thread: u32::MAX, ..here };
        assert_eq!(gone.poll(), CallerState::Interrupted);
        let mut child = std::process::Command::new("true").spawn().unwrap();
        let caller = Caller { thread: child.id(), ..here };
        child.wait().unwrap();
        assert_eq!(caller.poll(), CallerState::Interrupted);
    }

    #[test]
    #[ignore = "host tier: needs root, to join groups"]
    fn signals_of_a_caller_in_many_groups() {
        assert!(rustix::process::geteuid().is_root(), "this test needs root");
        let groups = (1_000_000..1_001_000).map(|group: u32| group.to_string()).collect::<Vec<_>>().join(",");
        let mut child = std::process::Command::new("setpriv");
        let mut child = child.args(["--groups", &groups, "sleep", "60"]).spawn().unwrap();
        let caller = Caller { thread: child.id(), ..this_thread() };
        let long = || caller.status().is_some_and(|status| status.len() > 8000);
        uo2cb_test_support::poll::until("the child has joined the groups", long);
        // In the status file, the thread count follows the long list of groups. A correct count shows that
        // the file was read past that list.
        assert!(Signals::parse(&caller.status().unwrap()).unwrap().single_threaded);
        child.kill().unwrap();
        child.wait().unwrap();
    }

    #[test]
    #[ignore = "subprocess: run by caller_with_an_unreadable_status_is_not_dead"]
    fn poll_callers_without_free_descriptors() {
        let mut held = Vec::new();
        while let Ok(file) = File::open("/dev/null") {
            held.push(file);
        }
        assert!(this_thread().status().is_none());
        assert_eq!(this_thread().poll(), CallerState::Waiting);
        assert_eq!(Caller { thread: u32::MAX, ..this_thread() }.poll(), CallerState::Interrupted);
    }

    #[test]
    fn caller_with_an_unreadable_status_is_not_dead() {
        let name = "daemon::caller_signals::tests::poll_callers_without_free_descriptors";
        let program = std::env::current_exe().unwrap();
        let output = std::process::Command::new("sh")
            .args(["-c", "ulimit -n 64; exec \"$@\"", "sh"])
            .arg(program)
            .args(["--exact", name, "--ignored"])
            .output()
            .unwrap();
        let out = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success(), "{out}");
        assert!(out.contains("1 passed"), "{out}");
    }
}
