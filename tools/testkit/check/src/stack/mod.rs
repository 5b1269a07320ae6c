//! The stack check: injects generated faults into a user's cluster stack, and reports the rules that it violates.
//!
//! [`campaign`] has the phases of the check, and [`generator`] generates the faults of each run from a seed,
//! with the help of [`call_faults`] and [`mount_generator`]. [`action_trials`] adds a part of the table of
//! [`actions`], and one of the [`device_trials`]. A replay reads the steps from a [`schedule_file`] instead.
//!
//! In a run, the lab supervisor injects most faults and checks the rules, while [`runner`] starts the stack
//! on each node and follows the supervisor's observations. [`shrink`] reduces a failed run to the faults that
//! are needed to reproduce it. [`coverage`] finds what the runs have not tested.

mod action_trials;
mod actions;
mod call_faults;
pub(crate) mod campaign;
pub(crate) mod config;
mod context;
mod coverage;
mod crash_loop_detector;
mod device_trials;
mod episodes;
mod fault_numbers;
pub(crate) mod fault_type;
mod fence_loop;
mod generator;
mod mount_generator;
mod mount_helper;
mod numbered_steps;
mod outcome;
mod parallel;
mod progress;
mod report;
mod repro_script;
mod runner;
pub(crate) mod schedule;
pub(crate) mod schedule_file;
mod shrink;
mod shrink_candidates;
mod shrink_report;
mod simulated_mount;
#[cfg(test)]
mod test_history;
mod trial_timing;
mod variants;
mod workload;
