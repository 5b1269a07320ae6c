//! Puts the terminal into full-screen mode, and restores it no matter how the process exits.

use std::io::{self, IsTerminal, stdout};
use std::process::exit;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{env, thread};

use ratatui::crossterm::event::{self, Event, KeyEvent, KeyEventKind};
use ratatui::crossterm::terminal::disable_raw_mode;
use ratatui::style::Color;
use ratatui::{DefaultTerminal, Frame};
use uo2cb_process::signals;
use uo2cb_sys::error::CommandError;

use crate::cli::watch;

/// After a signal, the process exits within this time even if the terminal blocks its output.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(3);

/// Fails unless standard output is a terminal that supports full-screen output.
pub(super) fn check() -> Result<(), CommandError> {
    let term = env::var("TERM").unwrap_or_default();
    let problem = match term.as_str() {
        _ if !stdout().is_terminal() => "standard output is not a terminal",
        "" | "dumb" => "TERM is unset or dumb",
        _ => return Ok(()),
    };
    let instead = "use `uo2cb status` for a snapshot or `uo2cb watch` for events";
    Err(CommandError::usage(format!("top: {problem}; {instead}")))
}

/// The terminal is restored on drop.
pub(super) struct Screen {
    terminal: DefaultTerminal,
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
        let terminal = ratatui::try_init().map_err(|error| {
            let _ = ratatui::try_restore();
            failed(&error)
        })?;
        let colors = env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
        Ok(Self { terminal, stopped, colors })
    }

    /// Whether a termination signal has been received.
    pub(super) fn is_stopped(&self) -> bool {
        self.stopped.load(Ordering::Relaxed)
    }

    pub(super) fn draw(&mut self, draw: impl FnOnce(&mut Frame<'_>)) -> Result<(), CommandError> {
        let colors = self.colors;
        let draw = |frame: &mut Frame<'_>| {
            draw(frame);
            if !colors {
                for cell in &mut frame.buffer_mut().content {
                    (cell.fg, cell.bg) = (Color::Reset, Color::Reset);
                }
            }
        };
        self.terminal.draw(draw).map(drop).map_err(|error| failed(&error))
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
        // If the terminal is gone, errors do not matter.
        let _ = ratatui::try_restore();
    }
}

fn failed(error: &io::Error) -> CommandError {
    CommandError::new(format!("top: cannot use the terminal: {error}"))
}
