//! Test infrastructure for the `system` and `kernels` test executables, the benchmarks and the fuzz targets.
//! No product crate depends on it.
//!
//! - Conformance tests run each operation list twice with the [`probe`], and compare the results line by
//!   line. One run is on a real kernel in a [`guest`], and the other is on a uo2cb [`fuse_server`]. Both runs
//!   get identical [`heartbeat_disks`].
//! - Interoperability tests form clusters of [`nodes`], in which daemons and kernels heartbeat on one disk.
//!   For [`partition`] tests, every node is attached to one [`switch`].
//! - A [`scenario`] is a script that lists commands to run on nodes, with their expected results.
//! - Tests that check timing use the [`disk_latency_monitor`] to allow for delays of the host's disk.
#![allow(missing_docs, reason = "an unpublished crate, in which many names need no explanation")]

pub mod conformance;
pub mod daemon_guest;
pub mod dedicated_thread;
pub mod disk_latency_monitor;
pub mod fs_workload;
pub mod fuse_server;
pub mod guest;
pub mod heartbeat_disks;
pub mod host_op_runner;
pub mod host_programs;
pub mod log_lines;
pub mod nodes;
pub mod o2net_wire;
pub mod ocfs2_volume;
pub mod op_escaping;
pub mod op_generator;
pub mod op_list;
pub mod oracle;
pub mod parallel;
pub mod partition;
pub mod probe;
pub mod result_diff;
pub mod scenario;
pub mod slot_monitor;
pub mod switch;

pub use uo2cb_test_support::{configfs_setup, loop_device, poll, port, rng, shrink, starvation_monitor};
