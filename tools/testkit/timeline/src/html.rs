//! Renders the HTML page: the chart, instructions for reading it, and a table of all events.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::time::Duration;

use uo2cb_sys::escape::escape_xml;

use super::fault_intervals::{Fault, heal_text, is_fence};
use super::log_entry::EntryKind;
use super::node_history::{Event, History, subject};
use super::svg::Axis;
use super::terminology::Subject;
use super::time::{format_duration, time_of_day};
use super::violations::Violation;

/// Identifies a file as a page of uo2cb. Files of earlier releases have the same text.
pub(super) const SIGNATURE: &str = "<title>uo2cb: ";

const STYLE: &str = include_str!("html.css");
const MAX_TABLE_ROWS: usize = 5_000;

pub(super) fn title(logs: &[History], axis: Axis) -> String {
    let mut clusters: Vec<_> = logs.iter().filter_map(|log| log.cluster.as_deref()).collect();
    clusters.sort_unstable();
    clusters.dedup();
    let cluster = match clusters[..] {
        [] => String::new(),
        [cluster] => format!("cluster {cluster}, "),
        _ => format!("clusters {}, ", clusters.join(", ")),
    };

    let from = uo2cb_protocol::utc(axis.from);
    let to = uo2cb_protocol::utc(axis.to);
    let short = |time: &str| time.get(..19).unwrap_or_default().replace('T', " ");
    let to = if from.get(..10) == to.get(..10) { time_of_day(axis.to) } else { short(&to) };
    let length = format_duration(Duration::from_secs((axis.to - axis.from).as_secs()));
    format!("{cluster}{} to {to} UTC ({length})", short(&from))
}

/// A link to another timeline in the same directory.
#[derive(Clone, Copy)]
pub struct Link {
    /// The file name of the other page.
    pub file: &'static str,
    /// The text of the link.
    pub text: &'static str,
}

pub(super) struct Page<'a> {
    pub(super) title: &'a str,
    pub(super) link: Option<Link>,
    pub(super) notices: &'a [String],
    pub(super) svg: &'a str,
    pub(super) logs: &'a [History],
    pub(super) faults: &'a [Fault],
    pub(super) violations: &'a [Violation],
    pub(super) axis: Axis,
}

// Writing to a string cannot fail, so the results of `write!` are ignored.
impl Page<'_> {
    pub(super) fn html(&self) -> String {
        let first = self.violations.first();
        let heading = first.map_or("Cluster timeline".into(), |first| format!("FAIL: {}", first.name));
        let mut out = format!(
            "<!doctype html>\n<html lang=\"en\">\n<meta charset=\"utf-8\">\n\
             <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\n\
             <meta http-equiv=\"Content-Security-Policy\" content=\"default-src 'none'; style-src 'unsafe-inline'\">\n\
             {SIGNATURE}{title}</title>\n<style>\n{STYLE}</style>\n<main>\n<h1>{heading}</h1>\n<p>{title}</p>\n",
            title = escape_xml(self.title),
            heading = escape_xml(&heading),
        );

        if let Some(Link { file, text }) = self.link {
            let _ = writeln!(out, "<p><a href=\"{file}\">{text}</a></p>");
        }
        if !self.notices.is_empty() {
            let items: String =
                self.notices.iter().map(|notice| format!("<li>{}</li>\n", escape_xml(notice))).collect();
            let _ = write!(out, "<ul class=\"notices\">\n{items}</ul>\n");
        }

        let _ = write!(
            out,
            "<div class=\"chart\">\n{}</div>\n<p>{} Hover over a bar or marker for details.</p>\n",
            self.svg,
            subject(self.logs).guide()
        );
        self.table(&mut out);
        out + "</main>\n</html>\n"
    }

    /// The events of all logs in chronological order, each with its log.
    fn table_rows(&self) -> Vec<(&History, &Event)> {
        let Self { logs, faults, .. } = *self;
        let instantaneous = faults.iter().filter(|fault| fault.is_instantaneous());
        let instantaneous: BTreeSet<_> =
            instantaneous.map(|fault| (fault.from, fault.text.as_str())).collect();

        let mut events: Vec<_> =
            logs.iter().flat_map(|log| log.events.iter().map(move |event| (log, event))).collect();
        // An instantaneous fault gets only one table row, so omit its heal entry.
        events.retain(|(_, event)| {
            !matches!(event.kind, EntryKind::Fault { healed: true, .. })
                || !instantaneous.contains(&(event.at, event.text.as_str()))
        });
        events.sort_by_key(|(_, event)| event.at);
        events
    }

    fn table(&self, out: &mut String) {
        let Self { logs, axis, .. } = *self;
        let events = self.table_rows();
        let omitted = events.len().saturating_sub(MAX_TABLE_ROWS);

        let _ = writeln!(out, "<h2>Events</h2>");
        if omitted > 0 {
            let _ = writeln!(out, "<p>Showing the last {MAX_TABLE_ROWS} of {} events.</p>", events.len());
        }
        let elapsed = axis.heading();
        let node_heading = subject(logs).node_label();
        let _ = writeln!(
            out,
            "<table>\n<tr><th>UTC</th><th>{elapsed}</th><th>{node_heading}</th><th>event</th></tr>"
        );

        let day = if axis.crosses_midnight() { 0 } else { 11 };
        for (log, event) in events.into_iter().skip(omitted) {
            let class = match event.kind {
                EntryKind::Violation(_) => " class=\"important failure\"",
                EntryKind::Fenced(_) | EntryKind::Decision(_) | EntryKind::Fault { .. } => {
                    " class=\"important\""
                }
                _ => "",
            };
            let _ = writeln!(
                out,
                "<tr{class}><td>{}</td><td>{}</td><td>{}</td><td>{}</td></tr>",
                uo2cb_protocol::utc(event.at).get(day..23).unwrap_or_default().replace('T', " "),
                axis.elapsed(event.at),
                escape_xml(&log.title()),
                escape_xml(&event_text(event, log.subject))
            );
        }
        *out += "</table>\n";
    }
}

fn event_text(event: &Event, subject: Subject) -> String {
    let text = &event.text;
    match &event.kind {
        EntryKind::Fault { healed: false, details, .. } => {
            match (is_fence(text, details.as_deref()), subject) {
                (true, Subject::Resources) => text.clone(),
                (true, Subject::Nodes) => format!("fencing: {text}"),
                (false, _) if details.as_ref().is_some_and(|fault| fault.region.is_some()) => text.clone(),
                (false, _) => format!("fault injected: {text}"),
            }
        }
        // A numbered fault comes from a check's schedule, in which faults can overlap. After it is healed,
        // another fault may still keep the node off or paused. So the text must not claim that the node
        // started or resumed.
        EntryKind::Fault { number: Some(_), .. } => format!("fault healed: {text}"),
        EntryKind::Fault { details, names, .. } => heal_text(text, details.as_deref(), names.as_ref()),
        _ => Violation::of(event, subject)
            .map_or_else(|| text.clone(), |found| format!("FAIL: {}", found.summary())),
    }
}
