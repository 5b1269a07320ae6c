//! Connects quorum to the stack. It forwards heartbeat and connection changes, logs holds and decisions, and
//! requests the fence.

use alloc::collections::BTreeMap;
use core::time::Duration;

use super::{Decision, HoldReason, Quorum, QuorumNote};
use crate::effect::{Effect, Effects};
use crate::fence::FenceReason;
use crate::ids::{NodeNum, NodeSet};
use crate::log_record::Note;
use crate::net::ConnectionEdge;
use crate::time::Instant;

/// A change in a node's heartbeat or connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum NodeChange {
    Up,
    Down,
    Connection(ConnectionEdge),
}

/// A quorum hold on a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Hold {
    /// The node.
    pub node: NodeNum,
    /// The time at which the hold was set.
    pub since: Instant,
    /// The reason for the hold.
    pub why: HoldReason,
}

/// The quorum state, which is active while this node is listening and its heartbeat method uses quorum.
#[derive(Debug, Default)]
pub(crate) struct QuorumAdapter {
    quorum: Option<Quorum>,
    /// The current holds, each with the time at which to warn that it has lasted too long. The time is `None`
    /// if the warning has been logged, or if the hold is on the local node.
    holds: BTreeMap<NodeNum, (Hold, Option<Instant>)>,
    last_decision: Option<(Instant, Decision)>,
}

impl QuorumAdapter {
    /// Activates quorum when this node starts listening (`o2net_start_listening`).
    pub(crate) fn start(
        &mut self,
        local: NodeNum,
        now: Instant,
        warn_after: Duration,
        effects: &mut Effects,
    ) {
        *self = Self { quorum: Some(Quorum::new(local)), ..Self::default() };
        self.change(local, NodeChange::Connection(ConnectionEdge::Up), now, warn_after, effects);
    }

    pub(crate) fn stop(&mut self) {
        *self = Self::default();
    }

    /// A hold that lasts longer than `warn_after` is logged as a warning.
    pub(crate) fn change(
        &mut self,
        node: NodeNum,
        change: NodeChange,
        now: Instant,
        warn_after: Duration,
        effects: &mut Effects,
    ) {
        let Some(quorum) = &mut self.quorum else { return };
        let held = quorum.held.contains(node);
        let (apply, kernel_fn, why): (fn(&mut Quorum, NodeNum), _, _) = match change {
            NodeChange::Up => (Quorum::heartbeat_up, "o2quo_hb_up", HoldReason::NotConnected),
            NodeChange::Down => (Quorum::heartbeat_down, "o2quo_hb_down", HoldReason::Lost),
            NodeChange::Connection(edge) => match edge {
                ConnectionEdge::Up => (Quorum::connection_up, "o2quo_conn_up", HoldReason::NotHeartbeating),
                ConnectionEdge::Error => (Quorum::connection_error, "o2quo_conn_err", HoldReason::Lost),
                ConnectionEdge::StillUp => (Quorum::still_up, "o2quo_hb_still_up", HoldReason::Lost),
            },
        };
        apply(quorum, node);
        let nodes = match change {
            NodeChange::Up | NodeChange::Down => quorum.heartbeating,
            NodeChange::Connection(_) => quorum.connected,
        };
        effects.note(Note::Quorum(QuorumNote::Moved(kernel_fn, node, nodes.len())));
        // The local node is on hold until its own heartbeat is seen. That is normal, so it causes no warning.
        let (local, total) = (node == quorum.local, quorum.held.len());
        let note = match (held, quorum.held.contains(node)) {
            (false, true) => {
                let warn_at = (!local).then(|| now.after(warn_after));
                self.holds.insert(node, (Hold { node, since: now, why }, warn_at));
                if local {
                    QuorumNote::Moved("o2quo_set_hold", node, total)
                } else {
                    QuorumNote::Held { node, why, total }
                }
            }
            (true, false) => {
                self.holds.remove(&node);
                if local {
                    QuorumNote::Moved("o2quo_clear_hold", node, total)
                } else {
                    QuorumNote::Free { node, total }
                }
            }
            (false, false) | (true, true) => return,
        };
        effects.note(Note::Quorum(note));
    }

    pub(crate) fn decide(&mut self, now: Instant, effects: &mut Effects) {
        let Some(decision) = self.quorum.as_mut().and_then(Quorum::decide) else { return };
        self.last_decision = Some((now, decision));
        effects.note(Note::Quorum(QuorumNote::Decided(decision)));
        if decision.must_fence() {
            effects.push(Effect::Fence(FenceReason::Quorum(decision)));
        }
    }

    /// Whether [`decide`](Self::decide) has anything to do.
    pub(crate) fn is_decision_due(&self) -> bool {
        self.quorum.as_ref().is_some_and(|quorum| quorum.decision_due)
    }

    /// Logs the holds that have lasted too long.
    pub(crate) fn timeout(&mut self, now: Instant, effects: &mut Effects) {
        let pending = self.quorum.is_some_and(|quorum| quorum.pending);
        for (Hold { node, since, why }, warn_at) in self.holds.values_mut() {
            if warn_at.take_if(|warn_at| *warn_at <= now).is_some() {
                let (node, held, why) = (*node, now.since(*since), *why);
                effects.note(Note::Quorum(QuorumNote::HeldTooLong { node, held, why, pending }));
            }
        }
    }

    pub(crate) fn next_timeout(&self) -> Option<Instant> {
        self.holds.values().filter_map(|(_, warn_at)| *warn_at).min()
    }

    /// Returns `None` while quorum is inactive.
    pub(crate) fn status(&self) -> Option<QuorumStatus> {
        let quorum = self.quorum?;
        Some(QuorumStatus {
            heartbeating: quorum.heartbeating,
            connected: quorum.connected,
            holds: self.holds.values().map(|(hold, _)| *hold).collect(),
            pending: quorum.pending,
            decided: self.last_decision,
        })
    }
}

/// A snapshot of quorum.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct QuorumStatus {
    /// Nodes that heartbeat, this one included.
    pub heartbeating: NodeSet,
    /// Nodes that are connected, this one included.
    pub connected: NodeSet,
    /// The current holds, which delay every decision.
    pub holds: alloc::vec::Vec<Hold>,
    /// Whether a decision is pending.
    pub pending: bool,
    /// The last decision.
    pub decided: Option<(Instant, Decision)>,
}
