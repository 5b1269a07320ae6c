//! The time on a node's clock, for output that must agree with the node's own timestamps.

use std::time::{Duration, Instant};

use uo2cb::protocol::{Status, Time};
use uo2cb_control::open_clock;
use uo2cb_fast_clock::{FastClock, unix_now};

/// The default is real time.
#[derive(Default)]
pub(crate) struct NodeClock {
    /// `None` if the node has no fast clock, or if this process cannot open it.
    fast: Option<FastClock>,
    /// How far the node's clock was ahead in the node's status.
    initial_offset: Duration,
}

impl NodeClock {
    pub(crate) fn of(status: &Status) -> Self {
        let skipped_ms = status.clock.as_ref().map_or(0, |clock| clock.skipped_ms);
        Self { fast: open_clock(&status.clock), initial_offset: Duration::from_millis(skipped_ms) }
    }

    fn offset(&self) -> Duration {
        self.fast.as_ref().map_or(self.initial_offset, FastClock::skipped)
    }

    pub(crate) fn now(&self) -> Time {
        unix_now(None).saturating_add(self.offset()).into()
    }

    /// The real time since `start`, plus the time that was skipped since the node reported its status.
    pub(crate) fn elapsed(&self, start: Instant) -> Duration {
        start.elapsed() + self.offset().saturating_sub(self.initial_offset)
    }
}
