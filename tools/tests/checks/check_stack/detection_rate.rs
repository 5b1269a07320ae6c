//! Measures how many runs `uo2cb lab check` needs to detect each buggy stack, and how many faults remain
//! after shrinking.
//!
//! `cargo test -p uo2cb --test cli detection_rate -- --ignored --nocapture` prints the table.
//! `UO2CB=$PWD/target/release/uo2cb` reduces the CPU load. `UO2CB_WRONG=fence` selects the stacks whose names
//! contain `fence`, and `UO2CB_FIRST=101` sets the first seed.

use super::buggy_stacks::{self, BuggyStack};
use super::{FailedRun, in_parallel, labs_with_example};
use crate::common::User;

const PARALLEL_LABS: usize = 4;
/// A bug counts as undetected after this many runs.
const MAX_RUNS: u64 = 40;

#[test]
#[ignore = "manual: a measurement that takes half an hour"]
fn table() {
    let filter = std::env::var("UO2CB_WRONG").unwrap_or_default();
    let first = std::env::var("UO2CB_FIRST").map_or(1, |seed| seed.parse().unwrap());
    let stacks: Vec<_> =
        buggy_stacks::all().into_iter().filter(|buggy| buggy.name.contains(&filter)).collect();
    println!("| guideline | bug | violated rule | found in run | faults after shrinking |");
    println!("|---|---|---|---|---|");
    in_parallel(PARALLEL_LABS, &stacks, |buggy| println!("{}", row(buggy, first)));
}

fn row(buggy: &BuggyStack, first: u64) -> String {
    let prefix = format!("| {} | {} |", buggy.guideline, buggy.name);
    let Some(labs) = labs_with_example(User::Current, buggy.patch) else {
        return format!("{prefix} skipped |");
    };
    let Some(FailedRun { run, checked }) = FailedRun::first(&labs, "--jobs 4", first..first + MAX_RUNS)
    else {
        return format!("{prefix} nothing | none of {MAX_RUNS} | |");
    };
    let broken = &checked.broken[0];
    match &broken.enough {
        Some(reproducer) => format!("{prefix} `{}` | {run} | {} |", reproducer.rule, reproducer.faults.len()),
        None => format!("{prefix} `{}` | {run} | - |", broken.rule),
    }
}
