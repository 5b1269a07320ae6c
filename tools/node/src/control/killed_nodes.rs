//! Finds the trees of a killed node through its mount record, which outlives its socket for that purpose.
//!
//! `uo2cb umount` removes all these trees together, but a script may name each of them separately. So an empty marker
//! file in the runtime directory stands for each mount point that has not been named yet.

use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::time::Duration;

use uo2cb_sys::mountinfo::{Device, Mounts};

use super::node_info;
use super::runtime_dir::{files_with_extension, is_private_dir, runtime_dirs};
use super::runtime_files::{orphaned_records, remove_stale_socket};
use super::socket_file::remove_record;
use crate::mountpoint::{MountedTree, canonical};

const MARKER_EXTENSION: &str = "uo2cb-unmounted";
const MAX_MARKER_AGE: Duration = Duration::from_secs(24 * 3600);

/// Whether the record next to `socket` is still needed, because several trees in it are stale mounts.
pub(super) fn has_stale_siblings(socket: &Path) -> bool {
    let trees = node_info::read(socket).unwrap_or_default();
    if trees.len() < 2 {
        return false;
    }

    let mounts = Mounts::read().unwrap_or_default();
    // The kernel reuses device numbers, and a live node that has one of them would be slow to probe if it is paused.
    let sockets = files_with_extension(socket.parent().unwrap_or(socket), "sock");
    let served: Vec<_> = sockets.iter().filter_map(|socket| node_info::read(socket)).flatten().collect();
    let is_stale = |(original, device): &&(PathBuf, Device)| {
        served.iter().all(|(_, served)| served != device) && stale_point(&mounts, original, *device).is_some()
    };
    trees.iter().filter(is_stale).count() > 1
}

/// Finds the stale mount of the tree `device`. The parents of its `original` mount point may have been renamed.
fn stale_point(mounts: &Mounts, original: &Path, device: Device) -> Option<PathBuf> {
    let point = mounts.points_of(device).find(|point| point.file_name() == original.file_name())?;
    let tree = MountedTree::at(point).ok()??;
    (tree.device == device && tree.is_dead(point)).then(|| point.to_owned())
}

/// If a killed node had several trees and one of them was on `dir`, returns the node's other stale mounts, and
/// replaces its record with markers for them. `stale` is the tree that is still mounted on `dir`, if any.
pub fn take_stale_siblings(dir: &Path, stale: Option<MountedTree>) -> Option<Vec<PathBuf>> {
    let point = stale.and_then(|tree| tree.point()).or_else(|| canonical(dir).ok())?;
    let is_at_dir = |(original, device): &(PathBuf, Device)| match stale {
        Some(tree) => tree.device == *device && original.file_name() == point.file_name(),
        None => *original == point,
    };

    let mut had_marker = false;
    for runtime_dir in runtime_dirs().iter().filter(|dir| is_private_dir(dir)) {
        had_marker |= remove_marker(runtime_dir, &point);
        for socket in files_with_extension(runtime_dir, "sock") {
            remove_stale_socket(&socket);
        }

        for socket in orphaned_records(runtime_dir) {
            let mut trees = node_info::read(&socket).unwrap_or_default();
            let Some(index) = trees.iter().position(is_at_dir) else { continue };
            trees.remove(index);

            let mounts = Mounts::read().ok()?;
            let mut siblings = Vec::new();
            for (original, device) in &trees {
                let current = stale_point(&mounts, original, *device);
                // After a failure, a later `umount` merely reports that nothing is mounted there.
                let _ = fs::write(marker_path(runtime_dir, current.as_ref().unwrap_or(original)), "");
                siblings.extend(current);
            }
            remove_record(&socket);
            return Some(siblings);
        }
    }
    had_marker.then(Vec::new)
}

fn marker_path(runtime_dir: &Path, point: &Path) -> PathBuf {
    let mut hasher = DefaultHasher::new();
    point.hash(&mut hasher);
    runtime_dir.join(format!("{:016x}.{MARKER_EXTENSION}", hasher.finish()))
}

/// Returns whether the mount point had a marker.
pub(super) fn remove_marker(runtime_dir: &Path, point: &Path) -> bool {
    fs::remove_file(marker_path(runtime_dir, point)).is_ok()
}

pub(super) fn remove_old_markers(runtime_dir: &Path) {
    for marker in files_with_extension(runtime_dir, MARKER_EXTENSION) {
        let Ok(modified) = fs::symlink_metadata(&marker).and_then(|marker| marker.modified()) else {
            continue;
        };
        if modified.elapsed().is_ok_and(|age| age > MAX_MARKER_AGE) {
            let _ = fs::remove_file(marker);
        }
    }
}
