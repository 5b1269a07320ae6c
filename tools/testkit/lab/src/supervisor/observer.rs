//! Collects symlink changes and node exits from all nodes in causal order and feeds them to the checker.
//!
//! The observer sends a `watch` request to each node to receive its events. Each symlink event arrives before
//! the symlink(2) or unlink(2) call returns, and therefore before the cluster stack can notify another node.
//!
//! Node exits produce no event, so the observer polls the nodes' processes before it handles each event. A fence
//! is always observed before the stack reacts to it, because `lab kill` returns only after the process shows
//! the exit. The resulting order does not depend on any clock.
//!
//! A node disconnects the observer if the observer acknowledges events too slowly, for example because this
//! process was paused. No violations are then reported until the observer has reconnected and knows the
//! node's symlinks again.
//!
//! Each tree may number the nodes differently, so a symlink's target is identified by its name. All node numbers in
//! this module and in the checker are the lab's: 3 stands for n3.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde_json::json;
use uo2cb_control::{Client, Failure};
use uo2cb_core as core;
use uo2cb_core::{Name, NodeNum, NodeSet};
use uo2cb_fast_clock::unix_now;
use uo2cb_node::setup::Member;
use uo2cb_process::spawn;
use uo2cb_protocol::{Edge, NodeRef, ObservationGap, Request, Time, Up, Violation, make};
use uo2cb_sys::error::CommandError;
use uo2cb_sys::process_handle::ProcessHandle;
use uo2cb_sys::process_tree;
use uo2cb_sys::psi::cpu_stall_time;

use super::reboot_watch::RebootWatch;
use super::violation_text::{describe_violation, rule_key};
use crate::checker::{Checker, Event, Link, RequiredMembers, Verdict};
use crate::rpc::{Fence, Goal, LabSnapshot, Membership};

/// Maximum time between a node closing its connections and the exit of its process.
const EXIT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the observer waits after a cluster stack has exited. If the node also exits within this time, the
/// stack's exit is not a violation.
const EXIT_GRACE_PERIOD: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// The maximum length of each stored list: violations, fences and observation gaps. A limit is needed because
/// a stack may repeat an error indefinitely. The oldest records are kept, because they show the cause.
pub(super) const MAX_RECORDS: usize = 100;

/// Limits the size of a snapshot. Further regions are checked too.
const MAX_LISTED_REGIONS: usize = 32;

pub(super) struct Observer {
    /// The lab's number for each node name.
    numbers: BTreeMap<String, u8>,
    started: Instant,
    /// The wall-clock time of `started`, since the Unix epoch.
    started_unix: Duration,
    state: Mutex<State>,
    /// Called with each new violation, and with `None` after any other state change.
    notify: Box<dyn Fn(Option<Violation>) + Send + Sync>,
}

#[derive(Default)]
struct State {
    checker: Checker,
    /// The PID and handle of each running node.
    running: BTreeMap<u8, (u32, ProcessHandle)>,
    /// Nodes that have been killed. A stack's exit on such a node is ignored. On a loaded host, a killed
    /// node's mounts disappear long before its process exits.
    dying: BTreeSet<u8>,
    /// Nodes whose symlinks are currently unknown.
    unobserved: BTreeSet<u8>,
    /// When each node last removed its own symlink from each region.
    leave_times: BTreeMap<(Name, NodeNum), Time>,
    reboots: RebootWatch,
    /// The current or most recent liveness goal.
    goal: Option<Goal>,
    /// The time of the last poll, and the total CPU stall time (PSI) at that moment.
    last_poll: (core::Instant, Duration),
    /// The accumulated results that are reported to subscribers.
    snapshot: LabSnapshot,
    /// The lab is shutting down, so the checker's verdicts are ignored.
    closed: bool,
}

impl State {
    /// The running nodes that are members of any region.
    fn members(&self) -> BTreeSet<u8> {
        let nodes = self.running.keys().filter_map(|num| NodeNum::new((*num).into()));
        nodes.filter(|node| self.checker.is_in(*node)).map(NodeNum::get).collect()
    }

    /// Extends the deadline of the liveness goal by the CPU stall time (PSI) since the last poll. The
    /// extension is at most 90 % of the elapsed time.
    fn extend_deadline(&mut self, now: core::Instant) {
        let (last_time, last_stall_time) = std::mem::replace(&mut self.last_poll, (now, cpu_stall_time()));
        let stalled = self.last_poll.1.saturating_sub(last_stall_time);
        self.checker.delay(stalled.min(now.since(last_time) * 9 / 10));
    }

    /// Records that a node's symlinks are known again, or that the node has exited. Ends the observation gap
    /// if this was the last unobserved node.
    fn mark_observed(&mut self, node: u8, now: Time) {
        if self.unobserved.remove(&node) && self.unobserved.is_empty() {
            for gap in &mut self.snapshot.observation_gaps {
                gap.to.get_or_insert(now);
            }
        }
    }

    /// Records that a node has been unobserved since `since`, by opening or extending an observation gap.
    fn mark_unobserved(&mut self, node: u8, since: Time) {
        self.unobserved.insert(node);
        let name = format!("n{node}");
        let gaps = &mut self.snapshot.observation_gaps;
        match gaps.last_mut().filter(|gap| gap.to.is_none()) {
            Some(gap) => {
                gap.from = gap.from.min(since);
                gap.nodes.retain(|other| *other != name);
                gap.nodes.push(name);
            }
            None => push_bounded(gaps, make!(ObservationGap { from: since, nodes: vec![name] })),
        }
    }
}

impl Observer {
    pub(super) fn new(
        nodes: &[Member],
        notify: impl Fn(Option<Violation>) + Send + Sync + 'static,
    ) -> Arc<Self> {
        let numbers = nodes.iter().map(|node| node.name.clone()).zip(1..=u8::MAX).collect();
        let started_unix = unix_now(None);
        let started = Instant::now();
        Arc::new(Self { numbers, started, started_unix, state: Mutex::default(), notify: Box::new(notify) })
    }

    fn time(&self, at: core::Instant) -> Time {
        (self.started_unix + at.since_start()).into()
    }

    fn current_time(&self) -> Time {
        (self.started_unix + self.started.elapsed()).into()
    }

    /// Reports exited nodes to the checker, calls `action` with the state locked, and then records any new
    /// violations.
    fn with_state<T>(&self, action: impl FnOnce(&mut State, core::Instant) -> T) -> T {
        let mut state = self.state.lock();
        let now = core::Instant::at(self.started.elapsed());
        let state = &mut *state;
        if state.checker.expects() {
            state.extend_deadline(now);
        }

        let exited = state.running.iter().filter(|(_, (_, process))| process.has_exited(Duration::ZERO));
        for num in exited.map(|(num, _)| *num).collect::<Vec<_>>() {
            state.reboots.record_exit(num, state.members(), now.since_start());
            state.running.remove(&num);
            state.mark_observed(num, self.time(now));
            if let Some(node) = NodeNum::new(num.into()) {
                state.checker.handle(now, Event::Ended(node));
            }
        }

        let result = action(state, now);

        state.checker.handle_timeout(now);
        while let Some(verdict) = state.checker.poll_verdict() {
            if !state.closed && state.unobserved.is_empty() {
                let violation = self.to_violation(&verdict, state.checker.members(&verdict.region));
                (self.notify)(Some(violation.clone()));
                push_bounded(&mut state.snapshot.violations, violation);
            }
        }
        result
    }

    fn update(&self, event: impl FnOnce(&mut State, core::Instant)) {
        self.with_state(event);
        (self.notify)(None);
    }

    fn to_violation(&self, verdict: &Verdict, members: NodeSet) -> Violation {
        let Verdict { at, region, breach } = verdict;
        make!(Violation {
            by: breach.by().map(|node| format!("n{node}")),
            nodes: breach.nodes().iter().map(|node| format!("n{node}")).collect(),
            region: region.to_string(),
            rule: rule_key(breach),
            text: describe_violation(verdict, members),
            time: self.time(*at),
        })
    }

    /// Records a violation that was detected outside the checker, such as a guest kernel crash.
    pub(super) fn record_violation(&self, violation: Violation) {
        push_bounded(&mut self.state.lock().snapshot.violations, violation.clone());
        (self.notify)(Some(violation));
    }

    pub(super) fn close(&self) {
        self.state.lock().closed = true;
    }

    /// Returns the current state of the lab, including the members of `region`.
    pub(super) fn snapshot(&self, region: &str) -> LabSnapshot {
        let members =
            self.with_state(|state, _| parse_region(region).map(|region| state.checker.members(&region)));
        let state = self.state.lock();
        let checker = &state.checker;
        LabSnapshot {
            running: state.running.iter().map(|(num, (process, _))| (*num, *process)).collect(),
            members: members.unwrap_or_default().iter().map(NodeNum::get).collect(),
            decided: if checker.expects() { None } else { state.goal },
            reached: checker.reached().map(|at| self.time(at)),
            regions: checker.used_regions().take(MAX_LISTED_REGIONS).map(Name::to_string).collect(),
            shortest_reboot: state.reboots.shortest(),
            ..state.snapshot.clone()
        }
    }

    /// Returns the time until the checker's next deadline, at which a goal times out or counts as reached.
    pub(super) fn next_timeout(&self) -> Option<Duration> {
        let due = self.state.lock().checker.poll_timeout()?;
        Some(due.since_start().saturating_sub(self.started.elapsed()))
    }

    /// Starts waiting for a goal in all regions. `mounted` has regions other than `region` whose members are
    /// prescribed.
    pub(super) fn expect(
        &self,
        goal: Goal,
        region: &str,
        mounted: &BTreeMap<String, BTreeSet<u8>>,
        limit: Duration,
    ) {
        let Some(aim) = goal.to_liveness_goal() else { return };
        let mut required = Vec::from_iter(parse_region(region).map(|name| (name, RequiredMembers::All)));
        for (region, nodes) in mounted {
            let nodes = nodes.iter().filter_map(|node| NodeNum::new((*node).into())).collect();
            required.extend(parse_region(region).map(|name| (name, RequiredMembers::Exactly(nodes))));
        }

        self.update(|state, now| {
            state.goal = Some(goal);
            state.snapshot.goals += 1;
            state.last_poll = (now, cpu_stall_time());
            state.checker.expect_everywhere(now, aim, required, limit);
        });
    }

    pub(super) fn membership(&self, node: u8, region: &str) -> Membership {
        let (Some(node), Some(region)) = (NodeNum::new(node.into()), parse_region(region)) else {
            return Membership::default();
        };
        self.with_state(|state, _| Membership {
            is_member: state.checker.members(&region).contains(node),
            left: state.leave_times.get(&(region, node)).copied(),
        })
    }

    /// Records a mount or an unmount on a node, unless the node has rebooted since `process` was its PID.
    pub(super) fn record_mount(&self, (node, process): (u8, u32), region: &str, is_mounted: bool) {
        let (Some(num), Some(region)) = (NodeNum::new(node.into()), parse_region(region)) else { return };
        self.with_state(|state, _| match state.running.get(&node) {
            Some((pid, _)) if *pid == process && is_mounted => state.checker.mount(num, region),
            Some((pid, _)) if *pid == process => state.checker.unmount(num, &region),
            _ => {}
        });
    }

    /// Records that `node` is being killed or stopped. If the node `by` requested the kill, also records a fence.
    pub(super) fn record_kill(&self, by: Option<u8>, node: u8, booted: Time) {
        let time = self.current_time();
        let mut state = self.state.lock();
        state.dying.insert(node);
        if let Some(by) = by {
            push_bounded(&mut state.snapshot.fences, Fence { by, node, time, booted });
            state.reboots.record_fence(node);
        }
    }

    /// Records that the fence device has accepted a request of the node `by` to kill `node`.
    pub(super) fn record_fence_request(&self, by: u8, node: u8, booted: Time) {
        let time = self.current_time();
        push_bounded(&mut self.state.lock().snapshot.fence_requests, Fence { by, node, time, booted });
    }

    /// Such a fence kills nothing, but shows that a peer has noticed the crash.
    pub(super) fn record_fence_of_dead_node(&self, node: u8) {
        self.state.lock().reboots.record_fence(node);
    }

    /// Handles the exit of the stack on a node, and returns whether the node was a member. The stack may have exited by
    /// itself or together with the node. `process` is the node's PID. `deciding` is dropped once that is known.
    pub(super) fn stack_exited(
        self: &Arc<Self>,
        node: u8,
        process: u32,
        deciding: impl Send + 'static,
    ) -> bool {
        let Some(num) = NodeNum::new(node.into()) else { return false };
        let is_member = self.with_state(|state, _| state.checker.is_in(num));
        if is_member {
            self.if_node_survives(node, process, move |observer| {
                observer.update(|state, now| state.checker.handle(now, Event::StackEnded(num)));
                drop(deciding);
            });
        }
        is_member
    }

    /// Records that `node` cannot be observed. A run with such a gap must not pass, because a violation may
    /// have been missed.
    fn record_gap(&self, node: u8) {
        self.update(|state, now| state.mark_unobserved(node, self.time(now)));
    }

    /// Calls `report` in another thread, unless the node with the PID `process` is going down. A stack exits shortly
    /// before its node, which is not a violation.
    pub(super) fn if_node_survives(
        self: &Arc<Self>,
        node: u8,
        process: u32,
        report: impl FnOnce(&Self) + Send + 'static,
    ) {
        let process = self.with_state(|state, _| {
            let is_live = !state.dying.contains(&node);
            let (_, process) = state.running.get(&node).filter(|(pid, _)| is_live && *pid == process)?;
            Some(process.try_clone())
        });
        let Some(process) = process else { return };

        let observer = Arc::clone(self);
        let wait = |process: ProcessHandle| {
            spawn("stack-exit", move || {
                if !process.has_exited(EXIT_GRACE_PERIOD) {
                    report(&observer);
                }
            })
        };
        if !matches!(process.map(wait), Ok(Ok(()))) {
            self.record_gap(node);
        }
    }

    /// Starts observing a node. Must be called before any client can use the node. `pid` is the process that
    /// exits when the node goes down.
    pub(super) fn observe(self: &Arc<Self>, node: u8, pid: u32, socket: &Path) {
        if self.start_observer(node, pid, socket).is_err() {
            self.record_gap(node);
        }
    }

    fn start_observer(self: &Arc<Self>, node: u8, pid: u32, socket: &Path) -> Result<(), CommandError> {
        let failed = |error: io::Error| CommandError::new(error.to_string());
        let process = process_tree::to_pid(pid).ok_or_else(|| CommandError::new("invalid PID"))?;
        // If the node has already exited, there is nothing to observe.
        let Some(process) = ProcessHandle::open(process).map_err(failed)? else { return Ok(()) };
        let thread_process = process.try_clone().map_err(failed)?;
        let num = NodeNum::new(node.into()).ok_or_else(|| CommandError::new("no such node"))?;

        self.update(|state, now| {
            state.running.insert(node, (pid, process));
            state.dying.remove(&node);
            state.reboots.record_boot(node);
            state.checker.handle(now, Event::Started(num));
        });

        let observer = Arc::clone(self);
        let socket = socket.to_owned();
        let mut watching = watch(&socket);
        spawn("observer", move || {
            loop {
                let since = match watching {
                    Ok((client, up)) => {
                        let mut links = Vec::new();
                        for Up { region, node: target, .. } in up {
                            let of = observer.identify(&target, num, &socket);
                            links.extend(region.as_deref().and_then(parse_region).zip(of));
                        }

                        observer.update(|state, now| {
                            state.checker.handle(now, Event::Found(num, links));
                            state.mark_observed(node, observer.time(now));
                        });
                        observer.forward_events(num, &socket, client)
                    }
                    Err(_) => None,
                };

                // The connection may have closed because the node is exiting, so wait for the exit before
                // recording an observation gap.
                if since.is_none() && thread_process.has_exited(EXIT_TIMEOUT) {
                    return (observer.notify)(None);
                }

                let now = || observer.current_time();
                observer.update(|state, _| state.mark_unobserved(node, since.unwrap_or_else(now)));
                watching = watch(&socket);
                while watching.is_err() {
                    if thread_process.has_exited(RETRY_INTERVAL) {
                        return (observer.notify)(None);
                    }
                    watching = watch(&socket);
                }
            }
        })
    }

    /// Passes a node's symlink events to the checker until the watch ends. If the node disconnected the
    /// observer for being too slow, returns the time from which events may have been missed.
    fn forward_events(&self, on: NodeNum, socket: &Path, mut client: Client) -> Option<Time> {
        loop {
            let mut lines = vec![client.receive_line().ok()?];
            // Read all queued lines first. One of them may say that the node has disconnected the observer.
            while let Ok(Some(line)) = client.receive_line_within(Duration::ZERO) {
                lines.push(line);
            }

            if lines.iter().any(|line| line.what.as_deref() == Some("expelled")) {
                let missed = lines.into_iter().find_map(|line| line.event);
                return Some(missed.map_or_else(|| self.current_time(), |event| event.time));
            }

            for event in lines.into_iter().filter_map(|line| line.event) {
                let region = event.region.as_deref().and_then(parse_region);
                if let Some((region, of)) = region.zip(self.identify(&event.node, on, socket)) {
                    uo2cb_node::fault_point("observer");
                    let link = Link { on, of, region };
                    self.update(|state, now| {
                        if event.edge == Edge::Up {
                            state.snapshot.links += 1;
                            state.reboots.record_link(on.get(), of.get(), now.since_start());
                            state.checker.handle(now, Event::Linked(link));
                        } else {
                            state.snapshot.unlinks += 1;
                            state.reboots.record_unlink(on.get(), of.get());
                            if on == of {
                                state.leave_times.insert((link.region.clone(), on), self.time(now));
                            }
                            state.checker.handle(now, Event::Unlinked(link));
                        }
                    });
                }
                client.send(&json!({"delivered": event.number})).ok()?;
            }
        }
    }

    /// Returns the lab node that a symlink on the node `on` points to. `socket` is the control socket of `on`.
    ///
    /// A node that the lab does not have never runs, so no rule applies to it. But if `on` has given such a name to
    /// itself, the checker misses a member, and the lab must not pass.
    fn identify(&self, target: &NodeRef, on: NodeNum, socket: &Path) -> Option<NodeNum> {
        let name = &target.name;
        if let Some(num) = self.numbers.get(name) {
            return NodeNum::new((*num).into());
        }

        if local_name(socket).as_ref() == Some(name) {
            let why = format!(
                "rules not checked on n{on}: its local node is called {name}, but a lab identifies nodes by name; \
                 call it n{on}"
            );
            self.update(|state, _| state.snapshot.misnamed_node = Some(why));
        }
        None
    }
}

fn push_bounded<T>(records: &mut Vec<T>, record: T) {
    if records.len() < MAX_RECORDS {
        records.push(record);
    }
}

/// Subscribes to a node's events. Returns the connection and the node's current symlinks.
fn watch(socket: &Path) -> Result<(Client, Vec<Up>), Failure> {
    let mut client = Client::connect(socket)?;
    client.request(&Request::Watch)?;
    let up = client.receive_line()?.watching.unwrap_or_default().up;
    client.disable_timeout()?;
    Ok((client, up))
}

/// Returns the name of the local node in a tree, or `None` if there is none or the daemon has exited.
fn local_name(socket: &Path) -> Option<String> {
    let mut client = Client::connect(socket).ok()?;
    client.disable_timeout().ok()?;
    let nodes = client.state().ok()?.cluster?.nodes;
    nodes.into_iter().find(|node| node.local).map(|node| node.name)
}

fn parse_region(name: &str) -> Option<Name> {
    Name::new(name.as_bytes()).ok()
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn a_node_that_cannot_be_observed_is_an_observation_gap() {
        let observer = Observer::new(&[], |_| {});
        // No handle can be opened for PID 0.
        observer.observe(2, 0, Path::new("/none"));

        let gaps = observer.snapshot("R").observation_gaps;
        assert_eq!(gaps.len(), 1, "{gaps:?}");
        assert_eq!(gaps[0].nodes, ["n2"]);
        assert_eq!(gaps[0].to, None, "the gap is still open");
    }

    #[test]
    fn stack_exit_on_a_killed_node_is_not_a_violation() {
        let observer = Observer::new(&[], |_| {});
        let mut nodes = [1, 2].map(|node| {
            let process = Command::new("sleep").arg("60").spawn().unwrap();
            let num = NodeNum::new(node.into()).unwrap();
            let own = Link { on: num, of: num, region: parse_region(&format!("R{node}")).unwrap() };
            observer.with_state(|state, now| {
                let opened = ProcessHandle::of_child(&process).unwrap();
                state.running.insert(node, (process.id(), opened));
                state.checker.handle(now, Event::Started(num));
                state.checker.handle(now, Event::Linked(own));
            });
            process
        });

        observer.record_kill(None, 1, observer.current_time());
        observer.stack_exited(1, nodes[0].id(), ());
        observer.stack_exited(2, nodes[1].id(), ());

        let violations = || observer.snapshot("R2").violations;
        uo2cb_test_support::poll::until("a violation is reported", || !violations().is_empty());
        let regions: Vec<_> = violations().into_iter().map(|violation| violation.region).collect();
        assert_eq!(regions, ["R2"], "only the stack exit on the surviving node is a violation");

        observer.stack_exited(2, 1, ());
        assert!(observer.snapshot("R2").observation_gaps.is_empty());

        for process in &mut nodes {
            process.kill().and_then(|()| process.wait()).unwrap();
        }
    }
}
