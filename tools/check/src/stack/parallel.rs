//! Executes the runs of a stack check in parallel.

use uo2cb_sys::error::CommandError;

use super::context::StackContext;
use super::outcome::{Run, RunOutcome};
use super::runner::execute_run;
use crate::admission::AdmissionControl;
use crate::parallel::run_parallel;

/// The default number of parallel runs per CPU. It is high because a run spends most of its time waiting.
const LABS_PER_CPU: usize = 10;

/// `wait_for_turn` is called before each run.
pub(super) fn execute_runs(
    check: &StackContext<'_>,
    runs: impl Iterator<Item = Run> + Send,
    wait_for_turn: impl Fn() + Sync,
    mut on_result: impl FnMut(Run, RunOutcome) -> Result<(), CommandError>,
) -> Result<(), CommandError> {
    let jobs = if check.config.vm {
        check.common.jobs.unwrap_or(1)
    } else {
        check.common.jobs_or_per_cpu(LABS_PER_CPU)
    };

    let work = |run| {
        wait_for_turn();

        // Retry once, because an overloaded host may have caused the check to miss events.
        let outcome = match execute_run(check, &run) {
            Ok(outcome) => outcome,
            Err(_) => execute_run(check, &run)?,
        };
        Ok((run, outcome))
    };

    run_parallel(jobs, Some(&AdmissionControl::new()), runs, work, |(run, mut outcome)| {
        let error = outcome.error.take();
        let collected = on_result(run, outcome);
        match error {
            Some(error) => Err(error),
            None => collected,
        }
    })
}
