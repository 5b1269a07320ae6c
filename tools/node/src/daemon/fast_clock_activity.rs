//! Tracks the work in progress of a node on a [fast clock](uo2cb_fast_clock), so that the clock skips only
//! time in which the node would do nothing.
//!
//! The node is busy while a disk request is in flight, the network thread has work, or a consumer has not
//! acknowledged an event. New work is always recorded before the work that caused it is marked as finished.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use uo2cb_blockio::{Blocked, FaultClock, Waker};
use uo2cb_core::{Action, ConsumerId, ItemId, RequestId};
use uo2cb_fast_clock::{FastClock, Flow, MAX_SKIP_PER_CALL, Participant, since_boot};

/// Reports to the fast clock whether the node is busy. The lock on `state` may be taken while any other lock
/// is held.
#[derive(Debug)]
pub(crate) struct Activity {
    participant: Participant,
    state: Mutex<State>,
    /// Signaled when a call through a mount blocks, and when the node stops using the fast clock.
    call_blocked: Condvar,
}

#[derive(Debug, Default)]
struct State {
    /// The engine's next deadline, as time since boot.
    deadline: Option<Duration>,
    disks: BTreeMap<ItemId, DiskWork>,
    /// The number of disks opened so far, which is the source of `DiskWork::generation`.
    opens: u64,
    /// The number of jobs that the network thread has not finished.
    net_jobs: usize,
    /// Whether the network thread is processing events or jobs. `None` before it has started.
    net_busy: Option<bool>,
    /// The network thread's next retransmission, as time since boot.
    net_deadline: Option<Duration>,
    /// Wakes the network thread at `net_deadline`.
    net_waker: Option<Waker>,
    /// The consumers that have not acknowledged an event.
    consumers: BTreeSet<ConsumerId>,
    /// The calls that wait for the engine. The value is true if `skip_for_blocked_calls` has yet to start
    /// skipping time for the call. Time is skipped only for calls through a mount.
    blocked_calls: BTreeMap<RequestId, bool>,
    /// The number of up and down events that the engine has emitted.
    events: u64,
    /// Whether the node's state has changed, so that waiters on the fast clock must recheck their conditions.
    /// `after_input` announces the change to them.
    changed: bool,
    /// Whether the engine is handling the result of a disk request.
    in_input: bool,
    published: Option<(bool, Option<Duration>)>,
    has_left: bool,
}

#[derive(Debug, Default)]
struct DiskWork {
    /// Distinguishes this disk from an earlier disk of the same region.
    generation: u64,
    /// The requests whose results have not reached the engine.
    pending: usize,
    /// How many of the pending requests have entered the fault injection layer. The others are queued behind
    /// them.
    started: usize,
    /// Whether an injected fault blocks the most recently started request.
    blocked: bool,
    /// The end of an injected delay, as time since boot.
    blocked_until: Option<Duration>,
}

impl DiskWork {
    fn is_busy(&self) -> bool {
        if self.blocked { self.started > 1 } else { self.pending > 0 }
    }
}

impl Activity {
    pub(crate) fn join(clock: &FastClock) -> io::Result<Arc<Self>> {
        let participant = Participant::join_as_node(clock)?;
        Ok(Arc::new(Self { participant, state: Mutex::default(), call_blocked: Condvar::new() }))
    }

    pub(crate) fn clock(&self) -> &FastClock {
        self.participant.clock()
    }

    fn update<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.state.lock();
        let result = change(&mut state);
        let busy = state.disks.values().any(DiskWork::is_busy)
            || state.net_busy.is_some_and(|busy| busy || state.net_jobs > 0)
            || !state.consumers.is_empty()
            || state.changed
            || state.in_input;
        let delays = state.disks.values().filter_map(|disk| disk.blocked_until);
        let deadline = delays.chain(state.deadline).chain(state.net_deadline).min();
        if state.published.replace((busy, deadline)) != Some((busy, deadline)) {
            self.participant.publish(busy, deadline);
        }
        result
    }

    pub(crate) fn before_action(&self, action: &Action) {
        match action {
            Action::Reply { request, .. } => {
                self.update(|state| state.changed |= state.blocked_calls.remove(request).is_some());
            }
            Action::Deliver { consumer, .. } => self.update(|state| {
                state.consumers.insert(*consumer);
                state.changed = true;
            }),
            Action::Evicted { consumer } => self.consumer_done(*consumer),
            Action::Watched(..) | Action::Stopped => self.update(|state| state.changed = true),
            _ => {}
        }
    }

    /// Records the engine's new deadline and announces any change to the fast clock. Call this after the
    /// engine has handled an input and all resulting actions have been executed.
    pub(crate) fn after_input(&self, deadline: Option<Duration>, events: u64) {
        self.update(|state| {
            state.deadline = deadline;
            state.in_input = false;
            if std::mem::take(&mut state.changed) | (std::mem::replace(&mut state.events, events) != events) {
                self.clock().announce_change();
            }
        });
    }

    /// Records that a consumer has acknowledged its event or is gone. Call this under the monitor's lock,
    /// before notifying the engine.
    pub(crate) fn consumer_done(&self, consumer: ConsumerId) {
        self.update(|state| state.changed |= state.consumers.remove(&consumer));
    }

    /// Records that the engine has not answered a call immediately.
    pub(crate) fn call_blocked(&self, request: RequestId, through_mount: bool) {
        self.state.lock().blocked_calls.insert(request, through_mount);
        self.call_blocked.notify_all();
    }

    pub(crate) fn disk_opening(&self, disk: ItemId) {
        self.update(|state| {
            state.opens += 1;
            state.disks.insert(disk, DiskWork { generation: state.opens, pending: 1, ..DiskWork::default() });
        });
    }

    pub(crate) fn disk_request_queued(&self, disk: ItemId) {
        self.update(|state| state.disks.get_mut(&disk).map(|work| work.pending += 1));
    }

    /// Records that a disk request or the opening of the disk has completed. Call this under the monitor's
    /// lock, before passing the result to the engine.
    pub(crate) fn disk_request_done(&self, disk: ItemId) {
        self.update(|state| {
            state.in_input = true;
            if let Some(work) = state.disks.get_mut(&disk) {
                work.pending = work.pending.saturating_sub(1);
                work.started = work.started.saturating_sub(1);
            }
        });
    }

    pub(crate) fn disk_closed(&self, disk: ItemId) {
        self.update(|state| {
            // Stay busy until `after_input`, because the engine's new deadline is not known yet.
            state.changed |= state.disks.remove(&disk).is_some();
        });
    }

    pub(crate) fn fault_clock(self: &Arc<Self>, disk: ItemId) -> Box<dyn FaultClock> {
        let generation = self.state.lock().disks.get(&disk).map_or(0, |work| work.generation);
        Box::new(DiskClock { activity: Arc::clone(self), disk, generation })
    }

    pub(crate) fn set_net_waker(&self, waker: Waker) {
        self.state.lock().net_waker = Some(waker);
    }

    pub(crate) fn net_job_queued(&self) {
        self.update(|state| state.net_jobs += 1);
    }

    pub(crate) fn net_busy(&self) {
        self.update(|state| state.net_busy = Some(true));
    }

    /// Records that the network thread has finished `jobs` more jobs and is about to sleep. It is woken at
    /// `deadline`.
    pub(crate) fn net_idle(
        &self,
        jobs: usize,
        address: Option<Ipv4Addr>,
        flows: &[Flow],
        deadline: Option<Duration>,
    ) {
        let is_complete = self.participant.set_flows(address, flows);
        self.update(|state| {
            state.net_jobs -= jobs;
            state.net_busy = Some(!is_complete);
            state.net_deadline = deadline;
        });
    }

    /// Main function of the timer thread. Calls `on_due` at each deadline of the engine or of an injected delay.
    pub(crate) fn run_timer(&self, mut on_due: impl FnMut()) {
        self.participant.run_timer(|| {
            self.wake_net_thread_if_due();
            on_due();
        });
    }

    fn wake_net_thread_if_due(&self) {
        let now = since_boot(Some(self.clock()));
        self.update(|state| {
            if state.net_deadline.take_if(|deadline| *deadline <= now).is_none() {
                return;
            }
            state.net_busy = Some(true);
            if let Some(waker) = &state.net_waker {
                waker.wake();
            }
        });
    }

    /// Main function of the thread that skips time while calls through a mount are blocked.
    ///
    /// Unmodified tools know nothing of the fast clock, so they never ask it to skip time. They simply block,
    /// for example in a write to the attribute `dev`. The clock skips time only while a thread waits on it,
    /// so this thread waits on their behalf.
    pub(crate) fn skip_for_blocked_calls(&self) {
        loop {
            let mut state = self.state.lock();
            let request = loop {
                if state.has_left {
                    return;
                }
                match state.blocked_calls.iter_mut().find(|(_, skips)| **skips) {
                    Some((request, skips)) => {
                        *skips = false;
                        break *request;
                    }
                    None => self.call_blocked.wait(&mut state),
                }
            };
            drop(state);

            // After the limit, the call continues to wait in real time.
            let _ = self.clock().wait_until(MAX_SKIP_PER_CALL, || {
                let state = self.state.lock();
                state.has_left || !state.blocked_calls.contains_key(&request)
            });
        }
    }

    /// Leaves the fast clock, and ends the threads that run [`run_timer`](Self::run_timer) and
    /// [`skip_for_blocked_calls`](Self::skip_for_blocked_calls).
    pub(crate) fn leave(&self) {
        self.state.lock().has_left = true;
        self.call_blocked.notify_all();
        self.participant.leave();
    }
}

/// Connects the fault injection of one disk to the fast clock.
#[derive(Debug)]
struct DiskClock {
    activity: Arc<Activity>,
    disk: ItemId,
    generation: u64,
}

impl DiskClock {
    fn update(&self, change: impl FnOnce(&mut DiskWork)) {
        self.activity.update(|state| {
            state.disks.get_mut(&self.disk).filter(|work| work.generation == self.generation).map(change)
        });
    }
}

impl FaultClock for DiskClock {
    fn now(&self) -> Instant {
        self.activity.clock().now()
    }

    fn request_started(&self) {
        self.update(|work| work.started += 1);
    }

    fn set_blocked(&self, blocked: Blocked) {
        let until =
            if let Blocked::Until(end) = blocked { Some(self.activity.clock().deadline(end)) } else { None };
        self.update(|work| (work.blocked, work.blocked_until) = (blocked != Blocked::No, until));
    }
}
