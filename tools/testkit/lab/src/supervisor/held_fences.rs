//! Holds a fence request before or after it takes effect, for the faults at actions.

use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

use serde_json::Value;
use uo2cb_fast_clock::unix_now;
use uo2cb_process::daemonize::is_peer_closed;
use uo2cb_process::json_server::reply;

use super::Supervisor;
use super::action_faults::Hit;
use super::node::Node;
use crate::rpc::NodeAction;

pub(super) struct HeldFence {
    fault_number: usize,
    until: Instant,
    client: UnixStream,
    stage: Stage,
}

pub(super) enum Stage {
    /// The node has yet to be killed.
    Request {
        node: u8,
        after_ms: Option<u64>,
    },
    Reply(Value),
}

impl Supervisor {
    /// Holds the client of a kill of the node `victim` if a fault asks for that. Otherwise gives the client back.
    pub(super) fn hold_fence(&mut self, victim: u8, client: UnixStream, stage: Stage) -> Option<UnixStream> {
        let is_after = matches!(stage, Stage::Reply(_));
        if !self.schedule.has_fault_at_fence(is_after) {
            return Some(client);
        }

        // A node's own reset is not an action, because nothing can come between it and its effect.
        let by = self.fencing_node(NodeAction::Kill, victim, &client).filter(|by| *by != victim);
        let Some(by) = self.nodes.iter().find(|node| Some(node.num) == by).map(Node::incarnation) else {
            return Some(client);
        };
        let Some((number, time)) = self.schedule.fault_at_fence(by.0, is_after) else { return Some(client) };

        self.held_fences.push(HeldFence {
            fault_number: number,
            until: Instant::now() + time,
            client,
            stage,
        });
        self.handle_hit(Hit { number, incarnation: by, time: unix_now(None).into(), keep_rule: None });
        None
    }

    pub(super) fn end_fence_holds(&mut self, fault_number: usize) {
        for held in self.held_fences.iter_mut().filter(|held| held.fault_number == fault_number) {
            held.until = Instant::now();
        }
    }

    pub(super) fn next_fence_release(&self) -> Option<Duration> {
        self.held_fences.iter().map(|held| held.until.saturating_duration_since(Instant::now())).min()
    }

    /// Continues the requests whose time is up, unless their clients have been killed.
    pub(super) fn release_fences(&mut self) {
        while let Some(index) = self.held_fences.iter().position(|held| held.until <= Instant::now()) {
            let HeldFence { client, stage, .. } = self.held_fences.remove(index);
            match stage {
                _ if is_peer_closed(&client) => {}
                Stage::Request { node, after_ms } => {
                    self.handle_action(NodeAction::Kill, node, after_ms, client)
                }
                Stage::Reply(response) => reply(&client, &response),
            }
        }
    }
}
