//! Merges the fault journal and the node logs of a lab into one text, in the order of time.

use std::fmt::Write;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;

use uo2cb_core::escape_control_chars;
use uo2cb_protocol::journal::FaultLine;
use uo2cb_protocol::violation_names::stack_violation;
use uo2cb_protocol::{FaultKind, LogLine, SERVICE, Time, host_name};
use uo2cb_sys::error::CommandError;

use crate::output_log::{OUTPUT, OVERFLOW};

/// A crash of the host can leave a log that ends in any number of zeros.
const MAX_LINE_BYTES: u64 = 1 << 20;

struct Entry {
    time: Time,
    source: String,
    text: String,
}

/// Merges `faults.log`, `n1.log`, `n2.log`, ... and `service.log` in `dir`. If the journal is from a check, times are in
/// seconds on the clock of the check's report.
pub fn merge(dir: &Path) -> Result<String, CommandError> {
    let mut entries = Vec::new();
    let mut zero = None;
    let journal = dir.join("faults.log");
    let read = for_each_line(&journal, |line| {
        let Ok(line) = serde_json::from_str::<FaultLine>(line) else { return };
        if line.time_zero.is_some() {
            zero = Some(line.time.unix());
        }
        entries.extend(describe_fault(&line).map(|text| Entry {
            time: line.time,
            source: "lab".into(),
            text,
        }));
    });
    read.map_err(|error| CommandError::at(&journal, error))?;

    let mut time = Time::default();
    for (node, extension) in (1..=SERVICE).flat_map(|node| [(node, "log"), (node, OVERFLOW)]) {
        let path = dir.join(format!("{}.{extension}", host_name(node)));
        // A line without a timestamp follows the node's previous line.
        if extension != OVERFLOW {
            time = Time::default();
        }
        let read = for_each_line(&path, |line| {
            let text = parse_node_line(line, &mut time);
            entries.push(Entry { time, source: host_name(node), text });
        });
        match read {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(CommandError::at(&path, error)),
        }
    }

    // The sort is stable, so a fault precedes its effects in the same millisecond.
    entries.sort_by_key(|entry| entry.time);
    let mut merged = String::new();
    for Entry { time, source, text } in entries {
        let time = match zero {
            Some(zero) => format!("{:8.3} s", time.unix().as_secs_f64() - zero.as_secs_f64()),
            None => time.to_string(),
        };
        // Writing to a String cannot fail.
        let _ = writeln!(merged, "{time}  {source:<3}  {}", escape_control_chars(&text));
    }
    Ok(merged)
}

fn for_each_line(path: &Path, mut handle: impl FnMut(&str)) -> io::Result<()> {
    let mut reader = BufReader::new(File::open(path)?);
    let mut line = Vec::new();
    while reader.by_ref().take(MAX_LINE_BYTES).read_until(b'\n', &mut line)? > 0 {
        if line.last() == Some(&b'\n') {
            line.pop();
        } else if reader.skip_until(b'\n')? > 1 {
            line.extend(b" [truncated]");
        }
        handle(&String::from_utf8_lossy(&line));
        line.clear();
    }
    Ok(())
}

fn describe_fault(line: &FaultLine) -> Option<String> {
    let text = line.fault.as_ref().or(line.healed.as_ref())?;
    let is_healed = line.healed.is_some();
    if let Some(violation) = &line.broken {
        // The journal has two lines for each violation.
        return (!is_healed)
            .then(|| format!("FAIL  {}: {}", stack_violation(&violation.rule), violation.text));
    }

    let fault = line.details.clone().unwrap_or_default();
    // Journals up to version 1.0.0 say `cut` and `lose`.
    let text = if fault.is_of_network() { fault.to_string() } else { text.clone() };
    match (fault.kind, is_healed) {
        // The requests to join and leave are in the node's log.
        (FaultKind::Mount, _)
        | (
            FaultKind::KillStack | FaultKind::TermStack | FaultKind::CrashAtCall | FaultKind::KillStackAtCall,
            true,
        ) => None,
        (FaultKind::UnfinishedJoin | FaultKind::UnfinishedLeave, _) => Some(text),
        (_, true) => Some(format!("healed: {text}")),
        (_, false) if fault.by.is_some() => Some(format!("fence: {text}")),
        (_, false) => Some(format!("fault: {text}")),
    }
}

/// Returns the text of a line of a JSON or text log. Updates `time` if the line has a timestamp.
fn parse_node_line(line: &str, time: &mut Time) -> String {
    if let Ok(LogLine { details, message, time: logged, .. }) = serde_json::from_str(line) {
        *time = logged;
        return match (details.about.as_deref(), details.facts.what.as_deref()) {
            (Some(OUTPUT), _) => format!("| {message}"),
            (Some("daemon"), Some("started")) => format!("booted: {message}"),
            _ => message,
        };
    }

    let (first_word, rest) = line.split_once(' ').unwrap_or_default();
    let Ok(logged) = first_word.parse() else { return line.into() };
    *time = logged;
    rest.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_line_is_truncated_and_the_next_is_kept() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let limit = MAX_LINE_BYTES as usize;
        std::fs::write(&file, format!("{}\n{}\nlast", "a".repeat(3 * limit), "b".repeat(limit))).unwrap();

        let mut lines = Vec::new();
        for_each_line(file.path(), |line| lines.push(line.to_owned())).unwrap();

        assert!(lines == ["a".repeat(limit) + " [truncated]", "b".repeat(limit), "last".into()]);
    }
}
