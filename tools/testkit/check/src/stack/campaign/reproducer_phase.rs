//! The first phase of a check, which replays the reproducers that earlier checks have saved.

use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};

use crossbeam_channel::Sender;
use uo2cb_process::plural;
use uo2cb_sys::error::{CommandError, warn};
use uo2cb_sys::escape::escape_path;

use super::Campaign;
use crate::output_dir::owned_files;
use crate::stack::config::REPRODUCER_DIR;
use crate::stack::fault_type::FaultType;
use crate::stack::generating::seed;
use crate::stack::minimizing::shrink::Failure;
use crate::stack::outcome::Run;
use crate::stack::reporting::coverage::Exercised;
use crate::stack::reporting::report::Report;
use crate::stack::running::parallel::execute_runs;
use crate::stack::schedule::Schedule;
use crate::stack::schedule_file::format_step;
use crate::workers::admission::AdmissionControl;

enum Replayed {
    Failed,
    Passed(u64),
    /// With the reason.
    Inapplicable(String),
}

impl Campaign<'_> {
    /// Adds one run to `report` for each reproducer that still fails, and removes the others.
    pub(super) fn replay_saved_reproducers(
        &self,
        report: &mut Report,
        failures: &Sender<Failure>,
    ) -> Result<(), CommandError> {
        let Some(saved) = &self.saved else { return Ok(()) };
        if saved.has_only_others() {
            self.reporter
                .print("the saved reproducers are not replayed, because the command or its options differ\n");
        }

        let mut supported = FaultType::all(self.check.config.vm);
        supported.retain(|kind| !(self.check.loopback && kind.is_network_fault()));
        let last_dir = AtomicUsize::new(0);

        for file in saved.list() {
            let replayed = match saved.read(&file, &supported) {
                Ok((schedule, runs)) => {
                    // The stack may have changed, so the seeds need a new measurement.
                    let campaign = self.with_detection_time(schedule.detection_time);
                    let unminimized_file = Some(file.clone()).filter(|file| !saved.is_minimized(file));
                    campaign.replay(&schedule, runs, unminimized_file, &last_dir, report, failures)?
                }
                Err(why) => Replayed::Inapplicable(why),
            };

            let name = escape_path(&file);
            match replayed {
                Replayed::Failed if self.check.config.fail_fast => break,
                Replayed::Failed => continue,
                Replayed::Passed(runs) => {
                    let runs = plural(runs as usize, "run");
                    self.reporter
                        .print(&format!("the saved reproducer {name} has passed {runs}, and is dropped\n"));
                }
                Replayed::Inapplicable(why) => {
                    warn(&format!("the saved reproducer {name} no longer applies, and is dropped: {why}"));
                }
            }
            saved.remove(&file);
        }
        Ok(())
    }

    /// Runs `schedule` until it fails, at most `runs` times. `last_dir` numbers the runs' directories.
    fn replay(
        &self,
        schedule: &Schedule,
        runs: u64,
        unminimized_file: Option<PathBuf>,
        last_dir: &AtomicUsize,
        report: &mut Report,
        failures: &Sender<Failure>,
    ) -> Result<Replayed, CommandError> {
        let Schedule { seed, final_kill, steps, .. } = schedule;
        self.check.progress.set_summary(&format!("replaying the saved reproducer for seed {seed}"));
        let plan = |_| {
            let name = format!("{REPRODUCER_DIR}-{}", last_dir.fetch_add(1, Ordering::Relaxed) + 1);
            Run {
                seed: *seed,
                steps: steps.clone(),
                final_kill: *final_kill,
                dir: self.check.common.output.join(name),
                is_exact: true,
                idle_time: seed::schedule_length(self.check.detection_time()),
                reproducer_runs: Some(runs),
                unminimized_file: unminimized_file.clone(),
                keep: true,
                ..Run::default()
            }
        };

        let cancel = self.check.cancel.child(None);
        let mut has_failed = false;
        let mut exercised = Exercised::default();
        let admission = AdmissionControl::for_short_runs();
        execute_runs(
            &self.check,
            &cancel,
            &admission,
            (0..runs).map(plan),
            || {},
            |run, outcome| {
                if outcome.violations.is_empty() || has_failed {
                    exercised.add(&outcome, schedule.nodes);
                    if outcome.violations.is_empty() && outcome.has_warning() {
                        report.add_warnings(&escape_path(&run.dir), run.seed, &outcome);
                        owned_files::seal(&run.dir);
                        return Ok(());
                    }
                    return owned_files::clear(&run.dir);
                }
                has_failed = true;
                cancel.request();
                self.record_outcome(&run, &outcome, report, failures)
            },
        )?;

        Ok(match steps.iter().find(|step| !exercised.has_completed(step)) {
            _ if has_failed => Replayed::Failed,
            Some(step) => Replayed::Inapplicable(format!("the step `{}` has no effect", format_step(step))),
            None => Replayed::Passed(runs),
        })
    }
}
