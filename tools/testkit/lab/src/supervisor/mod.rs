//! The lab supervisor, which is the parent process of all nodes and runs the switch between them.
//!
//! The supervisor serves the requests of the other lab commands. All inputs arrive as an [`Event`] in a
//! single event loop, which blocks on nothing else.

mod action_faults;
mod active_faults;
mod call_faults;
mod fast_clock;
mod fault_schedule;
mod faults;
mod held_fences;
mod journal;
mod lock_server;
mod lock_views;
mod manual_faults;
mod network;
mod node;
mod node_processes;
mod node_sandbox;
mod observer;
mod outages;
mod process_node;
mod reboot_watch;
mod requests;
mod reset_pipe;
mod service_manager;
mod stack_exits;
mod stack_faults;
mod startup;
mod subscriber;
mod violation_text;
mod vm_node;

use std::collections::BTreeSet;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fs, io};

use crossbeam_channel::{Receiver, Sender};
use uo2cb_fast_clock::{FastClock, now, unix_now};
use uo2cb_process::json_server::{error, reply};
use uo2cb_protocol::{LabNodeState, SERVICE, Violation, host_name, make};
use uo2cb_sandbox::fallback::Fallback;
use uo2cb_sys::error::CommandError;
use uo2cb_vm::Snapshot;

use self::action_faults::{ActionFaults, Hit};
use self::active_faults::ActiveFaults;
use self::fast_clock::LabClock;
use self::fault_schedule::FaultSchedule;
use self::held_fences::HeldFence;
use self::journal::Journal;
use self::lock_server::LockServer;
use self::manual_faults::ManualFaults;
use self::network::Network;
use self::node::{Incarnation, Node, StateChange};
use self::observer::{MAX_RECORDS, Observer};
use self::outages::Outages;
use self::process_node::ProcessNode;
use self::service_manager::ServiceManager;
use self::stack_exits::StackExits;
use self::subscriber::Subscriber;
use self::vm_node::VmNode;
use super::boot_config::BootConfig;
use super::cluster_layout::LabLayout;
use super::rpc::{LabRequest, NodeAction, unknown_node_message};
use super::state_dir::{FileNames, LabDir};
use super::{etc_files, teardown};

/// How long nodes may take to shut down cleanly. A node waits up to a few seconds for its disks, and a few
/// more for its clients.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(15);
/// How often a node that is shutting down is searched for remaining commands.
const COMMAND_POLL_INTERVAL: Duration = Duration::from_millis(25);
const DIR_POLL_INTERVAL: Duration = Duration::from_secs(2);

enum Event {
    /// A node has changed its state. If the node is down, the string gives the reason.
    Node(Incarnation, LabNodeState, String),
    /// A node's guest kernel has crashed. The string gives the reason.
    KernelCrashed(Incarnation, String),
    /// A write to the log of this node has failed. The string gives the reason.
    LogFailed(u8, String),
    /// A node has reset itself. The string says how.
    Reset(Incarnation, String),
    /// A node has received the rule of a fault at an action, or has gone down.
    RuleInstalled,
    Hit(Hit),
    /// The thread that watched such a rule has exited.
    RuleRemoved,
    /// A fault could not be injected. The string gives the reason.
    FaultFailed(String),
    Violation(Violation),
    /// The observer's state has changed, so each [`Subscriber`] may need a new snapshot.
    Observed,
    /// A request from a lab command, with the connection for the reply.
    Request(LabRequest, UnixStream),
    /// This node has created its first domain in /dlm.
    LockClient(u8, UnixStream),
    Shutdown(String),
    /// The background work of [`Supervisor::run_while_serving`] has finished.
    WorkDone,
    /// A scheduled fault has become due on the fast clock, or a stack has exited.
    Due,
}

/// The supervisor of a running lab. It owns the nodes, the network and the logs.
pub struct Supervisor {
    lab_dir: LabDir,
    /// A copy of the file list in `lab.json`. With the copy, the supervisor can clean up even if the user has
    /// deleted `lab.json`.
    files: FileNames,
    layout: LabLayout,
    /// The fast clock applies to the nodes, the faults and the timestamps. The supervisor's timeouts for its
    /// child processes use real time.
    clock: Option<LabClock>,
    network: Network,
    network_faults: ActiveFaults,
    /// Tracked only on the fast clock.
    outages: Outages,
    /// The nodes, and then the service's host.
    nodes: Vec<Node>,
    manager: ServiceManager,
    locks: LockServer,
    /// Why a stack's program could not be executed.
    exec_error: Option<String>,
    events: Receiver<Event>,
    sender: Sender<Event>,
    /// The node actions in progress, each with its node and the client that waits for the reply.
    pending_actions: Vec<(NodeAction, u8, UnixStream)>,
    /// The clients that want to start a node that is still being killed.
    early_starts: Vec<(u8, UnixStream)>,
    held_fences: Vec<HeldFence>,
    /// The clients that requested the shutdown. They are sent an error for each guest kernel that crashes
    /// during the shutdown.
    shutdown_clients: Vec<UnixStream>,
    shutdown_started: Option<Instant>,
    journal: Journal,
    /// Records the history and checks the cluster stack. Present only with the user heartbeat.
    observer: Option<Arc<Observer>>,
    /// The crashes of guest kernels, which `lab status` reports. Unused if there is an observer, which keeps
    /// its own list.
    crashes: Vec<Violation>,
    stack_exits: StackExits,
    action_faults: ActionFaults,
    manual_faults: ManualFaults,
    unused_call_faults: call_faults::UnusedCallFaults,
    schedule: FaultSchedule,
    subscribers: Vec<Subscriber>,
    /// Whether the lab's processes run in a user namespace. If so, the nodes' mounts are visible only inside
    /// that namespace.
    in_user_namespace: bool,
    fallback: Option<Fallback>,
    /// The snapshot from which VM nodes are cloned.
    vm_snapshot: Option<Snapshot>,
}

impl Supervisor {
    /// Runs the event loop until the lab has shut down.
    pub fn run(mut self) -> Result<(), CommandError> {
        while !self.has_shut_down() {
            self.step(DIR_POLL_INTERVAL);
            if self.shutdown_started.is_none() && !self.lab_dir.is_lab() {
                // Without the directory, no command can reach the lab.
                self.begin_shutdown("the lab directory was removed");
            }
        }

        self.manager.launcher.output.flush();
        self.journal.log_line("lab stopped");
        // Reply again, because a log write may have failed during the shutdown.
        for client in &self.shutdown_clients {
            self.reply_to_shutdown(client);
        }

        if !self.lab_dir.is_locked_by(io::stdin()) {
            // The directory was moved, and another lab may now be using its path. Skip the cleanup.
            return Ok(());
        }
        let _ = fs::remove_file(self.lab_dir.supervisor_socket());
        self.lab_dir.restore_mode();
        if self.lab_dir.is_lab() {
            Ok(())
        } else {
            teardown::remove_files(&self.lab_dir, Some(&self.files), teardown::Removal::Everything)
        }
    }

    /// Waits up to `timeout` for an event and handles it, then does all work that has become due.
    fn step(&mut self, timeout: Duration) {
        let until_kill = self
            .shutdown_started
            .map(|since| SHUTDOWN_TIMEOUT.saturating_sub(since.elapsed()).max(Duration::from_millis(100)));
        let until_check = match &self.observer {
            Some(observer) if !self.subscribers.is_empty() => observer.next_timeout(),
            _ => None,
        };
        let now = self.now();
        let scheduled =
            if self.shutdown_started.is_none() { self.schedule.due(now, &self.nodes_down()) } else { None };
        let until_retry = self.subscribers.iter().find_map(Subscriber::next_timeout);
        let until_stop = self.nodes.iter().any(Node::is_awaiting_commands).then_some(COMMAND_POLL_INTERVAL);
        let releases = [self.next_fence_release(), self.action_faults.next_release()];
        let timeouts =
            [until_kill, scheduled, until_check, until_retry, until_stop, self.manager.next_timeout()];
        let due = timeouts.into_iter().chain(releases).flatten().min();

        if let Some(clock) = &self.clock {
            clock.set_idle(&self.nodes, scheduled.map(|time| now + time));
        }
        let event = self.events.recv_timeout(due.map_or(timeout, |due| due.min(timeout)));
        if let Some(clock) = &self.clock {
            clock.set_busy();
        }

        match event {
            Ok(Event::Node(incarnation, state, why)) => {
                self.set_node_state(incarnation, state, why);
            }
            Ok(Event::KernelCrashed(incarnation, why)) => {
                let message = error(&format!("n{} failed: {why}", incarnation.0));
                if self.set_node_state(incarnation, LabNodeState::Failed, why) {
                    for client in &self.shutdown_clients {
                        reply(client, &message);
                    }
                }
            }
            Ok(Event::LogFailed(num, why)) => self.journal.record_error(&(host_name(num) + ".log"), &why),
            Ok(Event::Reset(incarnation, how)) => self.reset(incarnation, &how),
            Ok(Event::RuleInstalled) => self.action_faults.installing -= 1,
            Ok(Event::Hit(hit)) => self.handle_hit(hit),
            Ok(Event::RuleRemoved) => self.action_faults.threads -= 1,
            Ok(Event::FaultFailed(why)) => self.manager.error = self.manager.error.take().or(Some(why)),
            Ok(Event::Violation(violation)) => {
                if self.observer.is_none() && self.crashes.len() < MAX_RECORDS {
                    self.crashes.push(violation.clone());
                }
                self.journal.record_violation(violation);
            }
            Ok(Event::Request(request, client)) => self.handle_request(request, client),
            Ok(Event::LockClient(node, socket)) => self.accept_lock_client(node, socket),
            Ok(Event::Shutdown(why)) => self.begin_shutdown(&why),
            Ok(Event::Observed | Event::WorkDone | Event::Due) | Err(_) => {}
        }

        self.release_fences();
        self.nodes.iter_mut().for_each(Node::continue_shutdown);
        // The schedule may reboot a node that has just gone down. A pending kill would then wait for its next crash.
        self.reply_to_finished_actions();
        self.run_schedule();
        self.report_lock_outages();
        self.supervise_action_faults();
        self.resume_stacks();
        self.supervise_units();
        self.log_healed_faults();
        self.reply_to_finished_actions();
        self.reply_to_manual_faults();
        self.notify_subscribers();

        if self.shutdown_started.is_some_and(|since| since.elapsed() >= SHUTDOWN_TIMEOUT) {
            for node in &mut self.nodes {
                node.kill();
            }
        }
        // The service goes last, so that no stack sees it fail.
        if self.shutdown_started.is_some()
            && self.nodes.iter().all(|node| node.is_down() || node.is_service())
        {
            self.nodes.iter_mut().for_each(Node::stop);
        }
    }

    /// Sets and logs a node's state. If the node has restarted since `incarnation`, does nothing and returns
    /// false.
    fn set_node_state(&mut self, incarnation: Incarnation, state: LabNodeState, why: String) -> bool {
        let Some(node) = self.nodes.iter_mut().find(|node| node.incarnation() == incarnation) else {
            return false;
        };
        let has_rejected_edits = state == LabNodeState::Failed && node.is_applying_edits();
        node.set_state(state, why);
        if node.is_down() {
            self.locks.record_exit(node.num, node.state == LabNodeState::Stopped);
        }
        let is = if node.is_down() { "is down:" } else { "is" };
        self.journal.log_line(&format!("{} {is} {}", host_name(incarnation.0), node.state));

        if has_rejected_edits {
            let why = format!("cannot apply /etc/ocfs2/cluster.conf and /etc/default/o2cb: {}", node.reason);
            if let Err(error) = self.boot_node(incarnation.0, BootConfig::failed(why)) {
                self.journal.log_line(&error.message);
            }
        }
        if let Err(error) = self.watch_views() {
            self.journal.log_line(&error.message);
        }
        true
    }

    fn begin_shutdown(&mut self, why: &str) {
        if self.shutdown_started.is_some() {
            return;
        }

        self.journal.log_line(&format!("stopping the lab: {why}"));
        // If the directory was moved, another lab may now be using its path.
        if self.lab_dir.is_locked_by(io::stdin()) {
            let _ = self.lab_dir.set_stop_reason(why);
        }

        self.shutdown_started = Some(Instant::now());
        if let Some(observer) = &self.observer {
            observer.close();
        }
        for node in self.nodes.iter_mut().filter(|node| !node.is_service()) {
            node.stop();
        }
    }

    fn fast_clock(&self) -> Option<&FastClock> {
        self.clock.as_ref().map(LabClock::clock)
    }

    fn now(&self) -> Instant {
        now(self.fast_clock())
    }

    fn has_shut_down(&self) -> bool {
        self.shutdown_started.is_some() && self.nodes.iter().all(Node::is_down)
    }

    /// The numbers of the nodes and of the service's host.
    fn node_numbers(&self) -> Vec<u8> {
        self.nodes.iter().map(|node| node.num).collect()
    }

    fn nodes_down(&self) -> BTreeSet<u8> {
        self.nodes.iter().filter(|node| node.is_down()).map(|node| node.num).collect()
    }

    /// Boots a node with the configuration in its /etc.
    fn start_node(&mut self, num: u8) -> Result<(), CommandError> {
        if num == SERVICE {
            return self.boot_node(num, BootConfig::default());
        }
        self.boot_node(num, BootConfig::read(&self.lab_dir.node_path(num, "etc"), &self.layout, num))
    }

    fn boot_node(&mut self, num: u8, boot: BootConfig) -> Result<(), CommandError> {
        let Self { lab_dir, layout, network, nodes, vm_snapshot, sender, observer, fallback, .. } = self;
        let node = find_node(nodes, num).map_err(CommandError::new)?;
        let config = layout.daemon_config(lab_dir, num, boot.cluster.as_ref(), node.incarnation().1 == 0);
        let root = node.root.clone();
        node.start(boot, |incarnation| {
            let events = sender.clone();
            let observer = observer.clone().filter(|_| num != SERVICE);
            let dir = lab_dir.clone();
            let on_change = Box::new(move |change| {
                let (state, why) = match change {
                    StateChange::Up(pid) => {
                        if let Some(observer) = &observer {
                            observer.observe(num, pid, &dir.control_socket(pid));
                        }
                        (LabNodeState::Up, String::new())
                    }
                    StateChange::Down(state, why) => (state, why),
                    StateChange::Reset(how) => {
                        let _ = events.send(Event::Reset(incarnation, how));
                        return;
                    }
                    StateChange::LogFailed(why) => {
                        let _ = events.send(Event::LogFailed(num, why));
                        return;
                    }
                    StateChange::Crashed(why) => {
                        let violation = kernel_crash_violation(num, &why);
                        if let Some(observer) = &observer {
                            observer.record_violation(violation);
                        } else {
                            let _ = events.send(Event::Violation(violation));
                        }
                        let why = format!("kernel crashed: {why}");
                        let _ = events.send(Event::KernelCrashed(incarnation, why));
                        return;
                    }
                };
                let _ = events.send(Event::Node(incarnation, state, why));
            });

            // Each incarnation gets a new network stack, because a rebooted host keeps no connection state.
            let Some(vm_snapshot) = vm_snapshot else {
                let network = network.create_netns(num).map_err(|error| node::start_error(num, &error))?;
                return Ok(Box::new(ProcessNode::start(
                    lab_dir, num, config, network, root, *fallback, on_change,
                )?));
            };

            let identity_files = etc_files::identity(lab_dir, num)
                .map(|(path, content)| (Path::new("/etc").join(path), content));
            let files = layout.guest_files(lab_dir).into_iter().chain(identity_files).collect();
            let (vm_node, net_socket) = VmNode::start(
                lab_dir,
                num,
                vm_snapshot,
                layout.mount_point.clone(),
                files,
                config,
                on_change,
            )?;
            if let Some((switch, net_socket)) = network.switch().zip(net_socket) {
                switch.plug(num, Box::new(net_socket));
            }
            Ok(Box::new(vm_node))
        })?;

        self.locks.record_boot(num);
        for message in node.boot_warnings().into_iter().chain(node.boot_error()) {
            self.journal.log_line(&message);
        }
        Ok(())
    }
}

fn find_node(nodes: &mut [Node], num: u8) -> Result<&mut Node, String> {
    let count = nodes.iter().filter(|node| !node.is_service()).count();
    nodes.iter_mut().find(|node| node.num == num).ok_or_else(|| match num {
        SERVICE => "the lab has no service; start it with --service".into(),
        _ => unknown_node_message(&format!("n{num}"), count),
    })
}

fn kernel_crash_violation(num: u8, why: &str) -> Violation {
    let text = format!("the kernel of n{num} crashed (not caused by the cluster stack): {why}");
    let time = unix_now(None).into();
    make!(Violation { nodes: vec![format!("n{num}")], rule: "kernel".to_owned(), text, time })
}
