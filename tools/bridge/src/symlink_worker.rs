//! Creates and removes the symlinks of one region in the configfs tree. Each region has a worker thread,
//! because symlink(2) and unlink(2) block until all local consumers have handled the event.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, unbounded};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use uo2cb_process::spawn;
use uo2cb_protocol::Time;
use uo2cb_sys::error::CommandError;
use uo2cb_sys::escape::escape_path;

use super::local_node_client::BridgedNode;
use super::loop_events::{BridgeEvent, Reporter};
use crate::membership::{Incarnation, Input, Reason};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A job for a region's worker thread. Jobs run in FIFO order.
pub(super) enum LinkJob {
    /// Prepare the region for joining by removing symlinks left by an earlier bridge.
    Prepare,
    /// Create a node's symlink. The name is `None` if Corosync's node list has no name for the node.
    Link(Incarnation, Option<String>),
    /// Remove the symlink of the node with this ID and name.
    Unlink { node: u32, name: String, is_local: bool },
    /// Check whether the region is still in use, because the local node wants to leave.
    CheckUnused { shutting_down: bool },
    /// After the local node has left, remove the other nodes' symlinks, unless the region is still in use.
    Clear,
}

/// Starts a region's worker thread, which exits when the returned sender is dropped.
pub(super) fn start(
    region: &str,
    node: &BridgedNode,
    reporter: &Reporter,
) -> Result<Sender<LinkJob>, CommandError> {
    let (sender, jobs) = unbounded();
    let links = RegionLinks {
        region: region.to_owned(),
        dir: PathBuf::new(),
        node: node.clone(),
        reporter: reporter.clone(),
        failed_nodes: BTreeSet::new(),
        created: BTreeMap::new(),
    };
    spawn("symlinks", move || links.run(&jobs))?;
    Ok(sender)
}

struct RegionLinks {
    region: String,
    /// The region's directory; empty before the first [`LinkJob::Prepare`].
    dir: PathBuf,
    node: BridgedNode,
    reporter: Reporter,
    /// The nodes whose symlinks could not be created, so that each node's error is logged only once.
    failed_nodes: BTreeSet<u32>,
    /// The symlinks that this bridge has created and not yet removed, with the Corosync node ID of each.
    created: BTreeMap<String, u32>,
}

impl RegionLinks {
    fn run(mut self, jobs: &Receiver<LinkJob>) {
        loop {
            let event = match jobs.recv_timeout(CHECK_INTERVAL) {
                Ok(job) => self.run_job(job),
                Err(RecvTimeoutError::Timeout) => self.check_links(),
                Err(RecvTimeoutError::Disconnected) => return,
            };
            if let Some(event) = event {
                self.reporter.send(event);
            }
        }
    }

    fn run_job(&mut self, job: LinkJob) -> Option<BridgeEvent> {
        let region = self.region.clone();
        Some(match job {
            LinkJob::Prepare => BridgeEvent::Prepared(region, self.prepare()),
            LinkJob::Link(incarnation, name) => {
                BridgeEvent::Tree(region, self.run_link_job(incarnation, name.as_deref()))
            }
            LinkJob::Unlink { node, name, is_local } => return self.run_unlink_job(node, &name, is_local),
            LinkJob::CheckUnused { shutting_down } => {
                BridgeEvent::UsageChecked { region, unused: self.ensure_unused(), shutting_down }
            }
            LinkJob::Clear => {
                // `clear` fails if the region is still in use. The symlinks then stay until the next request
                // to join or leave.
                let _ = self.clear();
                BridgeEvent::Cleared(region, list_links(&self.dir).unwrap_or_default())
            }
        })
    }

    fn run_link_job(&mut self, incarnation: Incarnation, name: Option<&str>) -> Input {
        if let Err(error) = self.link(incarnation.node, name) {
            if self.failed_nodes.insert(incarnation.node) {
                self.reporter.log(&self.region, &error.message);
            }
            return Input::Refused(incarnation);
        }

        self.failed_nodes.remove(&incarnation.node);
        Input::Linked(incarnation)
    }

    /// Returns an event only for the local node's symlink.
    fn run_unlink_job(&mut self, node: u32, name: &str, is_local: bool) -> Option<BridgeEvent> {
        // Keep the symlink if it belongs to another node. That happens when `node` has reused the
        // name of a dead node, and so never got a symlink of its own.
        if self.created.get(name).is_some_and(|other| *other != node) {
            return None;
        }

        match self.unlink(name) {
            Ok(()) if is_local => {
                // A consumer may have started using the region since the leave request.
                let used = self.ensure_unused().is_err();
                Some(BridgeEvent::Tree(self.region.clone(), Input::Unlinked { used }))
            }
            Ok(()) => None,
            // The local node's symlink remains, so its consumers have received no down event. The
            // other nodes must therefore see a failure and not a clean leave.
            Err(error) if is_local => Some(BridgeEvent::NodeLost(error.message)),
            Err(error) => {
                self.reporter.log(&self.region, &error.message);
                None
            }
        }
    }

    /// Gives up the region if another process has removed one of the bridge's symlinks. Such a removal sends
    /// the consumers a down event for a node that may still be up.
    fn check_links(&mut self) -> Option<BridgeEvent> {
        let is_gone = |name: &&String| {
            let found = fs::symlink_metadata(self.dir.join(name));
            found.is_err_and(|error| error.kind() == ErrorKind::NotFound)
        };
        let name = self.created.keys().find(is_gone)?;
        self.reporter.log(&self.region, &format!("another process removed the symlink {name}"));
        self.created.clear();
        Some(BridgeEvent::Tree(self.region.clone(), Input::GiveUp(Reason::LinksRemoved)))
    }

    fn prepare(&mut self) -> Result<(PathBuf, bool), CommandError> {
        let dir = self.node.region(&self.region)?;
        self.dir.clone_from(&dir);

        let links = list_links(&dir)?;
        if !recorded_regions(&self.node).contains(&self.region) {
            if links.is_empty() {
                return Ok((dir, false));
            }
            let names = links.join(", ");
            let dir = escape_path(&dir);
            return Err(CommandError::new(format!(
                "found symlinks of another cluster stack ({names}); stop that stack and remove them from {dir}"
            )));
        }

        self.clear()?;
        // Another process may have removed symlinks along with the region's directory. `clear` does not find
        // those symlinks, so they are still listed in `created`.
        self.created.clear();
        Ok((dir, true))
    }

    fn ensure_unused(&self) -> Result<(), CommandError> {
        let (consumers, pronoun) = match self.node.holds(&self.region)? {
            0 => return Ok(()),
            1 => ("1 consumer".to_owned(), "it"),
            holds => (format!("{holds} consumers"), "them"),
        };
        Err(CommandError::new(format!(
            "still in use by {consumers}; stop {pronoun} first (for example, unmount the volume)"
        )))
    }

    /// Removes all symlinks in the region. Do not call this if another cluster stack created them. Fails
    /// while the region is in use, because the removal would tell the consumers that the nodes are dead.
    fn clear(&mut self) -> Result<(), CommandError> {
        self.ensure_unused()?;
        for name in list_links(&self.dir)? {
            self.unlink(&name)?;
        }
        // Ignore errors. If the record file still lists the region, the next bridge just finds no symlinks to
        // remove.
        let _ = update_record(&self.node, &self.region, false);
        Ok(())
    }

    fn link(&mut self, node: u32, name: Option<&str>) -> Result<(), CommandError> {
        let unknown = || CommandError::new(format!("the Corosync nodelist has no `name` for nodeid {node}"));
        let name = name.ok_or_else(unknown)?;

        // The region directory is `DIR/cluster/NAME/heartbeat/REGION`.
        let cluster = self.dir.ancestors().nth(2).unwrap_or(&self.dir);
        let target = cluster.join("node").join(name);
        if !target.is_dir() {
            let target = escape_path(&target);
            return Err(CommandError::new(format!(
                "{name} is a Corosync member, but is missing from the configfs tree: no directory {target}"
            )));
        }
        if let Some(other) = self.created.get(name).filter(|other| **other != node) {
            return Err(CommandError::new(format!(
                "cannot link {name} for nodeid {node}: it is already linked for nodeid {other}; either two \
                 nodes share this name, or nodeid {other} is dead and has not been fenced yet"
            )));
        }

        if let Err(error) = update_record(&self.node, &self.region, true) {
            let why = format!("{error}; after a restart, the bridge will not recognize its own symlinks");
            self.reporter.log(&self.region, &CommandError::at(&self.node.record_path(), why).message);
        }

        let result = symlink(&target, self.dir.join(name));
        result.map_err(|error| CommandError::new(format!("cannot create the symlink {name}: {error}")))?;
        self.created.insert(name.to_owned(), node);
        Ok(())
    }

    fn unlink(&mut self, name: &str) -> Result<(), CommandError> {
        self.created.remove(name);
        match fs::remove_file(self.dir.join(name)) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(CommandError::new(format!("cannot remove the symlink {name}: {error}")))
            }
            _ => Ok(()),
        }
    }
}

fn list_links(dir: &Path) -> Result<Vec<String>, CommandError> {
    let entries = fs::read_dir(dir).map_err(|error| CommandError::new(error.to_string()))?.flatten();
    let links = entries.filter(|entry| entry.path().is_symlink());
    Ok(links.map(|link| link.file_name().to_string_lossy().into_owned()).collect())
}

/// The contents of the record file, which lists the regions in which a bridge on this node has created
/// symlinks. A new bridge reads the file to recognize symlinks that a killed bridge left behind, and the resource
/// agent searches it for a region's name to recognize a crash.
#[derive(Default, Serialize, Deserialize)]
struct LinkRecord {
    regions: BTreeSet<String>,
    /// The node's start time. A record file with a different time is ignored, because it belongs to an
    /// earlier node that used the same socket path.
    since: Time,
}

fn recorded_regions(node: &BridgedNode) -> BTreeSet<String> {
    let text = fs::read(node.record_path()).unwrap_or_default();
    let record: LinkRecord = serde_json::from_slice(&text).unwrap_or_default();
    if record.since == node.since { record.regions } else { BTreeSet::new() }
}

/// Serializes updates of the record file, which all region threads share.
static RECORD_LOCK: Mutex<()> = Mutex::new(());

/// Sets whether the record file lists `region`. A later bridge may find symlinks in a region that is not
/// listed. It then assumes that another cluster stack created them, and asks the user to remove them.
fn update_record(node: &BridgedNode, region: &str, linked: bool) -> io::Result<()> {
    let _guard = RECORD_LOCK.lock();
    let mut regions = recorded_regions(node);
    let changed = if linked { regions.insert(region.to_owned()) } else { regions.remove(region) };
    if !changed {
        return Ok(());
    }

    let path = node.record_path();
    let temp_path = node.socket.with_extension("regions-new");
    if regions.is_empty() {
        return fs::remove_file(path);
    }

    // Write and rename, so that the old record survives if the disk is full.
    let text = serde_json::to_vec(&LinkRecord { regions, since: node.since })?;
    let written = fs::write(&temp_path, text).and_then(|()| fs::rename(&temp_path, path));
    if written.is_err() {
        let _ = fs::remove_file(temp_path);
    }
    written
}
