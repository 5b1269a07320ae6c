//! Mirrors Corosync membership into the symlinks of the user heartbeat.
//!
//! This crate is internal to uo2cb and unstable: any release may change it. Programs use the `uo2cb` crate.
//!
//! This is the engine behind `uo2cb bridge`. The protocol itself is the sans-I/O state machine in
//! [`membership`]. [`run()`] drives it from an event loop that reads from Corosync and serves
//! each [`BridgeRequest`]. One thread per region creates and removes the symlinks. The local node's own
//! symlinks are ephemeral, which means that the daemon removes them if the bridge dies or hangs.

mod cluster_group;
mod corosync;
mod daemon_keepalive;
mod event_loop;
mod fence_confirm;
mod local_node_client;
mod loop_events;
pub mod membership;
mod peer_fencing;
mod pending_leave;
mod region;
mod symlink_worker;

pub use event_loop::run;
pub use loop_events::BridgeRequest;
