//! Extracts the JSON objects from a file in linear time and bounded memory.
//!
//! Objects may be one per line, span several lines, be elements of an array, or follow other text. The file
//! may be UTF-8, or UTF-16 with a byte order mark.

use std::collections::VecDeque;
use std::io::{self, BufRead, BufReader, Read};

use uo2cb_sys::text;

/// The maximum size of a JSON object. A longer object is abandoned, but the objects nested in it are still
/// returned.
const MAX_OBJECT_BYTES: usize = 4 << 20;
/// The maximum number of bytes that are kept from the start of a line that contains no JSON object.
const MAX_PREFIX_BYTES: usize = 256;

#[derive(PartialEq, Eq, Debug)]
pub(super) enum Record {
    /// An object, from its opening brace to its closing brace.
    Object(Vec<u8>),
    /// The start of a line that has no complete object. `truncated` is set for a last line without a newline.
    Other { line: Vec<u8>, truncated: bool },
}

pub(super) struct Records {
    input: Box<dyn BufRead>,
    scanner: Scanner,
}

/// Decodes `input`, and joins the lines that Kubernetes has split.
pub(super) fn open(input: impl Read + 'static) -> Records {
    Records::new(CriLineJoiner::new(BufReader::new(text::decode_stream(input))))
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
            if std::mem::replace(&mut self.at_line_start, ends) {
                let (prefix_len, is_part) = parse_cri_prefix(&self.line).unwrap_or_default();
                if std::mem::replace(&mut self.is_continued, is_part) {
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

impl Records {
    fn new(input: impl Read + 'static) -> Self {
        Self { input: Box::new(BufReader::new(input)), scanner: Scanner::default() }
    }

    pub(super) fn next(&mut self) -> io::Result<Option<Record>> {
        loop {
            if let Some(record) = self.scanner.next() {
                return Ok(Some(record));
            }
            let read = self.input.fill_buf()?;
            if read.is_empty() {
                return Ok(self.scanner.next_at_eof());
            }
            self.scanner.add(read);
            let length = read.len();
            self.input.consume(length);
        }
    }
}

/// An incremental scanner that finds JSON objects in text that arrives in chunks.
#[derive(Default)]
pub(super) struct Scanner {
    /// The buffered input. Its consumed part is discarded from time to time.
    text: Vec<u8>,
    /// `consumed` is the number of bytes of `text` that have been returned or skipped. `scanned` is the
    /// number that have been examined.
    consumed: usize,
    scanned: usize,
    /// The objects whose closing brace is still missing, outermost first.
    open: VecDeque<Extent>,
    /// Complete objects inside the open ones. They are returned only if the enclosing object is abandoned.
    nested: VecDeque<Extent>,
    /// Complete objects that are waiting to be returned.
    ready: VecDeque<Extent>,
    /// The number of newlines scanned inside open objects.
    lines: u64,
    /// Whether the scan position is inside a string.
    quoted: bool,
    escaped: bool,
    after_brace: bool,
    at_eof: bool,
    /// The state of the line being consumed. `head` holds its first bytes. `has_text` is set if it has text
    /// other than array punctuation, and `has_object` if it has an object.
    head: Vec<u8>,
    has_text: bool,
    has_object: bool,
}

/// The byte range of an object in the buffer, and the line on which it starts.
#[derive(Clone, Copy)]
struct Extent {
    start: usize,
    end: usize,
    line: u64,
}

impl Scanner {
    pub(super) fn add(&mut self, text: &[u8]) {
        // Compact only when half of the buffer is consumed, because the remaining bytes must be moved.
        if self.consumed > self.text.len() / 2 {
            self.text.drain(..self.consumed);
            self.scanned -= self.consumed;
            for extent in self.open.iter_mut().chain(&mut self.nested).chain(&mut self.ready) {
                extent.start -= self.consumed;
                extent.end = extent.end.saturating_sub(self.consumed);
            }
            self.consumed = 0;
        }
        self.text.extend_from_slice(text);
    }

    pub(super) fn has_open_object(&self) -> bool {
        !self.open.is_empty()
    }

    /// Returns the next record, or `None` if more input is needed.
    pub(super) fn next(&mut self) -> Option<Record> {
        loop {
            if let Some(record) = self.pop_record() {
                return Some(record);
            }
            if self.scanned == self.text.len() {
                return None;
            }
            self.scan();
        }
    }

    /// Signals the end of the input, and returns the next remaining record. Call it until it returns `None`.
    pub(super) fn next_at_eof(&mut self) -> Option<Record> {
        self.at_eof = true;
        while !self.open.is_empty() {
            self.abandon_outermost();
        }
        self.next().or_else(|| self.end_line(true))
    }

    /// Returns the next record, unless further input could still change it.
    fn pop_record(&mut self) -> Option<Record> {
        let next = self.ready.front().copied();
        let until = next.or_else(|| self.open.front().copied()).map_or(self.scanned, |extent| extent.start);
        while self.consumed < until {
            let rest = &self.text[self.consumed..until];
            let end = rest.iter().position(|byte| *byte == b'\n').map(|end| end + 1);
            let part = &rest[..end.unwrap_or(rest.len())];
            let room = MAX_PREFIX_BYTES.saturating_sub(self.head.len()).min(part.len());
            self.head.extend_from_slice(&part[..room]);
            let is_text = |byte: &u8| !byte.is_ascii_whitespace() && !b"[],\xef\xbb\xbf\x1e".contains(byte);
            self.has_text = self.has_text || part.iter().any(is_text);
            self.consumed += part.len();
            if end.is_some() {
                if let Some(line) = self.end_line(false) {
                    return Some(line);
                }
            }
        }

        let Extent { start, end, .. } = next?;
        self.ready.pop_front();
        self.consumed = end;
        self.has_object = true;
        Some(Record::Object(self.text[start..end].to_vec()))
    }

    /// Finishes the current line. Returns it if it contains text but no object.
    fn end_line(&mut self, truncated: bool) -> Option<Record> {
        let line = std::mem::take(&mut self.head);
        let has_object = std::mem::take(&mut self.has_object);
        (std::mem::take(&mut self.has_text) && !has_object).then_some(Record::Other { line, truncated })
    }

    /// Scans until a record may be ready or the buffer is exhausted.
    fn scan(&mut self) {
        while let Some(byte) = self.text.get(self.scanned).copied() {
            if self.open.is_empty() && byte != b'{' {
                let next = self.text[self.scanned..].iter().position(|byte| *byte == b'{');
                self.scanned = next.map_or(self.text.len(), |next| self.scanned + next);
                continue;
            }

            let at = self.scanned;
            self.scanned += 1;
            self.lines += u64::from(byte == b'\n');
            if self.after_brace && !byte.is_ascii_whitespace() {
                self.after_brace = false;
                // In JSON, only a quote or a closing brace can follow an opening brace. If another byte
                // follows, the brace was part of ordinary text and does not open an object.
                if !matches!(byte, b'"' | b'}') {
                    self.open.pop_back();
                }
            }

            match byte {
                b'\n' if self.quoted => {
                    // A string cannot contain a newline, so this line is malformed. Resynchronize at the next
                    // line.
                    self.quoted = false;
                    self.escaped = false;
                    while !self.open.is_empty() {
                        self.abandon_outermost();
                    }
                    return;
                }
                _ if self.escaped => self.escaped = false,
                b'\\' if self.quoted => self.escaped = true,
                b'"' if !self.open.is_empty() => self.quoted = !self.quoted,
                _ if self.quoted => {}
                b'{' => {
                    self.open.push_back(Extent { start: at, end: at, line: self.lines });
                    self.after_brace = true;
                }
                b'}' => {
                    let Some(object) = self.open.pop_back() else { continue };
                    while self.nested.back().is_some_and(|part| part.start > object.start) {
                        self.nested.pop_back();
                    }
                    let object = Extent { end: at + 1, ..object };
                    if self.open.is_empty() {
                        return self.ready.push_back(object);
                    }
                    self.nested.push_back(object);
                }
                _ => {}
            }

            if self.open.front().is_some_and(|outer| at - outer.start > MAX_OBJECT_BYTES) {
                return self.abandon_outermost();
            }
        }
    }

    /// Abandons the outermost open object, and moves the complete objects inside it to `ready`.
    ///
    /// The line on which the abandoned object starts counts as malformed, so the objects on that line are
    /// dropped. They are kept only if the line is merely too long (see `MAX_OBJECT_BYTES`).
    fn abandon_outermost(&mut self) {
        let Some(outer) = self.open.pop_front() else { return };
        let next = self.open.front().map_or(usize::MAX, |next| next.start);
        while let Some(part) = self.nested.front().copied().filter(|part| part.start < next) {
            self.nested.pop_front();
            if part.line != outer.line || self.lines == outer.line && !self.at_eof {
                self.ready.push_back(part);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustix::time::{ClockId, clock_gettime};

    use super::*;

    /// Returns the objects in `bytes`, and the other lines in parentheses.
    fn scan_all(bytes: &[u8]) -> Vec<String> {
        let mut records = open(io::Cursor::new(bytes.to_vec()));
        let mut all = Vec::new();
        while let Some(record) = records.next().unwrap() {
            all.push(match record {
                Record::Object(object) => String::from_utf8(object).unwrap(),
                Record::Other { line, truncated } => {
                    let ellipsis = if truncated { "..." } else { "" };
                    format!("({}{ellipsis})", String::from_utf8_lossy(&line).trim_end())
                }
            });
        }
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
    fn objects_in_an_oversized_document_are_found() {
        for end in ["", "\n"] {
            let many =
                vec![format!("{{\"a\":{{\"b\":\"{}\"}}}}", "z".repeat(1000)); 6_000].join(&format!(",{end}"));
            let found = scan_all(format!("{{\"all\":[{end}{many}]}}").as_bytes());
            assert_eq!(found.iter().filter(|one| one.starts_with("{\"a\":{")).count(), 6_000);
        }
    }

    #[test]
    fn scan_time_is_linear() {
        let time = |text: &str, length: usize| {
            let text = text.repeat(length / text.len());
            let times = (0..3).map(|_| {
                let start = clock_gettime(ClockId::ThreadCPUTime);
                let mut scanner = Scanner::default();
                for part in text.as_bytes().chunks(1 << 16) {
                    scanner.add(part);
                    while scanner.next().is_some() {}
                }
                while scanner.next_at_eof().is_some() {}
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
