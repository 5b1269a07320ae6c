//! The threads that perform the runs of a check: when they start, and when they stop.

pub(crate) mod admission;
pub(crate) mod cancel;
pub(crate) mod parallel;
