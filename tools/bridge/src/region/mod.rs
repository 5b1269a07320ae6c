//! The bridge's state for one region: group membership, symlink jobs and waiting clients.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use crossbeam_channel::Sender;
use serde_json::json;
use uo2cb_core::membership::{
    Action, Departure, Fence, Group, Incarnation, Input, Message, Note, Phase, Reason,
};
use uo2cb_process::json_server::{error, reply};
use uo2cb_protocol::{BridgedLink, BridgedRegion, make};

use super::corosync::{GroupConnection, NodeList};
use super::loop_events::{Reporter, now};
use super::symlink_worker::LinkJob;

/// The bridge logs a condition that blocks a join for this long. A normal join takes less time.
const SLOW_JOIN_THRESHOLD: Duration = Duration::from_secs(5);
/// How long to wait for Corosync to deliver a clean leave. The bridge's systemd unit allows 90 s for a stop.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct ManagedRegion {
    pub(super) name: String,
    jobs: Sender<LinkJob>,
    pub(super) state: RegionState,
    /// Whether the bridge exits if joining this region fails. This is set for a region named on the command
    /// line, until the local node is first up in it.
    pub(super) required: bool,
    /// Why the local node's previous membership in the region ended. `None` unless the node gave up the
    /// region.
    pub(super) previous_reason: Option<Reason>,
    /// The condition that blocks the join.
    join_blocker: String,
    /// When `join_blocker` began. Cleared once the condition has been logged.
    blocked_since: Option<Instant>,
    /// Whether the local node has been up in the region since it last joined.
    pub(super) was_up: bool,
    /// Symlinks that remain after the local node has left, because the region is still in use.
    pub(super) remaining_links: Vec<String>,
    pub(super) pending_leave: Option<PendingLeave>,
    waiters: Vec<Waiter>,
}

/// A clean leave that Corosync has not delivered yet. cpg_leave(3) only queues a message, which waits while a new ring
/// forms. If Corosync exits meanwhile, the other nodes see a failure.
pub(super) struct PendingLeave {
    pub(super) connection: GroupConnection,
    deadline: Instant,
}

pub(super) enum RegionState {
    Preparing,
    InGroup(Box<Membership>),
    /// The local node is no longer in the region, and the bridge is removing the other nodes' symlinks.
    Clearing(Option<Reason>),
    Out(Option<Reason>),
}

pub(super) struct Membership {
    pub(super) connection: Option<GroupConnection>,
    pub(super) group: Group,
    /// Messages that Corosync has not accepted yet.
    unsent: VecDeque<Message>,
    pub(super) own_link: PathBuf,
    /// The name of each node's symlink. Corosync's node list may have changed since the symlink was created.
    names: BTreeMap<u32, String>,
    /// When each incarnation was linked. An entry outlasts its link while another member still reports it.
    link_times: BTreeMap<Incarnation, uo2cb_core::Instant>,
}

/// A client that is waiting for the local node to join or leave the region.
struct Waiter {
    stream: UnixStream,
    join: bool,
    /// Set for a leave request while the bridge checks whether the region is still in use.
    check_pending: bool,
    deadline: Instant,
}

impl Membership {
    /// Creates the local node's membership state for the group of `connection`.
    pub(super) fn new(connection: GroupConnection, group: Group, own_link: PathBuf) -> Self {
        Self {
            connection: Some(connection),
            group,
            unsent: VecDeque::new(),
            own_link,
            names: BTreeMap::new(),
            link_times: BTreeMap::new(),
        }
    }

    pub(super) fn handle(&self) -> Option<u64> {
        self.connection.as_ref().map(|connection| connection.handle)
    }

    /// Returns the name of a node's symlink. If the node has no symlink, returns its name from Corosync's
    /// node list.
    pub(super) fn name(&self, node: u32, nodes: &NodeList) -> String {
        self.names.get(&node).cloned().unwrap_or_else(|| nodes.display_name(node))
    }

    /// Returns the ID of the node whose symlink has this name. If a new node has reused the name of a dead
    /// node that still awaits fencing, returns the dead node's ID.
    pub(super) fn node_id(&self, name: &str) -> Option<u32> {
        let named = || self.names.iter().filter(|(_, known)| *known == name).map(|(node, _)| *node);
        let dead = |node: &u32| self.group.unfenced().any(|incarnation| incarnation.node == *node);
        named().find(dead).or_else(|| named().next())
    }

    fn record_link(&mut self, new: Incarnation) {
        let reported: BTreeSet<_> = self.group.unfenced_elsewhere().collect();
        self.link_times.retain(|old, _| old.node != new.node || reported.contains(old));
        self.link_times.insert(new, now());
    }

    /// The incarnations that await fencing, each with the time of its link if this node has linked it.
    pub(super) fn failures(&self) -> Vec<(Incarnation, Option<uo2cb_core::Instant>)> {
        if !matches!(self.group.phase(), Phase::Joining | Phase::Up) {
            return Vec::new();
        }

        let with_link_time = |incarnation| (incarnation, self.link_times.get(&incarnation).copied());
        // Another member's view can still have an incarnation that this node has seen leave or be fenced.
        let elsewhere =
            self.group.unfenced_elsewhere().map(with_link_time).filter(|(_, time)| time.is_none());
        self.group.unfenced().map(with_link_time).chain(elsewhere).collect()
    }

    fn flush(&mut self) -> bool {
        if let Some(connection) = &self.connection {
            while self.unsent.front().is_some_and(|message| connection.send(&message.encode())) {
                self.unsent.pop_front();
            }
        }
        !self.unsent.is_empty()
    }
}

impl ManagedRegion {
    pub(super) fn new(name: &str, jobs: Sender<LinkJob>) -> Self {
        Self {
            name: name.to_owned(),
            jobs,
            state: RegionState::Out(None),
            required: false,
            previous_reason: None,
            join_blocker: String::new(),
            blocked_since: None,
            was_up: false,
            remaining_links: Vec::new(),
            pending_leave: None,
            waiters: Vec::new(),
        }
    }

    pub(super) fn membership(&self) -> Option<&Membership> {
        if let RegionState::InGroup(membership) = &self.state { Some(membership) } else { None }
    }

    /// The connections to the region's process group that receive events.
    pub(super) fn connections(&self) -> impl Iterator<Item = &GroupConnection> {
        let joined = self.membership().and_then(|membership| membership.connection.as_ref());
        joined.into_iter().chain(self.pending_leave.as_ref().map(|leave| &leave.connection))
    }

    /// Returns true if Corosync has not accepted all queued messages.
    pub(super) fn flush(&mut self) -> bool {
        if let RegionState::InGroup(membership) = &mut self.state { membership.flush() } else { false }
    }

    pub(super) fn queue_job(&self, job: LinkJob) {
        // Never fails: the thread runs as long as this sender exists.
        let _ = self.jobs.send(job);
    }

    /// Passes `input` to the group, and carries out the resulting actions. An `input` of `None` stands for a
    /// timeout. Does nothing unless the local node is in the group.
    pub(super) fn handle(&mut self, input: Option<Input>, nodes: &NodeList, reporter: &Reporter) {
        let RegionState::InGroup(membership) = &mut self.state else { return };

        let time = now();
        let before = membership.group.phase();
        match input {
            Some(input) => membership.group.handle(time, input),
            None => membership.group.handle_timeout(time),
        }

        let own = membership.own_link.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let mut departed = None;
        let mut unlinked = Vec::new();
        while let Some(action) = membership.group.poll_action() {
            let name = |node: u32| membership.name(node, nodes);
            match action {
                Action::Link(incarnation) => {
                    let name = nodes.name(incarnation.node).map(str::to_owned);
                    if let Some(name) = &name {
                        membership.names.insert(incarnation.node, name.clone());
                    }
                    membership.record_link(incarnation);
                    unlinked.retain(|node| *node != incarnation.node);
                    let _ = self.jobs.send(LinkJob::Link(incarnation, name));
                }
                Action::Unlink(node) => {
                    unlinked.push(node);
                    let name = name(node);
                    let is_local = name == own;
                    let _ = self.jobs.send(LinkJob::Unlink { node, name, is_local });
                }
                Action::Send(message) => membership.unsent.push_back(message),
                Action::Depart(departure) => departed = Some(departure),
                Action::Note(note) => {
                    reporter.log(&self.name, &format_log_record(note, membership.group.fence(), name))
                }
            }
        }

        // Remove the names only now, because log records in the loop above may still refer to these nodes.
        for node in unlinked {
            membership.names.remove(&node);
        }
        if matches!(membership.group.ring(), Some((_, false))) {
            // Without quorum, a joining node drops its links although their nodes are not fenced.
            membership.link_times.clear();
        }
        membership.flush();

        if before != Phase::Up && membership.group.phase() == Phase::Up {
            reporter.log(&self.name, "this node is up");
            self.was_up = true;
            self.required = false;
        }
        if let Some(departure) = departed {
            self.depart(departure);
        }
    }

    /// Tells all members, including this node, that exactly this incarnation is fenced, if it has failed here.
    pub(super) fn confirm_fence(&mut self, incarnation: Incarnation) {
        let RegionState::InGroup(membership) = &mut self.state else { return };
        if membership.failures().iter().any(|(failed, _)| *failed == incarnation) {
            membership.unsent.push_back(Message::Fenced(incarnation, true));
        }
    }

    pub(super) fn prepare(&mut self) {
        if let RegionState::Out(why) | RegionState::Clearing(why) = self.state {
            self.previous_reason = why;
        }
        self.state = RegionState::Preparing;
        self.was_up = false;
        self.queue_job(LinkJob::Prepare);
    }

    /// If the local node is out of the region, forgets why it left and removes the remaining symlinks. Call
    /// this only when the region is no longer in use.
    pub(super) fn clear_remaining_links(&mut self) {
        if matches!(self.state, RegionState::Out(_)) {
            self.state = RegionState::Out(None);
            if !self.remaining_links.is_empty() {
                self.state = RegionState::Clearing(None);
                self.queue_job(LinkJob::Clear);
            }
        }
    }

    /// Handles the end of a [`LinkJob::Clear`] job, which removed all symlinks except `remaining`.
    ///
    /// With `may_rejoin`, joins again if another node evicted the local node during its join. If the local
    /// node was already up when it was evicted, it stays out.
    pub(super) fn on_cleared(&mut self, remaining: Vec<String>, may_rejoin: bool) {
        self.remaining_links = remaining;
        let RegionState::Clearing(why) = self.state else { return };
        self.state = RegionState::Out(why);
        if may_rejoin && !self.was_up && matches!(why, Some(Reason::Evicted(_))) {
            self.prepare();
        }
    }

    fn depart(&mut self, departure: Departure) {
        let RegionState::InGroup(membership) = &mut self.state else { return };
        let Phase::Ended(reason) = membership.group.phase() else { return };

        match (membership.connection.take(), reason) {
            // Corosync is unresponsive, so closing the connection might hang.
            (Some(connection), Some(Reason::EngineLost | Reason::Silent)) => std::mem::forget(connection),
            (Some(connection), _) if departure == Departure::Left => {
                connection.leave();
                if reason.is_none() {
                    self.pending_leave =
                        Some(PendingLeave { connection, deadline: Instant::now() + LEAVE_TIMEOUT });
                }
            }
            // Disconnect without leaving, so that the other nodes see a failure.
            (connection, _) => drop(connection),
        }

        self.state = RegionState::Clearing(reason);
        self.queue_job(LinkJob::Clear);
    }

    /// Completes a pending leave if `input` is the local process's own departure on the connection `handle`.
    pub(super) fn check_leave_delivery(&mut self, handle: u64, input: &Input) {
        let Input::Members { left, .. } = input else { return };
        self.pending_leave.take_if(|leave| {
            let own = leave.connection.local_member();
            leave.connection.handle == handle && left.iter().any(|(member, _)| *member == own)
        });
    }

    pub(super) fn check_leave_timeout(&mut self, reporter: &Reporter) {
        if self.pending_leave.as_ref().is_some_and(|leave| Instant::now() >= leave.deadline) {
            let why = format!("Corosync has not delivered the leave within {} s", LEAVE_TIMEOUT.as_secs());
            self.abandon_leave(&why, reporter);
        }
    }

    pub(super) fn abandon_leave(&mut self, why: &str, reporter: &Reporter) {
        let Some(leave) = self.pending_leave.take() else { return };
        reporter.log(&self.name, &format!("{why}; the other nodes may treat this node as failed"));
        // Corosync may be unresponsive, so closing the connection might hang.
        std::mem::forget(leave);
    }

    pub(super) fn add_waiter(&mut self, stream: UnixStream, join: bool, deadline: Instant) {
        self.waiters.push(Waiter { stream, join, check_pending: !join, deadline });
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.waiters.iter().map(|waiter| waiter.deadline).min()
    }

    /// Marks the pending leave requests as having passed the usage check.
    pub(super) fn allow_leave(&mut self) {
        for waiter in &mut self.waiters {
            waiter.check_pending = false;
        }
    }

    pub(super) fn reject_leave(&mut self, why: &str) {
        let refused = error(&format!("region {}: {why}", self.name));
        let (joining, leaving) = std::mem::take(&mut self.waiters).into_iter().partition(|one| one.join);
        self.waiters = joining;
        for waiter in &leaving {
            reply(&waiter.stream, &refused);
        }
    }

    /// Replies to the clients whose request has completed or timed out. `failed` is the reason why the region
    /// cannot be joined, if any.
    pub(super) fn reply_to_waiters(&mut self, nodes: &NodeList, failed: Option<&str>) {
        if self.waiters.is_empty() {
            return;
        }

        let (up, out, why) = match &self.state {
            RegionState::InGroup(membership) => (membership.group.phase() == Phase::Up, false, None),
            RegionState::Out(why) => (false, true, *why),
            RegionState::Preparing | RegionState::Clearing(_) => (false, false, None),
        };
        let name = &self.name;
        let refused = |why: &str| error(&format!("region {name}: {why}"));
        let blocker = self.describe_join_blocker(nodes);
        let is_leave_pending = self.pending_leave.is_some();

        self.waiters.retain(|waiter| {
            let has_timed_out = Instant::now() >= waiter.deadline;
            let answer = match (waiter.join, failed) {
                (_, Some(why)) => refused(why),
                (true, None) if up => json!({"joined": name}),
                (true, None) if out => match why {
                    Some(why) => refused(&why.words(|node| nodes.display_name(node))),
                    None => refused("this node left before the join completed"),
                },
                // A consumer started using the region while the node was leaving.
                (false, None) if out && !waiter.check_pending && why == Some(Reason::InUse) => {
                    refused(&Reason::InUse.to_string())
                }
                // At the timeout, the node has left nevertheless. A running Corosync delivers the leave later.
                (false, None) if out && !waiter.check_pending && (!is_leave_pending || has_timed_out) => {
                    json!({"left": name})
                }
                (_, None) if has_timed_out => refused(&blocker),
                _ => return true,
            };
            reply(&waiter.stream, &answer);
            false
        });
    }

    pub(super) fn log_slow_join(&mut self, nodes: &NodeList, reporter: &Reporter) {
        let is_joining =
            self.membership().is_some_and(|membership| membership.group.phase() == Phase::Joining);
        let blocker = if is_joining { self.describe_join_blocker(nodes) } else { String::new() };

        if blocker != self.join_blocker {
            self.join_blocker = blocker;
            self.blocked_since = is_joining.then(Instant::now);
        } else if self.blocked_since.is_some_and(|since| since.elapsed() >= SLOW_JOIN_THRESHOLD) {
            self.blocked_since = None;
            reporter.log(&self.name, &format!("not up yet: {blocker}"));
        }
    }

    fn describe_join_blocker(&self, nodes: &NodeList) -> String {
        let Some(membership) = self.membership() else {
            return "waiting for the configfs tree to respond".into();
        };
        match membership.group.ring() {
            None => return "Corosync has not formed a ring yet".into(),
            Some((_, false)) => return "no quorum".into(),
            Some((_, true)) => {}
        }

        let name = |node: &u32| nodes.name(*node).unwrap_or("an unnamed node");
        let others = membership.group.waits_for().iter().map(name).collect::<Vec<_>>().join(", ");
        let unlinked: Vec<_> = membership.group.unlinked().map(|node| membership.name(node, nodes)).collect();
        match (others.as_str(), unlinked.join(", ").as_str()) {
            ("", "") => {
                "waiting for the --fence-policy wait time, because missing nodes may still be using the region"
                    .into()
            }
            ("", own) => {
                format!(
                    "this node has not linked {own} yet; see the output of `uo2cb bridge corosync` for the reason"
                )
            }
            (others, _) => format!("waiting for {others} to link this node or to be fenced"),
        }
    }

    pub(super) fn describe(&self, nodes: &NodeList) -> BridgedRegion {
        let reason_text = |why: Reason| why.words(|node| nodes.display_name(node));
        let (state, why) = match &self.state {
            RegionState::Preparing => ("joining", None),
            RegionState::InGroup(membership) => match membership.group.phase() {
                Phase::Joining => ("joining", Some(self.describe_join_blocker(nodes))),
                Phase::Up => ("up", None),
                Phase::Ending(why) | Phase::Ended(why) => ("leaving", why.map(reason_text)),
            },
            RegionState::Clearing(None) | RegionState::Out(None) => ("left", None),
            RegionState::Clearing(why) | RegionState::Out(why) => ("given up", why.map(reason_text)),
        };

        let (links, unfenced) = match self.membership() {
            Some(membership) => {
                let link =
                    |(node, unfenced)| make!(BridgedLink { name: membership.name(node, nodes), unfenced });
                let unfenced = membership.group.unfenced().chain(membership.group.unfenced_elsewhere());
                let unfenced = unfenced.map(|incarnation| membership.name(incarnation.node, nodes)).collect();
                (membership.group.links().map(link).collect(), unfenced)
            }
            None => {
                let links = self.remaining_links.iter().map(|name| make!(BridgedLink { name: name.clone() }));
                (links.collect(), BTreeSet::new())
            }
        };

        make!(BridgedRegion { links, name: self.name.clone(), state: state.to_owned(), unfenced, why })
    }
}

fn format_log_record(record: Note, fence: Fence, name: impl Fn(u32) -> String) -> String {
    match record {
        Note::Died(node) => {
            let until = if fence == Fence::Confirm { "it is fenced" } else { "the wait time expires" };
            format!("{} is dead or unreachable; keeping its symlink until {until}", name(node))
        }
        Note::Fenced(node) if fence == Fence::Confirm => format!("{} is fenced", name(node)),
        Note::Fenced(node) => format!("the wait time for {} has expired", name(node)),
        Note::Alive(node) => format!("{} is still alive; ignoring the fencing confirmation", name(node)),
        Note::GivenUp(why) => format!("gave up the region: {}", why.words(name)),
    }
}

#[cfg(test)]
mod tests;
