//! The state of one lab node and the interface to its backend. This module knows nothing about the other
//! nodes or the supervisor. The service's host is a node without a cluster.

use std::collections::HashSet;
use std::fmt::Display;
use std::fs::{DirBuilder, File, Permissions};
use std::io::{self, BufRead};
use std::net::SocketAddrV4;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal};
use uo2cb_fast_clock::unix_now;
use uo2cb_process::daemonize::Report;
use uo2cb_protocol::{LabNode, LabNodeState, SERVICE, Time, host_name, make};
use uo2cb_sys::error::CommandError;
use uo2cb_sys::escape::escape_path;
use uo2cb_sys::process_tree;

use super::node_sandbox::{NodeRoot, WhenReady};
use crate::boot_config::BootConfig;
use crate::rpc::NodeEntry;
use crate::state_dir::LabDir;

/// How long a command may take to exit after SIGTERM.
pub(super) const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(3);

/// Identifies one run of a node, from start to exit, by the node's number and its start count.
pub(super) type Incarnation = (u8, u32);

/// The process or VM that runs a node, together with the commands started on the node. Dropping it kills them
/// all.
pub(super) trait NodeBackend {
    /// The host pid of the daemon or VM.
    fn pid(&self) -> u32;
    /// Sends a signal to the node. SIGKILL kills the node like a power loss, and SIGTERM shuts it down
    /// cleanly. SIGSTOP pauses it until SIGCONT.
    fn signal(&mut self, signal: Signal);
    /// The host processes that a clean shutdown sends SIGTERM, and waits for.
    fn commands(&self) -> HashSet<Pid>;
    /// Whether the host process `pid` runs on this node.
    fn has_process(&self, pid: Pid) -> bool;
    /// Whether the client's connection was forwarded from inside this node's VM.
    fn has_forwarded(&self, _client: &UnixStream) -> bool {
        false
    }
    /// Attaches the client's process to this node, and returns the information that the client needs to enter
    /// the node.
    fn attach_process(&mut self, client: &UnixStream, plain: bool) -> io::Result<NodeEntry>;
    /// Calls `then` once the sandbox exists that `client` has to enter, if there is one. That may be on another thread.
    fn await_sandbox(&mut self, _client: &UnixStream, then: WhenReady) {
        then(Ok(None));
    }
    /// Returns a function that forwards a connection to the guest agent, if this node is a VM.
    fn forwarder(&self) -> Option<Forwarder> {
        None
    }
}

/// A callback that reports a node's state changes from another thread.
pub(super) type StateCallback = Box<dyn Fn(StateChange) + Send + Sync>;

/// A function that forwards a client connection into a VM.
pub(super) type Forwarder = Box<dyn FnOnce(UnixStream) -> io::Result<()> + Send>;

pub(super) enum StateChange {
    /// The node is up. The value is the pid of the process whose exit takes the node down.
    Up(u32),
    /// The node's final state, and the reason.
    Down(LabNodeState, String),
    /// The node has reset itself in this way, and must be killed.
    Reset(String),
    /// The guest kernel has crashed.
    Crashed(String),
    /// A write to the node's log has failed. The node keeps running.
    LogFailed(String),
}

pub(super) struct Node {
    pub(super) num: u8,
    starts: u32,
    pub(super) booted: Time,
    pub(super) state: LabNodeState,
    /// The reason why the node is down. Empty while it is running.
    pub(super) reason: String,
    /// The node that requested the kill of this incarnation, if any.
    pub(super) fenced_by: Option<u8>,
    /// The configuration with which this incarnation has booted.
    pub(super) boot: BootConfig,
    pub(super) root: NodeRoot,
    backend: Option<Box<dyn NodeBackend>>,
    shutdown: Shutdown,
    /// The stack's processes, once a clean shutdown has signaled them.
    stopping_stack: HashSet<Pid>,
}

/// How far the lab has gone in taking a node down.
#[derive(Clone, Copy, PartialEq)]
enum Shutdown {
    NotRequested,
    /// The node's stack has got SIGTERM, and may take until this time.
    Stack(Instant),
    /// The same for the node's other commands.
    Commands(Instant),
    /// The node itself has got SIGTERM. A second one would make it exit immediately and uncleanly.
    Terminated,
    /// The node has got SIGKILL, and no SIGTERM before that.
    Killed,
}

pub(super) fn start_error(num: u8, error: &impl Display) -> CommandError {
    CommandError::new(format!("cannot start {}: {error}", host_name(num)))
}

/// Succeeds if the directory exists from an earlier incarnation.
///
/// The directory is read-only, because the tree is not visible outside the lab's mount namespace or on the host of a
/// VM. A write there would otherwise succeed, but never reach the node.
pub(super) fn create_mount_point(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o755).create(path)?;
    set_mode(path, 0o555)
}

/// Follows no symlink.
pub(super) fn set_mode(dir: &Path, mode: u32) -> io::Result<()> {
    let dir = File::options().read(true).custom_flags(libc::O_DIRECTORY | libc::O_NOFOLLOW).open(dir)?;
    dir.set_permissions(Permissions::from_mode(mode))
}

/// Reads the daemon's reports until its startup report arrives, and returns that report. Returns `None` when
/// the daemon has exited. Failed log writes are passed to `on_change`.
pub(super) fn read_report(output: &mut impl BufRead, on_change: &StateCallback) -> Option<Report> {
    loop {
        let mut line = String::new();
        output.read_line(&mut line).ok()?;
        match serde_json::from_str(&line).ok()? {
            Report::LogFailed { log_error } => on_change(StateChange::LogFailed(log_error)),
            report => return Some(report),
        }
    }
}

impl Node {
    pub(super) fn new(num: u8) -> Self {
        Self {
            num,
            starts: 0,
            booted: Time::default(),
            state: LabNodeState::Stopped,
            reason: String::new(),
            fenced_by: None,
            boot: BootConfig::default(),
            root: NodeRoot::default(),
            backend: None,
            shutdown: Shutdown::NotRequested,
            stopping_stack: HashSet::new(),
        }
    }

    pub(super) fn incarnation(&self) -> Incarnation {
        (self.num, self.starts)
    }

    pub(super) fn pid(&self) -> Option<u32> {
        self.backend.as_ref().map(|backend| backend.pid())
    }

    pub(super) fn is_down(&self) -> bool {
        !matches!(self.state, LabNodeState::Starting | LabNodeState::Up | LabNodeState::Paused)
    }

    pub(super) fn is_service(&self) -> bool {
        self.num == SERVICE
    }

    /// Whether the node has booted, and is not being taken down.
    pub(super) fn is_serving(&self) -> bool {
        matches!(self.state, LabNodeState::Up | LabNodeState::Paused)
            && self.shutdown == Shutdown::NotRequested
    }

    /// Whether the node is down, or has got the signal that takes it down.
    pub(super) fn is_signaled(&self) -> bool {
        self.is_down() || matches!(self.shutdown, Shutdown::Terminated | Shutdown::Killed)
    }

    pub(super) fn is_being_killed(&self) -> bool {
        self.shutdown == Shutdown::Killed && !self.is_down()
    }

    /// Whether the node was killed or fenced before it was told to shut down.
    pub(super) fn was_taken_down_first(&self) -> bool {
        matches!(self.state, LabNodeState::Killed | LabNodeState::Fenced)
            && self.shutdown != Shutdown::Terminated
    }

    /// Whether the node is still setting up a cluster from edited files, and has not been told to stop.
    pub(super) fn is_applying_edits(&self) -> bool {
        self.state == LabNodeState::Starting && self.boot.is_edited && self.shutdown == Shutdown::NotRequested
    }

    /// The error for a node that has booted without its cluster because of a bad file.
    pub(super) fn boot_error(&self) -> Option<String> {
        let num = self.num;
        let error = self.boot.error.as_ref()?;
        Some(format!(
            "n{num} booted without a cluster: {error}; correct the file with `uo2cb lab run {num}`, then stop and \
             start the node"
        ))
    }

    pub(super) fn boot_warnings(&self) -> Vec<String> {
        self.boot.warnings.iter().map(|warning| format!("n{}: {warning}", self.num)).collect()
    }

    pub(super) fn running(&mut self) -> Result<&mut Self, String> {
        let name = host_name(self.num);
        match &self.state {
            LabNodeState::Failed => Err(format!("{name} is not running (it failed)")),
            LabNodeState::Fenced => Err(format!("{name} is not running (it was fenced): {}", self.reason)),
            state if self.is_down() => Err(format!("{name} is not running (it was {state})")),
            _ => Ok(self),
        }
    }

    pub(super) fn start(
        &mut self,
        boot: BootConfig,
        start: impl FnOnce(Incarnation) -> Result<Box<dyn NodeBackend>, CommandError>,
    ) -> Result<(), CommandError> {
        let backend = start((self.num, self.starts + 1))?;
        self.starts += 1;
        self.booted = unix_now(None).into();
        self.boot = boot;
        self.state = LabNodeState::Starting;
        self.reason = String::new();
        self.backend = Some(backend);
        self.shutdown = Shutdown::NotRequested;
        self.fenced_by = None;
        Ok(())
    }

    pub(super) fn set_state(&mut self, state: LabNodeState, reason: String) {
        self.state = state;
        self.reason = reason;
        if self.is_down() {
            self.backend = None;
        }
    }

    pub(super) fn forwarder(&self) -> Option<Forwarder> {
        self.backend.as_ref()?.forwarder()
    }

    fn signal(&mut self, signal: Signal) {
        if let Some(backend) = &mut self.backend {
            backend.signal(signal);
        }
    }

    pub(super) fn kill(&mut self) {
        if self.shutdown != Shutdown::Terminated {
            self.shutdown = Shutdown::Killed;
        }
        self.signal(Signal::KILL);
    }

    fn commands(&self) -> HashSet<Pid> {
        self.backend.as_ref().map(|backend| backend.commands()).unwrap_or_default()
    }

    /// Sends SIGTERM to those of `stacks` that run on this node. [`continue_shutdown`](Self::continue_shutdown) does the
    /// rest.
    pub(super) fn start_shutdown(&mut self, stacks: &HashSet<Pid>) {
        if self.shutdown == Shutdown::NotRequested {
            self.shutdown = Shutdown::Stack(Instant::now() + SHUTDOWN_TIMEOUT);
            self.stopping_stack = &self.commands() & stacks;
            process_tree::signal(self.stopping_stack.clone(), Signal::TERM);
        }
        self.resume();
    }

    pub(super) fn is_awaiting_commands(&self) -> bool {
        matches!(self.shutdown, Shutdown::Stack(_) | Shutdown::Commands(_)) && !self.is_down()
    }

    /// Signals the other commands once the stack has exited or its time is up. Stops the node after them likewise.
    pub(super) fn continue_shutdown(&mut self) {
        if !self.is_awaiting_commands() {
            return;
        }
        let commands = self.commands();
        // A process that the stack starts while it shuts down belongs to it.
        self.stopping_stack.retain(|pid| commands.contains(pid));
        self.stopping_stack.extend(process_tree::descendants(self.stopping_stack.iter().copied().collect()));
        let others = &commands - &self.stopping_stack;

        let now = Instant::now();
        if matches!(self.shutdown, Shutdown::Stack(deadline) if now >= deadline || self.stopping_stack.is_empty())
        {
            self.shutdown = Shutdown::Commands(now + SHUTDOWN_TIMEOUT);
            process_tree::signal(others.clone(), Signal::TERM);
        }
        if matches!(self.shutdown, Shutdown::Commands(deadline) if now >= deadline || others.is_empty()) {
            self.stop();
        }
    }

    pub(super) fn stop(&mut self) {
        if !self.is_signaled() {
            self.shutdown = Shutdown::Terminated;
            self.signal(Signal::TERM);
        }
        self.resume();
    }

    pub(super) fn pause(&mut self) {
        self.signal(Signal::STOP);
        if self.state == LabNodeState::Up {
            self.state = LabNodeState::Paused;
        }
    }

    pub(super) fn resume(&mut self) {
        self.signal(Signal::CONT);
        if self.state == LabNodeState::Paused {
            self.state = LabNodeState::Up;
        }
    }

    pub(super) fn has_process(&self, pid: Pid) -> bool {
        self.backend.as_ref().is_some_and(|backend| backend.has_process(pid))
    }

    pub(super) fn has_forwarded(&self, client: &UnixStream) -> bool {
        self.backend.as_ref().is_some_and(|backend| backend.has_forwarded(client))
    }

    pub(super) fn attach_process(&mut self, client: &UnixStream, plain: bool) -> io::Result<NodeEntry> {
        self.backend.as_mut().ok_or(io::ErrorKind::NotFound)?.attach_process(client, plain)
    }

    pub(super) fn await_sandbox(&mut self, client: &UnixStream, then: WhenReady) {
        if let Some(backend) = &mut self.backend {
            backend.await_sandbox(client, then);
        }
    }

    pub(super) fn describe(&self, lab_dir: &LabDir, address: SocketAddrV4) -> LabNode {
        let num = self.num;
        let fenced_by = if self.is_down() { self.fenced_by } else { None };
        make!(LabNode {
            address: address.to_string(),
            fenced_by: fenced_by.map(|by| format!("n{by}")),
            log: escape_path(&lab_dir.node_path(num, "log")),
            mount: escape_path(&lab_dir.mount_point(num)),
            name: format!("n{num}"),
            num,
            pid: self.pid(),
            state: self.state.clone(),
            why: self.reason.clone(),
        })
    }
}
