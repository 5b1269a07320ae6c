//! `uo2cb fail-each`: a controlled experiment on the error paths of one command.
//!
//! *Control runs* have no fault. They show which calls the command makes, what it leaves, and what varies by itself
//! (`baseline`). Each further run fails one call (`fault`), and `rules` compares it with the control runs.
//!
//! A run takes three processes. This one prepares a directory (`launcher`) and starts itself with `--trial`. That
//! process is a `uo2cb run`, and starts itself in the sandbox with `--in-sandbox` (`trial`).

mod baseline;
mod config;
mod crash_reports;
mod disks;
mod execution;
mod expected_text;
mod fault;
mod ignored;
mod launcher;
mod output_lines;
mod report;
mod rules;
mod run_dir;
mod runtime_hooks;
mod sandbox_config;
mod state;
#[cfg(test)]
mod tests;
mod trial;

use std::thread;
use std::time::{Duration, Instant, UNIX_EPOCH};

use parking_lot::Mutex;
use uo2cb_process::plural;
use uo2cb_protocol::FailEachResult;
use uo2cb_protocol::verdict::Evidence;
use uo2cb_sys::error::CommandError;

use self::baseline::Baseline;
pub use self::config::Config;
pub use self::disks::region_disk;
use self::execution::Exit;
use self::fault::{Fault, Persistence, Target};
pub use self::ignored::IgnoredRule;
use self::launcher::Launcher;
use self::report::{Report, Run, SHARED_FILES_HINT};
pub use self::rules::Rule;
pub use self::run_dir::RunDir;
pub use self::sandbox_config::{Disk, SandboxConfig};
use self::trial::Trial;
pub use self::trial::{Commands, perform_trial};
use crate::results::summary::{Reporter, Summary};
use crate::workers::cancel::Cancel;
use crate::workers::parallel::run_parallel;

/// Each call needs a sandbox of its own, so a command that polls the tree would take too long.
const MAX_CALLS: usize = 2_000;
/// How often the control run with the runtime hooks is repeated before they are blamed for an omitted call.
/// Calls can vary by chance, so a call counts as missing only if nine control runs with the hooks all lack it.
const MAX_HOOKED_REPETITIONS: usize = 8;

/// Runs the check and prints its results. The error has exit status 1 for FAIL and 3 for INCONCLUSIVE.
pub fn run(config: &Config, cancel: &Cancel) -> Result<(), CommandError> {
    let started = Instant::now();
    let reporter = Reporter { json: config.json, junit: config.junit.clone() };
    let mut summary = Summary::default();
    let mut report = Report::new(config);

    let result = reporter
        .start_junit::<FailEachResult>()
        .and_then(|()| run_all(config, cancel, &mut report, &mut summary));
    reporter.print(&report.text());
    if result.is_ok() && config.only.is_none() {
        report.warn_of_unused_patterns();
    }

    summary.json.ms = started.elapsed().as_millis() as u64;
    summary.totals = format!(
        "{} ({}, {}, {:.1} s{})",
        plural(summary.tests.len(), "run"),
        plural(summary.json.calls, "call"),
        config.errno,
        started.elapsed().as_secs_f64(),
        report.ignored_text()
    );
    reporter.conclude(summary, result.err())
}

fn run_all(
    config: &Config,
    cancel: &Cancel,
    report: &mut Report<'_>,
    summary: &mut Summary<FailEachResult>,
) -> Result<(), CommandError> {
    let selection = fault::selection(&config.calls, &config.errno)?;
    let mut launcher = Launcher::new(config, cancel)?;
    let controls = first_control_runs(config, &mut launcher, &mut summary.evidence)?;
    let baseline = Baseline::new(&controls, &config.commands.command);

    let mut targets = Target::list(&controls, &baseline, &selection, &config.errno)?;
    if targets.is_empty() {
        return Err(CommandError::new("the command made no matching call on the tree"));
    }

    let mut only = None;
    if let Some(rules) = &config.only {
        let Some(fault) = Fault::find(&targets, rules) else {
            return Err(CommandError::new(format!("--only {rules}: the command makes no such call")));
        };
        targets = vec![fault.target.clone()];
        only = Some(fault);
    }

    if targets.len() > MAX_CALLS {
        return Err(CommandError::new(format!(
            "the command made {} calls, and the limit is {MAX_CALLS}; select some with --calls",
            targets.len()
        )));
    }
    summary.json.calls = targets.len();
    report::add_limits(summary, config, &baseline);

    let mut unused_faults: Vec<_> = config.sandbox.call_faults.iter().map(ToString::to_string).collect();
    unused_faults.extend(controls[0].setup_faults.iter().cloned());
    let mut mark_used = |trial: &Trial| {
        unused_faults.retain(|rule| trial.calls.iter().all(|call| call.injected.as_ref() != Some(rule)));
    };
    mark_used(&controls[0]);

    let experiment = Experiment { config, launcher, controls: Mutex::new(controls) };
    let jobs = if config.sandbox.is_independent { config.jobs } else { 1 };
    let mut add_runs = |runs: Vec<Run>| {
        for run in runs {
            if let Ok(trial) = &run.trial {
                mark_used(trial);
            }
            report.add(&run, summary);
        }
        Ok(())
    };
    match only {
        Some(fault) => add_runs(vec![experiment.inject(fault)?])?,
        None => {
            run_parallel(jobs, None, targets.iter(), |target| experiment.test(target, &targets), add_runs)?
        }
    }

    report::add_memory_checker_limits(summary, config);
    if config.only.is_none() {
        for rule in unused_faults {
            let why = || format!("the call fault {rule} was never injected; correct or remove it");
            summary.evidence.request(false, why);
        }
    }
    Ok(())
}

/// Returns two control runs. Leaves the runtime hooks enabled only if the command has the same result without them.
///
/// Only the second of the three runs has the hooks' variables. If that run fails, keeps omitting a call or leaves
/// another state than the other two, the variables may have disabled a wrapper's default.
fn first_control_runs(
    config: &Config,
    launcher: &mut Launcher<'_>,
    evidence: &mut Evidence,
) -> Result<Vec<Trial>, CommandError> {
    let first = control_run(launcher)?;

    // Start in another second, so that names and values with the time of day differ.
    let now = UNIX_EPOCH.elapsed().unwrap_or_default();
    thread::sleep(Duration::from_secs(now.as_secs() + 1) - now);

    launcher.uses_hooks = true;
    let with_hooks = control_run(launcher);
    launcher.uses_hooks = false;
    let mut controls = vec![first, control_run(launcher)?];

    let baseline = Baseline::new(&controls, &config.commands.command);
    launcher.uses_hooks = true;
    let repetitions = (0..MAX_HOOKED_REPETITIONS).map_while(|_| control_run(launcher).ok());
    if let Some(trial) =
        with_hooks.ok().filter(|trial| rules::has_usual_result(&baseline, trial, repetitions))
    {
        if !rules::has_usual_output(&baseline, &trial) {
            evidence.not_tested(runtime_hooks::LOST_DEFAULTS);
        }
        // The baseline must have the reports that the hooks add to a run without a fault, and only those.
        controls[0].hooked_python_files.clone_from(&trial.hooked_python_files);
        controls[1] = trial;
    } else {
        launcher.uses_hooks = false;
        evidence.not_tested(runtime_hooks::LIMIT);
    }
    Ok(controls)
}

fn control_run(launcher: &Launcher<'_>) -> Result<Trial, CommandError> {
    let trial = launcher.run(None)?;
    let why = if trial.command.exit != Exit::Status(0) {
        format!("the command {}", trial.command.summary())
    } else if let Some(check) = trial.failed_check() {
        format!("the check command {}", check.summary())
    } else if trial.omitted_calls > 0 {
        format!("the command makes more than {} calls on the tree", trial.calls.len())
    } else {
        return Ok(trial);
    };

    Err(CommandError::new(if launcher.started_runs() == 1 {
        format!("even without a fault, {why}")
    } else {
        format!("in a later run without a fault, {why}; {SHARED_FILES_HINT}")
    }))
}

struct Experiment<'a> {
    config: &'a Config,
    launcher: Launcher<'a>,
    /// The first two control runs, and the latest one.
    controls: Mutex<Vec<Trial>>,
}

impl Experiment<'_> {
    fn test(&self, target: &Target, all: &[Target]) -> Result<Vec<Run>, CommandError> {
        let mut runs = Vec::new();
        if target.can_fail_once() {
            runs.push(self.inject(target.fault(Persistence::Once))?);
        }
        let is_repeated =
            |once: &Run| once.trial.as_ref().is_ok_and(|trial| target.needs_lasting_fault(trial));
        if runs.iter().all(is_repeated) {
            runs.push(self.inject(target.fault(Persistence::Lasting))?);
        }

        let harmless = runs.last().filter(|run| run.findings.as_ref().is_some_and(Vec::is_empty));
        if let Some(fault) =
            harmless.and_then(|run| run.fault.with_last_change(all, run.trial.as_ref().ok()?))
        {
            runs.push(self.inject(fault)?);
        }
        Ok(runs)
    }

    fn inject(&self, fault: Fault) -> Result<Run, CommandError> {
        let started = Instant::now();
        let trial = self.launcher.run(Some(&fault));
        self.launcher.cancel.check()?;
        let mut run = Run {
            fault,
            trial: trial.map_err(|error| error.message),
            findings: None,
            note: None,
            has_only_added_lines: false,
            excused_removals: Vec::new(),
            presumed_error_messages: Vec::new(),
            is_output_too_long: false,
            duration: Duration::ZERO,
        };
        self.apply_rules(&mut run);

        // The first control runs can agree by chance, as on the minute. So confirm a difference with a new one.
        let mut rules = run.findings.iter().flatten().map(|finding| finding.rule);
        let has_disks = !self.config.sandbox.disks.is_empty();
        let needs_confirmation = |rule| {
            !self.config.ignores(rule, &run.fault)
                && (has_disks || matches!(rule, Rule::WrongState | Rule::WrongOutput))
        };
        if rules.any(needs_confirmation) {
            // A run that has damaged a shared file can make the control run fail. Its findings still stand.
            if let Ok(control) = control_run(&self.launcher) {
                let mut controls = self.controls.lock();
                controls.truncate(2);
                controls.push(control);
            }
            self.launcher.cancel.check()?;
            self.apply_rules(&mut run);
        }

        run.duration = started.elapsed();
        Ok(run)
    }

    fn apply_rules(&self, run: &mut Run) {
        let Ok(trial) = &run.trial else { return };
        let baseline = Baseline::new(&self.controls.lock(), &self.config.commands.command);
        if run.fault.was_reached(trial, &baseline) {
            run.findings = Some(rules::check_trial(&baseline, &run.fault, trial));
            run.note = rules::possible_crash(&baseline, trial);
            run.has_only_added_lines = rules::has_only_added_lines(&baseline, &trial.command);
            run.excused_removals = rules::excused_removals(&baseline, &run.fault, trial);
            run.presumed_error_messages =
                rules::presumed_error_messages(&baseline, &run.fault, &trial.command);
            run.is_output_too_long = baseline.is_stdout_truncated;
        }
    }
}
