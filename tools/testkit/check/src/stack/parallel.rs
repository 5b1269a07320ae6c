//! Executes the runs of a stack check in parallel.

use uo2cb_protocol::FaultKind;
use uo2cb_sys::error::{CommandError, warn};
use uo2cb_sys::escape::escape_path;

use super::context::StackContext;
use super::fault_numbers::FIRST_TRIAL;
use super::outcome::{Run, RunOutcome};
use super::runner::execute_run;
use crate::admission::AdmissionControl;
use crate::cancel::Cancel;
use crate::owned_files::clear;
use crate::parallel::run_parallel;

/// The default number of parallel runs per CPU. It is high because a run spends most of its time waiting.
const LABS_PER_CPU: usize = 10;

/// `wait_for_turn` is called before each run. `cancel` is the check's token or a child of it. If only the child is
/// cancelled, the unfinished runs are dropped without an error.
pub(super) fn execute_runs(
    check: &StackContext<'_>,
    cancel: &Cancel,
    admission: &AdmissionControl,
    runs: impl Iterator<Item = Run> + Send,
    wait_for_turn: impl Fn() + Sync,
    mut on_result: impl FnMut(Run, RunOutcome) -> Result<(), CommandError>,
) -> Result<(), CommandError> {
    let jobs = if check.config.vm {
        check.common.jobs.unwrap_or(1)
    } else {
        check.common.jobs_or_per_cpu(LABS_PER_CPU)
    };
    let is_dropped = || cancel.is_cancelled() && !check.cancel.is_cancelled();

    let work = |run: Run| {
        wait_for_turn();
        let dir = run.dir.clone();
        match execute_with_retries(check, run, cancel) {
            Err(_) if is_dropped() => clear(&dir).map(|()| None),
            result => result.map(Some),
        }
    };

    let runs = runs.take_while(|_| !is_dropped());
    run_parallel(jobs, Some(admission), runs, work, |finished| {
        let Some((run, mut outcome)) = finished else { return Ok(()) };
        let mut error = outcome.error.take();
        if is_dropped() {
            error = None;
        }

        let collected = on_result(run, outcome);
        match error {
            Some(error) => Err(error),
            None => collected,
        }
    })
}

fn execute_with_retries(
    check: &StackContext<'_>,
    run: Run,
    cancel: &Cancel,
) -> Result<(Run, RunOutcome), CommandError> {
    let outcome = execute_or_repeat(check, &run, cancel)?;

    // A delayed call or a fault on another node may or may not explain a fence. A run without faults decides that.
    if outcome.has_suspicious_fence && outcome.violations.is_empty() && run.keep && !check.config.repeats() {
        let mut control = run.clone();
        control.steps.retain(|step| {
            step.number < FIRST_TRIAL && matches!(step.fault.kind, FaultKind::Mount | FaultKind::Renumber)
        });
        let control_outcome = execute_run(check, &control, cancel)?;
        if !control_outcome.violations.is_empty() {
            return Ok((control, control_outcome));
        }
    }
    Ok((run, outcome))
}

/// Repeats a run once after an error, because an overloaded host may have caused the check to miss events.
fn execute_or_repeat(
    check: &StackContext<'_>,
    run: &Run,
    cancel: &Cancel,
) -> Result<RunOutcome, CommandError> {
    let first_error = match execute_run(check, run, cancel) {
        Ok(outcome) => return Ok(outcome),
        Err(error) => error,
    };
    cancel.check()?;

    let result = execute_run(check, run, cancel);
    let is_same_error = result.as_ref().is_err_and(|error| error.message == first_error.message);
    if !is_same_error {
        warn(&format!(
            "the run in {} was repeated after an error: {}",
            escape_path(&run.dir),
            first_error.message
        ));
    }
    result
}
