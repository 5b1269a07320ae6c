//! `uo2cb lab logs`: prints the merged log of a lab.

use std::path::Path;

use clap::Args;
use uo2cb_lab::{LabDir, merged_log};
use uo2cb_process::print_text;
use uo2cb_sys::error::CommandError;

/// Print the faults and the logs of all nodes, merged by time
///
/// Shows faults, violations, boots, changes of membership and rejected calls. With `lab up --trace`, it shows every
/// call on the trees. Lines that start with | are the output of `lab run --log`. The command also works after `lab
/// down --keep`.
#[derive(Args)]
#[command(after_help = "\
Examples:
  uo2cb lab logs
  # The lab of a failed run of the stack check
  uo2cb lab logs --dir check/3/lab")]
pub(crate) struct Logs {}

impl Logs {
    pub(super) fn run(&self, dir: &Path) -> Result<(), CommandError> {
        print_text(&merged_log::merge(LabDir::open(dir)?.path())?);
        Ok(())
    }
}
