//! Shows what a stack check is doing: in one line on a terminal, and in occasional lines in a log.

use std::collections::BTreeMap;
use std::io::{IsTerminal, Write, stderr};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use uo2cb_process::set_progress_line;
use uo2cb_sys::escape::escape_path;
use uo2cb_sys::psi::cpu_stall_time;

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
    deadline: Deadline,
    /// The host's CPU stall time at the start of the phase.
    earlier_stalls: Duration,
}

/// How long a phase may take.
#[derive(Clone, Copy)]
pub(super) enum Deadline {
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
    pub(super) fn new() -> Self {
        Self(Mutex::new(State { summary: String::new(), phases: BTreeMap::new(), last_line: Instant::now() }))
    }

    pub(super) fn set_summary(&self, summary: &str) {
        set_progress_line(summary);
        summary.clone_into(&mut self.0.lock().summary);
    }

    pub(super) fn start_phase(&self, run: &Path, name: &str, deadline: Deadline) {
        let phase =
            Phase { name: name.into(), started: Instant::now(), deadline, earlier_stalls: cpu_stall_time() };
        self.0.lock().phases.insert(run.into(), phase);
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
        let run = escape_path(run);
        let name = &phase.name;
        let seconds = phase.started.elapsed().as_secs();
        let summary = if state.summary.is_empty() { String::new() } else { format!("{}; ", state.summary) };
        let is_terminal = stderr().is_terminal();
        let deadline =
            phase.deadline.describe(cpu_stall_time().saturating_sub(phase.earlier_stalls), is_terminal);

        if is_terminal {
            // A narrow terminal cuts off the end of the line, so the deadline comes early.
            set_progress_line(&format!("{summary}waited {seconds} s ({deadline}) for {name} in {run}"));
        } else {
            let _ =
                writeln!(stderr(), "progress: {summary}{run} has waited {seconds} s for {name} ({deadline})");
        }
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
    fn a_busy_host_does_not_extend_a_fixed_deadline() {
        assert_eq!(Deadline::Fixed(ms(60_000)).describe(ms(15_000), false), "limit 60 s");
    }
}
