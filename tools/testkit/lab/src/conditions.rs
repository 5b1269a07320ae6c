//! Evaluates the conditions of `lab wait` that concern the whole lab and not a single node.

use std::collections::BTreeSet;

use uo2cb_protocol::{Lab, LabNode, LabNodeState, Status};
use uo2cb_sys::error::CommandError;
use uo2cb_sys::escaped_names;

use crate::node_status::{NodeReport, format_node_ranges};

/// The result of evaluating a condition. `Ok` means that the condition holds, and `Err` that it does not hold
/// yet. The string describes the current state.
pub type Evaluation = Result<String, String>;

/// Checks that the node has been fenced. Fails if the node is down for another reason.
pub fn check_fenced(lab: &Lab, num: u8) -> Result<Evaluation, CommandError> {
    let node = lab.nodes.iter().find(|node| node.num == num).cloned().unwrap_or_default();
    match (node.state, node.fenced_by) {
        (_, Some(by)) => Ok(Ok(format!("n{num} was fenced by {by}"))),
        (LabNodeState::Fenced, _) => Ok(Ok(format!("n{num} fenced itself: {}", node.why))),
        (state, _) if node.pid.is_some() => Ok(Err(format!("n{num} is {state}"))),
        (state, _) => Err(CommandError::new(format!("n{num} is down, but was not fenced (state: {state})"))),
    }
}

/// Checks that each selected node sees exactly the running nodes as up in a region.
///
/// Not all nodes need to join a region that the lab did not create. There, a node that is not selected counts
/// only if it is a member.
pub fn check_agreement(
    lab: &Lab<NodeReport<Status>>,
    region: &str,
    is_selected: impl Fn(&LabNode) -> bool,
) -> Evaluation {
    let is_lab_region = lab.regions.iter().any(|one| escaped_names::name_matches(&one.name, region));
    let may_be_member = |NodeReport { node, status }: &NodeReport<Status>| {
        let Some(status) = status else { return true };
        let found = escaped_names::find_by_name(&status.regions, |one| &one.name, region);
        found.is_some_and(|region| region.up.iter().any(|up| up.name == node.name))
    };
    let mut running: Vec<_> = lab.nodes.iter().filter(|report| report.node.pid.is_some()).collect();
    running.retain(|report| is_lab_region || is_selected(&report.node) || may_be_member(report));

    let all: Vec<_> = running.iter().map(|report| report.node.name.clone()).collect();
    if all.is_empty() {
        return Err("no node is running".into());
    }

    for NodeReport { node, status } in running.into_iter().filter(|report| is_selected(&report.node)) {
        let name = &node.name;
        let status = status.as_ref().ok_or_else(|| match &node.state {
            LabNodeState::Up => format!("{name} is not responding"),
            state => format!("{name} is {state}"),
        })?;

        let found = escaped_names::find_by_name(&status.regions, |one| &one.name, region);
        let up: Vec<_> = found.iter().flat_map(|region| &region.up).map(|node| node.name.clone()).collect();
        if BTreeSet::from_iter(&up) != BTreeSet::from_iter(&all) {
            let up = if up.is_empty() { "no node".into() } else { format_node_ranges(up) };
            let all = format_node_ranges(all);
            return Err(format!("{name} sees {up} as up in region {region}; the running nodes are: {all}"));
        }
    }

    Ok(format!("{} are up in region {region}", format_node_ranges(all)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{from_value, json};

    /// Builds a lab from one word per node. In `12 - paused`, n1 sees n1 and n2 as up, n2 sees no node as up,
    /// and n3 is paused.
    fn lab(nodes: &str) -> Lab<NodeReport<Status>> {
        let node = |(num, word): (u8, &str)| {
            let state = if word.contains(char::is_alphabetic) { word } else { "up" };
            let up = word.chars().filter_map(|digit| digit.to_digit(10));
            let up: Vec<_> = up.map(|num| json!({"name": format!("n{num}"), "num": num})).collect();
            let status = (state == "up").then(|| json!({"regions": [{"name": "R", "up": up}]}));
            let pid = (state != "killed").then_some(7);
            let node = json!({"name": format!("n{num}"), "num": num, "pid": pid, "state": state});
            NodeReport { node: from_value(node).unwrap(), status: from_value(json!(status)).unwrap() }
        };
        let lab: Lab = from_value(json!({"regions": [{"name": "R"}]})).unwrap();
        lab.of((1..).zip(nodes.split(' ')).map(node).collect())
    }

    #[test]
    fn agreement_requires_exactly_the_running_nodes() {
        for (nodes, result) in [
            ("12 12", Ok("n1 n2 are up in region R")),
            ("21 12", Ok("n1 n2 are up in region R")),
            ("12 12 killed", Ok("n1 n2 are up in region R")),
            ("12 -", Err("n2 sees no node as up in region R; the running nodes are: n1 n2")),
            ("12 killed", Err("n1 sees n1 n2 as up in region R; the running nodes are: n1")),
            ("12 paused", Err("n2 is paused")),
            ("killed", Err("no node is running")),
        ] {
            let outcome = check_agreement(&lab(nodes), "R", |_| true);
            assert_eq!(outcome.as_ref().map(String::as_str).map_err(String::as_str), result);
        }
        assert!(check_agreement(&lab("12 -"), "R", |node| node.num == 1).is_ok(), "only n1 is selected");
        assert!(check_agreement(&lab("12 -"), "S", |_| true).is_err());
    }
}
