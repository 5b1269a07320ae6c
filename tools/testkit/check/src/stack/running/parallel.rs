//! Executes the runs of a stack check in parallel.

use parking_lot::Mutex;
use uo2cb_protocol::FaultKind;
use uo2cb_sys::error::{CommandError, warn};
use uo2cb_sys::escape::escape_path;

use super::runner::execute_run;
use crate::output_dir::owned_files::{clear, seal};
use crate::stack::context::StackContext;
use crate::stack::generating::fault_numbers::FIRST_TRIAL;
use crate::stack::outcome::{Run, RunOutcome};
use crate::workers::admission::AdmissionControl;
use crate::workers::cancel::Cancel;
use crate::workers::parallel::run_parallel;

/// A run that has not started although a job is free waits for the [`AdmissionControl`].
struct Queue {
    unstarted: usize,
    free_jobs: usize,
}

impl Queue {
    fn start_run(&mut self) {
        self.unstarted = self.unstarted.saturating_sub(1);
        self.free_jobs = self.free_jobs.saturating_sub(1);
    }

    fn end_run(&mut self) {
        self.free_jobs += 1;
    }
}

/// Executes `runs` in parallel, and passes each outcome to `on_result`. Calls `wait_for_turn` before each run.
///
/// `cancel` is the check's token or a child of it, such as the minimizer's time budget. Cancelling only the child
/// *abandons* the remaining runs: no more of them start, and the errors of those in progress are ignored.
pub(crate) fn execute_runs(
    check: &StackContext<'_>,
    cancel: &Cancel,
    admission: &AdmissionControl,
    runs: impl Iterator<Item = Run> + Send,
    wait_for_turn: impl Fn() + Sync,
    mut on_result: impl FnMut(Run, RunOutcome) -> Result<(), CommandError>,
) -> Result<(), CommandError> {
    let jobs = check.jobs.limit();
    let is_abandoned = || cancel.is_cancelled() && !check.cancel.is_cancelled();

    let queue = Mutex::new(Queue { unstarted: runs.size_hint().0, free_jobs: jobs });
    let update_queue = |change: fn(&mut Queue)| {
        let mut queue = queue.lock();
        change(&mut queue);
        check.progress.set_delayed_runs(queue.unstarted.min(queue.free_jobs));
    };

    let work = |run: Run| {
        update_queue(Queue::start_run);
        wait_for_turn();
        let _job = check.jobs.take();
        let dir = run.dir.clone();
        let result = execute_with_control_run(check, run, cancel);
        update_queue(Queue::end_run);

        match result {
            Err(_) if is_abandoned() => clear(&dir).map(|()| None),
            result => result.map(Some).inspect_err(|_| seal(&dir)),
        }
    };

    let runs = runs.take_while(|_| !is_abandoned());
    run_parallel(jobs, Some(admission), runs, work, |finished| {
        let Some((run, mut outcome)) = finished else { return Ok(()) };

        // An error that followed a violation is returned only after `on_result` has seen the violation.
        let mut late_error = outcome.error.take();
        if is_abandoned() {
            late_error = None;
        }

        let collected = on_result(run, outcome);
        match late_error {
            Some(error) => Err(error),
            None => collected,
        }
    })
}

/// Executes `run`, followed by a control run if it is unclear whether the faults explain a fence.
///
/// A delayed call or a fault on another node may or may not be a reason to fence. The control run has the same workload
/// without the faults and trials. If it violates a rule, it is returned instead of `run`.
fn execute_with_control_run(
    check: &StackContext<'_>,
    mut run: Run,
    cancel: &Cancel,
) -> Result<(Run, RunOutcome), CommandError> {
    let outcome = execute_with_retry(check, &mut run, cancel)?;

    // The minimizer's reruns, which are not kept, and repetitions of an earlier run get no control run.
    let is_original_run = run.keep && run.reproducer_runs.is_none() && !check.config.repeats();
    if outcome.has_suspicious_fence && outcome.violations.is_empty() && is_original_run {
        let mut control = without_faults(&run);
        if outcome.has_warning() {
            seal(&run.dir);
            control.dir.as_mut_os_string().push("-0");
        }
        let control_outcome = execute_run(check, &control, cancel)?;
        if !control_outcome.violations.is_empty() {
            return Ok((control, control_outcome));
        }
        // Only the original run is reported.
        if control_outcome.has_warning() && !check.common.keep {
            clear(&control.dir)?;
        }
    }
    Ok((run, outcome))
}

/// Returns a copy of `run` that has only the renumbering and the mounts that precede the trials.
fn without_faults(run: &Run) -> Run {
    let mut control = run.clone();
    control.steps.retain(|step| {
        step.number < FIRST_TRIAL && matches!(step.fault.kind, FaultKind::Mount | FaultKind::Renumber)
    });
    control
}

/// Executes `run`, and retries once after an error, because an overloaded host can make the check miss events.
///
/// If the service turns out to be unable to start twice, a generated run starts over without crashing it.
fn execute_with_retry(
    check: &StackContext<'_>,
    run: &mut Run,
    cancel: &Cancel,
) -> Result<RunOutcome, CommandError> {
    let first_error = match execute_run(check, run, cancel) {
        Ok(outcome) => return Ok(outcome),
        Err(error) => error,
    };
    cancel.check()?;
    if !run.is_exact && check.omit_service_crashes(&mut run.steps) {
        return execute_with_retry(check, run, cancel);
    }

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
