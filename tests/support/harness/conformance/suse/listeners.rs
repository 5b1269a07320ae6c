//! The consumers of a replay. They stand for the callbacks that were registered in SUSE's kernel.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write as _;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use parking_lot::Mutex;
use uo2cb::protocol::{Event, Request, Status};
use uo2cb_control::{Client, Failure};

use crate::guest::Error;

pub(super) type NodeNumbers = BTreeSet<u8>;
/// The live nodes of each region that has any.
pub(super) type Members = BTreeMap<String, NodeNumbers>;

pub(super) fn members(status: &Status) -> Members {
    let mut members = Members::new();
    for region in status.regions.iter().filter(|region| !region.up.is_empty()) {
        members.insert(region.name.clone(), region.up.iter().map(|node| node.num).collect());
    }
    members
}

/// The delivery of one event to one listener.
pub(super) struct Callback {
    pub(super) listener: String,
    pub(super) event: Event,
    /// The members before the listener acknowledged the event.
    pub(super) members: Members,
}

struct Listener {
    sender: UnixStream,
    thread: JoinHandle<Result<(), Failure>>,
}

pub(super) struct Listeners {
    socket: PathBuf,
    registered: BTreeMap<String, Listener>,
    callbacks: Arc<Mutex<Vec<Callback>>>,
}

impl Listeners {
    pub(super) fn new(socket: &Path) -> Self {
        Self { socket: socket.to_owned(), registered: BTreeMap::new(), callbacks: Arc::default() }
    }

    /// Returns the nodes that are up for the new listener.
    pub(super) fn register(&mut self, id: &str, request: &Request<'_>) -> Result<NodeNumbers, Failure> {
        let mut client = Client::connect(&self.socket)?;
        client.request(request)?;
        let first = client.receive_line()?;
        let up = first.holding.map(|holding| holding.up).or(first.watching.map(|watching| watching.up));

        let sender = client.sender()?;
        let listener = id.to_owned();
        let callbacks = Arc::clone(&self.callbacks);
        let thread = thread::spawn(move || record_callbacks(client, &listener, &callbacks));
        self.registered.insert(id.to_owned(), Listener { sender, thread });

        Ok(up.iter().flatten().map(|up| up.node.num).collect())
    }

    pub(super) fn contains(&self, id: &str) -> bool {
        self.registered.contains_key(id)
    }

    /// Returns once the node has dropped the listener.
    pub(super) fn release(&mut self, id: &str) -> Result<(), Error> {
        let Listener { mut sender, thread } = self.registered.remove(id).ok_or("no such listener")?;
        sender.write_all(format!("{}\n", serde_json::to_string(&Request::Release)?).as_bytes())?;
        Ok(thread.join().map_err(|_| "the listener has panicked")??)
    }

    pub(super) fn release_all(&mut self) -> Result<(), Error> {
        while let Some(id) = self.registered.keys().next().cloned() {
            self.release(&id)?;
        }
        Ok(())
    }

    /// The callbacks since the last call, in the order of their delivery.
    pub(super) fn take_callbacks(&self) -> Vec<Callback> {
        std::mem::take(&mut self.callbacks.lock())
    }
}

fn record_callbacks(
    mut client: Client,
    listener: &str,
    callbacks: &Mutex<Vec<Callback>>,
) -> Result<(), Failure> {
    let mut observer = Client::connect(client.socket())?;
    client.disable_timeout()?;

    loop {
        let line = client.receive_line()?;
        if line.released.is_some() {
            return Ok(());
        }
        let Some(event) = line.event else { continue };

        let acknowledgment = serde_json::json!({"delivered": event.number});
        let members = members(&observer.state()?);
        callbacks.lock().push(Callback { listener: listener.to_owned(), event, members });
        client.send(&acknowledgment)?;
    }
}
