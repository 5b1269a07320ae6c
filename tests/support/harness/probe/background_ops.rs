//! Probe operations that run another operation in a child process, and that wait for its effects.

use std::io::{Read as _, Write as _};
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use uo2cb_core::heartbeat::disk::PERIOD;

use super::args::Args;
use super::path_ops::no_data;
use super::{Failure, OpResult, Probe};

/// How long to wait for an operation to finish or take effect. Any region starts within this time.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How much earlier than its nominal time a heartbeat may occur.
const EARLY_TOLERANCE: Duration = Duration::from_millis(100);

pub(super) struct Child {
    pid: Pid,
    /// Receives the operation's result when the process exits.
    receiver: Receiver<String>,
    result: Option<String>,
}

impl Probe {
    /// Passes unknown verbs on to `open_verb`.
    pub(super) fn background_verb(&mut self, verb: &str, args: &mut Args<'_>) -> OpResult {
        match verb {
            "end" => self.join(args),
            "waits" => self.wait_until_blocked(args),
            "signal" => self.signal(args),
            "sleep" => sleep(args),
            _ => self.open_verb(verb, args),
        }
    }

    /// `bg NAME OPERATION`: runs the operation in a child process, which later lines refer to as NAME. The
    /// child has its own descriptors.
    pub(super) fn start(&mut self, line: &str) -> OpResult {
        let (name, operation) = line.split_once(' ').ok_or(Failure::Invalid)?;
        let mut command = Command::new("/proc/self/exe");
        command.arg("--one").args(self.paths.to_args()).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = command.spawn()?;
        let pid = Pid::from_child(&process);

        let (Some(mut input), Some(mut output)) = (process.stdin.take(), process.stdout.take()) else {
            return Err(Failure::Invalid);
        };
        writeln!(input, "{operation}")?;
        drop(input);

        let (sender, receiver) = channel();
        std::thread::spawn(move || {
            let mut text = String::new();
            let read = output.read_to_string(&mut text);
            let status = process.wait();
            let text = match (read, status) {
                (Ok(_), Ok(status)) if status.success() => text.trim_end().to_owned(),
                (_, Ok(status)) => status.signal().map_or_else(|| status.to_string(), killed),
                (_, Err(error)) => error.to_string(),
            };
            // Fails if the list has finished and the receiver is gone.
            let _ = sender.send(text);
        });

        self.background.insert(name.to_owned(), Child { pid, receiver, result: None });
        Ok(String::new())
    }

    /// `end NAME [SECONDS]`: waits for a background operation and returns its result. Returns `killed SIGNAL`
    /// if a signal killed the process, and `blocked` if the wait times out.
    fn join(&mut self, args: &mut Args<'_>) -> OpResult {
        let name = args.token()?;
        let timeout = match args.optional() {
            Some(word) => Duration::from_secs(word.parse().map_err(|_| Failure::Invalid)?),
            None => WAIT_TIMEOUT,
        };
        let child = self.background.get_mut(name).ok_or(Failure::Invalid)?;
        if child.result.is_none() {
            child.result = child.receiver.recv_timeout(timeout).ok();
        }
        Err(Failure::Text(child.result.clone().unwrap_or_else(|| "blocked".to_owned())))
    }

    /// `waits NAME`: waits until the process is blocked in write(2), unlinkat(2) or mkdirat(2). By then its
    /// operation has reached the tree.
    fn wait_until_blocked(&mut self, args: &mut Args<'_>) -> OpResult {
        let child = self.background.get(args.token()?).ok_or(Failure::Invalid)?;
        let path = format!("/proc/{}/syscall", child.pid.as_raw_nonzero());
        let until = Instant::now() + WAIT_TIMEOUT;
        while Instant::now() < until {
            let text = std::fs::read_to_string(&path)?;
            let call = text.split(' ').next().and_then(|word| word.parse().ok());
            if matches!(call, Some(libc::SYS_write | libc::SYS_unlinkat | libc::SYS_mkdirat)) {
                return Ok(String::new());
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Err(Failure::Text(format!("never: {}", std::fs::read_to_string(&path)?)))
    }

    fn signal(&mut self, args: &mut Args<'_>) -> OpResult {
        let child = self.background.get(args.token()?).ok_or(Failure::Invalid)?;
        let signal = args.token()?;
        let signal = SIGNALS.iter().find(|(name, _)| *name == signal).ok_or(Failure::Invalid)?.1;
        no_data(kill_process(child.pid, signal))
    }

    /// `until OPERATION = RESULT`: repeats the operation until it returns that result.
    pub(super) fn until(&mut self, line: &str) -> OpResult {
        let (operation, wanted) = line.split_once(" = ").ok_or(Failure::Invalid)?;
        let until = Instant::now() + WAIT_TIMEOUT;
        loop {
            let result = self.run_line(operation);
            if result == wanted {
                return Ok(String::new());
            }
            if Instant::now() > until {
                return Err(Failure::Text(format!("late: {result}")));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// `periods OPERATION`: returns the operation's result and its duration in heartbeat periods. The
    /// duration is rounded down to hide delays on a busy host. Before rounding, 0.1 s is added, because a
    /// heartbeat may be slightly early.
    pub(super) fn periods(&mut self, operation: &str) -> OpResult {
        let began = Instant::now();
        let result = self.run_line(operation);
        let periods = (began.elapsed() + EARLY_TOLERANCE).as_millis() / PERIOD.as_millis();
        Err(Failure::Text(format!("{result} {periods} periods")))
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        // Kill the process only if it is still running. Otherwise its PID may have been reused.
        if self.result.is_none() && self.receiver.try_recv().is_err() {
            let _ = kill_process(self.pid, Signal::KILL);
        }
    }
}

const SIGNALS: &[(&str, Signal)] = &[
    ("INT", Signal::INT),
    ("TERM", Signal::TERM),
    ("KILL", Signal::KILL),
    ("STOP", Signal::STOP),
    ("CONT", Signal::CONT),
    ("USR1", Signal::USR1),
    ("WINCH", Signal::WINCH),
];

fn killed(number: i32) -> String {
    let name = SIGNALS.iter().find(|(_, signal)| signal.as_raw() == number);
    name.map_or_else(|| format!("killed {number}"), |(name, _)| format!("killed {name}"))
}

/// `sleep SECONDS`: sleeps for a possibly fractional time. Use it to check that something does not happen, or
/// to delay a step. To wait for a state, use `until`.
fn sleep(args: &mut Args<'_>) -> OpResult {
    let seconds: f64 = args.number()?;
    std::thread::sleep(Duration::try_from_secs_f64(seconds).map_err(|_| Failure::Invalid)?);
    Ok(String::new())
}

/// Restores the default action of the termination signals. Some of these signals may be ignored at startup,
/// for example if a shell runs the tests in the background.
pub(super) fn reset_signals() -> std::io::Result<()> {
    for signal in [libc::SIGHUP, libc::SIGINT, libc::SIGQUIT, libc::SIGTERM] {
        // SAFETY: the call takes no pointers, and `SIG_DFL` is always a valid handler.
        if unsafe { libc::signal(signal, libc::SIG_DFL) } == libc::SIG_ERR {
            return Err(std::io::Error::last_os_error());
        }
    }
    Ok(())
}

/// Makes SIGUSR1 interrupt a blocking system call without terminating the process.
pub(super) fn catch_signal() -> std::io::Result<()> {
    extern "C" fn nothing(_: libc::c_int) {}
    let handler: extern "C" fn(libc::c_int) = nothing;
    // SAFETY: an all-zero `sigaction` is valid. It has an empty mask and no flags, in particular no
    // `SA_RESTART`.
    let mut action: libc::sigaction = unsafe { std::mem::zeroed() };
    action.sa_sigaction = handler as libc::sighandler_t;
    // SAFETY: `action` is initialized and outlives the call. The handler is empty and therefore
    // async-signal-safe.
    match unsafe { libc::sigaction(libc::SIGUSR1, &action, std::ptr::null_mut()) } {
        0 => Ok(()),
        _ => Err(std::io::Error::last_os_error()),
    }
}
