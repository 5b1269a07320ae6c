//! Shrinks the fault schedule of a failed run to a minimal set that still causes a violation.
//!
//! The search has four parts:
//!
//! 1. If a [join race](super::join_race) can explain the violation, it tries the schedules that provoke one.
//! 2. It reruns [subsets](super::shrink_candidates) of the steps, and keeps the smallest that reproduces the violation.
//!    Many bugs are races, so it repeats the likeliest short subset before it gives that up.
//! 3. It measures how often that set fails. If some reruns pass, it tries the join race, the next larger set and
//!    other delays.
//! 4. These reruns have a shortened deadline, so it confirms a hang with the full deadline.
//!
//! A rerun *fails* if it reproduces the violation. The result always has exactly the steps that took effect in its
//! *sample*, the failed rerun whose logs are kept. Any other step would keep a replay from passing after the fix.

use std::iter::repeat_n;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use uo2cb_lab::actions::{is_interruption, is_repeated_delay};
use uo2cb_lab::rpc::{Goal, ScheduledFault};
use uo2cb_protocol::{Reproducer, StackRule, Violation, make};
use uo2cb_sys::error::CommandError;

use super::join_race::JoinRace;
use super::shrink_candidates::{
    Clues, SHORT_SCHEDULE, candidate_sets, delayed_sets, is_mount, race_sets, short_guess,
};
use super::shrink_report::{MinimizedRun, save_sample};
use crate::output_dir::owned_files::clear;
use crate::stack::context::StackContext;
use crate::stack::fault_type::FaultType;
use crate::stack::generating::trial_timing::Timings;
use crate::stack::outcome::{LastPhase, Run, RunOutcome};
use crate::stack::reporting::failure_text::startup_failure;
use crate::stack::reporting::fence_loop::fence_loops;
use crate::stack::running::parallel::execute_runs;
use crate::stack::schedule::shift_to_start;
use crate::workers::admission::AdmissionControl;
use crate::workers::cancel::Cancel;

/// How many times each set of faults is tried. A single run may pass by chance.
const ATTEMPTS_PER_SET: usize = 2;
/// The likeliest short set is tried in two batches of this many parallel runs. They find a race that strikes in one of
/// six runs with a probability of 95 %.
const RACE_BATCH: usize = 8;
/// How many times the minimal set is rerun at the end, to measure how reliably it fails.
const CONFIRMATION_RUNS: usize = 4;
/// How many sets with other delays may be confirmed when the minimal set is unreliable.
const MAX_ALTERNATIVE_DELAYS: usize = 3;
/// The time limit is this many times the failure detection time, which is several full runs, and at least
/// [`MIN_SHRINK_TIME`].
const SHRINK_TIME_FACTOR: u32 = 40;
const MIN_SHRINK_TIME: Duration = Duration::from_secs(120);
/// The part of the time limit in which smaller sets are tried. The rest is for making the result reliable.
const REDUCTION_PERCENT: u32 = 70;
/// In the first round, this many subsets are tried before the whole schedule and the sets with other delays.
const FIRST_SUBSETS: usize = 6;
/// Added to the time for which a rerun may be idle before it counts as hung.
const IDLE_MARGIN: Duration = Duration::from_secs(1);

/// A failed run, as the input of the minimizer.
#[derive(Clone)]
pub(crate) struct Failure {
    /// Contains only the steps that took effect before the violation.
    pub(crate) run: Run,
    pub(crate) rule: StackRule,
    /// The failure detection time from which the run's times were derived.
    pub(crate) detection_time: Duration,
    /// Whether the stack has missed a deadline after the faults.
    is_hang: bool,
    /// How long the stack has been seen idle before it made progress.
    longest_idle_time: Duration,
    clues: Clues,
    join_race: Option<JoinRace>,
}

impl Failure {
    pub(crate) fn new(
        run: &Run,
        outcome: &RunOutcome,
        violation: &Violation,
        longest_idle_time: Duration,
        detection_time: Duration,
    ) -> Self {
        let steps = outcome.steps_before(violation);
        let rule = violation.stack_rule();
        let is_hang = outcome.hung_since.is_some()
            || is_liveness_rule(&rule) && !fence_loops(outcome, violation.time).is_empty()
            || matches!(
                rule,
                StackRule::NoConvergence | StackRule::Dead | StackRule::Survivors | StackRule::Left
            );
        let clues = clues_from(outcome, violation, detection_time);

        // A node may take a long time from its boot to the join that violates a rule.
        let is_at_join = matches!(rule, StackRule::PrematureJoin | StackRule::StaleLink);
        let last_phase = if outcome.killed_permanently {
            LastPhase::FinalKill
        } else if is_hang
            || is_at_join
            || rule == StackRule::BusyLeave
            || steps.iter().any(|step| is_interruption(&step.fault))
        {
            LastPhase::Recovery
        } else {
            LastPhase::Faults
        };
        let idle_time = if rule == StackRule::NeedlessFence { run.idle_time } else { Duration::ZERO };

        Self {
            run: Run { steps, timings: Timings::new(), last_phase, is_exact: true, idle_time, ..run.clone() },
            rule,
            detection_time,
            is_hang,
            longest_idle_time,
            clues,
            join_race: JoinRace::of(violation),
        }
    }
}

fn clues_from(outcome: &RunOutcome, violation: &Violation, detection_time: Duration) -> Clues {
    let onset = outcome.hung_since.unwrap_or(violation.time.unix()).saturating_sub(outcome.schedule_start);
    Clues::new(&outcome.steps_before(violation), &violation.region, onset, detection_time)
}

/// The minimizer's access to labs, files and the clock.
trait Executor {
    /// Returns a token that is cancelled after `time`, or together with the check.
    fn budget(&self, time: Duration) -> Cancel;

    /// Calls `on_result` for each of `runs` that finishes within `budget`.
    fn execute(
        &self,
        budget: &Cancel,
        runs: impl Iterator<Item = Run> + Send,
        on_result: impl FnMut(&Run, &RunOutcome) -> Result<(), CommandError>,
    ) -> Result<(), CommandError>;

    /// Keeps the logs of a failed rerun, and returns its console lines.
    fn save_sample(
        &self,
        rerun: &Run,
        outcome: &RunOutcome,
        violation: &Violation,
    ) -> Result<String, CommandError>;
}

struct LabExecutor<'a> {
    check: &'a StackContext<'a>,
    original: &'a Run,
}

impl Executor for LabExecutor<'_> {
    fn budget(&self, time: Duration) -> Cancel {
        self.check.cancel.child(Instant::now().checked_add(time))
    }

    fn execute(
        &self,
        budget: &Cancel,
        runs: impl Iterator<Item = Run> + Send,
        mut on_result: impl FnMut(&Run, &RunOutcome) -> Result<(), CommandError>,
    ) -> Result<(), CommandError> {
        let collect = |run: Run, outcome: RunOutcome| on_result(&run, &outcome).and(clear(&run.dir));
        execute_runs(self.check, budget, &AdmissionControl::for_short_runs(), runs, || {}, collect)
    }

    fn save_sample(
        &self,
        rerun: &Run,
        outcome: &RunOutcome,
        violation: &Violation,
    ) -> Result<String, CommandError> {
        save_sample(self.check, self.original, rerun, outcome, violation)
    }
}

/// Reruns a failed run with fewer and fewer steps. Returns the best result so far, even after an error or a signal.
/// There is none if the violation did not recur.
pub(crate) fn shrink(
    check: &StackContext<'_>,
    failure: &Failure,
) -> (Option<MinimizedRun>, Option<CommandError>) {
    shrink_with(&LabExecutor { check, original: &failure.run }, check, failure)
}

fn shrink_with(
    executor: &impl Executor,
    check: &StackContext<'_>,
    failure: &Failure,
) -> (Option<MinimizedRun>, Option<CommandError>) {
    let mut minimizer = Minimizer {
        executor,
        check,
        failure,
        best: Candidate::new(shift_to_start(failure.run.steps.clone()), failure.rule.clone()),
        sample: None,
        is_minimal: false,
        needs_full_deadline: failure.is_hang,
    };
    let error = minimizer.search().err();

    let Minimizer { best, sample, is_minimal, needs_full_deadline, .. } = minimizer;
    let Candidate { steps, rule, failures, runs } = best;
    let record = make!(Reproducer {
        breaks: failures,
        faults: step_numbers(&steps),
        of: runs,
        rule: rule.to_string()
    });
    (sample.map(|sample| MinimizedRun { steps, record, sample, is_minimal, needs_full_deadline }), error)
}

fn step_numbers(steps: &[ScheduledFault]) -> Vec<usize> {
    let mut numbers: Vec<_> = steps.iter().map(|step| step.number).collect();
    numbers.sort_unstable();
    numbers
}

/// A set of faults that has violated `rule` at least once.
#[derive(Clone)]
struct Candidate {
    steps: Vec<ScheduledFault>,
    rule: StackRule,
    failures: usize,
    runs: usize,
}

impl Candidate {
    fn new(steps: Vec<ScheduledFault>, rule: StackRule) -> Self {
        Self { steps, rule, failures: 1, runs: 1 }
    }

    /// The steps that took effect in a failed rerun.
    fn of(outcome: &RunOutcome, violation: &Violation) -> Self {
        Self::new(shift_to_start(outcome.steps_before(violation)), violation.stack_rule())
    }

    fn is_reliable(&self) -> bool {
        self.failures == self.runs
    }

    /// Whether this set fails more often than `other`, even if all its remaining confirmation runs pass.
    fn fails_more_often_than(&self, other: &Self) -> bool {
        let confirmed_runs = 1 + CONFIRMATION_RUNS;
        self.failures * other.runs.max(confirmed_runs) > other.failures * confirmed_runs
    }

    /// Whether a more reliable `other` would be a better reproducer. A short set that fails repeatedly is worth more
    /// than a long one, because the user can repeat it.
    fn may_yield_to(&self, other: &Self) -> bool {
        let is_short_race = self.steps.len() <= SHORT_SCHEDULE && self.failures > 1;
        !self.is_reliable() && (other.steps.len() <= SHORT_SCHEDULE || !is_short_race)
    }
}

struct Minimizer<'a, E> {
    executor: &'a E,
    check: &'a StackContext<'a>,
    failure: &'a Failure,
    best: Candidate,
    /// The console lines of a failed run of `best`, whose logs have been saved.
    sample: Option<String>,
    /// Whether all smaller sets have been tried.
    is_minimal: bool,
    /// Whether `best` has hung only with the short deadline.
    needs_full_deadline: bool,
}

impl<'a, E: Executor> Minimizer<'a, E> {
    fn search(&mut self) -> Result<(), CommandError> {
        let limit = MIN_SHRINK_TIME.max(self.check.detection_time() * SHRINK_TIME_FACTOR);
        let reduction = self.executor.budget(limit * REDUCTION_PERCENT / 100);
        let whole = self.executor.budget(limit);

        let join_race = self.try_join_race(&reduction)?;
        let larger_set = self.reduce(&reduction)?;
        self.make_reliable(join_race, larger_set, &whole)?;

        self.needs_full_deadline |= self.best.rule != self.failure.rule && is_liveness_rule(&self.best.rule);
        if self.needs_full_deadline && self.sample.is_some() {
            self.confirm_hang()?;
        }
        Ok(())
    }

    /// Reruns with a deadline that is derived from how long the stack has been seen idle.
    fn short_reruns(&self, cancel: &Cancel) -> Reruns<'a, E> {
        let idle_limit = self.failure.longest_idle_time.max(self.check.detection_time()) * 2 + IDLE_MARGIN;
        let template = Run { idle_limit: Some(idle_limit), keep: false, ..self.failure.run.clone() };
        Reruns {
            executor: self.executor,
            check: self.check,
            template,
            rule: self.best.rule.clone(),
            cancel: cancel.clone(),
        }
    }

    fn show_progress(&self, activity: &str) {
        let Run { seed, steps, .. } = &self.failure.run;
        let counts = format!("{} of {} steps", self.best.steps.len(), steps.len());
        self.check.progress.set_summary(&format!("minimizing seed {seed}: {activity} {counts}"));
    }

    /// Makes the steps that took effect in a failed rerun the best ones, and keeps the rerun as their sample.
    fn adopt(
        &mut self,
        rerun: &Run,
        outcome: &RunOutcome,
        violation: &Violation,
    ) -> Result<(), CommandError> {
        self.sample = Some(self.executor.save_sample(rerun, outcome, violation)?);
        self.best = Candidate::of(outcome, violation);
        Ok(())
    }

    /// Returns the steps of a join race that reproduces the violation. They replace `best` if they are fewer.
    fn try_join_race(&mut self, cancel: &Cancel) -> Result<Option<Candidate>, CommandError> {
        let Some(race) = self.failure.join_race else { return Ok(None) };
        self.show_progress("trying a join race instead of");
        let sets = race.sets(&self.check.config, self.check.detection_time());

        let mut found = None;
        let is_found = AtomicBool::new(false);
        let sets =
            repeat_n(sets, ATTEMPTS_PER_SET).flatten().take_while(|_| !is_found.load(Ordering::Relaxed));
        self.short_reruns(cancel).run(sets, |rerun, outcome, violation| {
            let Some(violation) = violation else { return Ok(()) };

            // The race can also occur by chance while the cluster forms, before any step.
            let candidate = Candidate::of(outcome, violation);
            if candidate.steps.is_empty() || is_found.swap(true, Ordering::Relaxed) {
                return Ok(());
            }

            if candidate.steps.len() < self.best.steps.len() {
                self.adopt(rerun, outcome, violation)?;
            }
            found = Some(candidate);
            Ok(())
        })?;
        Ok(found)
    }

    /// Replaces `best` by smaller and smaller subsets. Returns the next larger set that has failed.
    fn reduce(&mut self, cancel: &Cancel) -> Result<Option<Candidate>, CommandError> {
        let mut tried = Vec::<Vec<ScheduledFault>>::new();
        let mut reproducers = Vec::new();
        let mut failed_sets = vec![self.best.clone()];
        let mut clues = self.failure.clues.clone();
        let detection_time = self.check.detection_time();

        while !cancel.is_cancelled() {
            let mut sets = candidate_sets(&self.best.steps, &clues, &reproducers);
            if tried.is_empty() && !sets.is_empty() {
                // The whole schedule may fail earlier than before, or in another region, which gives better clues.
                let mut extra = vec![self.best.steps.clone()];
                if self.check.config.faults.contains(&FaultType::SlowCall) {
                    extra.extend(race_sets(&self.best.steps, &clues, detection_time));
                }
                let first = sets.len().min(FIRST_SUBSETS);
                sets.splice(first..first, extra);
            }

            // Mounts are tried only once. There are many of them, and a few too many do little harm.
            let attempts = if self.best.steps.iter().any(is_mount) { 1 } else { ATTEMPTS_PER_SET };
            sets.retain(|set| tried.iter().filter(|other| *other == set).count() < attempts);
            self.add_race_batches(&mut sets, &tried);
            if sets.is_empty() {
                self.is_minimal = true;
                break;
            }
            self.show_progress("reducing");

            let size_before = self.best.steps.len();
            let has_smaller_set = AtomicBool::new(false);
            let sets = sets.into_iter().take_while(|_| !has_smaller_set.load(Ordering::Relaxed));
            reproducers.clear();
            let mut results = Vec::new();
            self.short_reruns(cancel).run(sets, |rerun, outcome, violation| {
                tried.push(rerun.steps.clone());
                results.push((step_numbers(&rerun.steps), violation.is_some()));
                let Some(violation) = violation else { return Ok(()) };

                let candidate = Candidate::of(outcome, violation);
                let steps = &candidate.steps;
                if steps.len() < size_before {
                    has_smaller_set.store(true, Ordering::Relaxed);
                    reproducers.push(steps.clone());
                }
                if steps.len() < self.best.steps.len() {
                    clues = clues_from(outcome, violation, detection_time);
                    self.adopt(rerun, outcome, violation)?;
                }
                failed_sets.push(candidate);
                Ok(())
            })?;

            // The other runs of a repeated set show how often it fails.
            results.retain(|(numbers, _)| *numbers == step_numbers(&self.best.steps));
            if self.best.steps.len() < size_before && results.len() > 1 {
                self.best.runs = results.len();
                self.best.failures = results.iter().filter(|(_, has_failed)| *has_failed).count().max(1);
            }
        }

        self.check.cancel.check()?;
        failed_sets.retain(|set| set.steps.len() > self.best.steps.len());
        Ok(failed_sets.into_iter().min_by_key(|set| set.steps.len()))
    }

    /// Puts one batch of the likeliest short set first, and another after the other likely sets.
    fn add_race_batches(&self, sets: &mut Vec<Vec<ScheduledFault>>, tried: &[Vec<ScheduledFault>]) {
        let Some(guess) = short_guess(&self.best.steps) else { return };
        if tried.iter().filter(|set| **set == guess).count() >= RACE_BATCH * 2 {
            return;
        }

        sets.retain(|set| *set != guess);
        for position in [sets.len().min(RACE_BATCH), 0] {
            sets.splice(position..position, repeat_n(guess.clone(), RACE_BATCH));
        }
    }

    /// Measures how often `best` fails. If it sometimes passes, looks for a set that fails more often.
    fn make_reliable(
        &mut self,
        join_race: Option<Candidate>,
        mut larger_set: Option<Candidate>,
        cancel: &Cancel,
    ) -> Result<(), CommandError> {
        self.show_progress("confirming");
        self.confirm(self.best.clone(), cancel)?;

        // A short set that has failed only once may be a rare race. Repeat it before a long one replaces it.
        let is_short = |set: &Candidate| set.steps.len() <= SHORT_SCHEDULE;
        if is_short(&self.best) && larger_set.as_ref().is_some_and(|set| !is_short(set)) {
            for _ in 0..RACE_BATCH / CONFIRMATION_RUNS {
                if self.best.failures == 1 {
                    self.confirm(self.best.clone(), cancel)?;
                }
            }
        }

        // These sets have failed already, and are hardly longer than one with a delay.
        let one_more_step = larger_set.take_if(|set| set.steps.len() == self.best.steps.len() + 1);
        for alternative in join_race.into_iter().chain(one_more_step) {
            if self.best.may_yield_to(&alternative) && alternative.steps != self.best.steps {
                self.confirm(alternative, cancel)?;
            }
        }
        if self.best.is_reliable() {
            return Ok(());
        }

        for alternative in self.find_delays(cancel)?.into_iter().chain(larger_set) {
            if self.best.may_yield_to(&alternative) {
                self.confirm(alternative, cancel)?;
            }
        }
        Ok(())
    }

    /// Reruns a candidate, and makes it the best one if it fails more often.
    fn confirm(&mut self, mut candidate: Candidate, cancel: &Cancel) -> Result<(), CommandError> {
        let sets = repeat_n(candidate.steps.clone(), CONFIRMATION_RUNS);
        let mut trimmed = None;
        self.short_reruns(cancel).run(sets, |rerun, outcome, violation| {
            candidate.runs += 1;
            candidate.failures += usize::from(violation.is_some());
            let is_best = candidate.steps == self.best.steps;
            if is_best {
                self.best = candidate.clone();
            }
            let Some(violation) = violation else { return Ok(()) };

            let effective = Candidate::of(outcome, violation);
            if effective.steps.len() < candidate.steps.len() {
                if self.sample.is_none() {
                    self.adopt(rerun, outcome, violation)?;
                }
                trimmed.get_or_insert(effective);
            } else if self.sample.is_none() || !is_best && candidate.fails_more_often_than(&self.best) {
                self.sample = Some(self.executor.save_sample(rerun, outcome, violation)?);
                self.best = candidate.clone();
            }
            Ok(())
        })?;

        // The candidate may have lost only because some of its steps had no effect.
        let is_settled = self.best.steps == candidate.steps || self.best.runs > 1 && self.best.is_reliable();
        match trimmed {
            Some(trimmed) if !is_settled => self.confirm(trimmed, cancel),
            _ => Ok(()),
        }
    }

    /// Tries `best` with other delays, because an intermittent failure is usually a race, and the right delay
    /// makes it reliable. Returns the most promising sets that failed.
    fn find_delays(&self, cancel: &Cancel) -> Result<Vec<Candidate>, CommandError> {
        if !self.check.config.faults.contains(&FaultType::SlowCall) {
            return Ok(Vec::new());
        }
        self.show_progress("adding delays to");
        let sets = delayed_sets(&self.best.steps, self.check.detection_time());

        let mut reproducers = Vec::new();
        self.short_reruns(cancel).run(sets.iter().cloned(), |rerun, outcome, violation| {
            let Some(violation) = violation else { return Ok(()) };

            // A delay of a call that the stack never makes would keep a replay from passing after the fix.
            let has_delayed = outcome.steps.iter().any(|(_, step)| is_repeated_delay(&step.fault));
            if has_delayed {
                reproducers.push(Candidate::new(rerun.steps.clone(), violation.stack_rule()));
            }
            Ok(())
        })?;

        reproducers.sort_by_key(|candidate| sets.iter().position(|set| *set == candidate.steps));
        reproducers.truncate(MAX_ALTERNATIVE_DELAYS);
        Ok(reproducers)
    }

    /// Repeats `best` with the full deadline until it fails once. Discards it if all these runs pass, because the
    /// stack was then only slow.
    fn confirm_hang(&mut self) -> Result<(), CommandError> {
        self.show_progress("waiting for the full deadline with");
        let limit = self
            .check
            .timeout_for(Goal::Recovery)
            .saturating_mul(2)
            .saturating_add(self.check.detection_time() * 10);
        let cancel = self.executor.budget(limit);
        let mut reruns = self.short_reruns(&cancel);
        reruns.template.idle_limit = None;

        let attempts = if self.best.is_reliable() { 2 } else { CONFIRMATION_RUNS };
        let mut passes = 0;
        reruns.run(repeat_n(self.best.steps.clone(), attempts), |rerun, outcome, violation| {
            let Some(violation) = violation else {
                passes += 1;
                return Ok(());
            };

            if self.needs_full_deadline {
                cancel.request();
                if outcome.steps_before(violation).len() < rerun.steps.len() {
                    self.adopt(rerun, outcome, violation)?;
                } else {
                    self.sample = Some(self.executor.save_sample(rerun, outcome, violation)?);
                }
                self.needs_full_deadline = false;
            }
            Ok(())
        })?;

        if passes == attempts {
            self.sample = None;
        }
        Ok(())
    }
}

/// Runs that look for a violation of `rule`.
struct Reruns<'a, E> {
    executor: &'a E,
    check: &'a StackContext<'a>,
    template: Run,
    rule: StackRule,
    cancel: Cancel,
}

impl<E: Executor> Reruns<'_, E> {
    /// A rule with a search of its own may have a bug of its own, so it cannot stand in for another rule.
    fn is_reproduction(&self, found: &StackRule) -> bool {
        let is_other_bug = *found != self.rule
            && !is_liveness_rule(found)
            && self.check.minimized_rules.lock().contains(found);
        counts_as_reproduction(found, &self.rule) && !is_other_bug
    }

    /// Calls `on_result` for each run that finishes in time, with the violation if it has recurred.
    fn run(
        &self,
        sets: impl Iterator<Item = Vec<ScheduledFault>> + Send,
        mut on_result: impl FnMut(&Run, &RunOutcome, Option<&Violation>) -> Result<(), CommandError>,
    ) -> Result<(), CommandError> {
        let Self { executor, check, template, rule, cancel } = self;
        let runs = sets.zip(0..).map(|(steps, number)| {
            let mut dir = template.dir.clone();
            dir.as_mut_os_string().push(format!("-{number}"));
            Run { steps, dir, ..template.clone() }
        });

        executor.execute(cancel, runs, |run, outcome| {
            let recurred = outcome.violations.iter().find(|found| self.is_reproduction(&found.stack_rule()));
            match unrelated_startup_failure(outcome, rule) {
                Some(violation) => {
                    let reason = startup_failure(violation, run, outcome, check.config.nodes);
                    Err(CommandError::new(format!("the stack no longer starts: {reason}")))
                }
                None => on_result(run, outcome, recurred),
            }
        })
    }
}

/// Whether a rerun reproduces the original violation. The rerun violated `found`, and the original run
/// violated `rule`. Any rule against data loss also counts as a match, because one bug can violate several
/// rules, but it never explains a missing quorum rule. A stack that is stuck misses whichever deadline comes first, so
/// those rules match each other.
fn counts_as_reproduction(found: &StackRule, rule: &StackRule) -> bool {
    found == rule
        || is_liveness_rule(found) && is_liveness_rule(rule)
        || *rule != StackRule::Minority
            && matches!(
                found,
                StackRule::LiveEviction
                    | StackRule::PrematureJoin
                    | StackRule::StaleLink
                    | StackRule::BusyLeave
            )
}

fn is_liveness_rule(rule: &StackRule) -> bool {
    use StackRule::{Dead, FenceLoop, Join, Leave, Left, NoConvergence, Survivors};
    matches!(rule, Join | Leave | NoConvergence | Dead | Survivors | Left | FenceLoop)
}

/// Returns the violation of a rerun in which the stack did not start. Such a rerun injected no faults, so it
/// does not show which faults are needed. Returns `None` if that violation is of `rule`, which the rerun was
/// meant to reproduce.
fn unrelated_startup_failure<'a>(outcome: &'a RunOutcome, rule: &StackRule) -> Option<&'a Violation> {
    let first = outcome.violations.first()?;
    let found = first.stack_rule();
    let is_startup = matches!(found, StackRule::Start | StackRule::StackExit);
    (!outcome.started && found != *rule && is_startup).then_some(first)
}

#[cfg(test)]
mod search_tests;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_rule_against_data_loss_counts_as_a_reproduction() {
        assert!(counts_as_reproduction(&StackRule::NoConvergence, &StackRule::NoConvergence));
        assert!(counts_as_reproduction(&StackRule::StaleLink, &StackRule::NoConvergence));
        assert!(counts_as_reproduction(&StackRule::NoConvergence, &StackRule::Leave));
        assert!(!counts_as_reproduction(&StackRule::NoConvergence, &StackRule::StaleLink));
        assert!(!counts_as_reproduction(&StackRule::StaleLink, &StackRule::Minority));
    }
}
