//! Event delivery to consumers: one event at a time, and one callback at a time in priority order.
//!
//! A callback is complete when its consumer acknowledges the event ([`Delivery::acknowledge`]). The next
//! callback and the next event wait for that acknowledgement. So even a consumer in another process handles
//! an event before the call that caused it returns. A consumer that exceeds its acknowledgement timeout is
//! evicted, so a stopped consumer can delay calls but cannot block them forever.
//!
//! When a consumer is slow, the other consumers of the same priority receive the event concurrently. Any
//! number of stopped consumers therefore delay an event by little more than one timeout. A consumer without a
//! timeout (an in-process callback) never runs concurrently with another consumer.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;

use crate::ids::{ConsumerId, ItemId};
use crate::messages::node_event::{Edge, Event, EventScope, NodeEdge};
use crate::time::Instant;

/// Which events a callback is registered for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Scope {
    /// Every event that the heartbeat method reports.
    Everything,
    /// The events of this region, and the events that name no region.
    Region(ItemId),
    /// Every join and leave in every region, including those that the heartbeat method does not report to
    /// other consumers.
    EachRegion,
}

#[derive(Debug)]
struct QueuedEvent {
    event: Event,
    /// How the heartbeat method reports the event, or `None` if the method hides it. Some methods report only
    /// when a node joins its first region or leaves its last one.
    reported_scope: Option<EventScope>,
}

impl QueuedEvent {
    fn is_for(&self, scope: Scope) -> bool {
        match (scope, self.reported_scope) {
            (Scope::EachRegion, _) => true,
            (Scope::Region(held), Some(EventScope::Regions)) => {
                self.event.region.as_ref().is_some_and(|region| region.id == held)
            }
            (Scope::Everything | Scope::Region(_), reported_scope) => reported_scope.is_some(),
        }
    }

    /// The event as delivered to a callback with this scope.
    fn for_scope(&self, scope: Scope) -> Event {
        let with_region = scope == Scope::EachRegion || self.reported_scope == Some(EventScope::Regions);
        Event { region: self.event.region.clone().filter(|_| with_region), ..self.event.clone() }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Callback {
    pub(crate) consumer: ConsumerId,
    pub(crate) scope: Scope,
    /// `None` selects both up and down events.
    pub(crate) edge: Option<Edge>,
    /// Lower values run first. Callbacks of equal priority run in order of registration.
    pub(crate) priority: i32,
    /// The time that the consumer has to acknowledge an event. `None` means no limit.
    pub(crate) ack_timeout: Option<Duration>,
    /// The number of the first event to deliver. Earlier events are already reflected in the node map that
    /// the consumer received when it registered.
    pub(crate) first_event: u64,
}

impl Callback {
    fn wants(&self, queued: &QueuedEvent) -> bool {
        self.first_event <= queued.event.number
            && self.edge.is_none_or(|edge| edge == queued.event.edge)
            && queued.is_for(self.scope)
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Step {
    Deliver(ConsumerId, Event),
    /// The consumer did not acknowledge the event in time.
    Evict(ConsumerId, Event),
}

/// A consumer that has received the event at the head of the queue but has not yet acknowledged it.
#[derive(Debug)]
struct RunningCallback {
    consumer: ConsumerId,
    priority: i32,
    deadline: Option<Instant>,
    /// Whether the deadline has been extended because its expiry was detected late.
    had_grace_period: bool,
}

/// If a timeout is noticed more than this long after its deadline, this process is assumed to have stalled.
/// The consumer then gets extra time, because its acknowledgement may be waiting unread.
const STALL_THRESHOLD: Duration = Duration::from_millis(50);
/// The extra time that a consumer gets to acknowledge an event after this process has stalled. It is granted
/// at most once per event.
const STALL_GRACE_PERIOD: Duration = Duration::from_secs(1);

/// A consumer counts as slow once it has used `1 / SLOW_TIMEOUT_DIVISOR` of its timeout. The other consumers
/// of the same priority then receive the event without waiting for it.
const SLOW_TIMEOUT_DIVISOR: u32 = 16;

#[derive(Debug, Default)]
pub(crate) struct Delivery {
    /// The callbacks, in delivery order.
    callbacks: Vec<Callback>,
    queue: VecDeque<QueuedEvent>,
    /// The callbacks that have not yet received the event at the head of the queue, in delivery order.
    remaining: VecDeque<Callback>,
    /// The consumers whose acknowledgement is outstanding. The list has more than one entry only after a
    /// consumer was slow. All entries have the same priority.
    running: Vec<RunningCallback>,
    /// The time at which the first consumer in `running` starts to count as slow. `None` if that consumer is
    /// already slow or has no timeout, or if `running` is empty.
    slow_at: Option<Instant>,
    /// Whether delivery of the event at the head of the queue has begun, so that `remaining` is filled.
    head_started: bool,
    next_event_number: u64,
}

impl Delivery {
    /// Adds a callback. This pins nothing, so the caller must pin the items that the consumer holds.
    pub(crate) fn register(&mut self, callback: Callback) {
        let index = self.callbacks.partition_point(|other| other.priority <= callback.priority);
        self.callbacks.insert(index, callback);
    }

    pub(crate) fn unregister(&mut self, consumer: ConsumerId) {
        self.callbacks.retain(|callback| callback.consumer != consumer);
        self.remaining.retain(|callback| callback.consumer != consumer);
        self.stop_waiting_for(consumer);
    }

    pub(crate) fn callbacks(&self) -> &[Callback] {
        &self.callbacks
    }

    pub(crate) fn has_each_region_callback(&self) -> bool {
        self.callbacks.iter().any(|callback| callback.scope == Scope::EachRegion)
    }

    /// Queues the event for an up/down transition.
    ///
    /// If `wants_copy` is set, returns a copy of the event in the form used for [`Scope::Everything`]. There
    /// is no copy if that scope does not include the event.
    pub(crate) fn queue(&mut self, edge: NodeEdge, wants_copy: bool) -> Option<Event> {
        let NodeEdge { edge, node, region, is_first_or_last_region, scope, cause, at } = edge;
        let is_reported = is_first_or_last_region || scope == EventScope::Regions;
        if !is_reported && !self.has_each_region_callback() {
            return None;
        }

        let event = Event { number: self.next_event_number, edge, node, region: Some(region), cause, at };
        self.next_event_number += 1;
        let queued = QueuedEvent { event, reported_scope: is_reported.then_some(scope) };
        let copy = (is_reported && wants_copy).then(|| queued.for_scope(Scope::Everything));

        // Drop the event if no callback is registered. A callback that registers later would not receive it
        // anyway.
        if !self.callbacks.is_empty() {
            self.queue.push_back(queued);
        }
        copy
    }

    pub(crate) fn queued_events(&self) -> impl Iterator<Item = &Event> {
        self.queue.iter().map(|queued| &queued.event)
    }

    pub(crate) fn next_event_number(&self) -> u64 {
        self.next_event_number
    }

    /// Returns the number of the first event that has not been fully delivered.
    pub(crate) fn first_undelivered(&self) -> u64 {
        self.queue.front().map_or(self.next_event_number, |queued| queued.event.number)
    }

    /// Returns the next step, or `None` if the queue is empty or acknowledgements are outstanding.
    pub(crate) fn step(&mut self, now: Instant) -> Option<Step> {
        if self.queue.is_empty() {
            debug_assert!(self.running.is_empty() && self.slow_at.is_none());
            return None;
        }

        self.grant_grace_after_stall(now);
        if let Some(consumer) = self.overdue(now).next() {
            return Some(Step::Evict(consumer, self.queue.front()?.for_scope(Scope::Everything)));
        }
        if self.slow_at.is_some_and(|slow| slow <= now) {
            self.slow_at = None;
        }

        while let Some(head) = self.queue.front() {
            if !self.head_started {
                self.head_started = true;
                self.remaining.clear();
                self.remaining.extend(self.callbacks.iter().filter(|callback| callback.wants(head)).cloned());
            }
            if self.must_wait() {
                return None;
            }

            if let Some(callback) = self.remaining.pop_front() {
                let event = head.for_scope(callback.scope);
                self.start_waiting_for(&callback, now);
                return Some(Step::Deliver(callback.consumer, event));
            }

            // All callbacks have completed for this event.
            self.queue.pop_front();
            self.head_started = false;
        }
        None
    }

    /// Extends the deadlines whose expiry was noticed late. See `STALL_THRESHOLD`.
    fn grant_grace_after_stall(&mut self, now: Instant) {
        for running in &mut self.running {
            let is_noticed_late =
                running.deadline.is_some_and(|deadline| deadline.after(STALL_THRESHOLD) < now);
            if is_noticed_late && !running.had_grace_period {
                running.deadline = Some(now.after(STALL_GRACE_PERIOD));
                running.had_grace_period = true;
            }
        }
    }

    /// Whether delivery cannot continue until a running consumer acknowledges the event or becomes slow.
    fn must_wait(&self) -> bool {
        !self.running.is_empty() && (self.slow_at.is_some() || !self.next_may_run_concurrently())
    }

    fn start_waiting_for(&mut self, callback: &Callback, now: Instant) {
        let Callback { consumer, priority, ack_timeout, .. } = *callback;
        if self.running.is_empty() {
            self.slow_at = ack_timeout.map(|timeout| now.after(timeout / SLOW_TIMEOUT_DIVISOR));
        }

        let deadline = ack_timeout.map(|timeout| now.after(timeout));
        self.running.push(RunningCallback { consumer, priority, deadline, had_grace_period: false });
    }

    /// Whether the next callback may run concurrently with the running consumers.
    fn next_may_run_concurrently(&self) -> bool {
        let Some(next) = self.remaining.front() else { return false };
        let may_overlap =
            |running: &RunningCallback| running.deadline.is_some() && running.priority == next.priority;
        next.ack_timeout.is_some() && self.running.iter().all(may_overlap)
    }

    /// The acknowledgement is ignored unless event `number` is at the head of the queue.
    pub(crate) fn acknowledge(&mut self, consumer: ConsumerId, number: u64) {
        if self.queue.front().is_some_and(|queued| queued.event.number == number) {
            self.stop_waiting_for(consumer);
        }
    }

    fn stop_waiting_for(&mut self, consumer: ConsumerId) {
        self.running.retain(|running| running.consumer != consumer);
        if self.running.is_empty() {
            self.slow_at = None;
        }
    }

    /// The consumers whose timeout has expired, and which [`step`](Self::step) would evict now.
    pub(crate) fn overdue(&self, now: Instant) -> impl Iterator<Item = ConsumerId> {
        let expired =
            move |running: &&RunningCallback| running.deadline.is_some_and(|deadline| deadline <= now);
        self.running.iter().filter(expired).map(|running| running.consumer)
    }

    /// Moves a consumer's deadline to `until`, if its acknowledgement is outstanding.
    pub(crate) fn extend_deadline(&mut self, consumer: ConsumerId, until: Instant) {
        for running in self.running.iter_mut().filter(|running| running.consumer == consumer) {
            running.deadline = Some(until);
        }
    }

    /// The time of the next timer. A timer fires at each running consumer's deadline. A timer also fires when
    /// a consumer starts to count as slow, if the next callback may run concurrently.
    pub(crate) fn next_timeout(&self) -> Option<Instant> {
        let deadlines = self.running.iter().filter_map(|running| running.deadline);
        let slow = self.slow_at.filter(|_| self.next_may_run_concurrently());
        deadlines.chain(slow).min()
    }
}
