//! The `uo2cb lab sleep` command.

use std::path::Path;
use std::time::Duration;

use clap::Args;
use uo2cb_fast_clock::Waiter;
use uo2cb_lab::LabDir;
use uo2cb_lab::client::query_status;
use uo2cb_sys::error::CommandError;

use crate::cli::common_args;
use crate::cli::wait::open_clock_for_waiting;

/// Let time pass on the lab's clock
///
/// In a lab that was started with --fast-clock, idle time is skipped, and all timers still expire in order. In any
/// other lab, this command sleeps, so the same script works with both.
#[derive(Args)]
#[command(after_help = "\
Examples:
  # Isolate n2 for 9 s
  uo2cb lab partition 2; uo2cb lab sleep 9s; uo2cb lab heal")]
pub(crate) struct Sleep {
    /// How long to sleep, with a unit (ms, s, m, h)
    #[arg(value_parser = common_args::time)]
    time: Duration,
}

impl Sleep {
    pub(super) fn run(&self, dir: &Path) -> Result<(), CommandError> {
        let lab = query_status(&LabDir::open(dir)?)?;
        Waiter::new(open_clock_for_waiting(lab.clock.as_ref()).as_ref()).sleep(self.time);
        Ok(())
    }
}
