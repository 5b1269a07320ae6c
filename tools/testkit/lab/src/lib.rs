//! Supervises the nodes of a test cluster, called a lab, and injects faults.
//!
//! This crate is internal to uo2cb and unstable: any release may change it. Programs use the `uo2cb` crate.
//!
//! This crate implements `uo2cb lab`. It builds on the node, sandbox, switch and VM crates, and is used by the command
//! line and the checks.
//!
//! - [`LabConfig`] describes the lab to start.
//! - [`Supervisor`] is a background process that is the parent of all nodes and runs the switch between them.
//!   It also runs the stacks and the service, through [`stack_process`], and injects all faults.
//! - [`checker`] finds the violations of the user heartbeat's rules, without I/O.
//! - [`LabDir`] is the lab directory. It identifies the lab and holds its trees, logs, disks and sockets.
//! - Other processes send the requests in [`rpc`] to the supervisor through [`client`], and stop the lab through [`teardown`].
//! - `lab run` uses [`node_namespaces`] and [`parallel_commands`]. `lab status` and `lab wait` use [`node_status`] and
//!   [`conditions`].
#![cfg_attr(test, allow(clippy::disallowed_methods))]

pub mod actions;
mod boot_config;
pub mod checker;
pub mod client;
mod cluster_layout;
pub mod conditions;
mod config;
mod crash;
mod disks;
pub mod env_vars;
pub mod etc_files;
pub mod merged_log;
pub mod node_namespaces;
pub mod node_status;
pub mod node_watcher;
pub mod output_log;
pub mod parallel_commands;
mod prefixed_output;
pub mod rpc;
mod shared_input;
pub mod stack_output;
pub mod stack_process;
pub mod stack_reporter;
mod state_dir;
mod supervisor;
pub mod tail_file;
pub mod teardown;
mod tmpfs_overmount;
mod user_disk;
mod verdict;
pub mod volume;

pub use config::{LabConfig, NetworkMode};
pub use state_dir::LabDir;
pub use supervisor::Supervisor;
pub use uo2cb_sandbox::fallback::Selection;
