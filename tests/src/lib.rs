//! Test infrastructure for the `system` and `kernels` test executables, the benchmarks and the fuzz targets.
//! No product crate depends on it.
//!
//! - Conformance tests use the [`probe`] to run the same operation list twice, in a [`guest`] that boots a
//!   real kernel and on a uo2cb [`fuse_server`]. Both get identical [`heartbeat_disks`], and the results are compared line by
//!   line.
//! - Interoperability tests form clusters of [`nodes`], in which daemons and kernels heartbeat on one disk.
//!   For [`partition`] tests, every node is attached to one [`switch`].
//! - A [`scenario`] is a script of commands to run on nodes and of the results to expect.
//! - Tests that check timing compensate for the host's [`disk_latency_monitor`].
//! - [`sim`] simulates whole clusters in virtual time, and [`stress`] loads a mount from many processes.
//!   Neither needs a guest.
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
pub mod sim;
pub mod slot_monitor;
pub mod starvation_monitor;
pub mod stress;
pub mod switch;

pub use uo2cb_test_support::{configfs_setup, loop_device, poll, port, rng, shrink, skip};
