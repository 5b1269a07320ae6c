//! Quorum decisions, the reasons for holds, and the log records of both.

use core::fmt;
use core::time::Duration;

use crate::ids::NodeNum;

/// The outcome of a quorum decision.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// Keep running.
    Stay,
    /// Fence: too few nodes are connected.
    FewerThanNeeded {
        /// The number of connected nodes that a quorum needs.
        needed: u32,
    },
    /// Fence: exactly half of the heartbeating nodes are connected, and that half lacks the lowest-numbered
    /// heartbeating node.
    HalfWithoutLowest,
}

/// A quorum decision and its inputs. It is displayed as the kernel's log message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Decision {
    /// The outcome.
    pub verdict: Verdict,
    /// How many nodes heartbeat, this one included.
    pub heartbeating: u32,
    /// How many nodes are connected, this one included.
    pub connected: u32,
    /// The heartbeating node with the lowest number.
    pub lowest: Option<NodeNum>,
    /// Whether the node `lowest` is connected.
    pub reachable: bool,
}

impl Decision {
    /// Whether this node must self-fence.
    pub fn must_fence(&self) -> bool {
        self.verdict != Verdict::Stay
    }
}

impl fmt::Display for Decision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { verdict, heartbeating, connected, lowest, reachable } = *self;
        // When no node heartbeats, the kernel prints `NodeNum::LIMIT` as the lowest node.
        let lowest = lowest.map_or(NodeNum::LIMIT, |lowest| lowest.get().into());
        match verdict {
            Verdict::Stay => {
                let reachable = if reachable { "reachable" } else { "unreachable" };
                write!(
                    f,
                    "not fencing this node, heartbeating: {heartbeating}, connected: {connected}, lowest: {lowest} \
                     ({reachable})"
                )
            }
            Verdict::FewerThanNeeded { needed } => write!(
                f,
                "fencing this node because it is only connected to {connected} nodes and {needed} is needed to make a \
                 quorum out of {heartbeating} heartbeating nodes"
            ),
            Verdict::HalfWithoutLowest => write!(
                f,
                "fencing this node because it is connected to a half-quorum of {connected} out of {heartbeating} nodes \
                 which doesn't include the lowest active node {lowest}"
            ),
        }
    }
}

/// The reason for a hold on a node. A hold delays all quorum decisions until the node's state is clear.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum HoldReason {
    /// The node is heartbeating but has not connected.
    NotConnected,
    /// The node is connected but not heartbeating.
    NotHeartbeating,
    /// The node's connection was lost or is idle.
    Lost,
}

impl fmt::Display for HoldReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NotConnected => "heartbeating but never connected",
            Self::NotHeartbeating => "connected but not heartbeating",
            Self::Lost => "heartbeating but the connection is lost or idle",
        })
    }
}

/// A log record from quorum.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum QuorumNote {
    /// A decision.
    Decided(Decision),
    /// A node has been on hold for unusually long. The hold blocks all decisions until it is cleared.
    HeldTooLong {
        /// The node.
        node: NodeNum,
        /// The duration of the hold so far.
        held: Duration,
        /// The reason for the hold.
        why: HoldReason,
        /// Whether a decision is pending.
        pending: bool,
    },
    /// A hold was set on a node.
    Held {
        /// The node.
        node: NodeNum,
        /// The reason for the hold.
        why: HoldReason,
        /// How many nodes are on hold now.
        total: usize,
    },
    /// The hold on a node was cleared.
    Free {
        /// The node.
        node: NodeNum,
        /// How many nodes are still on hold.
        total: usize,
    },
    /// A debug message in the kernel's format. The fields are the name of the kernel function, the affected
    /// node, and a node count. Depending on the function, the count is of heartbeating nodes, connected nodes
    /// or nodes on hold.
    CountChanged(&'static str, NodeNum, usize),
}

impl fmt::Display for QuorumNote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Decided(decision) => decision.fmt(f),
            Self::HeldTooLong { node, held, why, pending } => {
                let waits =
                    if *pending { "a quorum decision is pending" } else { "quorum decisions are blocked" };
                write!(f, "quorum hold on node {node} has lasted {} s ({why}); {waits}", held.as_secs())
            }
            Self::Held { node, why, total } => {
                write!(f, "quorum hold set on node {node} ({why}), {total} total")
            }
            Self::Free { node, total } => write!(f, "quorum hold released on node {node}, {total} total"),
            Self::CountChanged(what, node, total) => write!(f, "{what} node {node}, {total} total"),
        }
    }
}
