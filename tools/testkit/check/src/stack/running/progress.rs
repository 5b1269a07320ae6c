//! Shows what a stack check is doing: in one line on a terminal, and in occasional lines in a log.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{IsTerminal, Write, stderr};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use uo2cb_process::{plural, set_progress_line};
use uo2cb_sys::error::warn;
use uo2cb_sys::escape::escape_path;
use uo2cb_sys::psi::cpu_stall_time;

const LINE_INTERVAL: Duration = Duration::from_secs(20);
/// A shorter wait for the stack is not worth a mention.
const LONG_WAIT: Duration = Duration::from_secs(10);

pub(crate) struct Progress(Mutex<State>);

struct State {
    /// The progress of the whole check.
    summary: String,
    /// The current phase of each run, by the run's directory.
    phases: BTreeMap<PathBuf, Phase>,
    /// The fence loop of each run that is in progress, and the first warning of each that was interrupted.
    warnings: BTreeMap<PathBuf, String>,
    /// The number of runs that `--jobs` would allow to start, but that wait for spare CPU time.
    delayed_runs: usize,
    last_line: Instant,
    /// The notes that have been printed.
    notes: BTreeSet<String>,
}

struct Phase {
    name: String,
    started: Instant,
    /// How long the phase takes even if nothing goes wrong.
    planned: Duration,
    deadline: Deadline,
    /// The host's CPU stall time at the start of the phase.
    earlier_stalls: Duration,
}

/// How long a phase may take.
#[derive(Clone, Copy)]
pub(crate) enum Deadline {
    /// A limit of the check itself. Exceeding it violates no rule.
    Fixed(Duration),
    /// Time in which the host waits for a CPU extends `timeout`, up to `max`.
    Extensible { timeout: Duration, max: Duration },
}

impl Deadline {
    /// `stalled` is the CPU stall time since the start of the phase. A terminal gets the `brief` form.
    fn describe(self, stalled: Duration, brief: bool) -> String {
        let (timeout, max) = match self {
            Self::Fixed(limit) => return format!("limit {} s", limit.as_secs()),
            Self::Extensible { timeout, max } => (timeout.as_secs(), max.as_secs()),
        };
        let extended = timeout.saturating_add(stalled.as_secs()).min(max);

        if extended == timeout {
            format!("deadline {timeout} s")
        } else if brief {
            format!("deadline {extended} s, host busy")
        } else {
            format!(
                "deadline {timeout} s, extended to {extended} s because the host is busy; at most {max} s"
            )
        }
    }
}

impl Progress {
    pub(crate) fn new() -> Self {
        Self(Mutex::new(State {
            summary: String::new(),
            phases: BTreeMap::new(),
            warnings: BTreeMap::new(),
            delayed_runs: 0,
            last_line: Instant::now(),
            notes: BTreeSet::new(),
        }))
    }

    pub(crate) fn set_summary(&self, summary: &str) {
        set_progress_line(summary);
        summary.clone_into(&mut self.0.lock().summary);
    }

    pub(crate) fn start_phase(&self, run: &Path, name: &str, planned: Duration, deadline: Deadline) {
        let phase = Phase {
            name: name.into(),
            started: Instant::now(),
            planned,
            deadline,
            earlier_stalls: cpu_stall_time(),
        };
        self.0.lock().phases.insert(run.into(), phase);
    }

    pub(crate) fn end_run(&self, run: &Path) {
        self.0.lock().phases.remove(run);
    }

    /// Prints a line at once, unless another run has printed it.
    pub(crate) fn note_once(&self, text: &str) {
        if self.0.lock().notes.insert(text.into()) {
            set_progress_line("");
            let _ = writeln!(stderr(), "progress: {text}");
        }
    }

    pub(crate) fn warn_of_fence_loop(&self, run: &Path, fence_loop: &str) {
        set_progress_line("");
        warn(&format!("{}: {fence_loop}", escape_path(run)));
        self.0.lock().warnings.insert(run.into(), fence_loop.into());
    }

    pub(crate) fn set_warning(&self, run: &Path, warning: Option<String>) {
        let warnings = &mut self.0.lock().warnings;
        warnings.remove(run);
        warnings.extend(warning.map(|warning| (run.into(), warning)));
    }

    /// A suffix for the error that stops the check.
    pub(crate) fn describe_warnings(&self) -> String {
        let warnings = &self.0.lock().warnings;
        warnings.iter().map(|(run, warning)| format!("; {}: {warning}", escape_path(run))).collect()
    }

    pub(crate) fn set_delayed_runs(&self, count: usize) {
        self.0.lock().delayed_runs = count;
    }

    /// Shows the progress, if a line is due.
    pub(crate) fn tick(&self) {
        let mut state = self.0.lock();
        if state.last_line.elapsed() < LINE_INTERVAL {
            return;
        }
        state.last_line = Instant::now();

        let is_terminal = stderr().is_terminal();
        let line = state.line(Instant::now(), is_terminal);
        if is_terminal {
            set_progress_line(&line);
        } else if !line.is_empty() {
            let _ = writeln!(stderr(), "progress: {line}");
        }
    }
}

impl State {
    /// The summary, the longest wait if it is long, and the runs that the load delays.
    fn line(&self, now: Instant, is_terminal: bool) -> String {
        let mut parts = Vec::new();
        if !self.summary.is_empty() {
            parts.push(self.summary.clone());
        }

        let long_waits =
            self.phases.iter().filter(|(_, phase)| now - phase.started >= phase.planned + LONG_WAIT);
        if let Some((run, phase)) = long_waits.min_by_key(|(_, phase)| phase.started) {
            let fence_loop = self.warnings.get(run);
            let run = escape_path(run);
            let name = &phase.name;
            let seconds = (now - phase.started).as_secs();
            // The reboots of a loop load the host themselves.
            let deadline = match fence_loop {
                Some(fence_loop) => fence_loop.split(", at ").next().unwrap_or_default().into(),
                None => phase
                    .deadline
                    .describe(cpu_stall_time().saturating_sub(phase.earlier_stalls), is_terminal),
            };

            // A narrow terminal cuts off the end of the line, so the deadline comes early.
            parts.push(if is_terminal {
                format!("waited {seconds} s ({deadline}) for {name} in {run}")
            } else {
                format!("{run} has waited {seconds} s for {name} ({deadline})")
            });
        }

        if self.delayed_runs > 0 {
            parts.push(format!("{} delayed because the CPUs are busy", plural(self.delayed_runs, "run")));
        }
        parts.join("; ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stack::test_history::ms;

    #[test]
    fn a_deadline_shows_its_extension() {
        let deadline = Deadline::Extensible { timeout: ms(60_000), max: ms(600_000) };

        for (stalled, expected) in [
            (900, "deadline 60 s"),
            (15_000, "deadline 60 s, extended to 75 s because the host is busy; at most 600 s"),
            (590_000, "deadline 60 s, extended to 600 s because the host is busy; at most 600 s"),
        ] {
            assert_eq!(deadline.describe(ms(stalled), false), expected);
        }
        assert_eq!(deadline.describe(ms(15_000), true), "deadline 75 s, host busy");
    }

    #[test]
    fn a_line_shows_only_long_waits_and_the_runs_that_the_load_delays() {
        let progress = Progress::new();
        progress.0.lock().summary = "0 of 20 runs done".into();
        progress.start_phase(
            "check/1".as_ref(),
            "the faults to end",
            ms(12_000),
            Deadline::Fixed(ms(94_000)),
        );
        let started = progress.0.lock().phases[Path::new("check/1")].started;
        let line = |at| progress.0.lock().line(started + ms(at), false);

        assert_eq!(line(21_999), "0 of 20 runs done");
        assert_eq!(
            line(22_000),
            "0 of 20 runs done; check/1 has waited 22 s for the faults to end (limit 94 s)"
        );

        progress.0.lock().warnings.insert("check/1".into(), "fence loop: n3 was fenced, at 1 s".into());
        assert!(line(22_000).ends_with("for the faults to end (fence loop: n3 was fenced)"));

        progress.set_delayed_runs(18);
        assert_eq!(line(0), "0 of 20 runs done; 18 runs delayed because the CPUs are busy");
    }

    #[test]
    fn a_busy_host_does_not_extend_a_fixed_deadline() {
        assert_eq!(Deadline::Fixed(ms(60_000)).describe(ms(15_000), false), "limit 60 s");
    }
}
