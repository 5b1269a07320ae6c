//! The sandbox's init process, which sets up the sandbox, starts the daemon and the command, and shuts them
//! down.

use std::ffi::OsString;
use std::fs::{self, File};
use std::path::Path;

use rustix::fs::Mode;
use rustix::process::{Pid, WaitOptions, WaitStatus, umask, wait};
use uo2cb_node::{HeartbeatProxies, mountpoint};
use uo2cb_process::log_file::open_log;
use uo2cb_process::{print_text, spawn};
use uo2cb_sys::error::CommandError;

use super::daemon::{self, stop};
use super::parent_link::{Message, ParentLink};
use super::{syslog, user_command};
use crate::config::{Sandbox, TreeSource};
use crate::disks::{self, Disk};
use crate::kernel_modules::{self, module_files};
use crate::namespaces::{self, capabilities};
use crate::paths;
use crate::reset::InitialState;
use crate::rootfs;
use crate::rootfs::new_files::WorkingDir;
use crate::support::errors::sandbox_error;

/// Runs the command. The kernel kills all other processes in the PID namespace when this one exits.
pub(crate) fn supervise(
    mut sandbox: Sandbox,
    net: Option<File>,
    parent: &ParentLink,
    argv: &[OsString],
) -> Result<(), CommandError> {
    parent.die_with_parent()?;
    let working_dir = WorkingDir::open(&sandbox);

    let Resources { mut disks, file_server, daemon, syslog, .. } = create(&mut sandbox, net.as_ref())?;
    let stop = |daemon| stop(daemon, Some(&syslog));
    let new_files = working_dir.and_then(WorkingDir::watch);

    // If the command cannot be started, shut the daemon down cleanly, so that other nodes see this node
    // leave. With `--net host`, the user has explicitly asked for the host's network, and may reconfigure it.
    let started = match capabilities::restrict(false) {
        Ok(()) => user_command::prepare(argv, sandbox.environment, parent)
            .and_then(|(command, calls)| spawn("statfs", || calls.serve()).and_then(|()| command.start())),
        Err(error) => Err(sandbox_error("cannot drop the command's capabilities", error)),
    };
    if started.is_err() {
        if let Some(daemon) = daemon {
            stop(daemon);
        }
    }
    let child = started?;
    parent.forward_signals(child)?;

    let status = match wait_for_command(Some(child), daemon, Some(file_server)) {
        Ok(status) => status,
        Err(error) => return new_files.map_or(Ok(()), |files| files.copy_to_host(false)).and(Err(error)),
    };
    let has_succeeded = status.exit_status() == Some(0);
    let reason = user_command::finish(status, new_files, &mut disks);

    // Report the command's exit to the parent process now. From then on, a repeated signal to the parent kills the
    // whole sandbox, so the user need not wait for the daemon's shutdown.
    parent.send(&Message::Ended(reason));

    if let Some(daemon) = daemon {
        daemon::explain_failure(daemon, status, Path::new(paths::RUNTIME_DIR));
        if let Some(stopped) = stop(daemon) {
            daemon::check_stop(daemon, stopped, has_succeeded, Path::new(paths::RUNTIME_DIR))?;
        }
    }
    syslog.finish();
    Ok(())
}

/// Keeps a sandbox without a command alive. See [`Sandbox::hold_on_lab_node`].
pub(crate) fn hold(mut sandbox: Sandbox, net: Option<File>, parent: &ParentLink) -> Result<(), CommandError> {
    parent.die_with_parent()?;
    // /proc is still the host's.
    let pid = fs::read_link("/proc/self").map_err(|error| sandbox_error("cannot read /proc/self", error))?;
    let resources = create(&mut sandbox, net.as_ref())?;

    // From now on, the parent forwards signals instead of terminating the sandbox. They have no recipient.
    parent.send(&Message::Started);
    print_text(&format!("{}\n", pid.display()));
    wait_for_command(None, resources.daemon, Some(resources.file_server)).map(drop)
}

/// Reaps children until the command exits. Fails if the daemon or the file server exits first.
pub(super) fn wait_for_command(
    command: Option<Pid>,
    daemon: Option<Pid>,
    file_server: Option<Pid>,
) -> Result<WaitStatus, CommandError> {
    loop {
        match wait(WaitOptions::empty()) {
            Ok(Some((pid, status))) if Some(pid) == command => return Ok(status),
            Ok(Some((pid, status))) if Some(pid) == daemon => {
                return Err(daemon::exit_error(pid, status, Path::new(paths::RUNTIME_DIR)));
            }
            Ok(Some((pid, _))) if Some(pid) == file_server => {
                return Err(sandbox_error("the sandbox was terminated", "its file server was killed"));
            }
            // An orphan was reaped, or the call was interrupted.
            Ok(_) | Err(rustix::io::Errno::INTR) => {}
            Err(errno) => return Err(sandbox_error("cannot wait for the command", errno)),
        }
    }
}

struct Resources {
    disks: Vec<Disk>,
    file_server: Pid,
    daemon: Option<Pid>,
    syslog: syslog::Forwarder,
    _proxies: Option<HeartbeatProxies>,
}

fn create(sandbox: &mut Sandbox, net: Option<&File>) -> Result<Resources, CommandError> {
    let ipc = !matches!(sandbox.trees, TreeSource::Mounted { ipc: true, .. });
    namespaces::enter(sandbox, net, ipc).map_err(|error| namespaces::creation_error(&error))?;
    // Fail early if mounting is not permitted, because all further steps need it.
    mountpoint::may_mount()?;

    let program =
        std::env::current_exe().map_err(|error| sandbox_error("cannot find the uo2cb executable", error))?;
    if sandbox.log.persistent {
        // Open the log before changing the root, because the log's directory may not exist in the sandbox.
        open_log(&sandbox.log.path)?;
        sandbox.log.path = fs::canonicalize(&sandbox.log.path)
            .map_err(|error| sandbox_error("cannot resolve the path of the log", error))?;
    }

    let mut disks = disks::open(&sandbox.devices).map_err(|error| sandbox_error("--device", error))?;
    sandbox.shared_paths.extend(disks::images(&sandbox.devices));

    let file_server = with_standard_umask(|| rootfs::build(sandbox, &mut disks, &program))
        .map_err(|error| sandbox_error("cannot set up the sandbox's file systems", error))?;

    let log = open_log(&sandbox.log.path)?;
    let syslog = syslog::start(log, sandbox.log.json)
        .map_err(|error| sandbox_error("cannot create /dev/log", error))?;

    let (daemon, proxies) = if let TreeSource::Start { daemon: config, modules_unloaded, .. } = &sandbox.trees
    {
        let daemon = daemon::start(&program, config, &sandbox.log.path)?;
        if let Err(error) = with_standard_umask(|| set_up_modules(*modules_unloaded)) {
            stop(daemon, Some(&syslog));
            return Err(sandbox_error("cannot set up the emulated modules", error));
        }
        if let Err(error) = InitialState::save_sandbox(sandbox, *modules_unloaded) {
            stop(daemon, Some(&syslog));
            return Err(sandbox_error("cannot record the initial state", error));
        }
        (Some(daemon), None)
    } else {
        let failed = |error| sandbox_error("cannot create the socket for heartbeat threads", error);
        (None, Some(HeartbeatProxies::serve(Path::new(paths::RUNTIME_DIR)).map_err(failed)?))
    };
    Ok(Resources { disks, file_server, daemon, syslog, _proxies: proxies })
}

/// Runs `create`, whose new files must be accessible to all users, regardless of the caller's umask.
pub(super) fn with_standard_umask<T>(create: impl FnOnce() -> T) -> T {
    let mask = umask(Mode::from_raw_mode(0o022));
    let result = create();
    umask(mask);
    result
}

fn set_up_modules(unloaded: bool) -> std::io::Result<()> {
    module_files::set_up()?;
    if unloaded { kernel_modules::unload_all() } else { kernel_modules::load_active_heartbeat() }
}
