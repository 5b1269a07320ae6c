//! Describes what the runs have found, and what they have not tested.

pub(super) mod coverage;
pub(super) mod failure_text;
pub(super) mod fence_loop;
mod guidelines;
pub(super) mod report;
pub(super) mod repro_script;
pub(super) mod violated_rules;
