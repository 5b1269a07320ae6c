//! One node: its mount, tree, heartbeat, control socket, log and library interface.

mod blocked_log;
mod call_faults;
mod callers;
mod cluster_setup;
mod consumers;
mod custom_logger;
mod devices;
mod disk;
mod dump;
mod library_page;
mod log_limits;
mod memory_limits;
pub(crate) mod mount_points;
mod node_api;
mod node_states;
mod old_kernel;
mod read_calls;
mod region_start;
mod reset;
mod reused_mount_ids;
pub(crate) mod self_fencing;
mod signals;
mod slot_layouts;
mod top;
mod unresponsive;
mod wait;
