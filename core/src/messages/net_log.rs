//! Log records of o2net. Where the kernel logs the same event, the text matches the kernel's.

use core::fmt;
use core::time::Duration;

use super::net_io::CloseCause;
use super::net_wire::{Mismatch, ProtocolError};
use crate::address::Address;
use crate::entry_name::Name;
use crate::ids::{ItemId, NodeNum};

/// A node's identity and address, displayed in the kernel's log format.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Endpoint {
    /// The node's configfs directory.
    pub(crate) id: ItemId,
    /// The node's name.
    pub name: Name,
    /// The node number.
    pub num: NodeNum,
    /// The configured address.
    pub address: Address,
    /// The configured port.
    pub port: u16,
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, num, address, port, .. } = self;
        write!(f, "node {name} (num {num}) at {address}:{port}")
    }
}

/// A log record about a connection.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum NetNote {
    /// An outbound connection completed its handshake. The number is the local source port.
    Connected(Endpoint, u16),
    /// An inbound connection completed its handshake. The number is the peer's source port.
    Accepted(Endpoint, u16),
    /// An established connection was lost.
    NotConnected(Endpoint),
    /// A connection was closed, or an attempt to connect failed.
    Closed(Endpoint, CloseCause),
    /// The peer's handshake was rejected.
    Mismatch(Endpoint, Mismatch),
    /// The peer sent bytes that are not a valid message.
    Broken(Endpoint, ProtocolError),
    /// No message has arrived for half of the idle timeout.
    HalfIdle(Endpoint, Duration),
    /// No message has arrived for the idle timeout.
    Idle(Endpoint, Duration),
    /// No connection was established within this time after the first attempt.
    NotEstablished(NodeNum, Duration),
    /// An inbound connection was rejected before the handshake.
    Rejected(RejectReason),
    /// A timeout could not be changed because connected peers have agreed to it. The fields are the timeout's
    /// name and the number of peers.
    TimeoutChangeRefused(&'static str, u32),
}

/// Formats seconds and milliseconds as the kernel does, without zero-padding the milliseconds.
struct Seconds(Duration);

impl fmt::Display for Seconds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.0.as_secs(), self.0.subsec_millis())
    }
}

impl fmt::Display for NetNote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Connected(node, _) => write!(f, "Connected to {node}"),
            Self::Accepted(node, _) => write!(f, "Accepted connection from {node}"),
            Self::NotConnected(node) => write!(f, "No longer connected to {node}"),
            Self::Closed(node, CloseCause::NotTried(errno)) => {
                write!(f, "Connect attempt to {node} failed with errno -{}", errno.0)
            }
            // State 7 is TCP_CLOSE, state 8 is TCP_CLOSE_WAIT.
            Self::Closed(node, CloseCause::Reset(_)) => write!(f, "Connection to {node} shutdown, state 7"),
            Self::Closed(node, CloseCause::Ended) => write!(f, "Connection to {node} shutdown, state 8"),
            Self::Closed(node, CloseCause::Full) => {
                write!(f, "Connection to {node} closed: the peer is not reading its socket")
            }
            Self::Mismatch(node, mismatch) => write!(f, "{node} {mismatch}"),
            Self::Broken(node, error) => write!(f, "Connection to {node} closed: {error}"),
            Self::HalfIdle(node, silent) => {
                let secs = Seconds(*silent);
                write!(f, "Connection to {node} has been silent for {secs} secs (half of the idle timeout)")
            }
            Self::Idle(node, silent) => {
                write!(f, "Connection to {node} has been idle for {} secs.", Seconds(*silent))
            }
            Self::NotEstablished(num, idle) => write!(
                f,
                "No connection established with node {num} after {} seconds, check network and cluster configuration.",
                Seconds(*idle)
            ),
            Self::Rejected(reason) => reason.fmt(f),
            Self::TimeoutChangeRefused(what, peers) => write!(
                f,
                "cannot change {what} after the first peer has agreed to it.  {peers} connected peers"
            ),
        }
    }
}

/// The reason that an inbound connection is rejected before the handshake (`o2net_accept_one`).
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RejectReason {
    /// No configured node has this address.
    Unknown {
        /// The source address.
        from: Address,
        /// The source port.
        port: u16,
    },
    /// The peer's node number is too low. Of two nodes, only the one with the higher number may connect.
    Lower {
        /// This node.
        own: Endpoint,
        /// The other node.
        node: Endpoint,
        /// The peer's source port.
        port: u16,
    },
    /// The peer is not heartbeating.
    NotHeartbeating {
        /// The other node.
        node: Endpoint,
        /// The peer's source port.
        port: u16,
    },
    /// The peer already has a connection.
    Second {
        /// The other node.
        node: Endpoint,
        /// The peer's source port.
        port: u16,
    },
}

impl fmt::Display for RejectReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown { from, port } => {
                write!(f, "Attempt to connect from unknown node at {from}:{port}")
            }
            Self::Lower { own, node, port } => write!(
                f,
                "Unexpected connect attempt seen at node '{}' ({}, {}:{}) from node '{}' ({}, {}:{port})",
                own.name, own.num, own.address, own.port, node.name, node.num, node.address
            ),
            Self::NotHeartbeating { node, port } => write!(
                f,
                "attempt to connect from node '{}' at {}:{port} but it isn't heartbeating",
                node.name, node.address
            ),
            Self::Second { node, port } => write!(
                f,
                "Attempt to connect from node '{}' at {}:{port} but it already has an open connection",
                node.name, node.address
            ),
        }
    }
}
