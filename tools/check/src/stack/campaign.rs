//! The phases of a stack check: measure the failure detection time, perform the runs, and minimize the first failure.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::thread;
use std::time::Duration;

use parking_lot::Mutex;
use uo2cb_lab::rpc::Goal;
use uo2cb_process::{json_line, set_progress_line};
use uo2cb_protocol::{CheckViolation, Reproducer, StackRule, Violation};
use uo2cb_sys::error::CommandError;
use uo2cb_sys::escape::escape_path;

use super::config::StackConfig;
use super::context::StackContext;
use super::fault_type::FaultType;
use super::generator::plan;
use super::outcome::{Run, RunOutcome};
use super::parallel::execute_runs;
use super::report::{Report, headline, pass_line, startup_failure};
use super::repro_script::{FinalKill, script};
use super::shrink::shrink;
use super::shrink_report::{rerun_line, write_timelines};
use crate::artifact_paths::{
    FULL_TIMELINE_FILE, REPRO_SCRIPT_FILE, TIMELINE_FILE, VIOLATION_FILE, clear_minimal,
};
use crate::cancel::Cancel;
use crate::config::CommonConfig;
use crate::lab_command::probe_lab;
use crate::summary::{Reporter, Summary};
use crate::{owned_files, stack_process};

/// Removes the results of earlier checks for the planned seeds. Fails if a run would overwrite a file that no
/// check created.
pub(crate) fn clear_results(common: &CommonConfig, config: &StackConfig) -> Result<(), CommandError> {
    let (first, runs) = config.seeds();
    let (seeds, repetitions) = if config.repeats() { (1, runs) } else { (runs, 1) };
    let number = |text: &str| text.parse::<u64>().ok().filter(|number| number.to_string() == text);
    let failed = |error| CommandError::at(&common.output, error);

    let mut result = Ok(());
    for entry in fs::read_dir(&common.output).map_err(failed)? {
        let entry = entry.map_err(failed)?;
        // The directory of a run is named `SEED`. Its repetitions and minimization trials use directories
        // named `SEED-N`.
        let name = entry.file_name().to_string_lossy().into_owned();
        let (seed, suffix) =
            name.split_once('-').map_or((&*name, None), |(seed, suffix)| (seed, Some(suffix)));
        if number(seed).is_none_or(|seed| seed.wrapping_sub(first) >= seeds) {
            continue;
        }

        let cleared = match suffix.map(number) {
            Some(None) => Ok(()),
            Some(Some(suffix)) if !(2..=repetitions).contains(&suffix) => owned_files::clear(&entry.path()),
            _ => owned_files::vacate(&entry.path(), config.layout()),
        };
        result = result.and(cleared);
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
    let mut campaign = Campaign { check: StackContext::new(common, config, cancel), reporter };
    let mut report = Report::new();
    let result = campaign.run_and_report(&mut report);
    *summary = report.summary();
    result
}

struct Campaign<'a> {
    check: StackContext<'a>,
    reporter: &'a Reporter,
}

impl Campaign<'_> {
    fn run_and_report(&mut self, report: &mut Report) -> Result<(), CommandError> {
        let (first, count) = self.check.config.seeds();
        stack_process::check_executable(&self.check.config.command)?;
        if !self.check.config.vm {
            self.choose_network()?;
            report.lacks_network_faults = self.check.loopback;
        }

        let needs_measurement = self.check.config.detection_time.is_none()
            && self.check.config.only.as_ref().is_none_or(|only| !only.is_empty());
        let proceed = !needs_measurement || self.measure_detection_time(first, report)?;
        report.detection_time = self.check.config.detection_time;

        self.run_seeds(first, if proceed { count } else { 0 }, report)
    }

    /// Measures the stack's failure detection time in a run without generated faults. Returns false if that
    /// run already violates a rule.
    fn measure_detection_time(&mut self, first_seed: u64, report: &mut Report) -> Result<bool, CommandError> {
        set_progress_line("measuring the stack's failure detection time");
        let dir = self.check.common.output.join(first_seed.to_string());
        let run = Run { seed: first_seed, faults: Vec::new(), dir, trial: false, keep: true };
        let mut detection_time = None;
        let mut violated = false;
        execute_runs(
            &self.check,
            [run].into_iter(),
            || {},
            |run, outcome| {
                detection_time = outcome.detection_time;
                violated = !outcome.violations.is_empty();
                if violated { self.record_outcome(&run, &outcome, report) } else { Ok(()) }
            },
        )?;

        // Round up to tenths of a second, so that the value in use equals the printed value.
        self.check.config.detection_time =
            detection_time.map(|time| Duration::from_millis((time.as_millis() as u64).next_multiple_of(100)));
        if let Some(detection_time) = self.check.config.detection_time {
            let text = format!("measured failure detection time: {:.1} s\n", detection_time.as_secs_f64());
            self.reporter.print_if_noninteractive(&text);
        }
        Ok(!violated)
    }

    /// Performs the runs, and minimizes the first failure beside them. No further run starts until that is done.
    fn run_seeds(&self, first_seed: u64, count: u64, report: &mut Report) -> Result<(), CommandError> {
        let minimizing = Mutex::new(());
        let minimize = |run: Run, violation: Violation| {
            let _turn = minimizing.lock();
            self.minimize(&run, &violation).map(|reproducer| (run.seed, reproducer))
        };

        thread::scope(|scope| {
            let mut minimizer = None;
            let mut start_minimizer = |report: &Report| {
                let Some((run, violation)) = report.first_failure.clone() else { return Ok(()) };
                if minimizer.is_none() && self.check.config.minimizes() {
                    let started = thread::Builder::new().spawn_scoped(scope, || minimize(run, violation));
                    minimizer = Some(
                        started
                            .map_err(|error| CommandError::new(format!("cannot start a thread: {error}")))?,
                    );
                }
                Ok::<_, CommandError>(())
            };
            // The run that measures the detection time may have failed already.
            start_minimizer(report)?;

            set_progress_line(&report.progress(count));
            let runs = (0..count).map(|run| self.plan_run(first_seed, run));
            let wait_for_minimizer = || drop(minimizing.lock());
            let mut result = execute_runs(&self.check, runs, wait_for_minimizer, |run, outcome| {
                self.record_outcome(&run, &outcome, report)?;
                set_progress_line(&report.progress(count));
                start_minimizer(report)
            });

            if let Some(minimizer) = minimizer {
                // Save the results now, because the user or a CI timeout may interrupt the minimization.
                result = result.and_then(|()| self.reporter.update_junit(&report.summary(), true));
                // The panic hook has already printed the message of a panic.
                if let Ok(Some((seed, reproducer))) = minimizer.join() {
                    report.set_reproducer(seed, reproducer);
                }
            }
            set_progress_line("");
            result
        })
    }

    /// The violation still counts if the minimization fails, so this only reports an error.
    fn minimize(&self, run: &Run, violation: &Violation) -> Option<Reproducer> {
        match self.shrink(run, violation) {
            Ok(reproducer) => reproducer,
            Err(error) => {
                clear_minimal(&run.dir, self.check.config.nodes);
                CommandError::new(format!("minimization stopped: {}", error.message)).report();
                None
            }
        }
    }

    /// Prints and saves a violation immediately, without waiting for the other runs.
    fn record_outcome(
        &self,
        run: &Run,
        outcome: &RunOutcome,
        report: &mut Report,
    ) -> Result<(), CommandError> {
        self.check_start(report, run, outcome)?;
        // Choose the timeline that the report refers to. If this run will be minimized, `TIMELINE_FILE` will
        // be overwritten, and only `FULL_TIMELINE_FILE` will match the times printed now.
        let will_minimize = self.check.config.minimizes() && report.first_failure.is_none();
        let page = if will_minimize { FULL_TIMELINE_FILE } else { TIMELINE_FILE };
        let Some((text, violation)) = report.add(run, outcome, page) else {
            self.reporter.print_if_noninteractive(&pass_line(run, outcome));
            return self.reporter.update_junit(&report.summary(), false);
        };

        let saved = self.save_violation(run, outcome, &violation, page);
        self.reporter.print(&text);
        let updated = self.reporter.update_junit(&report.summary(), false);
        saved.and(updated)
    }

    /// Saves a violation in the run's directory. For process nodes, also writes a script that reproduces the
    /// violation. `page` is the file name of the run's timeline.
    fn save_violation(
        &self,
        run: &Run,
        outcome: &RunOutcome,
        violation: &CheckViolation,
        page: &str,
    ) -> Result<(), CommandError> {
        if page == FULL_TIMELINE_FILE {
            let copy = run.dir.join(FULL_TIMELINE_FILE);
            fs::copy(run.dir.join(TIMELINE_FILE), &copy).map_err(|error| CommandError::at(&copy, error))?;
        }

        let path = run.dir.join(VIOLATION_FILE);
        fs::write(&path, json_line(violation)).map_err(|error| CommandError::at(&path, error))?;

        if self.check.config.vm {
            return Ok(());
        }
        let title = format!("seed {}: {}", run.seed, headline(&violation.rule, &violation.text));
        self.write_script(&Run { trial: !outcome.killed_permanently, ..run.clone() }, &title)
    }

    /// Falls back to loopback if nodes cannot have their own network namespaces. Network faults cannot be
    /// injected on loopback.
    fn choose_network(&mut self) -> Result<(), CommandError> {
        let supported = uo2cb_lab::Selection::check_network_namespaces();
        let Err(error) = supported.and_then(|()| probe_lab(&self.check.common.output, "namespaces")) else {
            return Ok(());
        };
        // If a loopback lab fails as well, the problem is unrelated to network namespaces.
        probe_lab(&self.check.common.output, "loopback")?;
        self.check.loopback = true;
        if !self.check.config.faults.iter().any(|kind| kind.is_network_fault()) {
            return Ok(());
        }
        let supported = FaultType::all(false).into_iter().filter(|kind| !kind.is_network_fault());
        let supported: Vec<_> = supported.map(FaultType::name).collect();
        let why = error.message;
        let supported = supported.join(",");
        Err(CommandError::new(format!(
            "cannot inject network faults: {why}; to skip them, use --faults {supported}"
        )))
    }

    /// `index` is zero-based.
    fn plan_run(&self, first_seed: u64, index: u64) -> Run {
        let config = &self.check.config;
        let repetition = if config.repeats() { index } else { 0 };
        let seed = first_seed.wrapping_add(index - repetition);
        let faults = plan(seed, config, self.check.detection_time());
        let dir = if repetition > 0 { format!("{seed}-{}", repetition + 1) } else { seed.to_string() };
        Run { seed, faults, dir: self.check.common.output.join(dir), trial: false, keep: true }
    }

    /// Stops the check with an error if the stack has never started, or its mount helper has always failed.
    /// Injected faults cannot be the cause of such a failure.
    fn check_start(&self, report: &Report, run: &Run, outcome: &RunOutcome) -> Result<(), CommandError> {
        let is_start = |first: &&Violation| match first.stack_rule() {
            StackRule::Start => !report.started,
            StackRule::Join | StackRule::Leave => {
                report.joins + outcome.joins == 0 && outcome.failed_joins > 0
            }
            _ => false,
        };
        let Some(first) = outcome.violations.first().filter(is_start) else { return Ok(()) };
        let why = startup_failure(first, run, outcome, self.check.config.nodes);
        Err(CommandError::new(format!("{why}; see {}", escape_path(&run.dir))))
    }

    /// Writes the script that replays `run`. Unless `run` is a trial, the script ends with the permanent kill.
    fn write_script(&self, run: &Run, title: &str) -> Result<(), CommandError> {
        let path = run.dir.join(REPRO_SCRIPT_FILE);
        let config = &self.check.config;
        let node = run.final_kill_target(config.nodes);
        let final_kill = if run.trial {
            None
        } else {
            Some(FinalKill { node, timeout: self.check.timeout_for(Goal::Dead(node)) })
        };
        let text = script(title, config, self.check.network(), self.check.boot_time(), run, final_kill);

        let failed = |error: std::io::Error| CommandError::at(&path, error);
        fs::write(&path, text.map_err(failed)?).map_err(failed)?;
        fs::set_permissions(&path, Permissions::from_mode(0o755)).map_err(failed)
    }

    /// Searches for a minimal set of faults that causes `violation`, and reports it. `run` contains the faults
    /// that preceded the violation.
    fn shrink(&self, run: &Run, violation: &Violation) -> Result<Option<Reproducer>, CommandError> {
        let Some(reproducer) = shrink(&self.check, run, violation)? else {
            let seed = run.seed;
            let rerun = rerun_line(run.seed, None, self.check.config.detection_time);
            self.reporter.print(&format!(
                "no minimal reproducer for seed {seed}: the violation did not recur; it depends on timing, or the host \
                 was overloaded\n{rerun}"
            ));
            return Ok(None);
        };
        let title = headline(&reproducer.record.rule, &reproducer.title(run));
        self.write_script(&Run { faults: reproducer.faults.clone(), ..run.clone() }, &title)?;
        write_timelines(&self.check, run)?;
        self.reporter.print(&reproducer.text(run, self.check.config.detection_time));
        Ok(Some(reproducer.record))
    }
}
