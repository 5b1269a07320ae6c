//! Executes the effects that the state machines request. This module alone determines their order.
//!
//! Effects run depth first: the consequences of an effect are executed before the next effect in the queue.
//! The quorum decision runs only after the queue is empty, so that it sees all changes of one instant.

use alloc::collections::VecDeque;

use super::{Engine, Lifecycle};
use crate::driver_interface::Action;
use crate::effect::Effect;
use crate::fence::FenceReason;
use crate::ids::{RequestId, View};
use crate::log_record::Note;
use crate::logmask::Subject;
use crate::messages::node_event::{Cause, Edge, NodeEdge};
use crate::net::{Handler, Incoming, Net, NetRequest};
use crate::quorum::NodeChange;
use crate::time::{Instant, Now};

impl Engine {
    /// Runs the expired timers of the heartbeat methods, o2net and quorum. The engine runs them before it
    /// handles an input, so that a process detects a long pause before it does anything else.
    pub(super) fn run_due_timers(&mut self, now: Now) {
        let is_due = |timer: Option<Instant>| timer.is_some_and(|due| due <= now.mono);

        if is_due(self.rate_limiter.next_timeout()) {
            for note in self.rate_limiter.take_due(now.mono) {
                self.log(note);
            }
        }

        if is_due(self.machines.heartbeat.next_timeout()) {
            self.for_each_method(now, |method, cx| {
                if is_due(method.next_timeout()) {
                    method.handle_timeout(cx);
                }
            });
            self.run_effects(now, None);
        }

        if is_due(self.machines.net.next_timeout()) {
            self.machines.with_net(now.mono, &mut self.effects, |net, cx| net.timeout(cx));
            self.run_effects(now, None);
        }

        if is_due(self.machines.quorum.next_timeout()) {
            self.machines.quorum.timeout(now.mono, &mut self.effects);
            self.run_effects(now, None);
        }
    }

    /// Executes all queued effects and the effects that they cause, and reports changes to the trees. Then
    /// runs the quorum decision if one is due. `request` is the call that caused the changes.
    #[inline]
    pub(super) fn run_effects(&mut self, now: Now, request: Option<RequestId>) {
        self.run_effects_without_quorum(now, request);
        if self.machines.quorum.is_decision_due() {
            self.decide_quorum(now, request);
        }
    }

    #[cold]
    fn decide_quorum(&mut self, now: Now, request: Option<RequestId>) {
        self.machines.quorum.decide(now.mono, &mut self.effects);
        if !self.effects.is_empty() {
            self.run_effects_without_quorum(now, request);
        }
    }

    /// Like `run_effects`, but does not run the quorum decision. Use this when more changes may follow at the
    /// same instant.
    #[inline]
    pub(super) fn run_effects_without_quorum(&mut self, now: Now, request: Option<RequestId>) {
        // This runs several times for each input, and mostly there is nothing to do.
        if !self.effects.is_empty() {
            self.apply_queued_effects(now, request);
        }
        if self.views.has_changes() {
            self.report_changes(request);
        }
    }

    fn apply_queued_effects(&mut self, now: Now, request: Option<RequestId>) {
        let mut effects = self.effects.take();
        for effect in effects.drain(..) {
            self.apply_effect(now, request, effect);
            if !self.effects.is_empty() {
                self.run_effects_without_quorum(now, request);
            }
        }
        self.effects.restore(effects);
    }

    fn apply_effect(&mut self, now: Now, request: Option<RequestId>, effect: Effect) {
        match effect {
            // A self-fencing node must not write to its disks.
            Effect::Action(action) if self.lifecycle == Lifecycle::Fenced && action.is_disk_write() => {}
            Effect::Action(action) => self.actions.push_back(action),
            Effect::Note(note) => {
                if let Some(note) = self.rate_limiter.filter(now.mono, note) {
                    self.log(note);
                }
            }

            Effect::Edge(edge) => self.fire_callbacks(now, edge),
            Effect::Connection(node, edge) => {
                self.machines.notify_quorum(now.mono, node, NodeChange::Connection(edge), &mut self.effects);
            }

            Effect::Message(request) => self.dispatch_message(now, &request),
            Effect::Send(request) => {
                self.machines.with_net(now.mono, &mut self.effects, |net, cx| net.send(&request, cx));
            }
            Effect::Answered { user: Handler::Region(region), node, kind, result } => {
                let (disk, cx) = self.disk(now);
                disk.handle_reply(cx, region, kind.message, node, result);
            }
            Effect::RegisterHandler(kind, max_len, handler) => {
                self.machines.net.register(kind, max_len, handler);
            }
            Effect::UnregisterHandlers(handler) => self.machines.net.unregister(handler),

            // If the node is already heartbeating, report it to o2net now. o2net could not connect to the
            // node while it had no number.
            Effect::NodeNumbered(node) => {
                if self.machines.heartbeat.layer.check_node_status(None, node) {
                    self.machines.with_net(now.mono, &mut self.effects, |net, cx| net.heartbeat_up(node, cx));
                }
            }
            Effect::NodeRemoved(node) => {
                self.machines.with_net(now.mono, &mut self.effects, |net, cx| net.disconnect(node, cx));
            }
            Effect::StopListening => {
                self.machines.stop_listening(now.mono, &mut self.effects);
                self.effects.push_action(Action::StopListening);
            }

            Effect::EndStore { request: store, result } => {
                self.report_changes(request);
                self.complete_store(now, store, result);
            }
            Effect::ResumeRemoval(region) => {
                self.report_changes(request);
                self.resume_removal(now, region);
            }
            Effect::BlockRmdir(request) => self.pending.blocked_rmdirs.push(request),
            Effect::CompleteRmdir(request) => self.pending.unblock_rmdir(request),
            Effect::Pin(item) => self.views.config.pin(item),
            Effect::Unpin(item) => self.views.config.undepend(item),

            Effect::RegionMade(region) => {
                if let Some(region) = self.machines.heartbeat.layer.by_id(region) {
                    self.views.debugfs.add_region(region.id, region.name.as_bytes(), now);
                }
            }
            Effect::RegionDropped(region) => self.views.debugfs.remove_region(region, now),
            Effect::StopRegions => {
                self.for_each_method(now, |method, cx| method.stop_all(cx));
            }
            Effect::Fence(reason) => self.self_fence(now, reason),
        }
    }

    /// Passes a request from another node to its handler, and sends the handler's status as the reply.
    fn dispatch_message(&mut self, now: Now, request: &Incoming) {
        let Incoming { from, kind, ref payload, .. } = *request;
        let Handler::Region(region) = request.user;

        let (disk, cx) = self.disk(now);
        let status = disk.handle_message(cx, region, kind.message, from, payload);

        self.machines
            .with_net(now.mono, &mut self.effects, |net, cx| net.send_reply(request, Ok(status), cx));
    }

    /// Announces that a node joined or left a region (`o2hb_fire_callbacks`). Quorum is notified first, then
    /// o2net, and then the event is queued for external consumers. Other code relies on this order.
    ///
    /// This function does not wait for the consumers. Only the reply to the call that caused the event waits
    /// for their acknowledgements.
    fn fire_callbacks(&mut self, now: Now, edge: NodeEdge) {
        let is_first_or_last_region = edge.is_first_or_last_region;
        if is_first_or_last_region {
            let node = edge.node.num;
            let effects = &mut self.effects;
            match edge.edge {
                Edge::Up => {
                    self.machines.notify_quorum(now.mono, node, NodeChange::Up, effects);
                    self.machines.with_net(now.mono, effects, |net, cx| net.heartbeat_up(node, cx));
                }
                Edge::Down => {
                    self.machines.notify_quorum(now.mono, node, NodeChange::Down, effects);
                    self.machines.with_net(now.mono, effects, |net, cx| net.disconnect(node, cx));
                }
            }
        } else if let Cause::Linked(_) = edge.cause {
            // As in SUSE's user heartbeat, each link ends the wait for a reconnect.
            let node = edge.node.num;
            self.machines.with_net(now.mono, &mut self.effects, |net, cx| net.heartbeat_up(node, cx));
        }

        let log_enabled = self.should_log(Subject::Heartbeat, true);
        let event_to_log = self.consumers.delivery.queue(edge, log_enabled);
        if let Some(event) = event_to_log {
            self.actions.push_back(Action::Note(Note::Event(event)));
        }
    }

    pub(super) fn log(&mut self, note: Note) {
        let topic = note.topic();
        if let Some(topic) = topic {
            self.actions.push_back(Action::Watched(topic, note.clone()));
        }
        if self.should_log(note.subject(), topic.is_some()) {
            self.actions.push_back(Action::Note(note));
        }
    }

    /// Whether `logmask` allows the record's subject, so that it is logged even without `log_watched`.
    pub fn logmask_allows(&self, note: &Note) -> bool {
        self.machines.logmask.allows(note.subject())
    }

    /// Whether to log a record with this subject. `watched` is true if the record is also sent to watchers.
    fn should_log(&self, subject: Subject, watched: bool) -> bool {
        let mask = &self.machines.logmask;
        mask.allows(subject) || (watched && self.log_watched && !mask.denies(subject))
    }

    /// Reports changes to the trees, so that the driver can invalidate its caches.
    pub(super) fn report_changes(&mut self, request: Option<RequestId>) {
        let actions = &mut self.actions;
        self.views.take_changes(|view, change| {
            // Changes to debugfs are never attributed to a request, because only the engine itself makes them.
            let request = request.filter(|_| view != View::Debugfs);
            actions.push_back(Action::Changed { view, request, change });
        });
    }

    /// Self-fences this node and drops all further writes. The driver receives the fence action before every
    /// other pending action except log records.
    fn self_fence(&mut self, now: Now, reason: FenceReason) {
        if matches!(self.lifecycle, Lifecycle::Stopped | Lifecycle::Fenced) {
            return;
        }

        self.lifecycle = Lifecycle::Fenced;
        self.queue_fence_action(reason);

        self.machines.net = Net::default();
        self.machines.quorum.stop();
        self.for_each_method(now, |method, cx| method.stop_for_fence(cx));
    }

    /// Reorders the action queue. The log records that explain the fence come first, then the fence action,
    /// then the other actions except disk writes and network sends.
    fn queue_fence_action(&mut self, reason: FenceReason) {
        let actions = core::mem::take(&mut self.actions);
        let is_log_record = |action: &Action| matches!(action, Action::Note(_) | Action::Watched(..));
        let (log_records, others): (VecDeque<_>, VecDeque<_>) = actions.into_iter().partition(is_log_record);
        self.actions = log_records;

        let note = Note::Fence(reason.clone());
        if let Some(topic) = note.topic() {
            self.actions.push_back(Action::Watched(topic, note.clone()));
        }
        self.actions.push_back(Action::Note(note));

        let method = self.machines.nodes.cluster().map(|cluster| cluster.fence_method).unwrap_or_default();
        self.actions.push_back(Action::Fence { method, reason });

        for action in others {
            let is_send = matches!(action, Action::Net(NetRequest::Send { .. }));
            if !action.is_disk_write() && !is_send {
                self.actions.push_back(action);
            }
        }
    }
}
