//! Builds the histories of runs for unit tests. Times are in milliseconds since the start of the run.

use std::time::Duration;

use uo2cb_lab::rpc::{Fence, ScheduledFault};
use uo2cb_protocol::{StackRule, Violation, make};

use super::fault_type::FaultType;
use super::outcome::RunOutcome;
use super::schedule::Schedule;

/// The start of each run, as Unix time.
pub(super) const START: Duration = Duration::from_secs(1_700_000_000);

pub(super) fn ms(time: u64) -> Duration {
    Duration::from_millis(time)
}

/// Parses the steps of a schedule file for three nodes.
pub(super) fn steps(lines: &str) -> Vec<ScheduledFault> {
    let header = "uo2cb-schedule 1\nnodes 3\nregions 2\nseed 1\ndetection-time 2s\nfinal-kill n3";
    Schedule::parse(&format!("{header}\n{lines}"), &FaultType::ALL).unwrap().steps
}

/// A run in which each step took effect on time.
pub(super) fn history(steps: &[ScheduledFault]) -> RunOutcome {
    let steps = steps.iter().map(|step| (step.at, step.clone())).collect();
    RunOutcome { start_time: START, schedule_start: START, started: true, steps, ..RunOutcome::default() }
}

pub(super) fn fence(by: u8, node: u8, at: u64) -> Fence {
    let time = (START + ms(at)).into();
    Fence { by, node, time, booted: time }
}

pub(super) fn violation(rule: &StackRule, at: u64) -> Violation {
    make!(Violation { rule: rule.to_string(), region: "V1".to_owned(), time: (START + ms(at)).into() })
}
