//! The overall result of a stack check or a Pacemaker check: console text, JSON, JUnit and exit status.

use std::fs;
use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};
use std::time::Duration;

use uo2cb_process::{check_stdout, json_line, print_text, set_progress_line};
use uo2cb_protocol::CheckResult;
use uo2cb_sys::atomic_file::{Destination, check_output, write_atomically};
use uo2cb_sys::error::CommandError;

use crate::junit::{TestCase, format_junit};

const INCONCLUSIVE_STATUS: u8 = 3;
/// The error that the JUnit file contains until all runs have finished. It remains in the file if the check
/// is killed.
const UNFINISHED: &str = "the check was terminated before it finished";

#[derive(Default)]
pub(crate) struct Summary {
    pub(crate) json: CheckResult,
    pub(crate) tests: Vec<TestCase>,
    /// Console lines that precede the verdict.
    pub(crate) notes: String,
    /// The totals for the verdict line, for example `20 runs (215 faults, 3 min 2 s)`.
    pub(crate) totals: String,
}

impl Summary {
    pub(crate) fn junit(&self, error: Option<&str>) -> String {
        format_junit(&self.tests, Duration::from_millis(self.json.ms), error)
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
            print_text(text);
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
    pub(crate) fn start_junit(&self) -> Result<(), CommandError> {
        match &self.junit {
            Some(path) if is_stream(path) => {
                check_output(path).map_err(|error| CommandError::at(path, error))
            }
            _ => self.update_junit(&Summary::default(), false),
        }
    }

    /// Rewrites the JUnit file with the results so far, unless it is a stream. `complete` is true if all runs
    /// have finished.
    pub(crate) fn update_junit(&self, summary: &Summary, complete: bool) -> Result<(), CommandError> {
        if self.junit.as_deref().is_some_and(is_stream) {
            return Ok(());
        }
        self.write_junit(summary, (!complete).then_some(UNFINISHED))
    }

    fn write_junit(&self, summary: &Summary, error: Option<&str>) -> Result<(), CommandError> {
        let Some(path) = &self.junit else { return Ok(()) };
        let text = summary.junit(error);
        let written =
            if is_stream(path) { write_atomically(path, &text, None) } else { fs::write(path, text) };
        written.map_err(|error| CommandError::at(path, error))
    }

    /// Reports the result in all formats. `error` is the reason why the check stopped early.
    ///
    /// The verdict is FAIL if there is a violation, even after an error. Otherwise, an inconclusive run or an
    /// error makes the verdict INCONCLUSIVE. A failure to write the report counts as an error too.
    pub(crate) fn conclude(
        &self,
        mut summary: Summary,
        mut error: Option<CommandError>,
    ) -> Result<(), CommandError> {
        set_progress_line("");
        if !summary.tests.is_empty() {
            self.print(&summary.notes);
        }

        if error.is_none() {
            error = check_stdout().err();
        }
        if let Err(write_error) = self.write_junit(&summary, error.as_ref().map(|error| &*error.message)) {
            match &mut error {
                Some(earlier) if earlier.message == write_error.message => {}
                Some(earlier) => earlier.message += &format!("; {}", write_error.message),
                None => error = Some(write_error),
            }
        }
        if let Some(usage) = error.take_if(|error| error.code != 1) {
            return Err(usage);
        }

        let violations = summary.tests.iter().filter(|test| !test.violations.is_empty()).count();
        let totals = &summary.totals;
        let reasons: Vec<_> =
            summary.tests.iter().filter_map(|test| test.inconclusive_reason.as_ref()).collect();
        let inconclusive =
            reasons.first().map(|why| format!("no verdict in {} of {totals}: {why}", reasons.len()));
        summary.json.error = error.as_ref().map(|error| error.message.clone()).or(inconclusive.clone());

        if self.json {
            print_text(&json_line(&summary.json));
        } else if violations == 0 && !summary.tests.is_empty() && inconclusive.is_none() {
            let verdict = if error.is_none() { "PASS " } else { "stopped early:" };
            self.print(&format!("{verdict} no violations in {totals}\n"));
        }
        if let Err(write_error) = check_stdout() {
            if error.is_none() {
                error = Some(self.update_junit(&summary, false).err().unwrap_or(write_error));
            }
        }

        if error.is_none() && violations == 0 {
            error = inconclusive.map(CommandError::new);
        }
        match error {
            None if violations == 0 => Ok(()),
            Some(error) if violations == 0 => Err(CommandError::with_status(
                INCONCLUSIVE_STATUS,
                format!("INCONCLUSIVE: {}", error.message),
            )),
            error => {
                if let Some(error) = error {
                    CommandError::new(format!("stopped early: {}", error.message)).report();
                }
                Err(CommandError::new(format!("FAIL: violations in {violations} of {totals}")))
            }
        }
    }
}
