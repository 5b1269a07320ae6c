//! Arguments of the lab commands that act on nodes or on the network: node lists, node pairs, loss rates and
//! delays.

use std::collections::BTreeSet;
use std::panic::catch_unwind;
use std::path::Path;

use clap::Args;
use uo2cb::mountpoint::parallel_map;
use uo2cb::protocol::{Cables, LabNode, LabNodeState, make};
use uo2cb_lab::LabDir;
use uo2cb_lab::client::{check_nodes, query_status, send_request};
use uo2cb_lab::rpc::{LabRequest, NodeAction};
use uo2cb_process::Progress;
use uo2cb_sys::error::CommandError;

use crate::cli::common_args;

/// Parses `3` or `n3`. Ignores a trailing comma, which separates the items of a list.
pub(super) fn parse_node(text: &str) -> Result<u8, String> {
    let word = text.trim();
    let word = word.strip_suffix(',').unwrap_or(word);
    let number = word.strip_prefix('n').unwrap_or(word).parse().ok().filter(|number| *number > 0);
    number.ok_or_else(|| "expected a node number or name, such as 3 or n3".into())
}

/// Parses a list of one or more nodes, such as `3`, `1,n2` or `1, 2`.
pub(super) fn parse_nodes(text: &str) -> Result<NodeList, String> {
    let items = text.split([',', ' ']).filter(|word| !word.is_empty());
    let nodes = items.map(parse_node).collect::<Result<Vec<_>, _>>()?;
    if nodes.is_empty() { parse_node("").map(|_| nodes) } else { Ok(nodes) }
}

/// The alias hides the `Vec` from clap, which would otherwise expect the parser to return one element.
pub(super) type NodeList = Vec<u8>;

/// The nodes to which a command applies.
#[derive(Args)]
pub(crate) struct Nodes {
    /// One or more nodes, by number or name, such as 3, n3 or 1,2
    #[arg(value_name = "NODE", value_parser = parse_nodes, required = true)]
    nodes: Vec<NodeList>,
}

impl Nodes {
    pub(super) fn apply(self, dir: &Path, request: NodeAction) -> Result<(), CommandError> {
        self.apply_after(dir, request, None)
    }

    /// Sends the request for all nodes in parallel. `after_ms` is the delay before a kill.
    fn apply_after(self, dir: &Path, request: NodeAction, after_ms: Option<u64>) -> Result<(), CommandError> {
        let lab_dir = LabDir::open(dir)?;
        let nodes: BTreeSet<_> = self.nodes.into_iter().flatten().collect();
        let names: Vec<_> = nodes.iter().map(|node| format!("n{node}")).collect();
        let label = format!("lab {}: {}", request.name(), names.join(", "));
        let progress = Progress::show(&label);
        // The status request has a short timeout, so it also detects a hung supervisor early.
        check_nodes(&query_status(&lab_dir)?, nodes.iter().copied())?;
        let send_action = move |node: u8| {
            uo2cb::fault_point(&format!("request-n{node}"));
            let response = send_request(&lab_dir, LabRequest::Node { request, node, after_ms });
            // Fencing must be idempotent, but the supervisor of uo2cb 0.1.0 refuses to kill a node that is
            // already down. Treat that failure as a success.
            let running_states = [LabNodeState::Starting, LabNodeState::Up, LabNodeState::Paused];
            let has_exited = |found: &LabNode| found.num == node && !running_states.contains(&found.state);
            let is_down = || query_status(&lab_dir).is_ok_and(|lab| lab.nodes.iter().any(has_exited));
            response.err().filter(|_| request != NodeAction::Kill || !is_down()).map(|error| error.message)
        };
        let results = catch_unwind(|| parallel_map(nodes, send_action)).map_err(|_| {
            CommandError::new(format!(
                "{label}: a thread panicked; check the nodes' states with `uo2cb lab status`"
            ))
        })?;
        let mut failed: Vec<_> = results.into_iter().flatten().collect();
        drop(progress);
        // An error that affects the whole lab is returned for every node. Report it only once.
        failed.dedup();
        if failed.is_empty() { Ok(()) } else { Err(CommandError::new(failed.join("\nuo2cb: "))) }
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
    /// Node number or name, such as 3 or n3
    #[arg(value_name = "NODE", value_parser = parse_node, required = true)]
    node: Option<u8>,
    /// The second node [default: all other nodes]
    #[arg(value_name = "OTHER", value_parser = parse_node)]
    other: Option<u8>,
    #[arg(long, requires = "node")]
    one_way: bool,
}

impl LinkSelector {
    pub(super) fn apply(
        &self,
        dir: &Path,
        request: impl FnOnce(Cables) -> LabRequest,
    ) -> Result<(), CommandError> {
        let Self { node, other, one_way } = *self;
        if node.is_some() && node == other {
            return Err(CommandError::usage("NODE and OTHER must be different nodes"));
        }
        send_request(&LabDir::open(dir)?, request(make!(Cables { node, one_way, other }))).map(drop)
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
        assert_eq!((parse_node("3"), parse_node("n254"), parse_node(" 2,")), (Ok(3), Ok(254), Ok(2)));
        for (text, all) in [("2", &[2][..]), ("1, n2", &[1, 2]), ("1,2,", &[1, 2]), ("n1 n3", &[1, 3])] {
            assert_eq!(parse_nodes(text), Ok(all.into()), "{text}");
        }
        for invalid in ["", ",", "1,x", "1;2"] {
            parse_nodes(invalid).unwrap_err();
        }
        for invalid in ["", "n", "0", "n0", "255x", "256", "nn1", "-1"] {
            parse_node(invalid).unwrap_err();
        }
    }

    #[test]
    fn a_short_delay_does_not_become_zero() {
        assert_eq!(["0s", "0.4ms", "1.5s"].map(parse_millis), [Ok(0), Ok(1), Ok(1500)]);
    }

    #[test]
    fn parses_loss_percentages() {
        for (text, ppm) in [("20%", 200_000), ("0.5%", 5_000), ("100%", 1_000_000), ("0%", 0)] {
            assert_eq!(parse_ppm(text), Ok(ppm));
            let fault = make!(Fault { kind: FaultKind::Lose, ppm: Some(ppm) });
            assert_eq!(fault.order(), format!("lose {text}"));
        }
        for invalid in ["", "%", "20", "0.2", "101%", "-1%", "NaN%", "inf%", "x%"] {
            parse_ppm(invalid).unwrap_err();
        }
    }
}
