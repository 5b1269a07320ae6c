//! The node backend that runs a node as a VM. The guest runs an unmodified kernel and a uo2cb daemon. OCFS2
//! in that kernel gets the cluster membership from the daemon.

use std::collections::HashSet;
use std::fs::{self, File};
use std::io::{self, BufReader, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::{UnixDatagram, UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use rustix::net::Shutdown;
use rustix::process::{Pid, Signal};
use uo2cb_control::peer_pid;
use uo2cb_control::{FenceRecord, listen};
use uo2cb_core::View;
use uo2cb_node::FenceAction;
use uo2cb_node::daemon_config::DaemonConfig;
use uo2cb_process::daemonize::{Report, node_arguments};
use uo2cb_process::json_line;
use uo2cb_process::spawn;
use uo2cb_protocol::LabNodeState;
use uo2cb_sys::error::CommandError;
use uo2cb_sys::escape::escape_path;
use uo2cb_sys::process_handle::ProcessHandle;
use uo2cb_sys::process_tree;
use uo2cb_sys::procfs::field;
use uo2cb_vm as vm;
use uo2cb_vm::{Control, Exit, Identity, KillScope, Snapshot, Task};

use super::node::{
    Forwarder, NodeBackend, StateCallback, StateChange, create_mount_point, read_report, start_error,
};
use crate::rpc::NodeEntry;
use crate::state_dir::LabDir;

/// The path of uo2cb in the guest, where it already runs as PID 1.
const GUEST_EXE: &str = "/proc/1/exe";
/// Kills the user's processes in the guest, which may be using a volume, and then unmounts all OCFS2 volumes.
const UNMOUNT_SCRIPT: &str = "echo 1 >/sys/fs/cgroup/users/cgroup.kill; umount -a -t ocfs2";

const STOPPED_STATUS: &str = "exit status: 0";
const KILLED_STATUS: &str = "signal: 9 (SIGKILL)";
/// The host memory used by each VM with a mounted volume.
const MEMORY_PER_VM_MB: usize = 300;

/// Fails early if the host has too little memory, because the OOM killer would otherwise kill VMs later.
pub(super) fn check_memory(vm_count: usize) -> Result<(), CommandError> {
    let memory = fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let free = field(&memory, "MemAvailable").and_then(|free| free.split(' ').next()?.parse::<usize>().ok());
    match free.map(|free| free / 1024) {
        Some(free) if free < vm_count * MEMORY_PER_VM_MB => Err(CommandError::new(format!(
            "not enough memory: {vm_count} VMs need {} MB, but only {free} MB are available",
            vm_count * MEMORY_PER_VM_MB
        ))),
        _ => Ok(()),
    }
}

pub(super) struct VmNode(Arc<VmSession>);

/// The state of one VM, shared with the threads that serve it.
struct VmSession {
    vm: vm::Machine,
    /// The host socket through which commands reach the guest agent. Its directory also holds the node's
    /// control socket, and has the same path on the host and in the guest.
    agent_socket: PathBuf,
    /// The node's data directory on the host, and its mount point in the guest.
    data: (PathBuf, PathBuf),
    /// Signals the daemon in the guest. Set when the daemon is ready.
    daemon: OnceLock<Control>,
    /// The state and reason to report if the lab has killed the guest.
    kill_reason: Mutex<Option<(LabNodeState, &'static str)>>,
    /// The `lab run` processes on the host.
    clients: Mutex<Vec<ProcessHandle>>,
}

impl VmNode {
    /// Starts the VM as a clone of `snapshot`. Also returns the socket that connects the VM to the switch.
    pub(super) fn start(
        lab_dir: &LabDir,
        num: u8,
        snapshot: &Snapshot,
        mount_point: Option<PathBuf>,
        files: Vec<(PathBuf, String)>,
        mut config: DaemonConfig,
        on_change: StateCallback,
    ) -> Result<(Self, Option<UnixDatagram>), CommandError> {
        let failed = |error: io::Error| start_error(num, &error);
        let tree = lab_dir.mount_point(num);
        create_mount_point(&tree).map_err(failed)?;
        let append = |path| File::options().create(true).append(true).open(path).map_err(failed);
        let console = append(lab_dir.node_path(num, "console"))?;
        let journal = append(lab_dir.supervisor_log())?;
        let data = (lab_dir.node_path(num, "data"), PathBuf::from(format!("/run/n{num}.data")));
        fs::create_dir_all(&data.0).map_err(failed)?;
        let console_name = escape_path(&lab_dir.node_path(num, "console"));

        let (vm, net_socket) =
            snapshot.copy_for(num, Some(console)).map_err(|error| start_error(num, &error))?;
        let pid = vm.pid();
        let agent_socket = lab_dir.runtime_dir().join(format!("{pid}.agent"));

        config.kernel = true;
        config.node.mount_points = vec![(View::Config, tree)];
        config.node.allow_other = true;
        config.node.fence = FenceAction::Reboot;
        let task = Self::daemon_task(lab_dir, num, &config);
        let identity = Identity {
            hostname: Some(format!("n{num}")),
            node: Some(num),
            // The guest gets a private runtime directory, because it cannot use the other nodes' sockets.
            // Only the supervisor's socket is forwarded.
            private_dirs: vec![lab_dir.runtime_dir()],
            mount_point,
            sockets: vec![lab_dir.supervisor_socket()],
            files,
        };

        let daemon = OnceLock::new();
        let kill_reason = Mutex::new(None);
        let session =
            Arc::new(VmSession { vm, agent_socket, data, daemon, kill_reason, clients: Mutex::default() });
        let vm_node = Self(session.clone());

        let records = lab_dir.node_path(num, "state");
        let mount_path = lab_dir.mount_point(num).to_string_lossy().into_owned();
        spawn(&format!("n{num}"), move || {
            // List the existing fence records, to recognize a new record after the daemon exits. Timestamps
            // cannot be used for that, because the guest's clock may be wrong.
            let before = FenceRecord::all(&records);
            let exit = session.run_daemon(&identity, &task, &config, journal, &on_change);
            let mut records = FenceRecord::all(&records).into_iter();
            let is_new = |record: &FenceRecord| {
                before.iter().all(|old| (&old.time, old.pid) != (&record.time, record.pid))
            };
            let fenced = records.find(|record| record.mount_point == mount_path && is_new(record));
            on_change(session.exit_state(exit, fenced, &console_name));
        })?;
        Ok((vm_node, net_socket))
    }

    /// The daemon's command in the guest. It reads `config` from its standard input.
    fn daemon_task(lab_dir: &LabDir, num: u8, config: &DaemonConfig) -> Task {
        let mut task = Task::new(GUEST_EXE, node_arguments(0, config.title()));

        task.environment.retain(|(name, _)| name != "UO2CB_MOUNT" && name != "UO2CB_BELONGS_TO");
        task.environment.push(("UO2CB_RUNTIME_DIR".into(), lab_dir.runtime_dir().into()));
        // The record of a self-fence must outlive the VM, so the daemon's state is in the lab directory.
        task.environment.push(("UO2CB_STATE_DIR".into(), lab_dir.node_path(num, "state").into()));

        task.cwd = "/".into();
        task.kill_scope = KillScope::System;
        task
    }
}

impl NodeBackend for VmNode {
    fn pid(&self) -> u32 {
        self.0.vm.pid()
    }

    fn signal(&mut self, signal: Signal) {
        match signal {
            Signal::TERM => self.0.clone().stop(),
            Signal::KILL => self.0.kill(LabNodeState::Killed, KILLED_STATUS),
            _ => self.0.vm.signal(signal),
        }
    }

    /// `lab run` forwards a signal to its command in the guest.
    fn commands(&self) -> HashSet<Pid> {
        let clients = self.0.clients.lock();
        clients.iter().filter(|client| !client.has_exited(Duration::ZERO)).map(ProcessHandle::pid).collect()
    }

    /// Always false, because guest processes are not visible on the host.
    fn has_process(&self, _: Pid) -> bool {
        false
    }

    fn has_forwarded(&self, client: &UnixStream) -> bool {
        self.0.vm.agent().has_forwarded(client)
    }

    fn attach_process(&mut self, client: &UnixStream, _: bool) -> io::Result<NodeEntry> {
        // The supervisor itself is the peer of a connection from a guest.
        if let Some(pid) =
            peer_pid(client).filter(|pid| *pid != std::process::id()).and_then(process_tree::to_pid)
        {
            let mut clients = self.0.clients.lock();
            clients.retain(|client| !client.has_exited(Duration::ZERO));
            clients.extend(ProcessHandle::open(pid)?);
        }
        Ok(NodeEntry {
            vm_socket: Some(escape_path(&self.0.agent_socket)),
            data: Some(escape_path(&self.0.data.1)),
            ..NodeEntry::default()
        })
    }

    fn forwarder(&self) -> Option<Forwarder> {
        let session = self.0.clone();
        Some(Box::new(move |client| session.vm.agent().relay(client)))
    }
}

impl Drop for VmNode {
    fn drop(&mut self) {
        self.0.vm.signal(Signal::KILL);
    }
}

/// Runs a command in the guest with its standard streams on /dev/null.
fn run_quietly(vm: &vm::Machine, task: &Task) -> io::Result<Exit> {
    let null =
        || Ok::<_, io::Error>(OwnedFd::from(File::options().read(true).write(true).open("/dev/null")?));
    let running = vm.agent().run(task, [null()?, null()?, null()?])?;
    running.wait().ok_or_else(|| io::ErrorKind::ConnectionAborted.into())
}

impl VmSession {
    fn stop(self: Arc<Self>) {
        let session = self.clone();
        let stop = move || {
            let Some(daemon) = session.daemon.get() else {
                // The VM is still starting, so there is nothing to shut down cleanly.
                return session.kill(LabNodeState::Stopped, STOPPED_STATUS);
            };
            let mut task = Task::new("/bin/sh", ["-c", UNMOUNT_SCRIPT]);
            task.kill_scope = KillScope::System;
            // If a volume cannot be unmounted, the daemon keeps running and logs the reason.
            let _ = run_quietly(&session.vm, &task);
            daemon.signal(libc::SIGTERM);
        };
        // A clean shutdown needs a thread. If none can be spawned, kill the VM.
        if spawn("stop", stop).is_err() {
            self.kill(LabNodeState::Killed, KILLED_STATUS);
        }
    }

    fn kill(&self, state: LabNodeState, why: &'static str) {
        *self.kill_reason.lock() = Some((state, why));
        self.vm.signal(Signal::KILL);
    }

    /// Determines why the VM is down. `console` is the path of the file with the guest's console output.
    fn exit_state(
        &self,
        exit: Result<Option<Exit>, String>,
        fenced: Option<FenceRecord>,
        console: &str,
    ) -> StateChange {
        // `lost` kills a guest that is still running. Call it first, so that `crash` sees the complete
        // console output.
        let lost = self.vm.lost().to_string();
        let crash = self.vm.crash().map(|crash| format!("{crash}; see {console}"));
        let fence_reason = fenced.map(|fenced| fenced.reason().to_owned());
        let exit = exit.and_then(|exit| exit.ok_or(lost));
        final_state(self.kill_reason.lock().take(), fence_reason, crash, exit)
    }

    /// Runs the daemon in the guest until it exits, with its standard error going to `journal`. Passes
    /// the daemon's reports to `on_change`.
    ///
    /// Returns `Ok(None)` if the VM exited before the daemon's exit status arrived, and an error if the node
    /// failed to start.
    fn run_daemon(
        self: &Arc<Self>,
        identity: &Identity,
        daemon: &Task,
        config: &DaemonConfig,
        journal: File,
        on_change: &StateCallback,
    ) -> Result<Option<Exit>, String> {
        self.vm.begin(identity).map_err(|error| error.to_string())?;
        let (data, mount_point) = &self.data;
        let mounted = self.vm.agent().share_exclusive(data, mount_point);
        mounted.map_err(|error| format!("cannot mount {} in the VM: {error}", escape_path(data)))?;

        let failed = |error: io::Error| error.to_string();
        let (output, daemon_stdout) = UnixStream::pair().map_err(failed)?;
        let (mut input, daemon_stdin) = UnixStream::pair().map_err(failed)?;
        let daemon = self.vm.agent().run(daemon, [daemon_stdin.into(), daemon_stdout.into(), journal.into()]);
        let daemon = daemon.map_err(failed)?;
        // If the daemon has already exited, its status says why.
        let _ = input.write_all(json_line(config).as_bytes());
        drop(input);

        let mut reports = BufReader::new(&output);
        let pid = match read_report(&mut reports, on_change) {
            Some(Report::Ready { pid, .. }) => pid,
            Some(Report::Failed { error, .. }) => return Err(error),
            _ => return Ok(daemon.wait()),
        };

        let _ = self.daemon.set(daemon.control());
        let session = self.clone();
        let guest_socket = self.agent_socket.with_file_name(format!("{pid}.sock"));
        let control = self.agent_socket.with_extension("sock");
        let control =
            SocketProxy::open(&control, move |client| session.vm.agent().connect(&guest_socket, &client));
        let session = self.clone();
        let commands = SocketProxy::open(&self.agent_socket, move |client| session.vm.agent().relay(client));
        let _proxies = (control.map_err(failed)?, commands.map_err(failed)?);

        std::thread::scope(|scope| {
            let read_log_errors = || read_report(&mut reports, on_change);
            std::thread::Builder::new().spawn_scoped(scope, read_log_errors).map_err(failed)?;
            on_change(StateChange::Up(self.vm.pid()));

            let exit = daemon.wait();
            // Wakes the thread. A VM that was killed does not close its streams.
            let _ = rustix::net::shutdown(&output, Shutdown::Read);
            Ok(exit)
        })
    }
}

/// Decides why a guest is down. `killed` is set if the lab has killed it. `daemon` is the exit status of its
/// daemon, or the reason why there is none.
fn final_state(
    killed: Option<(LabNodeState, &str)>,
    fence_reason: Option<String>,
    crash: Option<String>,
    daemon: Result<Exit, String>,
) -> StateChange {
    let (state, why) = match (killed, fence_reason, crash, daemon) {
        // A kernel panic counts as a crash only if the node did not self-fence, because a self-fence may
        // panic the kernel on purpose.
        (_, None, Some(crash), _) => return StateChange::Crashed(crash),
        (Some((state, why)), ..) => (state, why.into()),
        (_, Some(reason), ..) => (LabNodeState::Fenced, reason),
        (.., Ok(Exit::Exited(0))) => (LabNodeState::Stopped, STOPPED_STATUS.into()),
        (.., Ok(exit)) => (LabNodeState::Failed, format!("the daemon in the VM terminated: {exit:?}")),
        (.., Err(why)) => (LabNodeState::Failed, why),
    };
    StateChange::Down(state, why)
}

/// A listening socket on the host that forwards connections into the VM. Dropping it removes the socket.
struct SocketProxy {
    path: PathBuf,
    listener: UnixListener,
}

impl SocketProxy {
    fn open(
        path: &Path,
        forward: impl Fn(UnixStream) -> io::Result<()> + Send + 'static,
    ) -> io::Result<Self> {
        let listener = listen(path)?;
        let proxy = Self { path: path.to_owned(), listener: listener.try_clone()? };
        let accept = move || {
            while let Ok((client, _)) = listener.accept() {
                // If this fails, the client finds its connection closed.
                let _ = forward(client);
            }
        };
        std::thread::Builder::new().name("socket-proxy".into()).spawn(accept)?;
        Ok(proxy)
    }
}

impl Drop for SocketProxy {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.path);
        // Wakes the thread that is blocked in accept(2).
        let _ = rustix::net::shutdown(&self.listener, Shutdown::Both);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crash_is_reported_however_the_guest_goes_down() {
        let crash = || Some("Oops".to_owned());
        let lost = || Err("the VM exited".to_owned());

        for (killed, daemon) in [
            (None, lost()),
            (None, Ok(Exit::Exited(0))),
            (Some((LabNodeState::Killed, KILLED_STATUS)), lost()),
        ] {
            assert!(matches!(final_state(killed, None, crash(), daemon), StateChange::Crashed(_)));
        }

        let fenced = final_state(None, Some("no quorum".into()), crash(), lost());
        assert!(matches!(fenced, StateChange::Down(LabNodeState::Fenced, _)));
        assert!(matches!(final_state(None, None, None, lost()), StateChange::Down(LabNodeState::Failed, _)));
    }
}
