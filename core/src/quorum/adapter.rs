//! Connects quorum to the engine. It forwards heartbeat and connection changes, logs holds and decisions, and
//! requests the fence.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use super::{Decision, HoldReason, Quorum, QuorumNote};
use crate::effect::{Effect, Effects};
use crate::fence::FenceReason;
use crate::ids::{NodeNum, NodeSet};
use crate::log_record::Note;
use crate::messages::net_io::ConnectionEdge;
use crate::time::Instant;

/// A change in a node's heartbeat or connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum NodeChange {
    Up,
    Down,
    Connection(ConnectionEdge),
}

impl NodeChange {
    /// The kernel function that handles this change. Debug messages name it.
    fn kernel_function(self) -> &'static str {
        match self {
            Self::Up => "o2quo_hb_up",
            Self::Down => "o2quo_hb_down",
            Self::Connection(ConnectionEdge::Up) => "o2quo_conn_up",
            Self::Connection(ConnectionEdge::Error) => "o2quo_conn_err",
            Self::Connection(ConnectionEdge::StillUp) => "o2quo_hb_still_up",
        }
    }

    /// The reason for the hold, if this change sets one.
    fn hold_reason(self) -> HoldReason {
        match self {
            Self::Up => HoldReason::NotConnected,
            Self::Connection(ConnectionEdge::Up) => HoldReason::NotHeartbeating,
            Self::Down | Self::Connection(ConnectionEdge::Error | ConnectionEdge::StillUp) => {
                HoldReason::Lost
            }
        }
    }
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

#[derive(Debug)]
struct TimedHold {
    hold: Hold,
    /// The time at which to warn that the hold has lasted too long. It is `None` if the warning has been
    /// logged, or if the hold is on the local node.
    warn_at: Option<Instant>,
}

/// The quorum state, which is active while this node is listening and its heartbeat method uses quorum.
#[derive(Debug, Default)]
pub(crate) struct QuorumAdapter {
    quorum: Option<Quorum>,
    holds: BTreeMap<NodeNum, TimedHold>,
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

    /// Passes a change to quorum, and logs it and the hold that it sets or clears. A hold that lasts longer
    /// than `warn_after` is logged as a warning.
    pub(crate) fn change(
        &mut self,
        node: NodeNum,
        change: NodeChange,
        now: Instant,
        warn_after: Duration,
        effects: &mut Effects,
    ) {
        let Some(quorum) = &mut self.quorum else { return };
        let was_held = quorum.held.contains(node);

        match change {
            NodeChange::Up => quorum.heartbeat_up(node),
            NodeChange::Down => quorum.heartbeat_down(node),
            NodeChange::Connection(ConnectionEdge::Up) => quorum.connection_up(node),
            NodeChange::Connection(ConnectionEdge::Error) => quorum.connection_error(node),
            NodeChange::Connection(ConnectionEdge::StillUp) => quorum.still_up(node),
        }

        let count = match change {
            NodeChange::Up | NodeChange::Down => quorum.heartbeating.len(),
            NodeChange::Connection(_) => quorum.connected.len(),
        };
        effects.note(Note::Quorum(QuorumNote::CountChanged(change.kernel_function(), node, count)));

        let is_held = quorum.held.contains(node);
        if is_held == was_held {
            return;
        }

        // The local node is on hold until its own heartbeat is seen. That is normal, so it causes no warning.
        let is_local = node == quorum.local;
        let total = quorum.held.len();
        let note = if is_held {
            let why = change.hold_reason();
            let warn_at = if is_local { None } else { Some(now.after(warn_after)) };
            self.holds.insert(node, TimedHold { hold: Hold { node, since: now, why }, warn_at });
            if is_local {
                QuorumNote::CountChanged("o2quo_set_hold", node, total)
            } else {
                QuorumNote::Held { node, why, total }
            }
        } else {
            self.holds.remove(&node);
            if is_local {
                QuorumNote::CountChanged("o2quo_clear_hold", node, total)
            } else {
                QuorumNote::Free { node, total }
            }
        };
        effects.note(Note::Quorum(note));
    }

    /// Makes the pending decision if it is due, and requests the fence if this node has no quorum.
    pub(crate) fn decide(&mut self, now: Instant, effects: &mut Effects) {
        let Some(quorum) = &mut self.quorum else { return };
        let Some(decision) = quorum.decide() else { return };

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

        for timed in self.holds.values_mut() {
            if timed.warn_at.is_some_and(|warn_at| warn_at <= now) {
                timed.warn_at = None;
                let Hold { node, since, why } = timed.hold;
                effects.note(Note::Quorum(QuorumNote::HeldTooLong {
                    node,
                    held: now.since(since),
                    why,
                    pending,
                }));
            }
        }
    }

    pub(crate) fn next_timeout(&self) -> Option<Instant> {
        self.holds.values().filter_map(|timed| timed.warn_at).min()
    }

    /// Returns `None` while quorum is inactive.
    pub(crate) fn status(&self) -> Option<QuorumStatus> {
        let quorum = self.quorum?;
        Some(QuorumStatus {
            heartbeating: quorum.heartbeating,
            connected: quorum.connected,
            holds: self.holds.values().map(|timed| timed.hold).collect(),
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
    pub holds: Vec<Hold>,
    /// Whether a decision is pending.
    pub pending: bool,
    /// The last decision.
    pub decided: Option<(Instant, Decision)>,
}
