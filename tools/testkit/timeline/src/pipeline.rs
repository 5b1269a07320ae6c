//! Reads the logs, combines them, and writes the page or chart.

use std::fs::{self, File};
use std::io::{self, BufReader, Read, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use uo2cb_core::escape_control_chars;
use uo2cb_protocol::journal::TimeZero;
use uo2cb_sys::atomic_file::{check_contents_not_input, check_output, write_atomically};
use uo2cb_sys::error::CommandError;
use uo2cb_sys::escape::escape_path;

use crate::fault_intervals::{self, Fault};
use crate::html::{self, Link, Page};
use crate::log_entry::EntryKind;
use crate::node_history::{Event, History, RowState};
use crate::svg::{self, Axis};
use crate::terminology::Subject;
use crate::violations::Violation;
use crate::{clock_skew, log_reader, violations};

/// A user who gives the output one of these extensions does not expect HTML.
const IMAGE_EXTENSIONS: [&str; 13] =
    ["avif", "bmp", "eps", "gif", "jpeg", "jpg", "pdf", "png", "svg", "svgz", "tif", "tiff", "webp"];

/// A timeline that is to be rendered from logs.
pub struct Timeline {
    logs: Vec<PathBuf>,
    /// The output file, or `-` for standard output. A name that ends in `.svg` selects the chart alone.
    output: PathBuf,
    run: Option<String>,
    subject: Subject,
    link: Option<Link>,
}

impl Timeline {
    /// Creates a timeline of `logs` that will be written to `output`. For a check, `run` is the name of the
    /// run, which appears in the page title.
    pub fn new(logs: Vec<PathBuf>, output: PathBuf, run: Option<String>, subject: Subject) -> Self {
        Self { logs, output, run, subject, link: None }
    }

    /// Adds a link to a related timeline.
    pub fn with_link(self, link: Link) -> Self {
        Self { link: Some(link), ..self }
    }

    /// Fails if a timeline cannot be written to `output`, or would replace a log.
    pub fn check_output(output: &Path) -> Result<(), CommandError> {
        Self::check_writable(output)?;
        check_not_log(output)
    }

    fn check_writable(output: &Path) -> Result<(), CommandError> {
        if output == Path::new("-") {
            return Ok(());
        }
        check_output(output).map_err(|error| CommandError::at(output, error))
    }

    /// Renders the timeline into its output file. If the output is `-`, returns the text for the caller to print.
    pub fn write(self) -> Result<Option<String>, CommandError> {
        Self::check_writable(&self.output)?;
        let text = self.generate()?;
        if self.output == Path::new("-") {
            return Ok(Some(text));
        }

        check_not_log(&self.output)?;
        write_atomically(&self.output, &text, None).map_err(|error| CommandError::at(&self.output, error))?;
        self.warn_of_image_extension();
        Ok(None)
    }

    fn warn_of_image_extension(&self) {
        let extension = self.output.extension().unwrap_or_default();
        if extension != "svg" && IMAGE_EXTENSIONS.iter().any(|image| extension.eq_ignore_ascii_case(image)) {
            let output = escape_path(&self.output);
            print_warning(&format!(
                "warning: {output} contains HTML; for an image, use a name that ends in .svg"
            ));
        }
    }

    /// Reads the logs and prints their warnings. Returns the usable logs, and a notice for each other file.
    fn read_all(&self) -> Result<(Vec<History>, Vec<String>), CommandError> {
        let mut logs = Vec::new();
        let mut notices = Vec::new();
        for path in &self.logs {
            match self.read(path)? {
                Ok(log) => logs.push(log),
                Err(reason) => notices.push(reason),
            }
        }

        if !logs.iter().any(|log| log.is_node_log) {
            let faults_only = |log: &History| {
                format!("{}: contains only faults; add the log of at least one node", log.source)
            };
            notices.extend(logs.iter().map(faults_only));
            return Err(CommandError::new(notices.join("; ")));
        }

        for notice in &notices {
            print_warning(&format!("skipped {notice}"));
        }
        for log in &logs {
            for warning in &log.warnings {
                print_warning(&format!("{}: {warning}", log.source));
            }
        }
        Ok((logs, notices))
    }

    fn generate(&self) -> Result<String, CommandError> {
        let (mut logs, mut notices) = self.read_all()?;
        notices.extend(clock_skew::warnings(&logs));

        let owner_of = |log: &History| log.local_node.map(|own| (log.cluster.clone(), own));
        let owners: Vec<_> = logs.iter().map(owner_of).collect();
        for log in &mut logs {
            log.has_sibling_logs = owners.iter().filter(|owner| **owner == owner_of(log)).count() > 1;
        }

        if logs.iter().any(|log| matches!(log.time_zero, Some((_, TimeZero::Run)))) {
            for log in &mut logs {
                log.events.retain(|event| !is_unused_delay(event));
            }
        }

        fault_intervals::close_spans_of_killed_nodes(&mut logs);
        let (faults, unmatched) = fault_intervals::faults(&logs);
        for name in unmatched {
            let notice =
                format!("The \"healed\" entry for \"{name}\" has no earlier \"fault\" entry with that name.");
            print_warning(&notice);
            notices.push(notice);
        }
        Ok(self.render(&logs, &faults, notices))
    }

    /// Reads one log. Returns `Ok(Err(reason))` if the file is not a usable log. The reason is a single line.
    fn read(&self, path: &Path) -> Result<Result<History, String>, CommandError> {
        let source = escape_path(path);
        let failed = |error: io::Error| CommandError::at(path, error);
        let file = if path == Path::new("-") {
            io::stdin().as_fd().try_clone_to_owned().map(File::from)
        } else {
            File::open(path)
        };
        let file = file.map_err(failed)?;

        let identity = |metadata: fs::Metadata| (metadata.dev(), metadata.ino());
        let log_id = identity(file.metadata().map_err(failed)?);
        if fs::metadata(&self.output).is_ok_and(|output| output.is_file() && identity(output) == log_id) {
            return Err(CommandError::usage(format!("the output would overwrite the log {source}")));
        }

        let log = log_reader::read(&source, self.subject, BufReader::with_capacity(1 << 16, file))
            .map_err(failed)?;
        Ok(log.map_err(|why| format!("{source}: {why}")))
    }

    fn render(&self, logs: &[History], faults: &[Fault], mut notices: Vec<String>) -> String {
        let begin = |log: &History| Some(log.range?.0.max(log.truncated_before.unwrap_or_default()));
        let first = logs.iter().filter_map(begin).min().unwrap_or_default();
        let last = logs.iter().filter_map(|log| Some(log.range?.1)).max().unwrap_or_default();
        let violations = violations::violations(logs);
        let axis = match logs.iter().find_map(|log| log.time_zero) {
            Some(zero @ (_, TimeZero::Run)) => Axis::of_check(first, last, zero)
                .compress_idle_time(changes_until_violation(logs, faults, &violations)),
            Some(zero) => Axis::of_check(first, last, zero),
            None => Axis::new(first, last),
        };

        let node_logs: Vec<_> = logs.iter().filter(|log| log.is_node_log).collect();
        let title = html::title(logs, axis);
        let svg = svg::render(&node_logs, faults, &violations, axis, &title);
        if self.output.extension().is_some_and(|extension| extension == "svg") {
            return svg;
        }

        for log in logs {
            notices.extend(log.notices.iter().map(|notice| format!("{}: {notice}", log.source)));
        }
        let title = self.run.as_ref().map_or_else(|| title.clone(), |run| format!("{run}: {title}"));
        let page = Page {
            title: &title,
            link: self.link,
            notices: &notices,
            svg: &svg,
            logs,
            faults,
            violations: &violations,
            axis,
        };
        page.html()
    }
}

/// The time of the first violation, and the earlier times at which a bar of the chart begins or ends. A silent
/// connection is no change, because o2net reports it again and again while a dead node stays linked.
fn changes_until_violation(logs: &[History], faults: &[Fault], violations: &[Violation]) -> Vec<Duration> {
    let Some(end) = violations.iter().map(|violation| violation.at).min() else { return Vec::new() };
    let spans = logs.iter().flat_map(|log| log.rows.values().flatten());
    let spans = spans.filter(|span| span.state != RowState::Silent).map(|span| [Some(span.from), span.to]);
    let bars = spans.chain(faults.iter().map(|fault| [Some(fault.from), fault.to]));
    bars.flatten().flatten().filter(|at| *at < end).chain([end]).collect()
}

/// Whether a stopping node warns about a delay that the stack check has installed, and that no call has met. That is
/// normal. The log has no field for this warning.
fn is_unused_delay(event: &Event) -> bool {
    let rule =
        event.text.strip_prefix("the call fault ").and_then(|rest| rest.strip_suffix(" never matched"));
    event.kind == EntryKind::Warning && rule.is_some_and(|rule| rule.contains("=delay"))
}

/// Whether `path` is a page or chart that `uo2cb timeline` wrote.
fn is_timeline(path: &Path) -> bool {
    let mut head = Vec::new();
    let read =
        path.is_file() && File::open(path).and_then(|file| file.take(512).read_to_end(&mut head)).is_ok();
    let head = String::from_utf8_lossy(&head);
    read && (head.starts_with("<!doctype html>") && head.contains(html::SIGNATURE)
        || head.starts_with("<svg ") && head.contains(svg::SIGNATURE))
}

/// Fails if `output` starts with a usable log. An earlier timeline is not, even if it quotes a log entry.
fn check_not_log(output: &Path) -> Result<(), CommandError> {
    const INSPECTED_BYTES: u64 = 1 << 20;
    let read = |file: File| log_reader::read("", Subject::Nodes, BufReader::new(file.take(INSPECTED_BYTES)));
    let is_log = |path: &Path| !is_timeline(path) && matches!(File::open(path).and_then(read), Ok(Ok(_)));
    check_contents_not_input((output != Path::new("-")).then_some(output), "a log", is_log)
}

/// Reads the faults in a lab's journal. Their times are the same as in the lab's timeline.
pub fn recorded_faults(journal: &Path) -> Result<Vec<Fault>, CommandError> {
    let log = File::open(journal).and_then(|file| log_reader::read("", Subject::Nodes, BufReader::new(file)));
    let log = log.map_err(|error| CommandError::at(journal, error))?;
    Ok(log.map(|log| fault_intervals::faults(&[log]).0).unwrap_or_default())
}

/// Prints a warning to standard error. Write errors are ignored, because the page contains the same text.
fn print_warning(text: &str) {
    let _ = writeln!(io::stderr(), "uo2cb: {}", escape_control_chars(text));
}
