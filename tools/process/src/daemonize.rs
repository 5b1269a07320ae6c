//! Starts a daemon in the background by running this program again. The child reports when it is ready and
//! then detaches from the terminal.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, RawFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::UnixStream;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::PathBuf;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::{Errno, FdFlags, fcntl_setfd};
use rustix::process::{Pid, test_kill_process};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use uo2cb_sys::close_range;
use uo2cb_sys::error::{CommandError, name_task_limit};
use uo2cb_sys::hang_detection::{AdaptiveTimeout, WaitTarget};

use super::{Progress, json_line, parent_death, print_text};

/// How long to wait for a daemon to become ready. The individual startup steps have shorter timeouts.
pub const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// The same for a node, which may start 32 regions in turn.
pub const NODE_READY_TIMEOUT: Duration = Duration::from_secs(300);
/// The first arguments of a node's daemon.
const NODE_ARGUMENTS: [&str; 2] = ["mount", "--report"];

/// A daemon that has started, with the message that it reports.
pub struct Ready<T> {
    /// The started daemon.
    pub node: T,
    /// The message to print for the user who started the daemon.
    pub text: String,
    /// The file that replaces standard error. The default is /dev/null.
    pub log: Option<File>,
}

/// What a daemon that was started with `--report` prints.
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
pub enum Report {
    /// The daemon has started. `ready` is the message for the user.
    Ready {
        /// The ready message.
        ready: String,
        #[serde(default)]
        /// The process ID of the daemon.
        pid: u32,
    },
    /// The daemon could not start.
    Failed {
        /// The exit status.
        code: u8,
        /// The error message.
        error: String,
    },
    /// A write to the daemon's log has failed. Sent only by a [`log_error_reporter`], at any time.
    LogFailed {
        /// The error message.
        log_error: String,
    },
}

/// Runs this program again with the same arguments and `--report ROLE`, and waits for its report.
///
/// If `owner` is set, the daemon exits together with that process. `input` is the daemon's standard input. `activity` is
/// shown on the terminal if the start is slow.
pub fn start(
    timeout: Duration,
    role: &str,
    owner: Option<Pid>,
    input: Stdio,
    activity: &str,
) -> Result<(), CommandError> {
    let mut arguments = std::env::args_os().skip(1);
    let mut command = own_command(owner)?;
    command.args(arguments.next()).args(["--report", role]).args(arguments).stdin(input);
    announce(owner, activity, || {
        await_report(spawn(close_inherited(&mut command)).map_err(start_error)?, timeout)
    })
}

/// Starts a node's daemon in the background, and prints its message. See [`start`] and [`spawn_node`].
pub fn start_node(
    config: &impl Serialize,
    title: Vec<OsString>,
    owner: Option<Pid>,
    activity: &str,
) -> Result<(), CommandError> {
    let mut command = own_command(owner)?;
    announce(owner, activity, || launch_node(&mut command, config, title))
}

fn own_command(owner: Option<Pid>) -> Result<Command, CommandError> {
    let mut command = Command::new(runnable_exe(std::env::current_exe().map_err(start_error)?));
    if let Some(owner) = owner {
        parent_death::set_owner(&mut command, owner);
    }
    Ok(command)
}

/// Shows the progress of `launch`, and then the daemon's message.
fn announce(
    owner: Option<Pid>,
    activity: &str,
    launch: impl FnOnce() -> Result<(Child, String), CommandError>,
) -> Result<(), CommandError> {
    let progress = Progress::show(activity);
    let started = launch();
    drop(progress);
    let (_, ready) = started?;

    if let Some(owner) = owner.filter(|owner| test_kill_process(*owner) == Err(Errno::SRCH)) {
        return Err(CommandError::new(format!(
            "the daemon is stopping because its owner (pid {owner}) has exited"
        )));
    }
    print_text(&ready);
    Ok(())
}

fn start_error(error: io::Error) -> CommandError {
    CommandError::new(format!("cannot start the daemon: {error}"))
}

/// Returns a path with which this process can run its own executable. That is normally `program`. It is
/// /proc/self/exe if the executable has been replaced or removed since this process started.
pub fn runnable_exe(program: PathBuf) -> PathBuf {
    if program.exists() { program } else { "/proc/self/exe".into() }
}

/// Returns the path under which other programs can run this one. If the executable has been replaced, for
/// example by an upgrade, this is the path of the new file.
pub fn installed_exe(program: PathBuf) -> PathBuf {
    let old = program.as_os_str().as_bytes().strip_suffix(b" (deleted)").map(OsStr::from_bytes);
    match old {
        Some(old) if !program.exists() => old.into(),
        _ => program,
    }
}

/// The arguments of a node's daemon that reads its configuration from `descriptor`. The `title` is only for ps(1).
pub fn node_arguments(descriptor: RawFd, title: Vec<OsString>) -> Vec<OsString> {
    NODE_ARGUMENTS
        .map(OsString::from)
        .into_iter()
        .chain([descriptor.to_string().into()])
        .chain(title)
        .collect()
}

/// Spawns a node's daemon from a `command` that runs this program, and sends it the `config`. Its reports arrive on the
/// child's standard output.
pub fn spawn_node(command: &mut Command, config: &impl Serialize, title: Vec<OsString>) -> io::Result<Child> {
    let (mut sender, receiver) = UnixStream::pair()?;
    close_inherited(command).args(node_arguments(receiver.as_raw_fd(), title));
    let descriptor = receiver.as_raw_fd();
    // SAFETY: between fork and exec, the closure only makes one system call, on a descriptor that is open until then.
    unsafe {
        command.pre_exec(move || Ok(fcntl_setfd(BorrowedFd::borrow_raw(descriptor), FdFlags::empty())?))
    };

    let child = spawn(command)?;
    drop(receiver);
    // If the daemon has already exited, its status says why.
    let _ = sender.write_all(json_line(config).as_bytes());
    Ok(child)
}

/// Like [`spawn_node`], but waits until the daemon is ready. Also returns its message.
pub fn launch_node(
    command: &mut Command,
    config: &impl Serialize,
    title: Vec<OsString>,
) -> Result<(Child, String), CommandError> {
    await_report(
        spawn_node(command.stdin(Stdio::null()), config, title).map_err(start_error)?,
        NODE_READY_TIMEOUT,
    )
}

/// If this process has the [`node_arguments`], reads its configuration.
pub fn node_config<T: DeserializeOwned>() -> Option<Result<T, CommandError>> {
    let mut arguments = std::env::args_os().skip(1);
    if !arguments.by_ref().take(NODE_ARGUMENTS.len()).eq(NODE_ARGUMENTS) {
        return None;
    }
    let descriptor: u16 = arguments.next()?.to_str()?.parse().ok()?;

    let read = || {
        let descriptor = RawFd::from(descriptor);
        let mut line = String::new();
        if descriptor == 0 {
            io::stdin().read_line(&mut line)?;
        } else {
            fs::symlink_metadata(format!("/proc/self/fd/{descriptor}"))?;
            // SAFETY: the descriptor is open, and this process has just started, so nothing else owns it.
            BufReader::new(unsafe { File::from_raw_fd(descriptor) }).read_line(&mut line)?;
        }
        Ok(serde_json::from_str(&line)?)
    };
    Some(read().map_err(start_error))
}

fn spawn(command: &mut Command) -> io::Result<Child> {
    // The starting process may have blocked its signals, in order to forward them.
    // SAFETY: between fork and exec, the closure only makes one system call.
    unsafe { command.pre_exec(|| Ok(nix::sys::signal::SigSet::empty().thread_set_mask()?)) };
    command.stdout(Stdio::piped()).spawn().map_err(name_task_limit)
}

fn await_report(mut child: Child, timeout: Duration) -> Result<(Child, String), CommandError> {
    let pid = child.id();
    let Some(line) = child.stdout.take().and_then(|out| first_line(out, pid, timeout)) else {
        return Err(CommandError::new(format!(
            "the daemon (pid {pid}) is not ready after {} s; stop it with `kill -KILL {pid}`",
            timeout.as_secs()
        )));
    };
    match serde_json::from_slice(&line) {
        Ok(Report::Ready { ready, .. }) => return Ok((child, ready)),
        // Do not wait for the failed daemon to exit. One of its threads may be stuck in a file system that an
        // unresponsive daemon serves.
        Ok(Report::Failed { code, error: message }) => return Err(CommandError::with_status(code, message)),
        // The daemon exited without a report.
        Ok(Report::LogFailed { .. }) | Err(_) => {}
    }

    let status = child.wait().map_err(start_error)?;
    let how = match status.signal() {
        Some(signal) => format!("killed by signal {signal}"),
        None => status.to_string(),
    };
    Err(CommandError::new(format!("the daemon exited before it was ready ({how})")))
}

/// Reads up to the first newline or EOF. Returns `None` on a timeout. The time limit is extended while the
/// daemon is starved of CPU.
fn first_line(mut out: ChildStdout, pid: u32, limit: Duration) -> Option<Vec<u8>> {
    let mut line = Vec::new();
    let mut buffer = [0; 4096];
    let mut deadline = Instant::now() + limit;
    let mut extension = AdaptiveTimeout::new(WaitTarget::Process(pid), limit);

    while !line.contains(&b'\n') {
        let remaining = deadline.saturating_duration_since(Instant::now());
        let mut fds = [PollFd::new(&out, PollFlags::IN)];
        if poll(&mut fds, Timespec::try_from(remaining).ok().as_ref()) == Ok(0) {
            deadline = Instant::now() + extension.more()?;
            continue;
        }
        if fds[0].revents().is_empty() {
            continue;
        }

        match out.read(&mut buffer) {
            Ok(0) | Err(_) => break,
            Ok(count) => line.extend_from_slice(&buffer[..count]),
        }
    }
    Some(line)
}

/// The daemon's side of a start. Creates a new session, and starts the daemon with the first closure. If
/// that closure fails, reports the error and exits. On success, releases the inherited working directory and
/// output streams. Then reports that the daemon is ready, and calls `run`.
pub fn run_daemon<T>(
    start: impl FnOnce() -> Result<Ready<T>, CommandError>,
    run: impl FnOnce(Ready<T>) -> Result<(), CommandError>,
) -> Result<(), CommandError> {
    // Fails only if this process leads a process group already.
    let _ = rustix::process::setsid();

    // Duplicate standard output and open /dev/null before calling `start`, which may use up all descriptors.
    // Once the daemon has started, it must not fail for lack of these two.
    let streams = || {
        let report = io::stdout().as_fd().try_clone_to_owned()?;
        let null = File::options().write(true).open("/dev/null")?;
        Ok((report, null))
    };
    let ready = streams().map_err(start_error).and_then(|streams| Ok((start()?, streams)));
    let (mut ready, (report, null)) = match ready {
        Ok(ready) => ready,
        Err(error) => {
            // Report the error only through the pipe to the starting process, not on standard error. If that
            // process has stopped waiting, the terminal may be in use for something else.
            print_text(&json_line(&Report::Failed { code: error.code, error: error.message }));
            std::process::exit(error.code.into());
        }
    };

    // The daemon must not keep the file system of the caller's directory busy.
    let _ = std::env::set_current_dir("/");
    let redirected = rustix::stdio::dup2_stdout(&null)
        .and_then(|()| rustix::stdio::dup2_stderr(ready.log.take().as_ref().unwrap_or(&null)));
    redirected.map_err(|errno| CommandError::new(format!("cannot redirect standard output: {errno}")))?;

    // No startup step can fail after this point.
    let message = json_line(&Report::Ready { ready: ready.text.clone(), pid: std::process::id() });
    if File::from(report).write_all(message.as_bytes()).is_err() {
        // The process that requested the mount has exited, so the mount would never be used or removed.
        return Err(CommandError::new("the command that started this daemon has exited"));
    }

    drop(null);
    run(ready)
}

/// Returns a function that reports a failed log write to the starting process, which must keep reading the
/// reports. Call this from the first closure of [`run_daemon`].
pub fn log_error_reporter() -> Result<impl FnOnce(&str) + Send + 'static, CommandError> {
    let mut reports = File::from(io::stdout().as_fd().try_clone_to_owned().map_err(start_error)?);
    Ok(move |why: &str| {
        // This fails only if the starting process has exited.
        let _ = reports.write_all(json_line(&Report::LogFailed { log_error: why.into() }).as_bytes());
    })
}

/// Returns whether the starting process is still waiting for this daemon's report.
pub fn is_awaited() -> bool {
    !is_peer_closed(io::stdout())
}

/// Whether the other end of a pipe or socket is closed.
pub fn is_peer_closed(other: impl AsFd) -> bool {
    let mut other = [PollFd::new(&other, PollFlags::empty())];
    let polled = poll(&mut other, Some(&Timespec::default()));
    polled.is_ok() && other[0].revents().intersects(PollFlags::ERR | PollFlags::HUP)
}

/// Makes `command` inherit no descriptor above 2. A process that outlives its caller would otherwise keep the
/// caller's pipes open and its locks taken.
pub fn close_inherited(command: &mut Command) -> &mut Command {
    let set_close_on_exec = || {
        close_range::close_on_exec_from(3);
        Ok(())
    };
    // SAFETY: between fork and exec, the closure only makes system calls.
    unsafe { command.pre_exec(set_close_on_exec) }
}
