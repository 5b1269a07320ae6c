//! Selects the node that a command addresses, and explains why there is none.

use std::path::Path;
use std::time::Instant;

use uo2cb_shadow_socket::is_shadow_device;
use uo2cb_sys::escape::{escape_path, quote_path};
use uo2cb_sys::hang_detection::{parallel_map, run_with_timeout};
use uo2cb_sys::mountinfo::Device;

use super::client::{Failure, REPLY_TIMEOUT};
use super::discovery::{Found, running};
use super::gone_node::{describe_end_at, describe_latest_end, fence_at};
use super::lab_discovery::{lab_command, running_labs};
use super::leftover_mounts::UnreachableTrees;
use super::mounted_tree::MountedTree;
use super::path_handle::canonical;
use super::runtime_dir::{LAB, runtime_dirs, sockets_in};

fn stale_mount_error(path: &Path) -> Failure {
    let quoted = quote_path(path);
    let fence = fence_at(path);
    let daemon = if fence.is_some() { "a self-fenced daemon" } else { "a killed daemon" };
    let path = escape_path(path);
    Failure::Selection(format!(
        "{path}: stale mount left by {daemon}; remove it with `uo2cb umount {quoted}`{}",
        fence.map(|fence| format!("; {}", fence.describe())).unwrap_or_default()
    ))
}

/// Builds the error for a `path` that is not in a uo2cb tree. The message names any running node that was
/// mounted at `path` at its startup. That node is only a hint, because its mount may have moved since.
fn no_node_error(path: &Path) -> Failure {
    let mut text = format!("{}: no uo2cb node of this user is mounted there", escape_path(path));
    let point = canonical(path).ok();
    let was_mounted_there = |found: &Found| point.as_deref().is_some_and(|point| found.is_at(point));
    for found in running().into_iter().filter(was_mounted_there) {
        let pid = found.pid().unwrap_or_default();
        if found.current_mounts().iter().all(|current| Some(current) != point.as_ref()) {
            text += &format!("; the node that was mounted there is now at {}", found.name());
            continue;
        }
        text += &format!(
            "; the daemon with pid {pid} was mounted there, but its mount is now covered or in another mount \
             namespace (stop it with `kill {pid}`)"
        );
    }

    let parent = point.as_deref().and_then(Path::parent);
    if let Some(lab) = running_labs().iter().find(|lab| [parent, point.as_deref()].contains(&Some(lab))) {
        let command = lab_command(lab);
        text += &format!("; for the lab's nodes, use `{command} status` or `{command} run NODE -- COMMAND`");
    }
    Failure::Selection(text + &describe_end_at(path))
}

/// Finds a node for a traced program. The tracer reports the device number of the node's tree.
fn node_with_shadow_at(path: &Path) -> Option<Found> {
    let path = path.to_owned();
    let device = run_with_timeout(REPLY_TIMEOUT, move || rustix::fs::stat(path))?.ok()?.st_dev;
    let device = Device { major: rustix::fs::major(device), minor: rustix::fs::minor(device) };
    if !is_shadow_device(device) {
        return None;
    }
    running().into_iter().find(|found| found.serves(device))
}

fn node_at(path: &Path, deadline: Option<Instant>) -> Result<Option<Found>, Failure> {
    // A path inside a tree no longer exists after the tree's node has self-fenced.
    let unreachable = |error| Failure::Selection(format!("{error}{}", describe_end_at(path)));
    let Some(tree) = MountedTree::at(path).map_err(unreachable)? else {
        return Ok(node_with_shadow_at(path));
    };

    // Lab nodes have their sockets in a directory next to their mount points.
    let lab_nodes = tree.point().and_then(|point| Some(sockets_in(&point.parent()?.join(LAB))));
    let lab_nodes = parallel_map(lab_nodes.unwrap_or_default(), Found::at).into_iter().flatten();
    let mut nodes: Vec<Found> = running().into_iter().chain(lab_nodes).collect();
    let Some(index) = nodes.iter().position(|found| found.serves(tree.device)) else {
        if tree.is_dead(path) {
            return Err(stale_mount_error(path));
        }
        if let Some(unresponsive) = nodes.iter().find(|found| found.trees.is_none()) {
            return Err(Failure::Timeout { pid: unresponsive.pid(), waited: REPLY_TIMEOUT });
        }
        return Err(Failure::Selection(format!(
            "{}: the node mounted there belongs to another user, or its control socket is not in {}; \
             set UO2CB_RUNTIME_DIR to the node's runtime directory, or stop it with umount(8) or `fusermount3 -u`",
            escape_path(path),
            describe_runtime_dirs()
        )));
    };

    let mut found = nodes.swap_remove(index);
    if let Some(deadline) = deadline {
        found.client.set_deadline(deadline);
    }
    // The record may be left over from an earlier node, so ask the node which FUSE connections it
    // really serves.
    let reply = found.client.node_info()?;
    let in_record = |device: &String| device.parse().is_ok_and(|device| found.serves(device));
    if reply.devices.values().any(in_record) {
        return Ok(Some(found));
    }

    let path = escape_path(path);
    let pid = reply.pid;
    Err(Failure::Selection(format!("{path}: the daemon (pid {pid}) no longer serves this mount")))
}

fn describe_runtime_dirs() -> String {
    let dirs: Vec<_> = runtime_dirs().iter().map(|dir| escape_path(dir)).collect();
    dirs.join(", ")
}

/// Selects the node whose tree contains `mount`. Without `mount`, selects the node whose tree contains the
/// current directory, or else the only running node.
pub fn choose(mount: Option<&Path>) -> Result<Found, Failure> {
    choose_until(mount, None)
}

/// Like [`choose`], for a command with its own timeout. See [`super::Client::set_deadline`].
pub fn choose_until(mount: Option<&Path>, deadline: Option<Instant>) -> Result<Found, Failure> {
    if let Some(mount) = mount {
        return node_at(mount, deadline)?.ok_or_else(|| no_node_error(mount));
    }

    let here = Path::new(".");
    // An inaccessible current directory is treated as being outside all trees.
    if MountedTree::at(here).is_ok() {
        if let Some(found) = node_at(here, deadline)? {
            return Ok(found);
        }
    }

    let mut running = running();
    match (running.pop(), running.is_empty()) {
        (Some(only), true) => Ok(only),
        (None, _) => {
            let dead = MountedTree::all_dead();
            let searched = describe_runtime_dirs();
            let text = match (running_labs().first(), UnreachableTrees::find(&dead).describe()) {
                (Some(lab), _) => format!(
                    "a lab is running in {}, but no node is selected; run `{command} status` (or top, wait), or \
                     run this command on a node with `{command} run NODE -- uo2cb ...`",
                    escape_path(lab),
                    command = lab_command(lab)
                ),
                (None, Some(others)) => format!(
                    "no uo2cb node is running in this environment (searched {searched}); start one with `uo2cb mount \
                     DIR`; {others}"
                ),
                (None, None) => format!(
                    "no uo2cb node is running for this user (searched {searched}); start one with `uo2cb mount DIR`"
                ),
            };
            let stale_mounts: String =
                dead.iter().map(|point| format!("; {}", stale_mount_error(point))).collect();
            Err(Failure::Selection(format!("{text}{stale_mounts}{}", describe_latest_end(&dead))))
        }
        (Some(last), false) => {
            let names: Vec<_> = running.iter().chain([&last]).map(Found::name).collect();
            let names = names.join(", ");
            Err(Failure::Selection(format!(
                "several uo2cb nodes are running: {names}; select one with --mount DIR or UO2CB_MOUNT"
            )))
        }
    }
}
