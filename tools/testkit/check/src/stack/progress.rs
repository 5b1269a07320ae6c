//! Shows what a stack check is doing: in one line on a terminal, and in occasional lines in a log.

use std::collections::BTreeMap;
use std::io::{IsTerminal, Write, stderr};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use uo2cb_process::set_progress_line;
use uo2cb_sys::escape::escape_path;

const LINE_INTERVAL: Duration = Duration::from_secs(20);

pub(super) struct Progress(Mutex<State>);

struct State {
    /// The progress of the whole check.
    summary: String,
    /// The current phase of each run, by the run's directory.
    phases: BTreeMap<PathBuf, Phase>,
    last_line: Instant,
}

struct Phase {
    name: String,
    started: Instant,
}

impl Progress {
    pub(super) fn new() -> Self {
        Self(Mutex::new(State { summary: String::new(), phases: BTreeMap::new(), last_line: Instant::now() }))
    }

    pub(super) fn set_summary(&self, summary: &str) {
        set_progress_line(summary);
        summary.clone_into(&mut self.0.lock().summary);
    }

    pub(super) fn start_phase(&self, run: &Path, phase: &str) {
        self.0.lock().phases.insert(run.into(), Phase { started: Instant::now(), name: phase.into() });
    }

    pub(super) fn end_run(&self, run: &Path) {
        self.0.lock().phases.remove(run);
    }

    /// Reports the run that has waited longest, if a line is due.
    pub(super) fn tick(&self) {
        let mut state = self.0.lock();
        if state.last_line.elapsed() < LINE_INTERVAL {
            return;
        }
        state.last_line = Instant::now();

        let Some((run, phase)) = state.phases.iter().min_by_key(|(_, phase)| phase.started) else {
            return;
        };
        let seconds = phase.started.elapsed().as_secs();
        let mut line = format!("{} has waited {seconds} s for {}", escape_path(run), phase.name);
        if !state.summary.is_empty() {
            line = format!("{}; {line}", state.summary);
        }

        if stderr().is_terminal() {
            set_progress_line(&line);
        } else {
            let _ = writeln!(stderr(), "progress: {line}");
        }
    }
}
