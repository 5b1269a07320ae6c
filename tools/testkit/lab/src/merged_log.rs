//! Merges the fault journal and the node logs of a lab into one text, in the order of time.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fmt::Write;
use std::fs;
use std::io::{self, Read};
use std::path::Path;
use std::time::Duration;

use uo2cb_control::Client;
use uo2cb_core::escape_control_chars;
use uo2cb_protocol::journal::FaultLine;
use uo2cb_protocol::violation_names::stack_violation;
use uo2cb_protocol::{FaultKind, LogLine, SERVICE, Time, host_name};
use uo2cb_sys::error::CommandError;

use crate::output_log::{OUTPUT, OVERFLOW};
use crate::state_dir::LabDir;
use crate::tail_file::TailReader;

/// A crash of the host can leave a log that ends in any number of zeros.
const MAX_LINE_BYTES: usize = 1 << 20;
const READ_BYTES: usize = 16 << 10;
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const JOURNAL: &str = "faults.log";

struct Entry {
    time: Time,
    source: String,
    text: String,
}

/// Merges `faults.log`, `n1.log`, `n2.log`, ... and `service.log` in `dir`. If the journal is from a check, times are in
/// seconds on the clock of the check's report.
pub fn merge(dir: &Path) -> Result<String, CommandError> {
    MergedLog::open(dir)?.read_new(Lab::Stopped)
}

/// Passes the merged log to `print`, and then each addition, until the lab has stopped or `print` returns false.
pub fn follow(lab_dir: &LabDir, mut print: impl FnMut(&str) -> bool) -> Result<(), CommandError> {
    let mut supervisor = lab_dir.connect_supervisor();
    let pid = supervisor.as_ref().and_then(Client::pid);
    let mut log = MergedLog::open(lab_dir.path())?;

    while let Some(connection) = &mut supervisor {
        if !print(&log.read_new(Lab::Running)?) {
            return Ok(());
        }
        // The connection closes when the supervisor exits, but also when it has been idle for long.
        if connection.receive_within(POLL_INTERVAL).is_err() {
            supervisor = lab_dir.connect_supervisor().filter(|new| new.pid() == pid);
        }
    }
    print(&log.read_new(Lab::Stopped)?);
    Ok(())
}

/// Whether the logs can still grow.
#[derive(Clone, Copy, PartialEq)]
enum Lab {
    Running,
    Stopped,
}

/// The files stay open while the lab runs, because `lab down` removes them right after their last lines.
struct MergedLog<'a> {
    dir: &'a Path,
    journal: LogFile,
    zero: Option<Duration>,
    /// The index is the host's number minus 1.
    hosts: Vec<HostLog>,
}

#[derive(Default)]
struct HostLog {
    /// The log and its overflow, once they exist.
    files: [Option<LogFile>; 2],
    /// A line without a timestamp follows the host's previous line.
    time: Time,
}

impl<'a> MergedLog<'a> {
    fn open(dir: &'a Path) -> Result<Self, CommandError> {
        let path = dir.join(JOURNAL);
        let journal = LogFile::open(&path).map_err(|error| CommandError::at(&path, error))?;
        Ok(Self { dir, journal, zero: None, hosts: (1..=SERVICE).map(|_| HostLog::default()).collect() })
    }

    /// Merges the lines that were added since the previous call.
    fn read_new(&mut self, lab: Lab) -> Result<String, CommandError> {
        let mut entries = self.read_journal(lab)?;
        entries.extend(self.read_hosts(lab)?);

        // The sort is stable, so a fault precedes its effects in the same millisecond.
        entries.sort_by_key(|entry| entry.time);
        let mut merged = String::new();
        for Entry { time, source, text } in entries {
            let time = match self.zero {
                Some(zero) => format!("{:8.3} s", time.unix().as_secs_f64() - zero.as_secs_f64()),
                None => time.to_string(),
            };
            // Writing to a String cannot fail.
            let _ = writeln!(merged, "{time}  {source:<3}  {}", escape_control_chars(&text));
        }
        Ok(merged)
    }

    fn read_journal(&mut self, lab: Lab) -> Result<Vec<Entry>, CommandError> {
        let mut entries = Vec::new();
        let read = self.journal.for_each_new_line(lab, |line| {
            let Ok(line) = serde_json::from_str::<FaultLine>(line) else { return };
            if line.time_zero.is_some() {
                self.zero = Some(line.time.unix());
            }
            entries.extend(describe_fault(&line).map(|text| Entry {
                time: line.time,
                source: "lab".into(),
                text,
            }));
        });
        read.map_err(|error| CommandError::at(&self.dir.join(JOURNAL), error))?;
        Ok(entries)
    }

    fn read_hosts(&mut self, lab: Lab) -> Result<Vec<Entry>, CommandError> {
        // One listing is cheaper than trying each name. It fails once `lab down` has removed the directory.
        let names: BTreeSet<_> = match fs::read_dir(self.dir) {
            Ok(listing) => listing.flatten().map(|entry| entry.file_name()).collect(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => BTreeSet::new(),
            Err(error) => return Err(CommandError::at(self.dir, error)),
        };

        let mut entries = Vec::new();
        for (host, HostLog { files, time }) in (1..=SERVICE).map(host_name).zip(&mut self.hosts) {
            for (file, extension) in files.iter_mut().zip(["log", OVERFLOW]) {
                let name = format!("{host}.{extension}");
                let failed = |error| CommandError::at(&self.dir.join(&name), error);
                if file.is_none() && names.contains(OsStr::new(&name)) {
                    match LogFile::open(&self.dir.join(&name)) {
                        Ok(opened) => *file = Some(opened),
                        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                        Err(error) => return Err(failed(error)),
                    }
                }

                let Some(opened) = file else { continue };
                let read = opened.for_each_new_line(lab, |line| {
                    let text = parse_node_line(line, time);
                    entries.push(Entry { time: *time, source: host.clone(), text });
                });
                read.map_err(failed)?;
                if lab == Lab::Stopped {
                    *file = None;
                }
            }
        }
        Ok(entries)
    }
}

struct LogFile {
    reader: TailReader,
    /// The start of a line whose end has not been read yet.
    line: Vec<u8>,
    is_truncated: bool,
}

impl LogFile {
    fn open(path: &Path) -> io::Result<Self> {
        Ok(Self { reader: TailReader::open(path)?, line: Vec::new(), is_truncated: false })
    }

    /// A last line without a newline counts only if the lab has stopped.
    fn for_each_new_line(&mut self, lab: Lab, mut handle: impl FnMut(&str)) -> io::Result<()> {
        // The limit ends the call even if a writer is faster.
        let mut remaining = self.reader.file_size()?;
        let mut buffer = vec![0; READ_BYTES];
        while remaining > 0 {
            let count = self.reader.read(&mut buffer)?;
            if count == 0 {
                break;
            }
            remaining = remaining.saturating_sub(count as u64);

            for piece in buffer[..count].split_inclusive(|byte| *byte == b'\n') {
                let text = piece.strip_suffix(b"\n").unwrap_or(piece);
                let room = MAX_LINE_BYTES - self.line.len();
                self.line.extend_from_slice(&text[..text.len().min(room)]);
                self.is_truncated |= text.len() > room;
                if text.len() < piece.len() {
                    self.end_line(&mut handle);
                }
            }
        }

        if lab == Lab::Stopped && !self.line.is_empty() {
            self.end_line(&mut handle);
        }
        Ok(())
    }

    fn end_line(&mut self, handle: &mut impl FnMut(&str)) {
        if std::mem::take(&mut self.is_truncated) {
            self.line.extend(b" [truncated]");
        }
        handle(&String::from_utf8_lossy(&self.line));
        self.line.clear();
    }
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
        let limit = MAX_LINE_BYTES;
        fs::write(&file, format!("{}\n{}\nlast", "a".repeat(3 * limit), "b".repeat(limit))).unwrap();

        let mut lines = Vec::new();
        LogFile::open(file.path())
            .unwrap()
            .for_each_new_line(Lab::Stopped, |line| lines.push(line.to_owned()))
            .unwrap();

        assert!(lines == ["a".repeat(limit) + " [truncated]", "b".repeat(limit), "last".into()]);
    }

    #[test]
    fn each_read_has_only_the_new_whole_lines() {
        let dir = tempfile::tempdir().unwrap();
        let append = |name: &str, text: &str| {
            let mut file = fs::File::options().create(true).append(true).open(dir.path().join(name)).unwrap();
            io::Write::write_all(&mut file, text.as_bytes()).unwrap();
        };
        append(JOURNAL, "");
        let mut log = MergedLog::open(dir.path()).unwrap();

        append("n1.log", "2027-01-01T00:00:01.000Z one\n2027-01-01T00:00:03.000Z th");
        assert_eq!(log.read_new(Lab::Running).unwrap(), "2027-01-01T00:00:01.000Z  n1   one\n");
        assert_eq!(log.read_new(Lab::Running).unwrap(), "");

        append("n1.log", "ree\n");
        append("service.overflow", "2027-01-01T00:00:02.000Z two\n");
        assert_eq!(
            log.read_new(Lab::Running).unwrap(),
            "2027-01-01T00:00:02.000Z  service  two\n2027-01-01T00:00:03.000Z  n1   three\n"
        );

        append("n1.log", "last");
        fs::remove_dir_all(dir.path()).unwrap();
        assert_eq!(log.read_new(Lab::Stopped).unwrap(), "2027-01-01T00:00:03.000Z  n1   last\n");
    }
}
