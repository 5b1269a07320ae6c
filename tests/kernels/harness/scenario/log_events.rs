//! Reduces node logs to short event names, such as `up` or `connected`, and matches them against patterns.

use std::time::Instant;

use uo2cb_tests::log_lines::{self, Line};

use super::{IDLE_SECS, LATE_TOLERANCE};
use crate::harness::nodes::cluster::address;
use crate::harness::switch::PORT;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Topic {
    /// Up and down events about the node with this number.
    Node(u8),
    Connections,
}

/// Log messages about connections, each with its event name. `@` is a placeholder for the peer.
const CONNECTION_EVENTS: [(&str, &str); 7] = [
    ("Connected to @", "connected"),
    ("Accepted connection from @", "accepted"),
    ("No longer connected to @", "gone"),
    ("Connection to @ shutdown, state 7", "shutdown"),
    ("Connection to @ shutdown, state 8", "shutdown"),
    ("@ uses a heartbeat timeout of ", "refused"),
    ("No connection established with @ after 5.0 seconds", "none"),
];

impl Topic {
    pub(super) fn events(self, log: Vec<Line>, nodes: &[u8]) -> Vec<(Instant, String)> {
        let strip_prefix = |Line { at, text }: Line| {
            let text = log_lines::kernel_message(&text).unwrap_or_else(|| log_lines::daemon_message(&text));
            Line { at, text: text.to_owned() }
        };
        let lines = log_lines::expand_repeats(log.into_iter().map(strip_prefix).collect()).into_iter();
        let event = |text: &str| match self {
            Self::Node(node) => node_event(text).filter(|(of, _)| *of == node).map(|(_, way)| way),
            Self::Connections => connection_event(text, nodes),
        };
        lines.filter_map(|line| Some((line.at, event(&line.text)?))).collect()
    }
}

/// Parses an up or down event. A kernel logs `... Node UP event for 1`, and the daemon logs `o2hb: node n1
/// (1) up, ...`.
fn node_event(text: &str) -> Option<(u8, String)> {
    let (node, direction) = match text.split_once(" event for ") {
        Some((before, node)) => (node, before.rsplit_once("Node ")?.1),
        None => text.strip_prefix("o2hb: node ")?.split_once(',')?.0.split_once(" (")?.1.split_once(") ")?,
    };
    let direction = direction.to_lowercase();
    ["up", "down"].contains(&direction.as_str()).then_some((node.parse().ok()?, direction))
}

/// Returns the event name for an o2net log line. An unknown line is returned as `[TEXT]`. Returns `None` for
/// lines of other subsystems, for `listening on`, and for the warning that precedes an idle event.
fn connection_event(text: &str, nodes: &[u8]) -> Option<String> {
    let peer = |node: &u8| format!("node n{node} (num {node}) at {}:{PORT}", address(*node));
    let text = text.strip_prefix("o2net: ")?;
    let text = nodes.iter().fold(text.to_owned(), |text, node| {
        text.replace(&peer(node), "@").replace(&format!("with node {node} after"), "with @ after")
    });
    if text.starts_with("listening on ") || text.contains("Connection to @ has been silent for ") {
        return None;
    }
    // The idle timer may fire late.
    let idle = text.strip_prefix("Connection to @ has been idle for ");
    let idle = idle.and_then(|rest| rest.split(' ').next()?.parse::<f64>().ok());
    if idle.is_some_and(|seconds| (IDLE_SECS..IDLE_SECS + LATE_TOLERANCE).contains(&seconds)) {
        return Some("idle".into());
    }
    let known = CONNECTION_EVENTS.iter().find(|(form, _)| text.contains(form));
    Some(known.map_or_else(|| format!("[{text}]"), |(_, event)| (*event).to_owned()))
}

/// Matches the pattern `items` against a prefix of `events`, and returns the number of events consumed. In an
/// item, `|`, `*`, `+` and `?` work as in regular expressions.
pub(super) fn match_prefix(events: &[&str], items: &[&str]) -> Option<usize> {
    let Some((item, rest)) = items.split_first() else { return Some(0) };
    let (names, least, most) = match item.strip_suffix(['*', '+', '?']) {
        None => (*item, 1, 1),
        Some(names) if item.ends_with('*') => (names, 0, usize::MAX),
        Some(names) if item.ends_with('+') => (names, 1, usize::MAX),
        Some(names) => (names, 0, 1),
    };
    let matching = events.iter().take_while(|event| names.split('|').any(|name| name == **event)).count();
    (least..=matching.min(most)).rev().find_map(|first| Some(first + match_prefix(&events[first..], rest)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_a_prefix_of_the_events() {
        for (events, pattern, fits) in [
            ("", "", Some(0)),
            ("a b", "a", Some(1)),
            ("a a b c", "a* b", Some(3)),
            ("a b a c", "a|b* a c", Some(4)),
            ("b", "a? b+ b?", Some(1)),
            ("a", "b* c", None),
            ("", "a+", None),
        ] {
            let [events, pattern] = [events, pattern].map(|text| text.split_whitespace().collect::<Vec<_>>());
            assert_eq!(match_prefix(&events, &pattern), fits, "{events:?} {pattern:?}");
        }
    }

    #[test]
    fn kernel_and_daemon_logs_yield_the_same_events() {
        let events = |topic: Topic, lines: &[&str]| {
            let lines =
                lines.iter().map(|line| Line { at: Instant::now(), text: (*line).to_owned() }).collect();
            topic.events(lines, &[0, 1]).into_iter().map(|(_, event)| event).collect::<Vec<_>>().join(" ")
        };
        let log = [
            "[   12.5] (o2hb-R1,1,0):o2hb_run_event_list:1 Node UP event for 1",
            "2026-11-25T10:23:33.801Z INFO  o2hb: node n1 (1) down, it left",
            "2026-11-25T10:23:33.801Z INFO  last message repeated 1 times",
            "[   12.5] o2net: No longer connected to node n1 (num 1) at 10.9.0.1:7777",
            "2026-11-25T10:23:33.801Z WARN  o2net: Connection to node n0 (num 0) at 10.9.0.10:7777 has been idle for 5.1 s",
            "o2net: No connection established with node 1 after 5.0 seconds, check network and cluster configuration.",
            "2026-11-25T10:23:33.801Z INFO  o2net: what else",
        ];
        assert_eq!(events(Topic::Node(1), &log), "up down down");
        assert_eq!(events(Topic::Connections, &log), "gone idle none [what else]");
    }
}
