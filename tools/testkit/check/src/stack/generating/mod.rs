//! Turns a seed into the steps of a run.

pub(super) mod action_trials;
pub(super) mod call_faults;
pub(super) mod device_trials;
pub(super) mod episodes;
pub(super) mod fault_numbers;
pub(super) mod freeze_trial;
pub(super) mod generator;
pub(super) mod mount_generator;
pub(super) mod numbered_steps;
pub(super) mod seed;
pub(super) mod service_faults;
pub(super) mod trial;
pub(super) mod trial_timing;
pub(super) mod variants;
