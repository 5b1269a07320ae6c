//! What a page is about, and its words for that.
//!
//! A check of somebody's Pacemaker cluster shows resources by the means that a lab has: the stand-in of a resource links its node in a
//! region of its name (`lab/check/cluster/resource.sh`). Whoever reads that page knows nothing of regions, links and our daemon.

use uo2cb::protocol::FaultKind;

use super::line::{Told, What};

/// The region of a promoted resource begins with this; no id in a CIB can.
const PROMOTED: char = '+';
/// What Pacemaker says only because the lab has written its CIB, and lets its nodes gather.
const OF_THE_LAB: [&str; 2] = ["No on-disk digest present", "Blind faith: not fencing unseen nodes"];

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum Subject {
    /// Who was up and connected, as each node saw it.
    #[default]
    Nodes,
    /// What Pacemaker ran where.
    Resources,
}

impl Subject {
    /// How to read the picture.
    pub(super) fn guide(self) -> &'static str {
        match self {
            Self::Nodes => {
                "Each group of rows is what one node saw. A row is one node: whether it was up, and as a thin line below that, \
                 whether it was connected."
            }
            Self::Resources => {
                "Each group of rows is one node, with the resources that ran there. What is no clone, and has bars on two nodes at the \
                 same time, ran twice. The warnings are those of Pacemaker and Corosync."
            }
        }
    }

    /// What stands before the name of the node whose log it is.
    pub(super) fn whose(self) -> &'static str {
        match self {
            Self::Nodes => "seen by",
            Self::Resources => "on",
        }
    }

    /// The line as this page has it.
    pub(super) fn retell(self, mut line: Told) -> Told {
        if self == Self::Nodes {
            return line;
        }
        // All labs call their cluster the same.
        line.own.cluster = None;
        match &mut line.what {
            What::Node { region: Some(region), up, cause, .. } => {
                let (name, role, words) = match region.strip_prefix(PROMOTED) {
                    Some(name) => (name, ", promoted", ["demoted", "promoted"]),
                    None => (region.as_str(), "", ["stopped", "started"]),
                };
                line.text = format!("{name} is {}", words[usize::from(*up)]);
                *region = format!("{name}{role}");
                cause.clear();
            }
            What::Fault { details: Some(fault), .. } => {
                line.text = match (&fault.kind, fault.by) {
                    (FaultKind::Kill, Some(_)) => line.text.replacen(" killed by ", " is fenced by ", 1),
                    (FaultKind::Kill, None) => line.text.replacen(" killed", " loses its power", 1),
                    _ => line.text,
                };
            }
            What::Begun => line.text = "the machine boots".into(),
            What::Stopped => line.text = "the play is over".into(),
            What::Warning if OF_THE_LAB.iter().any(|words| line.text.contains(words)) => {
                line.what = What::Nothing
            }
            What::Warning | What::Fault { .. } | What::Broken | What::Repeated | What::Fenced(_) => {}
            _ => line.what = What::Nothing,
        }
        line
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::line::parse;
    use super::*;

    fn retold(mut line: serde_json::Value) -> Option<String> {
        line["time"] = "2026-01-01T00:00:00Z".into();
        let line = Subject::Resources.retell(parse(line, &mut None).unwrap());
        (line.what != What::Nothing).then_some(line.text)
    }

    #[test]
    fn links_are_resources() {
        for (region, edge, text) in [
            ("web", "up", "web is started"),
            ("web", "down", "web is stopped"),
            ("+db", "up", "db is promoted"),
            ("+db", "down", "db is demoted"),
        ] {
            let line =
                json!({"level": "INFO", "about": "node", "peer_num": 1, "region": region, "edge": edge});
            assert_eq!(retold(line).as_deref(), Some(text));
        }
    }

    #[test]
    fn a_node_that_another_one_has_killed_is_fenced() {
        let fence = json!({"fault": "b killed by a", "details": {"kind": "kill", "node": 2, "by": 1}});
        assert_eq!(retold(fence).as_deref(), Some("b is fenced by a"));
        let power = json!({"fault": "b killed", "details": {"kind": "kill", "node": 2}});
        assert_eq!(retold(power).as_deref(), Some("b loses its power"));
    }

    #[test]
    fn what_only_the_lab_causes_is_left_out() {
        let warning = |text| retold(json!({"level": "WARN", "message": text}));
        assert_eq!(warning("pacemaker-fenced[7]: warning: Blind faith: not fencing unseen nodes"), None);
        assert_eq!(warning("warning: No quorum").as_deref(), Some("warning: No quorum"));
        assert_eq!(retold(json!({"level": "INFO", "about": "daemon", "what": "mounted"})), None);
    }
}
