//! Connects the domains of /dlm to the node and to the lock table.

use std::collections::{HashMap, HashSet};
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::thread;

use parking_lot::Mutex;
use uo2cb_control::{Client, Failure, Found, sockets_in};
use uo2cb_protocol::{Edge, Event, Watching};

use super::events;
use super::region_pins::Hold;
use super::table::Request;
use super::table_link::TableLink;
use crate::paths::RUNTIME_DIR;

/// The lab of a sandbox's node.
pub(super) struct Lab {
    /// The number of the sandbox's node.
    pub(super) node: u8,
    /// The names of all nodes.
    pub(super) nodes: Vec<String>,
}

type Strangers = HashSet<(Option<String>, String)>;

pub(super) struct Cluster {
    /// The path at which the node's daemon has mounted its configfs tree. It identifies the node.
    tree: PathBuf,
    /// The control socket at which the node was last found.
    socket: Option<PathBuf>,
    lab: Option<Lab>,
    /// Most sandboxes never create a domain, so the first one connects.
    table: Option<TableLink>,
    /// The holds by region. Domains share them, because a node limits the number of its clients.
    holds: HashMap<String, Weak<Hold>>,
    /// The other nodes that are up and outside the lab, each with its region. A thread keeps this current while it lives.
    strangers: Weak<Mutex<Strangers>>,
}

/// What a domain needs for as long as it exists. Dropping it waits until the node has released the region.
pub(super) struct Membership {
    pub(super) table: TableLink,
    _hold: Option<Arc<Hold>>,
}

impl Cluster {
    pub(super) fn new(tree: PathBuf, lab: Option<Lab>) -> Self {
        Self { tree, socket: None, lab, table: None, holds: HashMap::new(), strangers: Weak::new() }
    }

    pub(super) fn join(&mut self, domain: &OsStr) -> Result<Membership, Failure> {
        let hold = self.hold(domain)?;
        let table = match (&self.table, &self.lab) {
            (Some(table), _) => table.clone(),
            (None, Some(lab)) => self.table.insert(TableLink::to_lab(lab.node)?).clone(),
            (None, None) => self.table.insert(TableLink::own()).clone(),
        };

        table.ask(Request::Join(domain.into())).map_err(std::io::Error::from_raw_os_error)?;
        Ok(Membership { table, _hold: hold })
    }

    /// Returns `None` if the node has exited.
    fn connect(&mut self) -> Option<Client> {
        let client =
            self.socket.as_deref().and_then(|socket| Client::connect(socket).ok()).or_else(|| {
                let mut nodes = sockets_in(Path::new(RUNTIME_DIR)).into_iter().filter_map(Found::at);
                let client = nodes.find(|node| node.is_at(&self.tree))?.client();
                self.socket = Some(client.socket().into());
                Some(client)
            })?;

        // A lab pauses this process together with the node.
        if self.lab.is_some() {
            client.disable_timeout().ok()?;
        }
        Some(client)
    }

    fn watch_strangers(&mut self) -> Result<Arc<Mutex<Strangers>>, Failure> {
        let mut client = self.connect().ok_or(Failure::Closed)?;
        let Watching { node, up, .. } = events::watch(&mut client)?;
        let known = self.lab.iter().flat_map(|lab| lab.nodes.clone()).chain(node.map(|local| local.name));
        let known = Vec::from_iter(known);

        let up = up.into_iter().map(|up| (up.region, up.node.name)).filter(|(_, name)| !known.contains(name));
        let strangers = Arc::new(Mutex::new(Strangers::from_iter(up)));
        self.strangers = Arc::downgrade(&strangers);

        let current = Arc::clone(&strangers);
        let update = move |event: Event| {
            let link = (event.region, event.node.name);
            if event.edge == Edge::Up && !known.contains(&link.1) {
                current.lock().insert(link);
            } else {
                current.lock().remove(&link);
            }
        };
        thread::Builder::new()
            .name("dlm-watch".into())
            .spawn(move || events::acknowledge(&mut client, update))?;
        Ok(strangers)
    }

    /// Returns the name of a node that may be in `domain`, and whose locks are unknown.
    pub(super) fn unknown_node(&mut self, domain: &OsStr) -> Result<Option<String>, Failure> {
        if self.strangers.upgrade().map_or_else(|| self.watch_strangers(), Ok)?.lock().is_empty() {
            return Ok(None);
        }

        let status = self.connect().ok_or(Failure::Closed)?.state()?;
        let in_lab = |name: &String| self.lab.as_ref().is_some_and(|lab| lab.nodes.contains(name));

        // With local heartbeat, only the nodes of a region can be in the domain that is named after it.
        let is_global = status.cluster.as_ref().is_some_and(|cluster| cluster.global_heartbeat);
        let own_region = status.regions.iter().find(|region| !is_global && domain == region.name.as_str());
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
