//! The engine, which owns the trees and the state machines and routes inputs to them. It contains no cluster
//! policy.
//!
//! Every input takes the same steps:
//!
//! 1. The timers that are due run first.
//! 2. The input goes to a tree (`requests.rs`) or to a state machine. State machines do not call each other.
//!    They queue effects.
//! 3. The effects are executed in order (`effects.rs`). They become actions for the driver, or calls to other
//!    state machines, which may queue further effects.
//! 4. Queued events are delivered to the consumers, and the replies that no longer wait are sent.
//!
//! `reset.rs` returns the engine to its initial state.

mod effects;
mod requests;
mod reset;
#[cfg(test)]
mod tests;

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;

use crate::call_context::Call;
use crate::consumer_registry::{Consumers, Step};
use crate::deferred_replies::DeferredReplies;
use crate::driver_interface::{Action, Input};
use crate::effect::{Effect, Effects};
use crate::error::Refusal;
use crate::fence::HeartbeatState;
use crate::heartbeat::{Context, Disk, Heartbeat, Method};
use crate::ids::{ConsumerId, ItemId, NodeSet, View};
use crate::kernel_version::Release;
use crate::log_record::Note;
use crate::nodeman::{Cluster, NodeManager};
use crate::ratelimit::RateLimiter;
use crate::state_machines::StateMachines;
use crate::status::{self, LocalNode, RegionStatus, Status};
use crate::time::{Instant, Now};
use crate::tree::{Owner, Tree};
use crate::views::Views;

/// The configuration of an [`Engine`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Config {
    /// The initial owner of all files and directories.
    pub owner: Owner,
    /// Expose only the files that mainline kernels have, and omit the user heartbeat.
    pub mainline: bool,
    /// Whether to also log the events and records that are sent to watchers. This option is intended for
    /// machine-readable logs. A subject that `logmask` denies is still not logged.
    pub log_watched: bool,
    /// The kernel release whose behavior to emulate.
    pub kernel_version: Release,
}

/// The lifecycle state of the engine.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Lifecycle {
    Running,
    /// New requests are rejected while the regions write their final heartbeat blocks.
    Stopping,
    /// All regions have stopped, and [`Action::Stopped`] has been emitted.
    Stopped,
    /// This node is self-fencing and must not write to any disk.
    Fenced,
}

/// The o2cb logic of one node: its trees, node manager, heartbeat, quorum and o2net.
///
/// - **Inputs**: [`handle`](Self::handle) and [`handle_timeout`](Self::handle_timeout) never block and never
///   fail. Their results are actions. Time must not go backwards between calls.
/// - **Outputs**: after each input, call [`poll_action`](Self::poll_action) until it returns `None`. Perform
///   the actions in that order before passing in the next input.
/// - **Time**: [`poll_timeout`](Self::poll_timeout) returns the time at which to call `handle_timeout` next.
///   Any input may change that time. Early or spurious calls have no effect.
/// - **Queries**: [`status`](Self::status) and [`tree`](Self::tree) are read-only.
#[derive(Debug)]
pub struct Engine {
    views: Views,
    machines: StateMachines,
    consumers: Consumers,
    pending: DeferredReplies,
    effects: Effects,
    rate_limiter: RateLimiter,
    actions: VecDeque<Action>,
    /// The result of [`earliest_timer`](Self::earliest_timer) after the last input.
    next_timer: Option<Instant>,
    lifecycle: Lifecycle,
    log_watched: bool,
}

impl Engine {
    /// Creates an engine without a cluster, in which the disk heartbeat is active. `custom_methods` are registered
    /// after the [built-in ones](crate::heartbeat::built_in_methods).
    pub fn new(config: &Config, custom_methods: Vec<Box<dyn Method>>, now: Now) -> Self {
        let kernel = config.kernel_version.behavior();
        let heartbeat = Heartbeat::new(config.mainline, custom_methods);
        let machines = StateMachines::new(NodeManager::new(kernel), heartbeat);

        Self {
            next_timer: machines.heartbeat.next_timeout(),
            views: Views::new(config.owner, config.mainline, kernel.order, now),
            machines,
            consumers: Consumers::default(),
            pending: DeferredReplies::default(),
            effects: Effects::default(),
            rate_limiter: RateLimiter::default(),
            actions: VecDeque::new(),
            lifecycle: Lifecycle::Running,
            log_watched: config.log_watched,
        }
    }

    /// Adds an empty directory next to `cluster`, on which a driver can mount another configfs subsystem.
    /// Call this before the tree is exposed.
    ///
    /// # Errors
    /// The name already exists or is invalid.
    pub fn add_mount_point(&mut self, name: &str, now: Now) -> Result<(), Refusal> {
        self.views.add_mount_point(name, now)
    }

    /// Handles an input.
    pub fn handle(&mut self, now: Now, input: Input<'_>) {
        debug_assert!(self.actions.is_empty(), "not polled to the end: {:?}", self.actions);
        if self.next_timer.is_some_and(|due| due <= now.mono) {
            self.run_due_timers(now);
        }

        match input {
            Input::Tree { request, caller, view, op } => {
                self.handle_tree_op(Call { now, caller, request }, view, &op)
            }
            Input::Cancel(request) => self.cancel_request(now, request),
            Input::Listening { request, result } => self.handle_listen_result(now, request, result),
            Input::Disk(region, result) => {
                let (disk, cx) = self.disk(now);
                disk.handle_disk_result(cx, region, result);
            }
            Input::Net(event) => {
                self.machines.with_net(now.mono, &mut self.effects, |net, cx| net.handle(event, cx));
            }
            Input::Subscribe(subscribe) => self.subscribe(now, &subscribe),
            Input::Unsubscribe(consumer) => self.unsubscribe(now, consumer),
            Input::Delivered { consumer, event } => self.consumers.delivery.acknowledge(consumer, event),
            Input::Shutdown => {
                if self.lifecycle == Lifecycle::Running {
                    self.shut_down(now);
                }
            }
            Input::Wake => {
                if matches!(self.lifecycle, Lifecycle::Running | Lifecycle::Stopping) {
                    self.for_each_method(now, |method, cx| method.handle_wake(cx));
                }
            }
        }

        self.finish_input(now);
    }

    /// Runs the timers that are due.
    pub fn handle_timeout(&mut self, now: Now) {
        debug_assert!(self.actions.is_empty(), "not polled to the end: {:?}", self.actions);
        self.run_due_timers(now);
        self.finish_input(now);
    }

    /// Returns the consumers that have exceeded their acknowledgement timeout, and that the next input would
    /// evict. If a consumer was starved of CPU, extend its deadline with [`extend_deadline`](Self::extend_deadline).
    pub fn overdue_consumers(&self, now: Instant) -> impl Iterator<Item = ConsumerId> {
        self.consumers.delivery.overdue(now)
    }

    /// Extends the deadline of an [`overdue_consumers`](Self::overdue_consumers) consumer to `until`.
    pub fn extend_deadline(&mut self, consumer: ConsumerId, until: Instant) {
        self.consumers.delivery.extend_deadline(consumer, until);
    }

    /// Returns the time at which to call [`handle_timeout`](Self::handle_timeout) next.
    pub fn poll_timeout(&self) -> Option<Instant> {
        debug_assert_eq!(self.next_timer, self.earliest_timer());
        earlier(self.next_timer, self.consumers.delivery.next_timeout())
    }

    /// The earliest of the timers that [`run_due_timers`](Self::run_due_timers) runs.
    fn earliest_timer(&self) -> Option<Instant> {
        let StateMachines { heartbeat, net, quorum, .. } = &self.machines;
        let others = [net.next_timeout(), quorum.next_timeout(), self.rate_limiter.next_timeout()];
        others.into_iter().fold(heartbeat.next_timeout(), earlier)
    }

    /// Returns the next action for the driver to perform.
    #[must_use]
    pub fn poll_action(&mut self) -> Option<Action> {
        self.actions.pop_front()
    }

    /// The number of requests that still await a reply.
    pub fn pending_requests(&self) -> usize {
        self.pending.len()
    }

    /// The entries of a tree, read-only.
    pub fn tree(&self, view: View) -> &Tree {
        self.views.tree(view)
    }

    /// Returns whether peers rely on this node's heartbeat, and how long the heartbeats written so far remain
    /// valid.
    pub fn heartbeat_state(&self) -> HeartbeatState {
        match (self.lifecycle, self.machines.heartbeat.fence_deadlines()) {
            (Lifecycle::Fenced, _) => HeartbeatState::Fenced,
            (_, Some(deadlines)) => HeartbeatState::Good(deadlines),
            (_, None) => HeartbeatState::Unwatched,
        }
    }

    /// Whether the cluster's `heartbeat/mode` is `global`.
    pub fn has_global_heartbeat(&self) -> bool {
        self.machines.heartbeat.is_global()
    }

    /// Returns the local node's cluster, name and number, where configured, and the fence method.
    pub fn local_node(&self) -> LocalNode<'_> {
        let cluster = self.machines.nodes.cluster();
        let local = cluster.and_then(|cluster| cluster.local());
        let num = local.and_then(|local| local.num);
        LocalNode {
            cluster: cluster.map(|cluster| &cluster.name),
            node: local.map(|local| &local.name),
            num,
            up: num.is_some_and(|num| self.machines.heartbeat.layer.check_node_status(None, num)),
            fence_method: cluster.map(|cluster| cluster.fence_method).unwrap_or_default(),
        }
    }

    /// A snapshot of the whole state.
    pub fn status(&self) -> Status {
        Status { regions: self.regions_after(None, usize::MAX), ..self.status_without_regions() }
    }

    /// Like [`status`](Self::status), but with an empty list of regions.
    pub fn status_without_regions(&self) -> Status {
        Status::without_regions(&self.machines, &self.consumers)
    }

    /// The cluster, if there is one.
    pub fn cluster(&self) -> Option<&Cluster> {
        self.machines.nodes.cluster()
    }

    /// The nodes that are up in any region.
    pub fn live_nodes(&self) -> NodeSet {
        self.machines.heartbeat.layer.fill_node_map(None)
    }

    /// The events that a consumer has yet to acknowledge, oldest first.
    pub fn queued_events(&self) -> impl Iterator<Item = &crate::heartbeat::Event> {
        self.consumers.delivery.queued_events()
    }

    /// Lets a call that has already taken effect return without waiting for the consumers. The reply follows the next
    /// input. A write keeps waiting, because its caller may survive the signal.
    pub fn stop_waiting_for_consumers(&mut self, request: crate::RequestId) {
        self.pending.release_reply(request);
    }

    /// The number of heartbeat events queued so far.
    pub fn event_count(&self) -> u64 {
        self.consumers.delivery.next_event_number()
    }

    /// Returns up to `count` regions, oldest first. If `after` is given, the list starts after that region,
    /// which need not exist any more. Reading a long list in pages avoids delaying other calls.
    pub fn regions_after(&self, after: Option<ItemId>, count: usize) -> Vec<RegionStatus> {
        let tree = &self.views.config;
        status::regions_after(&self.machines, &self.consumers, tree, after).take(count).collect()
    }

    /// Calls `f` for each heartbeat method, with a context that has no caller.
    fn for_each_method(&mut self, now: Now, f: impl FnMut(&mut dyn Method, Context<'_>)) {
        self.machines.for_each_method(Call::internal(now), &mut self.effects, f);
    }

    /// The disk method, with a context that has no caller.
    fn disk(&mut self, now: Now) -> (&mut Disk, Context<'_>) {
        self.machines.disk(Call::internal(now), &mut self.effects)
    }

    /// Executes the remaining effects, delivers as many events as possible, and sends the deferred replies
    /// that are ready.
    fn finish_input(&mut self, now: Now) {
        self.run_effects(now, None);
        self.deliver_events(now);
        self.pending.send_ready_replies(self.consumers.delivery.first_undelivered(), &mut self.actions);

        if self.lifecycle == Lifecycle::Stopping && !self.machines.heartbeat.disk.is_stopping() {
            self.lifecycle = Lifecycle::Stopped;
            self.actions.push_back(Action::Stopped);
        }

        self.next_timer = self.earliest_timer();
    }

    /// Delivers events until the queue is empty or an acknowledgement is outstanding.
    fn deliver_events(&mut self, now: Now) {
        while let Some(step) = self.consumers.delivery.step(now.mono) {
            match step {
                Step::Deliver(consumer, event) => self.actions.push_back(Action::Deliver { consumer, event }),
                Step::Evict(consumer, event) => {
                    self.unsubscribe(now, consumer);
                    self.log(Note::Evicted(consumer, event));
                    self.actions.push_back(Action::Evicted { consumer });
                }
            }
        }
    }

    /// Removes the consumers, stops the regions and o2net, and fails the pending writes. [`Action::Stopped`]
    /// follows once the regions have written their final blocks.
    fn shut_down(&mut self, now: Now) {
        self.lifecycle = Lifecycle::Stopping;
        for consumer in self.consumers.ids() {
            self.unsubscribe(now, consumer);
        }
        self.flush_replies();

        self.effects.push(Effect::StopRegions);
        self.run_effects(now, None);
        // Some rmdir calls may have been waiting for a heartbeat cycle. Reply to them, now that the regions
        // have stopped.
        self.flush_replies();

        self.machines.stop_listening(now.mono, &mut self.effects);
        self.run_effects(now, None);

        for request in self.pending.stores.keys().copied() {
            self.effects.push(Effect::EndStore { request, result: Err(Refusal::ShuttingDown) });
        }
        self.run_effects(now, None);
    }

    /// At shutdown, replies to every request whose result is known, without waiting for consumers or final
    /// heartbeat blocks.
    fn flush_replies(&mut self) {
        self.pending.blocked_rmdirs.clear();
        self.pending.send_ready_replies(u64::MAX, &mut self.actions);
    }
}

fn earlier(first: Option<Instant>, second: Option<Instant>) -> Option<Instant> {
    match (first, second) {
        (Some(first), Some(second)) => Some(first.min(second)),
        _ => first.or(second),
    }
}
