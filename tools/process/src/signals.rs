//! Resets inherited signal dispositions, and handles the signals that would terminate the process.

use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustix::fs::{Mode, OFlags};
use rustix::process::{DumpableBehavior, set_dumpable_behavior};
use signal_hook::iterator::Signals;
use uo2cb_sys::error::{CommandError, name_task_limit};

use super::spawn;

/// Resets SIGCHLD to its default, so that this process can wait for its children. The process may have
/// inherited `SIG_IGN`, which makes the kernel reap children automatically.
pub fn reset_sigchld() {
    // SAFETY: `SIG_DFL` installs no handler function.
    unsafe { libc::signal(libc::SIGCHLD, libc::SIG_DFL) };
}

/// Whether this process ignores a signal.
pub fn is_ignored(signal: libc::c_int) -> bool {
    // SAFETY: the call only queries the disposition, and an all-zero `sigaction` is valid.
    unsafe {
        let mut action: libc::sigaction = std::mem::zeroed();
        libc::sigaction(signal, std::ptr::null(), &mut action) == 0 && action.sa_sigaction == libc::SIG_IGN
    }
}

/// Builds a `sigset_t` from a list of signals.
pub fn set(signals: impl IntoIterator<Item = libc::c_int>) -> libc::sigset_t {
    // SAFETY: an all-zero `sigset_t` is valid, and the set is local to this function.
    unsafe {
        let mut set: libc::sigset_t = std::mem::zeroed();
        libc::sigemptyset(&mut set);
        for signal in signals {
            libc::sigaddset(&mut set, signal);
        }
        set
    }
}

/// Converts a signal's number, which may be that of a real-time signal.
pub fn from_number(number: i32) -> Option<rustix::process::Signal> {
    if !(libc::SIGRTMIN()..=libc::SIGRTMAX()).contains(&number) {
        return rustix::process::Signal::from_named_raw(number);
    }
    // SAFETY: the C library reserves only the real-time signals below `SIGRTMIN`.
    Some(unsafe { rustix::process::Signal::from_raw_unchecked(number) })
}

/// Signals within this window count as one, because a signal may be sent both to the process and to its
/// process group.
const COALESCE_WINDOW: Duration = Duration::from_millis(100);

/// The signals other than SIGINT that request termination. They come from the user, a system shutdown, or
/// inherited timers and resource limits.
const TERMINATION_SIGNALS: [libc::c_int; 7] = [
    libc::SIGTERM,
    libc::SIGQUIT,
    libc::SIGPWR,
    libc::SIGALRM,
    libc::SIGVTALRM,
    libc::SIGPROF,
    libc::SIGXCPU,
];

/// Signals that are caught and discarded, because they have no meaning here but would terminate the process
/// by default. A write that triggers SIGXFSZ still fails with EFBIG.
const IGNORED_SIGNALS: [libc::c_int; 5] =
    [libc::SIGUSR1, libc::SIGUSR2, libc::SIGIO, libc::SIGSTKFLT, libc::SIGXFSZ];

/// The action that a signal requests.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SignalRequest {
    /// Terminate the process.
    Terminate,
    /// Reopen the log files after rotation.
    Reopen,
}

/// Calls `handler` on each termination signal, even if the parent had blocked the signal. After this call, no
/// catchable signal terminates the process by its default action.
pub fn on_termination(mut handler: impl FnMut() + Send + 'static) -> Result<(), CommandError> {
    on_signal(&[], move |request| {
        if request == SignalRequest::Terminate {
            handler();
        }
    })
}

/// Like [`on_termination`], but also reports SIGHUP as a request to reopen the logs. The signals in `discarded` do not
/// request termination.
pub fn on_signal(
    discarded: &'static [libc::c_int],
    handler: impl FnMut(SignalRequest) + Send + 'static,
) -> Result<(), CommandError> {
    // Terminate on a hangup only if this process has a terminal and does not ignore SIGHUP. A process that
    // lacks a terminal or ignores SIGHUP, as under nohup(1), is meant to outlive its session.
    let mut on_terminal = !is_ignored(libc::SIGHUP) && has_terminal();

    let real_time = libc::SIGRTMIN()..=libc::SIGRTMAX();
    let all = || {
        TERMINATION_SIGNALS.into_iter().chain(IGNORED_SIGNALS).chain([libc::SIGHUP]).chain(real_time.clone())
    };
    let mut signals = Signals::new(all())
        .map_err(|error| CommandError::new(format!("cannot install a signal handler: {error}")))?;

    let dispatch = Arc::new(Mutex::new(coalesce_terminations(handler)));
    let interrupted = Arc::clone(&dispatch);
    let on_interrupt = move || {
        if !discarded.contains(&libc::SIGINT) {
            interrupted.lock()(SignalRequest::Terminate);
        }
    };
    ctrlc::set_handler(on_interrupt)
        .map_err(|error| match error {
            ctrlc::Error::System(error) => name_task_limit(error).to_string(),
            other => other.to_string(),
        })
        .map_err(|error| CommandError::new(format!("cannot install a signal handler: {error}")))?;

    spawn("termination", move || {
        for signal in signals.forever() {
            let mut terminates = TERMINATION_SIGNALS.contains(&signal);
            if signal == libc::SIGHUP {
                dispatch.lock()(SignalRequest::Reopen);
                // Both the shell and the kernel may send SIGHUP for one hangup, so act on it only once.
                terminates = on_terminal && is_terminal_gone();
                on_terminal &= !terminates;
            }
            if terminates && !discarded.contains(&signal) {
                dispatch.lock()(SignalRequest::Terminate);
            }
        }
    })?;

    ignore_reserved();
    // SAFETY: the signal set is a temporary that outlives the call.
    unsafe {
        libc::pthread_sigmask(libc::SIG_UNBLOCK, &set(all().chain([libc::SIGINT])), std::ptr::null_mut())
    };
    Ok(())
}

/// Wraps `handler` so that it skips a termination request within [`COALESCE_WINDOW`] of the previous one.
fn coalesce_terminations(mut handler: impl FnMut(SignalRequest)) -> impl FnMut(SignalRequest) {
    let mut last_termination: Option<Instant> = None;
    move |request| {
        if request == SignalRequest::Terminate {
            let previous = last_termination.replace(Instant::now());
            if previous.is_some_and(|previous| previous.elapsed() <= COALESCE_WINDOW) {
                return;
            }
        }
        handler(request);
    }
}

/// Ignores each real-time signal that the C library reserves, unless the library has installed a handler for
/// it. The library does not let programs handle these signals, and by default they would terminate this
/// process.
fn ignore_reserved() {
    for signal in 32..libc::SIGRTMIN() {
        // The kernel's `struct sigaction`, which begins with the handler.
        let mut now = [0_usize; 4];
        let ignore = [libc::SIG_IGN, 0, 0, 0];
        let none = std::ptr::null_mut::<usize>();
        // SAFETY: both arrays are as large as the kernel's structure, and `SIG_IGN` installs no handler
        // function.
        unsafe {
            libc::syscall(libc::SYS_rt_sigaction, signal, none, now.as_mut_ptr(), 8_usize);
            if now[0] == libc::SIG_DFL {
                libc::syscall(libc::SYS_rt_sigaction, signal, ignore.as_ptr(), none, 8_usize);
            }
        }
    }
}

/// Opens the controlling terminal, if this process has one.
pub fn controlling_terminal() -> Option<OwnedFd> {
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
    if let Ok(terminal) = rustix::fs::open("/dev/tty", flags, Mode::empty()) {
        return Some(terminal);
    }

    // A chroot may lack /dev/tty.
    let streams = [rustix::stdio::stdin(), rustix::stdio::stdout(), rustix::stdio::stderr()];
    streams.into_iter().find(|stream| nix::unistd::tcgetpgrp(stream).is_ok())?.try_clone_to_owned().ok()
}

fn has_terminal() -> bool {
    controlling_terminal().is_some()
}

/// How long to wait after a SIGHUP for the terminal to disappear. The terminal may remain open briefly after
/// a hangup.
const HANGUP_GRACE_PERIOD: Duration = Duration::from_millis(200);

/// Returns whether a SIGHUP was caused by a terminal hangup, as opposed to log rotation.
fn is_terminal_gone() -> bool {
    let begin = Instant::now();
    while has_terminal() {
        if begin.elapsed() > HANGUP_GRACE_PERIOD {
            return false;
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    true
}

/// Ignores the job control stop signals (Ctrl-Z and background terminal I/O), because other nodes would
/// declare this node dead if its process were stopped.
pub fn ignore_stop_signals() {
    for signal in [libc::SIGTSTP, libc::SIGTTIN, libc::SIGTTOU] {
        // SAFETY: `SIG_IGN` installs no handler function.
        unsafe { libc::signal(signal, libc::SIG_IGN) };
    }
}

/// Kills this process with the signal that killed the command. Callers depend on this: a shell, for example,
/// aborts a loop if its child died of SIGINT.
pub fn reraise_signal(signal: libc::c_int) -> ! {
    // Suppress the core dump of this process. Only the command's core dump is useful.
    let _ = set_dumpable_behavior(DumpableBehavior::NotDumpable);
    // SAFETY: the signal set is a temporary, and the default action is restored, so no handler can run.
    unsafe {
        libc::signal(signal, libc::SIG_DFL);
        libc::sigprocmask(libc::SIG_UNBLOCK, &set([signal]), std::ptr::null_mut());
        libc::kill(libc::getpid(), signal);
    }
    std::process::exit(128 + signal)
}
