//! `uo2cb bridge`: runs the Corosync bridge, or sends it a request.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use clap_complete::ArgValueCompleter;
use serde_json::Value;
use uo2cb::protocol::{self, BridgedLink};
use uo2cb_bridge::BridgeRequest;
use uo2cb_bridge::membership::FencePolicy;
use uo2cb_control::{Client, Failure, choose};
use uo2cb_core::heartbeat::REGION_NAME_MAX;
use uo2cb_core::{Name, Refusal};
use uo2cb_process::{json_line, print_text};
use uo2cb_sys::error::{CommandError, warn};
use uo2cb_sys::escaped_names::{display_name, name_matches};

use super::status_text::join_or_none;
use super::wait::kernel_obstacle;
use crate::cli::common_args::{self, NodeSelector};

const KERNEL_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The resource agent's `stop` accepts this exit status, because a failed stop gets the node fenced.
const EXIT_UNDELIVERED: u8 = 3;

/// Drive the user heartbeat from Corosync membership
///
/// Run `uo2cb bridge corosync` on each node, together with Corosync and the node's daemon. It creates and removes the
/// symlinks of user heartbeat regions as nodes join, leave and fail. The other subcommands send a request to the bridge
/// that is running on this node. See `uo2cb help corosync`.
#[derive(Args)]
#[command(after_help = "\
Examples:
  # Run the bridge and join region R
  uo2cb bridge corosync --region R
  # From another shell, join a second region
  uo2cb bridge join R2
  # Confirm that n3 has been fenced, so that its symlinks are removed
  uo2cb bridge fenced n3")]
pub(crate) struct Bridge {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    selector: NodeSelector,
}

#[derive(Subcommand)]
enum Command {
    /// Run the bridge, which keeps region symlinks in sync with Corosync
    ///
    /// The bridge runs until it receives a termination signal, and then leaves its regions. With `mount --kernel`, it
    /// first waits until their volumes are unmounted. Each region corresponds to the
    /// Corosync process group `ocfs2:REGION`. Every node must have the same name in the Corosync nodelist and in the
    /// configfs tree.
    ///
    /// If this node loses quorum or is evicted by the other nodes, the bridge gives up the region. It removes this node's own
    /// symlink, and keeps the other symlinks while the region is in use. Run `uo2cb bridge join` to rejoin.
    #[command(after_help = "\
Examples:
  # Keep a dead node's symlink until `uo2cb bridge fenced` confirms fencing
  uo2cb bridge corosync --region R
  # Let the bridge ask Pacemaker's fencer
  uo2cb bridge corosync --fence-peer /usr/lib/uo2cb/fence-peer
  # For tests without a fence device, remove a dead node's symlink after 45 s
  uo2cb bridge corosync --region R --fence-policy wait=45s")]
    Corosync {
        /// Join this region at startup (can be repeated)
        #[arg(long, value_name = "REGION", value_parser = region_name)]
        region: Vec<String>,
        /// When to remove a dead node's symlink: `confirm` or `wait=TIME`
        ///
        /// `confirm` waits until `uo2cb bridge fenced` reports the node as fenced. `wait=TIME` waits for TIME, and assumes
        /// that an unreachable node has then stopped writing, which is false for a paused node. TIME must be at least 6s, and more than 8/7 of the sum of
        /// Corosync's token and consensus timeouts. All nodes must use the same value.
        // Files in /etc/uo2cb from 0.4.0 and earlier have the alias.
        #[arg(long = "fence-policy", alias = "fence", value_name = "WHEN", default_value = "confirm", value_parser = fence)]
        fence: FencePolicy,
        /// Run `PROGRAM NODE` to fence a failed node, or one that blocks a join
        ///
        /// Exit status 0 confirms the fence. After any other status, or after 120s, the symlink stays and a survivor tries
        /// again. `uo2cb examples ocf/fence-peer` prints such a program for Pacemaker.
        #[arg(long, value_name = "PROGRAM")]
        fence_peer: Option<PathBuf>,
    },
    /// Join a region and wait until this node is a member
    ///
    /// With `mount --kernel`, also waits until the region's volume can be mounted.
    #[command(after_help = "\
Examples:
  uo2cb bridge join R
  uo2cb bridge join R --timeout 10s")]
    Join(RegionRequest),
    /// Leave a region and wait until this node has left
    ///
    /// Fails while the region is in use on this node, for example by a mounted file system. Exits with 3 if this node
    /// has left, but Corosync has not delivered that to the other nodes. Do not stop Corosync then.
    #[command(after_help = "\
Examples:
  uo2cb bridge leave R")]
    Leave(RegionRequest),
    /// Confirm that a node has been fenced
    ///
    /// Run this only after the node has been powered off or disconnected from the shared disks. The bridge keeps a dead
    /// node's symlinks until this confirmation, and does not join an empty region that an absent node may use. You can confirm before Corosync detects the failure.
    /// Without quorum, confirm all missing nodes in one command.
    #[command(after_help = "\
Examples:
  uo2cb bridge fenced n3
  uo2cb bridge fenced n3 --region R")]
    Fenced {
        /// Name of the fenced node, or a comma-separated list
        #[arg(value_name = "NODES", value_delimiter = ',', required = true, num_args = 1)]
        nodes: Vec<String>,
        /// Confirm for this region only [default: all regions, on all nodes]
        #[arg(long, value_name = "REGION", value_parser = region_name, add = ArgValueCompleter::new(common_args::regions))]
        region: Option<String>,
    },
    /// Show quorum, regions, their members, and nodes that await fencing
    #[command(after_help = "\
Examples:
  uo2cb bridge status
  uo2cb bridge status --json")]
    Status {
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
}

#[derive(Args)]
struct RegionRequest {
    /// Name of the region (a directory in cluster/NAME/heartbeat/)
    #[arg(value_name = "REGION", value_parser = region_name, add = ArgValueCompleter::new(common_args::regions))]
    region: String,
    /// How long to wait, with a unit (ms, s, m, h). A timeout does not cancel the request
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = common_args::time)]
    timeout: Duration,
}

impl Bridge {
    pub(crate) fn run(self) -> Result<(), CommandError> {
        match self.command {
            Command::Corosync { region, fence, fence_peer } => {
                if fence_peer.is_some() && fence != FencePolicy::Confirm {
                    return Err(CommandError::usage("--fence-peer needs --fence-policy confirm"));
                }
                uo2cb_bridge::run(self.selector.mount_point(), &region, fence, fence_peer.as_deref())
            }
            Command::Status { json } => status(&self.selector, json),
            Command::Join(RegionRequest { region, timeout }) => join(&self.selector, &region, timeout),
            Command::Leave(RegionRequest { region, timeout }) => leave(&self.selector, &region, timeout),
            Command::Fenced { nodes, region } => {
                for node in nodes.clone() {
                    let along_with = nodes.iter().filter(|other| **other != node).cloned().collect();
                    send_request(
                        &self.selector,
                        &BridgeRequest::Fenced { node, region: region.clone(), along_with },
                    )?;
                }
                Ok(())
            }
        }
    }
}

fn leave(selector: &NodeSelector, region: &str, timeout: Duration) -> Result<(), CommandError> {
    warn_if_not_joined(selector, region)?;

    let request = BridgeRequest::Leave { region: region.to_owned(), timeout_ms: timeout.as_millis() as u64 };
    if send_request(selector, &request)?["undelivered"] == true {
        let message = "this node has left, but Corosync has not delivered that to the other nodes; stopping Corosync now \
                       will get this node fenced, so repeat this command";
        return Err(CommandError::with_status(EXIT_UNDELIVERED, message).in_region(region));
    }
    Ok(())
}

fn join(selector: &NodeSelector, region: &str, timeout: Duration) -> Result<(), CommandError> {
    let began = Instant::now();
    let request = BridgeRequest::Join { region: region.to_owned(), timeout_ms: timeout.as_millis() as u64 };
    let status = || -> Result<protocol::Status, CommandError> { Ok(selector.connect()?.state()?) };

    if let Err(mut error) = send_request(selector, &request) {
        // The bridge's symlink may be waiting for the kernel.
        if began.elapsed() >= timeout {
            for warning in status().ok().and_then(|status| status.kernel_warnings).unwrap_or_default() {
                error.message += &format!("; {warning}");
            }
        }
        return Err(error);
    }

    while let Some(why) = kernel_obstacle(&status()?, region) {
        let Some(remaining) = timeout.checked_sub(began.elapsed()) else {
            return Err(CommandError::timeout(format!("{why} (timed out after {timeout:?})")));
        };
        std::thread::sleep(remaining.min(KERNEL_POLL_INTERVAL));
    }
    Ok(())
}

/// Warns if the bridge is not in `region`. Leaving is idempotent, so a misspelled region name would otherwise
/// succeed silently.
fn warn_if_not_joined(selector: &NodeSelector, region: &str) -> Result<(), CommandError> {
    let status = send_request(selector, &BridgeRequest::Status)?["status"].take();
    let status: protocol::Bridge = serde_json::from_value(status).map_err(protocol_error)?;

    let joined: Vec<_> = status.regions.iter().map(|region| region.name.as_str()).collect();
    if !joined.is_empty() && !joined.iter().any(|name| name_matches(name, region)) {
        let region = display_name(region);
        let names = join_or_none(joined, ", ");
        warn(&format!("the bridge is not in region {region} (its regions: {names})"));
    }
    Ok(())
}

fn send_request(selector: &NodeSelector, request: &BridgeRequest) -> Result<Value, CommandError> {
    let socket = choose(selector.mount_point())?.socket.with_extension("bridge");
    let mut client = Client::connect(&socket).map_err(|failure| match failure {
        Failure::Connection(_) => {
            CommandError::new("no bridge is running on this node; start one with `uo2cb bridge corosync`")
        }
        other => other.into(),
    })?;

    client.disable_timeout()?;
    client.send(&serde_json::to_value(request).map_err(protocol_error)?)?;
    client.receive().map_err(|failure| match failure {
        Failure::Closed | Failure::Connection(_) => CommandError::new("the bridge has exited"),
        other => other.into(),
    })
}

fn protocol_error(error: serde_json::Error) -> CommandError {
    CommandError::new(format!("cannot communicate with the bridge: {error}"))
}

fn status(selector: &NodeSelector, json: bool) -> Result<(), CommandError> {
    let status = send_request(selector, &BridgeRequest::Status)?["status"].take();
    // Print the raw JSON, so that fields added by a newer bridge are preserved.
    let text = if json {
        json_line(&status)
    } else {
        format_status(&serde_json::from_value(status).map_err(protocol_error)?)
    };
    print_text(&text);
    Ok(())
}

fn format_status(status: &protocol::Bridge) -> String {
    let ring = status.ring.as_ref().map_or("no Corosync ring".into(), |ring| format!("Corosync ring {ring}"));
    let quorum = if status.quorate { "quorate" } else { "no quorum" };
    let node = status.node.as_deref().unwrap_or("-");
    let mut out = format!("node {node}: {ring}, {quorum}; fence: {}\n", status.fence);
    if let Some(warning) = &status.warning {
        out += &format!("warning: {warning}\n");
    }

    for region in &status.regions {
        let link = |link: &BridgedLink| {
            let suffix = if link.unfenced { " (dead, awaiting fencing)" } else { "" };
            format!("{}{suffix}", link.name)
        };
        let links: Vec<_> = region.links.iter().map(link).collect();
        let why = region.why.as_ref().map_or_else(String::new, |why| format!(": {why}"));
        out += &format!("region {}: {}{why}; links: {}\n", region.name, region.state, links.join(", "));
    }

    if status.fencing.is_none() && status.fence == "confirm" {
        let members = status.regions.iter().filter(|region| region.state == "up");
        let unfenced: BTreeSet<_> = members.flat_map(|region| &region.unfenced).collect();
        for name in unfenced {
            out += &format!("after fencing {name}, confirm that with `uo2cb bridge fenced {name}`\n");
        }
    }

    for target in status.fencing.iter().flatten() {
        let state = match (target.running, &target.why) {
            (true, _) => "the program is running",
            (false, None) => "the program is about to run, here or on another node",
            (false, Some(_)) => "waiting for the next attempt",
        };
        let why = target.why.as_ref().map_or_else(String::new, |why| format!("; last attempt: {why}"));
        out += &format!("fencing {}: {state}{why}\n", target.name);
    }
    out
}

/// Parses a region name, applying the same checks as mkdir(2) in the configfs tree.
fn region_name(text: &str) -> Result<String, String> {
    let text = common_args::region_name(text);
    match Name::new(text.as_bytes()) {
        Ok(_) if text.len() <= REGION_NAME_MAX => Ok(text),
        Ok(_) | Err(Refusal::NameTooLong) => {
            Err(format!("a region name must be at most {REGION_NAME_MAX} bytes long"))
        }
        Err(_) => Err("not a valid directory name".into()),
    }
}

fn fence(text: &str) -> Result<FencePolicy, String> {
    if text == "confirm" {
        return Ok(FencePolicy::Confirm);
    }

    let time = text.strip_prefix("wait=").ok_or("expected `confirm` or `wait=TIME`")?;
    let time = common_args::time(time)?;

    // The minimum of 6 s covers the time to detect a hung bridge (3 s) and the time for Corosync to form a
    // new ring (at least 2 s).
    if time < Duration::from_secs(6) {
        return Err(
            "TIME must be at least 6s, so that an unreachable node has time to give up its regions".into()
        );
    }

    // Truncate to milliseconds, the precision with which nodes exchange and compare this value.
    Ok(FencePolicy::Wait(Duration::from_millis(time.as_millis() as u64)))
}
