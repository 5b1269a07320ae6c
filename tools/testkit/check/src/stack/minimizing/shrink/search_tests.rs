//! Tests the search on simulated stacks, in virtual time.

use std::cell::{Cell, RefCell};

use StackRule::{
    Leave, LiveEviction, NeedlessFence, NoConvergence, PrematureJoin, StackExit, StaleLink, Start,
};

use super::*;
use crate::config::CommonConfig;
use crate::stack::config::StackConfig;
use crate::stack::generating::call_faults::all_delays;
use crate::stack::test_history::{START, fence, history, ms, steps, violation};

const FAULTS: &str = "1s pause n1 for 1s\n3s kill n2 for 1s\n5s pause n3 for 1s\n7s kill n1 for 1s";
const ONE_FAULT: &str = "1s pause n1 for 1s";
const MOUNTS: &str =
    "1s mount n1 V1 for 9s\n2s mount n2 V1 for 1s\n3s mount n1 V2 for 1s\n4s kill n3 for 1s\n5s mount n2 V2";
/// A time after all steps.
const END: u64 = 60_000;

#[derive(Default)]
struct Search {
    rerun_time: Duration,
    detection_time: Duration,
    longest_idle_time: Duration,
    may_delay: bool,
    signal: Cancel,
    now: Cell<Duration>,
    deadlines: RefCell<Vec<(Duration, Cancel)>>,
    reruns: RefCell<Vec<Run>>,
}

struct SimulatedExecutor<'a> {
    search: &'a Search,
    stack: &'a dyn Fn(&Run) -> RunOutcome,
}

impl Executor for SimulatedExecutor<'_> {
    fn budget(&self, time: Duration) -> Cancel {
        let budget = self.search.signal.child(None);
        self.search.deadlines.borrow_mut().push((self.search.now.get() + time, budget.clone()));
        budget
    }

    fn execute(
        &self,
        budget: &Cancel,
        runs: impl Iterator<Item = Run> + Send,
        mut on_result: impl FnMut(&Run, &RunOutcome) -> Result<(), CommandError>,
    ) -> Result<(), CommandError> {
        let Search { now, rerun_time, deadlines, reruns, signal, .. } = self.search;
        for run in runs.take_while(|_| !budget.is_cancelled()) {
            assert!(reruns.borrow().len() < 500, "the search does not end");
            reruns.borrow_mut().push(run.clone());
            on_result(&run, &(self.stack)(&run))?;

            now.set(now.get() + *rerun_time);
            for (deadline, budget) in deadlines.borrow().iter() {
                if now.get() >= *deadline {
                    budget.request();
                }
            }
        }
        signal.check()
    }

    fn save_sample(
        &self,
        _: &Run,
        outcome: &RunOutcome,
        violation: &Violation,
    ) -> Result<String, CommandError> {
        Ok(format!("{:?}", Vec::from_iter(outcome.steps_before(violation).iter().map(|step| step.number))))
    }
}

impl Search {
    /// Minimizes a run of `schedule` that has violated `rule`. Returns the steps of the sample with the title, and
    /// the error.
    fn run(&self, schedule: &str, rule: StackRule, stack: impl Fn(&Run) -> RunOutcome) -> String {
        let common = CommonConfig {
            output: "check".into(),
            json: false,
            junit: None,
            keep: false,
            jobs: None,
            timeout: None,
            reboot_delay: None,
        };
        let mut faults = vec![FaultType::Kill];
        faults.extend(self.may_delay.then_some(FaultType::SlowCall));
        let config = StackConfig {
            nodes: 3,
            faults,
            detection_time: Some(self.detection_time),
            ..StackConfig::default()
        };
        let check = StackContext::new(&common, config, &self.signal);

        let run = Run { steps: steps(schedule), dir: "check/0".into(), keep: true, ..Run::default() };
        let outcome =
            RunOutcome { hung_since: (rule == Leave).then_some(START + ms(4_000)), ..history(&run.steps) };
        let mut violation = violation(&rule, END);
        violation.by = Some("n1".into());
        violation.nodes = vec!["n1".into(), "n2".into()];
        let failure =
            Failure::new(&run, &outcome, &violation, self.longest_idle_time, check.detection_time());
        let (result, error) =
            shrink_with(&SimulatedExecutor { search: self, stack: &stack }, &check, &failure);

        let mut lines = Vec::new();
        if let Some(result) = result {
            let saved: Vec<_> = result.steps.iter().map(|step| step.number).collect();
            assert_eq!(format!("{saved:?}"), result.sample, "the saved steps differ from the listed ones");
            lines.push(format!(
                "{} {}",
                result.sample,
                result.title(&run).replace(" reproducer for seed 0", "")
            ));
        }
        lines.extend(error.map(|error| error.message));
        lines.join("; ")
    }

    /// The number of reruns of these steps, including the current one.
    fn attempts(&self, steps: &[usize]) -> usize {
        self.reruns.borrow().iter().filter(|run| numbers(run) == steps).count()
    }

    fn full_deadlines(&self) -> usize {
        self.reruns.borrow().iter().filter(|run| run.idle_limit.is_none()).count()
    }
}

fn numbers(run: &Run) -> Vec<usize> {
    run.steps.iter().map(|step| step.number).collect()
}

fn has(run: &Run, steps: &[usize]) -> bool {
    steps.iter().all(|step| numbers(run).contains(step))
}

fn violates(rule: StackRule, run: &Run, condition: bool) -> RunOutcome {
    RunOutcome { violations: Vec::from_iter(condition.then(|| violation(&rule, END))), ..history(&run.steps) }
}

#[test]
fn exactly_the_needed_faults_remain() {
    for (cause, title) in [
        (&[][..], "minimal: no scheduled fault needed"),
        (&[2], "minimal: 1 of 4 faults"),
        (&[1, 3], "minimal: 2 of 4 faults"),
        (&[1, 2, 3, 4], "unreduced: 4 of 4 faults"),
    ] {
        let search = Search { may_delay: true, ..Search::default() };
        let result = search.run(FAULTS, LiveEviction, |run| violates(LiveEviction, run, has(run, cause)));

        assert_eq!(result, format!("{cause:?} {title}, failed in 5 of 5 runs"));
        assert_eq!(search.full_deadlines(), 0);
        for run in search.reruns.borrow().iter() {
            assert!(run.is_exact, "may skip mounts: {run:?}");
            assert!(!run.keep, "keeps its directory: {run:?}");
            assert!(run.dir.starts_with("check"), "outside the output directory: {run:?}");
        }
    }
}

#[test]
fn a_set_of_faults_is_tried_twice_and_a_set_of_mounts_once() {
    for (schedule, attempts) in [(FAULTS, 2), (MOUNTS, 1)] {
        let search = Search::default();
        assert_eq!(
            search.run(schedule, LiveEviction, |run| violates(NoConvergence, run, true)),
            "",
            "another rule is no reproduction"
        );
        assert_eq!(search.attempts(&[4]), attempts);
        assert_eq!(search.attempts(&Vec::from_iter(1..=steps(schedule).len())), 1 + CONFIRMATION_RUNS);
    }
}

/// The last stage fails in every fifth run. The whole schedule always fails, but is too long to be of use.
#[test]
fn a_race_in_the_last_stage_is_repeated_and_kept() {
    let schedule = format!("{FAULTS}\n9s recover\n9s fence-slow 2s for 9s\n10s partition n2 for 9s");
    let search = Search::default();

    let result = search.run(&schedule, StackRule::Minority, |run| {
        let is_race = numbers(run) == [6, 7] && search.attempts(&[6, 7]) % 5 == 0;
        violates(StackRule::Minority, run, is_race || run.steps.len() == 7)
    });

    assert!(result.starts_with("[6, 7] minimal: 2 of 6 faults, failed in 2 of "), "{result}");
    assert_eq!(numbers(&search.reruns.borrow()[0]), [6, 7]);
}

#[test]
fn a_step_without_effect_is_dropped() {
    let search = Search::default();
    let result = search.run(FAULTS, LiveEviction, |run| RunOutcome {
        steps: Vec::new(),
        ..violates(LiveEviction, run, search.reruns.borrow().len() > 1)
    });
    assert_eq!(result, "[] minimal: no scheduled fault needed, failed in 5 of 5 runs");
    assert_eq!(search.reruns.borrow().len(), 2 + CONFIRMATION_RUNS, "the first failure ends the round");
}

#[test]
fn a_step_that_has_no_effect_during_the_confirmation_is_dropped() {
    let search = Search::default();
    let result = search.run(FAULTS, LiveEviction, |run| {
        let is_confirming = search.attempts(&[1, 2, 3, 4]) > 1;
        let mut outcome = violates(LiveEviction, run, is_confirming && has(run, &[1, 2]));
        outcome.steps.retain(|(_, step)| step.number <= 2);
        outcome
    });
    assert_eq!(result, "[1, 2] minimal: 2 of 4 faults, failed in 5 of 5 runs");
}

#[test]
fn a_larger_set_loses_its_steps_without_effect() {
    let search = Search::default();
    let result = search.run(FAULTS, LiveEviction, |run| {
        let is_confirming = search.attempts(&[]) > ATTEMPTS_PER_SET;
        let is_lucky = run.steps.is_empty() && search.attempts(&[]) == 1;
        let mut outcome = violates(LiveEviction, run, is_lucky || is_confirming && has(run, &[1, 2]));
        outcome.steps.retain(|(_, step)| step.number <= 2);
        outcome
    });
    assert_eq!(result, "[1, 2] minimal: 2 of 4 faults, failed in 5 of 5 runs");
}

#[test]
fn one_more_step_is_tried_before_other_delays() {
    let search = Search { may_delay: true, ..Search::default() };
    let result = search.run(FAULTS, LiveEviction, |run| {
        let is_lucky = numbers(run) == [4] && search.attempts(&[3, 4]) == 1 && search.attempts(&[4]) == 1;
        violates(LiveEviction, run, is_lucky || has(run, &[3, 4]))
    });

    assert_eq!(result, "[3, 4] minimal: 2 of 4 faults, failed in 5 of 5 runs");
    assert_eq!(search.attempts(&[4]), 1 + CONFIRMATION_RUNS);
    assert!(search.reruns.borrow().iter().all(|run| numbers(run).iter().all(|number| *number <= 4)));
}

/// The delay of n2, and the long reboot of n1.
const JOIN_RACE: [usize; 2] = [20_082, 10_091];

#[test]
fn a_join_race_is_tried_first() {
    let search = Search { may_delay: true, ..Search::default() };
    let result = search.run(FAULTS, PrematureJoin, |run| violates(PrematureJoin, run, has(run, &JOIN_RACE)));

    assert_eq!(result, format!("{JOIN_RACE:?} minimal: 2 of 4 faults, failed in 5 of 5 runs"));
    assert_eq!(numbers(&search.reruns.borrow()[0]), JOIN_RACE);
}

#[test]
fn a_join_race_replaces_a_smaller_set_that_failed_by_chance() {
    for schedule in [FAULTS, ""] {
        let search = Search { may_delay: true, ..Search::default() };
        let result = search.run(schedule, PrematureJoin, |run| {
            let is_lucky = run.steps.is_empty() && search.attempts(&[]) == 1;
            violates(PrematureJoin, run, is_lucky || has(run, &JOIN_RACE))
        });

        assert!(result.starts_with(&format!("{JOIN_RACE:?} ")), "{result}");
        assert!(result.ends_with("failed in 5 of 5 runs"), "{result}");
    }
}

#[test]
fn the_time_limits_follow_the_detection_time_and_the_idle_time() {
    for (detection_time, idle_time, budgets, idle_limit) in
        [(2_000, 3_000, [84, 120, 140], 7_000), (5_000, 0, [140, 200, 170], 11_000)]
    {
        let search = Search {
            detection_time: ms(detection_time),
            longest_idle_time: ms(idle_time),
            ..Search::default()
        };
        search.run(FAULTS, NoConvergence, |run| violates(NoConvergence, run, true));
        assert_eq!(Vec::from_iter(search.deadlines.borrow().iter().map(|(at, _)| at.as_secs())), budgets);
        assert_eq!(search.reruns.borrow()[0].idle_limit, Some(ms(idle_limit)));
    }
}

#[test]
fn the_best_result_survives_the_end_of_the_budget_and_a_signal() {
    let search = Search { rerun_time: ms(84_000), ..Search::default() };
    let result = search.run(FAULTS, LiveEviction, |run| violates(LiveEviction, run, true));
    assert!(result.ends_with("failed in 2 of 2 runs"), "{result}");

    let search = Search::default();
    let result = search.run(FAULTS, LiveEviction, |run| {
        if numbers(run) == [4] {
            search.signal.request();
        }
        violates(LiveEviction, run, numbers(run) == [4])
    });
    assert_eq!(result, "[4] reduced: 1 of 4 faults, failed in 1 of 1 runs; interrupted by a signal");
}

#[test]
fn a_larger_set_wins_only_if_it_fails_more_often() {
    for (failures, expected) in [
        (0, "[] minimal: no scheduled fault needed, failed in 2 of 5 runs"),
        (1, "[] minimal: no scheduled fault needed, failed in 2 of 5 runs"),
        (2, "[1] unreduced: 1 of 1 fault, failed in 3 of 5 runs"),
    ] {
        let search = Search::default();
        let result = search.run(ONE_FAULT, LiveEviction, |run| {
            let limit = if run.steps.is_empty() { 2 } else { failures };
            violates(LiveEviction, run, search.attempts(&numbers(run)) <= limit)
        });
        assert_eq!(result, expected);
    }
}

#[test]
fn a_race_gets_a_delay_only_if_delays_are_selected_and_take_effect() {
    for (may_delay, has_effect) in [(true, true), (true, false), (false, true)] {
        let search = Search { may_delay, ..Search::default() };
        let result = search.run(ONE_FAULT, LiveEviction, |run| {
            let mut outcome = violates(LiveEviction, run, run.steps.len() == 2);
            outcome.steps.retain(|(_, step)| has_effect || step.number == 1);
            outcome
        });
        if !(may_delay && has_effect) {
            assert_eq!(result, "");
            continue;
        }

        let first_delayed = search.reruns.borrow().iter().map(numbers).find(|set| set.len() == 2).unwrap();
        assert_eq!(result, format!("{first_delayed:?} unreduced: 2 of 2 faults, failed in 5 of 5 runs"));
        assert_eq!(
            search.reruns.borrow().last().map(numbers),
            Some(first_delayed),
            "a reliable set ends the search"
        );
    }
}

#[test]
fn a_race_between_mounts_is_minimized_with_its_delay() {
    let cause = [all_delays(ms(0))[0].number, 1, 2];
    let search = Search { may_delay: true, ..Search::default() };
    let result = search.run(MOUNTS, LiveEviction, |run| violates(LiveEviction, run, has(run, &cause)));
    assert_eq!(result, format!("{cause:?} minimal: 1 of 1 fault, 2 of 4 mounts, failed in 5 of 5 runs"));
}

#[test]
fn a_hang_is_reduced_and_confirmed() {
    let search = Search::default();
    let result = search.run(MOUNTS, Leave, |run| violates(Leave, run, has(run, &[1, 3])));
    assert_eq!(result, "[1, 3] minimal: no scheduled fault needed, 2 of 4 mounts, failed in 5 of 5 runs");
    assert_eq!(search.full_deadlines(), 1);
}

#[test]
fn a_stack_that_is_only_slow_has_no_reproducer() {
    let is_slow = |run: &Run| has(run, &[1]) && run.idle_limit.is_some();
    for (failures, full_deadlines) in [(9, 2), (2, 4), (0, 0)] {
        let search = Search::default();
        let result = search.run(ONE_FAULT, NoConvergence, |run| {
            violates(NoConvergence, run, is_slow(run) && search.attempts(&[1]) <= failures)
        });

        assert_eq!(result, "", "the reproducer after {failures} failures");
        assert_eq!(search.full_deadlines(), full_deadlines, "full deadlines after {failures} failures");
    }

    // The original violation is a wrong answer, but the reruns miss a deadline.
    assert_eq!(
        Search::default().run(FAULTS, StackRule::Join, |run| violates(NoConvergence, run, is_slow(run))),
        ""
    );

    let search = Search { rerun_time: ms(200_000), ..Search::default() };
    let result =
        search.run(ONE_FAULT, NoConvergence, |run| violates(NoConvergence, run, run.idle_limit.is_some()));
    assert!(result.ends_with("1 of 1 runs with a short deadline"), "{result}");
}

#[test]
fn only_an_unrelated_startup_failure_stops_the_search() {
    for (rule, found, started, stops) in [
        (LiveEviction, Start, false, true),
        (LiveEviction, StackExit, false, true),
        (LiveEviction, StackExit, true, false),
        (StackExit, StackExit, false, false),
        (NoConvergence, LiveEviction, false, false),
    ] {
        let result = Search::default()
            .run(FAULTS, rule, |run| RunOutcome { started, ..violates(found.clone(), run, true) });
        assert_eq!(result.starts_with("the stack no longer starts: "), stops, "{found}: {result}");
    }
}

#[test]
fn a_rerun_has_only_the_steps_and_phases_that_the_failure_needed() {
    let run = Run { idle_time: ms(9), ..Run::default() };
    let rerun =
        |outcome: &RunOutcome, rule| Failure::new(&run, outcome, &violation(&rule, 5_000), ms(0), ms(0)).run;
    let plain = history(&steps(FAULTS));
    assert_eq!(numbers(&rerun(&plain, LiveEviction)), [1, 2, 3]);
    assert_eq!(rerun(&plain, LiveEviction).idle_time, ms(0));
    assert_eq!(rerun(&plain, NeedlessFence).idle_time, ms(9));

    let looping = RunOutcome { fences: [0, 1, 2].map(|at| fence(1, 1, at)).into(), ..history(&[]) };
    for (outcome, rule, phase) in [
        (&plain, Leave, LastPhase::Faults),
        (&plain, NoConvergence, LastPhase::Recovery),
        (&plain, PrematureJoin, LastPhase::Recovery),
        (&plain, StaleLink, LastPhase::Recovery),
        (&plain, StackRule::BusyLeave, LastPhase::Recovery),
        (&looping, Leave, LastPhase::Recovery),
        (&looping, LiveEviction, LastPhase::Faults),
        (&history(&steps("0s crash-at-call any after fence")), LiveEviction, LastPhase::Recovery),
        (&RunOutcome { killed_permanently: true, ..history(&[]) }, LiveEviction, LastPhase::FinalKill),
    ] {
        assert_eq!(rerun(outcome, rule).last_phase, phase);
    }
}
