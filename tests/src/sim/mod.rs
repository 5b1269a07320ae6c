//! A discrete-event simulator that runs a cluster in virtual time, with shared disks, a network and faults.
//! Each node runs an engine, the sans-I/O state machine of `uo2cb_core`. A parameter `n` is the index of a
//! node.
//!
//! A run is fully determined by its [`SimConfig`](run_config::SimConfig), which can be generated from one
//! seed. The simulator uses no real clock, no threads and no unordered collections. A run returns event
//! counters, or the message of the first failed check.

pub mod action_executor;
pub mod clock;
pub mod consumers;
pub mod convergence_checks;
pub mod disk;
pub mod event_loop;
pub mod fencing_invariants;
pub mod generator;
pub mod invariants;
pub mod negotiation_model;
pub mod network;
pub mod node;
pub mod node_boot;
pub mod node_faults;
pub mod partition_invariants;
pub mod quorum_model;
pub mod region_model;
pub mod run_config;
pub mod shrink;
pub mod simulated_tcp;
pub mod simulated_tcp_stream;
pub mod slot_model;
pub mod tree_setup;
pub mod user_heartbeat;

/// Virtual time in microseconds since the start of the run.
pub type Us = u64;
pub const MS: Us = 1000;
pub const SEC: Us = 1_000_000;
/// The heartbeat period.
pub const PERIOD: Us = 2 * SEC;
