//! Measures the cost of o2net connections.
//!
//! `cargo bench -p uo2cb --bench net` takes five minutes. Pass one of these names after `--` to run only that
//! part:
//!
//! - `cost`: the CPU time per node of 32 idle nodes on one disk, fully connected and without connections.
//! - `latency`: the round-trip time of a keepalive to a node, compared with an echo thread.
//!
//! The compared variants alternate within one run. The targets are printed with the results, and missing them
//! is not a failure.
#![allow(clippy::disallowed_methods, clippy::unwrap_used, missing_docs)]

mod idle_cpu;
mod latency;

fn main() {
    let filters: Vec<String> = std::env::args().skip(1).filter(|filter| !filter.starts_with("--")).collect();
    let wanted =
        |name: &str| filters.is_empty() || filters.iter().any(|filter| name.contains(filter.as_str()));
    if wanted("latency") {
        latency::measure();
    }
    if wanted("cost") {
        idle_cpu::measure();
    }
}

fn median(values: &mut [f64]) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}
