//! The page: the picture, what must be known to read it, and all that happened as a table.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::time::Duration;

use super::faults::{Fault, healed};
use super::history::{History, Moment, subject};
use super::line::What;
use super::picture::{Axis, escaped};
use super::subject::Subject;
use super::time::length;

const STYLE: &str = include_str!("page.css");
/// How many rows the table can have.
const ROWS: usize = 5_000;

/// One line that says what the picture shows.
pub(super) fn title(logs: &[History], axis: Axis) -> String {
    let mut clusters: Vec<_> = logs.iter().filter_map(|log| log.cluster.as_deref()).collect();
    clusters.sort_unstable();
    clusters.dedup();
    let cluster = match clusters[..] {
        [] => String::new(),
        [cluster] => format!("cluster {cluster}, "),
        _ => format!("clusters {}, ", clusters.join(", ")),
    };
    let (from, to) = (uo2cb::utc(axis.from), uo2cb::utc(axis.to));
    let short = |time: &str| time.get(..19).unwrap_or_default().replace('T', " ");
    let to =
        if from.get(..10) == to.get(..10) { to.get(11..19).unwrap_or_default().into() } else { short(&to) };
    format!(
        "{cluster}{} to {} UTC ({})",
        short(&from),
        to,
        length(Duration::from_secs((axis.to - axis.from).as_secs()))
    )
}

/// The whole page. `run`: which run of a check it shows.
pub(super) fn page(
    title: &str,
    run: Option<&str>,
    remarks: &[String],
    svg: &str,
    logs: &[History],
    faults: &[Fault],
    axis: Axis,
) -> String {
    let broken: Vec<_> = faults.iter().filter(|fault| fault.is_broken_rule).collect();
    let heading = match &broken[..] {
        [] => "What happened".into(),
        [one] => format!("Broken rule: {}", one.text),
        [first, more @ ..] => format!("Broken rule: {}; and {} more", first.text, more.len()),
    };
    let title = &run.map_or_else(|| title.to_owned(), |run| format!("{run}: {title}"));
    let mut out = format!(
        "<!doctype html>\n<html lang=\"en\">\n<meta charset=\"utf-8\">\n\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\n\
         <meta http-equiv=\"Content-Security-Policy\" content=\"default-src 'none'; style-src 'unsafe-inline'\">\n\
         <title>uo2cb: {title}</title>\n<style>\n{STYLE}</style>\n<main>\n<h1>{heading}</h1>\n<p>{title}</p>\n",
        title = escaped(title),
        heading = escaped(&heading),
    );
    // Writing to a string cannot fail.
    if !remarks.is_empty() {
        let items: String = remarks.iter().map(|remark| format!("<li>{}</li>\n", escaped(remark))).collect();
        let _ = write!(out, "<ul class=\"remarks\">\n{items}</ul>\n");
    }
    let _ = write!(
        out,
        "<p>{} Colours and marks are explained below the picture; whatever you point at says more.</p>\n\
         <div class=\"picture\">\n{svg}</div>\n",
        subject(logs).guide()
    );
    table(&mut out, logs, &broken, axis);
    out + "</main>\n</html>\n"
}

fn table(out: &mut String, logs: &[History], broken: &[&Fault], axis: Axis) {
    let broken: BTreeSet<_> = broken.iter().map(|fault| (fault.from, fault.text.as_str())).collect();
    let is_broken = |moment: &Moment| broken.contains(&(moment.at, moment.text.as_str()));
    let mut moments: Vec<_> =
        logs.iter().flat_map(|log| log.moments.iter().map(move |moment| (log, moment))).collect();
    // A broken rule does not end.
    moments
        .retain(|(_, moment)| !matches!(moment.what, What::Fault { healed: true, .. }) || !is_broken(moment));
    moments.sort_by_key(|(_, moment)| moment.at);
    let left_out = moments.len().saturating_sub(ROWS);
    let _ = writeln!(out, "<h2>In order</h2>");
    if left_out > 0 {
        let _ = writeln!(out, "<p>The last {ROWS} of {} lines.</p>", moments.len());
    }
    let whose = subject(logs).whose();
    let _ = writeln!(out, "<table>\n<tr><th>UTC</th><th>since start</th><th>{whose}</th><th>what</th></tr>");
    let day = if axis.has_midnight() { 0 } else { 11 };
    for (log, moment) in moments.into_iter().skip(left_out) {
        let important =
            matches!(moment.what, What::Fenced(_) | What::Decision(_) | What::Fault { .. } | What::Broken);
        let text = match &moment.what {
            What::Fault { .. } | What::Broken if is_broken(moment) => format!("broken rule: {}", moment.text),
            // A fence is the cluster's own doing.
            What::Fault { healed: false, details: Some(fault) }
                if fault.by.is_some() && log.subject == Subject::Resources =>
            {
                moment.text.clone()
            }
            What::Fault { healed: false, .. } => format!("fault made: {}", moment.text),
            What::Fault { healed: true, details } => healed(&moment.text, details.as_deref()),
            _ => moment.text.clone(),
        };
        let _ = writeln!(
            out,
            "<tr{}><td>{}</td><td>+{}</td><td>{}</td><td>{}</td></tr>",
            if important { " class=\"important\"" } else { "" },
            uo2cb::utc(moment.at).get(day..23).unwrap_or_default().replace('T', " "),
            length(moment.at.saturating_sub(axis.from)),
            escaped(&log.title()),
            escaped(&text)
        );
    }
    *out += "</table>\n";
}
