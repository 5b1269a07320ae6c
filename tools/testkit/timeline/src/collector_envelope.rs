//! Extracts log lines from the envelopes of log collectors.
//!
//! journald, Docker, Filebeat, Fluent Bit, Vector, Loki and others store a program's line in a JSON object of
//! their own, either as a string or as a nested object. Envelopes can be nested when collectors are chained.

use std::mem;

use serde_json::{Map, Value};

use super::json_scanner::{MAX_OBJECT_BYTES, Record, leading_object, scan_str};

/// The maximum nesting depth of JSON inside strings.
const MAX_DEPTH: usize = 5;
/// Docker splits longer lines into chunks of this size. Only the last chunk ends with a newline.
const DOCKER_CHUNK_BYTES: usize = 16 * 1024;

#[derive(PartialEq, Debug)]
pub(super) enum Payload {
    /// An object that may be a line of a node's log.
    Line(Value),
    /// A chunk of a line that continues in the next envelope.
    Partial,
}

/// Opens successive envelopes, and reassembles lines that span several of them.
#[derive(Default)]
pub(super) struct Unwrapper {
    /// The chunks of an incomplete line at each nesting depth.
    chunks: [String; MAX_DEPTH],
}

impl Unwrapper {
    /// Returns the lines inside `object`, or the object itself if it contains none.
    pub(super) fn open(&mut self, object: Value) -> Vec<Payload> {
        if is_uo2cb_line(&object) {
            return vec![Payload::Line(object)];
        }
        let found = self.search(&object, 0);
        if found.is_empty() { vec![Payload::Line(object)] } else { found }
    }

    fn search(&mut self, value: &Value, depth: usize) -> Vec<Payload> {
        match value {
            Value::Object(_) if is_uo2cb_line(value) => vec![Payload::Line(value.clone())],
            // Stop at the first field that contains a log line. An envelope may hold the same line in two
            // fields, once unchanged and once with a date prefix.
            Value::Object(fields) => {
                let is_line = is_log_line(fields);
                let wrapped = fields.iter().filter(|(_, value)| !is_line || begins_object(value));
                let wrapped = wrapped.filter(|(name, _)| !is_journald_trusted_field(name));
                let mut found = wrapped.map(|(_, value)| self.search(value, depth));
                match found.find(|found| !found.is_empty()) {
                    Some(found) => found,
                    None if is_line => vec![Payload::Line(value.clone())],
                    None => Vec::new(),
                }
            }
            Value::String(text) => self.read(text, depth),
            // journald encodes a string as an array of bytes if it contains unprintable characters.
            Value::Array(items) => match bytes(items) {
                Some(bytes) => self.read(&String::from_utf8_lossy(&bytes), depth),
                None => items.iter().flat_map(|item| self.search(item, depth)).collect(),
            },
            _ => Vec::new(),
        }
    }

    fn read(&mut self, text: &str, depth: usize) -> Vec<Payload> {
        let Some(chunks) = self.chunks.get_mut(depth) else { return Vec::new() };
        let is_chunk = text.len() >= DOCKER_CHUNK_BYTES && !text.ends_with('\n');
        let is_continuation = !chunks.is_empty() && (is_chunk || text.ends_with('\n'));
        if !is_continuation {
            if !text.contains('{') {
                return Vec::new();
            }
            chunks.clear();
        }

        chunks.push_str(text);
        if is_chunk && chunks.len() < MAX_OBJECT_BYTES && (is_continuation || has_incomplete_object(text)) {
            return vec![Payload::Partial];
        }

        let mut objects: Vec<Value> = Vec::new();
        scan_str(&mem::take(chunks), |record| {
            if let Record::Object(object) = record {
                objects.extend(serde_json::from_slice(object).ok());
            }
        });
        objects.iter().flat_map(|object| self.search(object, depth + 1)).collect()
    }
}

/// Whether the first object in `text` does not end there.
fn has_incomplete_object(text: &str) -> bool {
    text.find("{\"").is_some_and(|start| leading_object(&text.as_bytes()[start..]).is_err())
}

/// Whether a non-JSON line is metadata that `journalctl` prints around a message, such as `_PID=7`.
pub(super) fn is_journald_metadata(line: &[u8]) -> bool {
    let line = line.trim_ascii();
    let name = line.split(|byte| *byte == b'=').next().unwrap_or_default();
    let is_name =
        name.iter().all(|byte| matches!(byte, b'A'..=b'Z' | b'0'..=b'9' | b'_')) && !name.is_empty();
    is_name || line.ends_with(b"]") && line.windows(3).any(|part| part == b"[s=")
}

/// Whether the object has keys that only a node, a lab or `uo2cb watch` writes. The strings in such an object
/// are never searched for embedded log lines, because they contain names that the user chose.
fn is_uo2cb_line(value: &Value) -> bool {
    const KEYS: [&str; 10] =
        ["about", "call", "errno", "fault", "healed", "watching", "holding", "ended", "released", "repeated"];
    let has = |value: &Value, keys: &[&str]| keys.iter().any(|key| value.get(key).is_some());
    has(value, &KEYS)
        || value.get("event").is_some_and(|event| has(event, &["edge"]))
        || value.get("note").is_some_and(|note| has(note, &["about"]))
}

/// Whether the object looks like a log line. The message of a log line may quote arbitrary text.
fn is_log_line(fields: &Map<String, Value>) -> bool {
    ["level", "message", "time"].iter().all(|key| fields.contains_key(*key))
}

/// Whether a field is one of journald's trusted fields, such as `_CMDLINE`. These fields can quote arbitrary
/// text, so they are not searched for log lines.
fn is_journald_trusted_field(field: &str) -> bool {
    field.strip_prefix('_').is_some_and(|name| name.starts_with(|c: char| c.is_ascii_uppercase()))
}

fn begins_object(value: &Value) -> bool {
    value.as_str().is_some_and(|text| text.trim_start().starts_with('{'))
}

fn bytes(items: &[Value]) -> Option<Vec<u8>> {
    let byte = |value: &Value| value.as_u64().and_then(|byte| u8::try_from(byte).ok());
    items.iter().map(byte).collect::<Option<Vec<_>>>().filter(|bytes| !bytes.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn lines_are_extracted_from_envelopes() {
        let line = json!({"time": "2026-01-01T00:00:00Z", "level": "INFO", "message": "x {\"a\":1}", "about": "daemon"});
        let text = line.to_string();
        let bytes: Vec<_> = text.bytes().collect();
        let twice = json!({"log": format!("{text}\n"), "stream": "stderr"}).to_string();

        for wrapped in [
            json!({"MESSAGE": text, "PRIORITY": "6"}),
            json!({"MESSAGE": bytes, "_PID": "7"}),
            json!({"log": format!("{text}\n"), "stream": "stderr", "time": "2026-01-01T00:00:00Z"}),
            json!({"@timestamp": "2026-01-01T00:00:00Z", "event": {"original": text}, "message": text, "log": {"offset": 7}}),
            json!({"message": format!("Jan  1 00:00:00 db1 uo2cb[7]: {text}"), "host": "db1"}),
            json!({"level": "info", "time": "x", "message": text}),
            json!({"json": line, "stream": "stderr"}),
            json!({"MESSAGE": twice}),
            json!({"data": {"result": [{"stream": {"job": "{}"}, "values": [["1767225600000000000", text]]}]}}),
        ] {
            let found = Unwrapper::default().open(wrapped.clone());
            assert_eq!(found, [Payload::Line(line.clone())], "{wrapped}");
        }

        let sender = json!({"MESSAGE": "x", "_CMDLINE": text});
        assert_eq!(Unwrapper::default().open(sender.clone()), [Payload::Line(sender)]);

        // A line that is only quoted in a message is not extracted.
        let quotes = json!({"time": "x", "level": "WARN", "message": format!("no such value: {text}")});
        assert_eq!(Unwrapper::default().open(quotes.clone()), [Payload::Line(quotes)]);
    }

    #[test]
    fn docker_chunks_are_reassembled() {
        let line = json!({"about": "x".repeat(40_000)});
        let text = format!("{line}\n");
        let mut unwrapper = Unwrapper::default();
        let mut found = Vec::new();
        for piece in text.as_bytes().chunks(DOCKER_CHUNK_BYTES) {
            found.extend(unwrapper.open(json!({"log": String::from_utf8_lossy(piece)})));
        }

        assert_eq!(found, [Payload::Partial, Payload::Partial, Payload::Line(line)]);
    }
}
