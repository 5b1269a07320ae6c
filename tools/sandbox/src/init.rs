//! The sandbox's init process, which sets up the sandbox, starts the daemon and the command, and shuts them
//! down.

use std::ffi::OsString;
use std::fs::{DirEntry, File};
use std::io::{Read, Write};
use std::os::fd::RawFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use rustix::fs::Mode;
use rustix::process::{
    Pid, PidfdFlags, Signal, WaitOptions, WaitStatus, kill_process, pidfd_open, pidfd_send_signal,
    set_parent_process_death_signal, setsid, umask, wait, waitpid,
};
use serde::{Deserialize, Serialize};
use uo2cb_node::{CRASH_STATUS, HeartbeatProxies, mountpoint};
use uo2cb_process::daemonize::is_peer_closed;
use uo2cb_process::log_file::open_log;
use uo2cb_process::{json_line, spawn};
use uo2cb_sys::error::CommandError;

use super::disk_images::{self, Disk};
use super::isolation::capabilities;
use super::{
    Net, Sandbox, TreeSource, daemon_process, host_identity, kernel_modules, module_files, namespaces,
    partition_devices, paths, rootfs, syslog, user_command,
};
use crate::config::sandbox_error;

/// How long the daemon may take to leave its heartbeat regions. After that, all remaining processes are
/// killed.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(15);

/// A message from init to the parent process, sent as one line of JSON.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Message {
    /// The command is about to start in the process group of the parent process. From now on, signals that
    /// the parent receives are meant for the command.
    Starting,
    Ended(ExitReason),
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum ExitReason {
    Exited(i32),
    Killed(i32),
    /// The sandbox itself failed. Holds the exit status and the error message.
    Failed(u8, String),
}

impl ExitReason {
    pub(super) fn of(status: WaitStatus) -> Self {
        match (status.exit_status(), status.terminating_signal()) {
            (Some(code), _) => Self::Exited(code),
            (None, signal) => Self::Killed(signal.unwrap_or(libc::SIGKILL)),
        }
    }
}

pub(super) fn send(mut parent: &UnixStream, message: &Message) -> Result<(), CommandError> {
    parent.write_all(json_line(message).as_bytes()).map_err(parent_error)
}

fn parent_error(error: std::io::Error) -> CommandError {
    sandbox_error("cannot communicate with the sandbox's parent process", error)
}

/// Runs the command and exits. If this process is PID 1, the kernel then kills all other processes in the PID
/// namespace.
pub(super) fn run(sandbox: Sandbox, net: Option<File>, parent: UnixStream, command: &[OsString]) -> ! {
    tune_allocator();

    report_and_exit(&parent, supervise(sandbox, net, &parent, command))
}

/// Adapts glibc's allocator to a process that serves FUSE file systems, including its own /proc/sys.
fn tune_allocator() {
    for (parameter, value) in [
        // Each FUSE session allocates zeroed buffers of 16 MiB. When the first one is freed, glibc would raise
        // this threshold, take the next ones from the heap, and clear them with memset(3).
        (libc::M_MMAP_THRESHOLD, 128 << 10),
        // Never shrink a heap. free(3) would read /proc/sys/vm/overcommit_memory with the arena locked, and
        // deadlock with the thread that serves that file.
        (libc::M_TRIM_THRESHOLD, libc::c_int::MAX),
    ] {
        // SAFETY: mallopt(3) takes no pointers, and no other thread exists yet.
        unsafe { libc::mallopt(parameter, value) };
    }
}

pub(super) fn report_and_exit(parent: &UnixStream, result: Result<(), CommandError>) -> ! {
    if let Err(fail) = result.map_err(CommandError::for_wrapper) {
        let _ = send(parent, &Message::Ended(ExitReason::Failed(fail.code, fail.message)));
    }
    std::process::exit(0)
}

fn supervise(
    mut sandbox: Sandbox,
    net: Option<File>,
    parent: &UnixStream,
    argv: &[OsString],
) -> Result<(), CommandError> {
    let joined = matches!(sandbox.trees, TreeSource::Joined);
    // Die with the parent, except with `lab run --shared-namespaces`. There, only the command is killed when the parent
    // exits. This process must survive to handle the intercepted system calls of the command's descendants.
    let result = set_parent_process_death_signal((!joined).then_some(Signal::KILL));
    result.map_err(|errno| sandbox_error("cannot set the parent-death signal", errno))?;
    if is_peer_closed(parent) {
        std::process::exit(0);
    }

    // The loop devices stay attached as long as `disks` is alive.
    let Resources { disks, daemon, syslog, proxies: _proxies } =
        if joined { Resources::default() } else { create(&mut sandbox, net.as_ref())? };
    let stop = |daemon| stop(daemon, syslog.as_ref());
    // A lab node uses the host's network by default, and its commands must not reconfigure that network.
    // `uo2cb run --net host` may reconfigure it, because the user has explicitly asked for the host's
    // network.
    let protect_network = sandbox.net == Net::Host && !matches!(sandbox.trees, TreeSource::Start { .. });

    let synchronize = || {
        host_identity::synchronize().map_err(|error| sandbox_error("cannot update the node's /etc", error))
    };
    synchronize()?;
    send(parent, &Message::Starting)?;

    let environment = std::mem::take(&mut sandbox.environment);
    // If the command cannot be started, shut the daemon down cleanly, so that other nodes see this node
    // leave.
    let started = match capabilities::restrict(protect_network) {
        Ok(()) => user_command::start(argv, environment, partition_devices::handler(&disks)),
        Err(error) => Err(sandbox_error("cannot drop the command's capabilities", error)),
    };
    if started.is_err() {
        if let Some(daemon) = daemon {
            stop(daemon);
        }
    }
    let (child, syscall_thread) = started?;

    if sandbox.persistent_etc.is_some() {
        spawn("etc-sync", host_identity::synchronize_periodically)?;
    }
    leave_callers_session();

    forward_signals(parent, child, joined)?;

    let status = loop {
        match wait(WaitOptions::empty()) {
            Ok(Some((pid, status))) if pid == child => break status,
            Ok(Some((pid, status))) if Some(pid) == daemon => {
                return Err(daemon_process::exit_error(pid, status, Path::new(paths::RUNTIME_DIR)));
            }
            // An orphan was reaped, or the call was interrupted.
            Ok(_) | Err(rustix::io::Errno::INTR) => {}
            Err(errno) => return Err(sandbox_error("cannot wait for the command", errno)),
        }
    };

    let reason = match synchronize().map_err(CommandError::for_wrapper) {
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

    if joined {
        detach_from_caller();
    }
    // Report the command's exit to the parent process now. From then on, a signal to the parent kills the
    // whole sandbox, so the user need not wait for the daemon's shutdown.
    let _ = send(parent, &Message::Ended(reason));
    if joined {
        // Background processes of the command still need their intercepted system calls to be handled.
        let _ = syscall_thread.join();
        return Ok(());
    }

    if let Some(daemon) = daemon {
        if let Some(status) = stop(daemon) {
            if status.exit_status() == Some(CRASH_STATUS) {
                // The daemon has self-fenced and its trees are gone, which probably made the command fail.
                // Report the fence instead of the command's status.
                return Err(daemon_process::exit_error(daemon, status, Path::new(paths::RUNTIME_DIR)));
            }
        }
    }
    if let Some(syslog) = syslog {
        syslog.finish();
    }
    Ok(())
}

/// Makes terminal signals reach the command but not this process.
///
/// A new process group would not be enough. The command would then link the caller's group to another group of the
/// session. If the caller's group has no other such link, as under setsid(1), the command's exit would orphan it, and
/// the kernel would send SIGHUP if a member is stopped.
pub(super) fn leave_callers_session() {
    // This fails only for the leader of a process group, which a forked child is not.
    let _ = setsid();
}

/// Starts a thread that passes on the signals that the parent process reports. With `dies_with_parent`, the thread
/// also kills `child` when the parent exits.
pub(super) fn forward_signals(
    parent: &UnixStream,
    child: Pid,
    dies_with_parent: bool,
) -> Result<(), CommandError> {
    let mut signals = parent.try_clone().map_err(parent_error)?;
    let command = pidfd_open(child, PidfdFlags::empty())
        .map_err(|errno| sandbox_error("cannot open a pidfd for the command", errno))?;
    let forward = move || {
        let mut signal = [0];
        while signals.read_exact(&mut signal).is_ok() {
            if let Some(signal) = Signal::from_named_raw(signal[0].into()) {
                let _ = pidfd_send_signal(&command, signal);
            }
        }
        if dies_with_parent {
            let _ = pidfd_send_signal(&command, Signal::KILL);
        }
    };
    spawn("signals", forward)
}

#[derive(Default)]
struct Resources {
    disks: Vec<Disk>,
    daemon: Option<Pid>,
    syslog: Option<syslog::Forwarder>,
    proxies: Option<HeartbeatProxies>,
}

fn create(sandbox: &mut Sandbox, net: Option<&File>) -> Result<Resources, CommandError> {
    let ipc = !matches!(sandbox.trees, TreeSource::Mounted { ipc: true, .. });
    namespaces::enter(sandbox, net, ipc).map_err(|error| namespaces::creation_error(&error))?;
    // Fail early if mounting is not permitted, because all further steps need it.
    mountpoint::may_mount(true)?;

    let program =
        std::env::current_exe().map_err(|error| sandbox_error("cannot find the uo2cb executable", error))?;
    if sandbox.log.persistent {
        // Open the log before changing the root, because the log's directory may not exist in the sandbox.
        open_log(&sandbox.log.path)?;
        sandbox.log.path = std::fs::canonicalize(&sandbox.log.path)
            .map_err(|error| sandbox_error("cannot resolve the path of the log", error))?;
    }

    let disks = disk_images::open(&sandbox.devices).map_err(|error| sandbox_error("--device", error))?;
    let images = sandbox.devices.iter().filter_map(|device| std::fs::canonicalize(&device.path).ok());
    sandbox.shared_paths.extend(images.filter(|image| image.is_file()));

    with_standard_umask(|| rootfs::build(sandbox, &disks, &program))
        .map_err(|error| sandbox_error("cannot set up the sandbox's file systems", error))?;

    let log = open_log(&sandbox.log.path)?;
    let syslog = syslog::start(log, sandbox.log.json)
        .map_err(|error| sandbox_error("cannot create /dev/log", error))?;

    let (daemon, proxies) = if let TreeSource::Start { options, modules_unloaded, .. } = &sandbox.trees {
        let daemon = daemon_process::start(&program, options, &sandbox.log.path)?;
        if let Err(error) = with_standard_umask(|| set_up_modules(*modules_unloaded)) {
            stop(daemon, Some(&syslog));
            return Err(sandbox_error("cannot set up the emulated modules", error));
        }
        (Some(daemon), None)
    } else {
        let failed = |error| sandbox_error("cannot create the socket for heartbeat threads", error);
        (None, Some(HeartbeatProxies::serve(Path::new(paths::RUNTIME_DIR)).map_err(failed)?))
    };
    Ok(Resources { disks, daemon, syslog: Some(syslog), proxies })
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
    if unloaded { kernel_modules::unload_all() } else { Ok(()) }
}

/// Releases the descriptors and the working directory that were inherited from the caller. If this process
/// kept an inherited pipe open, for example, the caller would have to wait for it to exit.
pub(super) fn detach_from_caller() {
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

/// Shuts the daemon down cleanly, so that other nodes see it leave its regions. A paused daemon is resumed
/// first. Returns its wait status, or `None` if it did not exit in time.
pub(super) fn stop(daemon: Pid, syslog: Option<&syslog::Forwarder>) -> Option<WaitStatus> {
    let mut deadline = Instant::now() + SHUTDOWN_TIMEOUT;
    let _ = kill_process(daemon, Signal::TERM);
    let _ = kill_process(daemon, Signal::CONT);
    loop {
        // Extend the deadline while the log is blocked, because the daemon may only be waiting for a slow
        // reader of its `--trace` output.
        if syslog.is_some_and(syslog::Forwarder::is_log_blocked) {
            deadline = Instant::now() + SHUTDOWN_TIMEOUT;
        }
        match waitpid(Some(daemon), WaitOptions::NOHANG) {
            Ok(None) if Instant::now() < deadline => thread::sleep(Duration::from_millis(1)),
            result => return result.ok().flatten().map(|(_, status)| status),
        }
    }
}
