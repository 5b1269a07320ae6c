//! Starts a lab: takes over its directory, creates the network and the disks, and waits until all nodes are up.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crossbeam_channel::{TryRecvError, bounded, unbounded};
use rustix::fs::{CWD, OFlags};
use rustix::process::{DumpableBehavior, Resource, Rlimit, getrlimit, set_dumpable_behavior, setrlimit};
use rustix::thread::UnshareFlags;
use uo2cb_control::Client;
use uo2cb_node::mountpoint;
use uo2cb_process::daemonize::{self, Ready};
use uo2cb_process::{json_server, parent_death, signals, spawn};
use uo2cb_protocol::{LabNodeState, SERVICE, Violation, host_name};
use uo2cb_sandbox::fallback::{Fallback, try_mount_on};
use uo2cb_sandbox::lock_table;
use uo2cb_sandbox::{Needs, namespaces};
use uo2cb_sys::error::CommandError;
use uo2cb_sys::escape::escape_path;
use uo2cb_sys::hang_detection::parallel_map;
use uo2cb_sys::statx;
use uo2cb_vm as vm;
use uo2cb_vm::{Booted, Hardware, Snapshot};

use super::active_faults::ActiveFaults;
use super::fast_clock::LabClock;
use super::fault_schedule::FaultSchedule;
use super::journal::Journal;
use super::lock_server::LockServer;
use super::network::Network;
use super::node::Node;
use super::observer::Observer;
use super::outages::Outages;
use super::service_manager::ServiceManager;
use super::{Event, Supervisor, vm_node};
use crate::client::query_status;
use crate::config::{LabConfig, NetworkMode};
use crate::disks::ReservedDisks;
use crate::rpc::Accepted;
use crate::stack_process::{Origin, StackLauncher};
use crate::state_dir::LabDir;
use crate::teardown;

const STARTUP_POLL_INTERVAL: Duration = Duration::from_millis(50);
const THREAD_EXIT_TIMEOUT: Duration = Duration::from_secs(5);

impl Supervisor {
    /// Starts the lab and all of its nodes. On failure, everything that was started is stopped again, and the
    /// nodes' logs are kept.
    ///
    /// `vm_config` selects the kernel and the hardware. It is called only for a lab of VMs, after the directory
    /// and the disks have been validated.
    pub fn start(
        dir: &Path,
        config: &LabConfig,
        vm_config: impl FnOnce() -> Result<(vm::VmConfig, Hardware), CommandError>,
    ) -> Result<Ready<Self>, CommandError> {
        // The supervisor holds several file descriptors per node.
        let files = getrlimit(Resource::Nofile);
        let _ = setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files });

        if config.network_mode == NetworkMode::Loopback && config.fallback.is_none() {
            mountpoint::open_fuse()?;
        }
        let (lab_dir, is_new) = LabDir::create(dir)?;
        let lock = teardown::take_over(&lab_dir)?;
        let created = is_new || lab_dir.was_created_by_lab();
        // The nodes inherit the lock from this process, as their standard input.
        rustix::stdio::dup2_stdin(&lock).map_err(|errno| {
            CommandError::new(format!("cannot hold the lock on the lab directory: {errno}"))
        })?;
        drop(lock);

        // The order matters in two ways:
        // - Validate before removing old files. A rejected `lab up` must not delete the logs of the previous
        //   lab.
        // - Lock the disks before creating the namespaces. From inside the namespaces, this process cannot
        //   see whether another lab uses the disks.
        let disks = match check_and_reserve_disks(&lab_dir, config) {
            Ok(disks) => disks,
            Err(error) => {
                if is_new {
                    discard_lab(&lab_dir);
                }
                return Err(error);
            }
        };

        teardown::remove_files(&lab_dir, lab_dir.files()?.as_ref(), teardown::Removal::Everything)?;
        lab_dir.write_description(created, &config.files(), None)?;

        let mut supervisor = match Self::prepare(&lab_dir, created, config, disks, files) {
            Ok(supervisor) => supervisor,
            Err(error) => {
                discard_lab(&lab_dir);
                return Err(error);
            }
        };
        if let Err(error) = supervisor.start_nodes(config, vm_config) {
            supervisor.abort_startup();
            return Err(error);
        }

        Ok(Ready {
            text: supervisor.ready_message(),
            log: supervisor.journal.log.try_clone().ok(),
            node: supervisor,
        })
    }

    /// Sets up the logs, the request socket, the network and the disks, without starting any node. `file_limit`
    /// is the limit for open files of the caller of `lab up`.
    fn prepare(
        lab_dir: &LabDir,
        created: bool,
        config: &LabConfig,
        disks: ReservedDisks,
        file_limit: Rlimit,
    ) -> Result<Self, CommandError> {
        let failed = |error: io::Error| CommandError::at(lab_dir.path(), error);
        DirBuilder::new().mode(0o700).create(lab_dir.runtime_dir()).map_err(failed)?;
        uo2cb_control::claim_lab(lab_dir.path()).map_err(failed)?;
        let mut journal = Journal::new(lab_dir, config.node_names.clone()).map_err(failed)?;

        let in_user_namespace = needs_user_namespace(lab_dir, config);
        let fallback = usable_fallback(lab_dir, config);
        if in_user_namespace {
            Self::enter_user_namespace()?;
        }

        let (sender, events) = unbounded();
        let stop = sender.clone();
        signals::on_termination(move || {
            let _ = stop.send(Event::Shutdown("received a signal".into()));
        })?;
        let listener = uo2cb_control::listen(&lab_dir.supervisor_socket()).map_err(failed)?;
        let request_sender = sender.clone();
        json_server::serve(listener, move |Accepted(request), client| {
            let _ = request_sender.send(Event::Request(request, client));
        })?;

        let listener =
            uo2cb_control::listen(&lab_dir.runtime_dir().join(lock_table::SOCKET)).map_err(failed)?;
        let lock_sender = sender.clone();
        json_server::serve(listener, move |node, client| {
            let _ = lock_sender.send(Event::LockClient(node, client));
        })?;

        if let Some(owner) = parent_death::owner() {
            let events = sender.clone();
            let stop = move |why| {
                let _ = events.send(Event::Shutdown(why));
            };
            if config.implicit_owner {
                parent_death::watch_job(owner, stop)?;
            } else {
                parent_death::watch(owner, stop)?;
            }
        }

        let timer_sender = sender.clone();
        let wake = move || {
            let _ = timer_sender.send(Event::Due);
        };
        let clock = if config.fast { Some(LabClock::create(&lab_dir.clock_file(), wake)?) } else { None };
        journal.clock = clock.as_ref().map(|clock| clock.clock().clone());

        let network =
            Network::new(config.network_mode, lab_dir.path(), config.hosts(), journal.clock.as_ref())?;
        let layout = config.create_layout(lab_dir, disks, |node| network.address(node))?;
        lab_dir.write_description(created, &config.files(), Some(layout.describe()))?;
        lab_dir.set_disks(&layout.disks())?;
        fs::write(lab_dir.cluster_conf(), layout.cluster.to_conf()).map_err(failed)?;

        let observer_sender = sender.clone();
        let notify = move |violation: Option<Violation>| {
            let _ = observer_sender.send(violation.map_or(Event::Observed, Event::Violation));
        };
        let observer = if layout.uses_user_heartbeat() {
            Some(Observer::new(&layout.cluster.members, notify))
        } else {
            None
        };
        if !config.check_links {
            if let Some(observer) = &observer {
                observer.close();
            }
        }

        // Only a lab with commands may keep its caller's file system busy.
        let has_commands = config.service.is_some() || !config.stack.is_empty();
        let dir = statx::open(CWD, if has_commands { "." } else { "/" }, OFlags::empty());
        let dir =
            dir.map_err(|errno| CommandError::new(format!("cannot open the current directory: {errno}")))?;
        let launcher = StackLauncher {
            lab: lab_dir.path().into(),
            vm: config.is_vm(),
            origin: Some(Arc::new(Origin { dir, file_limit })),
            ..StackLauncher::default()
        };

        Ok(Self {
            lab_dir: lab_dir.clone(),
            files: config.files(),
            layout,
            locks: LockServer::new(clock.as_ref().map(LabClock::clock)),
            clock,
            network,
            network_faults: ActiveFaults::default(),
            outages: Outages::default(),
            nodes: config.hosts().into_iter().map(Node::new).collect(),
            manager: ServiceManager::new(launcher),
            exec_error: None,
            events,
            sender,
            pending_actions: Vec::new(),
            early_starts: Vec::new(),
            held_fences: Vec::new(),
            shutdown_clients: Vec::new(),
            shutdown_started: None,
            journal,
            observer,
            crashes: Vec::new(),
            stack_exits: Default::default(),
            action_faults: Default::default(),
            manual_faults: Default::default(),
            unused_call_faults: Default::default(),
            schedule: FaultSchedule::default(),
            subscribers: Vec::new(),
            in_user_namespace,
            fallback,
            vm_snapshot: None,
        })
    }

    fn enter_user_namespace() -> Result<(), CommandError> {
        // unshare(2) can create a user namespace only in a single-threaded process. Threads that
        // inspected the mounts of an earlier lab may still be running.
        let deadline = Instant::now() + THREAD_EXIT_TIMEOUT;
        let threads = || fs::read_dir("/proc/self/task").map_or(1, Iterator::count);
        while threads() > 1 && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(1));
        }

        namespaces::enter_user(UnshareFlags::NEWNS)
            .map_err(|error| CommandError::new(namespaces::explain_error(&error)))?;
        // Make this process dumpable, so that the user's other processes can open its namespaces in
        // /proc.
        let _ = set_dumpable_behavior(DumpableBehavior::Dumpable);
        Ok(())
    }

    fn start_nodes(
        &mut self,
        config: &LabConfig,
        vm_config: impl FnOnce() -> Result<(vm::VmConfig, Hardware), CommandError>,
    ) -> Result<(), CommandError> {
        if config.is_vm() {
            let snapshot = self.create_vm_snapshot(vm_config)?;
            self.layout.apply_default_timeouts(snapshot.is_emulated());
            self.vm_snapshot = Some(snapshot);
        }

        for num in self.node_numbers() {
            self.start_node(num)?;
        }
        while self.nodes.iter().any(|node| node.state == LabNodeState::Starting) {
            self.step(STARTUP_POLL_INTERVAL);
            self.check_startup()?;
        }
        self.start_commands(config)?;

        // Verify that the supervisor can serve a request. It may have run out of file descriptors or threads.
        let lab_dir = self.lab_dir.clone();
        self.run_while_serving(move || {
            let connected = Client::connect(&lab_dir.supervisor_socket());
            let status = query_status(&lab_dir);
            connected.map_err(CommandError::from).and(status)
        })??;
        self.check_startup()
    }

    /// Creates all sandboxes, and then starts the stacks together. Any failure is fatal. A fence cannot be its cause,
    /// because no stack is running yet.
    fn start_commands(&mut self, config: &LabConfig) -> Result<(), CommandError> {
        let stacks = (1..=config.nodes).filter(|_| !config.stack.is_empty());
        let hosts: Vec<_> = stacks.clone().chain(config.service.is_some().then_some(SERVICE)).collect();
        let launcher = self.manager.launcher.clone();
        let results =
            self.run_while_serving(move || parallel_map(hosts, move |host| launcher.try_command(host)))?;
        self.check_startup()?;
        results
            .into_iter()
            .collect::<io::Result<()>>()
            .map_err(|error| CommandError::new(error.to_string()))?;

        if let Some(script) = &config.service {
            self.manager.add(SERVICE, vec!["sh".into(), "-c".into(), script.clone()]);
        }
        for num in stacks {
            self.manager.add(num, config.stack.clone());
            self.stack_exits.add_stack();
        }

        if !config.defers_stack {
            self.manager.start(None, None);
        }
        Ok(())
    }

    /// Boots one VM and takes the snapshot from which all nodes are cloned.
    fn create_vm_snapshot(
        &mut self,
        vm_config: impl FnOnce() -> Result<(vm::VmConfig, Hardware), CommandError>,
    ) -> Result<Snapshot, CommandError> {
        vm_node::check_memory(self.nodes.len())?;
        let (mut config, hardware) = vm_config()?;
        config.folders.push(self.lab_dir.path().into());
        config.disks = self.layout.disks();
        config.network = true;
        let snapshot =
            self.run_while_serving(move || Booted::with(config, hardware).and_then(Booted::freeze))?;
        snapshot.map_err(|error| CommandError::new(error.to_string()))
    }

    /// Runs `work` on another thread, and handles events until it has finished.
    fn run_while_serving<T: Send + 'static>(
        &mut self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, CommandError> {
        let (sender, done) = bounded(1);
        let events = self.sender.clone();
        spawn("start", move || {
            // The sends fail only if startup was aborted.
            let _ = sender.send(work());
            let _ = events.send(Event::WorkDone);
        })?;

        loop {
            match done.try_recv() {
                Ok(done) => return Ok(done),
                Err(TryRecvError::Empty) => self.step(STARTUP_POLL_INTERVAL),
                Err(TryRecvError::Disconnected) => return Err(CommandError::new("a thread panicked")),
            }
            self.check_cancelled()?;
        }
    }

    /// Fails if the lab is shutting down, or if the command that started it is no longer waiting.
    fn check_cancelled(&self) -> Result<(), CommandError> {
        if self.shutdown_started.is_some() || !daemonize::is_awaited() {
            return Err(CommandError::new("lab startup was canceled"));
        }
        Ok(())
    }

    /// Fails if a node has gone down or startup was canceled.
    fn check_startup(&self) -> Result<(), CommandError> {
        if let Some(node) = self.nodes.iter().find(|node| node.is_down()) {
            let num = node.num;
            let why = &node.reason;
            let outcome = match &node.state {
                LabNodeState::Failed => "failed to start".into(),
                state => format!("was {state} during startup"),
            };
            let log = escape_path(&self.lab_dir.node_path(num, "log"));
            return Err(CommandError::new(format!("{} {outcome}: {why}; see {log}", host_name(num))));
        }
        self.check_cancelled()
    }

    fn abort_startup(&mut self) {
        self.begin_shutdown("startup failed");
        while !self.has_shut_down() {
            self.step(STARTUP_POLL_INTERVAL);
        }
        let _ = fs::remove_file(self.lab_dir.supervisor_socket());
        self.lab_dir.restore_mode();
    }

    fn ready_message(&self) -> String {
        let dir = escape_path(self.lab_dir.path());
        let count = self.layout.cluster.members.len();
        let up = if count == 1 { "1 node is up".to_owned() } else { format!("{count} nodes are up") };
        if self.in_user_namespace || self.vm_snapshot.is_some() || self.fallback == Some(Fallback::Shadow) {
            format!("{up}; logs are in {dir}; to access a node's tree, use: uo2cb lab run NODE -- COMMAND\n")
        } else {
            format!("{up}; logs and trees are in {dir}\n")
        }
    }
}

/// Whether the nodes must run in a user namespace to be able to mount and unmount their trees.
fn needs_user_namespace(lab_dir: &LabDir, config: &LabConfig) -> bool {
    match config.network_mode {
        NetworkMode::Vms => false,
        NetworkMode::Namespaces => Needs::LAB_WITH_NETWORK.user_namespace(),
        NetworkMode::Loopback => config.fallback.is_none() && !can_mount_in(lab_dir),
    }
}

/// The fallback was selected before the lab directory existed, and FUSE may not work there.
fn usable_fallback(lab_dir: &LabDir, config: &LabConfig) -> Option<Fallback> {
    match (config.fallback, config.network_mode) {
        (Some(Fallback::Mounted), NetworkMode::Loopback) if !can_mount_in(lab_dir) => Some(Fallback::Shadow),
        (fallback, _) => fallback,
    }
}

/// Tries the first node's mount point, which the lab's cleanup covers if this process is killed meanwhile.
fn can_mount_in(lab_dir: &LabDir) -> bool {
    let point = lab_dir.mount_point(1);
    // If the mount cannot be tried, the node reports any error itself.
    if DirBuilder::new().mode(0o700).create(&point).is_err() {
        return true;
    }

    let can_mount = try_mount_on(&point);
    let _ = fs::remove_dir(&point);
    can_mount
}

/// Checks that the lab would overwrite none of the user's files, and then locks the lab's disks.
fn check_and_reserve_disks(lab_dir: &LabDir, config: &LabConfig) -> Result<ReservedDisks, CommandError> {
    teardown::check_unused(lab_dir, &config.files())?;
    config.reserve_disks()
}

/// Removes a lab that failed to start.
fn discard_lab(lab_dir: &LabDir) {
    // Errors are ignored, because the next lab in this directory removes any leftovers.
    let _ = teardown::remove(lab_dir);
}
