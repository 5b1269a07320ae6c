//! Enters the namespaces of a node, so that `lab run` can start a command on it.
//!
//! With `lab run --shared-namespaces`, the commands on a node all enter one sandbox, so they also share a PID namespace
//! and /run. The first such command creates the sandbox with `lab run --hold`. That sandbox has no command, and
//! exits with the node. Its init is the holder: later commands learn its PID by connecting to its socket.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::process::CommandExt;
use std::process::Stdio;

use rustix::fs::{FlockOperation, flock};
use rustix::process::{PidfdFlags, pidfd_open, setsid};
use rustix::thread::{ThreadNameSpaceType, move_into_link_name_space, move_into_thread_name_spaces};
use uo2cb_control::Client;
use uo2cb_process::daemonize::close_inherited;
use uo2cb_protocol::host_name;
use uo2cb_sandbox::namespaces::shm;
use uo2cb_sys::process_tree;

use crate::client::{CommandFailure, command};
use crate::rpc::NodeEntry;
use crate::state_dir::LabDir;

/// The namespace types in which the sandbox may differ from the caller, with their names in `/proc/PID/ns`.
const NAMESPACES: [(&str, ThreadNameSpaceType); 7] = [
    ("user", ThreadNameSpaceType::USER),
    ("ipc", ThreadNameSpaceType::INTER_PROCESS_COMMUNICATION),
    ("uts", ThreadNameSpaceType::HOST_NAME_AND_NIS_DOMAIN_NAME),
    ("net", ThreadNameSpaceType::NETWORK),
    ("pid", ThreadNameSpaceType::PROCESS_ID),
    ("time", ThreadNameSpaceType::TIME),
    ("mnt", ThreadNameSpaceType::MOUNT),
];

/// Enters the namespaces of a node. Returns a mount of the node's /dev/shm for the command's sandbox. Returns
/// `None` if `plain` is set, because `lab run --no-sandbox` uses no sandbox.
pub fn enter(entry: &NodeEntry, plain: bool) -> io::Result<Option<OwnedFd>> {
    // Open all namespaces before entering any, because the supervisor may not be visible in /proc afterwards.
    let open = |fd| File::open(format!("/proc/{}/fd/{fd}", entry.supervisor_pid));
    let mut namespaces = Vec::new();
    // A command that the supervisor has started is already there, and setns(2) would fail.
    let user_namespace = |process: &str| fs::read_link(format!("/proc/{process}/ns/user")).ok();
    if entry.in_user_namespace && user_namespace("self") != user_namespace(&entry.supervisor_pid.to_string())
    {
        for name in ["user", "mnt"] {
            namespaces.push(File::open(format!("/proc/{}/ns/{name}", entry.supervisor_pid))?);
        }
    }
    for fd in [entry.network, entry.ipc].into_iter().flatten() {
        namespaces.push(open(fd)?);
    }
    let shm = match entry.shm {
        Some(fd) if !plain => Some(shm::clone_mount(&open(fd)?)?),
        _ => None,
    };

    for namespace in &namespaces {
        move_into_link_name_space(namespace.as_fd(), None)?;
    }
    Ok(shm)
}

/// Enters the shared sandbox of the node whose daemon has the PID `daemon`. Starts the sandbox if it does not
/// exist yet.
pub fn join(lab_dir: &LabDir, node: u8, daemon: u32) -> io::Result<()> {
    let name = format!("{daemon}.shared");
    let socket = lab_dir.runtime_dir().join(&name);
    let holder = || Client::connect(&socket).ok()?.pid().and_then(process_tree::to_pid);

    // Only one of several concurrent commands may start the holder.
    let lock = File::open(lab_dir.runtime_dir())?;
    flock(&lock, FlockOperation::LockExclusive)?;
    let holder = match holder() {
        Some(holder) => holder,
        None => {
            start_holder(lab_dir, node, &name)?;
            holder().ok_or(io::ErrorKind::NotFound)?
        }
    };
    drop(lock);

    let mut differing = ThreadNameSpaceType::empty();
    for (name, kind) in NAMESPACES {
        // setns(2) fails for a user namespace that the caller is already in, so enter only the namespaces
        // that differ.
        let namespace = |process: &str| fs::read_link(format!("/proc/{process}/ns/{name}"));
        match (namespace("self"), namespace(&holder.to_string())) {
            // The kernel does not support this namespace type.
            (Err(error), _) if error.kind() == io::ErrorKind::NotFound => {}
            (own, theirs) => differing.set(kind, own? != theirs?),
        }
    }

    Ok(move_into_thread_name_spaces(pidfd_open(holder, PidfdFlags::empty())?.as_fd(), differing)?)
}

/// Starts the shared sandbox. Returns when the holder listens on its socket.
fn start_holder(lab_dir: &LabDir, node: u8, name: &str) -> io::Result<()> {
    let mut command = command(lab_dir.path())?;
    command.args(["run", &host_name(node), "--hold", name]).current_dir("/");
    close_inherited(&mut command).stdout(Stdio::piped()).stderr(Stdio::piped());
    // Make `lab run` a session leader, so that it outlives the process that started it.
    // SAFETY: between fork and exec, the closure only makes one system call.
    unsafe { command.pre_exec(|| Ok(setsid().map(drop)?)) };

    let mut child = command.spawn()?;
    let mut line = String::new();
    if let Some(output) = child.stdout.take() {
        BufReader::new(output).read_line(&mut line)?;
    }
    if !line.is_empty() {
        return Ok(());
    }
    Err(io::Error::other(CommandFailure::from(child.wait_with_output()?).message()))
}
