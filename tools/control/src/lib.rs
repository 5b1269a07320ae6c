//! The client of the control socket, and the code that it shares with the server in the daemon.
//!
//! This crate is internal to uo2cb and unstable: any release may change it. Programs use the `uo2cb` crate.
//!
//! Each node has a Unix socket with mode 0600, which carries JSON lines in both directions.
//! `docs/reference/control-socket.md` describes the requests and the location of the sockets.
#![cfg_attr(test, allow(clippy::disallowed_methods))]

pub mod call_fault;
mod client;
mod discovery;
mod fast_clock_status;
pub mod fence_record;
mod gone_node;
mod lab_discovery;
mod leftover_mounts;
mod mounted_tree;
pub mod node_record;
pub mod path_handle;
mod runtime_dir;
mod runtime_files;
mod selection;
pub mod socket_file;

use std::time::Duration;

pub use call_fault::{CallFault, CallFaultError};
pub use client::{Client, Failure, is_stopped};
pub use discovery::{Found, running, serving_pid, states};
pub use fast_clock_status::{describe_clock, open_clock, try_open_clock};
pub use fence_record::FenceRecord;
pub use gone_node::fence_at;
pub use lab_discovery::{claim_lab, lab_command, running_labs, supervisors};
pub use leftover_mounts::{UnreachableTrees, own_stale_mounts, take_stale_mounts};
pub use mounted_tree::{MOUNT_LOCK_TIMEOUT, MountedTree};
pub use runtime_dir::{LAB, sockets, sockets_in, sockets_of, state_dir};
pub use runtime_files::new_socket;
pub use selection::{choose, choose_until};
pub use socket_file::{listen, peer_pid};

/// Version of the control protocol and of all JSON output; see `docs/reference/json-output.md`. It is
/// incremented only for incompatible changes.
pub const PROTOCOL: u32 = 1;
/// The longest line that the daemon accepts.
pub const MAX_LINE_BYTES: usize = 4096;
/// Default time within which a client must acknowledge an event to avoid being disconnected.
pub const DEFAULT_CONSUMER_TIMEOUT: Duration = Duration::from_secs(2);
