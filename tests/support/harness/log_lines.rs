//! Collects a program's output as timestamped lines, and normalizes the log lines of kernels and daemons.

use std::io::{BufRead as _, BufReader, Read};
use std::sync::{Arc, LazyLock};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    /// When the line was read.
    pub at: Instant,
    /// The text without the line terminator.
    pub text: String,
}

impl Line {
    /// Replaces the time at which the line was read with the timestamp in its text, if it has one.
    #[must_use]
    pub fn at_timestamp(self) -> Self {
        let stamp = self.text.split_whitespace().find_map(|word| word.parse::<uo2cb::protocol::Time>().ok());
        // Use one reference point for all lines, so that lines with equal timestamps keep their order.
        static REFERENCE: LazyLock<(Instant, Duration)> =
            LazyLock::new(|| (Instant::now(), std::time::UNIX_EPOCH.elapsed().unwrap_or_default()));
        let (now, unix_now) = *REFERENCE;
        let at = |stamp: Duration| now + stamp.saturating_sub(unix_now) - unix_now.saturating_sub(stamp);
        Self { at: stamp.map_or(self.at, |stamp| at(stamp.unix())), ..self }
    }
}

/// Joins the texts of `lines`, with a newline after each.
pub fn join(lines: &[Line]) -> String {
    lines.iter().map(|line| format!("{}\n", line.text)).collect()
}

/// Reads lines until end of file. Replaces invalid UTF-8, and strips the carriage returns of a serial port.
pub(crate) fn read_lines(output: impl Read) -> impl Iterator<Item = String> {
    let lines = BufReader::new(output).split(b'\n').map_while(Result::ok);
    lines.map(|line| String::from_utf8_lossy(&line).trim_end_matches('\r').to_owned())
}

/// Collects lines in a background thread until end of file.
#[derive(Debug)]
pub struct Lines {
    lines: Arc<Mutex<Vec<Line>>>,
    reader: JoinHandle<()>,
}

impl Lines {
    pub fn collect(output: impl Read + Send + 'static) -> Self {
        let lines = Arc::new(Mutex::new(Vec::new()));
        let shared = Arc::clone(&lines);
        let reader = std::thread::spawn(move || {
            for text in read_lines(output) {
                shared.lock().push(Line { at: Instant::now(), text });
            }
        });
        Self { lines, reader }
    }

    pub fn so_far(&self) -> Vec<Line> {
        self.lines.lock().clone()
    }

    /// All lines so far, joined into one string.
    pub(crate) fn text(&self) -> String {
        join(&self.lines.lock())
    }

    /// Waits up to `timeout` for end of file, and returns whether it was reached. Before end of file, the
    /// last lines may be missing even if the program has exited.
    pub fn wait_for_eof(&self, timeout: Duration) -> bool {
        let until = Instant::now() + timeout;
        while !self.reader.is_finished() && Instant::now() < until {
            std::thread::sleep(Duration::from_millis(2));
        }
        self.reader.is_finished()
    }
}

/// Strips the timestamp and the masklog prefixes, `(comm,pid,cpu):function:line` and `ERROR:`, from a kernel
/// console line. Returns `None` if the line is not a kernel message.
pub fn kernel_message(line: &str) -> Option<&str> {
    let (_, text) = line.strip_prefix('[')?.split_once("] ")?;
    let masked = text.strip_prefix('(').and_then(|text| text.split_once("):")).and_then(|(_, rest)| {
        let (_, text) = rest.split_once(' ')?;
        Some(text.strip_prefix("ERROR: ").unwrap_or(text))
    });
    Some(masked.unwrap_or(text))
}

/// Converts a quorum line from the kernel console to the daemon's format, such as `o2quo_hb_down node 1, 1
/// total`. Returns `None` for other lines.
pub fn quorum_message(line: &str) -> Option<String> {
    let (_, text) = line.strip_prefix('[')?.split_once("):o2quo_")?;
    let (location, text) = text.split_once(' ')?;
    let (function, _) = location.split_once(':')?;
    text.starts_with("node ").then(|| format!("o2quo_{function} {text}"))
}

/// Converts a daemon log line about a quorum hold to the kernel's format. Returns `None` for other lines.
///
/// The daemon logs `o2quo: quorum hold set on node 2 (...), 1 total`, or the same with `released`.
pub fn hold_message(text: &str) -> Option<String> {
    let rest = text.strip_prefix("o2quo: quorum hold ")?;
    let (what, rest) = match rest.strip_prefix("set on node ") {
        Some(rest) => ("set", rest),
        None => ("clear", rest.strip_prefix("released on node ")?),
    };
    let (node, _) = rest.split_once([' ', ','])?;
    let (_, count) = rest.strip_suffix(" total")?.rsplit_once(", ")?;
    Some(format!("o2quo_{what}_hold node {node}, {count} total"))
}

/// Replaces each `last message repeated N times` in the daemon's log with N copies of the previous line. The
/// lines must have no timestamp or level.
pub fn expand_repeats(lines: Vec<Line>) -> Vec<Line> {
    let mut all: Vec<Line> = Vec::new();
    for line in lines {
        let rest = line.text.strip_prefix("last message repeated ");
        let count = rest.and_then(|rest| rest.strip_suffix(" times")?.parse().ok());
        match (count, all.last().map(|last| last.text.clone())) {
            (Some(count), Some(text)) => all.extend(std::iter::repeat_n(Line { at: line.at, text }, count)),
            _ => all.push(line),
        }
    }
    all
}

/// Strips the timestamp and the level from a daemon log line. Returns other lines unchanged.
pub fn daemon_message(line: &str) -> &str {
    let level = line.split_once("Z ").filter(|(time, _)| !time.contains(' '));
    level.and_then(|(_, rest)| rest.split_once(' ')).map_or(line, |(_, text)| text.trim_start())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write as _;

    #[test]
    fn lines_are_timestamped_and_the_last_needs_no_newline() {
        let (reader, mut writer) = std::os::unix::net::UnixStream::pair().unwrap();
        let lines = Lines::collect(reader);
        let begin = Instant::now();
        writer.write_all(b"one\r\ntwo\nthree").unwrap();
        drop(writer);
        lines.wait_for_eof(uo2cb_test_support::poll::TIMEOUT);

        let found = lines.so_far();
        assert_eq!(found.iter().map(|line| line.text.as_str()).collect::<Vec<_>>(), ["one", "two", "three"]);
        let times: Vec<_> = found.iter().map(|line| line.at).collect();
        assert!(times.is_sorted(), "the times are out of order: {times:?}");
        assert!(times[0] >= begin, "{times:?} start before {begin:?}");
        assert_eq!(lines.text(), "one\ntwo\nthree\n");
    }

    #[test]
    fn log_prefixes_are_stripped() {
        for (from, to) in [
            ("[   12.5] o2net: Connected to node n1 (num 1)", Some("o2net: Connected to node n1 (num 1)")),
            (
                "[    1.0] (kworker/0:1,17,0):o2quo_make_decision:138 ERROR: fencing this node because",
                Some("fencing this node because"),
            ),
            ("[    1.0] (o2hb-R1,1,0):o2quo_make_decision:152 not fencing", Some("not fencing")),
            ("SeaBIOS", None),
        ] {
            assert_eq!(kernel_message(from), to);
            assert_eq!(quorum_message(from), None);
        }
        let down = "[    1.0] (o2hb-R1,109,0):o2quo_hb_down:232 node 1, 1 total";
        assert_eq!(quorum_message(down).as_deref(), Some("o2quo_hb_down node 1, 1 total"));
        assert_eq!(daemon_message("2026-11-25T10:23:33.801Z INFO  o2net: Connected"), "o2net: Connected");
        assert_eq!(daemon_message("2026-11-25T10:23:33.801Z ERROR fencing"), "fencing");
        assert_eq!(daemon_message("thread panicked at Z x"), "thread panicked at Z x");
    }

    #[test]
    fn hold_messages_are_converted_to_the_kernel_format() {
        for (from, to) in [
            (
                "o2quo: quorum hold set on node 2 (connected but not heartbeating), 1 total",
                Some("o2quo_set_hold node 2, 1 total"),
            ),
            ("o2quo: quorum hold released on node 12, 0 total", Some("o2quo_clear_hold node 12, 0 total")),
            ("o2quo: not fencing this node, heartbeating: 2", None),
        ] {
            assert_eq!(hold_message(from).as_deref(), to);
        }
    }

    #[test]
    fn repeated_lines_are_expanded() {
        let texts = ["last message repeated 1 times", "a", "last message repeated 2 times", "b"];
        let found = expand_repeats(texts.map(|text| Line { at: Instant::now(), text: text.into() }).into());
        let found: Vec<_> = found.iter().map(|line| line.text.as_str()).collect();
        assert_eq!(found, ["last message repeated 1 times", "a", "a", "a", "b"]);
    }
}
