//! Collects the status of all nodes of a lab, and formats lists of nodes.

use serde::Serialize;
use uo2cb_control::Client;
use uo2cb_protocol::{Lab, LabNode, LabNodeState};
use uo2cb_sys::hang_detection::parallel_map;

use crate::state_dir::LabDir;

/// A lab node with the status that it reported, if it responded.
#[derive(Clone, Debug, Default, Serialize)]
pub struct NodeReport<S> {
    /// The node as the supervisor describes it.
    #[serde(flatten)]
    pub node: LabNode,
    /// `None` if the node is not up or did not respond.
    pub status: Option<S>,
}

/// Queries all nodes in parallel, so that a paused or hung node does not delay the others.
pub fn query_all<S: Clone + Default + Send + 'static>(
    mut lab: Lab,
    lab_dir: LabDir,
    query: impl Fn(&mut Client) -> Option<S> + Clone + Send + 'static,
) -> Lab<NodeReport<S>> {
    let nodes = parallel_map(std::mem::take(&mut lab.nodes), move |node| {
        let mut status = None;
        if node.state == LabNodeState::Up {
            let socket = lab_dir.control_socket(node.pid.unwrap_or_default());
            if let Ok(mut client) = Client::connect(&socket) {
                status = query(&mut client);
            }
        }
        NodeReport { status, node }
    });
    lab.of(nodes)
}

const MIN_RANGE_LEN: usize = 4;

/// Joins node names and collapses consecutive ones into ranges, as in `n1-n7 n9`.
pub fn format_node_ranges(names: Vec<String>) -> String {
    let number = |name: &String| name.strip_prefix('n')?.parse::<u8>().ok();
    let follows = |one: &String, next: &String| {
        number(one).zip(number(next)).is_some_and(|(one, next)| one.checked_add(1) == Some(next))
    };
    let groups = names.chunk_by(follows).map(|group| match group {
        [first, .., last] if group.len() >= MIN_RANGE_LEN => format!("{first}-{last}"),
        _ => group.join(" "),
    });
    let text = groups.collect::<Vec<_>>().join(" ");
    if text.is_empty() { "-".into() } else { text }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consecutive_nodes_collapse_into_ranges() {
        for (names, text) in [
            ("", "-"),
            ("n1 n2 n3", "n1 n2 n3"),
            ("n1 n2 n3 n4 n6", "n1-n4 n6"),
            ("n1 n3 n4 n5 n6 (silent) n7", "n1 n3 n4 n5 n6 (silent) n7"),
            ("a n9 n10 n11 n12 n254 b", "a n9-n12 n254 b"),
        ] {
            let items = names.replace(" (", "+(");
            let items = items.split_whitespace().map(|name| name.replace('+', " "));
            assert_eq!(format_node_ranges(items.collect()), text);
        }
    }
}
