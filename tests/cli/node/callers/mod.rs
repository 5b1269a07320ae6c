//! Tests the daemon as a process with real clients, including concurrent clients, killed clients and invalid
//! input.

mod bad_callers;
mod daemon_crash;
mod event_checker;
mod foreign_symlink_targets;
mod permissions;
mod running_node;
mod stress;
mod stress_workers;
mod worker;
