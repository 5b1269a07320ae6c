//! Access to the local uo2cb node that a bridge serves.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use uo2cb_control::{Client, Failure, choose};
use uo2cb_protocol::{About, Region, Time, View};
use uo2cb_sys::error::CommandError;
use uo2cb_sys::escape::{escape_path, quote_path};
use uo2cb_sys::escaped_names::find_by_name;

#[derive(Clone, Debug)]
pub(super) struct BridgedNode {
    /// The node's control socket. The bridge's files are in the same directory.
    pub(super) socket: PathBuf,
    /// The node's start time.
    pub(super) since: Time,
    /// The mount point of the node's configfs tree.
    tree: PathBuf,
}

/// What the daemon's status says about the use of regions. The names are escaped.
pub(super) struct Usage {
    /// The nodes in the tree.
    pub(super) nodes: Vec<String>,
    /// The regions in which the local node is up, or which have a consumer.
    pub(super) regions: BTreeSet<String>,
}

impl BridgedNode {
    pub(super) fn new(mount: Option<&Path>) -> Result<Self, CommandError> {
        let found = choose(mount)?;
        let socket = found.socket.clone();
        let mut client = found.client();
        if client.state()?.clock.is_some() {
            return Err(CommandError::new(
                "the node was started with --fast-clock, but Corosync keeps real time; start the node \
                 without --fast-clock",
            ));
        }

        let about =
            About::deserialize(client.node()?).map_err(|error| CommandError::new(error.to_string()))?;
        // Prefer the user's mount point to the one that the daemon reports. Only the user's path is known to
        // be valid in this process's mount namespace.
        let named = mount.and_then(|mount| mount.ancestors().find(|dir| dir.join("cluster").is_dir()));
        let tree = named.or_else(|| about.mounts.get(&View::Config).map(Path::new)).unwrap_or(Path::new("-"));
        let tree = fs::canonicalize(tree).map_err(|_| {
            CommandError::new("cannot find the node's configfs tree; specify its mount point with --mount")
        })?;
        Ok(Self { socket, since: about.since, tree })
    }

    fn cluster(&self) -> Result<PathBuf, CommandError> {
        let clusters = fs::read_dir(self.tree.join("cluster"));
        let clusters = clusters.map_err(|error| CommandError::at(&self.tree, error))?;
        let mut dirs = clusters.flatten().filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
        let cluster = dirs.next().ok_or_else(|| CommandError::at(&self.tree, "no cluster is configured"))?;
        Ok(cluster.path())
    }

    /// Fails unless the region exists and the heartbeat mode is `user`.
    pub(super) fn region(&self, region: &str) -> Result<PathBuf, CommandError> {
        let cluster = self.cluster()?;
        let dir = cluster.join("heartbeat").join(region);
        if !dir.is_dir() {
            return Err(CommandError::new(format!(
                "no such region; create it with mkdir {}",
                quote_path(&dir)
            )));
        }

        let mode = fs::read_to_string(self.tree.join("cluster/heartbeat_mode")).unwrap_or_default();
        match mode.trim() {
            "user" => Ok(dir),
            mode => Err(CommandError::new(format!(
                "the heartbeat mode is `{mode}`, but the bridge requires `user`"
            ))),
        }
    }

    /// The path of the file that records the regions in which bridges have created symlinks.
    pub(super) fn record_path(&self) -> PathBuf {
        self.socket.with_extension("regions")
    }

    /// Fails unless the local node has the same name in Corosync and in the configfs tree. The bridge creates
    /// symlinks under Corosync's node names, so a mismatch would make live nodes appear dead.
    pub(super) fn check_local_name(&self, corosync_name: &str) -> Result<(), CommandError> {
        let nodes = self.cluster()?.join("node");
        let is_local = |node: &fs::DirEntry| {
            fs::read_to_string(node.path().join("local")).is_ok_and(|local| local.trim() == "1")
        };
        let local = fs::read_dir(&nodes).into_iter().flatten().flatten().find(is_local);

        let why = match local.map(|node| node.file_name()) {
            Some(name) if name == corosync_name => return Ok(()),
            Some(name) => {
                format!("but {} in the configfs tree; the names must match", name.to_string_lossy())
            }
            None => format!("but no node in {} is marked as local", escape_path(&nodes)),
        };
        Err(CommandError::new(format!("this node is named {corosync_name} in Corosync, {why}")))
    }

    /// Whether the node is mirrored into the kernel's o2cb (`mount --kernel`), so that kernel file systems
    /// depend on it.
    pub(super) fn has_kernel_mirror(&self) -> Result<bool, Failure> {
        Ok(Client::connect(&self.socket)?.state()?.kernel.is_some())
    }

    pub(super) fn relative_path(&self, path: &Path) -> String {
        path.strip_prefix(&self.tree).unwrap_or(path).to_string_lossy().into_owned()
    }

    pub(super) fn usage(&self) -> Result<Usage, Failure> {
        let status = Client::connect(&self.socket)?.state()?;
        let nodes = status.cluster.map_or_else(Vec::new, |cluster| cluster.nodes);
        let local = nodes.iter().find(|node| node.local).and_then(|node| node.num);
        let is_used =
            |region: &Region| region.holds > 0 || region.up.iter().any(|node| Some(node.num) == local);

        let regions = status.regions.into_iter().filter(is_used).map(|region| region.name).collect();
        Ok(Usage { nodes: nodes.into_iter().map(|node| node.name).collect(), regions })
    }

    pub(super) fn holds(&self, region: &str) -> Result<u32, Failure> {
        let regions = Client::connect(&self.socket)?.state()?.regions;
        Ok(find_by_name(&regions, |found| &found.name, region).map_or(0, |found| found.holds))
    }
}
