//! The bridge's event loop, which handles events from Corosync, the region threads and clients.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::io::ErrorKind;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crossbeam_channel::Receiver;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use serde_json::json;
use uo2cb_control::{Client, listen};
use uo2cb_process::json_server::{self, error, reply};
use uo2cb_process::sd_notify::notify_ready;
use uo2cb_process::{exit_on_panic, signals, spawn};
use uo2cb_protocol as protocol;
use uo2cb_protocol::make;
use uo2cb_sys::error::CommandError;

use super::cluster_group::ClusterGroup;
use super::corosync::{Connection, Corosync, CorosyncEvent, NodeList};
use super::daemon_keepalive;
use super::fence_confirm::{ConfirmationContext, FenceConfirmation};
use super::local_node_client::BridgedNode;
use super::loop_events::{BridgeEvent, BridgeRequest, Reporter, now};
use super::peer_fencing::{PeerFencing, Program};
use super::region::{ManagedRegion, Membership, RegionState};
use super::symlink_worker::{self, LinkJob};
use crate::membership::{Boot, FencePolicy, Group, Input, Message, Reason, Ring};

/// Interval for resending messages that Corosync did not accept.
const RESEND_INTERVAL: Duration = Duration::from_millis(20);
/// How often to poll `--fence-peer` while a node awaits it.
const FENCE_POLL_INTERVAL: Duration = Duration::from_millis(100);
const STOP_RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// How often to reread Corosync's node list and timeouts.
const CONFIG_POLL_INTERVAL: Duration = Duration::from_secs(5);

struct Bridge {
    node: BridgedNode,
    corosync: Corosync,
    cluster: ClusterGroup,
    nodes: NodeList,
    /// The local node's name.
    name: String,
    boot: Option<Boot>,
    fence: FencePolicy,
    quorum: Option<(Ring, bool)>,
    regions: BTreeMap<String, ManagedRegion>,
    reporter: Reporter,
    inbox: Receiver<BridgeEvent>,
    confirmations: Vec<FenceConfirmation>,
    peer_fencing: Option<PeerFencing>,
    /// Whether the node has `--kernel`, so that giving up a region with a mounted volume resets the host.
    has_kernel: bool,
    /// When to check again whether the volumes that defer a shutdown have been unmounted.
    next_stop_attempt: Option<Instant>,
    is_stop_deferred: bool,
    is_corosync_lost: bool,
    /// Set during shutdown. The bridge exits with this result once it has left all regions.
    exit_result: Option<Result<(), CommandError>>,
}

/// Joins the given regions and maintains their symlinks until a termination signal arrives. `fence_peer` is the
/// program that fences a failed member.
pub fn run(
    mount: Option<&Path>,
    regions: &[String],
    fence: FencePolicy,
    fence_peer: Option<&Path>,
) -> Result<(), CommandError> {
    exit_on_panic();
    let program = fence_peer.map(Program::find).transpose()?;
    let node = BridgedNode::new(mount)?;
    let has_kernel = node.has_kernel_mirror()?;
    if matches!(fence, FencePolicy::Wait(_)) && has_kernel {
        // With `--fence-policy wait`, the other nodes assume that a dead node has stopped using the volumes once the
        // wait time is over. That is false for kernel file systems, which keep running if the daemon is
        // killed.
        return Err(CommandError::new(
            "--fence-policy wait is unsafe on a node started with --kernel, because its volumes stay mounted \
             if the daemon dies; use --fence-policy confirm",
        ));
    }

    let (reporter, inbox) = Reporter::new(uo2cb_process::print_text)?;
    let (corosync, nodes) = Corosync::connect()?;
    if risks_split_brain(&nodes, fence) {
        return Err(CommandError::new(Reason::TwoNodes.to_string()));
    }
    if let Some(why) = check_fence_wait(fence, nodes.ring_timeout) {
        return Err(CommandError::new(why));
    }

    let socket = node.socket.with_extension("bridge");
    serve_requests(&socket, &reporter)?;
    let result = (|| {
        handle_signals(&reporter, has_kernel)?;
        watch_daemon(&node, &reporter)?;
        watch_node_list(nodes.clone(), &reporter)?;
        let boot = read_boot();
        let cluster = ClusterGroup::join(&corosync, &node, boot, &reporter)?;
        let name = nodes.name(cluster.connection.node).unwrap_or_default().to_owned();
        let peer_fencing =
            program.map(|program| PeerFencing::new(program, cluster.connection.local_member()));

        let mut bridge = Bridge {
            node,
            corosync,
            cluster,
            nodes,
            name,
            boot,
            fence,
            quorum: None,
            regions: BTreeMap::new(),
            reporter,
            inbox,
            confirmations: Vec::new(),
            peer_fencing,
            has_kernel,
            next_stop_attempt: None,
            is_stop_deferred: false,
            is_corosync_lost: false,
            exit_result: None,
        };
        for region in regions {
            bridge.join(region)?.required = true;
        }
        notify_ready();

        let result = bridge.run_loop();
        let reporter = bridge.reporter.clone();
        bridge.disconnect();
        reporter.flush();
        result
    })();

    let _ = std::fs::remove_file(socket);
    result
}

fn read_boot() -> Option<Boot> {
    let id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    u16::from_str_radix(id.get(..4)?, 16).ok().map(Boot)
}

/// Fails if another bridge is already listening on `socket`.
fn serve_requests(socket: &Path, reporter: &Reporter) -> Result<(), CommandError> {
    let listener = listen(socket).map_err(|error| match Client::connect(socket) {
        Ok(other) if error.kind() == ErrorKind::AlreadyExists => {
            let pid = other.pid().unwrap_or_default();
            CommandError::new(format!(
                "a bridge is already running on this node (pid {pid}); use `uo2cb bridge join` to add a region"
            ))
        }
        _ => CommandError::new(format!("cannot create the bridge's control socket: {error}")),
    })?;

    let reporter = reporter.clone();
    json_server::serve(listener, move |request, stream| reporter.send(BridgeEvent::Request(request, stream)))
}

fn handle_signals(reporter: &Reporter, has_kernel: bool) -> Result<(), CommandError> {
    let reporter = reporter.clone();
    let signalled = AtomicBool::new(false);
    signals::ignore_stop_signals();
    signals::on_termination(move || {
        // A second signal exits immediately without leaving the regions. The other nodes see a failure.
        if signalled.swap(true, Ordering::Relaxed) && !has_kernel {
            std::process::exit(1);
        }
        reporter.send(BridgeEvent::Signal);
    })
}

/// Sends an event if the daemon exits or hangs.
fn watch_daemon(node: &BridgedNode, reporter: &Reporter) -> Result<(), CommandError> {
    let forwarder = daemon_keepalive::start(node)?;
    let reporter = reporter.clone();
    spawn("keepalive", move || {
        if let Err(failure) = forwarder.run() {
            reporter.send(BridgeEvent::NodeLost(failure.to_string()));
        }
    })
}

/// Whether `--fence-policy wait` is combined with Corosync's `two_node` option. With `two_node`, both nodes stay
/// quorate in a partition. Both would then continue after the wait, although neither has been fenced.
fn risks_split_brain(nodes: &NodeList, fence: FencePolicy) -> bool {
    nodes.two_node && matches!(fence, FencePolicy::Wait(_))
}

/// Returns an error message if the `--fence-policy wait` time is too short for Corosync's ring timeout.
///
/// The wait time is also the length of a node's lease, which the node renews by sending a message to itself.
/// Corosync delivers no messages while a new ring forms. A short lease would expire during that time, and all
/// nodes would give up their regions.
fn check_fence_wait(fence: FencePolicy, ring_timeout: Duration) -> Option<String> {
    let FencePolicy::Wait(time) = fence else { return None };
    let minimum = FencePolicy::least_wait(ring_timeout);
    if time > minimum {
        return None;
    }

    Some(format!(
        "the --fence-policy wait time must be longer than {:.0}s: Corosync needs up to {ring_timeout:?} to \
         form a new ring, so one node failure would make all nodes give up their regions",
        minimum.as_secs_f64()
    ))
}

/// Sends an event whenever an administrator changes Corosync's node list or ring timeout. Polls in a separate
/// thread, because Corosync may be slow to respond.
fn watch_node_list(mut known: NodeList, reporter: &Reporter) -> Result<(), CommandError> {
    let reporter = reporter.clone();
    spawn("node-list", move || {
        loop {
            std::thread::sleep(CONFIG_POLL_INTERVAL);
            // If Corosync has exited, the event loop detects that and shuts down.
            let Ok(nodes) = NodeList::load() else { continue };
            if nodes != known {
                known = nodes.clone();
                reporter.send(BridgeEvent::NodeListChanged(nodes));
            }
        }
    })
}

impl Bridge {
    fn run_loop(&mut self) -> Result<(), CommandError> {
        loop {
            let mut has_unsent = self.cluster.flush();
            for region in self.regions.values_mut() {
                has_unsent |= region.flush(&self.reporter);
            }
            self.wait(has_unsent);

            self.dispatch_corosync();
            while let Ok(event) = self.inbox.try_recv() {
                self.on_event(event)?;
            }

            self.poll_confirmations();
            self.poll_regions();
            if let Some(fencing) = &mut self.peer_fencing {
                let is_quorate = self.quorum.is_some_and(|(_, quorate)| quorate);
                fencing.poll(&mut self.regions, &mut self.cluster, is_quorate, &self.nodes, &self.reporter);
            }
            self.cluster.poll(&mut self.regions, &self.nodes, &self.reporter);
            self.check_corosync_responds();
            if let Some(fail) = self.startup_failure() {
                self.shut_down(Err(fail));
            }
            if self.next_stop_attempt.take_if(|due| *due <= Instant::now()).is_some() {
                self.shut_down(Ok(()));
            }
            self.update_ephemeral_links();

            if let Some(result) = self.take_exit_result() {
                return result;
            }
        }
    }

    /// Handles the events of all Corosync connections, even if one of the connections has failed.
    fn dispatch_corosync(&mut self) {
        let mut last_failure = self.corosync.dispatch().err();
        let connections = self.regions.values().filter_map(ManagedRegion::connection);
        for connection in connections.chain([&self.cluster.connection as &dyn Connection]) {
            if let Err(failure) = connection.dispatch() {
                last_failure = Some(failure);
            }
        }
        if let Some(failure) = last_failure {
            self.on_corosync_lost(failure);
        }

        for event in Corosync::take_events() {
            self.on_corosync_event(event);
            self.forward_roster_inputs();
        }
    }

    /// Tells the regions of each ring that the roster has checked, and of each witness that it has heard.
    fn forward_roster_inputs(&mut self) {
        while let Some(input) = self.cluster.roster.poll_group_input() {
            if let Input::Quorum(ring, quorate) = input {
                self.quorum = Some((ring, quorate));
            }
            for region in self.regions.values_mut() {
                region.handle(Some(input.clone()), &self.nodes, &self.reporter);
            }
        }
    }

    fn poll_confirmations(&mut self) {
        let mut context = ConfirmationContext {
            name: &self.name,
            is_quorate: self.quorum.is_some_and(|(_, quorate)| quorate),
            regions: &mut self.regions,
            roster: &mut self.cluster.roster,
            nodes: &mut self.nodes,
            reporter: &self.reporter,
        };
        self.confirmations.retain_mut(|confirmation| confirmation.poll(&mut context));
    }

    /// Handles each region's expired timers, and answers its waiting clients.
    fn poll_regions(&mut self) {
        let time = now();
        for region in self.regions.values_mut() {
            let due = region.membership().and_then(|membership| membership.group.poll_timeout());
            if due.is_some_and(|due| due <= time) {
                region.handle(None, &self.nodes, &self.reporter);
            }
            region.check_leave_timeout(time, &self.reporter);
            region.reply_to_waiters(&self.nodes, None);
            region.log_slow_join(&self.nodes, &self.reporter);
        }
    }

    /// Gives up all regions if one of them has found Corosync unresponsive.
    fn check_corosync_responds(&mut self) {
        let silent = |region: &ManagedRegion| {
            matches!(
                region.state,
                RegionState::Clearing(Some(Reason::Silent)) | RegionState::Out(Some(Reason::Silent))
            )
        };
        if self.exit_result.is_none() && self.regions.values().any(silent) {
            self.on_corosync_lost(CommandError::new(Reason::Silent.to_string()));
        }
    }

    /// Returns `None` until the bridge is shutting down and has left all regions.
    fn take_exit_result(&mut self) -> Option<Result<(), CommandError>> {
        if !self.regions.values().all(ManagedRegion::is_out) {
            return None;
        }
        let result = self.exit_result.take()?;

        // A consumer may have started using a region while the local node was leaving it.
        let used = |region: &&ManagedRegion| matches!(region.state, RegionState::Out(Some(Reason::InUse)));
        match self.regions.values().find(used) {
            Some(region) if result.is_ok() => {
                Some(Err(CommandError::new(Reason::InUse.to_string()).in_region(&region.name)))
            }
            _ => Some(result),
        }
    }

    /// Tells the other bridges that this node needs no fence, if that is true. Otherwise they see a failure, and the
    /// connections are leaked, because closing them could hang if Corosync is unresponsive.
    fn disconnect(mut self) {
        // Nothing here would wait for its result.
        self.peer_fencing = None;
        let _guard = daemon_keepalive::BlockingCallGuard::new();
        let is_out = |region: &ManagedRegion| region.is_out() && region.connection().is_none();
        let is_idle = !self.is_corosync_lost
            && self.regions.values().all(is_out)
            && self.node.usage().is_ok_and(|usage| usage.regions.is_empty());

        if !is_idle {
            std::mem::forget(self);
        } else if !self.cluster.leave() {
            std::mem::forget(self.corosync);
        }
    }

    /// Starts leaving all regions. The bridge then exits with `result`.
    fn shut_down(&mut self, result: Result<(), CommandError>) {
        self.exit_result.get_or_insert(result);
        for region in self.regions.values_mut() {
            region.cancel_queued_join();
            region.queue_job(LinkJob::CheckUnused { shutting_down: true });
        }
    }

    /// Returns an error if the bridge could not join a region named on the command line. Returns `None`
    /// during shutdown, or if the local node has been up in some region.
    fn startup_failure(&self) -> Option<CommandError> {
        if self.exit_result.is_some() || self.regions.values().any(|region| region.was_up) {
            return None;
        }

        let refused = |region: &ManagedRegion| match region.state {
            RegionState::Out(Some(why)) if region.required => Some(
                CommandError::new(why.describe(|node| self.nodes.display_name(node))).in_region(&region.name),
            ),
            _ => None,
        };
        self.regions.values().find_map(refused)
    }

    /// Blocks until an event arrives or a deadline passes.
    fn wait(&self, has_unsent: bool) {
        let fds = [self.reporter.fd(), self.corosync.fd(), self.cluster.connection.fd()].into_iter();
        let mut fds: Vec<_> = fds.map(|fd| PollFd::from_borrowed_fd(fd, PollFlags::IN)).collect();
        let mut timeout = if has_unsent { RESEND_INTERVAL } else { daemon_keepalive::KEEPALIVE_INTERVAL };
        for region in self.regions.values() {
            fds.extend(region.connection().map(|group| PollFd::from_borrowed_fd(group.fd(), PollFlags::IN)));
            if let Some(membership) = region.membership() {
                timeout =
                    timeout.min(membership.group.poll_timeout().map_or(timeout, |due| due.since(now())));
            }
            let until = region.next_deadline().map(|until| until.saturating_duration_since(Instant::now()));
            timeout = timeout.min(until.unwrap_or(timeout));
        }
        if self.peer_fencing.as_ref().is_some_and(PeerFencing::is_busy) {
            timeout = timeout.min(FENCE_POLL_INTERVAL);
        }

        let timeout = Timespec::try_from(timeout).ok();
        // EINTR is harmless, because the loop finds no work and polls again.
        let _ = poll(&mut fds, timeout.as_ref());
        self.reporter.clear();
    }

    fn on_corosync_event(&mut self, event: CorosyncEvent) {
        let (handle, input) = match event {
            CorosyncEvent::Quorum(report) => {
                return self.cluster.roster.on_quorum_report(now(), &report);
            }
            CorosyncEvent::Ring(handle, ring, nodes) => {
                if nodes.len() == 1 || nodes.iter().any(|node| self.nodes.name(*node).is_none()) {
                    // Corosync's configuration may have changed, so reload the node list. If a node still has
                    // no name, the error is reported later, when the bridge tries to create its symlink.
                    let _ = self.nodes.update();
                }

                let whole = nodes.len() >= self.nodes.count;
                // An administrator may have enabled `two_node` since the bridge started.
                if !whole && risks_split_brain(&self.nodes, self.fence) {
                    (handle, Input::GiveUp(Reason::TwoNodes))
                } else {
                    (handle, Input::Ring { ring, nodes, whole })
                }
            }
            CorosyncEvent::Group(handle, input) => {
                for region in self.regions.values_mut() {
                    region.check_leave_delivery(handle, &input);
                }
                (handle, input)
            }
            CorosyncEvent::Message(handle, from, bytes) if handle == self.cluster.connection.handle => {
                if let Some(fencing) = &mut self.peer_fencing {
                    fencing.on_message(from, &bytes);
                }
                return self.cluster.on_message(from, &bytes);
            }
            CorosyncEvent::Message(handle, from, bytes) => {
                // Ignore messages of another protocol version. Their sender therefore never gets a symlink in the region.
                let Some(message) = Message::decode(&bytes) else { return };
                (handle, Input::Message(from, message))
            }
        };

        if handle == self.cluster.connection.handle {
            if let (Some(fencing), Input::Members { members, .. }) = (&mut self.peer_fencing, &input) {
                fencing.on_members(members);
            }
            return self.cluster.roster.handle(now(), &input);
        }

        let has_handle =
            |region: &&mut ManagedRegion| region.membership().and_then(Membership::handle) == Some(handle);
        if let Some(region) = self.regions.values_mut().find(has_handle) {
            region.handle(Some(input), &self.nodes, &self.reporter);
        }
    }

    fn on_event(&mut self, event: BridgeEvent) -> Result<(), CommandError> {
        match event {
            BridgeEvent::Prepared(region, ready) => {
                let joined = ready.and_then(|(dir, rejoining)| self.join_group(&region, &dir, rejoining));
                joined.or_else(|fail| self.on_join_failed(&region, fail))?;
            }
            BridgeEvent::Tree(region, input) => {
                if matches!(input, Input::Refused(_)) {
                    // The node may have been named or renamed since the list was last read.
                    let _ = self.nodes.update();
                }
                if let Some(region) = self.regions.get_mut(&region) {
                    region.handle(Some(input), &self.nodes, &self.reporter);
                }
            }
            BridgeEvent::Cleared(region, remaining) => {
                if let Some(region) = self.regions.get_mut(&region) {
                    region.on_cleared(remaining, self.exit_result.is_none());
                }
            }
            BridgeEvent::UsageChecked { region, unused, shutting_down } => {
                self.leave(&region, unused, shutting_down)
            }
            BridgeEvent::Request(request, stream) => self.serve(request, stream),
            BridgeEvent::Usage(usage) => self.cluster.on_usage(usage, &self.nodes),
            BridgeEvent::NodeListChanged(nodes) => {
                self.nodes = nodes;
                if let Some(why) = check_fence_wait(self.fence, self.nodes.ring_timeout) {
                    for region in self.regions.keys() {
                        self.reporter.log(region, &why);
                    }
                }
            }
            // Exit without leaving the regions cleanly. The local consumers may not have received the local
            // node's down event.
            BridgeEvent::NodeLost(why) => {
                return Err(CommandError::new(format!("lost the node's daemon and all its regions: {why}")));
            }
            BridgeEvent::Signal => self.shut_down(Ok(())),
        }
        Ok(())
    }

    /// Leaves a region. `unused` is an error if a consumer still uses the region.
    ///
    /// - If the region is unused, the local node leaves cleanly.
    /// - If it is in use, the leave request is rejected.
    /// - If it is in use during shutdown, the local node gives up the region. The other nodes then treat the
    ///   node as dead, and wait until it is fenced. With `--kernel`, the shutdown waits for the unmount instead.
    fn leave(&mut self, name: &str, unused: Result<(), CommandError>, shutting_down: bool) {
        let Some(region) = self.regions.get_mut(name) else { return };
        match unused {
            Ok(()) => region.leave(&self.nodes, &self.reporter),
            Err(fail) if !shutting_down => region.reject_leave(&fail.message),
            Err(fail) if self.has_kernel && region.membership().is_some() => {
                if !std::mem::replace(&mut self.is_stop_deferred, true) {
                    self.reporter.log(name, &format!("not stopping yet: {}", fail.message));
                }
                self.next_stop_attempt = Some(Instant::now() + STOP_RETRY_INTERVAL);
            }
            Err(fail) => {
                if matches!(region.state, RegionState::InGroup(_)) {
                    self.exit_result = Some(Err(fail.in_region(name)));
                }
                region.handle(Some(Input::GiveUp(Reason::InUse)), &self.nodes, &self.reporter);
            }
        }
    }

    /// Starts joining a region, unless the local node is already in it.
    fn join(&mut self, name: &str) -> Result<&mut ManagedRegion, CommandError> {
        if !self.regions.contains_key(name) {
            let jobs = symlink_worker::start(name, &self.node, &self.reporter)?;
            self.regions.insert(name.to_owned(), ManagedRegion::new(name, jobs));
        }

        let region = self.regions.get_mut(name).ok_or_else(|| CommandError::new("no such region"))?;
        region.join();
        Ok(region)
    }

    /// Joins the Corosync process group of the region `name`.
    ///
    /// `rejoining` is true if an earlier bridge on this node did not leave the region cleanly.
    fn join_group(&mut self, name: &str, dir: &Path, rejoining: bool) -> Result<(), CommandError> {
        // Refresh the node count, which determines whether a ring contains all nodes.
        self.nodes.update()?;
        let mut local_name = String::new();
        let connection = self.corosync.join(&format!("ocfs2:{name}"), |node| {
            let unnamed = format!("the Corosync nodelist has no `name` for this node (nodeid {node})");
            local_name = self.nodes.name(node).ok_or_else(|| CommandError::new(unnamed))?.to_owned();
            self.node.check_local_name(&local_name)
        })?;

        let Some(region) = self.regions.get_mut(name) else { return Ok(()) };
        let random = RandomState::new().hash_one(());
        let number = self.boot.map_or(random, |boot| boot.incarnation_number(random as u32));
        let mut group = Group::new(connection.local_member(), number, self.fence, now());
        if rejoining || region.previous_reason.is_some() {
            group = group.after_giving_up();
        }
        if self.peer_fencing.is_some() {
            group = group.with_peer_fencing();
        }

        let membership = Membership::new(Box::new(connection), group, dir.join(&local_name));
        self.name = local_name;
        region.state = RegionState::InGroup(Box::new(membership));

        if let Some((ring, quorate)) = self.quorum {
            region.handle(Some(Input::Quorum(ring, quorate)), &self.nodes, &self.reporter);
        }
        if self.exit_result.is_some() {
            region.queue_job(LinkJob::CheckUnused { shutting_down: true });
        }
        Ok(())
    }

    /// Reports a failed join to the waiting clients. If the region is `required`, returns the error instead,
    /// so that the bridge exits.
    fn on_join_failed(&mut self, name: &str, fail: CommandError) -> Result<(), CommandError> {
        let Some(region) = self.regions.get_mut(name) else { return Ok(()) };
        region.state = RegionState::Out(region.previous_reason);
        if region.required && self.exit_result.is_none() {
            return Err(fail.in_region(name));
        }

        self.reporter.log(name, &fail.message);
        region.reply_to_waiters(&self.nodes, Some(&fail.message));

        // Forget the region, unless it still has symlinks from before this join. The status output must keep
        // showing those symlinks.
        if region.remaining_links.is_empty() {
            self.regions.remove(name);
        }
        Ok(())
    }

    fn on_corosync_lost(&mut self, fail: CommandError) {
        self.is_corosync_lost = true;
        // A stop that has already left all regions keeps its result.
        if self.exit_result.is_none() || self.regions.values().any(|region| region.membership().is_some()) {
            self.exit_result = Some(Err(fail));
        }

        for region in self.regions.values_mut() {
            region.handle(Some(Input::GiveUp(Reason::EngineLost)), &self.nodes, &self.reporter);
            region.abandon_leave(&self.reporter);
        }
    }

    /// Registers the local node's symlinks with the daemon, which removes them if the bridge dies or hangs.
    /// The symlinks expire when the first of the regions' leases ends.
    fn update_ephemeral_links(&self) {
        let memberships = || self.regions.values().filter_map(ManagedRegion::membership);
        let links = memberships().map(|membership| self.node.relative_path(&membership.own_link)).collect();
        let expiry = memberships().filter_map(|membership| membership.group.good_until()).min();
        daemon_keepalive::update(links, expiry.map(|expiry| Instant::now() + expiry.since(now())));
    }

    fn serve(&mut self, request: BridgeRequest, stream: UnixStream) {
        let deadline = |ms| {
            let now = Instant::now();
            now.checked_add(Duration::from_millis(ms)).unwrap_or_else(|| now + Duration::from_secs(86_400))
        };

        let answer = match request {
            BridgeRequest::Status => json!({"status": self.describe()}),
            BridgeRequest::Join { .. } if self.exit_result.is_some() => error("the bridge is shutting down"),
            BridgeRequest::Join { region, timeout_ms } => match self.join(&region) {
                Ok(region) => return region.add_waiter(stream, true, deadline(timeout_ms)),
                Err(fail) => error(&fail.message),
            },
            BridgeRequest::Leave { region: name, timeout_ms } => match self.regions.get_mut(&name) {
                Some(ManagedRegion { state: RegionState::Preparing, .. }) => {
                    error(&format!("region {name}: cannot leave while a join is in progress"))
                }
                Some(region) => {
                    region.queue_job(LinkJob::CheckUnused { shutting_down: false });
                    return region.add_waiter(stream, false, deadline(timeout_ms));
                }
                None => json!({"left": name}),
            },
            BridgeRequest::Fenced { node, region, along_with } => {
                return self.confirmations.push(FenceConfirmation::new(node, along_with, region, stream));
            }
        };

        reply(&stream, &answer);
    }

    fn describe(&self) -> protocol::Bridge {
        let fence = match self.fence {
            FencePolicy::Confirm => "confirm".into(),
            FencePolicy::Wait(time) => format!("wait={}ms", time.as_millis()),
        };
        make!(protocol::Bridge {
            fence,
            fencing: self.peer_fencing.as_ref().map(PeerFencing::describe),
            node: Some(self.name.clone()).filter(|name| !name.is_empty()),
            pid: std::process::id(),
            quorate: self.quorum.is_some_and(|(_, quorate)| quorate),
            regions: self.regions.values().map(|region| region.describe(&self.nodes)).collect(),
            ring: self.quorum.map(|(ring, _)| format!("{}.{}", ring.node, ring.seq)),
            warning: check_fence_wait(self.fence, self.nodes.ring_timeout),
        })
    }
}
