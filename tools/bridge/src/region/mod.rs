//! The bridge's state for one region: group membership, symlink jobs and waiting clients.
//!
//! ```text
//! Out --join--> Preparing --> InGroup --clean leave--> Leaving --delivered--> Clearing --> Out
//!                                +-------------------failure--------------------^
//! ```
//!
//! A join during `Leaving` is queued until the delivery.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use crossbeam_channel::Sender;
use serde_json::{Value, json};
use uo2cb_process::json_server::{error, reply};
use uo2cb_protocol::{BridgedLink, BridgedRegion, make};
use uo2cb_sys::escaped_names::display_name;

use super::corosync::{Connection, NodeList};
use super::loop_events::{Reporter, now};
use super::pending_leave::{LEAVE_TIMEOUT, PendingLeave};
use super::symlink_worker::LinkJob;
use crate::membership::{
    Action, Admission, Departure, FencePolicy, Group, Incarnation, Input, Message, Note, Phase, Reason,
};

/// The bridge logs a condition that blocks a join for this long. A normal join takes less time.
const SLOW_JOIN_THRESHOLD: Duration = Duration::from_secs(5);
const UNDELIVERED: &str = "Corosync has not delivered the leave yet";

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
    /// Whether the last leave has ended without reaching the other nodes, and no client has been told so.
    has_leave_failed: bool,
    waiters: Vec<Waiter>,
}

pub(super) enum RegionState {
    Preparing,
    InGroup(Box<Membership>),
    /// The local node is no longer in the region, but the other nodes do not know that yet.
    Leaving(Leave),
    /// The local node is no longer in the region, and the bridge is removing the other nodes' symlinks.
    Clearing(Option<Reason>),
    Out(Option<Reason>),
}

pub(super) struct Leave {
    pending: PendingLeave,
    /// Why the local node has given up a join. `None` if it was asked to leave.
    reason: Option<Reason>,
    /// Whether the other nodes' symlinks have been removed, which does not wait for the delivery.
    is_cleared: bool,
    /// Whether a client has asked to join again.
    is_join_queued: bool,
}

pub(super) struct Membership {
    pub(super) connection: Option<Box<dyn Connection>>,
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
    pub(super) fn new(connection: Box<dyn Connection>, group: Group, own_link: PathBuf) -> Self {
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
        self.connection.as_ref().map(|connection| connection.handle())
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
        // Another member's view can still have an incarnation that this node has seen leave or be fenced.
        let is_open = |(incarnation, linked_at): &(Incarnation, Option<_>)| {
            linked_at.is_none() || self.group.unfenced().any(|dead| dead == *incarnation)
        };
        let with_link_time = |incarnation| (incarnation, self.link_times.get(&incarnation).copied());
        self.group.required_fences().map(with_link_time).filter(is_open).collect()
    }

    /// The names of the nodes that keep the local node from becoming the region's first member.
    fn outsiders(&self, nodes: &NodeList) -> Vec<String> {
        self.group.outsiders().map(|node| nodes.display_name(node)).collect()
    }

    fn describe_outsiders(&self, nodes: &NodeList) -> String {
        let names = self.outsiders(nodes);
        if names.is_empty() {
            return "asking the other bridges whether the region is in use".into();
        }
        let hint = if self.group.fences_peers() {
            " (this bridge fences such a node after 30 s)".into()
        } else {
            confirmation_hint(&self.group, &names.join(","))
        };
        format!(
            "{} may still use the region; unmount the volume and run a bridge there, or fence the node{hint}",
            names.join(", ")
        )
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
            has_leave_failed: false,
            waiters: Vec::new(),
        }
    }

    pub(super) fn membership(&self) -> Option<&Membership> {
        if let RegionState::InGroup(membership) = &self.state { Some(membership) } else { None }
    }

    /// The connection to the region's process group.
    pub(super) fn connection(&self) -> Option<&dyn Connection> {
        match &self.state {
            RegionState::InGroup(membership) => membership.connection.as_deref(),
            RegionState::Leaving(leave) => Some(&*leave.pending.connection),
            RegionState::Preparing | RegionState::Clearing(_) | RegionState::Out(_) => None,
        }
    }

    /// Whether the local node is out of the region, and a stopping bridge need not wait for anything.
    pub(super) fn is_out(&self) -> bool {
        match &self.state {
            RegionState::Out(_) => true,
            RegionState::Leaving(leave) => leave.is_cleared && leave.pending.is_overdue(),
            RegionState::Preparing | RegionState::InGroup(_) | RegionState::Clearing(_) => false,
        }
    }

    /// Returns true if Corosync has not accepted all queued messages, or the leave.
    pub(super) fn flush(&mut self, reporter: &Reporter) -> bool {
        match &mut self.state {
            RegionState::InGroup(membership) => membership.flush(),
            RegionState::Leaving(leave) => match leave.pending.send() {
                Ok(is_accepted) => !is_accepted,
                Err(error) => {
                    // Closing the connection makes the other nodes see a failure, and not a silent member.
                    drop(self.fail_leave(&error.message, reporter));
                    false
                }
            },
            RegionState::Preparing | RegionState::Clearing(_) | RegionState::Out(_) => false,
        }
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
                    reporter.log(&self.name, &format_log_record(note, &membership.group, name))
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

    /// Whether `node` keeps the local node from becoming the first member.
    pub(super) fn is_blocked_by(&self, node: u32) -> bool {
        self.membership().is_some_and(|membership| membership.group.outsiders().any(|one| one == node))
    }

    /// Starts a join, unless the local node is in the region. During a pending leave, the join waits its turn.
    pub(super) fn join(&mut self) {
        match &mut self.state {
            RegionState::Out(_) | RegionState::Clearing(_) => self.prepare(),
            RegionState::Leaving(leave) => leave.is_join_queued = true,
            RegionState::Preparing | RegionState::InGroup(_) => {}
        }
    }

    /// Starts a leave of the unused region.
    pub(super) fn leave(&mut self, nodes: &NodeList, reporter: &Reporter) {
        for waiter in &mut self.waiters {
            waiter.check_pending = false;
        }
        self.clear_remaining_links();
        self.handle(Some(Input::Leave), nodes, reporter);
    }

    pub(super) fn cancel_queued_join(&mut self) {
        if let RegionState::Leaving(leave) = &mut self.state {
            leave.is_join_queued = false;
        }
    }

    fn prepare(&mut self) {
        if let RegionState::Out(why) | RegionState::Clearing(why) = self.state {
            self.previous_reason = why;
        }
        self.state = RegionState::Preparing;
        self.was_up = false;
        self.has_leave_failed = false;
        self.queue_job(LinkJob::Prepare);
    }

    /// If the local node is out of the region, forgets why it left and removes the remaining symlinks. Call
    /// this only when the region is no longer in use.
    fn clear_remaining_links(&mut self) {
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
        match &mut self.state {
            RegionState::Clearing(why) => {
                let why = *why;
                self.state = RegionState::Out(why);
                if may_rejoin && !self.was_up && matches!(why, Some(Reason::Evicted(_))) {
                    self.prepare();
                }
            }
            RegionState::Leaving(leave) => {
                leave.is_cleared = true;
                leave.is_join_queued |= may_rejoin && matches!(leave.reason, Some(Reason::Evicted(_)));
            }
            RegionState::Preparing | RegionState::InGroup(_) | RegionState::Out(_) => {}
        }
    }

    fn depart(&mut self, departure: Departure) {
        let RegionState::InGroup(membership) = &mut self.state else { return };
        let Phase::Ended(reason) = membership.group.phase() else { return };

        self.state = match (membership.connection.take(), reason) {
            // Corosync is unresponsive, so closing the connection might hang.
            (Some(connection), Some(Reason::EngineLost | Reason::Silent)) => {
                std::mem::forget(connection);
                RegionState::Clearing(reason)
            }
            (Some(connection), _) if departure == Departure::Left => {
                let pending = PendingLeave::new(connection, now());
                RegionState::Leaving(Leave { pending, reason, is_cleared: false, is_join_queued: false })
            }
            // Disconnect without leaving, so that the other nodes see a failure.
            _ => RegionState::Clearing(reason),
        };
        self.queue_job(LinkJob::Clear);
    }

    /// Completes a pending leave if `input` is the local process's own departure on the connection `handle`.
    pub(super) fn check_leave_delivery(&mut self, handle: u64, input: &Input) {
        if matches!(&self.state, RegionState::Leaving(leave) if leave.pending.is_delivered_by(handle, input))
        {
            drop(self.end_leave());
        }
    }

    /// An overdue leave stays pending, because a running Corosync still delivers it, and refuses a join until then.
    pub(super) fn check_leave_timeout(&mut self, now: uo2cb_core::Instant, reporter: &Reporter) {
        let RegionState::Leaving(leave) = &mut self.state else { return };
        if leave.pending.expire(now) {
            let why = format!("Corosync has not delivered the leave within {} s", LEAVE_TIMEOUT.as_secs());
            self.log_undelivered_leave(&why, reporter);
        }
    }

    /// Ends a pending leave after the connection to Corosync was lost.
    pub(super) fn abandon_leave(&mut self, reporter: &Reporter) {
        self.cancel_queued_join();
        // Corosync may be unresponsive, so closing the connection might hang.
        std::mem::forget(self.fail_leave("lost the connection to Corosync during the leave", reporter));
    }

    fn fail_leave(&mut self, why: &str, reporter: &Reporter) -> Option<Box<dyn Connection>> {
        if matches!(self.state, RegionState::Leaving(_)) {
            self.has_leave_failed = true;
            self.log_undelivered_leave(why, reporter);
        }
        self.end_leave()
    }

    fn log_undelivered_leave(&self, why: &str, reporter: &Reporter) {
        reporter.log(&self.name, &format!("{why}; the other nodes may treat this node as failed"));
    }

    /// Ends the state `Leaving`, and starts a queued join. Returns the old connection.
    fn end_leave(&mut self) -> Option<Box<dyn Connection>> {
        let leave = match std::mem::replace(&mut self.state, RegionState::Preparing) {
            RegionState::Leaving(leave) => leave,
            other => {
                self.state = other;
                return None;
            }
        };

        self.state = if leave.is_cleared {
            RegionState::Out(leave.reason)
        } else {
            RegionState::Clearing(leave.reason)
        };
        if leave.is_join_queued {
            // The next state would keep these clients waiting.
            let answer = self.leave_reply();
            self.waiters.retain(|waiter| {
                let is_leaving = !waiter.join && !waiter.check_pending;
                if is_leaving {
                    reply(&waiter.stream, &answer);
                }
                !is_leaving
            });
            self.prepare();
        }
        Some(leave.pending.connection)
    }

    /// The local node has left even if the other nodes do not know that, so the reply is never an error.
    fn leave_reply(&self) -> Value {
        if self.has_leave_failed || matches!(self.state, RegionState::Leaving(_)) {
            return json!({"left": self.name, "undelivered": true});
        }
        json!({"left": self.name})
    }

    /// A request to leave cancels a queued join.
    pub(super) fn add_waiter(&mut self, stream: UnixStream, join: bool, deadline: Instant) {
        if !join {
            self.cancel_queued_join();
        }
        self.waiters.push(Waiter { stream, join, check_pending: !join, deadline });
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.waiters.iter().map(|waiter| waiter.deadline).min()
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

        let up = self.membership().is_some_and(|membership| membership.group.phase() == Phase::Up);
        let (out, why) = match &self.state {
            RegionState::Out(why) => (true, *why),
            RegionState::Leaving(leave) => (leave.is_cleared, leave.reason),
            RegionState::Preparing | RegionState::InGroup(_) | RegionState::Clearing(_) => (false, None),
        };
        let (is_join_queued, awaits_delivery) = match &self.state {
            RegionState::Leaving(leave) => (leave.is_join_queued, !leave.pending.is_overdue()),
            _ => (false, false),
        };
        let name = &self.name;
        let refused = |why: &str| error(&format!("region {name}: {why}"));
        let blocker = self.describe_join_blocker(nodes);
        let left = self.leave_reply();

        self.waiters.retain(|waiter| {
            let has_timed_out = Instant::now() >= waiter.deadline;
            let answer = match (waiter.join, failed) {
                (_, Some(why)) => refused(why),
                (true, None) if up => json!({"joined": name}),
                (true, None) if out && !is_join_queued => match why {
                    Some(why) => refused(&why.describe(|node| nodes.display_name(node))),
                    None => refused("this node left before the join completed"),
                },
                // A consumer started using the region while the node was leaving.
                (false, None) if out && !waiter.check_pending && why == Some(Reason::InUse) => {
                    refused(&Reason::InUse.to_string())
                }
                (false, None) if out && !waiter.check_pending && (!awaits_delivery || has_timed_out) => {
                    self.has_leave_failed = false;
                    left.clone()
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
        if matches!(&self.state, RegionState::Leaving(leave) if leave.is_cleared) {
            return UNDELIVERED.into();
        }
        let Some(membership) = self.membership() else {
            return "waiting for the configfs tree to respond".into();
        };
        match membership.group.ring() {
            None => return "Corosync has not formed a ring yet".into(),
            Some((_, false)) => return "no quorum".into(),
            Some((_, true)) => {}
        }

        let name = |node: &u32| nodes.name(*node).unwrap_or("an unnamed node");
        let own = membership.group.incarnation().node;
        let awaited = membership.group.waits_for();
        let hint = if membership.group.fence() == FencePolicy::Confirm {
            format!(" (without --fence-peer, run `uo2cb bridge fenced {}` there)", name(&own))
        } else {
            String::new()
        };
        if awaited.contains(&own) {
            return format!(
                "the other nodes are waiting for a fence of this node, which has failed earlier{hint}"
            );
        }
        if let Some(Admission::Refused(by)) = membership.group.admission() {
            return format!(
                "{} is waiting for a fence of this node, which has failed in another region{hint}",
                name(&by)
            );
        }

        let others = awaited.iter().map(name).collect::<Vec<_>>().join(", ");
        let unlinked: Vec<_> = membership.group.unlinked().map(|node| membership.name(node, nodes)).collect();
        match (others.as_str(), unlinked.join(", ").as_str()) {
            ("", "") if membership.group.fence() == FencePolicy::Confirm => membership.describe_outsiders(nodes),
            ("", "") => {
                "waiting for the --fence-policy wait time, because missing nodes may still be using the region"
                    .into()
            }
            ("", own) => {
                format!(
                    "this node has not linked {own} yet; see the output of `uo2cb bridge corosync` for the reason"
                )
            }
            (others, _) => {
                let group = &membership.group;
                let dead = group.unfenced().chain(group.unfenced_elsewhere()).next();
                let hint = dead.map(|dead| confirmation_hint(group, &membership.name(dead.node, nodes)));
                format!("waiting for {others} to link this node or to be fenced{}", hint.unwrap_or_default())
            }
        }
    }

    pub(super) fn describe(&self, nodes: &NodeList) -> BridgedRegion {
        let reason_text = |why: Reason| why.describe(|node| nodes.display_name(node));
        let (state, why) = match &self.state {
            RegionState::Preparing => ("joining", None),
            RegionState::InGroup(membership) => match membership.group.phase() {
                Phase::Joining => ("joining", Some(self.describe_join_blocker(nodes))),
                Phase::Up => ("up", None),
                Phase::Ending(why) | Phase::Ended(why) => ("leaving", why.map(reason_text)),
            },
            RegionState::Leaving(leave) if leave.is_join_queued => ("joining", Some(UNDELIVERED.into())),
            RegionState::Leaving(Leave { reason: None, .. }) => ("left", Some(UNDELIVERED.into())),
            RegionState::Leaving(leave) => ("given up", leave.reason.map(reason_text)),
            RegionState::Clearing(None) | RegionState::Out(None) => ("left", None),
            RegionState::Clearing(why) | RegionState::Out(why) => ("given up", why.map(reason_text)),
        };

        let (links, unfenced) = match self.membership() {
            Some(membership) => {
                let link =
                    |(node, unfenced)| make!(BridgedLink { name: membership.name(node, nodes), unfenced });
                let unfenced = membership.group.unfenced().chain(membership.group.unfenced_elsewhere());
                let unfenced = unfenced.map(|incarnation| membership.name(incarnation.node, nodes));
                let unfenced = unfenced.chain(membership.outsiders(nodes)).collect();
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

/// The groups that the local node is in, each with the escaped name of its region.
pub(super) fn groups(regions: &BTreeMap<String, ManagedRegion>) -> Vec<(String, &Group)> {
    let joined = regions.values().filter_map(|region| Some((&region.name, region.membership()?)));
    joined.map(|(name, membership)| (display_name(name).to_string(), &membership.group)).collect()
}

/// Names the command that confirms a fence, unless the bridge needs none. Continues a message.
fn confirmation_hint(group: &Group, names: &str) -> String {
    if group.fence() != FencePolicy::Confirm || group.fences_peers() {
        return String::new();
    }
    format!(" (confirm a fence with `uo2cb bridge fenced {names}`)")
}

fn format_log_record(record: Note, group: &Group, name: impl Fn(u32) -> String) -> String {
    let fence = group.fence();
    match record {
        Note::Died(node) => {
            let until = if fence == FencePolicy::Confirm { "it is fenced" } else { "the wait time expires" };
            let hint = confirmation_hint(group, &name(node));
            format!("{} is dead or unreachable; keeping its symlink until {until}{hint}", name(node))
        }
        Note::Fenced(node) if fence == FencePolicy::Confirm => format!("{} is fenced", name(node)),
        Note::Fenced(node) => format!("the wait time for {} has expired", name(node)),
        Note::Ended(node) => {
            format!("{} has rebooted, so it counts as fenced", name(node))
        }
        Note::Alive(node) => format!("{} is still alive; ignoring the fencing confirmation", name(node)),
        Note::GivenUp(why) => format!("gave up the region: {}", why.describe(name)),
    }
}

#[cfg(test)]
mod tests;
