//! `uo2cb lab fault`: injects one step of a schedule by hand.

use std::path::Path;

use clap::Args;
use uo2cb_check::{FaultType, Schedule};
use uo2cb_lab::LabDir;
use uo2cb_lab::client::{query_status, send_request};
use uo2cb_lab::rpc::LabRequest;
use uo2cb_sys::error::CommandError;

/// Inject one fault of the stack check
///
/// STEP is a line of a schedule (`uo2cb help schedule-files`), whose start time is optional. The command returns when
/// the fault has begun. With a start time, it returns at once, and the time counts from now. The fault ends by itself.
/// A fault at an action lasts until `lab heal`.
///
/// Faults on the stack need `lab up -- COMMAND`. The steps mount, recover, renumber and slow exist only in a check.
/// If a fault never takes effect, `lab status --check` is INCONCLUSIVE.
#[derive(Args)]
#[command(after_help = "\
Examples:
  # Make the fence device fail, and let the stack on n3 hang meanwhile
  uo2cb lab fault 'fence-fails for 14s'
  uo2cb lab fault 'hang-stack n3 for 8s'
  # Crash n1 when it has next fenced a peer
  uo2cb lab fault 'crash-at-call n1 after fence'")]
pub(crate) struct Fault {
    /// The fault and its arguments, such as 'kill n3 for 5s'
    #[arg(value_name = "STEP", required = true, allow_negative_numbers = true)]
    step: Vec<String>,
}

impl Fault {
    pub(super) fn run(&self, dir: &Path) -> Result<(), CommandError> {
        let lab_dir = LabDir::open(dir)?;
        let lab = query_status(&lab_dir)?;
        let supported = FaultType::all(lab.net == "machines");

        let step = Schedule::parse_single_fault(&self.step.join(" "), lab.nodes.len() as u8, &supported);
        let step = step.map_err(|why| CommandError::usage(format!("lab fault: {why}")))?;
        send_request(&lab_dir, LabRequest::Fault { step }).map(drop)
    }
}
