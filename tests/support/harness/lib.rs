//! The harness that the test executables `system` and `kernels` share with the benchmarks.
//! No product crate depends on it.
//!
//! Conformance tests run each operation list twice with the [`probe`], and compare the results line by
//! line. One run is on a real kernel in a [`guest`], and the other is on a uo2cb [`fuse_server`]. Both runs
//! get identical [`heartbeat_disks`].
#![allow(missing_docs, reason = "an unpublished crate, in which many names need no explanation")]

pub mod conformance;
pub mod dedicated_thread;
pub mod fs_workload;
pub mod fuse_server;
pub mod guest;
pub mod heartbeat_disks;
pub mod host_op_runner;
pub mod host_programs;
pub mod listing;
pub mod log_lines;
pub mod op_escaping;
pub mod op_generator;
pub mod op_list;
pub mod oracle;
pub mod parallel;
pub mod probe;
pub mod result_diff;

pub use uo2cb_test_support::{configfs_setup, loop_device, poll, port, rng, shrink, starvation_monitor};
