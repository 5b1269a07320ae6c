//! The violations in a lab's journal, and the rows of the chart on which they happened.

use std::time::Duration;

use uo2cb_protocol::StackRule;

use super::log_entry::EntryKind;
use super::node_history::{Event, History, RowKey, RowState};
use super::terminology::Subject;

#[derive(Clone, Debug)]
pub(super) struct Violation {
    pub(super) at: Duration,
    /// For example `live node evicted [live-eviction]`.
    pub(super) name: String,
    details: String,
    report: uo2cb_protocol::Violation,
}

/// The violations in all logs, sorted by time.
pub(super) fn violations(logs: &[History]) -> Vec<Violation> {
    let of_log = |log: &History| -> Vec<_> {
        log.events.iter().filter_map(|event| Violation::of(event, log.subject)).collect()
    };
    let mut found: Vec<_> = logs.iter().flat_map(of_log).collect();
    found.sort_by_key(|violation| violation.at);
    found
}

impl Violation {
    pub(super) fn of(event: &Event, subject: Subject) -> Option<Self> {
        let EntryKind::Violation(report) = &event.kind else { return None };
        let details = event.text.strip_prefix(&format!("{}: ", report.rule)).unwrap_or(&event.text).into();
        let name = subject.violation(&report.rule);
        Some(Self { at: event.at, name, details, report: (**report).clone() })
    }

    /// The violation as the console prints it after `FAIL`.
    pub(super) fn summary(&self) -> String {
        format!("{}: {}", self.name, self.details)
    }

    /// The rows on which the violation happened, each as an index into `logs` and a row of that log. Empty if
    /// the violation concerns the whole cluster or its node has no log.
    pub(super) fn rows(&self, logs: &[&History]) -> Vec<(usize, RowKey)> {
        let uo2cb_protocol::Violation { by, nodes, .. } = &self.report;
        let affected_nodes = if by.is_some() { by.as_slice() } else { nodes };
        let row = |index: usize| {
            let row = match logs[index].subject {
                Subject::Nodes => self.symlink_row(logs[index], logs),
                Subject::Resources => self.resource_row(logs[index]),
            };
            (index, row.unwrap_or(RowKey::Daemon))
        };
        let log_of = |node: &String| logs.iter().position(|log| log.is_written_by(node));
        let mut rows: Vec<_> = affected_nodes.iter().filter_map(log_of).map(row).collect();
        rows.sort();
        rows.dedup();
        rows
    }

    /// Finds the row of `log` that shows the wrong or missing symlink.
    fn symlink_row(&self, log: &History, logs: &[&History]) -> Option<RowKey> {
        let own = log.writer()?.name?;
        let mut peers = self.report.nodes.iter().filter(|node| **node != own);
        let row = |node: &String| self.row_of(node, log);
        let is_linked =
            |node: &String| row(node).is_some_and(|row| log.is_in_state(&row, RowState::Up, self.at));
        let is_running = |node: &String| {
            logs.iter().any(|log| {
                log.is_written_by(node) && log.is_in_state(&RowKey::Daemon, RowState::Running, self.at)
            })
        };

        row(match self.report.stack_rule() {
            StackRule::LiveEviction | StackRule::StaleLink => peers.next()?,
            StackRule::PrematureJoin => &own,
            StackRule::Dead => peers.find(|peer| !is_running(peer))?,
            StackRule::Start | StackRule::NoConvergence | StackRule::Survivors => {
                [&own].into_iter().chain(peers).find(|node| is_running(node) && !is_linked(node))?
            }
            _ => return None,
        })
    }

    /// The row of the symlink to the node `name`. A renumbered node has several, of which this is the last one in
    /// use before the violation.
    fn row_of(&self, name: &str, log: &History) -> Option<RowKey> {
        let is_match = |key: &RowKey| match key {
            RowKey::Node(Some(region), node) => {
                node.name.as_deref() == Some(name)
                    && (self.report.region.is_empty() || *region == self.report.region)
            }
            _ => false,
        };
        let rows = log.rows.iter().filter(|(key, _)| is_match(key));
        let (key, _) = rows.max_by_key(|(_, spans)| {
            spans.iter().map(|span| span.from).filter(|from| *from <= self.at).max()
        })?;
        Some(key.clone())
    }

    /// The row of the affected resource on `log`'s node. The Pacemaker check stores the resource's name in
    /// the report's `region` field.
    fn resource_row(&self, log: &History) -> Option<RowKey> {
        let is_match = |key: &&RowKey| match key {
            RowKey::Node(Some(row), _) => Subject::is_row_of(row, &self.report.region),
            _ => false,
        };
        // A clone resource can have several rows. Prefer a row in which it was active at the time of the
        // violation.
        let rows = log.rows.keys().filter(is_match);
        rows.max_by_key(|row| log.is_in_state(row, RowState::Up, self.at)).cloned()
    }
}
