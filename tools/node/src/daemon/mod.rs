//! The daemon, which drives one node's engine with real threads, clocks, disks and sockets. It uses two
//! modules that also work in programs without a node: [`control`](crate::control) for the control socket
//! protocol, and [`mountpoint`](crate::mountpoint).
//!
//! The daemon's modules form layers and import only from lower layers. The lowest layer terminates the
//! process (`abort`). The middle layers are the threads, the log, the disks, the sockets and the monitor. At
//! the top are the fence actions, the node and the client interfaces. The node also starts `kernel_mirror`,
//! which can rebuild the tree of a killed daemon.

mod callback_panics;
mod caller_signals;
pub(crate) mod clock;
mod control_server;
pub(crate) mod disk;
pub(crate) mod failpoint;
mod fast_clock_activity;
pub(crate) mod fence;
pub(crate) mod in_process_consumers;
pub(crate) mod in_process_tree;
mod kernel_mirror;
pub(crate) mod log;
mod mailbox;
pub(crate) mod monitor;
pub(crate) mod net;
pub(crate) mod node;
mod prefault;
mod reset_request;
mod shadow;
pub(crate) mod shutdown_handle;
pub(crate) mod status;
pub(crate) mod threads;
