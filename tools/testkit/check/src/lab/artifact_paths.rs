//! Names and paths of the files that a run writes to its directory.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};

use uo2cb_lab::merged_log;
pub(crate) use uo2cb_lab::stack_process::{failure_path, output_path};
use uo2cb_sys::error::CommandError;

pub(crate) const TIMELINE_FILE: &str = "timeline.html";

/// If a run is minimized, this file keeps its original HTML timeline, and [`TIMELINE_FILE`] shows the minimal
/// reproducer.
pub(crate) const FULL_TIMELINE_FILE: &str = "timeline-full.html";

/// The faults, the node logs and the stack's output in one text.
pub(crate) const MERGED_LOG_FILE: &str = "merged.log";

pub(crate) const MINIMAL_DIR: &str = "minimal";

pub(crate) const LAB_SUBDIR: &str = "lab";

pub(crate) const REPRO_SCRIPT_FILE: &str = "faults.sh";

pub(crate) const SCHEDULE_FILE: &str = "schedule.txt";

/// The first word of a schedule file.
pub(crate) const SCHEDULE_MAGIC: &str = "uo2cb-schedule";

pub(crate) const VIOLATION_FILE: &str = "broken.json";

pub(crate) fn volume_path(dir: &Path) -> PathBuf {
    dir.join("volume")
}

/// The log of a node's workload. It has one sequence number for each file that the workload has written.
pub(crate) fn write_log_path(dir: &Path, node: u8) -> PathBuf {
    dir.join(format!("n{node}.written"))
}

/// The node logs and the fault journal in a lab directory. A timeline is made from these files.
pub(crate) fn log_paths(lab: &Path, nodes: u8) -> Vec<PathBuf> {
    (1..=nodes).map(|node| lab.join(format!("n{node}.log"))).chain([lab.join("faults.log")]).collect()
}

/// Merges the logs in the directory `logs` into a file in `dir`.
pub(crate) fn write_merged_log(logs: &Path, dir: &Path) -> Result<(), CommandError> {
    let path = dir.join(MERGED_LOG_FILE);
    fs::write(&path, merged_log::merge(logs)?).map_err(|error| CommandError::at(&path, error))
}

pub(crate) fn clear_minimal(dir: &Path, nodes: u8) {
    let minimal = dir.join(MINIMAL_DIR);
    let outputs = (1..=nodes).map(|node| output_path(&minimal, node));
    for file in log_paths(&minimal, nodes).into_iter().chain(outputs).chain([minimal.join(MERGED_LOG_FILE)]) {
        let _ = fs::remove_file(file);
    }
    let _ = fs::remove_dir(minimal);
}

/// Appends a line to an existing file. Uses `O_APPEND` and one write(2), because other processes append too.
pub(crate) fn append_line(path: &Path, line: &str) -> Result<(), CommandError> {
    let written =
        File::options().append(true).open(path).and_then(|mut file| file.write_all(line.as_bytes()));
    written.map_err(|error| CommandError::at(path, error))
}

/// Fails if a 4 KiB block cannot be written in `dir`. This check is needed because the nodes report no error
/// when they cannot write their logs.
pub(crate) fn check_writable(dir: &Path) -> Result<(), CommandError> {
    let written = tempfile::tempfile_in(dir).and_then(|mut file| file.write_all(&[0; 4096]));
    written.map_err(|error| {
        let why = format!("cannot record the run: {error}; choose another directory with --output");
        CommandError::at(dir, why)
    })
}
