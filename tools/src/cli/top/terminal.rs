//! Puts the terminal into full-screen mode, and restores it no matter how the process exits.

use std::io::{self, IsTerminal, Write, stdout};
use std::process::exit;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{env, panic, thread};

use crossterm::cursor::{Hide, MoveTo, Show};
use crossterm::event::{self, Event, KeyEvent, KeyEventKind};
use crossterm::style::{ContentStyle, PrintStyledContent};
use crossterm::terminal::{
    self, EnterAlternateScreen, LeaveAlternateScreen, disable_raw_mode, enable_raw_mode,
};
use crossterm::{execute, queue};
use uo2cb_process::signals;
use uo2cb_sys::error::CommandError;

use super::draw::Size;
use super::styled_text::Line;
use crate::cli::watch;

/// After a signal, the process exits within this time even if the terminal blocks its output.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(3);

/// Fails unless standard output is a terminal that supports full-screen output.
pub(super) fn check() -> Result<(), CommandError> {
    let term = env::var("TERM").unwrap_or_default();
    let problem = if !stdout().is_terminal() {
        "standard output is not a terminal"
    } else if term.is_empty() || term == "dumb" {
        "TERM is unset or dumb"
    } else {
        return Ok(());
    };

    let instead = "use `uo2cb status` for a snapshot or `uo2cb watch` for events";
    Err(CommandError::usage(format!("top: {problem}; {instead}")))
}

/// The terminal is restored on drop.
pub(super) struct Screen {
    /// The size and content of the previous frame. Only lines that differ from it are sent.
    size: Size,
    lines: Vec<Line>,
    stopped: Arc<AtomicBool>,
    colors: bool,
}

impl Screen {
    pub(super) fn open() -> Result<Self, CommandError> {
        // Exit when the terminal hangs up.
        watch::exit_when_stdout_closes()?;
        let stopped = Arc::new(AtomicBool::new(false));
        let flag = Arc::clone(&stopped);
        signals::on_termination(move || {
            flag.store(true, Ordering::Relaxed);
            thread::sleep(SHUTDOWN_TIMEOUT);
            let _ = disable_raw_mode();
            exit(1);
        })?;

        // The message of a panic would vanish with the alternate screen.
        let print_panic = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            restore();
            print_panic(info);
        }));

        let colors = env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
        let screen = Self { size: Size::default(), lines: Vec::new(), stopped, colors };
        enable_raw_mode().map_err(|error| failed(&error))?;
        execute!(stdout(), EnterAlternateScreen, Hide).map_err(|error| failed(&error))?;
        Ok(screen)
    }

    /// Whether a termination signal has been received.
    pub(super) fn is_stopped(&self) -> bool {
        self.stopped.load(Ordering::Relaxed)
    }

    /// Shows the lines that `lay_out` returns. They must fill the size that it is given.
    pub(super) fn draw(&mut self, lay_out: impl FnOnce(Size) -> Vec<Line>) -> Result<(), CommandError> {
        let (width, height) = terminal::size().map_err(|error| failed(&error))?;
        let size = Size { width: width.into(), height: height.into() };
        if size != self.size {
            self.size = size;
            self.lines.clear();
        }

        let lines = lay_out(size);
        self.send_changes(&lines).map_err(|error| failed(&error))?;
        self.lines = lines;
        Ok(())
    }

    fn send_changes(&self, lines: &[Line]) -> io::Result<()> {
        let mut output = Vec::new();
        for (row, line) in (0..=u16::MAX).zip(lines) {
            if self.lines.get(usize::from(row)) == Some(line) {
                continue;
            }
            queue!(output, MoveTo(0, row))?;
            for span in line {
                let foreground_color = if self.colors { span.style.foreground_color } else { None };
                let style = ContentStyle { foreground_color, ..span.style };
                queue!(output, PrintStyledContent(style.apply(&span.text)))?;
            }
        }

        stdout().write_all(&output)?;
        stdout().flush()
    }

    /// Waits up to `timeout` for a key press. Returns early if the terminal is resized, so that the screen is
    /// redrawn.
    pub(super) fn read_key(&self, timeout: Duration) -> Result<Option<KeyEvent>, CommandError> {
        match event::poll(timeout).and_then(|any| any.then(event::read).transpose()) {
            Ok(Some(Event::Key(key))) if key.kind != KeyEventKind::Release => Ok(Some(key)),
            Err(error) if error.kind() != io::ErrorKind::Interrupted => Err(failed(&error)),
            Ok(_) | Err(_) => Ok(None),
        }
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        restore();
    }
}

fn restore() {
    // If the terminal is gone, errors do not matter.
    let _ = disable_raw_mode();
    let _ = execute!(stdout(), LeaveAlternateScreen, Show);
}

fn failed(error: &io::Error) -> CommandError {
    CommandError::new(format!("top: cannot use the terminal: {error}"))
}
