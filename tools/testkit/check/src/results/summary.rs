//! The overall result of a check. The console text, JSON, JUnit and the exit status all come from one verdict.

use std::fs;
use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::Serialize;
use uo2cb_process::{check_stdout, json_line, plural, print_results, print_text, set_progress_line};
use uo2cb_protocol::CheckResult;
use uo2cb_protocol::verdict::{Evidence, Outcome, Verdict};
use uo2cb_sys::atomic_file::{Destination, check_output, write_atomically};
use uo2cb_sys::error::CommandError;

use super::junit::{self, Suite, TestCase, format_junit};

/// The error that the JUnit file contains until all runs have finished. It remains in the file if the check
/// is killed.
const UNFINISHED: &str = "the check was terminated before it finished";

const NO_RUNS: &str = "no run was performed";

/// What a check prints for `--json`.
pub(crate) trait JsonResult: Serialize + Default {
    const SUITE: Suite;

    fn duration(&self) -> Duration;

    fn warning_count(&self) -> usize {
        0
    }

    /// `error` is the reason why the check is incomplete or inconclusive.
    fn conclude(&mut self, verdict: Verdict, error: Option<String>);
}

impl JsonResult for CheckResult {
    const SUITE: Suite = Suite { name: "uo2cb lab check", class: "stack" };

    fn duration(&self) -> Duration {
        Duration::from_millis(self.ms)
    }

    fn warning_count(&self) -> usize {
        self.hints.len()
    }

    fn conclude(&mut self, verdict: Verdict, error: Option<String>) {
        self.verdict = verdict;
        self.error = error;
    }
}

#[derive(Default)]
pub(crate) struct Summary<J = CheckResult> {
    pub(crate) json: J,
    pub(crate) tests: Vec<TestCase>,
    /// The evidence that belongs to no single run.
    pub(crate) evidence: Evidence,
    /// The kinds of fault that were unavailable, for example `network faults`.
    pub(crate) unavailable: Vec<String>,
    /// Console lines that precede the verdict.
    pub(crate) notes: String,
    /// The totals for the verdict line, for example `20 runs (215 faults, 3 min 2 s)`.
    pub(crate) totals: String,
}

impl<J: JsonResult> Summary<J> {
    pub(crate) fn junit(&self, error: Option<&str>) -> String {
        let verdict = self.verdict(None);
        format_junit(
            J::SUITE,
            &self.tests,
            &self.unavailable,
            self.json.duration(),
            verdict.untested(),
            error,
        )
    }

    /// The end of the last line, which is all that many users read.
    fn reservations(&self) -> String {
        let mut text = String::new();
        let warnings = self.json.warning_count();
        if warnings > 0 {
            text += &format!("; {}", plural(warnings, "warning"));
        }
        if !self.unavailable.is_empty() {
            text += &format!("; not tested, because unavailable: {}", self.unavailable.join(", "));
        }
        text
    }

    /// `error` is the reason why the check stopped early.
    fn verdict(&self, error: Option<&CommandError>) -> Verdict {
        let mut evidence = self.evidence.clone();
        if let Some(error) = error {
            evidence.observation_gap(&error.message);
        }
        for test in &self.tests {
            evidence.include(&test.verdict);
        }
        evidence.verdict(NO_RUNS)
    }

    /// Why the check is incomplete, apart from its inconclusive runs.
    fn own_gap(&self, error: Option<&CommandError>) -> Option<String> {
        if let Some(error) = error {
            return Some(error.message.clone());
        }
        let mut evidence = self.evidence.clone();
        if !self.tests.is_empty() {
            evidence.observe("runs");
        }
        evidence.verdict(NO_RUNS).missing().first().map(|missing| missing.text.clone())
    }

    /// Counts the inconclusive runs, and explains the first one.
    fn gap_in_runs(&self) -> Option<String> {
        let first = self.tests.iter().find(|test| test.verdict.result() == Outcome::Inconclusive)?;
        let count = junit::count(&self.tests, Outcome::Inconclusive);
        Some(format!("no verdict in {count} of {}: {}", self.totals, first.verdict.reasons().join("; ")))
    }
}

/// Whether `path` is a descriptor, a pipe or a device. Such a file cannot be rewritten, so it receives only the final
/// report.
fn is_stream(path: &Path) -> bool {
    matches!(Destination::of(path), Ok(Destination::Descriptor(_) | Destination::Stream(_)))
}

/// Writes the results of a check to the console and the JUnit file.
pub(crate) struct Reporter {
    pub(crate) json: bool,
    pub(crate) junit: Option<PathBuf>,
}

fn is_interactive() -> bool {
    io::stdout().is_terminal() && io::stderr().is_terminal()
}

impl Reporter {
    pub(crate) fn print(&self, text: &str) {
        if !self.json && !text.is_empty() {
            set_progress_line("");
            print_results(text);
        }
    }

    /// Prints `text` only if there is no terminal. On a terminal, the progress line serves the same purpose.
    pub(crate) fn print_if_noninteractive(&self, text: &str) {
        if !is_interactive() {
            self.print(text);
        }
    }

    /// Overwrites the JUnit report of an earlier check. This also verifies that the file is writable before
    /// any run starts.
    pub(crate) fn start_junit<J: JsonResult>(&self) -> Result<(), CommandError> {
        match &self.junit {
            Some(path) if is_stream(path) => {
                check_output(path).map_err(|error| CommandError::at(path, error))
            }
            _ => self.update_junit(&Summary::<J>::default(), false),
        }
    }

    /// Rewrites the JUnit file with the results so far, unless it is a stream. `complete` is true if all runs
    /// have finished.
    pub(crate) fn update_junit(
        &self,
        summary: &Summary<impl JsonResult>,
        complete: bool,
    ) -> Result<(), CommandError> {
        if self.junit.as_deref().is_some_and(is_stream) {
            return Ok(());
        }
        self.write_junit(summary, (!complete).then_some(UNFINISHED))
    }

    fn write_junit(
        &self,
        summary: &Summary<impl JsonResult>,
        error: Option<&str>,
    ) -> Result<(), CommandError> {
        let Some(path) = &self.junit else { return Ok(()) };
        let text = summary.junit(error);
        let written =
            if is_stream(path) { write_atomically(path, &text, None) } else { fs::write(path, text) };
        written.map_err(|error| CommandError::at(path, error))
    }

    /// Prints the JSON result, or the last line of a check without violations.
    fn print_verdict(&self, summary: &Summary<impl JsonResult>, verdict: &Verdict) {
        let totals = &summary.totals;
        if self.json {
            print_text(&json_line(&summary.json));
        } else if verdict.result() == Outcome::Pass {
            let checked = verdict.checked().join("; ");
            let reservations = summary.reservations();
            self.print(&format!("PASS  no violations in {totals}; checked: {checked}{reservations}\n"));
        } else if summary.verdict(None).result() == Outcome::Pass {
            self.print(&format!("stopped early: no violations in {totals}\n"));
        }
    }

    /// Reports the result in all formats. `error` is the reason why the check stopped early.
    ///
    /// The verdict is FAIL if there is a violation, even after an error. Otherwise, an inconclusive run or an
    /// error makes the verdict INCONCLUSIVE. A failure to write the report counts as an error too.
    pub(crate) fn conclude(
        &self,
        mut summary: Summary<impl JsonResult>,
        mut error: Option<CommandError>,
    ) -> Result<(), CommandError> {
        set_progress_line("");
        if !summary.tests.is_empty() {
            self.print(&summary.notes);
            for subject in summary.verdict(None).untested() {
                self.print(&format!("not tested: {subject}\n"));
            }
        }

        if error.is_none() {
            error = check_stdout().err();
        }
        if let Err(write_error) = self.write_junit(&summary, summary.own_gap(error.as_ref()).as_deref()) {
            match &mut error {
                Some(earlier) if earlier.message == write_error.message => {}
                Some(earlier) => earlier.message += &format!("; {}", write_error.message),
                None => error = Some(write_error),
            }
        }
        if let Some(usage) = error.take_if(|error| error.code != 1) {
            return Err(usage);
        }

        let verdict = summary.verdict(error.as_ref());
        let gap = summary.own_gap(error.as_ref()).or_else(|| summary.gap_in_runs());
        summary.json.conclude(verdict.clone(), gap.clone());

        self.print_verdict(&summary, &verdict);
        if let (Err(write_error), None) = (check_stdout(), &error) {
            error = Some(self.update_junit(&summary, false).err().unwrap_or(write_error));
        }

        let result = summary.verdict(error.as_ref()).result();
        let why = match result {
            Outcome::Pass => return Ok(()),
            Outcome::Inconclusive => error.map(|error| error.message).or(gap).unwrap_or_default(),
            Outcome::Fail => {
                if let Some(error) = error {
                    CommandError::new(format!("stopped early: {}", error.message)).report();
                }
                match junit::count(&summary.tests, Outcome::Fail) {
                    0 => verdict.reasons().join("; "),
                    failed => format!("violations in {failed} of {}", summary.totals),
                }
            }
        };
        let reservations = summary.reservations();
        Err(CommandError::with_status(result.exit_status(), format!("{result}: {why}{reservations}")))
    }
}
