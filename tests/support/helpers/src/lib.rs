//! Helpers shared by the tests of several crates: polling, loop devices, port reservation, a fake peer, a
//! seeded random number generator and shrinking. This crate depends on no other crate of the workspace, so
//! the tests of any crate can use it.

pub mod configfs_setup;
pub mod create_executable;
pub mod heartbeat_peer;
pub mod loop_device;
pub mod mapped_root;
mod need;
pub mod periodic_job;
pub mod poll;
pub mod port;
pub mod restriction;
pub mod rng;
pub mod shrink;
pub mod starvation_monitor;

pub use need::Need;
