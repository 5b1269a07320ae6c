//! Reports the switch's state to the fast clock, the shared clock that skips idle time (`--fast-clock`). The clock
//! must know which ports are partitioned, how much data is delayed, and when the next delayed frame is due.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use uo2cb_fast_clock::{FastClock, Participant};
use uo2cb_sys::event_fd::EventFd;

use super::Impairment;
use super::port::DelayedFrames;

pub(super) struct SwitchClock(Arc<Participant>);

impl SwitchClock {
    /// Joins the clock, and starts a thread that wakes the switch when a delayed frame is due.
    pub(super) fn join(clock: &FastClock, switch: EventFd) -> io::Result<Self> {
        let participant = Arc::new(Participant::join(clock)?);
        participant.publish(false, None);
        let timer = Arc::clone(&participant);
        std::thread::Builder::new()
            .name("switch-timer".into())
            .spawn(move || timer.run_timer(|| switch.wake()))?;
        Ok(Self(participant))
    }

    pub(super) fn clock(&self) -> &FastClock {
        self.0.clock()
    }

    pub(super) fn publish_partitions(
        &self,
        old: &BTreeMap<(u8, u8), Impairment>,
        new: &BTreeMap<(u8, u8), Impairment>,
    ) {
        for pair in old.keys().chain(new.keys()) {
            self.clock().set_partitioned(
                pair.0,
                pair.1,
                new.get(pair).is_some_and(Impairment::drops_everything),
            );
        }
    }

    pub(super) fn publish_delays(&self, delayed: &mut DelayedFrames) {
        let changes = delayed.take_changes();
        if !changes.is_empty() {
            self.0.set_busy();
            changes.into_iter().for_each(|((from, to), bytes)| self.clock().set_delayed(from, to, bytes));
            self.0.publish(false, delayed.next().map(|due| self.clock().deadline(due)));
        }
    }
}

impl Drop for SwitchClock {
    fn drop(&mut self) {
        self.0.leave();
    }
}
