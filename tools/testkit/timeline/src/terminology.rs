//! Chooses the labels of a timeline according to its subject: o2cb nodes or Pacemaker resources.
//!
//! In a Pacemaker check, the mock resource agent (`tools/testkit/check/src/pacemaker/resource.sh`) marks a resource
//! as active by linking its node in a region named after the resource. Readers of that timeline do not know
//! about regions, symlinks or the daemon, so the entries are reworded.

use uo2cb_protocol::FaultKind;
use uo2cb_protocol::journal::FaultNames;
use uo2cb_protocol::violation_names::{pacemaker_violation, stack_violation};

use super::log_entry::{EntryKind, LogEntry};

/// The mock agent prefixes the region name with this character if the resource is promoted. The prefixed name
/// cannot collide with another resource, because no ID in a CIB can start with `+`.
const PROMOTED_PREFIX: char = '+';
/// Pacemaker warnings that occur only because of how the lab writes the CIB and forms the cluster.
const LAB_INDUCED_WARNINGS: [&str; 2] =
    ["No on-disk digest present", "Blind faith: not fencing unseen nodes"];

/// What a timeline shows, which also selects its vocabulary.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Subject {
    /// The nodes that each node saw as up and connected.
    #[default]
    Nodes,
    /// The resources that Pacemaker ran on each node.
    Resources,
}

impl Subject {
    pub(super) fn guide(self) -> &'static str {
        match self {
            Self::Nodes => {
                "Each group of rows is one node's view of the cluster. A thick bar means that it saw the node of that row as \
                 up. A thin bar means that the two nodes were connected."
            }
            Self::Resources => {
                "Each group of rows shows the resources that were active on one node. Bars for the same resource on two nodes \
                 at once mean split brain, unless the resource is a clone. Warnings come from Pacemaker and Corosync."
            }
        }
    }

    /// The label that precedes the name of the node that wrote a log.
    pub(super) fn node_label(self) -> &'static str {
        match self {
            Self::Nodes => "seen by",
            Self::Resources => "node",
        }
    }

    /// What the page calls the writer of a log.
    pub(super) fn log_writer(self) -> &'static str {
        match self {
            Self::Nodes => "the daemon",
            Self::Resources => "the node",
        }
    }

    pub(super) fn violation(self, rule: &str) -> String {
        match self {
            Self::Nodes => stack_violation(rule),
            Self::Resources => pacemaker_violation(rule),
        }
    }

    /// Whether a row shows this resource. The row's name may differ from the resource's name in two ways:
    /// - The mock agent abbreviates long names as `start...end`.
    /// - The row of a clone can have a suffix, such as `:1` or `, promoted`.
    pub(super) fn is_row_of(row: &str, resource: &str) -> bool {
        let name = row.split([':', ',']).next().unwrap_or(row);
        let abbreviates = |(start, end)| resource.starts_with(start) && resource.ends_with(end);
        name == resource || name.split_once("...").is_some_and(abbreviates)
    }

    /// Rewords a log entry for this subject, or marks it as ignored if it is irrelevant.
    pub(super) fn relabel(self, mut entry: LogEntry) -> LogEntry {
        if self == Self::Nodes {
            return entry;
        }

        // All labs use the same cluster name, so it is not shown.
        entry.origin.cluster = None;

        match &mut entry.kind {
            EntryKind::Node { region: Some(region), up, cause, .. } => {
                let (name, role, verbs) = match region.strip_prefix(PROMOTED_PREFIX) {
                    Some(name) => (name, ", promoted", ["demoted", "promoted"]),
                    None => (region.as_str(), "", ["stopped", "started"]),
                };
                entry.text = format!("{name} {}", verbs[usize::from(*up)]);
                *region = format!("{name}{role}");
                cause.clear();
            }
            EntryKind::Fault { details: Some(fault), names: Some(FaultNames { node, by }), .. } => {
                let isolates = fault.target.other.is_none() && !fault.target.one_way;
                entry.text = match (&fault.kind, by) {
                    (FaultKind::Kill, Some(by)) => format!("{node} fenced by {by}"),
                    (FaultKind::Kill, None) => format!("{node} crashed"),
                    (FaultKind::Pause, _) => format!("{node} hung"),
                    (FaultKind::Partition, _) if isolates => format!("network partition ({node} isolated)"),
                    _ => entry.text,
                };
            }
            EntryKind::DaemonStarted => entry.text = "node booted".into(),
            EntryKind::Stopped => entry.text = "end of scenario".into(),
            EntryKind::Warning if LAB_INDUCED_WARNINGS.iter().any(|known| entry.text.contains(known)) => {
                entry.kind = EntryKind::Ignored
            }
            EntryKind::Warning
            | EntryKind::Fault { .. }
            | EntryKind::Violation(_)
            | EntryKind::TimeZero(_)
            | EntryKind::Repeated
            | EntryKind::Fenced(_) => {}
            _ => entry.kind = EntryKind::Ignored,
        }
        entry
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::log_entry::parse;
    use super::*;

    fn relabeled(mut line: serde_json::Value) -> Option<String> {
        line["time"] = "2026-01-01T00:00:00Z".into();
        let line = Subject::Resources.relabel(parse(line, &mut None).unwrap());
        (line.kind != EntryKind::Ignored).then_some(line.text)
    }

    #[test]
    fn symlink_events_become_resource_events() {
        for (region, edge, text) in [
            ("web", "up", "web started"),
            ("web", "down", "web stopped"),
            ("+db", "up", "db promoted"),
            ("+db", "down", "db demoted"),
        ] {
            let line =
                json!({"level": "INFO", "about": "node", "peer_num": 1, "region": region, "edge": edge});
            assert_eq!(relabeled(line).as_deref(), Some(text));
        }
    }

    #[test]
    fn faults_are_described_in_pacemaker_terms() {
        let fence = json!({"fault": "b killed by a", "details": {"kind": "kill", "node": 2, "by": 1}});
        assert_eq!(relabeled(fence).as_deref(), Some("b fenced by a"));
        let power = json!({"fault": "b killed", "details": {"kind": "kill", "node": 2}});
        assert_eq!(relabeled(power).as_deref(), Some("b crashed"));
        let cut = json!({"fault": "cut b <-> all", "details": {"kind": "cut", "node": 2}});
        assert_eq!(relabeled(cut).as_deref(), Some("network partition (b isolated)"));
    }

    #[test]
    fn faults_with_names_do_not_depend_on_their_wording() {
        for (details, names, text) in [
            (json!({"kind": "kill", "node": 2, "by": 1}), json!({"node": "b", "by": "a"}), "b fenced by a"),
            (json!({"kind": "pause", "node": 2}), json!({"node": "b"}), "b hung"),
            (json!({"kind": "cut", "node": 2}), json!({"node": "b"}), "network partition (b isolated)"),
            (json!({"kind": "cut", "node": 2, "other": 1}), json!({"node": "b"}), "any wording"),
        ] {
            let line = json!({"fault": "any wording", "details": details, "names": names});
            assert_eq!(relabeled(line).as_deref(), Some(text));
        }
    }

    #[test]
    fn rows_of_a_resource() {
        for row in ["web-server", "web-server:1", "web-server, promoted", "web...ver"] {
            assert!(Subject::is_row_of(row, "web-server"), "{row} is not a row of the resource web-server");
            assert!(!Subject::is_row_of(row, "web"), "{row} is taken for a row of the resource web");
        }
    }

    #[test]
    fn lab_induced_entries_are_ignored() {
        let warning = |text| relabeled(json!({"level": "WARN", "message": text}));
        assert_eq!(warning("pacemaker-fenced[7]: warning: Blind faith: not fencing unseen nodes"), None);
        assert_eq!(warning("warning: No quorum").as_deref(), Some("warning: No quorum"));
        assert_eq!(relabeled(json!({"level": "INFO", "about": "daemon", "what": "mounted"})), None);
    }
}
