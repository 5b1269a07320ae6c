//! Measures how many runs `uo2cb lab check` needs to detect each buggy stack, and how many faults remain
//! after shrinking.
//!
//! `cargo test -p uo2cb --test cli detection_rate -- --ignored --nocapture` prints the table.
//! `UO2CB=$PWD/target/release/uo2cb` reduces the CPU load. `UO2CB_WRONG=fence` selects the stacks whose names
//! contain `fence`, and `UO2CB_FIRST=101` sets the first seed.

use uo2cb::protocol::CheckResult;

use super::buggy_stacks::{self, BuggyStack};
use super::fixture::{in_parallel, labs_with_example};
use crate::common::{User, text};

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
    let labs = labs_with_example(User::Current, &[&buggy.patch]);

    let mut detection_time = String::new();
    for (seed, run) in (first..).zip(1..=MAX_RUNS) {
        let output =
            labs.run(&format!("lab check --json --jobs 4 {detection_time} --seed {seed} -- ./stack.py"));
        if output.status.code() == Some(3) {
            return format!("{prefix} {} | {run} | |", text(&output.stderr).lines().last().unwrap());
        }

        let checked: CheckResult = serde_json::from_slice(&output.stdout).unwrap();
        if let Some(broken) = checked.broken.first() {
            return match &broken.enough {
                Some(minimal) => format!("{prefix} `{}` | {run} | {} |", minimal.rule, minimal.faults.len()),
                None => format!("{prefix} `{}` | {run} | - |", broken.rule),
            };
        }
        if let Some(ms) = checked.notice_ms {
            detection_time = format!("--detection-time {ms}ms");
        }
    }
    format!("{prefix} nothing | none of {MAX_RUNS} | |")
}
