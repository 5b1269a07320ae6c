//! A node's daemon: a process that runs one node as its [`DaemonConfig`] describes.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::process::Pid;
use uo2cb::{Builder, LogFormat, LogTarget, Node, ShutdownHandle};
use uo2cb_fast_clock::{FastClock, Waiter};
use uo2cb_node::LogErrorHook;
use uo2cb_node::daemon_config::{ClockSource, DaemonConfig, Owner, Role};
use uo2cb_process::log_file::{STDERR, open_log};
use uo2cb_process::sd_notify::notify_ready;
use uo2cb_process::signals::{self, SignalRequest};
use uo2cb_process::{daemonize, parent_death};
use uo2cb_sys::error::CommandError;
use uo2cb_sys::escape::escape_path;
use uo2cb_sys::hang_detection::run_with_timeout;

use super::{cluster_setup, common_args};

/// How long a stopping node waits for a blocked log.
const LOG_STALL_TIMEOUT: Duration = Duration::from_secs(2);
/// Used instead of `LOG_STALL_TIMEOUT` if `--trace` is given. It is longer, because a person may be reading
/// the trace in a pager.
const TRACE_STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a stopping node waits for standard error to accept the warning about lost log lines.
const WARNING_TIMEOUT: Duration = Duration::from_secs(2);

/// How long detaching the mounts may take after a second signal.
const DETACH_TIMEOUT: Duration = Duration::from_secs(5);

/// Replaces the default consumer timeout. The daemon reads it itself, so it applies however the node is started.
const CONSUMER_TIMEOUT_VAR: &str = "UO2CB_CONSUMER_TIMEOUT";

pub(super) struct Daemon(pub(super) DaemonConfig);

/// The opened log of a node.
struct NodeLog {
    target: LogTarget,
    /// `None` if the node logs to a standard stream.
    path: Option<PathBuf>,
    /// The file that becomes the daemon's standard error.
    daemon_stderr: Option<File>,
}

impl Daemon {
    /// Call [`uo2cb_node::dedicate_process`] first, while this process has only one thread.
    pub(super) fn run_in_foreground(self) -> Result<(), CommandError> {
        let started = self.start(None)?;
        notify_ready();
        self.finish(started.node, None);
        Ok(())
    }

    /// Reports the start to the process that has sent the configuration, and then detaches from it.
    pub(super) fn run_in_background(mut self) -> Result<(), CommandError> {
        uo2cb_node::dedicate_process();
        let start = || {
            let on_log_error = match self.0.node.role {
                Role::LabNode => Some(LogErrorHook(Box::new(daemonize::log_error_reporter()?))),
                _ => None,
            };
            // Duplicate standard error now, because it is redirected once the daemon is ready.
            let stderr =
                if self.0.node.role == Role::Run { Some(open_log(Path::new(STDERR))?) } else { None };

            let daemonize::Ready { node, text, log } = self.start(on_log_error)?;
            self.0.cluster.iter_mut().for_each(cluster_setup::make_paths_absolute);
            Ok(daemonize::Ready { node: (self, node, stderr), text, log })
        };

        daemonize::run_daemon(start, |ready| {
            let (daemon, node, stderr) = ready.node;
            daemon.finish(node, stderr);
            Ok(())
        })
    }

    /// Runs the node until it is asked to stop, and then writes the remaining log lines. If lines were lost,
    /// prints a warning to `caller_stderr`, or to this process's standard error if `caller_stderr` is `None`.
    fn finish(&self, node: Node, caller_stderr: Option<File>) {
        node.serve_resets(|| {
            let Some(setup) = &self.0.cluster else { return Ok(()) };
            let shutdown = node.shutdown_handle();
            let applied =
                cluster_setup::apply(setup, &node, Waiter::new(node.clock()), || shutdown.is_requested());
            applied.map_err(|error| error.message)
        });

        let stall = match (self.0.node.trace, self.0.node.role == Role::Run) {
            // Like any command in a pipeline, `uo2cb run --trace` waits until its output has been read.
            (true, true) => Duration::MAX,
            (true, false) => TRACE_STALL_TIMEOUT,
            (false, _) => LOG_STALL_TIMEOUT,
        };
        let clock = node.clock().cloned();
        let (warning, has_unused_fault) = node.finish_and_drain_log(stall);
        self.remove_own_clock(clock.as_ref());

        let Some(warning) = warning else { return };
        // Write with a timeout, because standard error may be the same blocked stream as the log.
        run_with_timeout(WARNING_TIMEOUT, move || {
            let mut stderr = caller_stderr.or_else(|| open_log(Path::new(STDERR)).ok())?;
            stderr.write_all(format!("uo2cb: {warning}\n").as_bytes()).ok()
        });
        if has_unused_fault && self.0.node.role == Role::Run {
            std::process::exit(uo2cb_sandbox::UNUSED_FAULT_STATUS);
        }
    }

    /// Starts the node in this process, and returns when its trees and its cluster are ready.
    fn start(&self, on_log_error: Option<LogErrorHook>) -> Result<daemonize::Ready<Node>, CommandError> {
        if let Some(failpoint) = &self.0.panic_at {
            uo2cb_node::panic_at(failpoint);
        }
        let consumer_timeout = self.consumer_timeout()?;

        let socket = uo2cb_control::new_socket()
            .map_err(|error| CommandError::new(format!("cannot create the control socket: {error}")))?;
        let dir = uo2cb_control::path_handle::canonical(self.0.dir()).map_err(uo2cb_node::Error::from)?;
        let log = self.open_node_log(&socket)?;
        let clock = self.open_clock(&socket)?;

        let builder: Builder = self.0.builder(uo2cb_lan::sandbox_network::claim, on_log_error);
        let mut builder = builder.control(&socket).log(log.target, self.0.node.log_format);
        if let Some(clock) = &clock {
            builder = builder.clock(clock);
        }
        if let Some(timeout) = consumer_timeout {
            builder = builder.client_timeout(timeout);
        }

        signals::ignore_stop_signals();
        handle_signals(builder.shutdown_handle(), log.path.clone(), self.0.node.role == Role::Run)?;

        match self.start_node(builder, &socket, clock.as_ref()) {
            Ok(node) => {
                let text = ready_message(&dir, log.path.as_deref());
                Ok(daemonize::Ready { node, text, log: log.daemon_stderr })
            }
            Err(error) => {
                self.remove_default_log(log.path.as_deref());
                self.remove_own_clock(clock.as_ref());
                Err(error)
            }
        }
    }

    /// The timeout from the configuration, or else from the environment. An empty variable counts as unset.
    fn consumer_timeout(&self) -> Result<Option<Duration>, CommandError> {
        let variable = std::env::var_os(CONSUMER_TIMEOUT_VAR).unwrap_or_default();
        if self.0.node.consumer_timeout.is_some() || variable.is_empty() {
            return Ok(self.0.node.consumer_timeout);
        }

        let text = variable.to_string_lossy();
        let invalid = |why| CommandError::usage(format!("{CONSUMER_TIMEOUT_VAR}={text}: {why}"));
        parse_consumer_timeout(&text).map(Some).map_err(invalid)
    }

    fn open_node_log(&self, socket: &Path) -> Result<NodeLog, CommandError> {
        let stream = |target| NodeLog { target, path: None, daemon_stderr: None };
        let path = match &self.0.log {
            Some(path) if path == Path::new("-") => return Ok(stream(LogTarget::Stdout)),
            Some(path) => std::path::absolute(path).unwrap_or_else(|_| path.clone()),
            None if self.0.node.role == Role::Foreground => return Ok(stream(LogTarget::Stderr)),
            None => socket.with_extension("log"),
        };
        let file = open_log(&path)?;

        // Use the log file as the daemon's standard error, but only for a text log. Plain text would corrupt
        // a JSON log, which contains the same messages anyway.
        let is_text = self.0.node.log_format == LogFormat::Text;
        let daemon_stderr = if is_text { file.try_clone().ok() } else { None };
        Ok(NodeLog { target: LogTarget::File(file), path: Some(path), daemon_stderr })
    }

    /// Removes the log of a node that never ran, unless the user has named the file.
    fn remove_default_log(&self, path: Option<&Path>) {
        if let (Some(path), None) = (path, &self.0.log) {
            let _ = std::fs::remove_file(path);
        }
    }

    /// Opens the clock for `--fast-clock`. If the option names no file, the node gets its own clock file next to
    /// its control socket.
    fn open_clock(&self, socket: &Path) -> Result<Option<FastClock>, CommandError> {
        let (file, id) = match &self.0.fast_clock {
            None => return Ok(None),
            Some(ClockSource::Shared(file)) => (file.clone(), None),
            Some(ClockSource::Own { id }) => {
                let file = socket.with_extension("clock");
                // Remove a stale clock file, which a fenced node with the same PID may have left behind.
                let _ = std::fs::remove_file(&file);
                (file, *id)
            }
        };

        let clock = FastClock::open(&file).map_err(|error| CommandError::at(&file, error))?;
        if let Some(id) = id {
            clock.set_id(id);
        }
        Ok(Some(clock))
    }

    fn remove_own_clock(&self, clock: Option<&FastClock>) {
        if let (Some(ClockSource::Own { .. }), Some(file)) =
            (&self.0.fast_clock, clock.and_then(FastClock::path))
        {
            let _ = std::fs::remove_file(file);
        }
    }

    /// Starts the node and sets up its cluster. On failure, the node is dropped, which removes its mounts.
    fn start_node(
        &self,
        builder: Builder,
        socket: &Path,
        clock: Option<&FastClock>,
    ) -> Result<Node, CommandError> {
        self.stop_with_owner(builder.shutdown_handle())?;

        let shutdown = builder.shutdown_handle();
        let waiter = Waiter::new(clock);
        // A background daemon may belong to `uo2cb run` or a lab, so the advice is left to its parent.
        let explain = if self.0.node.role == Role::Foreground { suggest_run } else { CommandError::from };
        let node = builder.start().map_err(explain)?;

        let is_cancelled =
            || shutdown.is_requested() || self.0.node.role != Role::Foreground && !daemonize::is_awaited();
        // With `--kernel`, the node may already have restored the cluster of an earlier daemon.
        let is_restored = || self.0.kernel && node.state().cluster.is_some();
        match &self.0.cluster {
            Some(setup) if is_restored() => cluster_setup::add_missing_regions(setup, &node)?,
            Some(setup) => cluster_setup::apply(setup, &node, waiter, is_cancelled)?,
            // An unused waiter would keep a fast clock from skipping.
            None => drop(waiter),
        }

        // Test the control socket, because a daemon that has run out of descriptors or threads cannot serve
        // it.
        uo2cb_control::Client::connect(socket)?.status()?;
        Ok(node)
    }

    /// Makes the node stop when its owner exits.
    fn stop_with_owner(&self, shutdown: ShutdownHandle) -> Result<(), CommandError> {
        let pid = |number| Pid::from_raw(number).ok_or_else(|| CommandError::new("invalid owner"));
        match self.0.owner {
            Owner::Process(owner) => parent_death::watch(pid(owner)?, move |why| shutdown.stop_unasked(why)),
            Owner::Job(owner) => parent_death::watch_job(pid(owner)?, move |why| shutdown.stop_unasked(why)),
            Owner::Inherited => {
                // It is harmless if an inherited owner cannot be watched. A lab, for example, stops its nodes itself.
                if let Some(owner) = parent_death::owner() {
                    let _ = parent_death::watch(owner, move |why| shutdown.stop(why));
                }
                Ok(())
            }
        }
    }
}

pub(super) fn parse_consumer_timeout(text: &str) -> Result<Duration, String> {
    let time = common_args::time(text)?;
    if time.is_zero() { Err("must be greater than 0".into()) } else { Ok(time) }
}

/// Adds the alternative to an error that means that FUSE is not available.
pub(super) fn suggest_run(error: uo2cb::Error) -> CommandError {
    use uo2cb::Error::{FuseDenied, NoFuse, NoFusermount};

    let cannot_mount = matches!(error, NoFuse | FuseDenied(_) | NoFusermount);
    let mut error = CommandError::from(error);
    if cannot_mount {
        error.message += "; or use `uo2cb run`, which also works without FUSE";
        if rustix::process::geteuid().is_root() {
            error.message += " if you set UO2CB_FALLBACK=allow";
        }
    }
    error
}

/// The text that `uo2cb mount` prints when the tree on `dir` is ready.
fn ready_message(dir: &Path, log: Option<&Path>) -> String {
    let mut text = format!("mounted on {}, pid {}\n", escape_path(dir), std::process::id());
    if let Some(path) = log {
        text += &format!("logging to {}\n", escape_path(path));
    }
    // A shell whose working directory is the mount point still sees the directory beneath the mount.
    if std::env::current_dir().is_ok_and(|cwd| cwd == dir) {
        text += "your shell is still in the underlying directory; run `cd .` to enter the tree\n";
    }
    text
}

/// Handles the signals that reopen the log or stop the node.
///
/// The first stop signal starts a clean shutdown. A second one detaches the node's trees and exits
/// immediately. Without the detach, the stale mount points could be neither entered nor removed. The process
/// does not exit early if that would leave OCFS2 volumes mounted in the kernel without their node.
fn handle_signals(
    shutdown: ShutdownHandle,
    log: Option<PathBuf>,
    is_attached: bool,
) -> Result<(), CommandError> {
    // A service manager signals all processes together, but the command of `uo2cb run` needs its node while it cleans
    // up. The sandbox stops the node afterwards, with SIGPWR.
    let discarded: &[_] = if is_attached { &[libc::SIGINT, libc::SIGQUIT, libc::SIGTERM] } else { &[] };
    let mut signaled = false;
    signals::on_signal(discarded, move |request| {
        if request == SignalRequest::Reopen {
            if let Some(log) = &log {
                shutdown.reopen_log(log);
            }
            return;
        }

        if std::mem::replace(&mut signaled, true) && !shutdown.is_deferred() {
            shutdown.detach(DETACH_TIMEOUT);
            std::process::exit(1);
        }
        shutdown.stop("received a signal");
    })
}
