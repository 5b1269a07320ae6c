//! The `uo2cb lab disk-fault` command: injects disk faults on a node.

use std::path::Path;

use clap::Args;
use uo2cb::Faults;
use uo2cb::protocol::Request;
use uo2cb_control::Client;
use uo2cb_lab::LabDir;
use uo2cb_lab::client::query_status;
use uo2cb_sys::error::CommandError;

use super::node_args::{NodeList, parse_nodes};

/// Inject disk faults on nodes
///
/// The faults apply to all heartbeat disks of these nodes. Other nodes are not affected. Times and request
/// numbers in SPEC count from the moment of this command. The new faults replace the previous ones, and hung
/// requests are released.
#[derive(Args)]
#[command(after_help = "\
Examples:
  # Make all disk I/O on n2 hang, so that n2 self-fences
  uo2cb lab disk-fault 2 hang
  # Clear the faults
  uo2cb lab disk-fault 2 none")]
pub(crate) struct Disk {
    /// A node (3 or n3), a list of nodes (1,3), or `all` for all running nodes
    #[arg(value_name = "NODES", value_parser = parse_nodes)]
    nodes: NodeList,
    /// The faults to inject, or `none` to clear them
    #[arg(value_name = "SPEC", value_parser = parse_fault_spec, long_help = help())]
    faults: String,
}

fn help() -> String {
    format!("The faults to inject, or `none` to clear them\n\n{}", Faults::HELP)
}

/// Validates a fault specification. Returns it unparsed, because it is sent to the node as text.
fn parse_fault_spec(text: &str) -> Result<String, String> {
    if text != "none" {
        text.parse::<Faults>().map_err(|error| error.to_string())?;
    }
    Ok(text.to_owned())
}

impl Disk {
    pub(super) fn run(&self, dir: &Path) -> Result<(), CommandError> {
        let lab_dir = LabDir::open(dir)?;
        let lab = query_status(&lab_dir)?;
        if lab.heartbeat_mode != "disk" {
            return Err(CommandError::new("this lab has no disks because it uses the user heartbeat"));
        }

        for (_, pid) in self.nodes.running(&lab)? {
            let mut node = Client::connect(&lab_dir.control_socket(pid))?;
            node.request(&Request::Faults { faults: (&self.faults).into() })?;
            node.receive()?;
        }
        Ok(())
    }
}
