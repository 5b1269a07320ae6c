//! Copies the output of a command on a node into the node's log, with a timestamp for each line.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Read, Write};
use std::path::PathBuf;

use uo2cb_core::escape_control_chars;
use uo2cb_fast_clock::{FastClock, unix_now};
use uo2cb_process::json_line;
use uo2cb_protocol::{Details, LogLine, Time, make};
use uo2cb_sys::error::CommandError;
use uo2cb_sys::escape::shorten;

use crate::LabDir;
use crate::tail_file::TailFile;

/// The value of `about` in the log lines that hold a command's output.
pub(crate) const OUTPUT: &str = "output";
/// A longer line is logged in pieces.
const MAX_LINE_BYTES: usize = 2000;
/// Once the node's log has this size, the output goes to the file with the extension [`OVERFLOW`]. The log itself
/// cannot drop its old lines, because a timeline needs the daemon's.
const MAX_LOG_BYTES: u64 = 8 << 20;
pub(crate) const OVERFLOW: &str = "overflow";
/// How much of the last output the description of an exit quotes.
const QUOTED_LINES: usize = 3;
const QUOTED_CHARS: usize = 200;

/// Adds a line from uo2cb to the output in the log of `node`.
pub(crate) fn log_note(lab_dir: &LabDir, node: u8, note: &str) {
    if let Ok(mut output) = LoggedOutput::new(format!("uo2cb: {note}").as_bytes(), lab_dir, node) {
        let _ = io::copy(&mut output, &mut io::sink());
    }
}

/// A reader of a command's output that logs each line that passes through it.
pub struct LoggedOutput<R> {
    output: R,
    log: File,
    overflow_path: PathBuf,
    /// Set once the log is full.
    overflow: Option<TailFile>,
    is_json: bool,
    clock: Option<FastClock>,
    line: Vec<u8>,
    /// The latest lines that are not blank, newest first.
    last_lines: VecDeque<String>,
}

impl<R: Read> LoggedOutput<R> {
    /// Wraps the output of a command that runs on `node`.
    pub fn new(output: R, lab_dir: &LabDir, node: u8) -> Result<Self, CommandError> {
        let path = lab_dir.node_path(node, "log");
        let log = File::options().read(true).append(true).open(&path);
        let mut log = log.map_err(|error| CommandError::at(&path, error))?;

        let mut first_byte = [b'{'];
        let _ = log.read(&mut first_byte);
        let clock = FastClock::open_existing(&lab_dir.clock_file()).ok();
        let overflow_path = lab_dir.node_path(node, OVERFLOW);
        Ok(Self {
            output,
            log,
            overflow_path,
            overflow: None,
            is_json: first_byte == [b'{'],
            clock,
            line: Vec::new(),
            last_lines: VecDeque::new(),
        })
    }

    /// Quotes the end of the output on one line.
    pub(crate) fn last_lines(&self) -> String {
        let unfinished = String::from_utf8_lossy(self.line.trim_ascii());
        let lines = self.last_lines.iter().rev().map(String::as_str).chain([&*unfinished]);
        let quote = |line| escape_control_chars(&shorten(line, QUOTED_CHARS)).to_string();
        lines.filter(|line| !line.is_empty()).map(quote).collect::<Vec<_>>().join(" | ")
    }

    fn log_line(&mut self) {
        let line = std::mem::take(&mut self.line);
        let message = String::from_utf8_lossy(&line).trim_end().replace(char::is_control, " ");
        if !message.is_empty() {
            self.last_lines.truncate(QUOTED_LINES - 1);
            self.last_lines.push_front(message.trim_start().into());
        }

        let time = Time::from(unix_now(self.clock.as_ref()));
        let text = if self.is_json {
            let details = make!(Details { about: Some(OUTPUT.into()) });
            json_line(&make!(LogLine { details, level: "INFO".to_owned(), message, time }))
        } else {
            format!("{time} INFO  | {message}\n")
        };

        if self.overflow.is_none() && self.log.metadata().is_ok_and(|file| file.len() > MAX_LOG_BYTES) {
            let Ok(overflow) = TailFile::open(&self.overflow_path) else { return };
            self.overflow = Some(overflow);
        }
        // If this fails, the node's own writes to the log fail as well, and the lab reports that.
        let _ = match &mut self.overflow {
            Some(overflow) => overflow.write_all(text.as_bytes()),
            None => self.log.write_all(text.as_bytes()),
        };
    }
}

impl<R: Read> Read for LoggedOutput<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.output.read(buffer)?;
        for byte in &buffer[..count] {
            self.line.push(*byte);
            if *byte == b'\n' || self.line.len() == MAX_LINE_BYTES {
                self.log_line();
            }
        }
        if count == 0 && !self.line.is_empty() {
            self.log_line();
        }
        Ok(count)
    }
}
