//! Runs one program in the sandbox, with a time limit and a bounded record of its output.

use std::io::{self, Read};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustix::process::{Pid, Signal, getpid, kill_process_group};
use serde::{Deserialize, Serialize};
use uo2cb_sys::error::CommandError;
use uo2cb_sys::process_handle::ProcessHandle;
use uo2cb_sys::{exec_error, process_tree, procfs, which};

/// How much is kept of the start of a stream, and of its end.
const KEPT_BYTES: usize = 64 << 10;
/// How long the children of a program may sleep after its exit before they count as left running.
const EXIT_GRACE_PERIOD: Duration = Duration::from_secs(1);
/// The same for children that are runnable, and may only be starved of CPU.
const BUSY_GRACE_PERIOD: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub(super) enum Exit {
    Status(i32),
    Signal(i32),
    Timeout,
}

impl Exit {
    pub(super) fn describe(self) -> String {
        match self {
            Self::Status(status) => format!("exited with {status}"),
            Self::Signal(signal) => format!("was killed by signal {signal}"),
            Self::Timeout => "hung".into(),
        }
    }

    /// The status as a shell or timeout(1) would report it.
    pub(super) fn shell_status(self) -> i32 {
        match self {
            Self::Status(status) => status,
            Self::Signal(signal) => 128 + signal,
            Self::Timeout => 124,
        }
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct Execution {
    pub(super) exit: Exit,
    pub(super) stdout: String,
    pub(super) stderr: String,
    /// Whether the middle of `stdout` is missing.
    pub(super) is_truncated: bool,
}

impl Execution {
    /// The exit and the last line of output, as in `exited with 1: no such cluster`.
    pub(super) fn summary(&self) -> String {
        match self.stderr.trim().lines().last().or(self.stdout.trim().lines().last()) {
            Some(line) => format!("{}: {}", self.exit.describe(), shorten(line)),
            None => self.exit.describe(),
        }
    }
}

/// Cuts a text to a length that suits a message.
pub(super) fn shorten(text: &str) -> String {
    const MAX_CHARS: usize = 200;
    uo2cb_sys::escape::shorten(text, MAX_CHARS)
}

/// This process must be a subreaper, so that it also sees the daemons that the program starts.
pub(super) fn execute(command: &mut Command, timeout: Duration) -> Result<Execution, CommandError> {
    let program = PathBuf::from(command.get_program());
    exec_error::check(program.as_os_str(), &which::path()).map_err(|error| CommandError::new(error.why))?;
    let failed = |error: io::Error| CommandError::at(&program, error);

    let earlier = running_descendants();
    let mut child =
        command.stdout(Stdio::piped()).stderr(Stdio::piped()).process_group(0).spawn().map_err(failed)?;
    let pid = Pid::from_child(&child);
    let process = ProcessHandle::of_child(&child).map_err(failed)?;
    let stdout = Capture::start(child.stdout.take()).map_err(failed)?;
    let stderr = Capture::start(child.stderr.take()).map_err(failed)?;

    let exit = if process.has_exited(timeout) {
        let status = child.wait().map_err(failed)?;
        status.signal().map_or(Exit::Status(status.code().unwrap_or_default()), Exit::Signal)
    } else {
        let _ = kill_process_group(pid, Signal::KILL);
        Exit::Timeout
    };

    wait_for_children(&earlier, &stdout, &stderr);

    let is_truncated = stdout.output.lock().is_truncated;
    Ok(Execution { exit, stdout: stdout.text(), stderr: stderr.text(), is_truncated })
}

/// A child such as the tee(1) of a process substitution can outlive the program for a moment. The `earlier` processes
/// are not awaited.
fn wait_for_children(earlier: &[(Pid, char)], stdout: &Capture, stderr: &Capture) {
    let exited = Instant::now();
    loop {
        let mut children = running_descendants();
        children.retain(|(pid, _)| earlier.iter().all(|(old, _)| old != pid));

        let is_busy = children.is_empty() || children.iter().any(|(_, state)| matches!(state, 'R' | 'D'));
        let is_done = children.is_empty() && stdout.reader.is_finished() && stderr.reader.is_finished();
        let grace_period = if is_busy { BUSY_GRACE_PERIOD } else { EXIT_GRACE_PERIOD };
        if is_done || exited.elapsed() > grace_period {
            break;
        }
        thread::sleep(POLL_INTERVAL);
    }
}

/// The descendants of this process that have not exited, with their state letters.
pub(super) fn running_descendants() -> Vec<(Pid, char)> {
    // Usually there are none, and a scan of /proc is not needed.
    if procfs::children(getpid()).is_some_and(|children| children.is_empty()) {
        return Vec::new();
    }

    let mut running = Vec::new();
    for pid in process_tree::descendants(vec![getpid()]) {
        match procfs::state_and_parent(Path::new("/proc").join(pid.to_string())) {
            None | Some(('Z' | 'X', _)) => {}
            Some((state, _)) => running.push((pid, state)),
        }
    }
    running
}

#[derive(Default)]
struct BoundedOutput {
    bytes: Vec<u8>,
    is_truncated: bool,
}

impl BoundedOutput {
    fn fill(output: &Mutex<Self>, mut source: impl Read) {
        let mut buffer = vec![0; KEPT_BYTES];
        loop {
            let count = match source.read(&mut buffer) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Ok(0) | Err(_) => return,
                Ok(count) => count,
            };

            let mut output = output.lock();
            output.bytes.extend_from_slice(&buffer[..count]);
            let length = output.bytes.len();
            if length > 2 * KEPT_BYTES {
                output.bytes.copy_within(length - KEPT_BYTES.., KEPT_BYTES);
                output.bytes.truncate(2 * KEPT_BYTES);
                output.is_truncated = true;
            }
        }
    }

    fn text(&self) -> String {
        if !self.is_truncated {
            return String::from_utf8_lossy(&self.bytes).into_owned();
        }
        let (start, end) = self.bytes.split_at(KEPT_BYTES);
        format!("{}\n[...]\n{}", String::from_utf8_lossy(start), String::from_utf8_lossy(end))
    }
}

/// Returns the start and the end of a file.
pub(super) fn read_bounded(file: impl Read) -> String {
    let output = Mutex::default();
    BoundedOutput::fill(&output, file);
    output.into_inner().text()
}

/// Reads a pipe until it closes, and keeps its start and its end.
pub(super) struct Capture {
    output: Arc<Mutex<BoundedOutput>>,
    pub(super) reader: JoinHandle<()>,
}

impl Capture {
    pub(super) fn start(pipe: Option<impl Read + Send + 'static>) -> io::Result<Self> {
        let pipe = pipe.ok_or(io::ErrorKind::BrokenPipe)?;
        let output = Arc::<Mutex<BoundedOutput>>::default();
        let shared = Arc::clone(&output);
        let reader = thread::Builder::new().spawn(move || BoundedOutput::fill(&shared, pipe))?;
        Ok(Self { output, reader })
    }

    pub(super) fn text(&self) -> String {
        self.output.lock().text()
    }
}
