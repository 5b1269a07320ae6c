//! Turns the JSON logs of nodes and labs into an HTML page or an SVG chart.
//!
//! This crate is internal to uo2cb and unstable: any release may change it. Programs use the `uo2cb` crate.
//!
//! `uo2cb timeline`, `uo2cb lab down` and the checks use this crate. It reads only files and needs no running node.
//! [`Timeline`] is the entry point. Each log is parsed into a history of spans and events, and all histories are drawn
//! along one time axis.

mod clock_skew;
mod collector_envelope;
mod fault_intervals;
mod html;
mod json_scanner;
mod legacy_journal;
mod log_entry;
mod log_reader;
mod node_history;
mod pipeline;
mod svg;
mod terminology;
mod time;
mod violations;

pub use fault_intervals::Fault as RecordedFault;
pub use html::Link;
pub use pipeline::{Timeline, recorded_faults};
pub use terminology::Subject;
pub use time::seconds_since;
