//! The types that o2net exchanges with the driver and with the rest of the engine.

use alloc::vec::Vec;
use core::fmt;

use super::net_wire::{MessageKind, SystemStatus, Ticket};
use crate::address::Address;
use crate::error::Errno;
use crate::ids::{ConnectionId, ItemId, NodeNum};

/// A socket operation for the driver. The driver performs it without blocking, and reports the results as
/// [`NetEvent`]s.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum NetRequest {
    /// Connect to another node from this node's address and an ephemeral port. Completes with
    /// [`NetEvent::Connected`] or [`NetEvent::Closed`].
    Connect {
        /// The id of the new connection.
        connection: ConnectionId,
        /// This node's address.
        from: Address,
        /// The other node's address.
        to: Address,
        /// The other node's port.
        port: u16,
    },
    /// Append these bytes to the stream. If the driver's send buffer overflows because the peer is not
    /// reading, the driver closes the connection with [`CloseCause::Full`].
    Send {
        /// The connection.
        connection: ConnectionId,
        /// The bytes to be sent.
        bytes: Vec<u8>,
    },
    /// Close the connection. The driver flushes the data that it can send without blocking, and reports no
    /// further events for the connection.
    Close(ConnectionId),
}

/// A socket event that the driver reports.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NetEvent<'a> {
    /// A connection has been accepted.
    Accepted {
        /// The connection's id. It must be a new [`ConnectionId::Accepted`].
        connection: ConnectionId,
        /// The other end's address.
        from: Address,
        /// The other end's port.
        port: u16,
    },
    /// An attempt to connect has succeeded.
    Connected {
        /// The connection.
        connection: ConnectionId,
        /// This node's port, chosen by the system.
        port: u16,
    },
    /// Bytes were received. They can be any fragment of the stream.
    Received(ConnectionId, &'a [u8]),
    /// The connection was lost or could not be established. The driver has closed the socket.
    Closed(ConnectionId, CloseCause),
}

impl NetEvent<'_> {
    pub(crate) fn connection(&self) -> ConnectionId {
        match *self {
            Self::Accepted { connection, .. }
            | Self::Connected { connection, .. }
            | Self::Received(connection, _)
            | Self::Closed(connection, _) => connection,
        }
    }
}

/// How a connection ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CloseCause {
    /// The attempt failed before any packet was sent, for example because the socket could not be created or
    /// bound, or there is no route.
    NotTried(Errno),
    /// Refused, unreachable, or reset.
    Reset(Errno),
    /// The peer closed its side of the connection.
    Ended,
    /// The send buffer overflowed because the peer is not reading.
    Full,
}

/// A change in the connection to a node, as reported to quorum.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ConnectionEdge {
    /// The connection was established, or a message arrived on an idle connection.
    Up,
    /// The connection was lost, or its idle timeout expired.
    Error,
    /// The quorum delay after an error has expired, and the node is still heartbeating.
    StillUp,
}

/// A request received from another node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Incoming {
    /// The handler of the request.
    pub user: Handler,
    /// The connection on which the request arrived and on which the reply is sent.
    pub connection: ConnectionId,
    /// The node that sent it.
    pub from: NodeNum,
    /// The message type and key.
    pub kind: MessageKind,
    /// The header fields to copy into the reply, so that the sending node can match the reply to this
    /// request.
    pub ticket: Ticket,
    /// The payload, which is no longer than the handler's registered limit.
    pub payload: Vec<u8>,
}

/// A request to be sent.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Outgoing {
    /// The local component that sends the request and receives its result.
    pub user: Handler,
    /// The destination node.
    pub to: NodeNum,
    /// The message type and key.
    pub kind: MessageKind,
    /// The payload.
    pub payload: Vec<u8>,
}

/// A component of the engine that sends and handles messages. A new component needs a variant here, and a
/// match arm where the engine dispatches messages.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Handler {
    /// A disk heartbeat region, which exchanges messages to negotiate its write timeout.
    Region(ItemId),
}

/// The reason that a request failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum SendError {
    /// There is no connection.
    NotConnected,
    /// Too many requests are outstanding, or the payload is too long.
    OverLimit,
    /// The peer did not pass the request to a handler, or the peer died.
    System(SystemStatus),
}

impl SendError {
    /// The errno that the kernel uses for this error (`o2net_sys_err_to_errno`).
    pub fn errno(self) -> Errno {
        match self {
            Self::NotConnected => Errno::ENOTCONN,
            Self::OverLimit => Errno::ENOBUFS,
            Self::System(SystemStatus::NoHandler) => Errno::ENOPROTOOPT,
            Self::System(SystemStatus::Overflow) => Errno::EOVERFLOW,
            Self::System(SystemStatus::Died) => Errno::EHOSTDOWN,
            Self::System(SystemStatus::Ok | SystemStatus::Other(_)) => Errno::EINVAL,
        }
    }
}

impl fmt::Display for SendError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The kernel's log messages print the negative errno.
        write!(f, "-{}", self.errno().0)
    }
}
