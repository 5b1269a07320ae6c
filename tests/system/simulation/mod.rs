//! Runs the simulator (`uo2cb_sim`) on random clusters, on configurations that once failed, and on a
//! very large cluster.
//!
//! `UO2CB_SIM_SEEDS` sets the number of seeds (default 4). `UO2CB_SIM_FIRST` sets the first seed. If a
//! configuration fails, the test shrinks it and prints it in a form that can be pasted into `regressions.rs`.
//! The test also prints the tail of the trace.

mod regressions;
mod scenarios;

use uo2cb_sim::event_loop::{Counters, Simulation};
use uo2cb_sim::run_config::SimConfig;
use uo2cb_sim::{MS, SEC, event_loop, shrink};

use crate::env_number;

fn report(config: SimConfig, failure: &str) -> String {
    let seed = config.seed;
    let small = shrink::shrink(config, failure);
    let (sim, found) = Simulation::try_run(&small, true, Simulation::run);
    format!(
        "seed {seed}: {failure}\nshrunk: {found:?}\n{small:#?}\n{}\n\
         again: UO2CB_SIM_FIRST={seed} UO2CB_SIM_SEEDS=1 cargo test --test system simulation::seeds\n",
        sim.tail(40),
    )
}

fn check(config: SimConfig) -> Counters {
    event_loop::run(&config).unwrap_or_else(|failure| panic!("{}", report(config, &failure)))
}

/// Simulates `count` seeds on all CPUs, and returns each seed with its result.
fn run_seeds(first: u64, count: u64) -> Vec<(u64, Result<Counters, String>)> {
    let threads = std::thread::available_parallelism().map_or(1, |threads| threads.get() as u64);
    let run = |seed| (seed, event_loop::run(&SimConfig::from_seed(seed)));

    std::thread::scope(|scope| {
        let part = |from| (from..first + count).step_by(threads as usize);
        let part = |from| scope.spawn(move || part(from).map(run).collect::<Vec<_>>());
        let parts: Vec<_> = (first..first + threads).map(part).collect();
        parts.into_iter().flat_map(|part| part.join().expect("seeds that have run")).collect()
    })
}

#[test]
fn seeds() {
    check_seeds(env_number("UO2CB_SIM_FIRST", 0), env_number("UO2CB_SIM_SEEDS", 4));
}

#[test]
#[ignore = "host tier: slow"]
fn more_seeds() {
    check_seeds(4, 44);
}

fn check_seeds(first: u64, count: u64) {
    let began = std::time::Instant::now();
    let results = run_seeds(first, count);

    let mut all = Counters::new();
    let mut failed = Vec::new();
    for (seed, result) in results {
        match result {
            Ok(counters) => {
                for (what, times) in counters {
                    *all.entry(what).or_default() += times;
                }
            }
            Err(failure) => failed.push((seed, failure)),
        }
    }
    failed.sort_by_key(|(seed, _)| *seed);
    println!("{count} seeds, {} virtual hours, {:?}: {all:?}", count / 6, began.elapsed());

    let Some((seed, failure)) = failed.first() else { return };
    let lines: String = failed.iter().map(|(seed, failure)| format!("{seed}: {failure}\n")).collect();
    panic!(
        "{}\n{} of {count} seeds fail:\n{lines}",
        report(SimConfig::from_seed(*seed), failure),
        failed.len()
    );
}

#[test]
#[ignore = "host tier: slow"]
fn equal_seeds_make_equal_traces() {
    let text = |seed| {
        Simulation::try_run(&SimConfig::from_seed(seed), true, Simulation::run).0.trace.unwrap_or_default()
    };

    let [_, trace_3, _, trace_12, _] = [0, 3, 7, 12, 41].map(|seed| {
        let trace = text(seed);
        assert!(trace.len() > 10_000, "the trace of seed {seed} has only {} bytes", trace.len());
        assert!(trace == text(seed), "seed {seed} has two traces");
        trace
    });
    assert!(trace_3 != trace_12, "seeds 3 and 12 have the same trace");
}

#[test]
#[ignore = "host tier: takes a minute"]
fn the_largest_cluster() {
    let config = SimConfig { timeouts: [30_000, 20_000, 2000], length: 20 * SEC, ..SimConfig::default() };
    let config = SimConfig { nodes: 255, dead_threshold: 5, start_spread: MS, ..config };
    assert_eq!(check(config)["events"], 255 * 255);
}
