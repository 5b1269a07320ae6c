//! Runs `uo2cb lab` commands and requests on the lab of a run.

use std::ffi::{OsStr, OsString};
use std::path::Path;

use uo2cb_lab::LabDir;
use uo2cb_lab::client::{self, query_status};
use uo2cb_sys::dir_tree::TempDir;
use uo2cb_sys::error::CommandError;

use super::artifact_paths::{LAB_SUBDIR, TIMELINE_FILE};

/// The environment variable that sets how long a node waits for a consumer to acknowledge an event.
const CONSUMER_TIMEOUT_VAR: &str = "UO2CB_CONSUMER_TIMEOUT";

pub(crate) fn run_lab_command(lab: &Path, args: &[impl AsRef<OsStr>]) -> Result<(), CommandError> {
    let subcommand = args.first().map_or(Path::new(""), Path::new);
    let failed =
        |error: std::io::Error| CommandError::new(format!("uo2cb lab {}: {error}", subcommand.display()));
    let mut command = client::command(lab).map_err(failed)?;

    // The check's observer may be starved of CPU and acknowledge events late. Raise the acknowledgement
    // timeout, so that the nodes do not disconnect the observer.
    if std::env::var_os(CONSUMER_TIMEOUT_VAR).is_none_or(|value| value.is_empty()) {
        command.env(CONSUMER_TIMEOUT_VAR, "60s");
    }

    client::run(command.args(args)).map_err(failed)?.map_err(|failure| {
        match failure.message_without_progress() {
            "" => CommandError::new(format!("uo2cb lab {}: {}", subcommand.display(), failure.status)),
            why => CommandError::new(why),
        }
    })
}

pub(crate) fn check_logs(lab_dir: &LabDir) -> Result<(), CommandError> {
    match query_status(lab_dir)?.log_error {
        Some(why) => Err(CommandError::new(why)),
        None => Ok(()),
    }
}

/// Stops the lab of the run in `dir`, keeps its logs, and writes its timeline.
pub(crate) fn stop_with_timeline(dir: &Path, title: &str, options: &[&str]) -> Result<(), CommandError> {
    let mut arguments: Vec<OsString> = ["down", "--keep"].iter().chain(options).map(Into::into).collect();
    arguments.extend([format!("--run={title}").into(), "--timeline".into(), dir.join(TIMELINE_FILE).into()]);
    let lab = dir.join(LAB_SUBDIR);

    // `lab down` leaves the lab running if it cannot create the timeline. In that case, stop the lab without
    // a timeline, and report the original error.
    let stopped = run_lab_command(&lab, &arguments);
    if stopped.is_err() {
        let _ = run_lab_command(&lab, &["down", "--keep"]);
    }
    stopped
}

/// Fails if this host cannot start a lab with the network mode `net`.
pub(crate) fn probe_lab(dir: &Path, net: &str) -> Result<(), CommandError> {
    let temp_dir = TempDir::create(dir, ".tmp").map_err(|error| CommandError::at(dir, error))?;
    let lab = temp_dir.path().join("lab");
    run_lab_command(&lab, &["up", "--nodes", "1", "--mode", "user", "--die-with-parent", "--net", net])?;
    run_lab_command(&lab, &["down"])
}
