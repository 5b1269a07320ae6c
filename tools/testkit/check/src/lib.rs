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
//! The three checks share the other directories, which import nothing from them:
//!
//! | Directory | Job |
//! |---|---|
//! | `output_dir` | Locks the output directory, and knows which of its files are the check's own. |
//! | `lab` | Controls the lab of one run, and the stacks on its nodes. |
//! | `workers` | Performs runs in parallel, and cancels them. |
//! | `results` | Reports the verdict. |
//!
//! In unit tests, these files take the place of a lab:
//!
//! - `stack/test_history.rs` builds the history of a run.
//! - `stack/minimizing/shrink/search_tests.rs` and `fail_each/tests.rs` have fake runs.
#![cfg_attr(test, allow(clippy::disallowed_methods))]

mod config;
mod entry_point;
pub mod fail_each;
mod lab;
mod output_dir;
mod pacemaker;
mod results;
mod stack;
mod workers;

pub use config::{CommonConfig, DEFAULT_OUTPUT};
pub use entry_point::{Target, run_check};
pub use pacemaker::config::PacemakerConfig;
pub use stack::config::{MAX_NODES, MAX_REGIONS, StackConfig};
pub use stack::fault_type::FaultType;
pub use stack::schedule::Schedule;
pub use uo2cb_pacemaker::Scenario;
pub use workers::cancel::Cancel;
