//! Shows progress on standard error during slow operations.

use std::io::{IsTerminal, Write, stderr};
use std::thread::{Builder, JoinHandle};
use std::time::{Duration, Instant};

use crossbeam_channel::{RecvTimeoutError, Sender, bounded};
use rustix::termios::tcgetwinsize;
use uo2cb_core::escape_control_chars;

const UPDATE_INTERVAL: Duration = Duration::from_secs(1);

/// Replaces the progress line immediately, if standard error is a terminal. An empty `text` erases the line.
pub fn set_progress_line(text: &str) {
    let mut out = stderr();
    if out.is_terminal() {
        // A carriage return cannot erase a line that has wrapped, so truncate the text.
        let width = tcgetwinsize(&out).ok().and_then(|size| size.ws_col.checked_sub(1)).unwrap_or(u16::MAX);
        let text: String = escape_control_chars(text).chars().take(width.into()).collect();
        let _ = write!(out, "\r{text}\x1b[K");
    }
}

/// A progress line on the terminal. Each update overwrites it, and it is erased on drop.
pub struct Progress {
    terminal: bool,
    /// The minimum interval between lines if standard error is not a terminal.
    line_interval: Option<Duration>,
    /// Nothing is shown before this time, so that short operations stay silent.
    show_after: Instant,
    last: Option<(String, Instant)>,
}

impl Progress {
    /// Creates a progress line that is shown only on a terminal.
    pub fn on_terminal() -> Self {
        Self::new(None, Instant::now() + Duration::from_secs(1))
    }

    /// Creates a progress line that also works without a terminal. In that case, it prints at most one line
    /// per `interval`.
    pub fn or_lines(interval: Duration) -> Self {
        Self::new(Some(interval), Instant::now())
    }

    fn new(line_interval: Option<Duration>, show_after: Instant) -> Self {
        Self { terminal: stderr().is_terminal(), line_interval, show_after, last: None }
    }

    /// Shows `label` and the elapsed time on the terminal until the returned guard is dropped.
    pub fn show(label: impl Into<String>) -> ElapsedTicker {
        let label = label.into();
        let begin = Instant::now();
        let (sender, stop) = bounded::<()>(0);
        let work = move || {
            let mut progress = Self::on_terminal();
            while stop.recv_timeout(UPDATE_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                progress.update(&format!("{label} ... {} s", begin.elapsed().as_secs()));
            }
        };

        if !stderr().is_terminal() {
            return ElapsedTicker(None);
        }
        // If the thread cannot be started, no progress is shown.
        let thread = Builder::new().name("progress".into()).spawn(work).ok();
        ElapsedTicker(thread.map(|thread| (sender, thread)))
    }

    /// Shows `text` as the current progress.
    pub fn update(&mut self, text: &str) {
        let now = Instant::now();
        if !self.is_update_due(text, now) {
            return;
        }

        if self.terminal {
            set_progress_line(text);
        } else {
            let _ = writeln!(stderr(), "{}", escape_control_chars(text));
        }
        self.last = Some((text.to_owned(), now));
    }

    fn is_update_due(&self, text: &str, now: Instant) -> bool {
        let is_unchanged = self.last.as_ref().is_some_and(|(last, _)| last == text);
        if now < self.show_after || is_unchanged {
            return false;
        }
        if self.terminal {
            return true;
        }

        let Some(interval) = self.line_interval else { return false };
        self.last.as_ref().is_none_or(|(_, shown_at)| now >= *shown_at + interval)
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.terminal && self.last.is_some() {
            set_progress_line("");
        }
    }
}

/// A guard for the thread that shows the elapsed time. Dropping it stops the thread.
pub struct ElapsedTicker(Option<(Sender<()>, JoinHandle<()>)>);

impl Drop for ElapsedTicker {
    fn drop(&mut self) {
        if let Some((sender, thread)) = self.0.take() {
            drop(sender);
            let _ = thread.join();
        }
    }
}
