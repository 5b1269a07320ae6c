//! Reads a whole log, line by line. Whatever is in it, this takes little memory, and wrong lines cause only a remark.

use std::borrow::Cow;
use std::io::{self, BufRead};

use super::history::History;
use super::line;
use super::records::{self, Record};
use super::subject::Subject;
use super::time;
use super::wrapped::{Found, Wrappings, is_frame, object_in};

/// Reads to the end. The inner error says why there is nothing to show.
pub(super) fn read(
    source: &str,
    subject: Subject,
    input: impl BufRead + 'static,
) -> io::Result<Result<History, String>> {
    let mut history = History::new(source);
    history.subject = subject;
    let (mut understood, mut broken, mut text, mut cut) = (0_u64, 0_u64, false, false);
    let (mut unreadable, mut local, mut foreign) = (None, None, false);
    let mut records = match records::open(input)? {
        Ok(records) => records,
        Err(program) => return Ok(Err(format!("it is compressed: unpack it first, with {program}"))),
    };
    // What only stands around lines: nobody misses it.
    let mut frames = 0;
    let mut wrappings = Wrappings::default();
    while let Some(record) = records.next()? {
        cut = matches!(record, Record::Other { cut: true, .. });
        if match &record {
            Record::Object(object) => object == b"{}",
            Record::Other { line, .. } => is_frame(line),
        } {
            frames += 1;
            continue;
        }
        let lines = match &record {
            Record::Object(object) => {
                // Letters of an old encoding must not cost the line.
                let text = String::from_utf8_lossy(object);
                foreign |= matches!(text, Cow::Owned(_));
                object_in(&text).map(|value| wrappings.open(value)).unwrap_or_default()
            }
            Record::Other { .. } => Vec::new(),
        };
        let mut is_known = matches!(&lines[..], [Found::Part]);
        for line in lines {
            let Found::Line(line) = line else { continue };
            let mut written = None;
            match line::parse(line, &mut written) {
                Some(line) => {
                    is_known = true;
                    local = local.or(written.filter(|written| !time::has_offset(written)));
                    history.add(subject.retell(line));
                }
                None => unreadable = unreadable.or(written.filter(|written| time::parse(written).is_none())),
            }
        }
        if is_known {
            understood += 1;
        } else {
            broken += 1;
            text |= matches!(&record, Record::Other { line, .. } if is_text(line));
        }
    }
    if understood == 0 || history.range.is_none() {
        return Ok(Err(match (understood + broken + frames, text, unreadable) {
            (0, ..) => "nothing is in it".into(),
            (_, _, Some(time)) => {
                format!("\"{time}\" is no time in ISO 8601, such as 2026-11-22T07:55:31Z")
            }
            (_, true, _) => "a log in lines of text: JSON is needed (uo2cb mount --log-format json)".into(),
            (..) => "no log in JSON of a node, nor what uo2cb watch --json prints".into(),
        }));
    }
    if history.is_dull() {
        let why = "a log in JSON, but nothing of it is about nodes, beats, connections or faults";
        return Ok(Err(why.into()));
    }
    history.finish();
    match broken {
        0 => {}
        1 if cut => history.remark("The last line is cut off.".into()),
        1 => history.warn("One line is broken, or no line of a node's: it was left out.".into()),
        _ => history.warn(format!("{broken} lines are broken, or no lines of a node's: they were left out.")),
    }
    if foreign {
        history.warn("It is not all in UTF-8: letters that could not be read are shown as \u{fffd}.".into());
    }
    if let Some(time) = unreadable {
        history.warn(format!("Lines whose time cannot be read were left out: \"{time}\" is not ISO 8601."));
    }
    if let Some(time) = local {
        history.warn(format!(
            "Times such as \"{time}\" do not say how far they are from UTC: they were read as local time."
        ));
    }
    Ok(Ok(history))
}

/// `2026-11-22T07:55:31.123Z WARN  message`.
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
    fn what_is_no_log_is_named() {
        let other = "no log in JSON of a node";
        for (bytes, why) in [
            (&b""[..], "nothing is in it"),
            (b"\n \n", "nothing is in it"),
            (b"2026-01-01T00:00:01.000Z WARN  x\n", "a log in lines of text"),
            (b"hello\n", other),
            (b"{}\n", other),
            (b"[1]\n", other),
            (b"\xff\x00", other),
            (b"{\"time\":\"2026-01-01T00:00Z\"}", other),
            (&[b'{'; 300_000], other),
            (b"{\"time\":\"yesterday\",\"fault\":\"x\"}\n", "\"yesterday\" is no time"),
            (b"{\"time\":1795334131,\"fault\":\"x\"}\n", "\"1795334131\" is no time"),
            (b"\x1f\x8b\x08", "it is compressed: unpack it first, with gunzip"),
            (
                br#"{"time":"2026-01-01T00:00:01Z","level":"INFO","message":"x"}"#,
                "a log in JSON, but nothing of it",
            ),
        ] {
            let found = read(bytes).unwrap_err();
            assert!(found.starts_with(why), "{found}");
        }
        let long =
            super::read("x", Subject::Nodes, io::BufReader::new(io::repeat(b'x').take(1 << 26))).unwrap();
        assert!(long.unwrap_err().starts_with(other));
    }

    #[test]
    fn broken_lines_are_counted_and_the_others_read() {
        assert_eq!(read(UP.as_bytes()).unwrap().remarks, [""; 0]);
        let cut = format!("{UP}\n{}", &UP[..50]);
        assert_eq!(read(cut.as_bytes()).unwrap().remarks, ["The last line is cut off."]);
        let long = format!("x\n{UP}\n{}\n{UP}\n", "y".repeat(1 << 20));
        let history = read(long.as_bytes()).unwrap();
        assert_eq!(history.remarks, ["2 lines are broken, or no lines of a node's: they were left out."]);
        assert_eq!(history.moments.len(), 2);
        let times =
            "{\"time\":\"1.1.2026\",\"fault\":\"x\"}\n{\"time\":\"2026-01-01 00:00\",\"fault\":\"x\"}\n";
        let remarks = read(times.as_bytes()).unwrap().remarks.join(" ");
        assert!(
            remarks.contains("\"1.1.2026\" is not ISO 8601")
                && remarks.contains("\"2026-01-01 00:00\" do not"),
            "{remarks}"
        );
    }
}
