//! Waiting on a fast clock. The clock skips time only during such a wait.
//!
//! With several waiters, the clock skips only if all of them are idle. Each must also have evaluated its
//! condition since the last state change. The clock never skips past the end of any wait. The waiter with the
//! lowest slot index advances the clock, and the others sleep until it wakes them.

use std::sync::atomic::Ordering::SeqCst;
use std::thread;
use std::time::{Duration, Instant};

use super::idle::{Participants, Traffic};
use super::shared_memory::{self, NEVER};
use super::{FastClock, Participant, nanos, since_boot};

/// The longest time on a fast clock between two evaluations of a waiter's condition. The limit is needed
/// because a condition can become true without anything notifying the waiter.
const MAX_FAST_PAUSE: Duration = Duration::from_secs(1);
/// The longest real time that a waiter sleeps before it checks the participants' slots again. Polling is
/// needed because a killed process cannot wake the waiters.
const MAX_SLEEP: Duration = Duration::from_millis(10);
/// How often [`Waiter::wait_until`] evaluates its condition when there is no fast clock.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Waits on a fast clock, or in real time if there is none. The clock cannot skip while a `Waiter` exists but
/// is not waiting.
#[derive(Debug)]
pub struct Waiter {
    clock: Option<FastClock>,
    /// `None` on the real clock, or if joining the fast clock failed. The waiter then waits in real time.
    participant: Option<Participant>,
    started: Instant,
}

impl Waiter {
    /// Creates a waiter. Evaluate the condition only after this call, so that no change is missed.
    pub fn new(clock: Option<&FastClock>) -> Self {
        let participant = clock.and_then(|clock| Participant::join_as_waiter(clock).ok());
        if let Some(clock) = clock {
            clock.0.stalls.lock().restart(clock);
        }
        let waiter = Self { clock: clock.cloned(), participant, started: super::now(clock) };
        waiter.mark_changes_as_seen();
        waiter
    }

    /// Moves a waiter from real time to a fast clock. The time that it has already waited still counts.
    pub fn switch_to(&mut self, clock: &FastClock) {
        let waited = self.elapsed();
        *self = Self::new(Some(clock));
        self.started -= waited;
    }

    /// When this waiter was created, on its clock.
    pub fn started(&self) -> Instant {
        self.started
    }

    /// The time since [`started`](Self::started), on this waiter's clock.
    pub fn elapsed(&self) -> Duration {
        self.now() - self.started
    }

    /// The fast clock, if there is one.
    pub fn clock(&self) -> Option<&FastClock> {
        self.clock.as_ref()
    }

    /// The current time on this waiter's clock.
    pub fn now(&self) -> Instant {
        super::now(self.clock())
    }

    /// Waits until the caller should evaluate its condition again, but not past `deadline`. In real time,
    /// this sleeps for `poll_interval`. On a fast clock, it skips time until something has changed.
    pub fn pause(&mut self, poll_interval: Duration, deadline: Instant) {
        let now = self.now();
        match &self.participant {
            Some(participant) => skip(participant, deadline.min(now + MAX_FAST_PAUSE)),
            None => thread::sleep(poll_interval.min(deadline.saturating_duration_since(now))),
        }
        self.mark_changes_as_seen();
    }

    /// Lets `time` pass.
    pub fn sleep(&mut self, time: Duration) {
        if self.clock.is_none() {
            return thread::sleep(time);
        }
        self.wait_until(time, || false);
    }

    /// Waits until `condition` returns true. Returns false if `timeout` expires first.
    pub fn wait_until(&mut self, timeout: Duration, mut condition: impl FnMut() -> bool) -> bool {
        /// Keeps the deadline from overflowing.
        const CENTURY: Duration = Duration::from_secs(100 * 365 * 24 * 3600);
        let deadline = self.now() + timeout.min(CENTURY);
        while !condition() {
            if self.now() >= deadline {
                return false;
            }
            self.pause(POLL_INTERVAL, deadline);
        }
        true
    }

    fn mark_changes_as_seen(&self) {
        if let Some(participant) = &self.participant {
            participant.slot().seen_changes.store(participant.clock().memory().changes.load(SeqCst), SeqCst);
        }
    }
}

impl Drop for Waiter {
    /// Wakes all participants. Their timers must recompute their timeouts, because the clock may have
    /// skipped. Another waiter may also have to take over advancing the clock.
    fn drop(&mut self) {
        if let Some(participant) = self.participant.take() {
            let clock = participant.clock().clone();
            drop(participant);
            for (_, slot) in Participants::of(&clock).slots {
                shared_memory::wake(&slot.wakeups);
            }
        }
    }
}

/// Skips time until `until`, or until a change is announced.
fn skip(waiter: &Participant, until: Instant) {
    let clock = waiter.clock();
    let own_slot = waiter.slot();
    let end = waiter.clock().deadline(until);
    let memory = clock.memory();
    waiter.publish(false, Some(end));

    loop {
        let activity = memory.activity.load(SeqCst);
        let wakeups = own_slot.wakeups.load(SeqCst);
        let changes = memory.changes.load(SeqCst);
        let now = since_boot(Some(clock));
        if now >= end || changes != own_slot.seen_changes.load(SeqCst) {
            return waiter.set_busy();
        }

        own_slot.stopped.store(0, SeqCst);
        let all = Participants::of(clock);
        let mut stalls = clock.0.stalls.lock();
        if stalls.find_resumed(&all) {
            continue;
        }
        stalls.check(clock, &all);
        drop(stalls);

        if all.slots.iter().any(|(index, slot)| *index < waiter.index() && slot.is_waiter()) {
            shared_memory::sleep(&own_slot.wakeups, wakeups, MAX_SLEEP.min(end - now));
            continue;
        }

        let mut is_idle = !all.is_node_missing;
        if let Some(damage) = clock.damage() {
            clock.warn(&damage);
            is_idle = false;
        }

        let mut next = NEVER;
        for (_, slot) in &all.slots {
            // Read `busy` first, because a participant sets its deadline before it becomes idle.
            let is_busy = slot.busy.load(SeqCst) != 0;
            let deadline = slot.deadline.load(SeqCst);
            let is_due = slot.is_due(deadline, nanos(now), changes);
            if !is_due {
                next = next.min(deadline);
            } else if slot.woken_for.swap(deadline, SeqCst) != deadline {
                shared_memory::wake(&slot.wakeups);
            }
            is_idle &= !is_busy && !is_due;
        }

        let next = Duration::from_nanos(next).min(end);
        let timeout = match is_idle.then(|| all.traffic(clock.real_time())) {
            Some(Traffic::None) => {
                if memory.activity.load(SeqCst) == activity {
                    memory.skipped.fetch_max(nanos(next.saturating_sub(clock.real_time())), SeqCst);
                }
                continue;
            }
            Some(Traffic::Uncertain(time)) => time,
            Some(Traffic::InFlight) | None => MAX_SLEEP,
        };
        shared_memory::sleep(&memory.activity, activity, timeout.min(next.saturating_sub(now)));
    }
}
