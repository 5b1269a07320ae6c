//! The phases of a stack check: replay the saved reproducers, measure the failure detection time, perform the runs, and
//! minimize the failures.

mod reproducer_phase;

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender};
use parking_lot::{Mutex, RwLock};
use uo2cb_lab::rpc::ScheduledFault;
use uo2cb_lab::stack_process;
use uo2cb_process::json_line;
use uo2cb_protocol::{CheckViolation, StackRule, Violation};
use uo2cb_sys::error::CommandError;
use uo2cb_sys::escape::escape_path;

use super::config::{REPRODUCER_DIR, StackConfig};
use super::context::StackContext;
use super::fault_type::FaultType;
use super::generating::action_trials::selected_effects;
use super::generating::trial_timing::Timings;
use super::generating::{generator, numbered_steps, seed};
use super::minimizing::shrink::{Failure, shrink};
use super::minimizing::shrink_report::{MinimizedRun, RACE_REPEATS, write_timelines};
use super::outcome::{LastPhase, RequestKind, Run, RunOutcome};
use super::reporting::coverage::Requested;
use super::reporting::failure_text::{headline, startup_failure};
use super::reporting::report::{Report, pass_line};
use super::reporting::repro_script::script;
use super::reporting::violated_rules::FailedRun;
use super::running::parallel::execute_runs;
use super::saved_reproducers::{SavedReproducers, required_runs};
use super::schedule::{Schedule, reboots_service};
use crate::config::CommonConfig;
use crate::lab::artifact_paths::{
    FULL_TIMELINE_FILE, MINIMAL_DIR, REPRO_SCRIPT_FILE, SCHEDULE_FILE, TIMELINE_FILE, VIOLATION_FILE,
    clear_minimal,
};
use crate::lab::lab_command::probe_lab;
use crate::output_dir::owned_files;
use crate::results::summary::{Reporter, Summary};
use crate::workers::admission::AdmissionControl;
use crate::workers::cancel::Cancel;

/// The number of rules whose failures are minimized at the same time. The others wait, and then get the same time.
const PARALLEL_MINIMIZERS: usize = 2;

/// Removes the results of earlier checks for the planned seeds. Fails if a run would overwrite a file that no
/// check created.
pub(crate) fn clear_results(common: &CommonConfig, config: &StackConfig) -> Result<(), CommandError> {
    let (first, runs) = config.seeds();
    let seeds = if config.repeats() { 1 } else { runs };
    let repetitions = if config.repeats() { runs } else { 1 };
    let number = |text: &str| text.parse::<u64>().ok().filter(|number| number.to_string() == text);
    let failed = |error| CommandError::at(&common.output, error);

    let mut result = Ok(());
    for entry in fs::read_dir(&common.output).map_err(failed)? {
        let entry = entry.map_err(failed)?;
        // The directory of a run is named `SEED`. Its repetitions and minimization reruns use directories
        // that append `-N`.
        let name = entry.file_name().to_string_lossy().into_owned();
        let (seed, suffix) = match name.split_once('-') {
            Some((seed, suffix)) => (seed, Some(suffix)),
            None => (&*name, None),
        };
        let is_planned = match config.replay {
            Some(_) => seed == config.run_name(first),
            None if seed == REPRODUCER_DIR => config.seed.is_none() && suffix.is_some(),
            None => number(seed).is_some_and(|seed| seed.wrapping_sub(first) < seeds),
        };
        if !is_planned {
            continue;
        }

        let is_reused = match suffix {
            Some(suffix) if !suffix.split('-').all(|part| number(part).is_some()) => continue,
            Some(suffix) => number(suffix).is_some_and(|suffix| (2..=repetitions).contains(&suffix)),
            None => true,
        };
        let dir = entry.path();
        result = result.and(owned_files::check_lab_unchanged(&dir).and_then(|()| {
            if is_reused { owned_files::vacate(&dir, config.layout()) } else { owned_files::clear(&dir) }
        }));
    }
    result
}

/// `summary` receives the finished runs even after an error.
pub(crate) fn run(
    common: &CommonConfig,
    config: StackConfig,
    cancel: &Cancel,
    reporter: &Reporter,
    summary: &mut Summary,
) -> Result<(), CommandError> {
    let mut report = Report::new(config.nodes);
    report.ignored_rules.clone_from(&config.ignored_rules);

    let check = StackContext::new(common, config, cancel);
    let saved = SavedReproducers::open(&common.output, &check.config);
    let mut campaign = Campaign { check, reporter, saved, unminimized_files: Arc::default() };
    let result = campaign.run_and_report(&mut report);
    *summary = report.summary();
    let warnings = campaign.check.progress.describe_warnings();
    result.map_err(|error| CommandError { message: error.message + &warnings, ..error })
}

#[derive(Clone)]
struct Campaign<'a> {
    check: StackContext<'a>,
    reporter: &'a Reporter,
    saved: Option<SavedReproducers>,
    /// For each run's directory, the saved reproducer that the minimizer may replace.
    unminimized_files: Arc<Mutex<BTreeMap<PathBuf, PathBuf>>>,
}

impl Campaign<'_> {
    /// The same campaign, for runs whose times derive from another failure detection time.
    fn with_detection_time(&self, time: Option<Duration>) -> Self {
        let mut campaign = self.clone();
        campaign.check.config.detection_time = time;
        campaign
    }

    fn run_and_report(&mut self, report: &mut Report) -> Result<(), CommandError> {
        let (first, count) = self.check.config.seeds();
        stack_process::check_executable(&self.check.config.command)?;
        if !self.check.config.vm {
            self.choose_network()?;
            report.lacks_network_faults = self.check.loopback;
        }
        report.unavailable = self.unavailable_faults();

        let needs_measurement = self.check.config.detection_time.is_none()
            && self.check.config.only.as_ref().is_none_or(|only| !only.is_empty());
        let (failures, unminimized) = crossbeam_channel::unbounded();
        self.replay_saved_reproducers(report, &failures)?;
        if self.check.config.fail_fast && report.finished_runs() > 0 {
            return Ok(());
        }

        let needs_probe = self.plans_service_crash(first, count);
        let proceed =
            !needs_measurement && !needs_probe || self.run_first(first, needs_probe, report, &failures)?;
        report.detection_time = self.check.config.detection_time;

        report.requested = self.requested(first)?;

        self.run_seeds(first, if proceed { count } else { 0 }, report, failures, &unminimized)
    }

    /// The kinds of fault that are missing although the user has not chosen single types or steps.
    fn unavailable_faults(&self) -> Vec<String> {
        let StackContext { config, has_chosen_faults, .. } = &self.check;
        let wants_all_faults = config.available_faults || !has_chosen_faults;
        if !wants_all_faults || config.replay.is_some() {
            return Vec::new();
        }

        let mut kinds = Vec::new();
        if self.check.loopback {
            kinds.push("network faults".into());
        }
        if config.vm {
            kinds.push("the faults that --vm does not support".into());
        }
        kinds
    }

    /// What the options ask the runs to exercise.
    fn requested(&self, first_seed: u64) -> Result<Requested, CommandError> {
        let config = &self.check.config;
        let steps = match (&config.replay, &config.only) {
            (Some(schedule), _) => Some(schedule.steps.clone()),
            (None, Some(numbers)) => {
                Some(numbered_steps::select(first_seed, config, self.check.detection_time(), numbers)?)
            }
            (None, None) => None,
        };

        let mut types = config.faults.clone();
        types.retain(|kind| *kind != FaultType::PartitionGroups || config.nodes >= 4);
        Ok(Requested {
            steps,
            types,
            has_chosen_types: self.check.has_chosen_faults,
            has_workload: config.regions > 0,
            has_service: config.service.is_some(),
            service_restart_error: Arc::clone(&self.check.service_restart_error),
            has_vms: config.vm,
            has_few_runs: config.seeds().1 < seed::SEEDS_PER_TABLE && config.max_concurrent_faults.is_none(),
            effects: selected_effects(config),
        })
    }

    /// Whether one of the generated schedules crashes the service.
    fn plans_service_crash(&self, first_seed: u64, count: u64) -> bool {
        let config = &self.check.config;
        let has_crash = |index| {
            self.plan_run(first_seed, index, None).steps.iter().any(|step| reboots_service(&step.fault))
        };
        config.service.is_some()
            && config.replay.is_none()
            && config.only.is_none()
            && (0..count.min(seed::SEEDS_PER_TABLE)).any(has_crash)
    }

    /// Performs a run without generated faults, which measures the stack's failure detection time unless that is known.
    /// Returns false if that run already violates a rule.
    fn run_first(
        &mut self,
        first_seed: u64,
        probes_service_restart: bool,
        report: &mut Report,
        failures: &Sender<Failure>,
    ) -> Result<bool, CommandError> {
        let (summary, last_phase) = match self.check.config.detection_time {
            None => ("measuring the stack's failure detection time", LastPhase::FinalKill),
            Some(_) => ("testing whether the service can start twice", LastPhase::Recovery),
        };
        self.check.progress.set_summary(summary);
        let run = Run {
            idle_time: Duration::ZERO,
            last_phase,
            probes_service_restart,
            ..self.plan_run(first_seed, 0, Some(&[]))
        };

        let mut detection_time = None;
        let mut violated = false;
        execute_runs(
            &self.check,
            self.check.cancel,
            &AdmissionControl::new(),
            [run].into_iter(),
            || {},
            |run, outcome| {
                detection_time = outcome.detection_time;
                violated = !outcome.violations.is_empty();
                if violated {
                    return self.record_outcome(&run, &outcome, report, failures);
                }
                // The first seed reuses the directory.
                report.add_warnings("the run before the seeds", run.seed, &outcome);
                Ok(())
            },
        )?;

        if let Some(time) = detection_time {
            // Round up to tenths of a second, so that the value in use equals the printed value.
            let detection_time = Duration::from_millis((time.as_millis() as u64).next_multiple_of(100));
            self.check.config.detection_time = Some(detection_time);
            let text = format!("measured failure detection time: {:.1} s\n", detection_time.as_secs_f64());
            self.reporter.print_if_noninteractive(&text);
        }
        Ok(!violated)
    }

    /// Performs the runs. Beside them, minimizes the failures that they send. No further run starts meanwhile.
    fn run_seeds(
        &self,
        first_seed: u64,
        count: u64,
        report: &mut Report,
        failures: Sender<Failure>,
        unminimized: &Receiver<Failure>,
    ) -> Result<(), CommandError> {
        let minimizing = RwLock::new(());
        let minimize_all = || {
            let mut results = Vec::new();
            for failure in unminimized {
                // A waiting run must not delay the second minimizer.
                let _turn = minimizing.read_recursive();
                let result = self.with_detection_time(Some(failure.detection_time)).minimize(&failure);
                results.push((failure, result));
            }
            results
        };
        // Two minimizers that share few jobs would both run out of time.
        let minimizer_count = if self.check.common.jobs.is_some() { 1 } else { PARALLEL_MINIMIZERS };

        thread::scope(|scope| {
            // The minimizers end when the sender is dropped, which must also happen after an error.
            let failures = failures;
            let mut minimizers = Vec::new();
            for _ in 0..minimizer_count {
                let started = thread::Builder::new().spawn_scoped(scope, minimize_all);
                minimizers.push(
                    started.map_err(|error| CommandError::new(format!("cannot start a thread: {error}")))?,
                );
            }

            let result = self.execute_seeds(first_seed, count, report, &failures, &minimizing);
            drop(failures);

            // Save the results now, because the user or a CI timeout may interrupt the minimization.
            let result = result.and_then(|()| self.reporter.update_junit(&report.summary(), true));
            for minimizer in minimizers {
                // The panic hook has already printed the message of a panic.
                for (failure, reproducer) in minimizer.join().unwrap_or_default() {
                    self.record_reproducer(&failure, reproducer, report);
                }
            }
            self.check.progress.set_summary("");
            result
        })
    }

    /// A run starts only while no minimizer holds the lock `minimizing`.
    fn execute_seeds(
        &self,
        first_seed: u64,
        count: u64,
        report: &mut Report,
        failures: &Sender<Failure>,
        minimizing: &RwLock<()>,
    ) -> Result<(), CommandError> {
        let total = report.finished_runs() + count;
        let show_progress = |report: &Report| {
            if !minimizing.is_locked() {
                self.check.progress.set_summary(&report.progress(total));
            }
        };
        show_progress(report);

        let cancel = self.check.cancel.child(None);
        let steps = report.requested.steps.clone();
        let runs = (0..count).map(|run| self.plan_run(first_seed, run, steps.as_deref()));
        let wait_for_minimizers = || drop(minimizing.write());
        let admission = AdmissionControl::for_stack_check();

        execute_runs(&self.check, &cancel, &admission, runs, wait_for_minimizers, |run, outcome| {
            self.record_outcome(&run, &outcome, report, failures)?;
            show_progress(report);
            if self.check.config.fail_fast && !outcome.violations.is_empty() {
                cancel.request();
            }
            Ok(())
        })
    }

    fn record_reproducer(&self, failure: &Failure, result: Result<MinimizedRun, &str>, report: &mut Report) {
        let Failure { run, rule, .. } = failure;
        match result {
            Ok(reproducer) => {
                report.violated_rules.set_reproducer(rule, Ok(reproducer.text(&self.check, run)));
                report.set_reproducer(run, reproducer.record);
            }
            Err(why) => {
                report
                    .violated_rules
                    .set_reproducer(rule, Err(format!("no reproducer for seed {}: {why}", run.seed)));
            }
        }
    }

    /// Searches for a minimal set of faults, and saves it, or says why there is none. The violation counts in either
    /// case, so an error is only reported.
    fn minimize(&self, failure: &Failure) -> Result<MinimizedRun, &'static str> {
        let run = &failure.run;
        // The time limit must not begin while the unfinished seeds have all jobs.
        drop(self.check.jobs.take());
        let (mut reproducer, mut error) = shrink(&self.check, failure);
        self.check.progress.set_summary("");

        if let Some(found) = &reproducer {
            if let Err(save_error) = self.save_reproducer(run, found) {
                reproducer = None;
                error.get_or_insert(save_error);
            }
        }

        if let Some(error) = &error {
            CommandError::new(format!("minimization stopped: {}", error.message)).report();
        }
        if let Some(reproducer) = reproducer {
            return Ok(reproducer);
        }

        // After an error, the files stay.
        let _ = owned_files::rewrite(&run.dir, &[MINIMAL_DIR], || {
            clear_minimal(&run.dir, self.check.config.nodes);
            Ok(())
        });

        if error.is_some() {
            return Err("the minimization stopped before the violation recurred");
        }
        Err(
            "the violation did not recur within the time limit; it depends on timing, or the host was overloaded",
        )
    }

    fn save_reproducer(&self, run: &Run, reproducer: &MinimizedRun) -> Result<(), CommandError> {
        let title = headline(&reproducer.record.rule, &reproducer.title(run));
        let files = [SCHEDULE_FILE, REPRO_SCRIPT_FILE, TIMELINE_FILE, FULL_TIMELINE_FILE];
        owned_files::rewrite(&run.dir, &files, || {
            self.write_schedule(run, &reproducer.steps, &title)?;
            write_timelines(&self.check, run)
        })?;
        self.save_for_next_check(run, &reproducer.steps, required_runs(&reproducer.record), true)
    }

    /// Replaces the schedule that was saved for the same run.
    fn save_for_next_check(
        &self,
        run: &Run,
        steps: &[ScheduledFault],
        runs: u64,
        is_minimized: bool,
    ) -> Result<(), CommandError> {
        let Some(saved) = &self.saved else { return Ok(()) };
        let file = saved.add(&self.schedule_of(run, steps), runs, is_minimized)?;
        let earlier = self
            .unminimized_files
            .lock()
            .insert(run.dir.clone(), file.clone())
            .or(run.unminimized_file.clone());
        if let Some(earlier) = earlier.filter(|earlier| *earlier != file) {
            saved.remove(&earlier);
        }
        Ok(())
    }

    /// Announces and saves a violation immediately, without waiting for the other runs. Sends the first violation of
    /// each rule to the minimizers.
    fn record_outcome(
        &self,
        run: &Run,
        outcome: &RunOutcome,
        report: &mut Report,
        failures: &Sender<Failure>,
    ) -> Result<(), CommandError> {
        self.check_start(report, run, outcome)?;

        let Some(((text, record), violation)) = report.add(run, outcome).zip(outcome.violations.first())
        else {
            owned_files::seal(&run.dir);
            self.reporter.print_if_noninteractive(&pass_line(run, outcome));
            return self.reporter.update_junit(&report.summary(), false);
        };

        let rule = violation.stack_rule();
        let steps = outcome.steps_before(violation);
        let is_first = !report.violated_rules.contains(&rule);
        let is_new = is_first && run.reproducer_runs.is_none();
        // With `--fail-fast`, a reproducer that still fails ends the check at once.
        let is_overdue = is_first && run.unminimized_file.is_some() && !self.check.config.fail_fast;
        let will_minimize = self.check.config.minimizes() && !steps.is_empty() && (is_new || is_overdue);
        report.violated_rules.add(
            rule.clone(),
            run.seed,
            FailedRun::new(&self.check, run, outcome, violation),
        );

        let mut saved = self.save_violation(run, &record, &steps, will_minimize);
        owned_files::seal(&run.dir);
        if is_new {
            // Nothing is known yet of how often these steps fail.
            let runs = RACE_REPEATS.min(self.check.config.seeds().1);
            saved = saved.and_then(|()| self.save_for_next_check(run, &steps, runs, false));
        }
        self.reporter.print(&text);
        saved.and(self.reporter.update_junit(&report.summary(), false))?;

        if will_minimize {
            self.check.minimized_rules.lock().push(rule);
            let detection_time = self.check.detection_time();
            let failure = Failure::new(run, outcome, violation, report.longest_idle_time, detection_time);
            // The receiver outlives all runs.
            let _ = failures.send(failure);
        }
        Ok(())
    }

    /// Saves a violation in the run's directory. Unless the run is a replay, also saves the `steps` that led to it.
    fn save_violation(
        &self,
        run: &Run,
        violation: &CheckViolation,
        steps: &[ScheduledFault],
        will_minimize: bool,
    ) -> Result<(), CommandError> {
        // The reproducer will replace the run's timeline.
        if will_minimize {
            let copy = run.dir.join(FULL_TIMELINE_FILE);
            fs::copy(run.dir.join(TIMELINE_FILE), &copy).map_err(|error| CommandError::at(&copy, error))?;
        }

        let path = run.dir.join(VIOLATION_FILE);
        fs::write(&path, json_line(violation)).map_err(|error| CommandError::at(&path, error))?;

        if self.check.config.replay.is_some() {
            return Ok(());
        }
        let title = format!("seed {}: {}", run.seed, headline(&violation.rule, &violation.text));
        self.write_schedule(run, steps, &title)
    }

    /// Falls back to loopback if nodes cannot have their own network namespaces. Network faults cannot be
    /// injected on loopback.
    fn choose_network(&mut self) -> Result<(), CommandError> {
        let supported = uo2cb_lab::Selection::check_network_namespaces();
        let Err(error) = supported.and_then(|()| probe_lab(&self.check.common.output, "namespaces")) else {
            return Ok(());
        };

        if self.check.config.service.is_some() {
            return Err(CommandError::new(format!("--service needs network namespaces: {}", error.message)));
        }

        // If a loopback lab fails as well, the problem is unrelated to network namespaces.
        probe_lab(&self.check.common.output, "loopback")?;
        self.check.loopback = true;

        if self.check.may_skip_network_faults {
            self.check.config.faults.retain(|kind| !kind.is_network_fault());
        }
        if !self.check.config.faults.iter().any(|kind| kind.is_network_fault()) {
            return Ok(());
        }

        let why = error.message;
        if self.check.config.replay.is_some() {
            return Err(CommandError::new(format!("cannot inject the schedule's network faults: {why}")));
        }
        Err(CommandError::new(format!(
            "cannot inject network faults: {why}; to skip them, use --faults available"
        )))
    }

    /// Plans the run with the zero-based `index`. `chosen_steps` replace the generated ones.
    fn plan_run(&self, first_seed: u64, index: u64, chosen_steps: Option<&[ScheduledFault]>) -> Run {
        let config = &self.check.config;
        let repetition = if config.repeats() { index } else { 0 };
        let seed = first_seed.wrapping_add(index - repetition);

        let mut steps = match chosen_steps {
            Some(steps) => steps.to_vec(),
            None => generator::plan(seed, config, self.check.detection_time()),
        };
        if chosen_steps.is_none() {
            self.check.omit_service_crashes(&mut steps);
        }
        let final_kill = match &config.replay {
            Some(schedule) => schedule.final_kill,
            None => seed::final_kill(seed, config.nodes),
        };
        let timings = match &config.replay {
            Some(_) => Timings::new(),
            None => generator::timings(seed, config, self.check.detection_time()),
        };

        let name = config.run_name(seed);
        let dir = if repetition > 0 { format!("{name}-{}", repetition + 1) } else { name };
        Run {
            seed,
            steps,
            timings,
            final_kill,
            dir: self.check.common.output.join(dir),
            is_exact: chosen_steps.is_some(),
            idle_time: seed::schedule_length(self.check.detection_time()),
            keep: true,
            ..Run::default()
        }
    }

    /// Stops the check with an error if the stack has never started, or its mount helper has always failed.
    /// Injected faults cannot be the cause of such a failure.
    fn check_start(&self, report: &Report, run: &Run, outcome: &RunOutcome) -> Result<(), CommandError> {
        let is_start = |first: &&Violation| match first.stack_rule() {
            StackRule::Start => !report.started,
            // A reproducer may consist of the one request that fails.
            StackRule::Join | StackRule::Leave
                if report.requested.steps.is_none() && run.reproducer_runs.is_none() =>
            {
                let joins =
                    report.exercised.count(RequestKind::Join) + outcome.completed(RequestKind::Join).count();
                joins == 0 && outcome.requests.iter().any(|request| request.failure.is_some())
            }
            _ => false,
        };

        let Some(first) = outcome.violations.first().filter(is_start) else { return Ok(()) };
        let why = startup_failure(first, run, outcome, self.check.config.nodes);
        Err(CommandError::new(format!("{why}; see {}", escape_path(&run.dir))))
    }

    fn schedule_of(&self, run: &Run, steps: &[ScheduledFault]) -> Schedule {
        Schedule {
            nodes: self.check.config.nodes,
            regions: self.check.config.regions,
            seed: run.seed,
            detection_time: Some(self.check.detection_time()),
            final_kill: run.final_kill,
            timeout: self.check.config.timeout,
            reboot_delay: self.check.config.reboot_delay,
            ignored_rules: self.check.config.ignored_rules.clone(),
            steps: steps.to_vec(),
        }
    }

    /// Saves `steps` as the schedule of `run`. For process nodes, also writes the script that replays it.
    fn write_schedule(&self, run: &Run, steps: &[ScheduledFault], title: &str) -> Result<(), CommandError> {
        let schedule = self.schedule_of(run, steps);
        let path = run.dir.join(SCHEDULE_FILE);
        fs::write(&path, schedule.to_string()).map_err(|error| CommandError::at(&path, error))?;
        if self.check.config.vm {
            return Ok(());
        }

        let path = run.dir.join(REPRO_SCRIPT_FILE);
        let failed = |error: std::io::Error| CommandError::at(&path, error);
        fs::write(&path, script(&self.check, title, &schedule).map_err(failed)?).map_err(failed)?;
        fs::set_permissions(&path, Permissions::from_mode(0o755)).map_err(failed)
    }
}
