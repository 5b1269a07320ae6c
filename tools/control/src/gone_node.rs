//! Tells how the last node on a mount point has ended.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{env, fs};

use uo2cb_fast_clock::unix_now;
use uo2cb_protocol::utc;
use uo2cb_sys::escape::escape_path;
use uo2cb_sys::hang_detection::run_with_timeout;

use super::fence_record::FenceRecord;
use super::mounted_tree::MountedTree;
use super::node_record::{NodeRecord, is_running, path_for};
use super::path_handle::canonical;
use super::runtime_dir::{LAB, is_private_dir, private_runtime_dirs, state_dir};

/// How long an error mentions a node that the command has not selected, or one that has lost its owner.
const RECENT_AGE: Duration = Duration::from_secs(3600);
/// The state directory may be on a file system that hangs.
const STATE_DIR_TIMEOUT: Duration = Duration::from_secs(2);
/// Where a command in a sandbox sees its node.
const SANDBOX_MOUNT_POINT: &str = "/sys/kernel/config";

/// The self-fence of the last node at `path`, which is the mount point of a tree or a path in it.
pub fn fence_at(path: &Path) -> Option<FenceRecord> {
    last_node_at(path).filter(|record| !record.restarted).and_then(FenceRecord::of)
}

/// A suffix for an error message about `path`. It is empty unless the last node there has self-fenced, or has
/// recently lost its owner.
pub(super) fn describe_end_at(path: &Path) -> String {
    last_node_at(path).and_then(describe_end).unwrap_or_default()
}

/// Like [`describe_end_at`], for the latest recent end of any node, unless it has left one of the `stale_mounts`.
pub(super) fn describe_latest_end(stale_mounts: &[PathBuf]) -> String {
    let is_relevant = |record: &NodeRecord| !stale_mounts.contains(&PathBuf::from(&record.place));
    if let Some(text) = last_node_at(Path::new(".")).filter(is_relevant).and_then(describe_end) {
        return text;
    }

    let records = private_runtime_dirs().into_iter().flat_map(|dir| Vec::from_iter(NodeRecord::all(&dir)));
    let recent = records.filter(|record| is_recent(record) && !record.restarted && is_relevant(record));
    recent.max_by(|one, other| one.time.cmp(&other.time)).and_then(describe_end).unwrap_or_default()
}

fn is_recent(record: &NodeRecord) -> bool {
    record.time > utc(unix_now(None).saturating_sub(RECENT_AGE))
}

fn describe_end(record: NodeRecord) -> Option<String> {
    match &record.stopped {
        _ if record.restarted => None,
        Some(why) if record.why.is_none() && is_recent(&record) => Some(format!(
            "; the node at {} stopped at {}: {why}",
            escape_path(record.place.as_ref()),
            record.time
        )),
        _ => FenceRecord::of(record).map(|fence| format!("; {}", fence.describe())),
    }
}

fn last_node_at(path: &Path) -> Option<NodeRecord> {
    let point = mount_point_of(path)?;
    let mut dirs = private_runtime_dirs();
    dirs.extend(point.parent().map(|lab| lab.join(LAB)).filter(|dir| is_private_dir(dir)));
    // Daemons with different environments use different directories.
    let modified = |file: &PathBuf| fs::symlink_metadata(file).and_then(|file| file.modified()).ok();
    let file = dirs.iter().map(|dir| path_for(dir, &point)).max_by_key(modified);

    let record = file.as_deref().and_then(NodeRecord::read);
    let is_complete = |record: &NodeRecord| {
        !record.is_durable || record.why.is_some() || file.as_deref().is_some_and(is_running)
    };
    if record.as_ref().is_some_and(is_complete) {
        return record;
    }

    // The reboot of a self-fence has emptied the runtime directory, or has lost its last write.
    let read_copy = move || {
        let dir = state_dir();
        is_private_dir(&dir).then(|| NodeRecord::read(&path_for(&dir, &point)))?
    };
    let copy = run_with_timeout(STATE_DIR_TIMEOUT, read_copy).flatten();
    copy.filter(|copy| record.as_ref().is_none_or(|record| record.id == copy.id)).or(record)
}

/// Returns the directory on which the daemon has mounted the tree that contained `path`. Unless a stale mount is
/// left, that is the longest part of the path that still exists.
fn mount_point_of(path: &Path) -> Option<PathBuf> {
    let path = std::path::absolute(path).ok()?;
    let point = path.ancestors().find_map(|dir| stale_mount_point(dir).or_else(|| canonical(dir).ok()))?;

    match (env::var_os("UO2CB_LAB"), env::var_os("UO2CB_NODE")) {
        (Some(lab), Some(node)) if point == OsStr::new(SANDBOX_MOUNT_POINT) => {
            Some(Path::new(&lab).join(node))
        }
        _ => Some(point),
    }
}

fn stale_mount_point(dir: &Path) -> Option<PathBuf> {
    MountedTree::at(dir).ok()??.point()
}
