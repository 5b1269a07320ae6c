//! Time types. The driver reads the clocks and passes their values in.

use core::time::Duration;

/// A point in time on the driver's monotonic clock. This crate defines its own type because it has no clock,
/// and because the simulator uses virtual time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Instant(Duration);

impl Instant {
    /// The instant that is `since_start` after the zero point of the driver's clock.
    pub const fn at(since_start: Duration) -> Self {
        Self(since_start)
    }

    /// The time since the zero point of the driver's clock.
    pub const fn since_start(self) -> Duration {
        self.0
    }

    /// The instant `wait` later. The addition saturates.
    #[must_use]
    pub fn after(self, wait: Duration) -> Self {
        Self(self.0.saturating_add(wait))
    }

    /// The time since `earlier`, or zero if `earlier` is later than this instant.
    pub fn since(self, earlier: Self) -> Duration {
        self.0.saturating_sub(earlier.0)
    }
}

/// An inode timestamp, as signed seconds since the epoch plus nanoseconds.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Timestamp {
    /// Whole seconds, rounded down.
    pub secs: i64,
    /// 0 to 999,999,999.
    pub nanos: u32,
}

impl From<Duration> for Timestamp {
    fn from(since_1970: Duration) -> Self {
        let secs = i64::try_from(since_1970.as_secs()).unwrap_or(i64::MAX);
        Self { secs, nanos: since_1970.subsec_nanos() }
    }
}

/// The driver's clocks at one call.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Now {
    /// The monotonic clock, for intervals and timers.
    pub mono: Instant,
    /// The wall-clock time since the epoch. It is used for externally visible timestamps (stat, slots), never
    /// for intervals.
    pub unix: Duration,
}
