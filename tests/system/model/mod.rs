//! Model-based test. Runs random operations on the engine and on a naive reference model, and compares them
//! after every call.
//!
//! `UO2CB_MODEL_SEQUENCES` sets the number of sequences (default 200), and `UO2CB_MODEL_SEED` the first
//! seed. A failing sequence is shrunk and printed, ready to be pasted into `regressions.rs`.

mod attribute_values;
mod ops;
mod reference;
mod regressions;
mod run;
mod shared_inputs;

use std::panic::catch_unwind;

use uo2cb_tests::rng::Rng;
use uo2cb_tests::shrink::shrink;

use crate::env_number;
use crate::model::ops::Op;
use crate::model::run::run;

/// Most sequences first create a cluster, because few operations work without one.
fn list(seed: u64) -> Vec<Op> {
    let mut rng = Rng::new(seed);
    let length = 20 + rng.below(41) as usize;
    let mut ops = match rng.below(8) {
        0 => Vec::new(),
        1 | 2 => vec![Op::Cluster(0), Op::Node(0), Op::Configure(0, 1), Op::Region(0)],
        _ => vec![Op::Mode(1), Op::Cluster(0), Op::Node(0), Op::Configure(0, 1), Op::Region(0)],
    };
    ops.extend((ops.len()..length).map(|_| Op::random(&mut rng)));
    ops
}

#[test]
fn the_engine_matches_the_reference_model() {
    compare_sequences(env_number("UO2CB_MODEL_SEED", 0), env_number("UO2CB_MODEL_SEQUENCES", 200));
}

#[test]
#[ignore = "host tier: slow"]
fn more_sequences_match_the_reference_model() {
    compare_sequences(200, 1800);
}

fn compare_sequences(first: u64, count: u64) {
    let began = std::time::Instant::now();
    let mut calls = 0;
    for seed in first..first + count {
        match catch_unwind(|| run(&list(seed))) {
            Ok(done) => calls += done,
            Err(_) => shrink_and_fail(seed, first),
        }
    }

    let seconds = began.elapsed().as_secs_f64();
    println!("{count} lists, {calls} calls compared in {seconds:.1} s");
}

/// Prints a shortened form of the failing sequence of `seed`, and runs it again to show its failure.
fn shrink_and_fail(seed: u64, first: u64) -> ! {
    // Every shrinking step may panic again. Silence the panic hook, because the failure has
    // already been reported.
    let hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(|_| {}));
    let short = shrink(list(seed), |ops| catch_unwind(|| run(ops)).is_err());
    std::panic::set_hook(hook);

    let lines: String = short.iter().map(|op| format!("        {op:?},\n")).collect();
    println!("list {seed} (after {} others), shortened:\n\n    run(&[\n{lines}    ]);\n", seed - first);
    run(&short);
    panic!("the shortened list does not fail again");
}
