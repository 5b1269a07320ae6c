//! The shell on the guest's second serial port.

use std::io::Write as _;
use std::process::{Child, ChildStdin};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use super::Error;
use crate::log_lines::{Lines, read_lines};

/// Prefix of the line that terminates a command's output and carries its exit status.
const DONE: &str = "@@done ";
/// Number of console lines included in an error.
const TAIL_LINES: usize = 80;
/// How long to wait for the remaining console output after QEMU has exited.
pub(super) const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct Shell {
    input: ChildStdin,
    lines: Receiver<String>,
    console: Lines,
}

impl Shell {
    /// Takes over the pipes of the QEMU process `child`. Its standard input and output must be connected to
    /// the shell's serial port, and its standard error to the console.
    pub(super) fn new(child: &mut Child) -> Result<Self, Error> {
        let pipes = (child.stdin.take(), child.stdout.take(), child.stderr.take());
        let (Some(input), Some(output), Some(console)) = pipes else {
            return Err("qemu was started without pipes".into());
        };
        let (sender, lines) = channel();
        std::thread::spawn(move || read_lines(output).try_for_each(|line| sender.send(line)));
        Ok(Self { input, lines, console: Lines::collect(console) })
    }

    /// Waits until the shell has started. Any input sent earlier would be lost.
    pub(super) fn wait_ready(&mut self, timeout: Duration) -> Result<(), Error> {
        self.collect("boot", timeout).map(drop)
    }

    pub(super) fn run(&mut self, command: &str, timeout: Duration) -> Result<Vec<String>, Error> {
        if let Err(error) = writeln!(self.input, "{command}\necho '{DONE}'$?") {
            return Err(self.exit_error(&format!("{command}: {error}")));
        }
        self.collect(command, timeout)
    }

    fn collect(&mut self, command: &str, timeout: Duration) -> Result<Vec<String>, Error> {
        let until = Instant::now() + timeout;
        let mut printed = Vec::new();
        loop {
            match self.lines.recv_timeout(until.saturating_duration_since(Instant::now())) {
                Ok(line) => match line.strip_prefix(DONE) {
                    Some("0") => return Ok(printed),
                    Some(status) => {
                        return Err(format!("{command}: status {status}: {}", printed.join("\n")).into());
                    }
                    None => printed.push(line),
                },
                Err(RecvTimeoutError::Timeout) => {
                    return Err(format!("{command}: timed out after {timeout:?}\n{}", self.tail()).into());
                }
                Err(RecvTimeoutError::Disconnected) => return Err(self.exit_error(command)),
            }
        }
    }

    pub(super) fn console(&self) -> &Lines {
        &self.console
    }

    /// Builds the error for a guest that has exited. The console shows why the kernel stopped or why QEMU
    /// failed to start.
    fn exit_error(&mut self, during: &str) -> Error {
        self.console.wait_for_eof(DRAIN_TIMEOUT);
        format!("the guest exited during: {during}\n{}", self.tail()).into()
    }

    fn tail(&self) -> String {
        let console = self.console.text();
        let lines: Vec<&str> = console.lines().collect();
        lines[lines.len().saturating_sub(TAIL_LINES)..].join("\n")
    }
}
