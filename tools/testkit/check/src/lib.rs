//! Runs fault campaigns on labs and reports violations, for a user's cluster stack or for Pacemaker.
//!
//! This crate is internal to uo2cb and unstable: any release may change it. Programs use the `uo2cb` crate.
//!
//! This crate implements `uo2cb lab check`, and only the command line uses it. It starts labs by running the current
//! executable as `uo2cb lab`, and controls them through `uo2cb-lab`.
//!
//! [`run_check`] is the entry point. It takes a [`CommonConfig`], a [`Cancel`] token, and one of two [`Target`]s:
//!
//! - [`StackConfig`] selects the stack check, which is in the directory `stack`.
//! - [`PacemakerConfig`] selects the Pacemaker check, which is in the directory `pacemaker`.
//!
//! [`fail_each`] implements `uo2cb fail-each`, which tests a single command in sandboxes instead of labs.
//!
//! The other modules are shared. They manage the output directory, run labs in parallel, and report the verdict.
//!
//! In unit tests, these files take the place of a lab:
//!
//! - `stack/test_history.rs` builds the history of a run.
//! - `stack/shrink/search_tests.rs` and `fail_each/tests.rs` have fake runs.
#![cfg_attr(test, allow(clippy::disallowed_methods))]

mod admission;
mod artifact_paths;
mod cancel;
mod config;
mod entry_point;
mod error_extraction;
pub mod fail_each;
mod guidelines;
mod journal_writer;
mod junit;
mod lab_command;
mod output_dir_lock;
mod owned_files;
mod pacemaker;
mod parallel;
mod stack;
mod stack_output;
mod stack_process;
mod summary;
mod text_format;

pub use cancel::Cancel;
pub use config::{CommonConfig, DEFAULT_OUTPUT};
pub use entry_point::{Target, run_check};
pub use pacemaker::config::PacemakerConfig;
pub use stack::config::{MAX_NODES, MAX_REGIONS, StackConfig};
pub use stack::fault_type::FaultType;
pub use stack::schedule::Schedule;
pub use uo2cb_pacemaker::Scenario;
