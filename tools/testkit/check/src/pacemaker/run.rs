//! Runs one scenario: creates its lab, drives it, and then either removes the lab or keeps its logs and
//! timeline.

use std::fs;
use std::path::Path;

use uo2cb_pacemaker::ClusterModel;
use uo2cb_sys::error::CommandError;

use super::driver::Driver;
use super::node_files::write_scenario_files;
use super::outcome::{ScenarioOutcome, ScenarioRun};
use crate::lab::artifact_paths::LAB_SUBDIR;
use crate::lab::lab_command::{run_lab_command, stop_with_timeline};
use crate::output_dir::owned_files::{FAULT_MARKERS, Layout, claim, clear};

const MAX_ATTEMPTS: usize = 3;

pub(super) fn layout(model: &ClusterModel) -> Layout {
    Layout::Pacemaker { nodes: model.nodes().len() as u8 + u8::from(model.network().quorum_device) }
}

impl ScenarioRun<'_> {
    /// Runs the scenario, and repeats it if the load of the host has disturbed it.
    pub(super) fn run(self) -> Result<ScenarioOutcome, CommandError> {
        let mut attempts = 1;
        loop {
            match self.attempt(attempts == MAX_ATTEMPTS)? {
                Some(outcome) => return Ok(outcome),
                None => attempts += 1,
            }
        }
    }

    /// Runs the scenario once. Returns `None` if something other than the injected fault disturbed the
    /// cluster. With `is_last`, a disturbed run is returned as inconclusive instead.
    fn attempt(self, is_last: bool) -> Result<Option<ScenarioOutcome>, CommandError> {
        let Self { common, cancel, model, scenario, .. } = self;
        cancel.check()?;

        let run_dir = common.output.join(self.name);
        let failed = |error: std::io::Error| CommandError::at(&run_dir, error);
        claim(&run_dir, layout(model))?;
        fs::create_dir_all(run_dir.join(FAULT_MARKERS)).map_err(failed)?;
        let dir = fs::canonicalize(&run_dir).map_err(failed)?;
        write_scenario_files(model, scenario, &dir)?;

        let lab = dir.join(LAB_SUBDIR);
        start_lab(model, &lab)?;

        // Keep the driver alive until the lab has stopped. The stack processes must exit together with the
        // lab, and dropping the driver would kill them earlier.
        let mut driver = Driver::new(self, &dir, &lab);
        let mut result = match &mut driver {
            Ok(driver) => driver.run(),
            Err(error) => Err(CommandError::new(&error.message)),
        };

        if let Some(why) = driver.as_ref().ok().and_then(|driver| driver.disturbance) {
            if !is_last {
                clear(&dir)?;
                return Ok(None);
            }
            let mut outcome = result
                .unwrap_or_else(|_| ScenarioOutcome { target: self.target, ..ScenarioOutcome::default() });
            mark_as_disturbed(&mut outcome, why);
            result = Ok(outcome);
        }

        let passed = result.as_ref().is_ok_and(|outcome| outcome.verdict.passed());
        let cleaned = if !common.keep && (passed || result.is_err() && cancel.check().is_err()) {
            clear(&dir)
        } else {
            let run_title =
                result.as_ref().map_or_else(|_| self.name.into(), |one| one.title(model, scenario));
            let stopped = stop_with_timeline(&dir, &run_title, &["--resources"]);
            let removed = fs::remove_file(dir.join("uo2cb")).map_err(failed);
            stopped.and(removed)
        };

        let mut outcome = result?;
        match outcome.error.take().or(cleaned.err()) {
            Some(error) if outcome.verdict.violations.is_empty() => Err(error),
            error => Ok(Some(ScenarioOutcome { error, ..outcome })),
        }
    }
}

fn start_lab(model: &ClusterModel, lab: &Path) -> Result<(), CommandError> {
    let mut names = model.nodes().to_vec();
    if model.network().quorum_device {
        names.push("quorum-device".to_owned());
    }

    let up = format!(
        "up --mode user --net namespaces --die-with-parent --no-link-check --nodes {} --names {}",
        names.len(),
        names.join(",")
    );
    run_lab_command(lab, &up.split(' ').collect::<Vec<_>>())
}

/// Makes the last attempt inconclusive. Its violations become a part of the reason.
fn mark_as_disturbed(outcome: &mut ScenarioOutcome, why: &str) {
    let violations = outcome.verdict.violations.drain(..);
    let last_violations: String = violations.map(|one| format!("; in the last one, {}", one.text)).collect();

    let reason = format!(
        "this host is too busy, so try --jobs 1: all {MAX_ATTEMPTS} attempts were disturbed \
         ({why}){last_violations}"
    );
    outcome.verdict.inconclusive_reasons.insert(0, reason);
}
