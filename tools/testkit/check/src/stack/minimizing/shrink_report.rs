//! The result of minimizing a failed run: its console text, its logs and its timeline.

use std::fs;

use uo2cb_lab::rpc::ScheduledFault;
use uo2cb_process::plural;
use uo2cb_protocol::{Reproducer, Violation};
use uo2cb_sys::error::CommandError;
use uo2cb_timeline::{Link, Subject, Timeline};

use super::shrink_candidates::is_mount;
use crate::lab::artifact_paths::{
    FULL_TIMELINE_FILE, LAB_SUBDIR, MINIMAL_DIR, TIMELINE_FILE, log_paths, output_path, write_merged_log,
};
use crate::output_dir::owned_files;
use crate::results::text_format::INDENT;
use crate::stack::context::StackContext;
use crate::stack::outcome::{Run, RunOutcome};
use crate::stack::reporting::failure_text::{RunKind, explanation};
use crate::stack::reporting::violated_rules::command_lines;
use crate::stack::schedule::is_fault;

/// How often the printed command replays a reproducer that fails only sometimes. This many runs fit in parallel.
pub(crate) const RACE_REPEATS: u64 = 20;

/// The smallest set of faults that still caused a violation.
pub(crate) struct MinimizedRun {
    pub(crate) steps: Vec<ScheduledFault>,
    /// The reproducer's entry in the JSON output.
    pub(crate) record: Reproducer,
    /// The console lines of one failed run that injected `steps`. The timeline shows the same run.
    pub(crate) sample: String,
    /// Whether all smaller sets were tried.
    pub(crate) is_minimal: bool,
    /// Whether this is a hang that has recurred only with the short deadline.
    pub(crate) needs_full_deadline: bool,
}

/// Copies the logs of `rerun` into the directory of `original`, replacing the logs of any earlier sample.
/// Returns the console lines that list the rerun's faults and its violation.
pub(crate) fn save_sample(
    check: &StackContext<'_>,
    original: &Run,
    rerun: &Run,
    outcome: &RunOutcome,
    violation: &Violation,
) -> Result<String, CommandError> {
    let minimal = original.dir.join(MINIMAL_DIR);
    owned_files::rewrite(&original.dir, &[MINIMAL_DIR], || {
        fs::create_dir_all(&minimal).map_err(|error| CommandError::at(&minimal, error))?;
        let outputs = (1..=check.config.nodes).map(|node| output_path(&rerun.dir, node));
        for file in log_paths(&rerun.dir.join(LAB_SUBDIR), check.config.nodes).into_iter().chain(outputs) {
            let copy = minimal.join(file.file_name().unwrap_or_default());
            fs::copy(&file, &copy).map_err(|error| CommandError::at(&copy, error))?;
        }
        write_merged_log(&rerun.dir.join(LAB_SUBDIR), &minimal)
    })?;

    Ok(explanation(outcome, violation, RunKind::Reproducer))
}

struct StepCounts {
    faults: usize,
    mounts: usize,
}

impl StepCounts {
    fn of(steps: &[ScheduledFault]) -> Self {
        Self {
            faults: steps.iter().filter(|step| is_fault(&step.fault)).count(),
            mounts: steps.iter().filter(|step| is_mount(step)).count(),
        }
    }
}

impl MinimizedRun {
    pub(crate) fn title(&self, original: &Run) -> String {
        let Reproducer { breaks, of, .. } = self.record;
        let remaining = StepCounts::of(&self.steps);
        let all = StepCounts::of(&original.steps);

        let mut counts = match remaining.faults {
            0 => "no scheduled fault needed".to_owned(),
            // The minimizer may have added a delay.
            faults => format!("{faults} of {}", plural(all.faults.max(faults), "fault")),
        };
        if all.mounts > 0 {
            counts += &format!(", {} of {}", remaining.mounts, plural(all.mounts, "mount"));
        }

        let kind = match self.steps.len() {
            0 => "minimal",
            steps if steps >= original.steps.len() => "unreduced",
            _ if self.is_minimal => "minimal",
            _ => "reduced",
        };
        let doubt = if self.needs_full_deadline { " with a short deadline" } else { "" };
        format!(
            "{kind} reproducer for seed {}: {counts}, failed in {breaks} of {of} runs{doubt}",
            original.seed
        )
    }

    pub(crate) fn text(&self, check: &StackContext<'_>, original: &Run) -> String {
        let title = self.title(original);
        let repeats = (self.record.breaks < self.record.of).then_some(RACE_REPEATS);
        let commands = command_lines(check, original, &original.dir.join(MINIMAL_DIR), repeats);
        format!("{INDENT}{title}\n{}{commands}", self.sample)
    }
}

/// Writes the timelines of the minimal reproducer and of the original run, each with a link to the other.
pub(crate) fn write_timelines(check: &StackContext<'_>, original: &Run) -> Result<(), CommandError> {
    let write = |logs_in: &str, page: &str, name: &str, link: Link| {
        let mut logs = log_paths(&original.dir.join(logs_in), check.config.nodes);
        logs.retain(|log| log.exists());
        let name = format!("lab check, seed {}, {name}", original.seed);
        let timeline = Timeline::new(logs, original.dir.join(page), Some(name), Subject::Nodes);
        timeline.with_link(link).write().map(drop)
    };

    let to_minimal = Link { file: TIMELINE_FILE, text: "Show the reproducer" };
    let to_full = Link { file: FULL_TIMELINE_FILE, text: "Show the full run" };
    write(LAB_SUBDIR, FULL_TIMELINE_FILE, "full run", to_minimal)?;
    write(MINIMAL_DIR, TIMELINE_FILE, "reproducer", to_full)
}
