//! Quorum, which decides whether this node must self-fence after losing contact with live nodes (the kernel's
//! fs/ocfs2/cluster/quorum.c).
//!
//! Its only inputs are which nodes are heartbeating and which are connected. It is not used with the `user`
//! method, where userspace decides which nodes are alive.

mod stack_adapter;

pub use self::stack_adapter::{Hold, QuorumStatus};
pub(crate) use self::stack_adapter::{NodeChange, QuorumAdapter};
use crate::ids::{NodeNum, NodeSet};
pub use crate::messages::quorum_decision::{Decision, HoldReason, QuorumNote, Verdict};

/// The heartbeat and connection state of all nodes.
///
/// A node is on hold while its state is ambiguous, meaning that it is heartbeating but not connected, or
/// connected but not heartbeating. A decision waits until no node is on hold.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Quorum {
    local: NodeNum,
    /// Nodes that heartbeat, this one included.
    heartbeating: NodeSet,
    /// Nodes that are connected, this one included while it listens.
    connected: NodeSet,
    held: NodeSet,
    /// Whether a decision has been requested but not made yet.
    pending: bool,
    /// Whether `decide` should try to make the pending decision. Clearing a hold sets this flag if `pending`
    /// is set.
    decision_due: bool,
}

impl Quorum {
    pub(crate) fn new(local: NodeNum) -> Self {
        let empty = NodeSet::EMPTY;
        Self {
            local,
            heartbeating: empty,
            connected: empty,
            held: empty,
            pending: false,
            decision_due: false,
        }
    }

    /// `o2quo_hb_up` in the kernel.
    pub(crate) fn heartbeat_up(&mut self, node: NodeNum) {
        self.heartbeating.insert(node);
        self.hold_unless(node, self.connected.contains(node));
    }

    /// `o2quo_hb_down` in the kernel.
    pub(crate) fn heartbeat_down(&mut self, node: NodeNum) {
        self.heartbeating.remove(node);
        self.clear_hold(node);
    }

    /// Records that a node is connected, or that its idle connection is active again (`o2quo_conn_up`). The
    /// local node counts as connected while it is listening.
    pub(crate) fn connection_up(&mut self, node: NodeNum) {
        self.connected.insert(node);
        self.hold_unless(node, self.heartbeating.contains(node));
    }

    /// Records that the connection to a node was lost or is idle (`o2quo_conn_err`). It has no effect if the
    /// node was not connected.
    pub(crate) fn connection_error(&mut self, node: NodeNum) {
        if self.connected.remove(node) && self.heartbeating.contains(node) {
            self.held.insert(node);
        }
    }

    /// Requests a decision (`o2quo_hb_still_up`). Call this if the node is still heartbeating when its quorum
    /// delay expires.
    pub(crate) fn still_up(&mut self, node: NodeNum) {
        self.pending = true;
        self.clear_hold(node);
    }

    fn hold_unless(&mut self, node: NodeNum, unambiguous: bool) {
        if unambiguous {
            self.clear_hold(node);
        } else {
            self.held.insert(node);
        }
    }

    /// Clears the node's hold, so that `decide` can try to make a pending decision.
    ///
    /// Does nothing if the node is not on hold. This keeps repeated calls of [`still_up`](Self::still_up) for
    /// an idle node from causing one decision each.
    fn clear_hold(&mut self, node: NodeNum) {
        self.decision_due |= self.held.remove(node) && self.pending;
    }

    /// Makes the pending decision if the last hold has been cleared. Call this only after all simultaneous
    /// changes have been reported. Several nodes can die in one heartbeat cycle, and a decision that still
    /// counted some of them could be wrong. The kernel likewise decides in a worker, after the heartbeat
    /// thread has reported the deaths.
    #[must_use]
    pub(crate) fn decide(&mut self) -> Option<Decision> {
        if !core::mem::take(&mut self.decision_due) || !self.held.is_empty() {
            return None;
        }
        self.pending = false;
        Some(self.make_decision())
    }

    /// `o2quo_make_decision` in the kernel.
    fn make_decision(&self) -> Decision {
        let heartbeating = self.heartbeating.len() as u32;
        let connected = self.connected.len() as u32;
        let lowest = self.heartbeating.iter().next();
        let reachable = lowest.is_some_and(|lowest| self.connected.contains(lowest));
        let alone = !self.heartbeating.contains(self.local) || heartbeating == 1;
        let needed = heartbeating.div_ceil(2);
        let verdict = if alone || connected > needed {
            Verdict::Stay
        } else if connected < needed {
            Verdict::FewerThanNeeded { needed }
        } else if heartbeating % 2 == 0 && !reachable {
            Verdict::HalfWithoutLowest
        } else {
            Verdict::Stay
        };
        Decision { verdict, heartbeating, connected, lowest, reachable }
    }
}

#[cfg(test)]
mod tests;

#[doc(hidden)]
pub use crate::old_names::quorum::*;
