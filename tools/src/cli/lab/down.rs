//! The `uo2cb lab down` command: stops a lab, writes its timeline if requested, and removes its files.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use clap::{Args, ValueHint};
use uo2cb_lab::LabDir;
use uo2cb_lab::teardown::{logs, remove, remove_runtime_files, stop, would_remove};
use uo2cb_process::Progress;
use uo2cb_sys::atomic_file::check_not_input;
use uo2cb_sys::error::CommandError;
use uo2cb_sys::escape::escape_path;
use uo2cb_timeline::{Subject, Timeline};

/// Stop a lab and remove its files
///
/// Also cleans up a lab whose processes were killed or are not responding.
#[derive(Args)]
#[command(after_help = "\
Examples:
  uo2cb lab down
  # Keep the logs and disks, and write a timeline of the lab
  uo2cb lab down --keep --timeline timeline.html")]
pub(crate) struct Down {
    /// Keep the logs and disks; the next `lab up` in this directory removes them
    #[arg(long)]
    keep: bool,
    /// Write an HTML timeline of the lab to FILE, like `uo2cb timeline`
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    timeline: Option<PathBuf>,
    /// Description of the check run, shown in the timeline
    #[arg(long, hide = true, value_name = "TEXT")]
    run: Option<String>,
    /// Show the resources of a Pacemaker cluster in the timeline
    #[arg(long, hide = true)]
    resources: bool,
}

impl Down {
    pub(super) fn run(self, dir: &Path) -> Result<(), CommandError> {
        let lab_dir = LabDir::open(dir)?;
        if let Some(page) = &self.timeline {
            if would_remove(dir, page) {
                let why = "this file would be removed with the lab; choose a path outside the lab directory";
                return Err(CommandError::usage(format!("{}: {why}", escape_path(page))));
            }
            check_not_input("--timeline", Some(page), lab_dir.disks())?;
            Timeline::check_output(page)?;
            check_log_format(&lab_dir)?;
        }

        let wants_logs = self.keep || self.timeline.is_some();
        match self.stop_and_clean_up(&lab_dir, wants_logs) {
            // Another process has removed the lab in the meantime.
            Err(_) if !wants_logs && !lab_dir.description().exists() => Ok(()),
            other => other,
        }
    }

    fn stop_and_clean_up(self, lab_dir: &LabDir, wants_logs: bool) -> Result<(), CommandError> {
        let progress = Progress::show("stopping the lab");
        let (lock, errors) = stop(lab_dir)?;
        drop(progress);

        if let Some(page) = self.timeline {
            // If the timeline cannot be written, the cleanup below is skipped. The logs then remain until the
            // next `lab down`.
            let logs = logs(lab_dir)?;
            if logs.is_empty() {
                let why = "cannot write a timeline because all logs are empty";
                return Err(CommandError::at(lab_dir.path(), why));
            }
            let subject = if self.resources { Subject::Resources } else { Subject::Nodes };
            crate::cli::timeline::write(Timeline::new(logs, page, self.run, subject))?;
        }

        if self.keep || errors.crash.is_some() {
            remove_runtime_files(lab_dir)?;
        } else {
            remove(lab_dir)?;
        }
        drop(lock);

        if let Some(why) = errors.crash {
            return Err(CommandError::new(format!(
                "{why}; the logs were kept, and the next `uo2cb lab down` removes them"
            )));
        }
        match errors.log {
            Some(why) if wants_logs => {
                let message = format!("the lab is down, but its logs are incomplete: {why}");
                Err(CommandError::at(lab_dir.path(), message))
            }
            _ => Ok(()),
        }
    }
}

/// Fails if the nodes write text logs, from which no timeline can be made.
fn check_log_format(lab_dir: &LabDir) -> Result<(), CommandError> {
    let mut first = [0];
    let read = File::open(lab_dir.node_path(1, "log")).and_then(|mut log| log.read_exact(&mut first));
    // Each line of a text log starts with the year.
    if read.is_ok() && first[0].is_ascii_digit() {
        let why = "cannot write a timeline of a lab that was started with --log-format text; omit --timeline";
        return Err(CommandError::at(lab_dir.path(), why));
    }
    Ok(())
}
