//! The sandbox's init process, which sets up the sandbox, starts the daemon and the command, and shuts them
//! down.

use std::ffi::OsString;
use std::fs::{DirEntry, File};
use std::io::Write;
use std::os::fd::{OwnedFd, RawFd};
use std::path::Path;

use rustix::fs::Mode;
use rustix::process::{Pid, WaitOptions, WaitStatus, umask, wait, waitpid};
use uo2cb_control::listen;
use uo2cb_node::{HeartbeatProxies, mountpoint};
use uo2cb_process::log_file::open_log;
use uo2cb_process::{print_text, set_title, spawn};
use uo2cb_sys::error::CommandError;
use uo2cb_sys::process_tree;

use super::daemon::{self, stop};
use super::parent_link::{ExitReason, Message, ParentLink};
use super::{syslog, user_command};
use crate::config::{Net, Sandbox, TreeSource};
use crate::disks::{self, Disk};
use crate::kernel_modules::{self, module_files};
use crate::namespaces::{self, capabilities};
use crate::paths;
use crate::reset::InitialState;
use crate::rootfs::new_files::WorkingDir;
use crate::rootfs::{self, host_identity};
use crate::support::errors::sandbox_error;

/// Runs the command. If this process is PID 1, the kernel kills all other processes in the PID namespace when it exits.
pub(crate) fn supervise(
    mut sandbox: Sandbox,
    net: Option<File>,
    parent: &ParentLink,
    argv: &[OsString],
) -> Result<(), CommandError> {
    let joined = matches!(sandbox.trees, TreeSource::Joined);
    // In a joined sandbox, this process must survive the parent in order to kill the command's process group.
    if !joined {
        parent.die_with_parent()?;
    }
    let working_dir = WorkingDir::open(&sandbox);

    // The loop devices stay attached as long as `disks` is alive.
    let Resources { mut disks, images: _images, file_server, daemon, syslog, proxies: _proxies } =
        if joined { Resources::default() } else { create(&mut sandbox, net.as_ref())? };
    let stop = |daemon| stop(daemon, syslog.as_ref());
    // A lab node uses the host's network by default, and its commands must not reconfigure that network.
    // `uo2cb run --net host` may reconfigure it, because the user has explicitly asked for the host's
    // network.
    let protect_network = sandbox.net == Net::Host && !matches!(sandbox.trees, TreeSource::Start { .. });

    synchronize()?;
    let new_files = working_dir.and_then(WorkingDir::watch);

    let environment = std::mem::take(&mut sandbox.environment);
    // If the command cannot be started, shut the daemon down cleanly, so that other nodes see this node
    // leave.
    let started = match capabilities::restrict(protect_network) {
        Ok(()) => user_command::prepare(argv, environment, &disks, parent).and_then(|(command, calls)| {
            if joined {
                let child = command.start()?;
                serve_in_background(|| calls.serve()).map(|()| child)
            } else {
                spawn("statfs", || calls.serve()).and_then(|()| command.start())
            }
        }),
        Err(error) => Err(sandbox_error("cannot drop the command's capabilities", error)),
    };
    if started.is_err() {
        if let Some(daemon) = daemon {
            stop(daemon);
        }
    }
    let child = started?;

    if sandbox.persistent_etc.is_some() {
        spawn("etc-sync", host_identity::synchronize_periodically)?;
    }
    parent.forward_signals(child)?;

    let status = wait_for_command(Some(child), daemon, file_server);
    let has_succeeded = status.as_ref().is_ok_and(|status| status.exit_status() == Some(0));
    let copied = new_files.map_or(Ok(()), |files| files.copy_to_host(has_succeeded));
    let status = status?;
    let mut reason = match copied.and(synchronize()).map_err(CommandError::for_wrapper) {
        Ok(()) => ExitReason::of(status),
        Err(fail) => ExitReason::Failed(fail.code, fail.message),
    };
    if protect_network && status.exit_status() != Some(0) && capabilities::uses_network_tool(argv) {
        let _ = writeln!(
            std::io::stderr(),
            "uo2cb: hint: this lab uses the host's network, which commands cannot change; \
             `lab up --net namespaces` gives each node its own"
        );
    }

    for error in disks::write_back::write_back(&disks) {
        if matches!(reason, ExitReason::Exited(0)) {
            reason = ExitReason::Failed(error.code, error.message);
        } else {
            error.report();
        }
    }
    disks.iter_mut().for_each(Disk::warn_of_partitions);

    // Report the command's exit to the parent process now. From then on, a repeated signal to the parent kills the
    // whole sandbox, so the user need not wait for the daemon's shutdown.
    parent.send(&Message::Ended(reason));

    if let Some(daemon) = daemon {
        daemon::explain_failure(daemon, status, Path::new(paths::RUNTIME_DIR));
        if let Some(stopped) = stop(daemon) {
            daemon::check_stop(daemon, stopped, has_succeeded, Path::new(paths::RUNTIME_DIR))?;
        }
    }
    if let Some(syslog) = syslog {
        syslog.finish();
    }
    Ok(())
}

/// Keeps a sandbox without a command alive. See [`Sandbox::hold_on_lab_node`].
pub(crate) fn hold(
    mut sandbox: Sandbox,
    net: Option<File>,
    parent: &ParentLink,
    socket_name: &Path,
) -> Result<(), CommandError> {
    parent.die_with_parent()?;
    let resources = create(&mut sandbox, net.as_ref())?;
    synchronize()?;
    spawn("etc-sync", host_identity::synchronize_periodically)?;

    let path = Path::new(paths::RUNTIME_DIR).join(socket_name);
    let socket = listen(&path).map_err(|error| CommandError::at(&path, error))?;
    // Clients connect only to learn this process's PID.
    spawn("holder", move || socket.incoming().for_each(drop))?;

    // From now on, the parent forwards signals instead of terminating the sandbox. They have no recipient.
    parent.send(&Message::Started);
    print_text("ready\n");
    wait_for_command(None, resources.daemon, resources.file_server).map(drop)
}

fn synchronize() -> Result<(), CommandError> {
    host_identity::synchronize().map_err(|error| sandbox_error("cannot update the node's /etc", error))
}

/// Reaps children until the command exits. Fails if the daemon or the file server exits first.
fn wait_for_command(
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

/// Calls `serve` in a process that the init of a joined sandbox adopts. That process handles the intercepted system
/// calls for as long as the command's background processes run.
fn serve_in_background(serve: impl FnOnce()) -> Result<(), CommandError> {
    let failed = |error| sandbox_error("cannot start the process that handles statfs(2)", error);
    if let Some(child) = process_tree::fork().map_err(failed)? {
        let status = waitpid(Some(child), WaitOptions::empty()).map_err(|errno| failed(errno.into()))?;
        return match status.and_then(|(_, status)| status.exit_status()) {
            Some(0) => Ok(()),
            errno => Err(failed(std::io::Error::from_raw_os_error(errno.unwrap_or(libc::EINTR)))),
        };
    }

    let _ = rustix::process::setsid();
    detach_from_caller();
    set_title(c"statfs-server");
    match process_tree::fork() {
        Ok(None) => serve(),
        Ok(Some(_)) => {}
        Err(error) => process_tree::exit_forked(error.raw_os_error().unwrap_or(libc::EAGAIN)),
    }
    process_tree::exit_forked(0)
}

#[derive(Default)]
struct Resources {
    disks: Vec<Disk>,
    /// The descriptors through which a node opens the images of the file disks.
    images: Vec<OwnedFd>,
    file_server: Option<Pid>,
    daemon: Option<Pid>,
    syslog: Option<syslog::Forwarder>,
    proxies: Option<HeartbeatProxies>,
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
        sandbox.log.path = std::fs::canonicalize(&sandbox.log.path)
            .map_err(|error| sandbox_error("cannot resolve the path of the log", error))?;
    }

    let disks = disks::open(&sandbox.devices).map_err(|error| sandbox_error("--device", error))?;
    let images = sandbox.devices.iter().filter_map(|device| std::fs::canonicalize(&device.path).ok());
    sandbox.shared_paths.extend(images.filter(|image| image.is_file()));

    let (file_server, images) = with_standard_umask(|| rootfs::build(sandbox, &disks, &program))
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
    Ok(Resources { disks, images, file_server: Some(file_server), daemon, syslog: Some(syslog), proxies })
}

/// Runs `create`, whose new files must be accessible to all users, regardless of the caller's umask.
fn with_standard_umask<T>(create: impl FnOnce() -> T) -> T {
    let mask = umask(Mode::from_raw_mode(0o022));
    let result = create();
    umask(mask);
    result
}

fn set_up_modules(unloaded: bool) -> std::io::Result<()> {
    module_files::set_up()?;
    if unloaded { kernel_modules::unload_all() } else { kernel_modules::load_active_heartbeat() }
}

/// Releases the descriptors and the working directory that were inherited from the caller. If this process
/// kept an inherited pipe open, for example, the caller would have to wait for it to exit.
pub(crate) fn detach_from_caller() {
    if let Ok(null) = File::options().read(true).write(true).open("/dev/null") {
        let _ = rustix::stdio::dup2_stdin(&null);
        let _ = rustix::stdio::dup2_stdout(&null);
        let _ = rustix::stdio::dup2_stderr(&null);
    }

    let number = |entry: std::io::Result<DirEntry>| entry.ok()?.file_name().to_str()?.parse().ok();
    let open: Vec<RawFd> =
        std::fs::read_dir("/proc/self/fd").into_iter().flatten().filter_map(number).collect();
    for fd in open.into_iter().filter(|fd| *fd > 2) {
        // This process sets `FD_CLOEXEC` on all descriptors that it opens, so a descriptor without that flag
        // is inherited.
        // SAFETY: the calls take no pointers, and nothing in this process uses the inherited descriptors.
        unsafe {
            if libc::fcntl(fd, libc::F_GETFD) == 0 {
                libc::close(fd);
            }
        }
    }

    let _ = std::env::set_current_dir("/");
}
