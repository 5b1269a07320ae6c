//! The status of a peer. It is informational only, and no decision depends on it.

use super::{ConnectionPhase, Peer, PeerTimer};
use crate::ids::{ConnectionId, NodeNum};
use crate::messages::net_wire::MessageKind;
use crate::time::Instant;

/// The state of the connection to a peer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PeerPhase {
    /// There is no connection yet.
    None,
    /// An outbound connection attempt is in progress.
    Connecting,
    /// The TCP connection is established, but the peer's handshake has not arrived yet.
    Handshake,
    /// The handshake succeeded.
    Connected,
    /// The handshake succeeded, but no message has arrived for the idle timeout.
    Silent,
    /// The connection was lost or its handshake was rejected. The next attempt follows after the idle
    /// timeout.
    Lost,
}

/// Counts the requests to and from a peer, without keepalives.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Counters {
    /// Requests that were sent.
    pub sent: u64,
    /// Requests that were received and passed to a handler.
    pub received: u64,
    /// The last request that was received and passed to a handler.
    pub last: Option<Message>,
}

/// A request that was handled.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Message {
    /// The message type and key.
    pub kind: MessageKind,
    /// The time of arrival.
    pub at: Instant,
}

/// A node that heartbeats, and the connection to it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PeerStatus {
    /// The peer's node number.
    pub num: NodeNum,
    /// The state of the connection.
    pub phase: PeerPhase,
    /// `true` for an outbound connection, `false` for an inbound one, and `None` if there is no connection.
    pub is_outbound: Option<bool>,
    /// The time at which the connection entered this phase.
    pub since: Option<Instant>,
    /// The time at which the last message arrived.
    pub last_received: Option<Instant>,
    /// The time at which the idle timer was last restarted.
    pub idle_since: Option<Instant>,
    /// The ephemeral source port. It is this node's port for an outbound connection, and the peer's port for
    /// an inbound one.
    pub port: Option<u16>,
    /// The number of received bytes that do not yet form a complete message.
    pub inbox: usize,
    /// The time at which a quorum decision will be requested, unless a message arrives first.
    pub decision_at: Option<Instant>,
    /// The number of requests that are queued or awaiting a reply.
    pub requests: usize,
    /// How many requests were sent and handled.
    pub counters: Counters,
}

impl Peer {
    pub(in crate::net) fn status(&self) -> PeerStatus {
        let phase = match &self.connection {
            None if self.has_persistent_error => PeerPhase::Lost,
            None => PeerPhase::None,
            Some(connection) => match connection.phase {
                ConnectionPhase::Connecting => PeerPhase::Connecting,
                ConnectionPhase::Handshake => PeerPhase::Handshake,
                ConnectionPhase::Established if self.timed_out => PeerPhase::Silent,
                ConnectionPhase::Established => PeerPhase::Connected,
            },
        };

        let connection = self.connection.as_ref();
        let established = self.established_connection();
        // The quorum delay keeps running after a reconnect, but is not shown then.
        let decision_at =
            if phase == PeerPhase::Connected { None } else { self.timers.get(PeerTimer::StillUp) };

        PeerStatus {
            num: self.num,
            phase,
            is_outbound: connection.map(|connection| matches!(connection.id, ConnectionId::Made(_))),
            since: connection.map(|connection| connection.since),
            last_received: established.map(|connection| connection.last_received),
            idle_since: established.map(|connection| connection.idle_since),
            port: connection.map(|connection| connection.port),
            inbox: connection.map_or(0, |connection| connection.inbox.len()),
            decision_at,
            requests: self.requests.len(),
            counters: self.counters,
        }
    }
}
