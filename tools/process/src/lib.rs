//! Process-wide facilities: daemonizing, signal handling, parent-death tracking and terminal output.
//!
//! This crate is internal to uo2cb and unstable: any release may change it. Programs use the `uo2cb` crate.
//!
//! The `uo2cb` command and the crates that implement it (sandbox, bridge, lab and checks) use this crate. The
//! library API does not use it, because these functions change the state of the whole process.

mod ancestor;
pub mod daemonize;
pub mod json_server;
pub mod log_file;
mod output;
pub mod parent_death;
mod result_colors;
pub mod sd_notify;
pub mod signal_queue;
pub mod signals;
mod terminal_progress;
mod threads;
mod title;

pub use output::{check_stdout, json_line, plural, print_text, record_write};
pub use result_colors::{print_results, report_result};
pub use terminal_progress::{Progress, set_progress_line};
pub use threads::{exit_on_panic, spawn};
pub use title::set_title;
