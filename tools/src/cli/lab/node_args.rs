//! Arguments of the lab commands that act on nodes or on the network: node lists, node pairs, loss rates and
//! delays.

use std::collections::BTreeSet;
use std::fmt;
use std::panic::catch_unwind;
use std::path::Path;

use clap::Args;
use uo2cb::protocol::{FaultTarget, Lab, LabNodeState, SERVICE, host_name, make};
use uo2cb_lab::LabDir;
use uo2cb_lab::client::{check_nodes, find_node, query_status, send_request};
use uo2cb_lab::rpc::{LabAnswer, LabRequest, LinkChange, NodeAction};
use uo2cb_process::Progress;
use uo2cb_sys::error::{CommandError, warn};
use uo2cb_sys::hang_detection::parallel_map;

use crate::cli::common_args;

/// Parses `3`, `n3` or `service`.
fn parse_host(word: &str) -> Option<u8> {
    if word == host_name(SERVICE) {
        return Some(SERVICE);
    }
    word.strip_prefix('n').unwrap_or(word).parse().ok().filter(|number| (1..SERVICE).contains(number))
}

/// Parses a list of one or more nodes, such as `3`, `1,n2` or `1, 2`, or the word `all`.
pub(super) fn parse_nodes(text: &str) -> Result<NodeList, String> {
    match parse_hosts(text)? {
        NodeList::Listed(hosts) if hosts.contains(&SERVICE) => {
            Err("the service is not a node of the cluster".into())
        }
        nodes => Ok(nodes),
    }
}

/// Like [`parse_nodes`], but the list may include `service`.
pub(super) fn parse_hosts(text: &str) -> Result<NodeList, String> {
    if text.trim() == "all" {
        return Ok(NodeList::All);
    }
    let items = text.trim().split([',', ' ']).filter(|word| !word.is_empty());
    match items.map(parse_host).collect::<Option<Vec<_>>>() {
        Some(nodes) if !nodes.is_empty() => Ok(NodeList::Listed(nodes)),
        _ => Err("expected a node (3 or n3), a list of nodes (1,3), or `all`".into()),
    }
}

/// The nodes that an argument names.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum NodeList {
    All,
    Listed(Vec<u8>),
}

impl NodeList {
    /// Returns the node numbers. Fails if the lab lacks one of them.
    pub(super) fn resolve(&self, lab: &Lab) -> Result<Vec<u8>, CommandError> {
        match self {
            Self::All => Ok(lab.nodes.iter().map(|node| node.num).collect()),
            Self::Listed(nodes) => {
                // The supervisor rejects a service that the lab lacks.
                check_nodes(lab, nodes.iter().copied().filter(|node| *node != SERVICE))?;
                Ok(nodes.clone())
            }
        }
    }

    /// Returns the names and PIDs of the nodes. `all` skips the nodes that are down, and a list must have none.
    pub(super) fn running(&self, lab: &Lab) -> Result<Vec<(String, u32)>, CommandError> {
        let mut running = Vec::new();
        for num in self.resolve(lab)? {
            let node = find_node(lab, num)?;
            match node.pid {
                Some(pid) => running.push((node.name.clone(), pid)),
                None if *self == Self::All => {}
                None => return Err(CommandError::new(format!("n{num} is not running"))),
            }
        }

        if running.is_empty() {
            return Err(CommandError::new("no node is running"));
        }
        Ok(running)
    }

    /// The node, if the argument names exactly one.
    pub(super) fn single(&self) -> Option<u8> {
        match self {
            Self::Listed(nodes) if nodes.len() == 1 => Some(nodes[0]),
            _ => None,
        }
    }
}

impl fmt::Display for NodeList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::All => f.write_str("all"),
            Self::Listed(nodes) => {
                let names: Vec<_> = nodes.iter().map(|node| host_name(*node)).collect();
                f.write_str(&names.join(","))
            }
        }
    }
}

/// The nodes to which a command applies.
#[derive(Args)]
pub(crate) struct Nodes {
    /// A node (3 or n3), a list of nodes (1,3), `all` nodes, or `service`
    #[arg(value_name = "NODES", value_parser = parse_hosts, required = true)]
    nodes: Vec<NodeList>,
}

impl Nodes {
    pub(super) fn apply(self, dir: &Path, request: NodeAction) -> Result<(), CommandError> {
        self.apply_after(dir, request, None)
    }

    /// Sends the request for all nodes in parallel. `after_ms` is the delay before a kill.
    fn apply_after(self, dir: &Path, request: NodeAction, after_ms: Option<u64>) -> Result<(), CommandError> {
        let lab_dir = LabDir::open(dir)?;
        let names: Vec<_> = self.nodes.iter().map(|list| list.to_string().replace(',', ", ")).collect();
        let label = format!("lab {}: {}", request.name(), names.join(", "));
        let progress = Progress::show(&label);

        // The status request has a short timeout, so it also detects a hung supervisor early.
        let lab = query_status(&lab_dir)?;
        let mut nodes = BTreeSet::new();
        for list in &self.nodes {
            nodes.extend(list.resolve(&lab)?);
        }
        if self.nodes.contains(&NodeList::All) {
            let applicable = lab.nodes.iter().filter(|node| applies_to(request, &node.state));
            nodes.retain(|node| *node == SERVICE);
            nodes.extend(applicable.map(|node| node.num));
        }

        let send = move |node| send_action(&lab_dir, request, node, after_ms);
        let results = catch_unwind(|| parallel_map(nodes, send)).map_err(|_| {
            CommandError::new(format!(
                "{label}: a thread panicked; check the nodes' states with `uo2cb lab status`"
            ))
        })?;
        let mut failed: Vec<_> = results.into_iter().filter_map(Result::err).collect();
        drop(progress);

        // An error that affects the whole lab is returned for every node. Report it only once.
        failed.dedup();
        if failed.is_empty() { Ok(()) } else { Err(CommandError::new(failed.join("\nuo2cb: "))) }
    }
}

/// Asks the supervisor to act on one node, and prints its warnings. The error is a message for the user.
fn send_action(lab_dir: &LabDir, action: NodeAction, node: u8, after_ms: Option<u64>) -> Result<(), String> {
    uo2cb_node::fault_point(&format!("request-n{node}"));

    match send_request(lab_dir, LabRequest::Node { action, node, after_ms }) {
        Ok(LabAnswer::FenceFailed(why)) => Err(why),
        Ok(answer) => {
            for warning in answer.warnings() {
                warn(warning);
            }
            Ok(())
        }
        Err(error) => Err(error.message),
    }
}

fn is_running(state: &LabNodeState) -> bool {
    matches!(state, LabNodeState::Starting | LabNodeState::Up | LabNodeState::Paused)
}

/// Whether `all` includes a node in this state. For example, `lab start all` skips the nodes that are running.
fn applies_to(action: NodeAction, state: &LabNodeState) -> bool {
    match action {
        NodeAction::Start => !is_running(state),
        NodeAction::Pause => *state == LabNodeState::Up,
        NodeAction::Resume => *state == LabNodeState::Paused,
        NodeAction::Kill | NodeAction::Stop => is_running(state),
    }
}

/// The arguments of `lab kill`: the nodes to power off, and an optional delay.
#[derive(Args)]
pub(crate) struct Kill {
    #[command(flatten)]
    nodes: Nodes,
    /// Kill the nodes after this delay, like a slow fence device
    ///
    /// The kill proceeds even if the node that requested it dies during the delay.
    #[arg(long, value_name = "TIME", value_parser = parse_millis)]
    after: Option<u64>,
}

impl Kill {
    pub(super) fn run(self, dir: &Path) -> Result<(), CommandError> {
        self.nodes.apply_after(dir, NodeAction::Kill, self.after)
    }
}

/// The links between nodes that a command impairs or heals.
#[derive(Args)]
pub(crate) struct LinkSelector {
    /// A node (3 or n3), a list of nodes (1,3), `service`, or `all` for the links between all nodes
    #[arg(value_name = "NODES", value_parser = parse_hosts, required = true)]
    node: Option<NodeList>,
    /// The nodes at the other end [default: all other nodes, and the service]
    #[arg(value_name = "OTHERS", value_parser = parse_hosts)]
    other: Option<NodeList>,
    #[arg(long, requires = "node")]
    one_way: bool,
}

impl LinkSelector {
    pub(super) fn apply(&self, dir: &Path, change: LinkChange) -> Result<(), CommandError> {
        if let (Some(NodeList::Listed(nodes)), Some(NodeList::Listed(others))) = (&self.node, &self.other) {
            if nodes.iter().any(|node| others.contains(node)) {
                return Err(CommandError::usage("NODES and OTHERS must be different nodes"));
            }
        }

        let lab_dir = LabDir::open(dir)?;
        let pairs = self.endpoints(&query_status(&lab_dir)?)?;
        let between =
            |[node, other]: [Option<u8>; 2]| make!(FaultTarget { node, other, one_way: self.one_way });
        let request = LabRequest::ChangeLinks { change, targets: pairs.into_iter().map(between).collect() };

        for warning in send_request(&lab_dir, request)?.warnings() {
            warn(warning);
        }
        Ok(())
    }

    /// Returns the two ends of each selected link. `None` stands for all nodes.
    fn endpoints(&self, lab: &Lab) -> Result<Vec<[Option<u8>; 2]>, CommandError> {
        let listed = |list: &Option<NodeList>| match list {
            None | Some(NodeList::All) => Ok(None),
            Some(list) => list.resolve(lab).map(Some),
        };
        let rest = |group: &[u8]| -> Vec<u8> {
            let hosts = lab.nodes.iter().map(|node| node.num).chain(lab.service.as_ref().map(|_| SERVICE));
            hosts.filter(|num| !group.contains(num)).collect()
        };

        let (nodes, others) = match (listed(&self.node)?, listed(&self.other)?) {
            (None, None) => return Ok(vec![[None, None]]),
            (Some(nodes), None) if nodes.len() == 1 => return Ok(vec![[Some(nodes[0]), None]]),
            (None, Some(others)) if others.len() == 1 => return Ok(vec![[None, Some(others[0])]]),
            (Some(nodes), None) => (nodes.clone(), rest(&nodes)),
            (None, Some(others)) => (rest(&others), others),
            (Some(nodes), Some(others)) => (nodes, others),
        };
        if nodes.is_empty() || others.is_empty() {
            return Err(CommandError::usage(
                "the list leaves no other node; use `all` for the links between all nodes",
            ));
        }

        let mut pairs = Vec::new();
        for node in nodes {
            pairs.extend(others.iter().map(|other| [Some(node), Some(*other)]));
        }
        Ok(pairs)
    }
}

/// Parses a percentage, such as `20%`, into parts per million.
pub(super) fn parse_ppm(text: &str) -> Result<u32, String> {
    let number = text.strip_suffix('%').and_then(|number| number.parse::<f64>().ok());
    let percent = number.filter(|percent| (0.0..=100.0).contains(percent));
    let percent = percent.ok_or("expected a percentage from 0% to 100%, such as 20%")?;
    Ok((percent * 10_000.0).round() as u32)
}

/// Parses a duration into whole milliseconds. A shorter duration becomes 1 ms, because 0 means no delay.
pub(super) fn parse_millis(text: &str) -> Result<u64, String> {
    let time = common_args::time(text)?;
    Ok(if time.is_zero() { 0 } else { time.as_millis().max(1) as u64 })
}

#[cfg(test)]
mod tests {
    use uo2cb::protocol::{Fault, FaultKind};

    use super::*;

    #[test]
    fn parses_node_numbers_and_names() {
        for (text, all) in [
            ("3", &[3][..]),
            ("n254", &[254]),
            (" 2,", &[2]),
            ("1, n2", &[1, 2]),
            ("1,2,", &[1, 2]),
            ("n1 n3", &[1, 3]),
        ] {
            assert_eq!(parse_nodes(text), Ok(NodeList::Listed(all.into())), "{text}");
        }
        assert_eq!(parse_nodes("all"), Ok(NodeList::All));

        for invalid in ["", ",", "1,x", "1;2", "n", "0", "n0", "255x", "256", "nn1", "-1", "1,all"] {
            parse_nodes(invalid).unwrap_err();
        }
    }

    #[test]
    fn a_short_delay_does_not_become_zero() {
        assert_eq!(parse_millis("0s"), Ok(0));
        assert_eq!(parse_millis("0.4ms"), Ok(1));
        assert_eq!(parse_millis("1.5s"), Ok(1500));
    }

    #[test]
    fn parses_loss_percentages() {
        for (text, ppm) in [("20%", 200_000), ("0.5%", 5_000), ("100%", 1_000_000), ("0%", 0)] {
            assert_eq!(parse_ppm(text), Ok(ppm));
            let fault = make!(Fault { kind: FaultKind::Loss, ppm: Some(ppm) });
            assert_eq!(fault.command(), format!("loss {text}"));
        }

        for invalid in ["", "%", "20", "0.2", "101%", "-1%", "NaN%", "inf%", "x%"] {
            parse_ppm(invalid).unwrap_err();
        }
    }
}
