//! A discrete-event simulator that runs a cluster in virtual time, with shared disks, a network and faults.
//! Each node runs an engine, the sans-I/O state machine of `uo2cb_core`. A parameter `n` is the index of a
//! node.
//!
//! A run is fully determined by its [`SimConfig`](run_config::SimConfig), which can be generated from one
//! seed. The simulator uses no real clock, no threads and no unordered collections. A run returns event
//! counters, or the message of the first failed check.
#![allow(missing_docs, reason = "an unpublished crate, in which many names need no explanation")]

mod action_executor;
mod clock;
mod consumers;
mod convergence_checks;
mod disk;
pub mod event_loop;
mod fencing_invariants;
pub mod fuzz;
mod generator;
mod invariants;
mod negotiation_model;
mod network;
mod node;
mod node_boot;
mod node_faults;
mod partition_invariants;
mod quorum_model;
mod region_model;
pub mod run_config;
pub mod shrink;
mod simulated_tcp;
mod simulated_tcp_stream;
mod slot_model;
mod tree_setup;
mod user_heartbeat;

/// Virtual time in microseconds since the start of the run.
pub type Us = u64;
pub const MS: Us = 1000;
pub const SEC: Us = 1_000_000;
/// The heartbeat period.
const PERIOD: Us = 2 * SEC;
