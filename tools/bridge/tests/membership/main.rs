//! Runs the membership protocol on simulated clusters. Rings split and merge, sometimes through transient
//! rings, and nodes, Corosync instances and bridges crash, freeze and recover. A cluster has two to five nodes with one of
//! the quorum setups in `votes.rs`, and one or two regions. `sim.rs` has the cluster, and checks its safety and its
//! recovery.
//!
//! The checks allow the following:
//!
//! - With [`FencePolicy::Wait`](uo2cb_bridge::membership::FencePolicy), a lease may expire on a node that has been frozen
//!   or outside the majority. That policy is not tried with two nodes or `last_man_standing`.
//! - A member need not give up for a witness that it has itself seen drop out while it stayed in a quorum.
//! - A member whose storage is fenced may stay up and be linked if no witness is left in the ring.
//! - A joining node may come up with the link of an evicted node if it was frozen or cut off a moment ago.
//! - A bridge may forget the idle nodes after a ring that it may have missed, or that ends before its check.
//! - Needless fences, witnesses and joins are checked only once a ring has been quiet for 0.8 s.
//! - A fenced node that knows of idle nodes is reset before another bridge starts, as the manual demands. A fenced node
//!   fences no other.
//!
//! `UO2CB_MEMBERSHIP_RUNS` sets the number of simulated clusters (default 600), and `UO2CB_MEMBERSHIP_FIRST`
//! the first seed.
#![allow(clippy::unwrap_used)]

mod bridge;
mod corosync_model;
mod faults;
mod fencing;
mod late_confirmations;
mod needless_fences;
mod sim;
mod votes;
mod witnesses;

use sim::Sim;

fn env_number(variable: &str, default: u64) -> u64 {
    std::env::var(variable).ok().and_then(|value| value.parse().ok()).unwrap_or(default)
}

#[test]
fn invariants_hold_under_random_faults() {
    let first = env_number("UO2CB_MEMBERSHIP_FIRST", 0);
    let count = env_number("UO2CB_MEMBERSHIP_RUNS", 600);
    let threads = std::thread::available_parallelism().map_or(1, |threads| threads.get() as u64);
    let part = |from: u64| {
        let seeds = (from..first + count).step_by(threads as usize);
        seeds.filter_map(|seed| Some((seed, Sim::new(seed).run().err()?))).collect::<Vec<_>>()
    };
    let mut failed: Vec<_> = std::thread::scope(|scope| {
        let parts: Vec<_> = (first..first + threads).map(|from| scope.spawn(move || part(from))).collect();
        parts.into_iter().flat_map(|part| part.join().unwrap()).collect()
    });
    failed.sort_unstable();
    for (seed, found) in failed.iter().take(20) {
        println!("{seed}: {found}");
    }
    let Some((seed, found)) = failed.first() else { return };
    let mut sim = Sim::new(*seed);
    sim.traced = true;
    let _ = sim.run();
    let trace = sim.trace.len().saturating_sub(env_number("UO2CB_MEMBERSHIP_TRACE", 80) as usize);
    panic!("{}\n{} of {count} fail; seed {seed}: {found}", sim.trace[trace..].join("\n"), failed.len());
}

#[test]
fn same_seed_gives_same_trace() {
    let trace = |seed| {
        let mut sim = Sim::new(seed);
        sim.traced = true;
        let _ = sim.run();
        sim.trace
    };
    assert!(trace(7).len() > 100);
    assert_eq!(trace(7), trace(7));
}
