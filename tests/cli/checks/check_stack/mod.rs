//! Tests of `uo2cb lab check` on cluster stacks. A correct stack passes, and stacks with a bug are detected.

mod aborted_checks;
mod actions;
mod buggy_stacks;
mod correct_stacks;
mod coverage;
mod detection_rate;
mod edit_loop;
mod examples;
mod fence_loops;
mod fencing;
mod fixture;
mod groups;
mod inconclusive;
mod join_race;
mod leases;
mod output;
mod patch;
mod quorum;
mod renumbered;
mod replay;
mod services;
mod timelines;
mod violations;

pub(crate) use fixture::{NO_FENCING, patched_example};
