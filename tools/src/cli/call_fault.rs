//! `uo2cb call-fault`: injects faults into the calls on a running node's trees.

use std::time::Duration;

use clap::Args;
use uo2cb::protocol::{CallFaultState, CallFaults, make};
use uo2cb::{CallFault, CallFaultError};
use uo2cb_control::{Client, Failure};
use uo2cb_process::{json_line, print_text};
use uo2cb_sys::error::{CommandError, warn};

use super::node_subscription::request_error;
use crate::cli::common_args::NodeSelector;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Make calls on the tree fail, wait or hang
///
/// Adds rules to a running node. Without a rule, lists the node's rules and how often each has matched.
/// See `uo2cb help testing-a-tool`.
#[derive(Args)]
#[command(after_help = "\
Examples:
  # The second mkdir of a node fails
  uo2cb call-fault 'mkdir:node/*=ENOMEM@2'
  # List the rules, then remove them
  uo2cb call-fault
  uo2cb call-fault none")]
pub(crate) struct CallFaultCommand {
    #[command(flatten)]
    change: RuleChange,
    #[command(flatten)]
    selector: NodeSelector,
}

impl CallFaultCommand {
    pub(crate) fn run(self) -> Result<(), CommandError> {
        self.change.apply(vec![(None, self.selector.connect()?)], || {})
    }
}

/// The arguments that `uo2cb call-fault` and `uo2cb lab call-fault` share.
#[derive(Args)]
pub(crate) struct RuleChange {
    /// A rule to add, or `none` to remove all rules and release the calls that they block
    #[arg(value_name = "RULE", value_parser = parse_rule, long_help = help("A rule to add, or `none` to remove all rules"))]
    rules: Vec<RuleArg>,
    /// Wait until one of the given rules, or else any rule, has affected a call
    #[arg(long)]
    wait: bool,
    /// Print the rules and their counters as one line of JSON for each node
    #[arg(long)]
    json: bool,
}

#[derive(Clone, PartialEq)]
enum RuleArg {
    RemoveAll,
    Add(CallFault),
}

fn parse_rule(text: &str) -> Result<RuleArg, CallFaultError> {
    if text == "none" { Ok(RuleArg::RemoveAll) } else { text.parse().map(RuleArg::Add) }
}

/// The long help of an argument that takes a rule.
pub(crate) fn help(summary: &str) -> String {
    format!("{summary}\n\n{}", CallFault::HELP)
}

impl RuleChange {
    /// Changes the rules of each node. A node has a name if it belongs to a lab. `on_change` is called once all
    /// nodes have their new rules.
    pub(crate) fn apply(
        &self,
        mut nodes: Vec<(Option<String>, Client)>,
        on_change: impl FnOnce(),
    ) -> Result<(), CommandError> {
        let mut added = Vec::new();
        for rule in &self.rules {
            if let RuleArg::Add(fault) = rule {
                added.push(fault.clone());
            }
        }

        // A paused node would apply the change when it resumes, after this command has failed.
        for (_, client) in &mut nodes {
            client.node()?;
        }

        let mut listed = Vec::new();
        for (node, client) in &mut nodes {
            let mut states = Vec::new();
            if self.rules.contains(&RuleArg::RemoveAll) {
                states = client.clear_call_faults()?;
                for warning in states.iter().filter_map(CallFaultState::unused_warning) {
                    warn(&format!("{}{warning}", prefix(node.as_deref())));
                }
            }
            if self.rules != [RuleArg::RemoveAll] {
                states = client.add_call_faults(&added)?;
            }
            listed.push(make!(CallFaults { call_faults: states, node: node.clone() }));
        }

        on_change();

        if self.wait {
            wait_for_injection(&mut nodes, &mut listed, &added)?;
        }
        for rules in &listed {
            if self.json {
                print_text(&json_line(rules));
            } else if self.rules.is_empty() {
                print_text(&format_rules(rules));
            }
        }
        Ok(())
    }
}

/// Polls the nodes until a rule has affected a call, and keeps `listed` up to date.
fn wait_for_injection(
    nodes: &mut [(Option<String>, Client)],
    listed: &mut [CallFaults],
    added: &[CallFault],
) -> Result<(), CommandError> {
    let is_awaited = |state: &&CallFaultState| {
        added.is_empty() || added.iter().any(|fault| fault.to_string() == state.rule)
    };
    loop {
        let awaited: Vec<_> = listed.iter().flat_map(|rules| &rules.call_faults).filter(is_awaited).collect();
        if awaited.is_empty() {
            return Err(CommandError::new("there is no call fault to wait for"));
        }
        if awaited.iter().any(|state| state.injected > 0) {
            return Ok(());
        }

        std::thread::sleep(POLL_INTERVAL);
        for ((_, client), rules) in nodes.iter_mut().zip(listed.iter_mut()) {
            match client.add_call_faults(&[]) {
                Ok(states) => rules.call_faults = states,
                // A paused node can resume. Its late reply then answers the next request, which is the same.
                Err(Failure::Timeout { .. }) => {}
                Err(failure) => return Err(request_error(failure, client)),
            }
        }
    }
}

fn prefix(node: Option<&str>) -> String {
    node.map(|name| format!("{name}: ")).unwrap_or_default()
}

fn format_rules(rules: &CallFaults) -> String {
    let prefix = prefix(rules.node.as_deref());
    if rules.call_faults.is_empty() {
        return format!("{prefix}no call faults\n");
    }
    let line = |CallFaultState { rule, matched, injected, .. }: &CallFaultState| {
        let rule = rule.replace('\n', "\\n");
        format!("{prefix}{rule}: {matched} matched, {injected} injected\n")
    };
    rules.call_faults.iter().map(line).collect()
}
