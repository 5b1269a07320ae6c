//! Runs the program of `--fence-peer` on a thread of its own.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{env, thread};

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, bounded};
use parking_lot::Mutex;
use rustix::pipe::{PipeFlags, pipe_with};
use rustix::process::{Pid, Signal, kill_process_group, set_parent_process_death_signal};
use uo2cb_core::escape_bytes;
use uo2cb_process::daemonize::close_inherited;
use uo2cb_sys::error::CommandError;
use uo2cb_sys::escape::{escape_path, strip_errno};
use uo2cb_sys::exec_error;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The time between SIGTERM and SIGKILL.
const KILL_GRACE_PERIOD: Duration = Duration::from_secs(2);
/// How long to wait for the end of the output. A background process may keep the pipe open.
const OUTPUT_TIMEOUT: Duration = Duration::from_millis(500);
const MAX_LINE_BYTES: u64 = 1000;

/// An executable file.
pub(crate) struct Program(PathBuf);

/// Dropping a run ends its program.
pub(super) struct Run {
    pub(super) result: Receiver<Result<(), String>>,
    _cancel: Sender<()>,
}

impl Program {
    /// Searches `PATH` for a name without a slash.
    pub(crate) fn find(name: &Path) -> Result<Self, CommandError> {
        if name.as_os_str().as_encoded_bytes().contains(&b'/') && name.is_dir() {
            return Err(CommandError::new(format!("--fence-peer: {}: is a directory", escape_path(name))));
        }
        exec_error::check(name.as_os_str(), &env::var_os("PATH").unwrap_or_default())
            .map_err(|error| CommandError::new(format!("--fence-peer: {}", error.why)))?;
        Ok(Self(name.to_owned()))
    }

    /// `failed_after` is a Unix time. `log` gets each line of the output.
    pub(super) fn start(
        &self,
        node: &str,
        failed_after: Duration,
        timeout: Duration,
        log: impl Fn(&str) + Send + 'static,
    ) -> Run {
        let mut command = Command::new(&self.0);
        command.arg(node).env("UO2CB_FAILED_AFTER", failed_after.as_secs().to_string());

        let (cancel, canceled) = bounded(0);
        let (report, result) = bounded(1);
        let thread_report = report.clone();
        let name = escape_path(&self.0).to_string();
        let main = move || {
            let result = run(command, timeout, &canceled, log);
            let result =
                result.unwrap_or_else(|error| Err(format!("cannot be run: {}", strip_errno(&error))));
            let _ = thread_report.send(result.map_err(|why| format!("{name} {why}")));
        };
        if let Err(error) = uo2cb_process::spawn("fence-peer", main) {
            let _ = report.send(Err(error.message));
        }
        Run { result, _cancel: cancel }
    }
}

fn run(
    mut command: Command,
    timeout: Duration,
    canceled: &Receiver<()>,
    log: impl Fn(&str) + Send + 'static,
) -> io::Result<Result<(), String>> {
    let (output, input) = pipe_with(PipeFlags::CLOEXEC)?;
    let last_line = Arc::new(Mutex::new(String::new()));
    let (end_of_output, has_output_ended) = bounded::<()>(0);
    let thread_line = Arc::clone(&last_line);
    thread::Builder::new().name("fence-output".into()).spawn(move || {
        read_lines(output.into(), |line| {
            log(line);
            *thread_line.lock() = format!(": {line}");
        });
        drop(end_of_output);
    })?;

    close_inherited(&mut command).process_group(0);
    command.stdin(Stdio::null()).stdout(input.try_clone()?).stderr(input);
    // SAFETY: between fork and exec, the closure only makes a system call.
    unsafe { command.pre_exec(|| Ok(set_parent_process_death_signal(Some(Signal::TERM))?)) };
    let mut child = command.spawn()?;
    drop(command);

    let deadline = Instant::now() + timeout;
    let failure = loop {
        match child.try_wait()? {
            Some(status) if status.success() => return Ok(Ok(())),
            Some(status) => break format!("has failed ({status})"),
            None => {}
        }

        let is_canceled = canceled.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Disconnected);
        if is_canceled || Instant::now() >= deadline {
            terminate(child);
            break format!("has timed out after {} s", timeout.as_secs());
        }
    };

    let _ = has_output_ended.recv_timeout(OUTPUT_TIMEOUT);
    let last_line = last_line.lock();
    Ok(Err(format!("{failure}{last_line}")))
}

fn read_lines(output: File, handle: impl Fn(&str)) {
    let mut output = BufReader::new(output);
    let mut line = Vec::new();
    while output.by_ref().take(MAX_LINE_BYTES).read_until(b'\n', &mut line).is_ok_and(|count| count > 0) {
        if !line.trim_ascii().is_empty() {
            handle(&escape_bytes(line.trim_ascii()).to_string());
        }
        line.clear();
    }
}

/// Ends the program and its children. Does not wait for a process in uninterruptible sleep.
fn terminate(mut child: Child) {
    let group = Pid::from_child(&child);
    let _ = kill_process_group(group, Signal::TERM);
    thread::sleep(KILL_GRACE_PERIOD);
    let _ = kill_process_group(group, Signal::KILL);
    let _ = uo2cb_process::spawn("fence-reaper", move || drop(child.wait()));
}
