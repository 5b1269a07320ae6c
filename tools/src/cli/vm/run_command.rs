//! Runs a command in a VM. Its standard streams, signals and exit status behave as if it ran on the host.

use std::ffi::OsString;
use std::io::{self, IsTerminal, stdin, stdout};
use std::path::PathBuf;
use std::sync::Arc;
use std::{env, fs};

use crossterm::terminal;
use parking_lot::Mutex;
use rustix::process::{Signal, getpid, kill_process};
use uo2cb_node::device::exclusive::ExclusiveDevice;
use uo2cb_process::signal_queue::SignalQueue;
use uo2cb_process::signals::reraise_signal;
use uo2cb_process::{Progress, spawn};
use uo2cb_sandbox::{command_line, not_started};
use uo2cb_sys::error::CommandError;
use uo2cb_sys::{exec_error, which};
use uo2cb_vm::{Agent, Booted, Control, Error, Exit, Identity, Task, own_streams};

use super::{BootNotices, VmOptions};

/// The file in which `run --vm` saves the console output after a kernel crash.
const CONSOLE_FILE: &str = "vm.console";

/// `uo2cb run --vm`: runs a command or a shell in a new VM, and exits in the same way as the command.
pub(crate) fn run(argv: &[OsString], options: &VmOptions, disks: &[PathBuf]) -> Result<(), CommandError> {
    let signals = SignalForwarder::start()?;
    let failed = |why: &dyn std::fmt::Display| CommandError::new(format!("run --vm: {why}"));
    working_dir().map_err(|error| failed(&error.message))?;
    let disks = disks.iter().map(|disk| ExclusiveDevice::acquire(disk)).collect::<Result<Vec<_>, _>>();
    let disks = disks.map_err(|error| failed(&error.message))?;

    let (mut config, hardware) = options.resolve(&[]).map_err(|error| failed(&error.message))?;
    // uo2cb itself needs FUSE, and nothing in the guest loads modules on demand.
    if config.kernel.missing_modules(&["fuse"]).is_empty() {
        config.modules.push("fuse".into());
    }
    config.disks = disks.iter().map(|disk| disk.path.clone()).collect();

    let activity = format!("booting Linux {}", config.kernel.release());
    let progress = (Progress::show(&activity), BootNotices::start(activity));
    let vm = Booted::with(config, hardware).and_then(|booted| booted.begin(&Identity::default()));
    drop(progress);

    let lost = |error: Error| match error.crash_console() {
        Some(console) => failed(&format!("{error}; {}", save_console(console))),
        None => failed(&error),
    };
    let vm = vm.map_err(lost)?;
    let exit = signals.run(vm.agent(), argv, |_| ()).map_err(|error| failed(&error))?;
    let exit = exit.ok_or_else(|| lost(vm.lost()))?;

    // A kernel can survive an oops, so check for a crash even though the command has finished.
    vm.signal(Signal::KILL);
    if let Some(crash) = vm.crash() {
        return Err(failed(&format!("kernel crashed: {crash}; {}", save_console(&vm.console()))));
    }
    drop(vm);
    exit_like_command(argv, exit)
}

/// Saves the console output to a file. Returns a phrase for an error message: either the file's name, or the
/// reason why saving failed.
fn save_console(console: &str) -> String {
    match fs::write(CONSOLE_FILE, console) {
        Ok(()) => format!("the console output is in {CONSOLE_FILE}"),
        Err(error) => format!("cannot save the console output in {CONSOLE_FILE}: {error}"),
    }
}

/// Returns the current directory. The VM shares it with the host and runs the command in it, so writes there
/// persist.
pub(crate) fn working_dir() -> Result<PathBuf, CommandError> {
    env::current_dir()
        .map_err(|error| CommandError::new(format!("cannot determine the current directory: {error}")))
}

pub(crate) fn exit_like_command(argv: &[OsString], exit: Exit) -> Result<(), CommandError> {
    match exit {
        Exit::Exited(status) => std::process::exit(status),
        Exit::Killed(signal) => reraise_signal(signal),
        Exit::Refused(errno) => {
            let program = command_line(argv).0;
            // The VM uses the host's root file system, so the host can diagnose the failure.
            let error = io::Error::from_raw_os_error(errno);
            Err(not_started(exec_error::not_started(&program, &which::path(), &error)))
        }
    }
}

/// Forwards this process's signals to a command in a VM.
pub(crate) struct SignalForwarder(Arc<Mutex<Option<Control>>>);

impl SignalForwarder {
    /// Blocks the signals to forward, and starts a thread that forwards them to the command. If the command
    /// is not running yet, such a signal kills this process and its VM instead.
    ///
    /// Must be called before other threads exist, because each thread has its own signal mask.
    pub(crate) fn start() -> Result<Self, CommandError> {
        let queue = SignalQueue::open(&[libc::SIGTSTP])
            .map_err(|error| CommandError::new(format!("cannot receive signals: {error}")))?;
        let command = Arc::new(Mutex::new(None));
        let forwarder = Self(command.clone());

        spawn("signals", move || {
            loop {
                let signal = queue.wait();
                let command = command.lock();
                if command.is_some() || queue.caller_mask().is_fatal_at_start(signal) {
                    forward(signal, command.as_ref());
                }
            }
        })?;
        Ok(forwarder)
    }

    /// Runs a command or a shell with this process's standard streams. `configure` can modify the task first.
    /// Returns `None` if the VM has exited.
    pub(crate) fn run(
        &self,
        agent: &Agent,
        argv: &[OsString],
        configure: impl FnOnce(&mut Task),
    ) -> io::Result<Option<Exit>> {
        let (program, arguments) = command_line(argv);
        let mut task = Task::new(&program, arguments);
        task.environment.retain(|(name, _)| name != "PATH");
        task.environment.push(("PATH".into(), which::path()));
        configure(&mut task);

        let is_terminal = stdin().is_terminal() && stdout().is_terminal();
        let raw = if is_terminal && terminal::enable_raw_mode().is_ok() { Some(RawModeGuard) } else { None };
        task.terminal = if raw.is_some() { terminal_size() } else { None };

        let running = agent.run(&task, own_streams()?)?;
        *self.0.lock() = Some(running.control());
        let Some((exit, written)) = running.finish() else { return Ok(None) };
        drop(raw);

        let Err(error) = written else { return Ok(Some(exit)) };
        let error = CommandError::new(format!("cannot write the command's output: {error}")).for_wrapper();
        error.report();
        // Output was lost, so report the write error instead of a success. Also report it instead of a death
        // by SIGPIPE, because the guest closes the command's pipe after a write error.
        let is_hidden = matches!(exit, Exit::Exited(0) | Exit::Killed(libc::SIGPIPE));
        Ok(Some(if is_hidden { Exit::Exited(error.code.into()) } else { exit }))
    }
}

fn forward(signal: libc::c_int, command: Option<&Control>) {
    match (command, signal) {
        (Some(command), libc::SIGWINCH) => {
            if let Some((rows, columns)) = terminal_size() {
                command.resize(rows, columns);
            }
        }
        (command, libc::SIGTSTP) => {
            // Pause the command for as long as this process is stopped.
            let send = |signal| {
                if let Some(command) = command {
                    command.signal(signal);
                }
            };
            send(libc::SIGSTOP);
            let _ = kill_process(getpid(), Signal::STOP);
            send(libc::SIGCONT);
        }
        (Some(command), signal) => command.signal(signal),
        (None, signal) => reraise_signal(signal),
    }
}

fn terminal_size() -> Option<(u16, u16)> {
    terminal::size().ok().map(|(columns, rows)| (rows.max(1), columns))
}

/// Keeps the terminal in raw mode until dropped, so that all keys go to the command's terminal.
struct RawModeGuard;

impl Drop for RawModeGuard {
    fn drop(&mut self) {
        // Fails only if the terminal is gone.
        let _ = terminal::disable_raw_mode();
    }
}
