//! Connects /dlm to the node. Its lock domains pin heartbeat regions, as the kernel's do.
//!
//! A domain holds a region through the node's control socket. The node then pins the local node and that region,
//! or all regions with global heartbeat. The hold also ends when the sandbox exits, because the socket closes.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, Receiver};
use std::sync::{Arc, Weak};
use std::time::Duration;
use std::{io, thread};

use parking_lot::Mutex;
use rustix::io::Errno;
use serde_json::json;
use uo2cb_control::{Client, Failure, Found, sockets_in};
use uo2cb_process::json_line;
use uo2cb_protocol::Request;
use uo2cb_sys::error::warn;
use uo2cb_sys::escape::escape_path;

use super::dlmfs::{Mode, Registration, Registry};
use super::lab_locks::LabLocks;
use crate::paths::{RESET_MARKER, RUNTIME_DIR};

/// How long rmdir(2) waits for a node that does not confirm the release.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct RegionPins {
    /// The path at which the node's daemon has mounted its configfs tree. It identifies the node.
    tree: PathBuf,
    /// The holds by region. Domains share them, because a node limits the number of its clients.
    holds: HashMap<String, Weak<Hold>>,
    /// The names of the nodes of this node's lab, and the locks that this sandbox shows to them.
    lab: Option<(Vec<String>, LabLocks)>,
}

impl RegionPins {
    pub(super) fn new(tree: PathBuf, lab: Option<(Vec<String>, LabLocks)>) -> Self {
        Self { tree, holds: HashMap::new(), lab }
    }

    /// Returns `None` if the node has exited.
    fn connect(&self) -> Option<Client> {
        let mut nodes = sockets_in(Path::new(RUNTIME_DIR)).into_iter().filter_map(Found::at);
        nodes.find(|node| node.is_at(&self.tree)).map(Found::client)
    }

    /// Returns the name of a node that may be in the domain of `lock`, and whose locks are unknown.
    fn unknown_node(&self, lock: &Path) -> Result<Option<String>, Failure> {
        let status = self.connect().ok_or(Failure::Closed)?.state()?;
        let in_lab = |name: &String| self.lab.as_ref().is_some_and(|(names, _)| names.contains(name));

        // With local heartbeat, only the nodes of a region can be in the domain that is named after it.
        let is_global = status.cluster.as_ref().is_some_and(|cluster| cluster.global_heartbeat);
        let own_region = status.regions.iter().find(|region| !is_global && lock.starts_with(&region.name));
        let regions = own_region.map_or(&status.regions[..], std::slice::from_ref);
        let is_up = |num| regions.iter().flat_map(|region| &region.up).any(|up| Some(up.num) == num);

        let mut nodes = status.cluster.iter().flat_map(|cluster| &cluster.nodes);
        Ok(nodes
            .find(|node| !node.local && !in_lab(&node.name) && is_up(node.num))
            .map(|node| node.name.clone()))
    }

    /// Returns `None` if the node has no region that the domain would use.
    fn hold(&mut self, domain: &OsStr) -> Result<Option<Arc<Hold>>, Failure> {
        let Some(mut client) = self.connect() else { return Ok(None) };
        let status = client.state()?;
        let Some(cluster) = status.cluster.filter(|cluster| cluster.nodes.iter().any(|node| node.local))
        else {
            return Ok(None);
        };

        let is_global = cluster.global_heartbeat;
        let mut regions = status.regions.into_iter().map(|region| region.name);
        let Some(region) = regions.find(|name| is_global || domain == name.as_str()) else { return Ok(None) };

        self.holds.retain(|_, hold| hold.strong_count() > 0);
        if let Some(hold) = self.holds.get(&region).and_then(Weak::upgrade) {
            return Ok(Some(hold));
        }
        let hold = Arc::new(Hold::start(client, &region)?);
        self.holds.insert(region, Arc::downgrade(&hold));
        Ok(Some(hold))
    }
}

impl Registry for RegionPins {
    fn register(&mut self, domain: &OsStr) -> io::Result<Registration> {
        Ok(Box::new(self.hold(domain).map_err(|failure| io::Error::other(failure.to_string()))?))
    }

    fn convert(&mut self, lock: &Path, old: Option<Mode>, new: Option<Mode>) -> io::Result<()> {
        let locks = self.lab.as_ref().map(|(_, locks)| locks);
        let Some(higher) = new.filter(|_| new > old) else {
            if let Some(locks) = locks {
                locks.lower(lock, new);
            }
            return Ok(());
        };

        if !locks.map_or(Ok(true), |locks| locks.try_raise(lock, old, higher))? {
            return Err(Errno::AGAIN.into());
        }

        let errno = match self.unknown_node(lock) {
            Ok(None) => return Ok(()),
            Ok(Some(node)) => {
                let lock = escape_path(lock);
                warn(&format!(
                    "/dlm/{lock}: cannot tell whether {node} holds this lock; stop {node}, or use a lab"
                ));
                Errno::TXTBSY
            }
            Err(_) => Errno::IO,
        };
        if let Some(locks) = locks {
            locks.lower(lock, old);
        }
        Err(errno.into())
    }

    fn is_resetting(&self) -> bool {
        Path::new(RESET_MARKER).exists()
    }
}

/// A hold on a region. Dropping it waits until the node has released the region.
struct Hold {
    socket: UnixStream,
    /// Disconnects when the hold is released.
    ended: Mutex<Receiver<()>>,
}

impl Hold {
    fn start(mut client: Client, region: &str) -> Result<Self, Failure> {
        client.request(&Request::Hold { region: region.into(), priority: 0 })?;
        client.receive_line()?;
        client.disable_timeout()?;

        let socket = client.sender()?;
        let (running, ended) = mpsc::channel();
        thread::Builder::new().name("dlm-hold".into()).spawn(move || {
            // An error means that the node has exited, which also ends the hold.
            let _ = acknowledge_events(&mut client);
            drop(running);
        })?;
        Ok(Self { socket, ended: Mutex::new(ended) })
    }
}

/// Acknowledges each event until the region is released, because the node waits for its consumers.
fn acknowledge_events(client: &mut Client) -> Result<(), Failure> {
    loop {
        let line = client.receive_line()?;
        if line.released.is_some() {
            return Ok(());
        }
        if let Some(event) = line.event {
            client.send(&json!({"delivered": event.number}))?;
        }
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        if io::Write::write_all(&mut self.socket, json_line(&Request::Release).as_bytes()).is_ok() {
            let _ = self.ended.get_mut().recv_timeout(RELEASE_TIMEOUT);
        }
        let _ = self.socket.shutdown(Shutdown::Both);
    }
}
