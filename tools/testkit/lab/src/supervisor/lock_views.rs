//! Passes a node's up and down events to the lock table.
//!
//! An event is acknowledged after the table has handled it. When `rm` of a symlink returns, the locks are thus free.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use uo2cb_control::{Client, Failure};
use uo2cb_protocol::{Cause, Edge, NodeRef, Time};
use uo2cb_sandbox::lock_table::{Change, Link};
use uo2cb_sandbox::node_events;

pub(super) struct ViewWatch<F> {
    /// The node's control socket.
    pub(super) socket: PathBuf,
    /// A node's number in the lab is its position here, counted from 1. Its number in a tree may differ.
    pub(super) names: Vec<String>,
    /// When each node has last booted, on the lab's clock.
    pub(super) boot_times: BTreeMap<u8, Time>,
    pub(super) report: F,
}

impl<F: Fn(Change)> ViewWatch<F> {
    /// Reports the changes until the node exits. Drops `starting` once it has reported the current view.
    pub(super) fn run<T>(self, mut starting: Option<T>) {
        let mut view = BTreeSet::new();
        // The node disconnects a consumer that has been stopped for too long.
        while let Ok(mut client) = self.subscribe(&mut view) {
            drop(starting.take());
            node_events::acknowledge(&mut client, |event| {
                let Some(link) = self.link(event.region, &event.node) else { return };
                if event.edge == Edge::Up {
                    view.insert(link.clone());
                    return (self.report)(Change::Up(link));
                }
                view.remove(&link);
                if event.cause == Cause::Restarted {
                    (self.report)(Change::StaleUp(link.clone()));
                }
                (self.report)(if event.cause == Cause::Stopped {
                    Change::Forgotten(link)
                } else {
                    Change::Down(link)
                });
            });
        }
    }

    /// Reports how the current view differs from `view`, and replaces that.
    fn subscribe(&self, view: &mut BTreeSet<Link>) -> Result<Client, Failure> {
        let mut client = Client::connect(&self.socket)?;
        let mut old = std::mem::take(view);
        for up in node_events::watch(&mut client)?.up {
            let Some(link) = self.link(up.region, &up.node) else { continue };
            view.insert(link.clone());
            if !old.remove(&link) {
                let is_stale = self.boot_times.get(&link.1).is_some_and(|booted| up.since < *booted);
                (self.report)(if is_stale { Change::StaleUp(link) } else { Change::Up(link) });
            }
        }
        old.into_iter().map(Change::Down).for_each(&self.report);
        Ok(client)
    }

    fn link(&self, region: Option<String>, node: &NodeRef) -> Option<Link> {
        let (_, number) = self.names.iter().zip(1..=u8::MAX).find(|(name, _)| **name == node.name)?;
        Some((region, number))
    }
}
