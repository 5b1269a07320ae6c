//! System tests that boot no kernel. They share one executable, so that CPU-bound tests run while the others
//! wait.
#![allow(clippy::unwrap_used)]

#[macro_use]
extern crate uo2cb_test_needs;

mod conformance;
mod fuzz;
mod mapped_root;
mod model;
mod simulation;

/// The number in an environment variable, or `default` if it holds none.
fn env_number(variable: &str, default: u64) -> u64 {
    std::env::var(variable).ok().and_then(|value| value.parse().ok()).unwrap_or(default)
}
