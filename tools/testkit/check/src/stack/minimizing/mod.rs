//! Searches for the fewest steps that reproduce a violation.

pub(super) mod join_race;
pub(super) mod shrink;
mod shrink_candidates;
pub(super) mod shrink_report;
