//! The harness of the tests against real kernels.
//!
//! - Interoperability tests form clusters of [`nodes`], in which daemons and kernels heartbeat on one disk.
//!   For [`partition`] tests, every node is attached to one [`switch`].
//! - A [`scenario`] is a script that lists commands to run on nodes, with their expected results.
//! - Tests that check timing use the [`disk_latency_monitor`] to allow for delays of the host's disk.

pub(crate) mod daemon_guest;
pub(crate) mod disk_latency_monitor;
pub(crate) mod nodes;
pub(crate) mod o2net_wire;
pub(crate) mod ocfs2_volume;
pub(crate) mod partition;
pub(crate) mod scenario;
pub(crate) mod slot_monitor;
pub(crate) mod switch;
