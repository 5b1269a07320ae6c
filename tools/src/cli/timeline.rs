//! `uo2cb timeline`: renders the JSON logs of nodes as an HTML page.

use std::path::PathBuf;

use clap::{Args, ValueHint};
use uo2cb_process::print_text;
use uo2cb_sys::error::CommandError;
use uo2cb_sys::escape::quote_path;
use uo2cb_timeline::Subject;

/// Create an HTML timeline from the logs of one or more nodes
///
/// Reads JSON logs (`uo2cb mount --log-format json`) or the output of `uo2cb watch --json`. Logs exported from
/// journald (`journalctl -o json`), Docker, Kubernetes, Filebeat and Loki are also accepted.
///
/// The timeline shows which nodes each node saw as up and connected, late heartbeats, quorum decisions, fencing,
/// rejected operations, injected faults and violations. With `mount --kernel`, it also shows mounted volumes and
/// the recovery of dead nodes. The output is one self-contained file. See `uo2cb help timelines`.
#[derive(Args)]
#[command(after_help = "\
Examples:
  uo2cb timeline node1.log node2.log -o timeline.html
  # Write only the chart, from the saved output of uo2cb watch --json
  uo2cb timeline events.json -o chart.svg
  # Also show a fault that you injected yourself
  echo '{\"time\":\"2026-11-22T07:55:31Z\",\"fault\":\"cable pulled\"}' >> faults
  echo '{\"time\":\"2026-11-22T07:55:40Z\",\"healed\":\"cable pulled\"}' >> faults
  uo2cb timeline node1.log node2.log faults -o timeline.html")]
pub(crate) struct Timeline {
    /// JSON log files; `-` reads standard input
    #[arg(required = true, value_name = "LOG", value_hint = ValueHint::FilePath)]
    logs: Vec<PathBuf>,
    /// Output file. A name ending in .svg gets only the chart; `-` writes to standard output
    #[arg(short, long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    output: PathBuf,
}

impl Timeline {
    pub(crate) fn run(self) -> Result<(), CommandError> {
        if let Some(lab) = self.logs.iter().find(|path| path.join("lab.log").exists()) {
            let logs = format!("{}*.log", quote_path(&lab.join("")));
            return Err(CommandError::at(lab, format!("Is a directory; pass the lab's logs: {logs}")));
        }

        write(uo2cb_timeline::Timeline::new(self.logs, self.output, None, Subject::Nodes))
    }
}

/// Writes a timeline to its output file, or to standard output if that is `-`.
pub(super) fn write(timeline: uo2cb_timeline::Timeline) -> Result<(), CommandError> {
    if let Some(text) = timeline.write()? {
        print_text(&text);
    }
    Ok(())
}
