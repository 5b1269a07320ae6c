//! Passes a node's up and down events to the lock table.
//!
//! An event is acknowledged after the table has handled it. When `rm` of a symlink returns, the locks are thus free.

use std::path::PathBuf;

use serde_json::json;
use uo2cb_control::{Client, Failure};
use uo2cb_process::spawn;
use uo2cb_protocol::{Edge, NodeRef, Request};
use uo2cb_sandbox::lock_table::View;

pub(super) struct ViewWatch<F> {
    /// The node's control socket.
    pub(super) socket: PathBuf,
    /// A node's number in the lab is its position here, counted from 1. Its number in a tree may differ.
    pub(super) names: Vec<String>,
    pub(super) report: F,
}

impl<F: Fn(View) + Send + 'static> ViewWatch<F> {
    /// Reports the current view, and returns whether a thread now reports each new one until the node exits.
    pub(super) fn start(self) -> bool {
        let Ok(first) = self.subscribe() else { return false };
        let run = move || {
            // The node disconnects a consumer that has been stopped for too long.
            let later = std::iter::from_fn(|| self.subscribe().ok());
            for (client, view) in std::iter::once(first).chain(later) {
                let _ = self.report_events(client, view);
            }
        };
        spawn("lock-views", run).is_ok()
    }

    fn subscribe(&self) -> Result<(Client, View), Failure> {
        let mut client = Client::connect(&self.socket)?;
        client.disable_timeout()?;
        client.request(&Request::Watch)?;
        let up = client.receive_line()?.watching.unwrap_or_default().up;

        let view: View = up.into_iter().filter_map(|up| Some((up.region, self.number(&up.node)?))).collect();
        (self.report)(view.clone());
        Ok((client, view))
    }

    fn report_events(&self, mut client: Client, mut view: View) -> Result<(), Failure> {
        loop {
            let Some(event) = client.receive_line()?.event else { continue };
            if let Some(node) = self.number(&event.node) {
                let entry = (event.region, node);
                if event.edge == Edge::Up {
                    view.insert(entry);
                } else {
                    view.remove(&entry);
                }
                (self.report)(view.clone());
            }
            client.send(&json!({"delivered": event.number}))?;
        }
    }

    fn number(&self, node: &NodeRef) -> Option<u8> {
        self.names.iter().zip(1..=u8::MAX).find(|(name, _)| **name == node.name).map(|(_, number)| number)
    }
}
