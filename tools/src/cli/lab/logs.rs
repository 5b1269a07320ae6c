//! `uo2cb lab logs`: prints the merged log of a lab.

use std::path::Path;

use clap::Args;
use uo2cb_lab::{LabDir, merged_log};
use uo2cb_process::print_text;
use uo2cb_sys::error::CommandError;

use crate::cli::watch::exit_when_stdout_closes;

/// Print the faults and the logs of all nodes, merged by time
///
/// Shows faults, violations, boots, changes of membership and rejected calls. With `lab up --trace`, it shows every
/// call on the trees. Lines that start with | are the output of the stacks, the service and `lab run --log`. The
/// command also works after `lab down --keep`.
#[derive(Args)]
#[command(after_help = "\
Examples:
  uo2cb lab logs
  uo2cb lab logs --follow
  # The lab of a failed run of the stack check
  uo2cb lab logs --dir check/3/lab")]
pub(crate) struct Logs {
    /// Keep printing new lines until the lab stops
    #[arg(long)]
    follow: bool,
}

impl Logs {
    pub(super) fn run(&self, dir: &Path) -> Result<(), CommandError> {
        let lab_dir = LabDir::open(dir)?;
        if self.follow {
            exit_when_stdout_closes()?;
            return merged_log::follow(&lab_dir, print_text);
        }

        print_text(&merged_log::merge(lab_dir.path())?);
        Ok(())
    }
}
