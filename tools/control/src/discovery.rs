//! Discovers running nodes, including unresponsive ones, through their control sockets in the runtime
//! directories.

use std::path::{Path, PathBuf};

use uo2cb_protocol::{About, Status};
use uo2cb_sys::escape::escape_path;
use uo2cb_sys::hang_detection::parallel_map;
use uo2cb_sys::mountinfo::{Device, Mounts};

use super::client::Client;
use super::node_record::NodeRecord;
use super::runtime_dir::sockets;
use super::runtime_files::remove_stale_socket;

/// A running node that was found through its control socket.
#[derive(Debug)]
pub struct Found {
    /// The node's control socket.
    pub socket: PathBuf,
    pub(super) client: Client,
    /// The node's mounts, from its record, or else from the node itself. `None` if
    /// there is no record and the node does not respond.
    pub(super) trees: Option<Vec<(PathBuf, Device)>>,
}

impl Found {
    /// Returns the node that listens on `socket`, if any. Removes a stale socket left by a killed node.
    pub fn at(socket: PathBuf) -> Option<Self> {
        let Ok(client) = Client::connect(&socket) else {
            remove_stale_socket(&socket);
            return None;
        };
        let query_mounts = || {
            // Use a separate connection, so that a late reply is not mistaken for the reply to a later
            // request.
            let reply = Client::connect(&socket).ok()?.node_info().ok()?;
            Some(mounts_from_reply(&reply, client.pid()))
        };
        let trees = client.record().map(NodeRecord::trees).or_else(query_mounts);
        Some(Self { trees, socket, client })
    }

    /// The node's process id, if known.
    pub fn pid(&self) -> Option<u32> {
        self.client.pid()
    }

    pub(super) fn serves(&self, device: Device) -> bool {
        self.trees.iter().flatten().any(|(_, served)| *served == device)
    }

    /// Whether one of the node's trees was mounted on `dir` (a canonical path) at startup.
    pub fn is_at(&self, dir: &Path) -> bool {
        self.mounts().any(|mount| mount == dir)
    }

    /// Where the node's trees were mounted when it started.
    pub fn mounts(&self) -> impl Iterator<Item = &Path> {
        self.trees.iter().flatten().map(|(point, _)| point.as_path())
    }

    /// Where the node's trees are mounted now, as far as this process can see them.
    #[doc(hidden)]
    pub fn current_mounts(&self) -> Vec<PathBuf> {
        let mounts = Mounts::read().unwrap_or_default();
        let current = |(original, device): &(PathBuf, Device)| {
            let unmoved = mounts.points_of(*device).find(|point| point == original);
            unmoved.or(mounts.points_of(*device).next()).unwrap_or(original).to_owned()
        };
        self.trees.iter().flatten().map(current).collect()
    }

    /// A label for messages, such as `/tmp/o2cb (pid 7)`.
    pub fn name(&self) -> String {
        let mount =
            self.current_mounts().first().map_or_else(|| "not mounted".into(), |dir| escape_path(dir));
        match self.pid() {
            Some(pid) if pid > 0 => format!("{mount} (pid {pid})"),
            _ => format!("{mount} (in another container)"),
        }
    }

    /// The connection to the node.
    pub fn client(self) -> Client {
        self.client
    }
}

/// This user's running nodes. Also removes stale sockets left by killed nodes.
pub fn running() -> Vec<Found> {
    parallel_map(sockets(), Found::at).into_iter().flatten().collect()
}

/// The status of each node that responds. The nodes are queried in parallel.
pub fn states() -> Vec<Status> {
    parallel_map(running(), |found| found.client().state().ok()).into_iter().flatten().collect()
}

/// The PID of the node that serves the tree with this device number.
pub fn serving_pid(device: Device) -> Option<u32> {
    running().iter().find(|found| found.serves(device)).and_then(Found::pid)
}

/// The mount point and device number of each tree in `reply`, for a node that has no record.
fn mounts_from_reply(reply: &About, pid: Option<u32>) -> Vec<(PathBuf, Device)> {
    let node_mounts = pid.and_then(|pid| Mounts::of_process(pid).ok());
    let mounts = node_mounts.or_else(|| Mounts::read().ok()).unwrap_or_default();
    let ours: Vec<_> = mounts.iter().filter(|mount| mount.ours).collect();
    let tree = |device: &String| {
        let device: Device = device.parse().ok()?;
        // If several mounts are stacked on one path, the last mountinfo line is the topmost.
        ours.iter()
            .rev()
            .find(|mount| mount.device == device)
            .map(|mount| (mount.point.clone(), mount.device))
    };
    reply.devices.values().filter_map(tree).collect()
}
