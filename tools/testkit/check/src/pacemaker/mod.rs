//! The Pacemaker check: runs a user's cluster configuration through failure scenarios.
//!
//! `uo2cb-pacemaker` reads the configuration and prepares it for a lab. For each scenario and each node,
//! [`mod@run`] creates a lab, and [`driver`] drives the real Corosync and Pacemaker in it. A failed run
//! is repeated immediately with the suggested fix.

pub(crate) mod config;
mod driver;
mod history_file;
mod node_files;
mod outcome;
mod report;
mod run;
mod terminal_progress;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use parking_lot::Mutex;
use uo2cb_pacemaker::{CIB_PATH, COROSYNC_CONF_PATH, ClusterFiles, ClusterModel, Fix, Scenario, Tools};
use uo2cb_process::plural;
use uo2cb_protocol::verdict::Evidence;
use uo2cb_protocol::{CheckResult, Hint, make};
use uo2cb_sys::error::CommandError;
use uo2cb_sys::escape::escape_path;

use self::config::PacemakerConfig;
use self::outcome::{ScenarioOutcome, ScenarioRun};
use self::report::{ScenarioResult, Verification, format_failure};
use self::run::layout;
use self::terminal_progress::ProgressLine;
use crate::config::CommonConfig;
use crate::lab::artifact_paths::TIMELINE_FILE;
use crate::output_dir::owned_files;
use crate::results::summary::{Reporter, Summary};
use crate::results::text_format::format_elapsed;
use crate::workers::cancel::Cancel;
use crate::workers::parallel::run_parallel;

const LABS_PER_CPU: usize = 3;
/// Limits the re-runs that verify suggested fixes. The check verifies fixes for at most this many failure
/// causes, and applies at most this many fixes per cause.
const MAX_VERIFICATIONS: usize = 3;

struct PlannedRun {
    scenario: Scenario,
    target: usize,
    /// The name of the run's directory.
    name: String,
}

impl PlannedRun {
    /// The name of the directory for a re-run with `number` corrected settings.
    fn rerun_name(&self, number: usize) -> String {
        format!("{}-again-{number}", self.name)
    }
}

/// Plans one run of `scenario` for each target node. The first run has the scenario's name, and later runs
/// add a number to that name.
fn plan_runs(scenario: Scenario, targets: &[usize]) -> Vec<PlannedRun> {
    let name = |index| {
        if index == 0 { scenario.name().to_owned() } else { format!("{}-{}", scenario.name(), index + 1) }
    };
    let plan = |(index, &target)| PlannedRun { scenario, target, name: name(index) };
    targets.iter().enumerate().map(plan).collect()
}

/// `summary` receives the finished runs even after an error.
pub(crate) fn run(
    common: &CommonConfig,
    config: PacemakerConfig,
    cancel: &Cancel,
    reporter: &Reporter,
    summary: &mut Summary,
) -> Result<(), CommandError> {
    if config.root.is_some() && !rustix::process::geteuid().is_root() {
        let why = "--root requires root privileges; omit it to use this host's Pacemaker";
        return Err(CommandError::new(why));
    }

    let root = match config.root {
        Some(root) => Some(fs::canonicalize(&root).map_err(|error| CommandError::at(&root, error))?),
        None => None,
    };
    let tools = Tools { root };
    let progress = ProgressLine::new();

    let corosync = config.corosync.unwrap_or_else(|| tools.path(COROSYNC_CONF_PATH));
    let files = ClusterFiles::read(&corosync, &config.cib.unwrap_or_else(|| tools.path(CIB_PATH)), &tools)?;
    let mut model = ClusterModel::new(&files, &tools)?;
    model.allow_stop(&config.may_stop)?;

    let is_wanted = |scenario: &Scenario| config.scenarios.is_empty() || config.scenarios.contains(scenario);
    let scenarios = Scenario::ALL.into_iter().filter(is_wanted);
    for scenario in scenarios.clone() {
        clear_results(common, &model, scenario)?;
    }

    let runs: Vec<_> = scenarios.flat_map(|scenario| plan_runs(scenario, &model.targets(scenario))).collect();
    for run in &runs {
        owned_files::vacate(&common.output.join(&run.name), layout(&model))?;
    }
    model.check_testable()?;

    progress.add_runs(runs.len());
    let PacemakerConfig { may_stop, verify_fixes, .. } = config;
    let results = Mutex::default();
    let check = PacemakerCheck {
        common,
        cancel,
        reporter,
        tools,
        model,
        runs,
        may_stop,
        verify_fixes,
        progress,
        results,
    };

    check.print(&format!("{}\n", check.model.header()));
    let jobs = common.jobs_or_per_cpu(LABS_PER_CPU);
    let result = run_parallel(jobs, None, 0..check.runs.len(), |index| check.run_and_verify(index), Ok);
    *summary = check.summarize(&check.results.lock());
    result
}

/// Clears the directories of all possible runs, because an earlier check may have injected faults on more nodes than
/// this one will.
fn clear_results(
    common: &CommonConfig,
    model: &ClusterModel,
    scenario: Scenario,
) -> Result<(), CommandError> {
    let all_nodes: Vec<_> = (0..model.nodes().len()).collect();
    for earlier in plan_runs(scenario, &all_nodes) {
        let reruns = (1..=MAX_VERIFICATIONS).map(|number| earlier.rerun_name(number));
        for dir in reruns.chain([earlier.name.clone()]).map(|name| common.output.join(name)) {
            owned_files::check_lab_unchanged(&dir)?;
            owned_files::clear(&dir)?;
        }
    }
    Ok(())
}

#[derive(Default)]
struct Results {
    /// The finished runs, by their index in the plan.
    finished: BTreeMap<usize, ScenarioResult>,
    /// A failed scenario is re-run with the suggested fix, but only once for each rule and cause. This set
    /// has the pairs whose re-run has started.
    verified: BTreeSet<(&'static str, String)>,
}

struct PacemakerCheck<'a> {
    common: &'a CommonConfig,
    cancel: &'a Cancel,
    reporter: &'a Reporter,
    tools: Tools,
    model: ClusterModel,
    runs: Vec<PlannedRun>,
    may_stop: Vec<String>,
    verify_fixes: bool,
    progress: ProgressLine,
    results: Mutex<Results>,
}

impl PacemakerCheck<'_> {
    fn print(&self, text: &str) {
        self.progress.pause(|| self.reporter.print(text));
    }

    fn run_scenario(
        &self,
        model: &ClusterModel,
        run: &PlannedRun,
        name: &str,
    ) -> Result<ScenarioOutcome, CommandError> {
        let Self { common, cancel, progress, .. } = self;
        let root = self.tools.root.as_deref();
        let scenario = run.scenario;
        let target = run.target;
        let outcome = ScenarioRun { common, root, cancel, progress, model, scenario, target, name }.run();
        owned_files::seal(&common.output.join(name));
        progress.finish_run();
        outcome
    }

    /// Performs a planned run and reports its result. A failed run may be repeated with the suggested fix,
    /// but only once for each rule and cause. The re-run starts immediately on the same worker thread, so it
    /// stays within `--jobs`.
    fn run_and_verify(&self, index: usize) -> Result<(), CommandError> {
        let run = &self.runs[index];
        let model = &self.model;
        let mut outcome = self.run_scenario(model, run, &run.name)?;
        let error = outcome.error.take();

        let verdict = &outcome.verdict;
        let diagnoses: Vec<_> =
            verdict.violations.iter().map(|violation| model.diagnose(verdict, violation, &[])).collect();
        let causes =
            diagnoses.iter().map(|diagnosis| diagnosis.as_ref().map(|found| found.cause.clone())).collect();
        let worst_rule = verdict.violations.first().map(|violation| violation.rule.name());
        let worst = worst_rule.zip(diagnoses.into_iter().next().flatten());

        let dir = escape_path(&self.common.output.join(&run.name));
        let verification = Verification::default();
        let result = ScenarioResult { scenario: run.scenario, outcome, dir, causes, verification };
        let title = result.title(model);
        self.print(&result.text(model));

        let mut results = self.results.lock();
        results.finished.insert(index, result);

        let has_room = self.verify_fixes && results.verified.len() < MAX_VERIFICATIONS;
        let mut fix = None;
        if let Some((rule, diagnosis)) = worst {
            if has_room && diagnosis.fix.is_some() {
                let is_new = results.verified.insert((rule, diagnosis.cause));
                if is_new {
                    fix = diagnosis.fix;
                }
            }
        }

        let is_complete = results.finished.len() == self.runs.len() && error.is_none();
        let saved = self.reporter.update_junit(&self.summarize(&results), is_complete);
        drop(results);

        if let Some(error) = error {
            return Err(error);
        }
        saved?;

        if let Some(fix) = fix {
            let verification = self.rerun_with_fixes(run, fix);
            self.print(&verification.text(&title));
            if let Some(result) = self.results.lock().finished.get_mut(&index) {
                result.verification = verification;
            }
        }
        Ok(())
    }

    /// Repeats a failed run, adding one suggested fix at a time, until it passes or no further fix can be tried.
    fn rerun_with_fixes(&self, run: &PlannedRun, first: Fix) -> Verification {
        let mut verification = Verification::default();
        let mut next = Some(first);
        while let Some(Fix { text, files }) = next.take() {
            if verification.fixes.len() >= MAX_VERIFICATIONS {
                break;
            }

            verification.fixes.push(text);
            self.progress.add_runs(1);
            let name = run.rerun_name(verification.fixes.len());
            let rerun = ClusterModel::new(&files, &self.tools).and_then(|mut model| {
                model.allow_stop(&self.may_stop)?;
                Ok((self.run_scenario(&model, run, &name)?.verdict, model))
            });

            verification.failure = match rerun {
                Ok((verdict, model)) => {
                    let diagnose = |worst| model.diagnose(&verdict, worst, &verification.fixes);
                    if let Some(diagnosis) = verdict.violations.first().and_then(diagnose) {
                        verification.further_causes.push(diagnosis.cause);
                        next = diagnosis.fix;
                    }
                    format_failure(&verdict)
                }
                // An error in a re-run does not change the verdict of the original run.
                Err(error) => Some(format!("INCONCLUSIVE, {}", error.message)),
            };
        }
        verification
    }

    fn summarize(&self, results: &Results) -> Summary {
        let model = &self.model;
        let start = self.progress.start_time;
        let results: Vec<_> = results.finished.values().collect();

        let warnings = model.warnings();
        let untested = model.untested();
        let notes: String = warnings.iter().map(|text| format!("warning: {text}\n")).collect();
        let mut evidence = Evidence::default();
        for subject in &untested {
            evidence.not_tested(subject);
        }

        let mut violations: Vec<_> = results
            .iter()
            .flat_map(|one| one.outcome.verdict.violations.iter().zip(one.violation_records(model)))
            .collect();
        violations.sort_by_key(|(violation, _)| violation.rule);
        let worst_dir = violations.first().map(|(_, worst)| &worst.folder);
        let see = worst_dir.map(|dir| format!("; see {dir}/{TIMELINE_FILE}")).unwrap_or_default();

        let race_warnings =
            results.iter().filter_map(|one| Some(format!("{}: {}", one.title(model), one.race_warning()?)));
        let json = make!(CheckResult {
            broken: violations.into_iter().map(|(_, record)| record).collect(),
            faults: results.iter().filter(|one| one.outcome.verdict.injection.is_some()).count(),
            fences: results.iter().map(|one| one.outcome.verdict.fences).sum(),
            hints: race_warnings.chain(warnings).map(|text| make!(Hint { text })).collect(),
            ms: start.elapsed().as_millis() as u64,
            runs: results.len(),
            scenarios: Some(results.iter().map(|one| one.record(model)).collect()),
            untested: Some(untested),
        });

        let totals = format!("{} ({}){see}", plural(results.len(), "scenario"), format_elapsed(start));
        Summary {
            unavailable: Vec::new(),
            json,
            tests: results.iter().map(|one| one.test_case(model)).collect(),
            evidence,
            notes,
            totals,
        }
    }
}
