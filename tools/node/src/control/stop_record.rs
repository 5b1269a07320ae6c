//! The record that a node leaves in the runtime directory when it stops because its owner has exited. Nobody
//! asked for that shutdown, so later commands explain it.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use uo2cb_protocol::utc;
use uo2cb_sys::escape::escape_path;
use uo2cb_sys::fast_clock::unix_now;

use super::runtime_dir::{files_with_extension, is_private_dir, runtime_dirs};

const EXTENSION: &str = "stopped";
/// How long a record is shown and kept.
const MAX_AGE: Duration = Duration::from_secs(3600);

#[derive(Serialize, Deserialize)]
struct StopRecord {
    mount: String,
    time: String,
    why: String,
}

impl StopRecord {
    fn is_recent(&self) -> bool {
        self.time > utc(unix_now(None).saturating_sub(MAX_AGE))
    }
}

/// Records why the node with the control socket `socket` and the mount point `mount` stops.
pub fn record_stop(socket: &Path, mount: &Path, why: &str) {
    let record = StopRecord { mount: escape_path(mount), time: utc(unix_now(None)), why: why.into() };
    let path = socket.with_extension(EXTENSION);
    // The reason is also in the node's log, so a failure is harmless.
    if fs::write(&path, serde_json::to_vec(&record).unwrap_or_default()).is_err() {
        let _ = fs::remove_file(path);
    }
}

/// Removes the records of earlier nodes at `mount`, and all expired records.
pub fn clear_stop_records(mount: &Path) {
    for (path, record) in all() {
        if record.mount == escape_path(mount) || !record.is_recent() {
            let _ = fs::remove_file(path);
        }
    }
}

/// Returns a suffix for an error message, which describes the latest recent stop at `mount`, or at any mount
/// point if `mount` is `None`. The suffix is empty if there was no such stop.
pub(super) fn describe_recent_stop(mount: Option<&Path>) -> String {
    let is_relevant = |record: &StopRecord| {
        record.is_recent() && mount.is_none_or(|mount| record.mount == escape_path(mount))
    };
    let records = all().into_iter().map(|(_, record)| record).filter(is_relevant);
    match records.max_by(|one, other| one.time.cmp(&other.time)) {
        Some(StopRecord { mount, time, why }) => format!("; the node at {mount} stopped at {time}: {why}"),
        None => String::new(),
    }
}

fn all() -> Vec<(PathBuf, StopRecord)> {
    let mut records = Vec::new();
    for dir in runtime_dirs().iter().filter(|dir| is_private_dir(dir)) {
        for path in files_with_extension(dir, EXTENSION).into_iter().filter(|path| path.is_file()) {
            if let Ok(record) = serde_json::from_slice(&fs::read(&path).unwrap_or_default()) {
                records.push((path, record));
            }
        }
    }
    records
}
