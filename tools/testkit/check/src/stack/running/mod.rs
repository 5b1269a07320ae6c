//! Executes runs in labs.

pub(super) mod crash_loop_detector;
pub(super) mod isolation;
pub(super) mod jobs;
pub(super) mod mount_helper;
pub(super) mod parallel;
pub(super) mod progress;
mod runner;
pub(super) mod simulated_mount;
mod workload;
