//! Builds one node's history from its log entries: the periods in which peers were up and connected, and
//! individual events.
//!
//! Only the most recent part is kept, so that a log of any length needs bounded memory.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use uo2cb_protocol::journal::TimeZero;

use super::legacy_journal::parse_legacy;
use super::log_entry::{EntryKind, LogEntry, NodeId, Origin};
use super::terminology::Subject;
use super::time::format_duration;

/// The maximum number of events kept per log, not counting faults.
const MAX_EVENTS: usize = 2_000;
/// The maximum number of fault, heal and violation entries kept per log.
const MAX_FAULT_ENTRIES: usize = 10_000;
const MAX_HANDSHAKES: usize = 1_000;
const MAX_SPANS_PER_ROW: usize = 400;
const MAX_ROWS: usize = 600;
/// If the timestamps in a log go back by more than this, the clock is assumed to have been stepped.
const CLOCK_JUMP_THRESHOLD: Duration = Duration::from_secs(1);
/// Fence entries within this interval describe the same self-fence.
const FENCE_MERGE_WINDOW: Duration = Duration::from_secs(2);

/// The history recorded in a single log.
#[derive(Debug, Default)]
pub(super) struct History {
    /// The name of the log file.
    pub(super) source: String,
    pub(super) subject: Subject,
    pub(super) cluster: Option<String>,
    /// The latest number of the node that wrote the log, once known.
    pub(super) local_node: Option<u8>,
    /// The latest name that each number has had.
    names: BTreeMap<u8, String>,
    pub(super) rows: BTreeMap<RowKey, VecDeque<Span>>,
    pub(super) events: VecDeque<Event>,
    /// Fault, heal and violation entries. They are stored separately so that they never evict other events,
    /// and are appended to `events` by [`Self::finish`].
    faults: VecDeque<Event>,
    /// Whether a node wrote at least one entry. False for a file that contains only faults.
    pub(super) is_node_log: bool,
    pub(super) handshakes: VecDeque<Handshake>,
    /// The earliest and the latest timestamp.
    pub(super) range: Option<(Duration, Duration)>,
    /// The instant from which a check counts seconds, and the event at that instant. Set only if this log is
    /// the fault journal of a check.
    pub(super) time_zero: Option<(Duration, TimeZero)>,
    previous_time: Option<Duration>,
    /// The history is incomplete before this time, because old entries were evicted.
    pub(super) truncated_before: Option<Duration>,
    /// The name of the lab, if this is a lab's journal.
    lab: Option<String>,
    /// Whether the timeline includes other logs of the same node.
    pub(super) has_sibling_logs: bool,
    /// Notices about the log itself, which are shown on the page.
    pub(super) notices: Vec<String>,
    /// The notices about skipped or possibly misread lines. They are also printed to standard error.
    pub(super) warnings: Vec<String>,
    rows_dropped: bool,
}

/// Identifies a row of the chart. Rows are drawn in the order of these variants.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum RowKey {
    Daemon,
    /// A node. The region is set only with the user heartbeat, where a node has one row per region. A node whose
    /// number changes gets new rows.
    Node(Option<String>, NodeId),
    /// The local node's heartbeat writes in a region.
    Heartbeat(String),
    /// The volume of a region in this node's kernel.
    Volume(String),
}

/// The state of a row during a span.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum RowState {
    Running,
    Up,
    Connected,
    /// The connection to the node carries no traffic.
    Silent,
    /// A quorum hold is in place, because it is unclear whether the node is alive.
    Held,
    /// The local node's heartbeat writes are failing or hung.
    Late,
    Mounted,
    /// The kernel is recovering a dead node.
    Recovering,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Span {
    pub(super) state: RowState,
    pub(super) from: Duration,
    /// `None` if the span was still open at the end of the log.
    pub(super) to: Option<Duration>,
    /// The latest possible end of the span, if the daemon was killed at an unknown time. The kill happened
    /// between `to` and this time, at which the next daemon started.
    pub(super) latest_end: Option<Duration>,
    /// The messages that opened and closed the span.
    pub(super) text: String,
    /// For a span in which a node was up, the reason why it went down, as one keyword. For a recovery span,
    /// the recovered node and the duration of the recovery.
    pub(super) cause: String,
}

#[derive(Clone, PartialEq, Debug)]
pub(super) struct Event {
    pub(super) at: Duration,
    pub(super) text: String,
    pub(super) kind: EntryKind,
}

#[derive(Debug)]
pub(super) struct Handshake {
    pub(super) at: Duration,
    pub(super) peer: NodeId,
    /// Whether the local node initiated the connection.
    pub(super) outbound: bool,
    /// The port that identifies the connection in the logs of both ends.
    pub(super) port: u16,
}

/// All logs of one timeline have the same subject.
pub(super) fn subject<'a>(logs: impl IntoIterator<Item = &'a History>) -> Subject {
    logs.into_iter().next().map(|log| log.subject).unwrap_or_default()
}

impl Span {
    fn new(state: RowState, from: Duration, to: Option<Duration>, text: &str) -> Self {
        Self { state, from, to, latest_end: None, text: text.to_owned(), cause: String::new() }
    }
}

impl History {
    pub(super) fn new(source: impl Into<String>) -> Self {
        Self { source: source.into(), ..Self::default() }
    }

    pub(super) fn add(&mut self, entry: LogEntry) {
        let LogEntry { at, origin, text, kind } = entry;
        self.record_origin(origin);
        let Some(at) = at.or(self.range.map(|(_, last)| last)) else { return };
        let (first, last) = self.range.unwrap_or((at, at));
        let previous = self.previous_time.unwrap_or(at);

        // Entries of these kinds may be out of order, so they do not indicate a clock jump:
        // - A node event reaches `uo2cb watch` only after the consumers of higher priority have handled it.
        //   If one of them is the host's kernel, that takes 10 s.
        // - A violation may not be logged until the end of a run.
        let may_be_late = matches!(
            kind,
            EntryKind::Node { .. } | EntryKind::Violation(_) | EntryKind::TimeZero(_) | EntryKind::Ignored
        );
        // In a check's journal, any entry may be out of order. The Pacemaker check does not record some
        // faults until they are over.
        let may_be_late = may_be_late || self.time_zero.is_some();
        self.previous_time = Some(if may_be_late { at.max(previous) } else { at });
        if !may_be_late && at + CLOCK_JUMP_THRESHOLD < previous {
            self.add_notice(format!(
                "The clock jumped back by {} to {}. Events around that time may be shown out of order.",
                format_duration(previous - at),
                uo2cb_protocol::utc(at)
            ));
        }

        self.range = Some((first.min(at), last.max(at)));
        // The clock may have been set back. Lower `truncated_before` if necessary, so that it hides no new
        // entries.
        self.truncated_before = self.truncated_before.map(|limit| limit.min(at));

        if kind == EntryKind::DaemonStarted {
            // If the log has no exit entry for the previous daemon, that daemon was killed.
            self.close_all_spans(previous, Some(at), "");
        }
        self.update_spans(at, &text, &kind);
        self.store_event(Event { at, text, kind });
    }

    #[cfg(test)]
    pub(super) fn add_at(&mut self, at: Duration, text: &str, kind: EntryKind) {
        self.add(LogEntry { at: Some(at), origin: Origin::default(), text: text.into(), kind });
    }

    pub(super) fn add_notice(&mut self, notice: String) {
        if self.notices.len() < 10 && !self.notices.contains(&notice) {
            self.notices.push(notice);
        }
    }

    /// Adds a notice that is also printed to standard error.
    pub(super) fn warn(&mut self, warning: String) {
        self.warnings.push(warning.clone());
        self.add_notice(warning);
    }

    /// The display name of a node, such as `alpha (0)`, or `node 0` if its name is unknown.
    pub(super) fn name(&self, NodeId { num, name }: &NodeId) -> String {
        match name {
            // The lab's node number may differ from Corosync's nodeid, so it is omitted.
            Some(name) if self.subject == Subject::Resources => name.clone(),
            Some(name) => format!("{name} ({num})"),
            None => format!("node {num}"),
        }
    }

    /// The node that wrote the log.
    pub(super) fn writer(&self) -> Option<NodeId> {
        self.local_node.map(|num| self.node_with(num))
    }

    fn node_with(&self, num: u8) -> NodeId {
        NodeId { num, name: self.names.get(&num).cloned() }
    }

    pub(super) fn is_written_by(&self, node: &str) -> bool {
        self.writer().is_some_and(|writer| writer.name.as_deref() == Some(node))
    }

    pub(super) fn title(&self) -> String {
        match self.writer() {
            Some(own) if self.has_sibling_logs => format!("{}, {}", self.name(&own), self.source),
            Some(own) => self.name(&own),
            None => match self.lab.as_deref() {
                Some("lab") => "lab".into(),
                Some(lab) => format!("lab {lab}"),
                None => self.source.clone(),
            },
        }
    }

    /// Closes the spans that were open when the node was killed at `at`. The node's own log has no entry for
    /// the kill.
    pub(super) fn record_kill(&mut self, at: Duration, text: &str) {
        let last = self.range.map_or(at, |(_, last)| last);
        for span in self.rows.values_mut().flatten() {
            let (from, until) = match span.to {
                Some(to) => (to, span.latest_end.unwrap_or(Duration::ZERO)),
                None => (last, Duration::MAX),
            };
            if (from..=until).contains(&at) {
                span.to = Some(at);
                span.latest_end = None;
                span.text = format!("{}; until: {text}", span.text);
            }
        }
    }

    fn record_origin(&mut self, origin: Origin) {
        if origin.cluster.is_some() {
            self.cluster = origin.cluster;
        }
        self.lab = origin.lab.or(self.lab.take());
        if let Some(node) = origin.node {
            self.local_node = Some(node.num);
            self.register_node(&node);
        }
    }

    /// Remembers the node's name. Returns the node with its name, which an entry may lack.
    fn register_node(&mut self, node: &NodeId) -> NodeId {
        if let Some(name) = &node.name {
            let earlier_name = self.names.insert(node.num, name.clone());
            if earlier_name.is_none() {
                self.name_rows(node);
            }
        }
        self.node_with(node.num)
    }

    /// Gives `node` the rows that were recorded for its number before any name was known.
    fn name_rows(&mut self, node: &NodeId) {
        for (mut key, spans) in std::mem::take(&mut self.rows) {
            match &mut key {
                RowKey::Node(_, unnamed) if unnamed.num == node.num => unnamed.clone_from(node),
                _ => {}
            }
            self.rows.insert(key, spans);
        }
    }

    fn update_spans(&mut self, at: Duration, text: &str, kind: &EntryKind) {
        match kind {
            EntryKind::DaemonStarted | EntryKind::DaemonReady => {
                self.open_span(RowKey::Daemon, RowState::Running, at, text)
            }
            EntryKind::Watching(up) => {
                self.open_span(RowKey::Daemon, RowState::Running, at, text);
                for (region, node) in up {
                    let row = RowKey::Node(region.clone(), self.register_node(node));
                    self.open_span(row, RowState::Up, at, "already up");
                }
            }
            EntryKind::Node { node, region, up, cause } => {
                let row = RowKey::Node(region.clone(), self.register_node(node));
                if *up {
                    self.open_span(row, RowState::Up, at, text);
                } else {
                    self.close_span(row.clone(), RowState::Up, at, text);
                    if let Some(span) = self.last_span(&row, RowState::Up) {
                        span.cause.clone_from(cause);
                    }
                }
            }
            EntryKind::Connected { node, by_this_node: outbound, port } => {
                let peer = self.register_node(node);
                self.open_span(RowKey::Node(None, peer.clone()), RowState::Connected, at, text);
                if let Some(port) = *port {
                    self.add_handshake(Handshake { at, peer, outbound: *outbound, port });
                }
            }
            EntryKind::Disconnected(node) => {
                let row = RowKey::Node(None, self.register_node(node));
                self.extend_silence(&row, at);
                self.close_span(row, RowState::Connected, at, text);
            }
            EntryKind::Silent(node, silent) => {
                let row = RowKey::Node(None, self.register_node(node));
                self.add_past_span(row, RowState::Silent, at, *silent, text);
            }
            EntryKind::Held(node, held) => {
                let row = RowKey::Node(None, self.register_node(node));
                if *held {
                    self.open_span(row, RowState::Held, at, text);
                } else {
                    self.close_span(row, RowState::Held, at, text);
                }
            }
            EntryKind::Late { region, silent } => {
                self.add_past_span(RowKey::Heartbeat(region.clone()), RowState::Late, at, *silent, text);
            }
            EntryKind::Mounted { region, mounted: true } => {
                self.open_span(RowKey::Volume(region.clone()), RowState::Mounted, at, text);
            }
            EntryKind::Mounted { region, mounted: false } => {
                self.close_span(RowKey::Volume(region.clone()), RowState::Mounted, at, text);
            }
            EntryKind::Recovery { region, node, took } => {
                let node = self.register_node(node);
                let row = RowKey::Volume(region.clone());
                let Some(took) = took else { return self.open_span(row, RowState::Recovering, at, text) };
                self.close_span(row.clone(), RowState::Recovering, at, text);
                let cause = format!("{} recovered in {}", self.name(&node), format_duration(*took));
                if let Some(span) = self.last_span(&row, RowState::Recovering) {
                    span.cause = cause;
                }
            }
            EntryKind::Fenced(_) | EntryKind::Stopped => self.close_all_spans(at, None, text),
            EntryKind::TimeZero(zero) => self.time_zero = Some((at, *zero)),
            EntryKind::Decision(_)
            | EntryKind::Rejected
            | EntryKind::TreeChanged
            | EntryKind::Fault { .. }
            | EntryKind::Violation(_)
            | EntryKind::FaultyDisk(_)
            | EntryKind::Repeated
            | EntryKind::Warning
            | EntryKind::Other
            | EntryKind::Ignored => {}
        }
    }

    fn add_handshake(&mut self, handshake: Handshake) {
        self.handshakes.push_back(handshake);
        if self.handshakes.len() > MAX_HANDSHAKES {
            self.handshakes.pop_front();
        }
    }

    /// Assumes that the last silence continued until the connection was lost, and extends its span. Does so only
    /// if the extension is shorter than the span itself.
    fn extend_silence(&mut self, row: &RowKey, lost_at: Duration) {
        let Some(Span { from, to: Some(to), .. }) = self.last_span(row, RowState::Silent) else { return };
        if lost_at.saturating_sub(*to) < to.saturating_sub(*from) {
            *to = lost_at.max(*to);
        }
    }

    fn row(&mut self, key: RowKey) -> Option<&mut VecDeque<Span>> {
        if self.rows.len() >= MAX_ROWS && !self.rows.contains_key(&key) {
            self.rows_dropped = true;
            return None;
        }
        let row = self.rows.entry(key).or_default();
        if row.len() >= MAX_SPANS_PER_ROW {
            // Evict the oldest closed span. An open span is evicted only if all spans are open.
            let oldest = row.iter().position(|span| span.to.is_some()).unwrap_or(0);
            let evicted_until = row.remove(oldest).map(|span| span.to.unwrap_or(span.from));
            self.truncated_before = self.truncated_before.max(evicted_until);
        }
        Some(row)
    }

    fn last_span(&mut self, key: &RowKey, state: RowState) -> Option<&mut Span> {
        self.rows.get_mut(key)?.iter_mut().rfind(|span| span.state == state)
    }

    fn open_span(&mut self, key: RowKey, state: RowState, at: Duration, text: &str) {
        let Some(row) = self.row(key) else { return };
        // If a span is already open, keep it. Either this entry is a duplicate, or the entry that closed the
        // span was lost.
        if !row.iter().rev().any(|span| span.state == state && span.to.is_none()) {
            row.push_back(Span::new(state, at, None, text));
        }
    }

    fn close_span(&mut self, key: RowKey, state: RowState, at: Duration, text: &str) {
        let first = self.range.map_or(at, |(first, _)| first);
        let Some(row) = self.row(key) else { return };
        match row.iter_mut().rev().find(|span| span.state == state) {
            Some(span) if span.to.is_none() => {
                span.to = Some(at.max(span.from));
                span.text = format!("{}; until: {text}", span.text);
            }
            Some(_) => {}
            // The state began before the start of the log.
            None => row.push_back(Span::new(state, first, Some(at), &format!("until: {text}"))),
        }
    }

    /// Records a span that ends at `at` and has lasted for `duration`. Earlier spans of the same state that
    /// overlap it are merged into it.
    fn add_past_span(&mut self, key: RowKey, state: RowState, at: Duration, duration: Duration, text: &str) {
        let mut from = at.saturating_sub(duration);
        let Some(row) = self.row(key) else { return };
        row.retain(|span| {
            let same = span.state == state && span.to.is_some_and(|to| to >= from);
            if same {
                from = from.min(span.from);
            }
            !same
        });
        row.push_back(Span::new(state, from, Some(at), text));
    }

    /// Closes all open spans at `at` because the daemon exited. If the exit time is unknown, `latest_end` is
    /// its upper bound.
    fn close_all_spans(&mut self, at: Duration, latest_end: Option<Duration>, text: &str) {
        for row in self.rows.values_mut() {
            for span in row.iter_mut().filter(|span| span.to.is_none()) {
                span.to = Some(at.max(span.from));
                span.latest_end = latest_end;
                if span.state == RowState::Running && !text.is_empty() {
                    span.text = format!("{}; until: {text}", span.text);
                }
            }
        }
    }

    fn store_event(&mut self, event: Event) {
        let is_fault = matches!(event.kind, EntryKind::Fault { .. } | EntryKind::Violation(_));
        if matches!(event.kind, EntryKind::Ignored | EntryKind::TimeZero(_))
            || self.completes_legacy_violation(&event)
        {
            return;
        }

        self.is_node_log |= !is_fault;
        match (&event.kind, self.events.back_mut()) {
            (EntryKind::Repeated, Some(last)) => {
                last.text = format!("{} ({})", last.text, event.text);
                return;
            }
            (EntryKind::Fenced(_), Some(last))
                if matches!(last.kind, EntryKind::Fenced(_)) && event.at < last.at + FENCE_MERGE_WINDOW =>
            {
                last.text = event.text;
                return;
            }
            _ => {}
        }

        let (events, limit) =
            if is_fault { (&mut self.faults, MAX_FAULT_ENTRIES) } else { (&mut self.events, MAX_EVENTS) };
        if events.len() >= limit {
            // Evict trace entries first, so that they do not displace more important events.
            let is_trace = |event: &Event| event.kind == EntryKind::TreeChanged;
            let oldest_trace = if is_fault { None } else { events.iter().position(is_trace) };
            self.truncated_before =
                self.truncated_before.max(events.remove(oldest_trace.unwrap_or(0)).map(|event| event.at));
        }
        events.push_back(event);
    }

    /// Version 0.2.0 recorded a violation as a fault entry and a heal entry with the same time and text. If
    /// `heal` completes such a pair, converts the fault entry into a violation and returns true.
    fn completes_legacy_violation(&mut self, heal: &Event) -> bool {
        let is_pair = |last: &&mut Event| {
            matches!(heal.kind, EntryKind::Fault { healed: true, details: None, .. })
                && matches!(last.kind, EntryKind::Fault { healed: false, .. })
                && (last.at, &last.text) == (heal.at, &heal.text)
        };
        let Some(last) = self.faults.back_mut().filter(is_pair) else { return false };
        let Some(violation) = parse_legacy(&last.text) else { return false };
        last.kind = EntryKind::Violation(Box::new(violation));
        true
    }

    /// Returns the only region in which this log shows nodes as up. Returns `None` if there is no such region
    /// or more than one, or if the log shows disk heartbeat.
    pub(super) fn only_region(&self) -> Option<&String> {
        let mut regions = self.rows.iter().filter_map(|(key, spans)| match key {
            RowKey::Node(region, _) if spans.iter().any(|span| span.state == RowState::Up) => Some(region),
            _ => None,
        });
        let first = regions.next()?;
        if regions.all(|region| region == first) { first.as_ref() } else { None }
    }

    pub(super) fn is_in_state(&self, row: &RowKey, state: RowState, at: Duration) -> bool {
        let covers = |span: &Span| span.state == state && span.from <= at && span.to.is_none_or(|to| to > at);
        self.rows.get(row).is_some_and(|spans| spans.iter().any(covers))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rows.is_empty() && self.events.is_empty() && self.faults.is_empty() && self.time_zero.is_none()
    }

    /// Must be called after the last entry.
    pub(super) fn finish(&mut self) {
        self.events.append(&mut self.faults);

        // If the log has no entry for the daemon's start, assume that the daemon was already running when the
        // log began.
        if let Some((from, _)) = self.range {
            let is_exit = |event: &&Event| matches!(event.kind, EntryKind::Fenced(_) | EntryKind::Stopped);
            let to = self.events.iter().find(is_exit).map(|exit| exit.at);
            let span = Span::new(RowState::Running, from, to, "start of the log");
            self.rows.entry(RowKey::Daemon).or_insert_with(|| VecDeque::from([span]));
        }

        if self.rows_dropped {
            self.add_notice(format!(
                "The log has too many nodes and regions. Only {MAX_ROWS} rows are shown."
            ));
        }
        if let Some(before) = self.truncated_before {
            self.add_notice(format!(
                "The log is too long to show in full. Events before {} may be missing.",
                uo2cb_protocol::utc(before)
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::log_entry;
    use super::*;

    fn secs(from: u64, to: u64) -> (u64, Option<u64>) {
        (from, Some(to))
    }

    /// Builds the history of a log with these lines. `T:` abbreviates the date, hour and minute of a
    /// timestamp.
    fn history_of(lines: &[&str]) -> History {
        let mut history = History::new("log");
        for text in lines {
            let text = text.replace("T:", "2026-01-01T00:00:");
            let line = log_entry::parse(serde_json::from_str(&text).unwrap(), &mut None);
            history.add(line.unwrap_or_else(|| panic!("{text}")));
        }
        history.finish();
        history
    }

    /// The start and end of each matching span, in seconds within the minute.
    fn spans(history: &History, key: RowKey, state: RowState) -> Vec<(u64, Option<u64>)> {
        let second = |at: Duration| at.as_secs() % 60;
        let row = history.rows.get(&key).into_iter().flatten();
        row.filter(|span| span.state == state).map(|span| (second(span.from), span.to.map(second))).collect()
    }

    fn node(num: u8) -> RowKey {
        RowKey::Node(None, NodeId { num, name: None })
    }

    fn named(num: u8, name: &str) -> NodeId {
        NodeId { num, name: Some(name.into()) }
    }

    #[test]
    fn a_peer_is_lost_and_this_node_is_fenced() {
        let own = r#""level":"INFO","cluster":"demo","node":"beta","node_num":1"#;
        let log = |time: &str, rest: &str| format!(r#"{{"time":"T:{time}Z",{own},{rest}}}"#);
        let peer = |time: &str, rest: &str| log(time, &format!(r#"{rest},"peer":"alpha","peer_num":0"#));
        let lines = [
            log("01", r#""message":"config mounted on x","about":"daemon","what":"mounted""#),
            peer("02", r#""message":"up","about":"node","edge":"up","cause":"beats""#),
            peer("03", r#""message":"conn","about":"connection","what":"connected","port":99"#),
            peer("10", r#""message":"half","about":"connection","what":"silent","silent_ms":3000"#),
            peer("13", r#""message":"idle","about":"connection","what":"idle","silent_ms":6000"#),
            log("13", r#""message":"held","about":"hold","what":"held","peer_num":0"#),
            log("29", r#""message":"free","about":"hold","what":"free","peer_num":0"#),
            log("29", r#""message":"must go","about":"decision","what":"fence""#),
            log("29", r#""message":"sorry","about":"fence","what":"fenced","why":"quorum""#),
            log("30", r#""message":"fenced: must go","about":"daemon","what":"ended""#),
        ];
        let lines: Vec<_> = lines.iter().map(String::as_str).collect();

        let history = history_of(&lines);

        assert_eq!(history.title(), "beta (1)");
        assert_eq!(history.cluster.as_deref(), Some("demo"));
        assert_eq!(spans(&history, RowKey::Daemon, RowState::Running), [secs(1, 29)]);
        let alpha = |state| spans(&history, RowKey::Node(None, named(0, "alpha")), state);
        assert_eq!(alpha(RowState::Up), [secs(2, 29)]);
        assert_eq!(alpha(RowState::Connected), [secs(3, 29)]);
        assert_eq!(alpha(RowState::Silent), [secs(7, 13)]);
        assert_eq!(alpha(RowState::Held), [secs(13, 29)]);

        let fences: Vec<_> =
            history.events.iter().filter(|event| matches!(event.kind, EntryKind::Fenced(_))).collect();
        assert_eq!(fences.len(), 1, "{fences:?}");
        assert_eq!(fences[0].text, "fenced: must go");
        assert_eq!(fences[0].kind, EntryKind::Fenced("quorum".into()));
    }

    #[test]
    fn watch_output_yields_a_row_per_node_and_region() {
        let event = |time: &str, edge: &str, num: u8| {
            format!(
                r#"{{"event":{{"time":"T:{time}Z","edge":"{edge}","node":{{"name":"n{num}","num":{num}}},"region":"R","text":"t"}}}}"#
            )
        };
        let start = r#"{"watching":{"time":"T:01Z","cluster":"c","node":{"name":"n1","num":1},
            "up":[{"region":"R","node":{"name":"n1","num":1},"since":"T:00Z"}]}}"#;
        let end = r#"{"ended":"the node stops","time":"T:20Z"}"#;
        let lines = [start, &event("05", "up", 2), &event("06", "down", 1), &event("07", "down", 3), end];

        let history = history_of(&lines);
        let row = |num| {
            spans(&history, RowKey::Node(Some("R".into()), named(num, &format!("n{num}"))), RowState::Up)
        };
        assert_eq!(row(1), vec![secs(1, 6)]);
        assert_eq!(row(2), vec![secs(5, 20)]);
        // The down event for n3 implies that n3 was up, although the first line of `uo2cb watch` does not
        // list it.
        assert_eq!(row(3), [secs(1, 7)]);
        assert_eq!(history.title(), "n1 (1)");
    }

    #[test]
    fn a_reused_number_does_not_relabel_earlier_spans() {
        let event = |time: &str, edge: &str, name: &str| {
            format!(
                r#"{{"time":"T:{time}Z","level":"INFO","about":"node","edge":"{edge}","peer_num":2{name}}}"#
            )
        };
        let history = history_of(&[
            &event("01", "up", ""),
            &event("02", "down", r#","peer":"n2""#),
            &event("03", "up", r#","peer":"n3""#),
            &event("04", "down", ""),
        ]);

        let row = |name| spans(&history, RowKey::Node(None, named(2, name)), RowState::Up);
        assert_eq!(row("n2"), vec![secs(1, 2)]);
        assert_eq!(row("n3"), vec![secs(3, 4)]);
        assert_eq!(spans(&history, node(2), RowState::Up), []);
    }

    #[test]
    fn spans_without_an_end_entry_stay_open() {
        let history = history_of(&[
            r#"{"time":"T:01Z","level":"INFO","message":"up","about":"node","edge":"up","peer_num":7}"#,
        ]);
        assert_eq!(spans(&history, node(7), RowState::Up), [(1, None)]);
        assert_eq!(spans(&history, RowKey::Daemon, RowState::Running), [(1, None)]);
        assert_eq!(history.title(), "log");
        assert_eq!(history.name(&history.node_with(7)), "node 7");
    }

    #[test]
    fn repeated_lines_are_merged_and_clock_jumps_are_reported() {
        let trace = r#"{"time":"T:29Z","level":"INFO","message":"made","about":"call","call":"mkdir"}"#;
        let read =
            r#"{"time":"T:29Z","level":"INFO","message":"read","about":"call","call":"read","answer":"1"}"#;
        let events = history_of(&[trace, read]).events;
        assert_eq!(events.iter().map(|one| one.text.as_str()).collect::<Vec<_>>(), ["made"]);

        let refused = r#"{"time":"T:30Z","level":"WARN","message":"no","errno":"EINVAL","call":"store"}"#;
        let again = r#"{"time":"T:31Z","level":"WARN","message":"last line 4 times more","repeated":4}"#;
        let back = r#"{"time":"T:01Z","level":"WARN","message":"other"}"#;
        let after = r#"{"time":"T:02Z","level":"WARN","message":"third"}"#;
        let history = history_of(&[refused, again, back, after]);
        let texts: Vec<_> = history.events.iter().map(|event| event.text.as_str()).collect();
        assert_eq!(texts, ["no (last line 4 times more)", "other", "third"]);
        assert_eq!(history.notices.len(), 1);
        assert!(history.notices[0].starts_with("The clock jumped back by 30 s"), "{:?}", history.notices);

        // A node event can reach `uo2cb watch` late, so its older timestamp is not a clock jump.
        let event = r#"{"event":{"time":"T:20Z","edge":"up","node":{"name":"n1","num":1},"text":"t"}}"#;
        let history = history_of(&[refused, event, again]);
        assert_eq!(history.notices, [""; 0]);
    }

    #[test]
    fn overlapping_heartbeat_failures_merge_into_one_span() {
        let beat = |time: &str, rest: &str| {
            format!(r#"{{"note":{{"time":"T:{time}Z","about":"beat","region":"R","text":"t",{rest}}}}}"#)
        };
        let one = beat("10", r#""what":"failed""#);
        let two = beat("22", r#""what":"failed""#);
        let three = beat("24", r#""what":"failed""#);
        let half = beat("26", r#""what":"silent","silent_ms":6000"#);

        let history = history_of(&[&one, &two, &three, &half]);
        assert_eq!(
            spans(&history, RowKey::Heartbeat("R".into()), RowState::Late),
            [secs(10, 10), secs(20, 26)]
        );
    }

    #[test]
    fn mount_and_recovery_are_shown_on_the_volume_row() {
        let note = |time: &str, what: &str, more: &str| {
            format!(
                r#"{{"note":{{"time":"T:{time}Z","about":"kernel","region":"R","text":"t","what":"{what}"{more}}}}}"#
            )
        };
        let peer = r#","peer":"n3","peer_num":3"#;
        let history = history_of(&[
            &note("01", "alive", peer),
            &note("02", "mounted", ""),
            &note("10", "dead", peer),
            &note("10", "recovering", peer),
            &note("14", "recovered", &format!(r#"{peer},"took_ms":3900"#)),
            &note("20", "unmounted", ""),
        ]);

        let volume = RowKey::Volume("R".into());
        assert_eq!(spans(&history, volume.clone(), RowState::Mounted), [secs(2, 20)]);
        assert_eq!(spans(&history, volume.clone(), RowState::Recovering), [secs(10, 14)]);
        assert_eq!(history.rows[&volume][1].cause, "n3 (3) recovered in 3.900 s");
        assert_eq!(history.events.len(), 6);
    }

    #[test]
    fn a_long_log_loses_its_oldest_entries() {
        let mut history = History::new("log");
        for ms in 0..50_000_u64 {
            let node = NodeId { num: 1, name: None };
            let kind = EntryKind::Node { node, region: None, up: ms % 2 == 0, cause: "beats".into() };
            history.add_at(Duration::from_millis(ms), "t", kind);
        }
        for region in 0..2_000 {
            let kind = EntryKind::Late { region: region.to_string(), silent: Duration::ZERO };
            history.add_at(Duration::from_secs(50), "t", kind);
        }
        history.finish();

        assert!(history.events.len() <= MAX_EVENTS, "{} events", history.events.len());
        assert!(history.rows.len() <= MAX_ROWS + 1, "{} rows", history.rows.len());
        assert!(history.rows.values().all(|row| row.len() <= MAX_SPANS_PER_ROW));
        assert!(history.truncated_before > Some(Duration::from_secs(49)), "{:?}", history.truncated_before);
        assert_eq!(history.notices.len(), 2, "{:?}", history.notices);
    }

    /// A node that is killed and restarted appends to the same log, which has no entry for the kill.
    #[test]
    fn a_killed_daemon_ends_when_it_was_killed() {
        let log = |time: &str, what: &str| {
            format!(r#"{{"time":"T:{time}Z","level":"INFO","message":"x","about":"daemon","what":"{what}"}}"#)
        };
        let up = r#"{"time":"T:03Z","level":"INFO","message":"up","about":"node","edge":"up","peer_num":0}"#;
        let first = log("01", "started");
        let second = log("20", "started");
        let mut history = history_of(&[&first, &log("02", "mounted"), up, &second, &log("21", "mounted")]);
        assert_eq!(spans(&history, RowKey::Daemon, RowState::Running), [secs(1, 3), (20, None)]);
        assert_eq!(spans(&history, node(0), RowState::Up), [secs(3, 3)]);

        let at = |second: u64| Duration::from_secs(1_767_225_600 + second);
        history.record_kill(at(15), "n1 killed");
        assert_eq!(spans(&history, RowKey::Daemon, RowState::Running), [secs(1, 15), (20, None)]);
        assert_eq!(spans(&history, node(0), RowState::Up), [secs(3, 15)]);

        history.record_kill(at(30), "n1 killed");
        assert_eq!(spans(&history, RowKey::Daemon, RowState::Running), [secs(1, 15), secs(20, 30)]);

        // This log continues after the time of the kill. The kill must therefore refer to another node of the
        // same name.
        let mut other = history_of(&[&first, &log("09", "mounted")]);
        other.record_kill(at(5), "n1 killed");
        assert_eq!(spans(&other, RowKey::Daemon, RowState::Running), [(1, None)]);
    }
}
