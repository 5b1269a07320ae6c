//! Shrinks the fault schedule of a failed run to a minimal set that still causes a violation.

use std::iter::repeat_n;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use uo2cb_lab::rpc::ScheduledFault;
use uo2cb_process::set_progress_line;
use uo2cb_protocol::{Reproducer, StackRule, Violation, make};
use uo2cb_sys::error::CommandError;

use super::context::StackContext;
use super::generator::shift_to_start;
use super::outcome::{Run, RunOutcome};
use super::parallel::execute_runs;
use super::report::startup_failure;
use super::shrink_report::{MinimizedRun, save_sample};
use crate::owned_files::clear;

/// How many times each set of faults is tried. A single run may pass by chance.
const ATTEMPTS_PER_SET: usize = 2;
/// How many times the minimal set is re-run at the end, to measure how reliably it fails.
const CONFIRMATION_RUNS: usize = 4;
const SHRINK_TIMEOUT: Duration = Duration::from_secs(120);

/// Re-runs `run` with fewer and fewer faults. `run` must contain only the faults that started before the
/// violation. Returns `None` if the violation did not recur.
pub(super) fn shrink(
    check: &StackContext<'_>,
    run: &Run,
    rule: &StackRule,
) -> Result<Option<MinimizedRun>, CommandError> {
    let start_time = Instant::now();
    let mut tried = Vec::<Vec<ScheduledFault>>::new();
    let mut remaining = shift_to_start(run.faults.clone());
    let mut rule = rule.clone();
    let mut sample = None;
    while start_time.elapsed() < SHRINK_TIMEOUT {
        let mut sets = candidate_subsets(&remaining);
        sets.retain(|set| tried.iter().filter(|other| *other == set).count() < ATTEMPTS_PER_SET);
        if sets.is_empty() {
            break;
        }
        let (count, of) = (remaining.len(), run.faults.len());
        set_progress_line(&format!("minimizing seed {}: {count} of {of} faults left", run.seed));
        let found = AtomicBool::new(false);
        let is_over = || found.load(Ordering::Relaxed) || start_time.elapsed() >= SHRINK_TIMEOUT;
        let sets = sets.into_iter().take_while(|_| !is_over());
        run_trials(check, run, &rule.clone(), sets, |trial, outcome| {
            let violation =
                outcome.violations.iter().find(|one| counts_as_reproduction(&one.stack_rule(), &rule));
            found.fetch_or(violation.is_some(), Ordering::Relaxed);
            if let Some(violation) = violation.filter(|_| trial.faults.len() < remaining.len()) {
                remaining = trial.faults.clone();
                rule = violation.stack_rule();
                sample = Some(save_sample(check, run, trial, outcome, violation)?);
            }
            tried.push(trial.faults.clone());
            Ok(())
        })?;
    }
    // Start at 1 to count the earlier run in which this set of faults failed.
    let mut failures = 1;
    run_trials(check, run, &rule, repeat_n(remaining.clone(), CONFIRMATION_RUNS), |trial, outcome| {
        let violation = outcome.violations.iter().find(|violation| violation.stack_rule() == rule);
        failures += usize::from(violation.is_some());
        if let Some(violation) = violation.filter(|_| sample.is_none()) {
            sample = Some(save_sample(check, run, trial, outcome, violation)?);
        }
        Ok(())
    })?;
    set_progress_line("");
    let faults = remaining.iter().map(|fault| fault.number).collect();
    let record =
        make!(Reproducer { breaks: failures, faults, of: 1 + CONFIRMATION_RUNS, rule: rule.to_string() });
    Ok(sample.map(|sample| MinimizedRun { faults: remaining, record, sample }))
}

/// Whether a trial reproduces the original violation. The trial violated `found`, and the original run
/// violated `rule`. Any rule against data loss also counts as a match, because one bug can violate several
/// rules.
fn counts_as_reproduction(found: &StackRule, rule: &StackRule) -> bool {
    found == rule || matches!(found, StackRule::Alive | StackRule::Unknown | StackRule::FormerLife)
}

/// Returns the subsets of `faults` to try. Small subsets come first, because most violations need at most one
/// fault. Later faults are preferred because they are the likelier cause.
fn candidate_subsets(faults: &[ScheduledFault]) -> Vec<Vec<ScheduledFault>> {
    let count = faults.len();
    let singles = faults.iter().rev().map(|fault| vec![fault.clone()]);
    let last = [2, 3, 5].into_iter().filter(|last| *last < count).map(|last| faults[count - last..].to_vec());
    let all_but_one =
        (0..count).filter(|_| count > 2).map(|index| [&faults[..index], &faults[index + 1..]].concat());
    let sets = [Vec::new()].into_iter().chain(singles).chain(last).chain(all_but_one);
    let mut sets: Vec<_> = sets.filter(|set| set.len() < count).map(shift_to_start).collect();
    sets.sort_by_key(Vec::len);
    sets.dedup();
    sets
}

fn run_trials(
    check: &StackContext<'_>,
    run: &Run,
    rule: &StackRule,
    sets: impl Iterator<Item = Vec<ScheduledFault>> + Send,
    mut on_result: impl FnMut(&Run, &RunOutcome) -> Result<(), CommandError>,
) -> Result<(), CommandError> {
    // Use full runs to reproduce the violation of a liveness rule. A trial run would stop before the rule's
    // deadline.
    let is_liveness_rule =
        matches!(rule, StackRule::Start | StackRule::Rest | StackRule::Dead | StackRule::Survivors);
    let trial = run.trial && !is_liveness_rule;
    let runs = sets.zip(0..).map(|(faults, number)| {
        let dir = check.common.output.join(format!("{}-{number}", run.seed));
        Run { seed: run.seed, faults, dir, trial, keep: false }
    });
    execute_runs(check, runs, |run, outcome| {
        let result = match unrelated_startup_failure(&outcome, rule) {
            Some(violation) => {
                let reason = startup_failure(violation, &run, &outcome, check.config.nodes);
                Err(CommandError::new(format!("the stack no longer starts: {reason}")))
            }
            None => on_result(&run, &outcome),
        };
        result.and(clear(&run.dir))
    })
}

/// Returns the violation of a trial in which the stack did not start. Such a trial injected no faults, so it
/// does not show which faults are needed. Returns `None` if that violation is of `rule`, which the trial was
/// meant to reproduce.
fn unrelated_startup_failure<'a>(outcome: &'a RunOutcome, rule: &StackRule) -> Option<&'a Violation> {
    let first = outcome.violations.first()?;
    let found = first.stack_rule();
    let is_startup = matches!(found, StackRule::Start | StackRule::Ended);
    (!outcome.started && found != *rule && is_startup).then_some(first)
}

#[cfg(test)]
mod tests {
    use super::super::generator::{FaultType, schedule};
    use super::*;

    #[test]
    fn candidate_subsets_are_ordered_smallest_first() {
        let faults = schedule(1, 3, &FaultType::ALL, usize::MAX, Duration::from_secs(2));
        let parts = |count: usize| -> Vec<Vec<usize>> {
            let numbers = |set: Vec<ScheduledFault>| set.iter().map(|fault| fault.number).collect();
            candidate_subsets(&faults[..count]).into_iter().map(numbers).collect()
        };
        assert_eq!(parts(0).len(), 0);
        assert_eq!(parts(2), [vec![], vec![2], vec![1]]);
        assert_eq!(parts(3), [vec![], vec![3], vec![2], vec![1], vec![2, 3], vec![1, 3], vec![1, 2]]);
        assert_eq!(parts(6)[7..9], [vec![5, 6], vec![4, 5, 6]]);
        assert_eq!(parts(6).len(), 1 + 6 + 2 + 6);
    }

    #[test]
    fn any_rule_against_data_loss_counts_as_a_reproduction() {
        assert!(counts_as_reproduction(&StackRule::Rest, &StackRule::Rest));
        assert!(counts_as_reproduction(&StackRule::FormerLife, &StackRule::Rest));
        assert!(!counts_as_reproduction(&StackRule::Rest, &StackRule::FormerLife));
    }

    /// The supervisor fills the key `rule` with the `Display` form of the checker's rule.
    #[test]
    fn every_rule_of_the_checker_is_recognized() {
        use uo2cb_core::judge::Rule;

        for (rule, expected) in [
            (Rule::Alive, StackRule::Alive),
            (Rule::Unknown, StackRule::Unknown),
            (Rule::FormerLife, StackRule::FormerLife),
            (Rule::Start, StackRule::Start),
            (Rule::Rest, StackRule::Rest),
            (Rule::Dead, StackRule::Dead),
            (Rule::Survivors, StackRule::Survivors),
            (Rule::Ended, StackRule::Ended),
        ] {
            assert_eq!(make!(Violation { rule: rule.to_string() }).stack_rule(), expected);
        }
    }
}
