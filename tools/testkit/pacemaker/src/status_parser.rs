//! Parses the output of lab nodes: the status from Pacemaker's tools, and startup errors.

use std::collections::BTreeSet;

use roxmltree::{Document, Node};

use super::cib_query::{children, parse_seconds};

/// The message that Corosync logs when it has lost a node.
pub const NODE_LOST_MESSAGE: &str = "A processor failed";
/// The message that Corosync logs when it was starved of CPU for almost the token timeout.
pub const CPU_STALL_MESSAGE: &str = "Corosync main process was not scheduled";

/// Pacemaker's view of the cluster while no action is pending. Nodes are given by their index.
#[derive(PartialEq, Eq, Debug, Default)]
pub struct StableState {
    /// The nodes that Pacemaker is waiting to see fenced. It may retry the fencing.
    pub unclean: BTreeSet<usize>,
    /// Whether a resource action has failed.
    pub has_failure: bool,
    /// Whether the nodes have quorum.
    pub has_quorum: bool,
}

/// Parses the output of `crm_mon --output-as=xml`. Returns `None` if there is no DC, an action is pending, or the
/// nodes that have joined are not exactly the `expected` ones. `names` has the names of all nodes.
pub fn parse_stable_state(output: &str, names: &[String], expected: &BTreeSet<usize>) -> Option<StableState> {
    let document = Document::parse(&output[output.find('<')?..]).ok()?;
    let is = |node: &Node<'_, '_>, name, value| node.attribute(name) == Some(value);
    let select = |applies: &dyn Fn(&Node<'_, '_>) -> bool| -> BTreeSet<_> {
        let nodes = children(document.root_element(), "nodes").flat_map(|all| children(all, "node"));
        let index = |name: &str| names.iter().position(|known| known.eq_ignore_ascii_case(name));
        nodes.filter(applies).filter_map(|node| index(node.attribute("name")?)).collect()
    };
    // Pending fencing counts as a pending action. This includes fencing that is still waiting for its
    // configured delay.
    let is_pending = |one: Node<'_, '_>| {
        one.has_tag_name("resource") && one.has_attribute("pending")
            || one.has_tag_name("fence_event") && is(&one, "status", "pending")
    };
    let dc =
        document.descendants().find(|one| one.has_tag_name("current_dc") && is(one, "present", "true"))?;

    let unclean = select(&|node| is(node, "unclean", "true"));
    // Unclean nodes can be online too. After a failed stop, a node is both online and unclean until it is
    // fenced.
    let online = select(&|node| is(node, "online", "true") && is(node, "pending", "false"));
    let has_failure = document.descendants().any(|one| one.has_tag_name("failure"));
    (online == *expected && !document.descendants().any(is_pending)).then_some(StableState {
        unclean,
        has_failure,
        has_quorum: is(&dc, "with_quorum", "true"),
    })
}

/// Returns whether a transition graph contains an action on a resource or a node.
pub fn has_actions(graph: &str) -> bool {
    graph.contains("<rsc_op ") || graph.contains("<crm_event ")
}

/// Returns the seconds by which `priority-fencing-delay` delays the fencing in a transition graph.
pub fn priority_fencing_delay(graph: &str) -> f64 {
    let value =
        graph.split_once("CRM_meta_priority_fencing_delay=\"").and_then(|(_, rest)| rest.split('"').next());
    value.map_or(0.0, parse_seconds)
}

/// Returns whether the output of `crmadmin -S` shows a controller in transition. Run `crmadmin -S` for every
/// node, because the DC is not reliably known. After two partitions merge, `crm_mon` may still report a
/// former DC.
pub fn is_in_transition(output: &str) -> bool {
    output.split(" S_").skip(1).any(|state| !state.starts_with("IDLE") && !state.starts_with("NOT_DC"))
}

/// Returns the first Corosync or Pacemaker error in a node's output, without the timestamp. A parser error
/// also loses its file location, because that location is in the lab's copy of the configuration.
pub fn first_error(output: &str) -> Option<&str> {
    const ERROR_MARKERS: [&str; 5] = ["parser error: ", "error   [", "\terror: ", "\tcrit: ", "\temerg: "];
    let (line, offset) = output
        .lines()
        .find_map(|line| Some((line, ERROR_MARKERS.iter().find_map(|word| line.find(word))?)))?;
    let line = &line[offset..];
    let rest = match line.strip_prefix(ERROR_MARKERS[0]) {
        Some(with_location) => with_location.split_once(": "),
        None => line.split_once(if line.starts_with('\t') { ": " } else { "] " }),
    };
    Some(rest.map_or(line, |(_, rest)| rest).trim())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_error_omits_timestamp_and_location() {
        for output in [
            "parser error: /etc/corosync/corosync.conf:3: why: so\nagain",
            "Dec 25 notice  [MAIN  ] starting up\nDec 25 error   [MAIN  ] why: so\nDec 25 error   [MAIN  ] exiting",
            "Dec 25 a pacemakerd [7] (main) \tinfo: starting\nDec 25 a pacemakerd [7] (read) \tcrit: why: so",
        ] {
            assert_eq!(first_error(output), Some("why: so"));
        }
        assert_eq!(first_error("notice: web requires fencing"), None);
    }

    #[test]
    fn idle_and_non_dc_states_are_not_transitions() {
        let output =
            |state| format!("Controller on a in state S_NOT_DC: ok\nController on b in state {state}: ok\n");
        assert!(!is_in_transition(&output("S_IDLE")));
        assert!(is_in_transition(&output("S_POLICY_ENGINE")));
    }

    #[test]
    fn stable_when_all_nodes_have_joined_and_nothing_is_pending() {
        let output = "<r><summary><current_dc present='true' with_quorum='true'/></summary><nodes>
            <node name='a' online='true' pending='false'/><node name='b' online='false' unclean='true'/></nodes></r>";
        let parse = |output: &str, expected: &[usize]| {
            parse_stable_state(output, &["A", "b"].map(String::from), &expected.iter().copied().collect())
        };

        assert_eq!(
            parse(output, &[0]),
            Some(StableState { unclean: [1].into(), has_failure: false, has_quorum: true })
        );
        assert_eq!(parse(output, &[0, 1]), None);
        assert_eq!(parse(&output.replace("online='false'", "online='true' pending='false'"), &[0]), None);
        assert_eq!(parse(&output.replace("present='true'", ""), &[0]), None);
        for more in ["<fence_event status='pending'/></r>", "<resource pending='Starting'/></r>"] {
            assert_eq!(parse(&output.replace("</r>", more), &[0]), None);
        }
    }
}
