//! Prints progress lines during a slow VM boot if standard error is not a terminal. On a terminal, the
//! elapsed time is shown instead.

use std::io::{IsTerminal as _, Write, stderr};
use std::thread::{Builder, JoinHandle};
use std::time::{Duration, Instant};

use crossbeam_channel::{RecvTimeoutError, Sender, bounded};

/// The time between two progress lines. Even an emulated VM normally boots within this time, so usually no
/// line is printed.
const INTERVAL: Duration = Duration::from_secs(60);

/// Prints a line to standard error at intervals, until it is dropped.
pub(crate) struct BootNotices(Option<Printer>);

struct Printer {
    /// Dropping this sender makes the thread exit.
    stop: Sender<()>,
    thread: JoinHandle<()>,
}

impl BootNotices {
    pub(crate) fn start(label: String) -> Self {
        if stderr().is_terminal() { Self(None) } else { Self::write_to(stderr(), label, INTERVAL) }
    }

    fn write_to(mut output: impl Write + Send + 'static, label: String, interval: Duration) -> Self {
        let (stop, dropped) = bounded::<()>(0);
        let start = Instant::now();
        let print = move || {
            while dropped.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
                // The boot must continue even if the line cannot be written.
                let _ = output.write_all(format!("{label} ... {} s\n", start.elapsed().as_secs()).as_bytes());
            }
        };
        Self(Builder::new().name("progress".into()).spawn(print).ok().map(|thread| Printer { stop, thread }))
    }
}

impl Drop for BootNotices {
    fn drop(&mut self) {
        if let Some(Printer { stop, thread }) = self.0.take() {
            drop(stop);
            let _ = thread.join();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader};
    use std::os::unix::net::UnixStream;

    use super::*;

    #[test]
    fn notices_repeat_until_the_boot_is_over() {
        let (reader, writer) = UnixStream::pair().unwrap();
        let notices = BootNotices::write_to(writer, "booting".into(), Duration::from_millis(20));
        let mut lines = BufReader::new(reader).lines().map(Result::unwrap);

        for _ in 0..2 {
            let line = lines.next().expect("the notices ended early");
            assert!(line.starts_with("booting ... "), "{line}");
        }

        // The reader reaches the end of the stream only if the drop stops the notices.
        std::thread::scope(|scope| {
            scope.spawn(|| lines.count());
            drop(notices);
        });
    }
}
