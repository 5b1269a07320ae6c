//! Finds the directory of a node's regions in this process's mount namespace.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;

use uo2cb::protocol::{Status, View};
use uo2cb_control::MountedTree;
use uo2cb_core::unescape_bytes;
use uo2cb_shadow_socket::is_shadow_device;
use uo2cb_sys::error::CommandError;
use uo2cb_sys::mountinfo::Mounts;

/// Returns the directory that contains the regions of a node.
pub(super) fn heartbeat_dir(status: &Status) -> Result<PathBuf, CommandError> {
    let why = "no cluster is configured; create one in the tree, or start the node with --nodes";
    let cluster = status.cluster.as_ref().ok_or_else(|| CommandError::new(why))?;

    let why = "the node's configfs tree is not mounted in this mount namespace, or another mount covers it";
    let config = config_mount_point(status).ok_or_else(|| CommandError::new(why))?;
    let cluster = OsString::from_vec(unescape_bytes(&cluster.name));
    Ok(config.join("cluster").join(cluster).join("heartbeat"))
}

/// Returns a path that leads to the node's configfs tree. The path that the node reports may lead to another node
/// in this process's mount namespace.
fn config_mount_point(status: &Status) -> Option<PathBuf> {
    let reported = PathBuf::from(OsString::from_vec(unescape_bytes(status.mounts.get(&View::Config)?)));
    let device = status.devices.get(&View::Config).and_then(|device| device.parse().ok());
    // A shadow has no mount.
    let Some(device) = device.filter(|device| !is_shadow_device(*device)) else { return Some(reported) };

    let mounts = Mounts::read().ok()?;
    let mut candidates = [reported].into_iter().chain(mounts.points_of(device).map(PathBuf::from));
    candidates.find(|point| MountedTree::at(point).ok().flatten().is_some_and(|tree| tree.device == device))
}
