//! The o2net wire format. Each side sends a handshake, followed by messages. All integers are big-endian.

use core::fmt;

/// Bytes of a handshake.
pub const HANDSHAKE_BYTES: usize = 32;
/// Bytes of a message's header.
pub const HEADER_BYTES: usize = 24;
/// The maximum payload size of a message (`O2NET_MAX_PAYLOAD_BYTES`).
pub const PAYLOAD_MAX: usize = 4096 - HEADER_BYTES;
/// The version of the protocol (`O2NET_PROTOCOL_VERSION`).
pub const VERSION: u64 = 11;
/// The connector id in the handshake. All nodes send the same value.
const CONNECTOR_ID: u64 = 1;

const MSG_MAGIC: u16 = 0xfa55;
const STATUS_MAGIC: u16 = 0xfa56;
const KEEP_REQ_MAGIC: u16 = 0xfa57;
const KEEP_RESP_MAGIC: u16 = 0xfa58;

/// The handshake that each side sends first.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Handshake {
    /// The version of the protocol.
    pub version: u64,
    /// The connector id. It is always 1, and the receiving node does not check it.
    pub connector: u64,
    /// The heartbeat write timeout in milliseconds, or 0 with the `user` method.
    pub heartbeat_timeout_ms: u32,
    /// The milliseconds without a complete message after which a connection is idle.
    pub idle_timeout_ms: u32,
    /// The milliseconds without a complete message after which a keepalive is sent.
    pub keepalive_delay_ms: u32,
    /// The milliseconds between two connection attempts. Nodes need not agree on this value.
    pub reconnect_delay_ms: u32,
}

impl Handshake {
    /// The handshake that this node sends.
    pub fn new(
        heartbeat_timeout_ms: u32,
        idle_timeout_ms: u32,
        keepalive_delay_ms: u32,
        reconnect_delay_ms: u32,
    ) -> Self {
        Self {
            version: VERSION,
            connector: CONNECTOR_ID,
            heartbeat_timeout_ms,
            idle_timeout_ms,
            keepalive_delay_ms,
            reconnect_delay_ms,
        }
    }

    /// Encodes the handshake for sending.
    pub fn encode(&self) -> [u8; HANDSHAKE_BYTES] {
        let mut bytes = [0; HANDSHAKE_BYTES];
        bytes[..8].copy_from_slice(&self.version.to_be_bytes());
        bytes[8..16].copy_from_slice(&self.connector.to_be_bytes());
        bytes[16..20].copy_from_slice(&self.heartbeat_timeout_ms.to_be_bytes());
        bytes[20..24].copy_from_slice(&self.idle_timeout_ms.to_be_bytes());
        bytes[24..28].copy_from_slice(&self.keepalive_delay_ms.to_be_bytes());
        bytes[28..].copy_from_slice(&self.reconnect_delay_ms.to_be_bytes());
        bytes
    }

    /// Decodes a received handshake.
    pub fn decode(bytes: &[u8; HANDSHAKE_BYTES]) -> Self {
        Self {
            version: u64::from_be_bytes(field(bytes, 0)),
            connector: u64::from_be_bytes(field(bytes, 8)),
            heartbeat_timeout_ms: u32::from_be_bytes(field(bytes, 16)),
            idle_timeout_ms: u32::from_be_bytes(field(bytes, 20)),
            keepalive_delay_ms: u32::from_be_bytes(field(bytes, 24)),
            reconnect_delay_ms: u32::from_be_bytes(field(bytes, 28)),
        }
    }

    /// Compares a peer's handshake with this node's, in the kernel's order (`o2net_check_handshake`).
    ///
    /// # Errors
    /// The first value that differs.
    pub fn check(&self, theirs: &Self) -> Result<(), Mismatch> {
        if theirs.version != self.version {
            return Err(Mismatch::Version { theirs: theirs.version, ours: self.version });
        }

        for (timeout, theirs, ours) in [
            (Timeout::Idle, theirs.idle_timeout_ms, self.idle_timeout_ms),
            (Timeout::Keepalive, theirs.keepalive_delay_ms, self.keepalive_delay_ms),
            (Timeout::Heartbeat, theirs.heartbeat_timeout_ms, self.heartbeat_timeout_ms),
        ] {
            if theirs != ours {
                return Err(Mismatch::Timeout { timeout, theirs, ours });
            }
        }
        Ok(())
    }
}

/// A timeout on which nodes must agree.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Timeout {
    /// `idle_timeout_ms`.
    Idle,
    /// `keepalive_delay_ms`.
    Keepalive,
    /// The heartbeat timeout, from the heartbeat method.
    Heartbeat,
}

/// The reason why a handshake is rejected. `Display` prints the reason in the words of the kernel's log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mismatch {
    /// The protocol versions differ.
    Version {
        /// The peer's version.
        theirs: u64,
        /// The local version.
        ours: u64,
    },
    /// A timeout differs. The values are in milliseconds.
    Timeout {
        /// The timeout that differs.
        timeout: Timeout,
        /// The peer's value.
        theirs: u32,
        /// The local value.
        ours: u32,
    },
}

impl fmt::Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Version { theirs, ours } => {
                write!(f, "Advertised net protocol version {theirs} but {ours} is required. Disconnecting.")
            }
            Self::Timeout { timeout, theirs, ours } => {
                let name = match timeout {
                    Timeout::Idle => "network idle timeout",
                    Timeout::Keepalive => "keepalive delay",
                    Timeout::Heartbeat => "heartbeat timeout",
                };
                write!(f, "uses a {name} of {theirs} ms, but we use {ours} ms locally. Disconnecting.")
            }
        }
    }
}

/// The transport-level status of a request, which is separate from the handler's return value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SystemStatus {
    /// A handler was called.
    Ok,
    /// No handler is registered for this type and key.
    NoHandler,
    /// The payload exceeds the handler's limit.
    Overflow,
    /// The node died before it replied.
    Died,
    /// An unknown status code.
    Other(u32),
}

impl SystemStatus {
    /// The status code on the wire.
    pub fn number(self) -> u32 {
        match self {
            Self::Ok => 0,
            Self::NoHandler => 1,
            Self::Overflow => 2,
            Self::Died => 3,
            Self::Other(number) => number,
        }
    }
}

impl From<u32> for SystemStatus {
    fn from(number: u32) -> Self {
        match number {
            0 => Self::Ok,
            1 => Self::NoHandler,
            2 => Self::Overflow,
            3 => Self::Died,
            other => Self::Other(other),
        }
    }
}

/// A message type and key, which together select a handler.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct MessageKind {
    /// The type of the message.
    pub message: u16,
    /// The key, which identifies an instance such as a region.
    pub key: u32,
}

/// The header fields that a reply copies from its request. The requesting node uses them to match the two.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Ticket {
    /// The message number. The sender keeps it unique among its outstanding requests.
    pub number: u32,
    /// Padding. Senders do not set it, but the kernel echoes it.
    pub pad: u16,
}

impl From<u32> for Ticket {
    fn from(number: u32) -> Self {
        Self { number, pad: 0 }
    }
}

/// A message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Message<'a> {
    /// A request. The peer replies with a `Status` message that carries the same ticket.
    Request {
        /// The message type and key.
        kind: MessageKind,
        /// The fields that the peer copies into its reply, so that the reply can be matched to this request.
        ticket: Ticket,
        /// At most [`PAYLOAD_MAX`] bytes.
        payload: &'a [u8],
    },
    /// The reply to a request. It repeats the request's kind and ticket.
    Status {
        /// The kind of the request.
        kind: MessageKind,
        /// The ticket of the request that this message answers.
        ticket: Ticket,
        /// The transport-level status: `Ok` if a handler was called, otherwise the reason why not.
        system: SystemStatus,
        /// The return value of the handler on the replying node.
        status: i32,
    },
    /// Asks whether the peer is alive.
    KeepaliveRequest,
    /// The answer to a keepalive request.
    KeepaliveAnswer,
}

/// A framing error. The connection is unusable afterwards, because the start of the next message is unknown.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ProtocolError {
    /// The header has an unknown magic number.
    Magic(u16),
    /// The payload length exceeds the maximum.
    Length(u16),
}

impl fmt::Display for ProtocolError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Magic(magic) => write!(f, "bad message magic 0x{magic:04x}"),
            Self::Length(length) => write!(f, "payload of {length} bytes exceeds the limit of {PAYLOAD_MAX}"),
        }
    }
}

/// The kernel's `struct o2net_msg`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Header {
    magic: u16,
    length: u16,
    kind: MessageKind,
    ticket: Ticket,
    system: u32,
    status: i32,
}

impl Header {
    fn with_magic(magic: u16) -> Self {
        let kind = MessageKind { message: 0, key: 0 };
        Self { magic, length: 0, kind, ticket: Ticket::default(), system: 0, status: 0 }
    }

    fn encode(&self) -> [u8; HEADER_BYTES] {
        let mut bytes = [0; HEADER_BYTES];
        bytes[..2].copy_from_slice(&self.magic.to_be_bytes());
        bytes[2..4].copy_from_slice(&self.length.to_be_bytes());
        bytes[4..6].copy_from_slice(&self.kind.message.to_be_bytes());
        bytes[6..8].copy_from_slice(&self.ticket.pad.to_be_bytes());
        bytes[8..12].copy_from_slice(&self.system.to_be_bytes());
        bytes[12..16].copy_from_slice(&self.status.to_be_bytes());
        bytes[16..20].copy_from_slice(&self.kind.key.to_be_bytes());
        bytes[20..].copy_from_slice(&self.ticket.number.to_be_bytes());
        bytes
    }

    fn decode(bytes: &[u8; HEADER_BYTES]) -> Self {
        let u16_at = |at| u16::from_be_bytes(field(bytes, at));
        let u32_at = |at| u32::from_be_bytes(field(bytes, at));
        Self {
            magic: u16_at(0),
            length: u16_at(2),
            kind: MessageKind { message: u16_at(4), key: u32_at(16) },
            ticket: Ticket { number: u32_at(20), pad: u16_at(6) },
            system: u32_at(8),
            status: i32::from_be_bytes(field(bytes, 12)),
        }
    }
}

impl<'a> Message<'a> {
    /// The encoded header, to be sent before the [`payload`](Self::payload). Returns `None` if the payload is
    /// too long.
    pub fn header(&self) -> Option<[u8; HEADER_BYTES]> {
        let header = match *self {
            Self::Request { payload, .. } if payload.len() > PAYLOAD_MAX => return None,
            Self::Request { kind, ticket, payload } => {
                let length = u16::try_from(payload.len()).ok()?;
                Header { length, kind, ticket, ..Header::with_magic(MSG_MAGIC) }
            }
            Self::Status { kind, ticket, system, status } => {
                Header { kind, ticket, system: system.number(), status, ..Header::with_magic(STATUS_MAGIC) }
            }
            Self::KeepaliveRequest => Header::with_magic(KEEP_REQ_MAGIC),
            Self::KeepaliveAnswer => Header::with_magic(KEEP_RESP_MAGIC),
        };
        Some(header.encode())
    }

    /// The bytes that follow the header.
    pub fn payload(&self) -> &'a [u8] {
        match *self {
            Self::Request { payload, .. } => payload,
            Self::Status { .. } | Self::KeepaliveRequest | Self::KeepaliveAnswer => &[],
        }
    }

    /// Decodes the message at the start of `bytes`, and returns it with its length. Returns `None` if the
    /// message is incomplete. A complete message has at most 4096 bytes.
    ///
    /// # Errors
    /// The header is invalid. This is detected as soon as the header is complete.
    pub fn decode(bytes: &'a [u8]) -> Result<Option<(Self, usize)>, ProtocolError> {
        let Some((first, rest)) = bytes.split_first_chunk::<HEADER_BYTES>() else {
            return Ok(None);
        };

        let header = Header::decode(first);
        if !(MSG_MAGIC..=KEEP_RESP_MAGIC).contains(&header.magic) {
            return Err(ProtocolError::Magic(header.magic));
        }
        let length = usize::from(header.length);
        if length > PAYLOAD_MAX {
            return Err(ProtocolError::Length(header.length));
        }

        // Only requests have a payload. As in the kernel, any payload of another message is skipped.
        let Some(payload) = rest.get(..length) else { return Ok(None) };
        let Header { kind, ticket, system, status, .. } = header;
        let message = match header.magic {
            MSG_MAGIC => Self::Request { kind, ticket, payload },
            STATUS_MAGIC => Self::Status { kind, ticket, system: system.into(), status },
            KEEP_REQ_MAGIC => Self::KeepaliveRequest,
            _ => Self::KeepaliveAnswer,
        };
        Ok(Some((message, HEADER_BYTES + length)))
    }
}

/// Returns the `N` bytes at offset `at`, or zeros if that range is out of bounds. No caller passes such a
/// range.
fn field<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    bytes.get(at..).and_then(<[u8]>::first_chunk).copied().unwrap_or([0; N])
}

#[cfg(test)]
mod tests;
