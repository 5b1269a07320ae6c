//! Passes a lab node's up and down events to the lock table.
//!
//! An event is acknowledged after the table has handled it. When `rm` of a symlink returns, the locks are thus free.

use std::io;
use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::thread;

use parking_lot::Mutex;
use serde_json::json;
use uo2cb_control::{Client, Failure};
use uo2cb_protocol::{Edge, NodeRef};

use super::table::{Request, View};
use super::table_link::TableLink;

/// Reports the events until it is dropped.
pub(super) struct ViewReporter {
    /// The current connection to the node.
    socket: Mutex<UnixStream>,
}

struct Watch {
    table: TableLink,
    /// A node's number in the lab is its position here, counted from 1. Its number in the tree may differ.
    lab_nodes: Vec<String>,
    view: View,
}

impl ViewReporter {
    /// Returns when the table has the current view. `socket` is the node's control socket.
    pub(super) fn start(
        socket: PathBuf,
        table: TableLink,
        lab_nodes: Vec<String>,
    ) -> Result<Arc<Self>, Failure> {
        let mut watch = Watch { table, lab_nodes, view: View::new() };
        let client = watch.subscribe(&socket)?;
        let reporter = Arc::new(Self { socket: Mutex::new(client.sender()?) });

        let owner = Arc::downgrade(&reporter);
        // An error means that the node has exited.
        thread::Builder::new().name("dlm-events".into()).spawn(move || watch.run(client, &socket, &owner))?;
        Ok(reporter)
    }
}

impl Drop for ViewReporter {
    fn drop(&mut self) {
        let _ = self.socket.get_mut().shutdown(Shutdown::Both);
    }
}

impl Watch {
    fn run(&mut self, mut client: Client, socket: &Path, owner: &Weak<ViewReporter>) -> Result<(), Failure> {
        loop {
            // The node disconnects a consumer that has been stopped for too long.
            let _ = self.report_events(&mut client);
            let Some(reporter) = owner.upgrade() else { return Ok(()) };
            client = self.subscribe(socket)?;
            *reporter.socket.lock() = client.sender()?;
        }
    }

    fn subscribe(&mut self, socket: &Path) -> Result<Client, Failure> {
        let mut client = Client::connect(socket)?;
        client.request(&uo2cb_protocol::Request::Watch)?;
        let up = client.receive_line()?.watching.unwrap_or_default().up;
        client.disable_timeout()?;

        self.view = up.into_iter().filter_map(|up| Some((up.region, self.number(&up.node)?))).collect();
        self.report()?;
        Ok(client)
    }

    fn report_events(&mut self, client: &mut Client) -> Result<(), Failure> {
        loop {
            let Some(event) = client.receive_line()?.event else { continue };
            if let Some(node) = self.number(&event.node) {
                let entry = (event.region, node);
                if event.edge == Edge::Up {
                    self.view.insert(entry);
                } else {
                    self.view.remove(&entry);
                }
                self.report()?;
            }
            client.send(&json!({"delivered": event.number}))?;
        }
    }

    fn number(&self, node: &NodeRef) -> Option<u8> {
        self.lab_nodes.iter().zip(1..=u8::MAX).find(|(name, _)| **name == node.name).map(|(_, number)| number)
    }

    fn report(&self) -> io::Result<()> {
        self.table.ask(Request::View(self.view.clone())).map(drop).map_err(io::Error::from_raw_os_error)
    }
}
