//! Reads a log file into a [`History`]. Memory use is bounded for any input, and malformed lines only produce
//! a notice.

use std::borrow::Cow;
use std::io::{self, BufRead};

use serde_json::Value;

use super::collector_envelope::{Payload, Unwrapper, is_journald_metadata};
use super::json_scanner::{self, Record};
use super::log_entry;
use super::node_history::History;
use super::terminology::Subject;
use super::time;

/// Reads `input` to its end. Returns `Ok(Err(reason))` if the file has nothing to show.
pub(super) fn read(
    source: &str,
    subject: Subject,
    input: impl BufRead + 'static,
) -> io::Result<Result<History, String>> {
    let mut reader = Reader { history: History::new(source), ..Reader::default() };
    reader.history.subject = subject;
    json_scanner::scan(input, |record| reader.add_record(record))?;
    Ok(reader.finish())
}

/// The history so far, and the problems that were found in its file.
#[derive(Default)]
struct Reader {
    history: History,
    unwrapper: Unwrapper,
    parsed: u64,
    malformed: u64,
    /// Counts the framing lines of log collectors, which are skipped without a warning.
    framing: u64,
    is_text_log: bool,
    /// Whether a line that is not JSON has a control character that text does not have.
    is_binary: bool,
    /// Whether the latest record is an incomplete last line.
    is_truncated: bool,
    has_invalid_utf8: bool,
    /// The first timestamp that is not ISO 8601.
    invalid_time: Option<String>,
    /// The first timestamp without a UTC offset.
    local_time: Option<String>,
}

impl Reader {
    fn add_record(&mut self, record: Record<'_>) {
        self.is_truncated = matches!(record, Record::Other { truncated: true, .. });
        match record {
            Record::Object(b"{}") => self.framing += 1,
            Record::Object(object) => self.add_object(object),
            Record::Other { line, .. } if is_journald_metadata(line) => self.framing += 1,
            Record::Other { line, .. } => {
                self.malformed += 1;
                self.is_text_log |= is_text(line);
                self.is_binary |= line.iter().any(|byte| matches!(byte, 1..=8));
            }
        }
    }

    fn add_object(&mut self, object: &[u8]) {
        // Decode lossily, so that a character in a legacy encoding does not make the whole line unreadable.
        let text = String::from_utf8_lossy(object);
        self.has_invalid_utf8 |= matches!(text, Cow::Owned(_));
        let lines = serde_json::from_str(&text).map(|value| self.unwrapper.open(value)).unwrap_or_default();

        let mut is_known = matches!(&lines[..], [Payload::Partial]);
        for line in lines {
            if let Payload::Line(line) = line {
                is_known |= self.add_line(line);
            }
        }

        if is_known {
            self.parsed += 1;
        } else {
            self.malformed += 1;
        }
    }

    /// Returns whether the line is a valid entry.
    fn add_line(&mut self, line: Value) -> bool {
        let mut raw_time = None;
        let Some(entry) = log_entry::parse(line, &mut raw_time) else {
            if self.invalid_time.is_none() {
                self.invalid_time = raw_time.filter(|raw_time| time::parse(raw_time).is_none());
            }
            return false;
        };

        if self.local_time.is_none() {
            self.local_time = raw_time.filter(|raw_time| !time::has_offset(raw_time));
        }
        self.history.add(self.history.subject.relabel(entry));
        true
    }

    /// Returns the history with notices about the file, or the reason why the file has nothing to show.
    fn finish(self) -> Result<History, String> {
        if self.parsed == 0 || self.history.range.is_none() {
            return Err(self.rejection_reason());
        }
        if self.history.is_empty() {
            return Err("the JSON log has no entries about nodes, heartbeats, connections or faults".into());
        }

        let mut history = self.history;
        history.finish();

        match self.malformed {
            0 => {}
            1 if self.is_truncated => history.add_notice("The last line is truncated.".into()),
            1 => history.warn("Skipped 1 line that is malformed or not from a node.".into()),
            count => history.warn(format!("Skipped {count} lines that are malformed or not from a node.")),
        }
        if self.has_invalid_utf8 {
            history.warn("The file is not valid UTF-8. Invalid bytes are shown as \u{fffd}.".into());
        }
        if let Some(time) = self.invalid_time {
            history.warn(format!("Skipped lines with an invalid time: \"{time}\" is not ISO 8601."));
        }
        if let Some(time) = self.local_time {
            history.warn(format!("Times such as \"{time}\" have no UTC offset and were read as local time."));
        }
        Ok(history)
    }

    /// Explains why the file has no usable entry.
    fn rejection_reason(&self) -> String {
        if self.parsed + self.malformed + self.framing == 0 {
            "the file is empty".into()
        } else if let Some(time) = &self.invalid_time {
            format!("\"{time}\" is not an ISO 8601 time such as 2026-11-22T07:55:31Z")
        } else if self.is_text_log {
            "the log is in text format; JSON is required (uo2cb mount --log-format json)".into()
        } else if self.is_binary {
            "the file is compressed or otherwise binary; pass the uncompressed JSON log".into()
        } else {
            "not a JSON log of a node or the output of uo2cb watch --json".into()
        }
    }
}

/// Whether the line is in the text log format, such as `2026-11-22T07:55:31.123Z WARN  message`.
fn is_text(line: &[u8]) -> bool {
    let time = line.get(..24).and_then(|time| std::str::from_utf8(time).ok());
    time.and_then(time::parse).is_some()
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    const UP: &str = r#"{"event":{"time":"2026-01-01T00:00:01.000Z","edge":"up","node":{"name":"n1","num":1},"region":"R","text":"x"}}"#;

    fn read(bytes: &[u8]) -> Result<History, String> {
        super::read("log", Subject::Nodes, io::Cursor::new(bytes.to_vec())).unwrap()
    }

    #[test]
    fn unusable_files_are_rejected_with_a_reason() {
        let other = "not a JSON log of a node";
        for (bytes, why) in [
            (&b""[..], "the file is empty"),
            (b"\n \n", "the file is empty"),
            (b"2026-01-01T00:00:01.000Z WARN  x\n", "the log is in text format"),
            (b"hello\n", other),
            (b"{}\n", other),
            (b"[1]\n", other),
            (b"\xff\x00", other),
            (b"{\"time\":\"2026-01-01T00:00Z\"}", other),
            (&[b'{'; 300_000], other),
            (b"{\"time\":\"yesterday\",\"fault\":\"x\"}\n", "\"yesterday\" is not an ISO 8601 time"),
            (b"{\"time\":1795334131,\"fault\":\"x\"}\n", "\"1795334131\" is not an ISO 8601 time"),
            (b"\x1f\x8b\x08", "the file is compressed or otherwise binary"),
            (
                br#"{"time":"2026-01-01T00:00:01Z","level":"INFO","message":"x"}"#,
                "the JSON log has no entries",
            ),
        ] {
            let found = read(bytes).unwrap_err();
            assert!(found.starts_with(why), "{found}");
        }

        let long =
            super::read("x", Subject::Nodes, io::BufReader::new(io::repeat(b'x').take(1 << 26))).unwrap();
        let found = long.unwrap_err();
        assert!(found.starts_with(other), "{found}");
    }

    #[test]
    fn malformed_lines_are_counted_and_skipped() {
        assert_eq!(read(UP.as_bytes()).unwrap().notices, [""; 0]);

        let cut = format!("{UP}\n{}", &UP[..50]);
        assert_eq!(read(cut.as_bytes()).unwrap().notices, ["The last line is truncated."]);

        let long = format!("x\n{UP}\n{}\n{UP}\n", "y".repeat(1 << 20));
        let history = read(long.as_bytes()).unwrap();
        assert_eq!(history.notices, ["Skipped 2 lines that are malformed or not from a node."]);
        assert_eq!(history.events.len(), 2);

        let times =
            "{\"time\":\"1.1.2026\",\"fault\":\"x\"}\n{\"time\":\"2026-01-01 00:00\",\"fault\":\"x\"}\n";
        let notices = read(times.as_bytes()).unwrap().notices.join(" ");
        assert!(notices.contains("\"1.1.2026\" is not ISO 8601"), "{notices}");
        assert!(notices.contains("\"2026-01-01 00:00\" have no UTC offset"), "{notices}");
    }
}
