//! Replays the inputs in `tests/data/fuzz-corpus` without the fuzzer. The corpus holds inputs that add coverage and
//! inputs that once failed. `tests/scripts/fuzz` runs the fuzzer itself.

use std::fs;
use std::path::Path;

use uo2cb_sim::fuzz;

fn replay(name: &str, check: fuzz::Check) {
    let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("data/fuzz-corpus").join(name);
    let mut count = 0;
    for entry in fs::read_dir(&corpus).unwrap() {
        let path = entry.unwrap().path();
        let input = fs::read(&path).unwrap();
        if std::panic::catch_unwind(|| check(&input)).is_err() {
            panic!("fails: {}", path.display());
        }
        count += 1;
    }
    assert!(count > 10, "only {count} inputs in {}", corpus.display());
    println!("{name}: {count} inputs");
}

#[test]
fn corpus() {
    std::thread::scope(|scope| {
        for (name, check) in
            fuzz::CHECKS.into_iter().chain([("peers", fuzz::fuzz_event_order as fuzz::Check)])
        {
            scope.spawn(move || replay(name, check));
        }
    });
}

/// Runs the fuzz targets on random inputs, for some coverage beyond the corpus without the fuzzer.
#[test]
#[ignore = "host tier: slow"]
fn random_inputs() {
    let mut rng = uo2cb_tests::rng::Rng::new(7);
    for _ in 0..2000 {
        let input: Vec<u8> = (0..rng.below(200)).map(|_| rng.number() as u8).collect();
        for (_, check) in fuzz::CHECKS {
            check(&input);
        }
        fuzz::fuzz_event_order(&input);
    }
}
