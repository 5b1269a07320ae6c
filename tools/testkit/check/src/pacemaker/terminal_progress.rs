//! The progress line that is shown on a terminal while scenarios run.

use std::time::Instant;

use parking_lot::Mutex;
use uo2cb_process::set_progress_line;

use crate::text_format::format_elapsed;

pub(super) struct ProgressLine {
    pub(super) start_time: Instant,
    /// The number of finished runs, the total number of runs, and the latest event.
    state: Mutex<(usize, usize, String)>,
}

impl ProgressLine {
    pub(super) fn new() -> Self {
        Self { start_time: Instant::now(), state: Mutex::default() }
    }

    pub(super) fn add_runs(&self, runs: usize) {
        self.state.lock().1 += runs;
    }

    pub(super) fn finish_run(&self) {
        self.state.lock().0 += 1;
    }

    /// Redraws the line. `None` keeps the previous event.
    pub(super) fn show(&self, event: Option<String>) {
        let (done, total, last) = &mut *self.state.lock();
        *last = event.unwrap_or_else(|| std::mem::take(last));
        let elapsed = format_elapsed(self.start_time);
        set_progress_line(&format!("{elapsed}, {done} of {total} runs done; {last}"));
    }

    /// Calls `print` while updates of the progress line are blocked.
    pub(super) fn pause(&self, print: impl FnOnce()) {
        let _state = self.state.lock();
        print();
    }
}
