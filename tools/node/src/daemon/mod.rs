//! The daemon, which drives one node's engine with real threads, clocks, disks and sockets.
//!
//! The main modules are:
//! - `node` starts and stops a node with its threads, mounts and control socket.
//! - `monitor` is the single lock around the engine. It passes each input to the engine and executes the
//!   resulting actions.
//! - `disk`, `net` and `log` queue the monitor's I/O for their own threads. `clock` wakes the engine at its
//!   deadlines.
//! - `control_server` serves the control socket. `in_process_tree` and `in_process_consumers` serve the
//!   embedding program, and `shadow` serves traced programs on a host without FUSE.
//! - `fence` terminates the process when the node self-fences, and `fence_action` has what it does in addition.

mod callback_panics;
mod caller_signals;
pub(crate) mod clock;
mod control_server;
pub(crate) mod disk;
mod error_code;
pub(crate) mod failpoint;
mod fast_clock_activity;
pub(crate) mod fence;
pub(crate) mod fence_action;
pub(crate) mod in_process_consumers;
pub(crate) mod in_process_tree;
pub(crate) mod log;
mod mailbox;
pub(crate) mod monitor;
pub(crate) mod net;
pub(crate) mod node;
mod node_info;
mod prefault;
mod record_writer;
mod reset_request;
mod shadow;
mod shadow_queue;
pub(crate) mod shutdown_handle;
pub(crate) mod status;
pub(crate) mod threads;
