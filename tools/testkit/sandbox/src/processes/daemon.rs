//! Starts the sandbox's daemon, and reports its exit and the last call that it rejected.

use std::io::{self, IsTerminal, Write};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use rustix::process::{Pid, Signal, WaitOptions, WaitStatus, kill_process, waitpid};
use uo2cb_control::{Client, FenceRecord, sockets_in};
use uo2cb_core::View;
use uo2cb_node::SELF_FENCE_STATUS;
use uo2cb_node::daemon_config::{DaemonConfig, Mounting};
use uo2cb_process::{daemonize, parent_death};
use uo2cb_sys::error::CommandError;
use uo2cb_sys::process_handle::ProcessHandle;
use uo2cb_sys::procfs::state_and_parent;

use super::syslog;
use crate::kernel_modules::configfs_passthrough;
use crate::paths::{CONFIG, DEBUGFS, RUNTIME_DIR_ENV, SYSFS};
use crate::support::errors::sandbox_error;

/// The exit status of a sandbox's daemon that has stopped cleanly, but has never injected one of its call faults.
pub const UNUSED_FAULT_STATUS: i32 = 3;

/// How long the daemon may take to leave its heartbeat regions. After that, all remaining processes are
/// killed.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(15);

const LOG_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Returns once the daemon has mounted its trees.
pub(crate) fn start(program: &Path, config: &DaemonConfig, log: &Path) -> Result<Pid, CommandError> {
    let mut config = config.clone();
    config.log.get_or_insert_with(|| log.into());
    config.node.mount_points =
        vec![(View::Config, CONFIG.into()), (View::Sysfs, SYSFS.into()), (View::Debugfs, DEBUGFS.into())];
    config.node.mounting = Mounting::Private;
    config.node.allow_other = true;
    config.node.other_subsystems = configfs_passthrough::names();

    let pid =
        launch(Command::new(daemonize::runnable_exe(program.to_owned())).envs([RUNTIME_DIR_ENV]), &config)?;

    configfs_passthrough::bind_subsystems(&config.node.other_subsystems, Path::new(CONFIG))
        .map_err(|error| sandbox_error("cannot mount the host's other configfs subsystems", error))?;
    Ok(pid)
}

/// `command` runs this program.
pub(crate) fn launch(command: &mut Command, config: &DaemonConfig) -> Result<Pid, CommandError> {
    // Make the daemon exit with this process, even if the caller's `UO2CB_BELONGS_TO` names another owner.
    // That owner has no PID in the sandbox's PID namespace.
    let (child, _) = daemonize::launch_node(parent_death::own_daemons(command), config, config.title())
        .map_err(|fail| CommandError { code: 125, ..fail })?;
    Ok(Pid::from_child(&child))
}

/// If the command has failed, prints the last rejected call, because `uo2cb status` cannot show it once the daemon
/// is gone. Prints only to a terminal, so that captured output is the command's own.
pub(crate) fn explain_failure(daemon: Pid, command_status: WaitStatus, runtime: &Path) {
    if command_status.exit_status() == Some(0) || !io::stderr().is_terminal() {
        return;
    }

    // A paused daemon would not answer.
    let pid = daemon.as_raw_nonzero().get().unsigned_abs();
    if state_and_parent(format!("/proc/{pid}")).is_some_and(|(state, _)| state == 'T') {
        return;
    }

    // The command may have started other nodes.
    let mut clients = sockets_in(runtime).into_iter().filter_map(|socket| Client::connect(&socket).ok());
    let Some(mut client) = clients.find(|client| client.pid() == Some(pid)) else { return };

    let Ok(status) = client.state() else { return };
    if let Some(rejected) = status.refusals.last() {
        let _ = writeln!(io::stderr(), "uo2cb: last rejected call: {}", rejected.line);
    }
}

/// Checks the status of a daemon that was stopped after the command had exited. An error replaces the command's status.
pub(crate) fn check_stop(
    pid: Pid,
    status: WaitStatus,
    has_succeeded: bool,
    runtime: &Path,
) -> Result<(), CommandError> {
    match status.exit_status() {
        // The fence has probably made the command fail.
        Some(SELF_FENCE_STATUS) => Err(exit_error(pid, status, runtime)),
        Some(UNUSED_FAULT_STATUS) if has_succeeded => Err(CommandError::with_status(
            125,
            "the command has succeeded without meeting its call fault; correct or remove the rule",
        )),
        _ => Ok(()),
    }
}

/// `runtime` is the directory in which the daemon records a fence.
pub(crate) fn exit_error(pid: Pid, status: WaitStatus, runtime: &Path) -> CommandError {
    if status.exit_status() == Some(SELF_FENCE_STATUS) {
        let records = FenceRecord::all(runtime);
        let record =
            records.iter().find(|one| u64::from(pid.as_raw_nonzero().get().unsigned_abs()) == one.pid);
        let why = record.map_or("no reason was recorded", FenceRecord::reason);
        return CommandError::with_status(86, format!("the node was fenced: {why}"));
    }
    let how = match (status.exit_status(), status.terminating_signal()) {
        (Some(0 | UNUSED_FAULT_STATUS), _) => "it was stopped".into(),
        (_, Some(signal)) => format!("killed by signal {signal}"),
        (code, None) => format!("exit status {}", code.unwrap_or_default()),
    };
    sandbox_error("the sandbox was shut down because the daemon exited", how)
}

/// Shuts the daemon down cleanly, so that other nodes see it leave its regions. A paused daemon is resumed
/// first. Returns its wait status, or `None` if it did not exit in time.
pub(crate) fn stop(daemon: Pid, syslog: Option<&syslog::Forwarder>) -> Option<WaitStatus> {
    let process = ProcessHandle::open_existing(daemon).ok()?;
    // This daemon discards SIGTERM, which may have been sent to all processes.
    let _ = kill_process(daemon, Signal::POWER);
    let _ = kill_process(daemon, Signal::CONT);

    let mut waited = Duration::ZERO;
    while waited < SHUTDOWN_TIMEOUT && !process.has_exited(LOG_POLL_INTERVAL) {
        // The daemon may only be waiting for a slow reader of its `--trace` output.
        let is_log_blocked = syslog.is_some_and(syslog::Forwarder::is_log_blocked);
        waited = if is_log_blocked { Duration::ZERO } else { waited + LOG_POLL_INTERVAL };
    }
    waitpid(Some(daemon), WaitOptions::NOHANG).ok()?.map(|(_, status)| status)
}
