//! The `uo2cb lab wait` command: waits until a condition holds on the nodes of a lab.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use clap::{Args, Subcommand};
use clap_complete::ArgValueCompleter;
use parking_lot::Mutex;
use uo2cb::protocol::{Lab, LabNode, LabNodeState, Status, WaitResult};
use uo2cb_control::{Client, Failure};
use uo2cb_fast_clock::Waiter;
use uo2cb_lab::LabDir;
use uo2cb_lab::client::{find_node, query_status, send_request};
use uo2cb_lab::conditions::{Evaluation, check_agreement, check_fenced};
use uo2cb_lab::node_status::query_all;
use uo2cb_lab::rpc::LabRequest;
use uo2cb_lab::rpc::unknown_node_message;
use uo2cb_node::device::ocfs2::Uuid;
use uo2cb_process::{Progress, json_line, print_text};
use uo2cb_protocol::StackRule;
use uo2cb_sys::error::{CommandError, ErrorKind};
use uo2cb_sys::escaped_names;
use uo2cb_sys::hang_detection::parallel_map;

use super::node_args::{NodeList, parse_nodes};
use crate::cli::common_args;
use crate::cli::wait::{
    self, ALL_NODES, Satisfied, Wait, WaitOptions, json_result, matches_node, open_clock_for_waiting,
    progress_message, split_nodes,
};

/// The interval, in real time, for polling a condition about the whole lab.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How many crashes the error of a timeout names.
const MAX_CAUSES: usize = 4;

/// Default timeout for VM labs with the disk heartbeat. In emulated VMs, an isolated node is declared dead
/// only after 133 s.
const VM_DEFAULT_TIMEOUT: Duration = Duration::from_secs(180);

/// Wait until a condition is true on all running nodes
///
/// Works like `uo2cb wait`, but for the whole lab. Nodes that go down during the wait are ignored, unless
/// --on names them. For `down`, so are nodes that do not have the region. An unknown node name is an error. So is an
/// unknown region name, unless a program may create that region later: if it is a UUID, or in a lab with --mode user.
/// The node 3 is n3, whatever number it has in cluster.conf.
#[derive(Args)]
// --mount is hidden, because this command waits on all nodes or on those given with --on.
#[command(
    disable_help_subcommand = true,
    subcommand_value_name = "CONDITION",
    subcommand_help_heading = "Conditions",
    mut_arg("mount", |mount| mount.hide(true)),
    after_help = "\
Examples:
  # Wait until all running nodes see each other as up in region R
  uo2cb lab wait agreed R
  # Wait until all running nodes see n3 as down
  uo2cb lab wait down n3
  # Wait until n1 is connected to n2
  uo2cb lab wait --on 1 connected n2
  # Wait until n2 has been fenced
  uo2cb lab wait fenced n2
  uo2cb lab wait steady R --timeout 20s"
)]
pub(crate) struct WaitAll {
    /// Check the condition only on these nodes, such as 3, n3 or 1,3 [default: all]
    #[arg(long, global = true, value_name = "NODES", value_parser = parse_nodes)]
    on: Option<NodeList>,
    #[command(subcommand)]
    condition: Condition,
    #[command(flatten)]
    options: WaitOptions,
}

/// A condition of `uo2cb lab wait`.
#[derive(Subcommand)]
enum Condition {
    #[command(flatten)]
    OnEach(wait::Condition),
    /// Wait until each running node sees all running nodes, and no others, as up in a region
    ///
    /// With --on, in a region that the lab did not create, the other nodes count only if they are members.
    #[command(after_help = "\
Examples:
  uo2cb lab wait agreed R --timeout 20s
  # Only n1 and n2 have joined region A
  uo2cb lab wait agreed A --on 1,2")]
    Agreed {
        /// Name of the region
        #[arg(value_parser = common_args::region(), add = ArgValueCompleter::new(common_args::regions))]
        region: String,
    },
    /// Wait until a node has fenced itself, or has been fenced by another node with `lab kill`
    ///
    /// Fails immediately if the node is down for another reason.
    #[command(after_help = "\
Examples:
  uo2cb lab disk-fault 2 hang
  uo2cb lab wait fenced n2")]
    Fenced {
        /// A node (3 or n3), a list of nodes (1,3), or `all`
        #[arg(value_parser = parse_nodes)]
        nodes: NodeList,
    },
}

impl WaitAll {
    pub(super) fn run(self, dir: &Path) -> Result<(), CommandError> {
        let lab_dir = LabDir::open(dir)?;
        self.wait(lab_dir.clone()).map_err(|mut error| {
            if error.kind == ErrorKind::Timeout {
                error.message.extend(likely_causes(&lab_dir).iter().map(|cause| format!("; {cause}")));
            }
            error
        })
    }

    fn wait(mut self, lab_dir: LabDir) -> Result<(), CommandError> {
        let lab = query_status(&lab_dir)?;
        if lab.net == "machines" && lab.heartbeat_mode == "disk" {
            self.options.extend_default(VM_DEFAULT_TIMEOUT);
        }

        let (node, region) = match &self.condition {
            Condition::OnEach(condition) => condition.names(),
            Condition::Agreed { region } => (None, Some(region.as_str())),
            Condition::Fenced { .. } if self.on.is_some() => {
                return Err(CommandError::usage(
                    "--on cannot be used with `fenced`, which the lab itself checks",
                ));
            }
            Condition::Fenced { .. } => (None, None),
        };
        // A cluster stack creates its own regions. A node can go down only in one that exists.
        let is_down = matches!(self.condition, Condition::OnEach(wait::Condition::Down(_)));
        let may_appear = lab.heartbeat_mode == "user" && !is_down;
        validate_names(node, if may_appear { None } else { region }, &lab, &lab_dir)?;

        let on = match &self.on {
            Some(NodeList::Listed(nums)) => Some(find_running_nodes(&lab, nums)?),
            Some(NodeList::All) | None => None,
        };

        match self.condition {
            Condition::OnEach(condition) => {
                wait_on_each(&Wait { condition, options: self.options }, on, &lab, &lab_dir)
            }
            Condition::Agreed { region } => {
                poll(&format!("agreed {region}"), &lab, &lab_dir, &self.options, || {
                    let lab =
                        query_all(query_status(&lab_dir)?, lab_dir.clone(), |client| client.state().ok());
                    let is_selected =
                        |node: &LabNode| on.as_ref().is_none_or(|on| on.iter().any(|on| on.num == node.num));
                    Ok(check_agreement(&lab, &region, is_selected))
                })
            }
            Condition::Fenced { nodes } => {
                let nums = nodes.resolve(&lab)?;
                poll(&format!("fenced {nodes}"), &lab, &lab_dir, &self.options, || {
                    check_all_fenced(&query_status(&lab_dir)?, &nums)
                })
            }
        }
    }
}

/// The crashes of stacks, and the state of a service that is not up. They do not end a wait, because a test may have
/// caused them.
fn likely_causes(lab_dir: &LabDir) -> Vec<String> {
    let violations = query_status(lab_dir).map(|lab| lab.broken).unwrap_or_default().into_iter();
    let crashes = violations.filter(|violation| violation.stack_rule() == StackRule::StackExit);

    let mut causes: Vec<_> = crashes.map(|violation| violation.text).collect();
    if let Ok(answer) = send_request(lab_dir, LabRequest::Warnings) {
        causes.extend_from_slice(answer.warnings());
    }
    causes.truncate(MAX_CAUSES);
    causes
}

fn check_all_fenced(lab: &Lab, nums: &[u8]) -> Result<Evaluation, CommandError> {
    let mut evaluations = Vec::new();
    for num in nums {
        evaluations.push(check_fenced(lab, *num)?);
    }
    Ok(evaluations.into_iter().collect::<Result<Vec<_>, _>>().map(|texts| texts.join("; ")))
}

/// Waits until a condition holds on each node in `on`, or by default on every running node.
fn wait_on_each(
    wait: &Wait,
    on: Option<Vec<LabNode>>,
    lab: &Lab,
    lab_dir: &LabDir,
) -> Result<(), CommandError> {
    let is_explicit = on.is_some();
    // A node never connects to itself, so a condition about a peer is not checked on that peer.
    let is_other = |node: &&LabNode| wait.condition.peer().is_none_or(|peer| !matches_lab_node(node, peer));
    let running = lab.nodes.iter().filter(|node| node.state == LabNodeState::Up);
    let nodes = on.unwrap_or_else(|| running.filter(is_other).cloned().collect());
    if nodes.is_empty() {
        return Err(CommandError::new("there is no running node on which to check the condition"));
    }

    let mut outcomes = wait_in_parallel(wait, nodes.clone(), !is_explicit, lab, lab_dir);
    if outcomes.iter().any(|outcome| !outcome.lacks_region) {
        outcomes.retain(|outcome| !outcome.lacks_region);
    } else if is_down_without_regions(&wait.condition, lab) {
        for outcome in &mut outcomes {
            outcome.json.holds = true;
            outcome.json.text = "no node has a heartbeat region".into();
            outcome.result = Ok(());
        }
    } else {
        // The region may still appear.
        outcomes = wait_in_parallel(wait, nodes, false, lab, lab_dir);
    }
    report_outcomes(wait, outcomes, is_explicit, lab_dir)
}

/// Whether the nodes of a `down` condition are down, given that no node that is up has a region. A node that is paused or
/// starting may still have one.
fn is_down_without_regions(condition: &wait::Condition, lab: &Lab) -> bool {
    let (Some(names), None) = condition.names() else { return false };
    let is_known = |node: &LabNode| node.state == LabNodeState::Up || node.pid.is_none();
    if names == ALL_NODES {
        return lab.nodes.iter().all(is_known);
    }
    split_nodes(names).all(|name| lab.nodes.iter().any(|node| matches_lab_node(node, name) && is_known(node)))
}

/// How the wait on one node has ended.
struct NodeOutcome {
    node: LabNode,
    /// The object that `--json` prints.
    json: WaitResult,
    result: Result<(), CommandError>,
    /// Whether the wait has ended early, because the node has no region in which it could see a node go down.
    lacks_region: bool,
}

/// With `may_abstain`, a node stops waiting for `down` once it lacks the region.
fn wait_in_parallel(
    wait: &Wait,
    nodes: Vec<LabNode>,
    may_abstain: bool,
    lab: &Lab,
    lab_dir: &LabDir,
) -> Vec<NodeOutcome> {
    let mut waiting = wait.clone();
    if let Some(nodes) = waiting.condition.nodes_mut() {
        *nodes = replace_numbers(nodes, lab);
    }

    let sockets = lab_dir.clone();
    let progress = Arc::new(Mutex::new(Progress::on_terminal()));
    // Create all waiters before any of them waits. Otherwise a fast clock could skip time before every node
    // is being watched.
    let clock = open_clock_for_waiting(lab.clock.as_ref());
    let nodes: Vec<_> = nodes.into_iter().map(|node| (node, Waiter::new(clock.as_ref()))).collect();

    parallel_map(nodes, move |(node, mut waiter)| {
        let report_progress = &mut |current_state: &str, elapsed| {
            if !waiting.options.json {
                let message = progress_message(current_state, &waiting.condition, elapsed);
                progress.lock().update(&format!("{}: {message}", node.name));
            }
        };

        let mut wait = waiting.clone();
        wait.options.selector.socket = Some(sockets.control_socket(node.pid.unwrap_or_default()));
        let mut lacks_region = false;
        let gives_up = |status: &Status| {
            lacks_region = may_abstain && wait.condition.lacks_witness_region(status);
            lacks_region
        };
        let result = wait.wait(&mut waiter, gives_up, report_progress);
        let json = json_result(&waiter, &wait.condition, &result);
        NodeOutcome { node, json, result: result.map(drop), lacks_region }
    })
}

/// Prints the outcomes and combines their errors. A node that has gone down is ignored, unless `is_explicit` says
/// that `--on` has named the nodes.
fn report_outcomes(
    wait: &Wait,
    outcomes: Vec<NodeOutcome>,
    is_explicit: bool,
    lab_dir: &LabDir,
) -> Result<(), CommandError> {
    // An exiting node closes its control socket first, so a failed connection means that the node is down.
    let has_exited = |node: &LabNode| {
        let socket = lab_dir.control_socket(node.pid.unwrap_or_default());
        matches!(Client::connect(&socket), Err(Failure::Connection(_)))
    };

    let mut any_succeeded = false;
    let mut failed = Vec::new();
    let mut kind = ErrorKind::Timeout;
    for NodeOutcome { node, mut json, result, .. } in outcomes {
        if wait.options.json {
            json.condition = wait.condition.to_string();
            json.node = Some(node.name.clone());
            print_text(&json_line(&json));
        }

        match result {
            Ok(()) => any_succeeded = true,
            Err(error) if is_explicit || !has_exited(&node) => {
                failed.push(format!("{}: {}", node.name, error.message));
                // The wait counts as timed out only if no node has failed for another reason.
                if error.kind != ErrorKind::Timeout {
                    kind = error.kind;
                }
            }
            Err(_) => {}
        }
    }

    if !failed.is_empty() {
        return Err(CommandError { kind, ..CommandError::new(failed.join("\nuo2cb: ")) });
    }
    if !any_succeeded {
        return Err(CommandError::new("all nodes went down during the wait"));
    }
    Ok(())
}

/// Waits for a condition about the whole lab. Each such condition can depend on the death of a node.
fn poll(
    condition: &str,
    lab: &Lab,
    lab_dir: &LabDir,
    options: &WaitOptions,
    evaluate: impl Fn() -> Result<Evaluation, CommandError>,
) -> Result<(), CommandError> {
    let mut progress = Progress::on_terminal();
    let mut waiter = Waiter::new(open_clock_for_waiting(lab.clock.as_ref()).as_ref());
    let mut options = options.clone();
    if lab.clock.is_some() {
        options.set_fast_default();
    }

    let result = loop {
        // Ask for the dead time only if it matters, because a node may be slow to respond.
        let now = waiter.now();
        if !options.has_timeout() && now >= options.deadline(&waiter) {
            let reports = query_all(lab.clone(), lab_dir.clone(), |client| client.state().ok()).nodes;
            for status in reports.iter().filter_map(|node| node.status.as_ref()) {
                options.extend_default_for_death(status);
            }
        }
        let deadline = options.deadline(&waiter);

        match evaluate() {
            Ok(Ok(text)) => break Ok(Satisfied { text, event: None }),
            Ok(Err(current)) if now >= deadline => {
                break Err(options.timeout_error(&current, condition, &waiter));
            }
            Ok(Err(current)) if !options.json => {
                progress.update(&progress_message(&current, condition, waiter.elapsed()))
            }
            Ok(Err(_)) => {}
            Err(error) => break Err(error),
        }
        waiter.pause(POLL_INTERVAL, deadline);
    };

    if options.json {
        print_text(&json_line(&json_result(&waiter, condition, &result)));
    }
    result.map(drop)
}

fn find_running_nodes(lab: &Lab, nums: &[u8]) -> Result<Vec<LabNode>, CommandError> {
    let find = |&num| match find_node(lab, num)? {
        node if node.state == LabNodeState::Up => Ok(node.clone()),
        node if node.state == LabNodeState::Fenced => {
            Err(CommandError::new(format!("cannot query n{num} (state: fenced): {}", node.why)))
        }
        node => Err(CommandError::new(format!("cannot query n{num} (state: {})", node.state))),
    };
    nums.iter().map(find).collect()
}

fn matches_lab_node(node: &LabNode, wanted: &str) -> bool {
    matches_node(&node.name, Some(node.num), wanted)
}

/// Replaces the lab's node numbers in a node argument with names, because a tree may number the nodes differently.
fn replace_numbers(nodes: &str, lab: &Lab) -> String {
    let mut names = Vec::new();
    for word in nodes.split(',') {
        let node = lab.nodes.iter().find(|node| matches_lab_node(node, word.trim_matches(' ')));
        names.push(node.map_or(word, |node| node.name.as_str()));
    }
    names.join(",")
}

/// Rejects node and region names that the lab does not know, because a wait for them would never finish.
fn validate_names(
    node: Option<&str>,
    region: Option<&str>,
    lab: &Lab,
    lab_dir: &LabDir,
) -> Result<(), CommandError> {
    let is_in_lab = |name: &str| lab.nodes.iter().any(|node| matches_lab_node(node, name));
    let node = node.filter(|names| *names != ALL_NODES && !split_nodes(names).all(is_in_lab));
    // ocfs2-tools may create a region later and name it after a volume's UUID, so accept any UUID.
    let region = region.filter(|name| {
        name.parse::<Uuid>().is_err()
            && !lab.regions.iter().any(|one| escaped_names::name_matches(&one.name, name))
    });
    if node.is_none() && region.is_none() {
        return Ok(());
    }

    // Ask the nodes too, because the user may have added nodes or regions to their configfs trees.
    let reports = query_all(lab.clone(), lab_dir.clone(), |client| client.state().ok()).nodes;
    let trees: Vec<_> = reports.into_iter().filter_map(|node| node.status).collect();
    if let Some(names) = node {
        let configured = trees.iter().flat_map(|tree| &tree.cluster).flat_map(|cluster| &cluster.nodes);
        let is_known = |name: &str| configured.clone().any(|node| matches_node(&node.name, node.num, name));
        let unknown = split_nodes(names).find(|name| !is_in_lab(name) && !is_known(name));
        if let Some(name) = unknown {
            // A node's name may itself contain a comma.
            if !is_known(names) {
                return Err(CommandError::new(unknown_node_message(name, lab.nodes.len())));
            }
        }
    }

    let mut regions: BTreeSet<_> = lab.regions.iter().map(|region| region.name.as_str()).collect();
    regions.extend(trees.iter().flat_map(|tree| &tree.regions).map(|region| &*region.name));
    let Some(name) = region else { return Ok(()) };
    if regions.iter().any(|known| escaped_names::name_matches(known, name)) {
        return Ok(());
    }

    let regions: Vec<_> = regions.into_iter().collect();
    let advice = if split_nodes(name).all(is_in_lab) { "; separate several nodes with commas" } else { "" };
    Err(CommandError::new(format!("unknown region {name}; the lab has: {}{advice}", regions.join(", "))))
}
