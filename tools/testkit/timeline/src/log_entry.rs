//! Parses one line of a JSON log, a lab's journal or `uo2cb watch --json` into a [`LogEntry`].

use std::time::Duration;

use serde::Deserialize;
use serde_json::{Value, from_value};
use uo2cb_protocol as protocol;
use uo2cb_protocol::journal::{FaultLine, FaultNames, TimeZero};
use uo2cb_protocol::{Edge, Event, Holding, LogFields, LogLine, NodeRef, Note, Time, Watching, make};
use uo2cb_sys::escape::shorten;

use super::{legacy_journal, time};

const MAX_TEXT_CHARS: usize = 400;

#[derive(Clone, PartialEq, Debug)]
pub(super) struct LogEntry {
    pub(super) at: Option<Duration>,
    pub(super) origin: Origin,
    pub(super) text: String,
    pub(super) kind: EntryKind,
}

/// The node or lab that wrote a line.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Origin {
    pub(super) cluster: Option<String>,
    pub(super) node: Option<NodeId>,
    /// The name of the lab, if the line is from a lab's fault journal.
    pub(super) lab: Option<String>,
}

/// A node as one log knows it. Its number may differ between logs, and between the boots in one log.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct NodeId {
    pub(super) num: u8,
    pub(super) name: Option<String>,
}

impl NodeId {
    /// Compares the names. The numbers decide only if a name is unknown.
    pub(super) fn is_same_node(&self, other: &Self) -> bool {
        match (&self.name, &other.name) {
            (Some(name), Some(other)) => name == other,
            _ => self.num == other.num,
        }
    }
}

/// The meaning of a log entry for the timeline.
#[derive(Clone, PartialEq, Debug)]
pub(super) enum EntryKind {
    /// `uo2cb watch` started. Lists the nodes that are already up, each with its region if it has one.
    Watching(Vec<(Option<String>, NodeId)>),
    /// A node went up or down, either in one region or overall.
    Node { node: NodeId, region: Option<String>, up: bool, cause: String },
    /// A connection to `node` was established. `by_this_node` is set if the local node initiated it. Both
    /// ends log the same `port`.
    Connected { node: NodeId, by_this_node: bool, port: Option<u16> },
    /// An established connection was lost.
    Disconnected(NodeId),
    /// A connection has carried no traffic for this duration.
    Silent(NodeId, Duration),
    /// A quorum hold on a node was set (`true`) or released. During a hold, it is unclear whether that node
    /// is alive.
    Held(NodeId, bool),
    /// A quorum decision. `true` means that the local node must self-fence.
    Decision(bool),
    /// No heartbeat write of the local node has succeeded in the region for this duration.
    Late { region: String, silent: Duration },
    /// The node's kernel has mounted or unmounted the volume of a region.
    Mounted { region: String, mounted: bool },
    /// The node's kernel is recovering another node in a region. If `took` is set, the recovery has finished.
    Recovery { region: String, node: NodeId, took: Option<Duration> },
    /// The local node self-fenced or exited after an internal error. Holds the reason as a keyword.
    Fenced(String),
    /// A daemon started, which implies that any earlier daemon in the same log has exited.
    DaemonStarted,
    /// The daemon has mounted its tree.
    DaemonReady,
    /// The daemon shut down cleanly, or the watch was closed.
    Stopped,
    /// An operation was rejected.
    Rejected,
    /// An operation changed the tree. Only a trace has such entries.
    TreeChanged,
    /// A fault was injected or, if `healed` is set, the earlier fault of the same name was healed. Labs
    /// provide `details` since version 0.3.0. `number` identifies a fault in the schedule of a check.
    /// `names` is set if `details` concerns a particular node.
    Fault {
        healed: bool,
        details: Option<Box<protocol::Fault>>,
        names: Option<FaultNames>,
        number: Option<usize>,
    },
    /// `uo2cb lab check` found a violation.
    Violation(Box<protocol::Violation>),
    /// Marks time zero of a check. The check's console output gives times in seconds since this instant.
    TimeZero(TimeZero),
    /// Fault injection was enabled on a disk of the local node.
    FaultyDisk(String),
    /// The previous line was repeated. The text gives the count.
    Repeated,
    /// A warning or error message of no other kind.
    Warning,
    /// An entry about connections, holds or heartbeats that changes no state.
    Other,
    /// An entry that the timeline does not show.
    Ignored,
}

/// Parses a line of a log, a journal or `uo2cb watch`. Returns `None` for any other line. Stores the unparsed
/// timestamp in `raw_time`.
pub(super) fn parse(mut line: Value, raw_time: &mut Option<String>) -> Option<LogEntry> {
    normalize(&mut line, raw_time);
    if let Some(log) = LogLine::deserialize(&line).ok().filter(|log| !log.level.is_empty()) {
        return from_log_line(log);
    }

    let fault_line = FaultLine::deserialize(&line).ok()?;
    let origin = Origin { lab: fault_line.lab, ..Origin::default() };
    if let Some(zero) = fault_line.time_zero {
        let at = Some(timestamp(fault_line.time)?);
        return Some(LogEntry { at, origin, text: String::new(), kind: EntryKind::TimeZero(zero) });
    }

    let healed = fault_line.healed.is_some();
    if let Some(text) = fault_line.fault.or(fault_line.healed) {
        let details = fault_line.details.map(Box::new);
        let number = fault_line.fault_number;
        let names = fault_line.names.or_else(|| legacy_journal::parse_names(&text, details.as_deref()?));
        let text = match &details {
            // Journals up to version 1.0.0 say `cut` and `lose`.
            Some(fault) if fault.is_of_network() && has_default_names(fault, names.as_ref()) => {
                fault.to_string()
            }
            _ => text,
        };
        let kind = match fault_line.broken {
            Some(_) if healed => EntryKind::Ignored,
            Some(broken) => EntryKind::Violation(Box::new(broken)),
            None => EntryKind::Fault { healed, details, names, number },
        };
        return Some(LogEntry { at: Some(timestamp(fault_line.time)?), origin, text, kind });
    }

    from_watch_line(from_value(line).ok()?)
}

fn from_watch_line(line: protocol::Line) -> Option<LogEntry> {
    let origin = Origin::default();
    if let Some(Event { node, region, edge, cause, text, time, .. }) = line.event {
        let kind =
            EntryKind::Node { node: node_id(node)?, region, up: edge == Edge::Up, cause: cause.to_string() };
        return Some(LogEntry { at: Some(timestamp(time)?), origin, text, kind });
    }
    if let Some(Note { about, facts, text, time, .. }) = line.note {
        return Some(LogEntry { at: Some(timestamp(time)?), origin, text, kind: classify(&about, facts) });
    }
    if line.ended.is_some() || line.released.is_some() {
        let text = format!("watch ended: {}", line.ended.unwrap_or_default());
        let at = timestamp(line.time.unwrap_or_default());
        return Some(LogEntry { at, origin, text, kind: EntryKind::Stopped });
    }

    let from_holding = line.holding.map(|Holding { up, .. }| make!(Watching { up }));
    let Watching { cluster, node, time, up, .. } = line.watching.or(from_holding)?;
    let up = up.into_iter().filter_map(|up| Some((up.region, node_id(up.node)?))).collect();
    let origin = Origin { cluster, node: node.and_then(node_id), lab: None };
    let kind = EntryKind::Watching(up);
    Some(LogEntry { at: timestamp(time), origin, text: "watch started".into(), kind })
}

/// Whether the fault's nodes are called n1, n2, ...
fn has_default_names(fault: &protocol::Fault, names: Option<&FaultNames>) -> bool {
    names.zip(fault.target.node).is_none_or(|(names, num)| names.node == format!("n{num}"))
}

/// Restores a line to the form in which the node wrote it.
///
/// Tools that re-encode logs may write numbers as `1.0` or `"1"`, missing values as `null`, and times in any
/// ISO 8601 form. The protocol types reject all of these forms. One such value would make the whole line
/// unreadable, even if the timeline does not show its field.
fn normalize(value: &mut Value, raw_time: &mut Option<String>) {
    match value {
        Value::Array(items) => {
            for item in items {
                normalize(item, raw_time);
            }
        }
        Value::Object(object) => object.retain(|key, value| normalize_field(key, value, raw_time)),
        _ => {}
    }
}

/// Normalizes one field of an object. Returns whether the field is to be kept.
fn normalize_field(key: &str, value: &mut Value, raw_time: &mut Option<String>) -> bool {
    let normalized = match (key, &mut *value) {
        ("time", time) => {
            let text = time.as_str().map_or_else(|| time.to_string(), str::to_owned);
            raw_time.get_or_insert_with(|| shorten(&text, MAX_TEXT_CHARS));
            time::parse(&text).map(|at| uo2cb_protocol::utc(at).into())
        }
        ("num" | "node_num" | "peer_num" | "port" | "silent_ms" | "took_ms" | "repeated", number) => {
            parse_integer(number).map(Value::from)
        }
        ("since" | "number" | "pid" | "uid" | "left_out" | "held_ms" | "timeout_ms", _) => None,
        (_, Value::String(text)) => Some(shorten(text, MAX_TEXT_CHARS).into()),
        ("event" | "note" | "watching" | "holding" | "up" | "node" | "names" | "released", other) => {
            normalize(other, raw_time);
            return true;
        }
        ("details" | "broken" | "fault_number", _) => return true,
        _ => None,
    };

    let Some(normalized) = normalized else { return false };
    *value = normalized;
    true
}

fn from_log_line(line: LogLine) -> Option<LogEntry> {
    let LogLine { cluster, details, level, message, node, node_num, repeated, time, .. } = line;
    let kind = match (details.about.as_deref(), details.facts.what.as_deref()) {
        (Some("daemon"), Some("started")) => EntryKind::DaemonStarted,
        (Some("daemon"), Some("mounted")) => EntryKind::DaemonReady,
        (Some("daemon"), Some("stopped")) => EntryKind::Stopped,
        (Some("daemon"), Some("ended")) => EntryKind::Fenced(String::new()),
        (Some("daemon"), _) => EntryKind::Ignored,
        (Some("call"), _) if details.injected.is_some() => EntryKind::Ignored,
        (Some("call"), _) if details.answer.is_some() || details.facts.errno.is_some() => EntryKind::Ignored,
        (Some("call"), _) => EntryKind::TreeChanged,
        (Some("fault"), what) => EntryKind::FaultyDisk(what.unwrap_or_default().into()),
        (Some(about), _) => classify(about, details.facts.clone()),
        _ if repeated.is_some() => EntryKind::Repeated,
        _ if details.facts.errno.is_some() => EntryKind::Rejected,
        _ if level == "WARN" || level == "ERROR" => EntryKind::Warning,
        _ => EntryKind::Ignored,
    };

    let origin = Origin { cluster, node: node_num.map(|num| NodeId { num, name: node }), lab: None };
    Some(LogEntry { at: Some(timestamp(time)?), origin, text: message, kind })
}

/// Classifies a record from a log or from `uo2cb watch`, which use the same keywords. `about` is the record's
/// topic, such as `node` or `connection`.
fn classify(about: &str, facts: LogFields) -> EntryKind {
    let LogFields { peer, peer_num, region, silent_ms, took_ms, what, .. } = facts;
    let peer = peer_num.map(|num| NodeId { num, name: peer });
    let silent = silent_ms.map(Duration::from_millis);
    let keyword = what.as_deref().unwrap_or_default();

    let known = match (about, keyword) {
        ("node", _) => peer.map(|node| EntryKind::Node {
            node,
            region,
            up: facts.edge == Some(Edge::Up),
            cause: facts.cause.map(|cause| cause.to_string()).unwrap_or_default(),
        }),
        ("connection", "connected" | "accepted") => peer.map(|node| EntryKind::Connected {
            node,
            by_this_node: keyword == "connected",
            port: facts.port,
        }),
        ("connection", "lost") => peer.map(EntryKind::Disconnected),
        ("connection", "silent" | "idle") => {
            peer.zip(silent).map(|(node, time)| EntryKind::Silent(node, time))
        }
        ("hold", "held" | "free") => peer.map(|node| EntryKind::Held(node, keyword == "held")),
        ("decision", _) => Some(EntryKind::Decision(keyword == "fence")),
        // A single heartbeat write failed. The line has no duration, so it becomes a span of length zero.
        ("beat", "failed") => region.map(|region| EntryKind::Late { region, silent: Duration::ZERO }),
        ("beat", _) => region.zip(silent).map(|(region, silent)| EntryKind::Late { region, silent }),
        ("kernel", "mounted" | "unmounted") => {
            region.map(|region| EntryKind::Mounted { region, mounted: keyword == "mounted" })
        }
        ("kernel", "recovering" | "recovered") => region.zip(peer).map(|(region, node)| {
            let took = (keyword == "recovered").then(|| Duration::from_millis(took_ms.unwrap_or_default()));
            EntryKind::Recovery { region, node, took }
        }),
        ("fence", _) => Some(EntryKind::Fenced(facts.why.unwrap_or_default())),
        _ => None,
    };
    known.unwrap_or(EntryKind::Other)
}

/// Returns `None` if the line had no timestamp.
fn timestamp(time: Time) -> Option<Duration> {
    Some(time.unix()).filter(|at| !at.is_zero())
}

/// Returns `None` if the line did not identify a node.
fn node_id(NodeRef { name, num, .. }: NodeRef) -> Option<NodeId> {
    let name = Some(name).filter(|name| !name.is_empty());
    (num > 0 || name.is_some()).then_some(NodeId { num, name })
}

/// Parses a non-negative integer that is written as a number or a string, with or without a zero fraction.
fn parse_integer(value: &Value) -> Option<u64> {
    if let Some(number) = value.as_u64() {
        return Some(number);
    }
    let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let (number, fraction) = text.trim().split_once('.').unwrap_or((text.trim(), ""));
    if fraction.bytes().all(|digit| digit == b'0') { number.parse().ok() } else { None }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn integers_are_parsed_from_floats_and_strings() {
        for (value, number) in [
            (json!(10), Some(10)),
            (json!(10.0), Some(10)),
            (json!("10"), Some(10)),
            (json!("10.0"), Some(10)),
            (json!(1.5), None),
            (json!(-1), None),
            (json!("ten"), None),
            (json!(null), None),
        ] {
            assert_eq!(parse_integer(&value), number, "{value}");
        }
    }
}
