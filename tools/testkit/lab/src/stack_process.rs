//! Starts, signals and monitors the cluster stack on one node. The stack runs as a command under `uo2cb lab
//! run`.

use std::collections::HashSet;
use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use rustix::fd::OwnedFd;
use rustix::process::{Pid, Resource, Rlimit, Signal, setrlimit};
use uo2cb_process::parent_death;
use uo2cb_protocol::host_name;
use uo2cb_sys::error::CommandError;
use uo2cb_sys::process_handle::ProcessHandle;
use uo2cb_sys::process_tree::{self, Stopped};
use uo2cb_sys::procfs::fd_path;
use uo2cb_sys::{exec_error, which};

use crate::client;
use crate::env_vars::exe_dir;
use crate::stack_output::OutputPipes;

/// The exit statuses of `lab run` for a command that is not executable or was not found.
const EXEC_FAILURE_STATUSES: [i32; 2] = [126, 127];

/// The file that receives the stdout and stderr of the stack on a node.
pub fn output_path(dir: &Path, node: u8) -> PathBuf {
    dir.join(format!("n{node}.out"))
}

/// The file to which `lab run` writes the error if it cannot start the stack on a node.
pub fn failure_path(dir: &Path, node: u8) -> PathBuf {
    dir.join(format!("n{node}.failure"))
}

/// Fails if the command's program cannot be found. Without this early check, `lab run` would fail on every
/// node.
pub fn check_executable(command: &[OsString]) -> Result<(), CommandError> {
    let search_dirs = std::env::split_paths(&which::path()).chain(exe_dir().ok()).collect::<Vec<_>>();
    let path = std::env::join_paths(search_dirs).unwrap_or_else(|_| which::path());
    let program = command.first().map_or(OsStr::new(""), |program| program);
    exec_error::check(program, &path).map_err(|error| CommandError::new(format!("run: {}", error.why)))
}

/// Starts the stacks of a lab, and other commands in their namespaces.
#[derive(Clone, Default)]
pub struct StackLauncher {
    /// The lab directory.
    pub lab: PathBuf,
    /// The stack's command line.
    pub command: Vec<OsString>,
    /// The value of `UO2CB_REGION`. If this is empty, the environment or the lab decides.
    pub region: String,
    /// Whether the nodes are VMs.
    pub vm: bool,
    /// Host directories that the command must be able to see. They stay visible even below a directory such
    /// as /var, which the sandbox replaces with a private one.
    pub shared_dirs: Vec<PathBuf>,
    /// The seed of a run of the stack check. If set, the output also goes to the nodes' logs.
    pub seed: Option<u64>,
    /// The pipes of the commands that have been started.
    pub output: OutputPipes,
    /// Set in the supervisor, which has left the working directory and raised its limits.
    pub origin: Option<Arc<Origin>>,
}

/// What a command inherits from the caller of `lab up`.
pub struct Origin {
    /// The working directory.
    pub(crate) dir: OwnedFd,
    /// The limit for open files.
    pub(crate) file_limit: Rlimit,
}

impl StackLauncher {
    /// Fails if no command can run on `node`, for example because this host cannot create namespaces.
    pub(crate) fn try_command(&self, node: u8) -> io::Result<()> {
        if self.vm {
            return Ok(());
        }
        client::run(&mut self.command(node, &[], &["true".into()])?)?.map_err(|failure| {
            match failure.message() {
                "" => io::Error::other(format!("{}: {}", host_name(node), failure.status)),
                why => io::Error::other(why),
            }
        })
    }

    /// Starts the stack on `node`. `dir` is the run's directory.
    pub fn spawn(&self, node: u8, node_pid: u32, dir: &Path) -> io::Result<StackProcess> {
        self.spawn_command(
            node,
            node_pid,
            &self.command,
            failure_path(dir, node),
            self.open_output(node, dir)?,
        )
    }

    /// Starts `args` on `host`. `lab run` writes to the file `failure` if it cannot do so.
    pub(crate) fn spawn_command(
        &self,
        host: u8,
        host_pid: u32,
        args: &[OsString],
        failure: PathBuf,
        output: OwnedFd,
    ) -> io::Result<StackProcess> {
        let mut options = vec!["--failure".into(), failure.clone().into_os_string()];
        options.extend(self.shared_dirs.iter().flat_map(|dir| ["--share".into(), dir.into()]));

        let child = self.command(host, &options, args)?.stdout(output.try_clone()?).stderr(output).spawn()?;
        self.supervise(child, Some(failure), host_pid)
    }

    /// Starts another command on `node`, with pipes for its standard input and output. Its standard error
    /// joins the stack's output.
    pub fn spawn_piped(
        &self,
        node: u8,
        node_pid: u32,
        args: &[OsString],
        dir: &Path,
    ) -> io::Result<(StackProcess, ChildStdin, ChildStdout)> {
        let mut command = self.command(node, &[], args)?;
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(self.open_output(node, dir)?);
        let mut child = command.spawn()?;
        let (input, output) = child.stdin.take().zip(child.stdout.take()).ok_or(io::ErrorKind::BrokenPipe)?;
        Ok((self.supervise(child, None, node_pid)?, input, output))
    }

    fn supervise(&self, child: Child, failure: Option<PathBuf>, node_pid: u32) -> io::Result<StackProcess> {
        let process = ProcessHandle::of_child(&child)?;
        Ok(StackProcess { child, process, killed: None, stopped: Vec::new(), failure, node_pid, vm: self.vm })
    }

    /// Returns a descriptor that appends to the node's output file.
    fn open_output(&self, node: u8, dir: &Path) -> io::Result<OwnedFd> {
        let path = output_path(dir, node);
        if self.seed.is_none() {
            return Ok(File::options().append(true).open(path)?.into());
        }
        Ok(self.output.open(&self.lab, node, Some(&path))?.0)
    }

    /// Builds a `lab run` command that runs `args` on a node. The processes that it starts and the contents
    /// of /run persist until the node exits.
    pub fn command(&self, node: u8, options: &[OsString], args: &[OsString]) -> io::Result<Command> {
        let mut command = client::command(&self.lab)?;
        command.args(["run", &host_name(node), "--shared-namespaces"]).args(options).arg("--").args(args);
        if !self.region.is_empty() {
            command.env("UO2CB_REGION", &self.region);
        }
        if let Some(origin) = &self.origin {
            let limit = origin.file_limit;
            parent_death::disown_daemons(&mut command).current_dir(fd_path(&origin.dir));
            // SAFETY: between fork and exec, the closure only makes one system call.
            unsafe { command.pre_exec(move || Ok(setrlimit(Resource::Nofile, limit)?)) };
        }
        if let Some(seed) = self.seed {
            command.env("UO2CB_SEED", seed.to_string());
        }
        Ok(command)
    }
}

/// Why a stack has exited.
pub enum StackExit {
    /// A fault terminated the stack. Or `lab run` could not start the stack, because the node was no longer
    /// up.
    Expected,
    /// The stack exited by itself, or together with its node.
    Unprompted,
    /// The command could not be executed.
    ExecFailed(String),
}

/// A handle to the `lab run` process that runs the stack on a node.
pub struct StackProcess {
    child: Child,
    process: ProcessHandle,
    /// Set once a fault has signaled the stack to exit. Contains the signaled processes. They
    /// must exit before the stack restarts, because they may still hold its port.
    killed: Option<Vec<ProcessHandle>>,
    /// The processes that are stopped to simulate a hang. Dropping an entry resumes them.
    stopped: Vec<Stopped>,
    /// The file in which `lab run` reports that it cannot start the command.
    failure: Option<PathBuf>,
    /// The PID of the node's process, which identifies the node's incarnation.
    pub node_pid: u32,
    vm: bool,
}

impl StackProcess {
    /// The process of `lab run`.
    pub(crate) fn handle(&self) -> &ProcessHandle {
        &self.process
    }

    /// Whether `lab run` has exited, and the stack has been told to. Its killed processes may take longer.
    pub(crate) fn is_awaiting_killed(&self) -> bool {
        self.killed.is_some() && self.process.has_exited(Duration::ZERO)
    }

    /// Returns why the stack exited, or `None` if it is still running.
    pub fn poll_exit(&mut self) -> Option<StackExit> {
        let mut all = [&self.process].into_iter().chain(self.killed.iter().flatten());
        if !all.all(|process| process.has_exited(Duration::ZERO)) {
            return None;
        }

        // `try_wait` fails only if the child was reaped elsewhere.
        let status = self.child.try_wait().ok()??;
        let why = self.take_failure();
        let is_exec_failure = status.code().is_some_and(|code| EXEC_FAILURE_STATUSES.contains(&code));

        if self.killed.is_some() {
            Some(StackExit::Expected)
        } else if why.is_empty() {
            Some(StackExit::Unprompted)
        } else if is_exec_failure {
            Some(StackExit::ExecFailed(why))
        } else {
            Some(StackExit::Expected)
        }
    }

    /// Reads and removes the failure file.
    fn take_failure(&self) -> String {
        let Some(path) = &self.failure else { return String::new() };
        let why = fs::read_to_string(path).unwrap_or_default();
        let _ = fs::remove_file(path);
        why
    }

    /// Whether the stack is running, and has not been told to exit.
    pub fn is_running(&self) -> bool {
        self.killed.is_none() && !self.process.has_exited(Duration::ZERO)
    }

    /// The exit status of a stack that exited by itself. `None` if the stack is still running or a fault
    /// has signaled it to exit.
    pub fn own_exit_status(&mut self) -> Option<ExitStatus> {
        let status = self.child.try_wait().ok()?;
        if self.killed.is_some() { None } else { status }
    }

    /// Sends SIGTERM to the stack.
    pub fn terminate(&mut self) {
        let run = self.descendants();
        // `lab run` starts a helper process that only supervises the stack. Send the signal to the helper's
        // descendants, and not to the helper.
        let stack = process_tree::descendants(run.into_iter().collect());
        let handles = stack.iter().filter_map(|pid| ProcessHandle::open(*pid).ok()?);
        self.killed.get_or_insert_default().extend(handles);
        process_tree::signal(stack, Signal::TERM);
    }

    /// Kills the stack.
    pub fn kill(&mut self) {
        if self.vm {
            self.killed.get_or_insert_default();
            return process_tree::signal(self.descendants(), Signal::KILL);
        }

        // Stop the processes first, so that they cannot fork children that would survive the kill.
        let killed = process_tree::stop(|| self.descendants()).kill();
        // A `lab run` that is still starting would go on to start the stack.
        if killed.is_empty() {
            let _ = self.child.kill();
        }
        self.killed.get_or_insert_default().extend(killed);
        self.stopped.clear();
    }

    /// Pauses or resumes the stack.
    pub fn set_paused(&mut self, paused: bool) {
        match (paused, self.vm) {
            (true, false) => self.stopped.push(process_tree::stop(|| self.descendants())),
            (false, false) => self.stopped.clear(),
            // With a VM, SIGTSTP makes `lab run` pause the command in the guest.
            (true, true) => process_tree::signal(self.descendants(), Signal::TSTP),
            (false, true) => process_tree::signal(self.descendants(), Signal::CONT),
        }
    }

    /// The processes below `lab run`. A signaled process and its children count even if they have lost their parent.
    pub(crate) fn descendants(&self) -> HashSet<Pid> {
        // The PID of a reaped process may have been reused.
        let running = |process: &ProcessHandle| (!process.has_exited(Duration::ZERO)).then(|| process.pid());
        let signaled: Vec<_> = self.killed.iter().flatten().filter_map(running).collect();

        let mut all =
            process_tree::descendants(signaled.iter().copied().chain(running(&self.process)).collect());
        all.extend(signaled);
        all
    }
}

impl Drop for StackProcess {
    /// Kills and reaps `lab run`. The stack itself has already exited, because its lab is stopped first.
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        self.take_failure();
    }
}
