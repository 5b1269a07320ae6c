//! Implements `lab run --join`, which lets the commands on a node share a PID namespace and /run.
//!
//! The commands join an ordinary sandbox. That sandbox runs a [`Holder`], a process whose only job is to keep
//! the sandbox alive. The first joining command starts the holder, which exits with the node. Later commands
//! learn the holder's PID by connecting to its socket.

use std::env;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader};
use std::os::fd::AsFd;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Stdio;

use clap::Args;
use rustix::fs::{FlockOperation, flock};
use rustix::process::{PidfdFlags, pidfd_open, setsid};
use rustix::thread::{ThreadNameSpaceType, move_into_thread_name_spaces};
use uo2cb::control::{Client, listen};
use uo2cb_lab::LabDir;
use uo2cb_lab::client::{CommandFailure, command};
use uo2cb_process::print_text;
use uo2cb_sys::error::CommandError;
use uo2cb_sys::process_tree;

const RUNTIME_DIR_VAR: &str = "UO2CB_RUNTIME_DIR";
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

/// Keep the sandbox alive that a node's --join commands share
#[derive(Args)]
pub(crate) struct Holder {
    /// Name of the socket in the runtime directory
    name: OsString,
}

impl Holder {
    pub(super) fn run(&self) -> Result<(), CommandError> {
        let runtime_dir = PathBuf::from(env::var_os(RUNTIME_DIR_VAR).unwrap_or_default());
        let socket =
            listen(&runtime_dir.join(&self.name)).map_err(|error| CommandError::new(error.to_string()))?;
        print_text("ready\n");
        // Clients connect only to learn this process's PID.
        socket.incoming().for_each(drop);
        Ok(())
    }
}

/// Enters the shared sandbox of the node whose daemon has the PID `daemon`. Starts the sandbox if it does not
/// exist yet.
pub(super) fn enter(lab_dir: &LabDir, node: u8, daemon: u32) -> io::Result<()> {
    let name = format!("{daemon}.shared");
    let socket = lab_dir.runtime_dir().join(&name);
    let holder = || Client::connect(&socket).ok()?.pid().and_then(process_tree::to_pid);
    // Only one of several concurrent commands may start the holder.
    let lock = File::open(lab_dir.runtime_dir())?;
    flock(&lock, FlockOperation::LockExclusive)?;
    let holder = match holder() {
        Some(holder) => holder,
        None => start_holder(lab_dir, node, &name)
            .and_then(|()| holder().ok_or(io::ErrorKind::NotFound.into()))?,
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

/// Starts the shared sandbox and the holder process that keeps it alive. Returns when the holder listens on
/// its socket.
fn start_holder(lab_dir: &LabDir, node: u8, name: &str) -> io::Result<()> {
    let mut command = command(lab_dir.path())?;
    command.args(["run", &node.to_string(), "--", "/proc/self/exe", "lab", "hold", name]).current_dir("/");
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    // Make the holder a session leader, so that it outlives the process that started it.
    // SAFETY: between fork and exec, the closure only makes one system call.
    unsafe { command.pre_exec(|| Ok(setsid().map(drop)?)) };
    let mut child = command.spawn()?;
    let mut line = String::new();
    child.stdout.take().map_or(Ok(0), |out| BufReader::new(out).read_line(&mut line))?;
    if !line.is_empty() {
        return Ok(());
    }
    Err(io::Error::other(CommandFailure::from(child.wait_with_output()?).message()))
}
