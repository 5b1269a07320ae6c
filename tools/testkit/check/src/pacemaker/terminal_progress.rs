//! The progress line that is shown on a terminal while scenarios run.

use std::time::Instant;

use parking_lot::Mutex;
use uo2cb_process::set_progress_line;

use crate::results::text_format::format_elapsed;

pub(super) struct ProgressLine {
    pub(super) start_time: Instant,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    finished_runs: usize,
    total_runs: usize,
    latest_event: String,
}

impl ProgressLine {
    pub(super) fn new() -> Self {
        Self { start_time: Instant::now(), state: Mutex::default() }
    }

    pub(super) fn add_runs(&self, runs: usize) {
        self.state.lock().total_runs += runs;
    }

    pub(super) fn finish_run(&self) {
        self.state.lock().finished_runs += 1;
    }

    /// Redraws the line. `None` keeps the previous event.
    pub(super) fn show(&self, event: Option<String>) {
        let State { finished_runs, total_runs, latest_event } = &mut *self.state.lock();
        if let Some(event) = event {
            *latest_event = event;
        }

        let elapsed = format_elapsed(self.start_time);
        set_progress_line(&format!("{elapsed}, {finished_runs} of {total_runs} runs done; {latest_event}"));
    }

    /// Calls `print` while updates of the progress line are blocked.
    pub(super) fn pause(&self, print: impl FnOnce()) {
        let _state = self.state.lock();
        print();
    }
}
