//! Requests, events, log records and wire formats. The state machines exchange them with each other and with
//! the driver.
//!
//! This module imports no state machine. Each state machine re-exports the types that belong to it.

pub(crate) mod disk_io;
pub(crate) mod disk_log;
pub(crate) mod disk_status;
pub(crate) mod heartbeat_block;
pub(crate) mod net_io;
pub(crate) mod net_log;
pub(crate) mod net_wire;
pub(crate) mod node_event;
pub(crate) mod quorum_decision;
