//! The tracer's process. Like a sandbox's init, it starts the daemon and the command, and shuts them down.

use std::ffi::OsString;
use std::fs::{self, DirBuilder};
use std::os::unix::fs::{DirBuilderExt, symlink};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use std::{env, io, thread};

use rustix::process::{
    Pid, Signal, WaitId, WaitIdOptions, WaitOptions, WaitStatus, getpid, kill_process, set_child_subreaper,
    set_parent_process_death_signal, wait, waitid,
};
use uo2cb_node::daemon_config::DaemonConfig;
use uo2cb_process::log_file::open_log;
use uo2cb_process::{daemonize, spawn};
use uo2cb_sys::dir_tree::TempDir;
use uo2cb_sys::error::CommandError;
use uo2cb_sys::process_handle::ProcessHandle;
use uo2cb_sys::{exec_error, which};
use uo2cb_tracer::{Config, Tracer, Trees};

use super::file_view::{FileView, check_redirection};
use super::private_dir::{PrivateDir, SEMAPHORE_DIR};
use super::selection::Fallback;
use super::{LabNode, SHADOW_DIR};
use crate::config::{Net, Sandbox, TreeSource};
use crate::disks;
use crate::paths::{CONFIG, RUNTIME_DIR, RUNTIME_DIR_ENV, files_dir, in_root};
use crate::processes::parent::Parent;
use crate::processes::parent_link::{ExitReason, Message, ParentLink};
use crate::processes::user_command::{command_line, not_started};
use crate::processes::{daemon, syslog};
use crate::reset::InitialState;
use crate::support::background::detach_from_caller;
use crate::support::errors::sandbox_error;

/// How long the command's killed descendants may take to exit.
const REAP_TIMEOUT: Duration = Duration::from_secs(2);

impl Sandbox {
    /// Like [`run`](Self::run), but uses the ptrace fallback. `lab_node` must be set unless the sandbox starts its
    /// own daemon.
    pub fn run_traced(
        self,
        fallback: Fallback,
        lab_node: Option<LabNode>,
        command: &[OsString],
    ) -> Result<(), CommandError> {
        let failed = |error: io::Error| CommandError::new(format!("run: {error}"));
        disks::names::check(&self.devices)?;

        let daemon = lab_node.as_ref().map(|node| node.daemon.try_clone()).transpose().map_err(failed)?;
        // If the tracer is killed, this process must reap its children.
        set_child_subreaper(Some(getpid())).map_err(|errno| failed(errno.into()))?;

        let end =
            Parent::new(daemon)?.supervise(|link| supervise(self, fallback, lab_node, link, command))?;
        if end.was_killed {
            reap_children();
            PrivateDir::remove_abandoned();
        }
        end.reason.reproduce()
    }
}

/// The node of a traced command.
struct Node {
    trees: Trees,
    /// The directory of the files that the node's commands share.
    dir: PathBuf,
    /// The directory of the node's control socket.
    runtime: PathBuf,
    /// The directories that this process has created for the node.
    _owned: Vec<PrivateDir>,
}

impl Node {
    fn of_lab(sandbox: &Sandbox, fallback: Fallback, dir: PathBuf) -> io::Result<Self> {
        let TreeSource::Mounted { config, sysfs, debugfs, runtime, .. } = &sandbox.trees else {
            return Err(io::Error::other("the sandbox does not belong to a lab node"));
        };
        let trees = match fallback {
            Fallback::Mounted => Trees::Mounted([config, sysfs, debugfs].map(PathBuf::clone)),
            Fallback::Shadow => Trees::Shadow(dir.join(SHADOW_DIR)),
        };
        Ok(Self { trees, dir, runtime: runtime.clone(), _owned: Vec::new() })
    }

    fn create(fallback: Fallback) -> io::Result<Self> {
        let mut owned = vec![PrivateDir::create()?];
        let dir = owned[0].path().to_owned();
        let runtime = dir.join("runtime");
        DirBuilder::new().mode(0o700).create(&runtime)?;

        let trees = match fallback {
            Fallback::Mounted => {
                let (mount_dir, points) = PrivateDir::with_mount_points()?;
                owned.push(mount_dir);
                Trees::Mounted(points)
            }
            Fallback::Shadow => {
                fs::create_dir(dir.join(SHADOW_DIR))?;
                Trees::Shadow(dir.join(SHADOW_DIR))
            }
        };
        Ok(Self { trees, dir, runtime, _owned: owned })
    }

    fn start_daemon(&self, sandbox: &Sandbox, config: &DaemonConfig) -> Result<Pid, CommandError> {
        let mut config = config.clone();
        config.log = Some(sandbox.log.path.clone());
        config.node.accepts_any_address = sandbox.net == Net::Private;
        match &self.trees {
            Trees::Shadow(dir) => config.node.shadow = Some(dir.clone()),
            Trees::Mounted(points) => config.node.mount_on(points)?,
        }

        let program =
            env::current_exe().map_err(|error| sandbox_error("cannot find the uo2cb executable", error))?;
        let mut command = Command::new(daemonize::runnable_exe(program));
        command.env(RUNTIME_DIR_ENV.0, &self.runtime);

        // If this process is killed, SIGCONT wakes a paused daemon, so that it can detect the death and exit.
        // SAFETY: between fork and exec, the closure only makes one system call.
        unsafe { command.pre_exec(|| Ok(set_parent_process_death_signal(Some(Signal::CONT))?)) };
        daemon::launch(&mut command, &config)
    }
}

fn supervise(
    mut sandbox: Sandbox,
    fallback: Fallback,
    lab_node: Option<LabNode>,
    parent: &ParentLink,
    argv: &[OsString],
) -> Result<(), CommandError> {
    let failed = |error| sandbox_error("cannot create the private files", error);
    let (lab_dir, shared_node) = match lab_node {
        Some(LabNode { dir, daemon, shared: Some(attach) }) => {
            attach()?;
            (Some(dir), Some(daemon))
        }
        other => {
            parent.die_with_parent()?;
            (other.map(|node| node.dir), None)
        }
    };

    let node = match lab_dir {
        Some(dir) => Node::of_lab(&sandbox, fallback, dir),
        None => Node::create(fallback),
    };
    let node = node.map_err(failed)?;
    if let Ok(name) = sandbox.log.path.strip_prefix(RUNTIME_DIR) {
        if !sandbox.log.persistent {
            sandbox.log.path = node.runtime.join(name);
        }
    }

    let root = TempDir::create(&files_dir(&node.dir), "command-").map_err(failed)?;
    run_command(&sandbox, &node, root.path(), shared_node, parent, argv)
}

fn run_command(
    sandbox: &Sandbox,
    node: &Node,
    root: &Path,
    shared_node: Option<ProcessHandle>,
    parent: &ParentLink,
    argv: &[OsString],
) -> Result<(), CommandError> {
    let failed = |error| sandbox_error("cannot create the private files", error);
    let is_shared = shared_node.is_some();
    let view = FileView::build(sandbox, &node.trees, root, &node.dir).map_err(failed)?;
    let config = Config {
        redirections: view.redirections,
        trees: node.trees.clone(),
        disks: view.disks,
        listed: view.listed,
        semaphores: node.dir.join(SEMAPHORE_DIR),
        reset_pipe: sandbox.trees.reset_pipe(),
    };
    let command = prepare_command(sandbox, node, root, argv).map_err(failed)?;
    let log = open_log(&sandbox.log.path)?;
    let syslog_socket = syslog::bind(&in_root(root, syslog::SOCKET_PATH)).map_err(failed)?;

    let daemon = match &sandbox.trees {
        TreeSource::Start { daemon, .. } => Some(node.start_daemon(sandbox, daemon)?),
        TreeSource::Mounted { .. } => None,
    };
    let mut session =
        Session { parent, daemon, runtime: &node.runtime, is_shared, has_succeeded: false, syslog: None };
    let saved = match daemon {
        Some(_) => InitialState::save_fallback(root, &config, &node.runtime).map_err(failed),
        None => Ok(()),
    };
    let result = saved.and_then(|()| session.start(config, command, root)).and_then(|(mut tracer, child)| {
        // Start this thread only now, because the tracer had to fork first.
        session.syslog = Some(syslog::Forwarder::new(syslog_socket, log, sandbox.log.json).map_err(failed)?);
        if let Some(daemon) = shared_node {
            die_with(daemon)?;
        }
        let result = session.serve(&mut tracer, child);
        tracer.kill_all();
        result
    });

    let daemon_result = match (daemon, &result) {
        (Some(daemon), Ok(Some(status))) => Err(daemon::exit_error(daemon, *status, &node.runtime)),
        (Some(daemon), _) => daemon::stop(daemon, session.syslog.as_ref()).map_or(Ok(()), |status| {
            daemon::check_stop(daemon, status, session.has_succeeded, &node.runtime)
        }),
        (None, _) => Ok(()),
    };
    reap_children();
    if let Some(syslog) = session.syslog {
        syslog.finish();
    }

    daemon_result.and(result.map(drop))
}

fn prepare_command(sandbox: &Sandbox, node: &Node, root: &Path, argv: &[OsString]) -> io::Result<Command> {
    // Make `uo2cb` available even if it is not on the caller's PATH.
    let bin = root.join("bin");
    fs::create_dir(&bin)?;
    symlink(daemonize::installed_exe(env::current_exe()?), bin.join("uo2cb"))?;
    let path = sandbox.environment.iter().find(|(name, _)| *name == "PATH");
    let path = [path.map_or_else(which::path, |(_, path)| path.clone()), bin.into()].join(":".as_ref());

    let (program, arguments) = command_line(argv);
    let mut command = Command::new(program);
    command.args(arguments).envs(sandbox.environment.iter().cloned());
    command.env("PATH", path).env("UO2CB_MOUNT", CONFIG).env(RUNTIME_DIR_ENV.0, &node.runtime);
    Ok(command)
}

/// Runs in the traced child. Returns its exit status if the command cannot be started.
fn exec(mut command: Command, root: &Path) -> u8 {
    if let Err(error) = check_redirection(root) {
        error.report();
        return error.code;
    }

    let program = command.get_program().to_owned();
    let path = command.get_envs().find(|(name, _)| *name == "PATH").and_then(|(_, path)| path);
    let path = path.unwrap_or_default().to_owned();

    let error = match exec_error::check(&program, &path) {
        Ok(()) => exec_error::not_started(&program, &path, &command.exec()),
        Err(error) => error,
    };
    let error = not_started(error);
    error.report();
    error.code
}

struct Session<'a> {
    parent: &'a ParentLink,
    daemon: Option<Pid>,
    /// The directory of the node's control socket.
    runtime: &'a Path,
    is_shared: bool,
    /// Whether the command has exited with 0.
    has_succeeded: bool,
    syslog: Option<syslog::Forwarder>,
}

impl Session<'_> {
    fn start(
        &self,
        config: Config,
        mut command: Command,
        root: &Path,
    ) -> Result<(Tracer, Pid), CommandError> {
        self.parent.announce_start(&mut command)?;
        let (tracer, child) = Tracer::spawn(config, || exec(command, root)).map_err(tracer_error)?;
        self.parent.forward_signals(child)?;
        Ok((tracer, child))
    }

    /// Traces the command until it exits. If the daemon exits first, returns the daemon's status.
    fn serve(&mut self, tracer: &mut Tracer, child: Pid) -> Result<Option<WaitStatus>, CommandError> {
        let mut child = Some(child);
        while let Some((pid, status)) = tracer.next_exit().map_err(tracer_error)? {
            if Some(pid) == self.daemon {
                return Ok(Some(status));
            }
            if child.take_if(|child| *child == pid).is_none() {
                continue;
            }

            self.has_succeeded = status.exit_status() == Some(0);
            self.parent.send(&Message::Ended(ExitReason::of(status)));
            if let Some(daemon) = self.daemon {
                daemon::explain_failure(daemon, status, self.runtime);
            }
            if !self.is_shared || !has_children() {
                break;
            }
            detach_from_caller();
            self.parent.send(&Message::Detached);
        }
        Ok(None)
    }
}

/// Whether the command has left processes behind, which this process has adopted.
fn has_children() -> bool {
    let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
    waitid(WaitId::All, options).is_ok()
}

/// Kills this process, and thus all traced processes, when `daemon` exits.
fn die_with(daemon: ProcessHandle) -> Result<(), CommandError> {
    spawn("node-exit", move || {
        daemon.wait();
        let _ = kill_process(getpid(), Signal::KILL);
    })
}

fn tracer_error(error: uo2cb_tracer::Error) -> CommandError {
    CommandError::new(format!("run: {error}"))
}

/// Reaps the killed processes, because PID 1 of a container may never do so.
fn reap_children() {
    let deadline = Instant::now() + REAP_TIMEOUT;
    while Instant::now() < deadline {
        match wait(WaitOptions::NOHANG) {
            // The process was created after the others had been killed.
            Ok(Some((pid, status))) if status.stopped() => {
                let _ = kill_process(pid, Signal::KILL);
            }
            Ok(Some(_)) => {}
            Ok(None) => thread::sleep(Duration::from_millis(1)),
            Err(_) => break,
        }
    }
}
