//! Starts the user's command inside the sandbox.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::{env, io};

use rustix::process::{Pid, Signal, WaitStatus, getpid, getppid, set_parent_process_death_signal};
use uo2cb_sys::error::CommandError;
use uo2cb_sys::exec_error::{self, ExecError};
use uo2cb_sys::which;

use super::parent_link::{ExitReason, ParentLink};
use crate::config::Environment;
use crate::disks::Disk;
use crate::disks::write_back::write_back;
use crate::kernel_modules::module_files;
use crate::paths::{self, CONFIG, DEBUGFS, DLM, KERNEL_SYSFS, RUNTIME_DIR_ENV, SYSFS};
use crate::rootfs::new_files::NewFiles;
use crate::services::spawn::NO_REDIRECT_ENV;
use crate::syscall_filter::seccomp::{self, ErrorReceiver, ListenerReceiver};
use crate::syscall_filter::statfs::{Magic, TypedTree};
use crate::syscall_filter::{self};

/// Makes the kernel kill `command` when this process exits. This matters only on a lab node. In a new sandbox, the command dies with the PID namespace anyway.
fn die_with_parent(command: &mut Command) {
    let parent = getpid();
    let set_death_signal = move || {
        set_parent_process_death_signal(Some(Signal::KILL))?;
        // The parent may have exited before the signal was set.
        if getppid() == Some(parent) { Ok(()) } else { Err(io::ErrorKind::NotFound.into()) }
    };
    // SAFETY: the closure only makes system calls and does not allocate.
    unsafe { command.pre_exec(set_death_signal) };
}

/// Splits `argv` into the program and its arguments. An empty `argv` selects the user's shell.
pub fn command_line(argv: &[OsString]) -> (OsString, &[OsString]) {
    let shell = || env::var_os("SHELL").filter(|shell| !shell.is_empty()).unwrap_or_else(|| "/bin/sh".into());
    argv.split_first().map_or_else(|| (shell(), argv), |(program, arguments)| (program.clone(), arguments))
}

/// The error for a command that could not be started.
pub fn not_started(program: ExecError) -> CommandError {
    CommandError::with_status(program.status, format!("run: {}", program.why))
}

/// The system calls that the command's seccomp filter intercepts. They block until they are served.
pub(crate) struct InterceptedCalls {
    receiver: ListenerReceiver,
    trees: Vec<TypedTree>,
}

impl InterceptedCalls {
    /// Returns once the command and all its descendants have exited, or if the command was not started.
    pub(crate) fn serve(self) {
        let served = self.receiver.listener().and_then(|listener| match listener {
            Some(listener) => syscall_filter::serve(listener, self.trees),
            None => Ok(()),
        });
        if let Err(error) = served {
            intercept_error(error).report();
        }
    }
}

/// A command that is ready to start.
pub(crate) struct UserCommand {
    command: Command,
    errors: ErrorReceiver,
}

impl UserCommand {
    pub(crate) fn start(mut self) -> Result<Pid, CommandError> {
        let child = self.command.spawn().map_err(|error| match self.errors.install_error() {
            Some(errno) => CommandError::new(format!("run: {}", seccomp::explain_error(errno))),
            None => not_started(exec_error::not_started(self.command.get_program(), &which::path(), &error)),
        })?;
        Ok(Pid::from_child(&child))
    }
}

/// Saves what the command has left in its working directory and in the caches of its disks. If that fails, so does a
/// command that has succeeded.
pub(crate) fn finish(status: WaitStatus, new_files: Option<NewFiles>, disks: &mut [Disk]) -> ExitReason {
    let copied = new_files.map_or(Ok(()), |files| files.copy_to_host(status.exit_status() == Some(0)));
    let mut reason = ExitReason::of(status);
    for error in copied.err().map(CommandError::for_wrapper).into_iter().chain(write_back(disks)) {
        if matches!(reason, ExitReason::Exited(0)) {
            reason = ExitReason::Failed(error.code, error.message);
        } else {
            error.report();
        }
    }

    disks.iter_mut().for_each(Disk::warn_of_partitions);
    reason
}

fn intercept_error(error: io::Error) -> CommandError {
    crate::support::errors::sandbox_error("cannot intercept statfs(2)", error)
}

/// Prepares the command, or a shell if `argv` is empty.
pub(crate) fn prepare(
    argv: &[OsString],
    environment: Environment,
    parent: &ParentLink,
) -> Result<(UserCommand, InterceptedCalls), CommandError> {
    let (program, arguments) = command_line(argv);
    exec_error::check(&program, &which::path()).map_err(not_started)?;

    let mut command = Command::new(&program);
    command
        .args(arguments)
        .envs([RUNTIME_DIR_ENV, NO_REDIRECT_ENV])
        .env("UO2CB_MOUNT", CONFIG)
        .env("PATH", which::path());
    command.envs(environment);

    // Look up the device number of each tree before the command starts. The statfs handler recognizes the
    // trees by these numbers.
    let dlmfs = paths::backup_mount(DLM);
    let trees = [
        (Path::new(SYSFS), Magic::Sysfs),
        (&dlmfs, Magic::Dlmfs),
        (Path::new(KERNEL_SYSFS), Magic::Sysfs),
        (Path::new("/proc/sys"), Magic::Proc),
    ];
    let trees = trees.into_iter().map(|(path, magic)| TypedTree::at(path, magic));
    let mut trees = trees.collect::<io::Result<Vec<_>>>().map_err(intercept_error)?;
    for (path, magic) in [(CONFIG, Magic::Configfs), (DEBUGFS, Magic::Debugfs)] {
        let tree = TypedTree::at(&paths::backup_mount(path), magic);
        trees.push(tree.map_err(intercept_error)?);
        if !module_files::is_lab_node() {
            trees.push(TypedTree::at(&paths::empty_mount(path), magic).map_err(intercept_error)?);
        }
    }

    die_with_parent(&mut command);
    let rules = syscall_filter::rules();
    let (receiver, errors) = seccomp::on_spawn(&mut command, &rules).map_err(intercept_error)?;
    // This comes last, so that no signal can kill the child before it has sent its seccomp listener.
    parent.announce_start(&mut command)?;

    Ok((UserCommand { command, errors }, InterceptedCalls { receiver, trees }))
}
