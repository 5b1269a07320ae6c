//! System tests that boot no kernel. They share one executable, so that CPU-bound tests run while the others
//! wait.
#![allow(clippy::unwrap_used)]

mod compat;
#[path = "conformance/daemon_comparison.rs"]
mod conformance;
mod devices;
#[path = "fuzz/replay.rs"]
mod fuzz;
mod integration;
mod model;
mod namespaces;
mod simulation;
