//! Finds the trees of a killed node through its mount record, which outlives its socket for that purpose.

use std::path::{Path, PathBuf};

use uo2cb_sys::mountinfo::{Device, Mounts};

use super::node_info;
use super::runtime_dir::{is_private_dir, orphaned_records, remove_stale_socket, runtime_dirs};
use super::socket_file::files_with_extension;
use crate::mountpoint::{Tree, canonical};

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
    let tree = Tree::at(point).ok()??;
    (tree.device == device && tree.is_dead(point)).then(|| point.to_owned())
}

/// If a killed node had several trees and one of them was on `dir`, removes that tree from the node's record, and
/// returns the node's other stale mounts. `stale` is the tree that is still mounted on `dir`, if any.
pub fn take_stale_siblings(dir: &Path, stale: Option<Tree>) -> Option<Vec<PathBuf>> {
    let point = match stale {
        Some(tree) => tree.point()?,
        None => canonical(dir).ok()?,
    };
    let is_at_dir = |(original, device): &(PathBuf, Device)| match stale {
        Some(tree) => tree.device == *device && original.file_name() == point.file_name(),
        None => *original == point,
    };

    for runtime_dir in runtime_dirs().iter().filter(|dir| is_private_dir(dir)) {
        for socket in files_with_extension(runtime_dir, "sock") {
            remove_stale_socket(&socket);
        }

        for socket in orphaned_records(runtime_dir) {
            let mut trees = node_info::read(&socket).unwrap_or_default();
            let Some(index) = trees.iter().position(is_at_dir) else { continue };
            let (_, device) = trees.remove(index);
            // If this fails, the next node that starts removes the record.
            let _ = node_info::forget_tree(&socket, device);

            let mounts = Mounts::read().ok()?;
            return Some(
                trees.iter().filter_map(|(point, device)| stale_point(&mounts, point, *device)).collect(),
            );
        }
    }
    None
}
