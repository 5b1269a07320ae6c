//! Shrinks the fault schedule of a failed run to a minimal set that still causes a violation.

use std::collections::BTreeSet;
use std::iter::repeat_n;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use uo2cb_lab::rpc::ScheduledFault;
use uo2cb_process::set_progress_line;
use uo2cb_protocol::{FaultKind, Reproducer, StackRule, Violation, make};
use uo2cb_sys::error::CommandError;

use super::call_faults::{RACY_STEPS, all_delays};
use super::context::StackContext;
use super::fault_type::FaultType;
use super::outcome::{Run, RunOutcome};
use super::parallel::execute_runs;
use super::report::startup_failure;
use super::schedule::shift_to_start;
use super::shrink_report::{MinimizedRun, save_sample};
use super::variants::{on_one_node, staggered};
use crate::owned_files::clear;

/// How many times each set of faults is tried. A single run may pass by chance.
const ATTEMPTS_PER_SET: usize = 2;
/// How many times the minimal set is re-run at the end, to measure how reliably it fails.
const CONFIRMATION_RUNS: usize = 4;
const MAX_ALTERNATIVE_DELAYS: usize = 3;
/// On how many nodes a delay is tried separately.
const MAX_DELAYED_NODES: usize = 3;
const FEW_FAULTS: usize = 2;
const FEW_MOUNTS: usize = 3;
/// The time limit for trying smaller sets is this many times the failure detection time, which is several full
/// runs, and at least [`MIN_SHRINK_TIME`].
const SHRINK_TIME_FACTOR: u32 = 40;
const MIN_SHRINK_TIME: Duration = Duration::from_secs(120);

/// Re-runs `run` with fewer and fewer faults. `run` must contain only the faults that started before the
/// violation. Returns `None` if the violation did not recur.
pub(super) fn shrink(
    check: &StackContext<'_>,
    run: &Run,
    violation: &Violation,
) -> Result<Option<MinimizedRun>, CommandError> {
    let mut minimizer = Minimizer {
        check,
        run,
        region: &violation.region,
        best: Candidate { faults: shift_to_start(run.faults.clone()), rule: violation.stack_rule() },
        sample: None,
    };
    let mut larger_sets = minimizer.reduce()?;

    // Start at 1 to count the earlier run in which this set of faults failed.
    let mut failures = 1 + minimizer.confirm(&minimizer.best.clone())?;
    let mut alternatives = Vec::new();
    if failures <= CONFIRMATION_RUNS {
        alternatives = minimizer.find_delays()?;
        alternatives.extend(larger_sets.pop());
    }
    for alternative in alternatives {
        if failures > CONFIRMATION_RUNS {
            break;
        }
        let alternative_failures = 1 + minimizer.confirm(&alternative)?;
        if alternative_failures > failures {
            failures = alternative_failures;
            minimizer.best = alternative;
            minimizer.sample = None;
            minimizer.confirm(&minimizer.best.clone())?;
        }
    }
    set_progress_line("");

    let Minimizer { best: Candidate { faults, rule }, sample, .. } = minimizer;
    let mut numbers: Vec<_> = faults.iter().map(|fault| fault.number).collect();
    numbers.sort_unstable();
    let record = make!(Reproducer {
        breaks: failures,
        faults: numbers,
        of: 1 + CONFIRMATION_RUNS,
        rule: rule.to_string()
    });
    Ok(sample.map(|sample| MinimizedRun { faults, record, sample }))
}

/// A set of faults that has violated `rule` at least once.
#[derive(Clone, PartialEq)]
struct Candidate {
    faults: Vec<ScheduledFault>,
    rule: StackRule,
}

struct Minimizer<'a> {
    check: &'a StackContext<'a>,
    run: &'a Run,
    /// The region of the original violation.
    region: &'a str,
    best: Candidate,
    /// The console lines of a failed run of `best`, whose logs have been saved.
    sample: Option<String>,
}

impl Minimizer<'_> {
    /// Replaces `best` by smaller and smaller subsets. Returns the sets that it has replaced.
    fn reduce(&mut self) -> Result<Vec<Candidate>, CommandError> {
        let deadline = Instant::now() + MIN_SHRINK_TIME.max(self.check.detection_time() * SHRINK_TIME_FACTOR);
        let mut tried = Vec::<Vec<ScheduledFault>>::new();
        let mut replaced = Vec::new();

        while Instant::now() < deadline {
            let mut sets = candidate_sets(&self.best.faults, self.region);
            // Mounts are tried only once. There are many of them, and a few too many do little harm.
            let has_mounts = self.best.faults.iter().any(is_mount);
            let attempts = if has_mounts { 1 } else { ATTEMPTS_PER_SET };
            sets.retain(|set| tried.iter().filter(|other| *other == set).count() < attempts);
            if sets.is_empty() {
                break;
            }
            let counts = format!("{} of {}", self.best.faults.len(), self.run.faults.len());
            set_progress_line(&format!("minimizing seed {}: {counts} faults left", self.run.seed));

            let before = self.best.clone();
            let found = AtomicBool::new(false);
            let sets =
                sets.into_iter().take_while(|_| !found.load(Ordering::Relaxed) && Instant::now() < deadline);
            run_trials(self.check, self.run, &before.rule, sets, |trial, outcome| {
                tried.push(trial.faults.clone());
                let Some(violation) = reproduction(outcome, &before.rule) else { return Ok(()) };
                found.store(true, Ordering::Relaxed);
                if trial.faults.len() < self.best.faults.len() {
                    self.best = Candidate { faults: trial.faults.clone(), rule: violation.stack_rule() };
                    self.sample = Some(save_sample(self.check, self.run, trial, outcome, violation)?);
                }
                Ok(())
            })?;
            if self.best != before {
                replaced.push(before);
            }
        }
        Ok(replaced)
    }

    /// Re-runs a candidate, and returns how many of the runs failed.
    fn confirm(&mut self, candidate: &Candidate) -> Result<usize, CommandError> {
        let mut failures = 0;
        let sets = repeat_n(candidate.faults.clone(), CONFIRMATION_RUNS);
        run_trials(self.check, self.run, &candidate.rule, sets, |trial, outcome| {
            let Some(violation) = reproduction(outcome, &candidate.rule) else { return Ok(()) };
            failures += 1;
            if self.sample.is_none() && *candidate == self.best {
                self.sample = Some(save_sample(self.check, self.run, trial, outcome, violation)?);
            }
            Ok(())
        })?;
        Ok(failures)
    }

    /// Tries `best` with other delays, because an intermittent failure is usually a race, and the right delay
    /// makes it reliable. Returns the most promising sets that failed.
    fn find_delays(&self) -> Result<Vec<Candidate>, CommandError> {
        if !self.check.config.faults.contains(&FaultType::SlowCall) {
            return Ok(Vec::new());
        }
        let sets = delayed_sets(&self.best.faults, self.check.detection_time());

        let mut failed = Vec::new();
        run_trials(self.check, self.run, &self.best.rule, sets.iter().cloned(), |trial, outcome| {
            if let Some(violation) = reproduction(outcome, &self.best.rule) {
                failed.push(Candidate { faults: trial.faults.clone(), rule: violation.stack_rule() });
            }
            Ok(())
        })?;
        failed.sort_by_key(|candidate| sets.iter().position(|set| *set == candidate.faults));
        failed.truncate(MAX_ALTERNATIVE_DELAYS);
        Ok(failed)
    }
}

/// Returns `faults` with other `slow-call` faults. The sets that leave the least to chance come first: they delay
/// only one node, and have no simultaneous mounts.
fn delayed_sets(faults: &[ScheduledFault], detection_time: Duration) -> Vec<Vec<ScheduledFault>> {
    let delays = all_delays(detection_time);
    let undelayed: Vec<_> = faults.iter().filter(|planned| !is_delay(planned)).cloned().collect();
    let in_order =
        shift_to_start(undelayed.iter().map(|planned| staggered(planned, detection_time)).collect());
    let nodes: BTreeSet<_> = undelayed.iter().filter_map(|planned| planned.fault.cables.node).collect();

    let mut sets = Vec::new();
    for (step, delay) in delays.iter().enumerate() {
        if step < RACY_STEPS || faults.contains(delay) {
            for &node in nodes.iter().take(MAX_DELAYED_NODES) {
                sets.push([&[on_one_node(delay, node)], &in_order[..]].concat());
            }
        }
    }
    for delay in delays.into_iter().filter(|delay| !faults.contains(delay)) {
        sets.push([&[delay], &undelayed[..]].concat());
    }
    sets
}

fn reproduction<'a>(outcome: &'a RunOutcome, rule: &StackRule) -> Option<&'a Violation> {
    outcome.violations.iter().find(|violation| counts_as_reproduction(&violation.stack_rule(), rule))
}

fn is_mount(planned: &ScheduledFault) -> bool {
    planned.fault.kind == FaultKind::Mount
}

fn is_delay(planned: &ScheduledFault) -> bool {
    planned.fault.kind == FaultKind::SlowCall
}

/// Returns the sets to try instead of `all`, smallest first.
///
/// The `slow-call` fault is dropped only at the end, because it makes the other trials more reliable. The mounts
/// of `region`, in which the violation occurred, are the likeliest to be needed.
fn candidate_sets(all: &[ScheduledFault], region: &str) -> Vec<Vec<ScheduledFault>> {
    let select = |wanted: &dyn Fn(&ScheduledFault) -> bool| -> Vec<_> {
        all.iter().filter(|one| wanted(one)).cloned().collect()
    };
    let delays = select(&is_delay);
    let mounts = select(&is_mount);
    let local_mounts = select(&|planned| planned.fault.region.as_deref() == Some(region));
    let faults = select(&|planned| !is_delay(planned) && !is_mount(planned));

    let mut sets = Vec::new();
    for fewer_faults in subsets(&faults) {
        sets.push([&delays[..], &fewer_faults, &local_mounts].concat());
        if local_mounts.len() < mounts.len() && fewer_faults.is_empty() {
            sets.push([&delays[..], &mounts].concat());
        }
    }
    sets.push([&delays[..], &faults, &local_mounts].concat());
    sets.push([&delays[..], &faults].concat());
    // Reduce the mounts once few faults are left, or if the other regions turn out to be needed.
    if faults.len() <= FEW_FAULTS {
        for fewer_mounts in
            subsets(&mounts).into_iter().filter(|set| set.len() > 1 || mounts.len() <= FEW_MOUNTS)
        {
            sets.push([&delays[..], &faults, &fewer_mounts].concat());
        }
    }
    if faults.len() <= FEW_FAULTS && mounts.is_empty() {
        sets.push(faults);
    }

    let mut distinct = Vec::new();
    for set in sets.into_iter().filter(|set| set.len() < all.len()).map(shift_to_start) {
        if !distinct.contains(&set) {
            distinct.push(set);
        }
    }
    distinct.sort_by_key(Vec::len);
    distinct
}

/// Whether a trial reproduces the original violation. The trial violated `found`, and the original run
/// violated `rule`. Any rule against data loss also counts as a match, because one bug can violate several
/// rules.
fn counts_as_reproduction(found: &StackRule, rule: &StackRule) -> bool {
    found == rule || matches!(found, StackRule::Alive | StackRule::Unknown | StackRule::FormerLife)
}

/// Returns the subsets of `faults` to try. Small subsets come first, because most violations need at most one
/// fault. Later faults are preferred because they are the likelier cause.
fn subsets(faults: &[ScheduledFault]) -> Vec<Vec<ScheduledFault>> {
    let count = faults.len();
    let singles = faults.iter().rev().map(|fault| vec![fault.clone()]);
    let last = [2, 3, 5].into_iter().filter(|last| *last < count).map(|last| faults[count - last..].to_vec());
    let all_but_one =
        (0..count).filter(|_| count > 2).map(|index| [&faults[..index], &faults[index + 1..]].concat());
    let sets = [Vec::new()].into_iter().chain(singles).chain(last).chain(all_but_one);
    let mut sets: Vec<_> = sets.filter(|set| set.len() < count).collect();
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
    let is_liveness_rule = !matches!(
        rule,
        StackRule::Alive
            | StackRule::Unknown
            | StackRule::FormerLife
            | StackRule::Ended
            | StackRule::BusyLeave
    );
    let trial = run.trial && !is_liveness_rule;
    let runs = sets.zip(0..).map(|(faults, number)| {
        let dir = check.common.output.join(format!("{}-{number}", run.seed));
        Run { seed: run.seed, faults, dir, trial, keep: false }
    });
    execute_runs(
        check,
        runs,
        || {},
        |run, outcome| {
            let result = match unrelated_startup_failure(&outcome, rule) {
                Some(violation) => {
                    let reason = startup_failure(violation, &run, &outcome, check.config.nodes);
                    Err(CommandError::new(format!("the stack no longer starts: {reason}")))
                }
                None => on_result(&run, &outcome),
            };
            result.and(clear(&run.dir))
        },
    )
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
    use super::super::generator::schedule;
    use super::*;

    #[test]
    fn candidate_subsets_are_ordered_smallest_first() {
        let faults = schedule(1, 3, &FaultType::ALL, usize::MAX, Duration::from_secs(2));
        let parts = |count: usize| -> Vec<Vec<usize>> {
            let numbers = |set: Vec<ScheduledFault>| set.iter().map(|fault| fault.number).collect();
            subsets(&faults[..count]).into_iter().map(numbers).collect()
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
