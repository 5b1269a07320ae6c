//! Extracts the JSON objects from a file in linear time and bounded memory.
//!
//! Objects may be one per line, span several lines, be elements of an array, or follow other text. The file
//! may be UTF-8, or UTF-16 with a byte order mark.

use std::io::{self, BufRead, BufReader, Read};
use std::mem;

use serde::de::IgnoredAny;
use serde_json::Deserializer;
use uo2cb_sys::text;

/// A longer object may count as malformed. One response of Loki is a single object.
pub(super) const MAX_OBJECT_BYTES: usize = 32 << 20;
const MIN_READ_BYTES: usize = 1 << 16;
/// The maximum number of bytes that are kept from the start of a line that contains no JSON object.
const MAX_PREFIX_BYTES: usize = 256;

pub(super) enum Record<'a> {
    /// An object, from its opening brace to its closing brace.
    Object(&'a [u8]),
    /// The start of a line that has a malformed object, or text but no object. `truncated` is set for a last line
    /// without a newline.
    Other { line: &'a [u8], truncated: bool },
}

/// Passes each record of a file to `add`.
pub(super) fn scan(input: impl Read, add: impl FnMut(Record<'_>)) -> io::Result<()> {
    let mut input = CriLineJoiner::new(BufReader::new(text::decode_stream(input)));
    let mut scanner = Scanner { add, line: Line::default() };
    let mut pending = Vec::new();
    loop {
        // An incomplete object is parsed again after each read. Doubling the buffer keeps the total time linear.
        let wanted = pending.len().max(MIN_READ_BYTES);
        let at_eof = input.by_ref().take(wanted as u64).read_to_end(&mut pending)? < wanted;
        let consumed = scanner.consume(&pending, at_eof);
        pending.drain(..consumed);
        if at_eof {
            scanner.end_line(true);
            return Ok(());
        }
    }
}

/// Passes each record of a string to `add`.
pub(super) fn scan_str(text: &str, add: impl FnMut(Record<'_>)) {
    let mut scanner = Scanner { add, line: Line::default() };
    scanner.consume(text.as_bytes(), true);
    scanner.end_line(true);
}

/// Reassembles lines that Kubernetes has split into parts. Each part has the form `TIME stderr P text`, with
/// `F` instead of `P` in the last part.
struct CriLineJoiner<R> {
    input: R,
    /// The current line, or a chunk of a long line. The first `consumed` bytes have already been returned.
    line: Vec<u8>,
    consumed: usize,
    /// `at_line_start` is set if the next chunk of input starts a new line. `is_continued` is set if the
    /// current line is marked `P` (partial), so the next line continues it.
    at_line_start: bool,
    is_continued: bool,
}

impl<R: BufRead> CriLineJoiner<R> {
    fn new(input: R) -> Self {
        Self { input, line: Vec::new(), consumed: 0, at_line_start: true, is_continued: false }
    }
}

impl<R: BufRead> Read for CriLineJoiner<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.consumed == self.line.len() {
            self.line.clear();
            self.consumed = 0;
            if self.input.by_ref().take(1 << 16).read_until(b'\n', &mut self.line)? == 0 {
                return Ok(0);
            }
            let ends = self.line.ends_with(b"\n");
            if mem::replace(&mut self.at_line_start, ends) {
                let (prefix_len, is_part) = parse_cri_prefix(&self.line).unwrap_or_default();
                if mem::replace(&mut self.is_continued, is_part) {
                    self.consumed = prefix_len;
                }
            }
            if self.is_continued && ends {
                self.line.pop();
            }
        }

        let length = buffer.len().min(self.line.len() - self.consumed);
        buffer[..length].copy_from_slice(&self.line[self.consumed..][..length]);
        self.consumed += length;
        Ok(length)
    }
}

/// Parses the prefix that Kubernetes adds to a line. Returns the length of the prefix, and whether the next
/// line continues this one.
fn parse_cri_prefix(line: &[u8]) -> Option<(usize, bool)> {
    let mut fields = line.splitn(4, |byte| *byte == b' ');
    let time = fields.next()?;
    let stream = fields.next()?;
    let kind = fields.next()?;
    let is_cri = matches!(stream, b"stdout" | b"stderr") && matches!(kind, b"P" | b"F");
    is_cri.then_some((time.len() + stream.len() + kind.len() + 3, kind == b"P"))
}

struct Scanner<F> {
    add: F,
    line: Line,
}

/// The consumed part of the current line.
#[derive(Default)]
struct Line {
    prefix: Vec<u8>,
    /// Whether the line has text other than the punctuation of an array.
    has_text: bool,
    has_object: bool,
}

impl<F: FnMut(Record<'_>)> Scanner<F> {
    /// Reports the records in `text`, and returns the number of bytes consumed. Unless `at_eof` is set, it stops
    /// before an object that further input could complete.
    fn consume(&mut self, text: &[u8], at_eof: bool) -> usize {
        let mut rest = text;
        while !rest.is_empty() {
            let length = if starts_object(rest) {
                self.consume_object(rest, at_eof)
            } else {
                Some(self.consume_text(rest))
            };
            let Some(length) = length else { break };
            rest = &rest[length..];
        }
        text.len() - rest.len()
    }

    /// Consumes text up to the next brace or the end of the line.
    fn consume_text(&mut self, text: &[u8]) -> usize {
        let length =
            (1..text.len()).find(|at| text[*at] == b'{' || text[at - 1] == b'\n').unwrap_or(text.len());
        let text = &text[..length];

        self.extend_prefix(text);
        let is_text = |byte: &u8| !byte.is_ascii_whitespace() && !b"[],\xef\xbb\xbf\x1e".contains(byte);
        self.line.has_text = self.line.has_text || text.iter().any(is_text);
        if text.ends_with(b"\n") {
            self.end_line(false);
        }
        length
    }

    /// Consumes the object at the start of `text`, or the lines that it spans if it is malformed. Returns `None` if
    /// more input is needed.
    fn consume_object(&mut self, text: &[u8], at_eof: bool) -> Option<usize> {
        let error = match leading_object(text) {
            Ok(object) => {
                self.add_object(object);
                return Some(object.len());
            }
            Err(error) => error,
        };

        let error_line_start = lines(text).take(error.line().saturating_sub(1)).map(<[u8]>::len).sum();
        let (before, error_line) = text.split_at(error_line_start);
        if !at_eof && !error_line.contains(&b'\n') && text.len() < MAX_OBJECT_BYTES {
            return None;
        }

        let first = lines(text).next()?;
        self.consume_malformed(first);

        // A truncated line may have swallowed complete lines. Each is parsed in isolation, because objects that
        // could span the same lines again would take quadratic time.
        for line in lines(before).skip(1) {
            self.consume(line, true);
        }
        Some(first.len().max(before.len()))
    }

    /// Consumes the rest of a line, which starts with a brace but not with a JSON object.
    fn consume_malformed(&mut self, rest: &[u8]) {
        // In a CSV field, each quote is doubled.
        let csv = rest.starts_with(b"{\"\"").then(|| String::from_utf8_lossy(rest).replace("\"\"", "\""));
        match csv.as_ref().and_then(|text| leading_object(text.as_bytes()).ok()) {
            Some(object) => self.add_object(object),
            None => {
                self.extend_prefix(rest);
                self.line.has_text = true;
                self.line.has_object = false;
            }
        }
        self.end_line(!rest.ends_with(b"\n"));
    }

    fn add_object(&mut self, object: &[u8]) {
        self.line.has_object = true;
        (self.add)(Record::Object(object));
    }

    fn extend_prefix(&mut self, text: &[u8]) {
        let room = MAX_PREFIX_BYTES - self.line.prefix.len();
        self.line.prefix.extend_from_slice(&text[..room.min(text.len())]);
    }

    fn end_line(&mut self, truncated: bool) {
        let line = mem::take(&mut self.line);
        if line.has_text && !line.has_object {
            (self.add)(Record::Other { line: &line.prefix, truncated });
        }
    }
}

/// In JSON, only a quote or a closing brace can follow an opening brace. Any other brace is ordinary text, as in the
/// labels that Loki's logcli prints before a line.
fn starts_object(text: &[u8]) -> bool {
    text.strip_prefix(b"{")
        .is_some_and(|rest| matches!(rest.trim_ascii_start().first(), None | Some(b'"' | b'}')))
}

/// Returns the JSON object with which `text` starts.
pub(super) fn leading_object(text: &[u8]) -> serde_json::Result<&[u8]> {
    let mut values = Deserializer::from_slice(text).into_iter::<IgnoredAny>();
    values.next().transpose()?;
    Ok(&text[..values.byte_offset()])
}

fn lines(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    text.split_inclusive(|byte| *byte == b'\n')
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustix::time::{ClockId, clock_gettime};

    use super::*;

    /// Returns the objects in `bytes`, and the other lines in parentheses.
    fn scan_all(bytes: &[u8]) -> Vec<String> {
        let mut all = Vec::new();
        let add = |record: Record<'_>| {
            all.push(match record {
                Record::Object(object) => String::from_utf8(object.to_vec()).unwrap(),
                Record::Other { line, truncated } => {
                    let ellipsis = if truncated { "..." } else { "" };
                    format!("({}{ellipsis})", String::from_utf8_lossy(line).trim_end())
                }
            });
        };
        scan(bytes, add).unwrap();
        all
    }

    #[test]
    fn objects_in_every_layout() {
        for text in [
            "{\"a\":1}\n{\"b\":\"}\\\"\"}\n",
            "\u{feff}{\"a\":1}\r\n\r\n{\"b\":\"}\\\"\"}",
            "[{\"a\":1},{\"b\":\"}\\\"\"}]",
            "[\n  {\"a\":1},\n  {\"b\":\"}\\\"\"}\n]\n",
            "Nov 22 host program[7]: {\"a\":1}\nNov 22 host program[7]: {\"b\":\"}\\\"\"}",
        ] {
            let objects = ["{\"a\":1}", "{\"b\":\"}\\\"\"}"];
            assert_eq!(scan_all(text.as_bytes()), objects, "{text}");
            let marked = format!("\u{feff}{}", text.trim_start_matches('\u{feff}'));
            let units = |of: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(of).collect::<Vec<_>>();
            assert_eq!(scan_all(&units(u16::to_le_bytes)), objects, "{text}");
            assert_eq!(scan_all(&units(u16::to_be_bytes)), objects, "{text}");
        }

        assert_eq!(scan_all(b"{\n \"a\": {\n  \"b\": 1\n }\n}\n"), ["{\n \"a\": {\n  \"b\": 1\n }\n}"]);
    }

    #[test]
    fn split_kubernetes_lines_are_joined() {
        let text = "T stderr P {\"a\":\"b\nT stderr P c\nT stderr F d\"}\nT stderr F {\"e\":1}\nx stderr P\n{\"f\":1}\n";
        assert_eq!(scan_all(text.as_bytes()), ["{\"a\":\"bcd\"}", "{\"e\":1}", "(x stderr P)", "{\"f\":1}"]);
    }

    #[test]
    fn a_malformed_line_does_not_affect_other_lines() {
        assert_eq!(scan_all(b"{\"a\":\"b\n{\"c\":1}\n"), ["({\"a\":\"b)", "{\"c\":1}"]);
        assert_eq!(scan_all(b"{\"a\":\n{\"c\":1}\n"), ["({\"a\":)", "{\"c\":1}"]);
        assert_eq!(scan_all(b"{\"c\":1}\n{\"a\""), ["{\"c\":1}", "({\"a\"...)"]);

        let text = "y".repeat(1 << 20);
        let string = "z".repeat(1 << 20);
        let long = format!("{text}\n{{\"c\":1}}\n{{\"a\":\"{string}\"}}\n{{\"d\":1}}");
        let found = scan_all(long.as_bytes());
        assert_eq!(found.len(), 4);
        assert_eq!(found[1], "{\"c\":1}");
        assert_eq!(found[3], "{\"d\":1}");

        let broken = "{\"a\":{\"b\":1},\n{\"c\":1}\n{\"d\":1}\n";
        assert_eq!(scan_all(broken.as_bytes()), ["({\"a\":{\"b\":1},)", "{\"c\":1}", "{\"d\":1}"]);
        assert_eq!(
            scan_all(b"if (x) { {\"c\":1}\n} else {\n{\"d\":1}"),
            ["{\"c\":1}", "(} else {)", "{\"d\":1}"]
        );

        // An array on a single line may have any length.
        let array = format!("[{}]", vec!["{\"a\":1}"; 50_000].join(","));
        assert_eq!(scan_all(array.as_bytes()).len(), 50_000);
    }

    #[test]
    fn a_large_document_is_one_object() {
        for end in ["", "\n"] {
            let many =
                vec![format!("{{\"a\":{{\"b\":\"{}\"}}}}", "z".repeat(1000)); 6_000].join(&format!(",{end}"));
            let document = format!("{{\"all\":[{end}{many}]}}");
            assert!(scan_all(document.as_bytes()) == [document]);
        }
    }

    #[test]
    fn an_oversized_object_is_reported_and_not_buffered() {
        let mut found = Vec::new();
        let mut scanner = Scanner {
            add: |record: Record<'_>| found.push(matches!(record, Record::Other { .. })),
            line: Line::default(),
        };
        let text = format!("{{\"a\":\"{}", "z".repeat(MAX_OBJECT_BYTES));

        assert_eq!(scanner.consume(text.as_bytes(), false), text.len());
        assert_eq!(found, [true]);
    }

    #[test]
    fn a_read_may_end_anywhere_in_an_object() {
        let object = "{ \"a\": [-1.5e+3, true],\n\"b\": \"\\u00e9\\n\"}";
        for length in 0..=object.len() {
            let text = format!("{}{object}\n", " ".repeat(MIN_READ_BYTES - length));
            assert_eq!(scan_all(text.as_bytes()), [object], "{length}");
        }
    }

    #[test]
    fn scan_time_is_linear() {
        let time = |text: &str, length: usize| {
            let text = text.repeat(length / text.len());
            let times = (0..3).map(|_| {
                let start = clock_gettime(ClockId::ThreadCPUTime);
                scan(text.as_bytes(), |_| {}).unwrap();
                Duration::try_from(clock_gettime(ClockId::ThreadCPUTime) - start).unwrap()
            });
            times.min().unwrap()
        };

        let plain = time("2026-01-01 info: all is well\n", 1 << 20);
        for text in [
            "x {\n",
            "{\"a\":",
            "{\"a\":\n",
            "{\"a\":{},\n",
            "{\"a\":{},",
            "{\"a\":\"\n",
            "{\"a\":\"",
            "{}",
            "{\"a\":[{\"b\":1},\n",
            "\\\"{",
            "}\n",
            "{",
            "{\"\"",
            "{\"a\":[\n{},{},{},{},",
            "[",
            "x",
        ] {
            let took = time(text, 1 << 20);
            assert!(
                took < plain * 100 + Duration::from_millis(100),
                "{text:?}: {took:?}, and {plain:?} for plain lines"
            );
        }
    }
}
