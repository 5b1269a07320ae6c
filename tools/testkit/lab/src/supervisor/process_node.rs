//! The node backend that runs a node as a daemon process on the host, isolated by namespaces.

use std::collections::HashSet;
use std::fs::File;
use std::io::{self, BufReader};
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::Arc;
use std::time::Duration;

use rustix::fd::AsFd;
use rustix::process::{Pid, Signal, set_parent_process_death_signal};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use uo2cb_control::{FenceRecord, peer_pid};
use uo2cb_node::daemon_config::DaemonConfig;
use uo2cb_node::{Error, SELF_FENCE_STATUS, mountpoint};
use uo2cb_process::daemonize::{Report, runnable_exe, spawn_node};
use uo2cb_process::parent_death;
use uo2cb_protocol::{LabNodeState, host_name};
use uo2cb_sandbox::fallback::{Fallback, PrivateDir, SHADOW_DIR};
use uo2cb_sandbox::{namespaces, reset_pipe};
use uo2cb_sys::error::{CommandError, name_task_limit};
use uo2cb_sys::process_handle::ProcessHandle;
use uo2cb_sys::process_tree::to_pid;

use super::node::{
    NodeBackend, StateCallback, StateChange, create_mount_point, read_report, set_mode, start_error,
};
use super::node_processes::NodeProcesses;
use super::node_sandbox::{NodeRoot, NodeSandbox, WhenReady};
use super::reset_pipe::ResetPipe;
use crate::rpc::NodeEntry;
use crate::state_dir::LabDir;

pub(super) struct ProcessNode {
    lab_dir: LabDir,
    num: u8,
    on_change: Arc<StateCallback>,
    pid: u32,
    process: ProcessHandle,
    network: Option<File>,
    /// The IPC namespace that the sandbox shares with the commands of `--no-sandbox`. ocfs2-tools counts the users of a
    /// region with System V semaphores. `None` if this user cannot create a namespace.
    ipc: Option<File>,
    root: NodeRoot,
    sandbox: NodeSandbox,
    /// The first command creates it.
    reset_pipe: Option<ResetPipe>,
    processes: NodeProcesses,
    /// With the ptrace fallback, the directory of the node's shadow and private files.
    fallback: Option<(Fallback, PrivateDir)>,
}

impl ProcessNode {
    pub(super) fn start(
        lab_dir: &LabDir,
        num: u8,
        mut config: DaemonConfig,
        network: Option<File>,
        root: NodeRoot,
        fallback: Option<Fallback>,
        on_change: StateCallback,
    ) -> Result<Self, CommandError> {
        let failed = |error: io::Error| start_error(num, &error);
        let trees =
            [lab_dir.mount_point(num), lab_dir.node_path(num, "sys"), lab_dir.node_path(num, "debug")];
        let fallback = match fallback {
            Some(fallback) => Some((fallback, PrivateDir::create().map_err(failed)?)),
            None => None,
        };

        let mut command = Command::new(runnable_exe(std::env::current_exe().map_err(failed)?));
        if let Some((Fallback::Shadow, dir)) = &fallback {
            let shadow = dir.path().join(SHADOW_DIR);
            std::fs::create_dir(&shadow).map_err(failed)?;
            config.node.shadow = Some(shadow);
        } else {
            prepare_mount_points(num, &trees)?;
            config.node.mount_on(&trees)?;
            // Allow other users to access the mount, because commands on a node may run as any user. The
            // host's other users are still kept out by the permissions of the lab directory.
            config.node.allow_other = mountpoint::has_mount_right();
        }

        // The node's standard error goes to the supervisor's log. The node also writes its final error to its
        // own log.
        let errors =
            File::options().create(true).append(true).open(lab_dir.supervisor_log()).map_err(failed)?;

        command.env("UO2CB_RUNTIME_DIR", lab_dir.runtime_dir()).env_remove("UO2CB_MOUNT");
        // The node inherits standard input, which is the descriptor that locks the lab directory. The
        // directory thus stays locked while any node runs.
        parent_death::own_daemons(&mut command).stderr(errors);

        let netns = network.as_ref().map(File::try_clone).transpose().map_err(failed)?;
        let setup_child = move || {
            if let Some(network) = &netns {
                move_into_link_name_space(network.as_fd(), Some(LinkNameSpaceType::Network))?;
            }
            // If the supervisor dies, SIGCONT wakes a paused node, so that it can detect the death and exit.
            Ok(set_parent_process_death_signal(Some(Signal::CONT))?)
        };
        // SAFETY: between fork and exec this makes system calls only, and allocates nothing.
        unsafe { command.pre_exec(setup_child) };

        let mut child = spawn_node(&mut command, &config, config.title()).map_err(failed)?;
        // The child has not been reaped yet, so its pid cannot have been reused.
        let process = match ProcessHandle::of_child(&child) {
            Ok(process) => process,
            Err(error) => {
                if child.kill().is_ok() {
                    let _ = child.wait();
                }
                return Err(failed(error));
            }
        };

        let pid = child.id();
        let ipc = namespaces::create_ipc().ok();
        let sockets = lab_dir.runtime_dir();
        let on_change = Arc::new(on_change);
        let daemon = Self {
            lab_dir: lab_dir.clone(),
            num,
            on_change: Arc::clone(&on_change),
            pid,
            process,
            network,
            ipc,
            root,
            sandbox: NodeSandbox::default(),
            reset_pipe: None,
            processes: NodeProcesses::default(),
            fallback,
        };

        let monitor = move || {
            let (state, why) = wait_for_exit(child, &sockets, &on_change);
            for tree in &trees {
                // If this fails, the unmount is retried when the node restarts and when the lab is removed.
                let _ = mountpoint::recover(tree);
            }
            on_change(StateChange::Down(state, why));
        };
        // If the thread cannot be spawned, the early return drops `daemon`, which kills the process. Without
        // the thread, nothing would notice the daemon's exit.
        std::thread::Builder::new()
            .name(host_name(num))
            .spawn(monitor)
            .map_err(name_task_limit)
            .map_err(failed)?;
        Ok(daemon)
    }

    fn is_holder(&self, client: &UnixStream) -> bool {
        peer_pid(client).and_then(to_pid).is_some_and(|pid| self.sandbox.is_being_created_by(pid))
    }

    fn start_sandbox(&mut self) -> io::Result<()> {
        let (daemon, on_change) = (self.process.try_clone()?, Arc::clone(&self.on_change));
        let on_exit = move || {
            if !daemon.has_exited(Duration::ZERO) {
                on_change(StateChange::Reset("its sandbox has ended".into()));
            }
        };
        if let Some(holder) = self.sandbox.start(self.lab_dir.path(), self.num, on_exit)? {
            self.processes.attach_holder(holder);
        }
        Ok(())
    }
}

impl NodeBackend for ProcessNode {
    fn pid(&self) -> u32 {
        self.pid
    }

    fn signal(&mut self, signal: Signal) {
        if signal == Signal::CONT {
            self.processes.resume();
        }
        // Kill the node's programs before its daemon, so that they cannot react to the loss of the trees.
        if signal == Signal::KILL {
            self.processes.kill();
        }
        // Fails if the process has just exited. The monitor thread reports that exit.
        let _ = self.process.signal(signal);
        if signal == Signal::STOP {
            self.processes.pause();
        }
    }

    fn commands(&self) -> HashSet<Pid> {
        self.processes.commands()
    }

    fn has_process(&self, pid: Pid) -> bool {
        self.processes.contains(pid)
    }

    fn attach_process(&mut self, client: &UnixStream, plain: bool) -> io::Result<NodeEntry> {
        self.processes.attach(client, plain, &self.process)?;
        if !plain && self.reset_pipe.is_none() {
            let on_change = Arc::clone(&self.on_change);
            let on_reset = move || on_change(StateChange::Reset("reboot(2) or SysRq".into()));
            self.reset_pipe =
                Some(ResetPipe::create(reset_pipe(&self.lab_dir.runtime_dir(), self.num), on_reset)?);
        }

        // If this user cannot create namespaces, the holder fails with a better message.
        let root = if self.is_holder(client) { self.root.descriptor().ok() } else { None };
        Ok(NodeEntry {
            supervisor_pid: std::process::id(),
            node_pid: Some(self.pid),
            network: self.network.as_ref().map(AsRawFd::as_raw_fd),
            ipc: self.ipc.as_ref().map(AsRawFd::as_raw_fd),
            root,
            fallback: self.fallback.as_ref().map(|(fallback, dir)| (*fallback, dir.path().into())),
            ..NodeEntry::default()
        })
    }

    fn await_sandbox(&mut self, client: &UnixStream, then: WhenReady) {
        if self.fallback.is_some() || self.is_holder(client) {
            return then(Ok(None));
        }
        match self.start_sandbox() {
            Ok(()) => self.sandbox.when_ready(then),
            Err(error) => then(Err(format!("cannot start the sandbox of {}: {error}", host_name(self.num)))),
        }
    }
}

impl Drop for ProcessNode {
    fn drop(&mut self) {
        self.signal(Signal::KILL);
    }
}

/// Prepares the mount points of a node's config, sysfs and debugfs trees.
fn prepare_mount_points(num: u8, trees: &[PathBuf; 3]) -> Result<(), CommandError> {
    for tree in trees {
        remove_stale_mount(tree)?;
    }
    for tree in trees {
        create_mount_point(tree).map_err(|error| start_error(num, &error))?;
        // fusermount3 mounts only on a writable directory. Its mounts are never hidden.
        if !mountpoint::has_mount_right() {
            set_mode(tree, 0o755).map_err(|error| start_error(num, &error))?;
        }
    }
    Ok(())
}

fn remove_stale_mount(tree: &Path) -> Result<(), Error> {
    match mountpoint::recover(tree) {
        Ok(_) | Err(Error::NoMountPoint(_)) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Waits for a daemon to exit, and returns the node's final state and the reason. Passes the daemon's
/// reports to `on_change`. `sockets` is the directory of its control socket, where the daemon also records
/// the reason for a self-fence.
fn wait_for_exit(mut child: Child, sockets: &Path, on_change: &StateCallback) -> (LabNodeState, String) {
    let mut output = child.stdout.take().map(BufReader::new);
    let mut next_report = || read_report(output.as_mut()?, on_change);
    let report = next_report();
    if let Some(Report::Ready { .. }) = report {
        on_change(StateChange::Up(child.id()));
        // Only failed log writes follow, so this returns when the daemon exits.
        next_report();
    }

    let status = match child.wait() {
        Ok(status) => status,
        Err(error) => return (LabNodeState::Failed, format!("cannot get the daemon's exit status: {error}")),
    };
    let state = match (report, status.code(), status.signal()) {
        (Some(Report::Failed { error, .. }), ..) => return (LabNodeState::Failed, error),
        (_, Some(0), _) => LabNodeState::Stopped,
        (_, Some(SELF_FENCE_STATUS), _) => {
            let records = FenceRecord::all(sockets);
            let record = records.iter().find(|one| one.pid == u64::from(child.id()));
            let why = record.map_or("no reason was recorded; check the node's log", FenceRecord::reason);
            return (LabNodeState::Fenced, why.to_owned());
        }
        (.., Some(libc::SIGKILL)) => LabNodeState::Killed,
        _ => LabNodeState::Failed,
    };
    (state, status.to_string())
}
