//! Encodes and decodes the o2net wire format independently of the code under test, and extracts messages from
//! packet captures.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::ops::RangeInclusive;
use std::path::Path;
use std::time::Duration;

use uo2cb_tests::guest::Error;

use crate::harness::switch::{PORT, frame, pcap};

/// The length of a handshake.
pub(crate) const HANDSHAKE: usize = 32;
/// The length of a message's header.
pub(crate) const HEADER: usize = 24;
/// The maximum payload size of a message.
pub(crate) const PAYLOAD_MAX: usize = 4072;

// The values of a header's `magic` field.
pub(crate) const REQUEST: u16 = 0xfa55;
pub(crate) const STATUS: u16 = 0xfa56;
pub(crate) const KEEP_REQUEST: u16 = 0xfa57;
pub(crate) const KEEP_RESPONSE: u16 = 0xfa58;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Handshake {
    pub version: u64,
    pub connector: u64,
    pub heartbeat: u32,
    pub idle: u32,
    pub keepalive: u32,
    pub reconnect: u32,
}

impl Handshake {
    /// A valid handshake for the timeouts that the tests configure.
    pub(crate) const VALID: Self =
        Self { version: 11, connector: 1, heartbeat: 12000, idle: 5000, keepalive: 1000, reconnect: 1000 };

    pub(crate) fn bytes(self) -> Vec<u8> {
        let timeouts = [self.heartbeat, self.idle, self.keepalive, self.reconnect].map(u32::to_be_bytes);
        [[self.version, self.connector].map(u64::to_be_bytes).concat(), timeouts.concat()].concat()
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Header {
    pub magic: u16,
    pub length: u16,
    pub kind: u16,
    pub pad: u16,
    pub sys: u32,
    pub status: u32,
    pub key: u32,
    pub number: u32,
}

impl Header {
    pub(crate) fn bytes(self) -> Vec<u8> {
        let shorts = [self.magic, self.length, self.kind, self.pad].map(u16::to_be_bytes);
        let longs = [self.sys, self.status, self.key, self.number].map(u32::to_be_bytes);
        [shorts.concat(), longs.concat()].concat()
    }

    pub(crate) fn read(bytes: &[u8; HEADER]) -> Self {
        let short = |at: usize| u16::from_be_bytes([bytes[at], bytes[at + 1]]);
        let long = |at: usize| u32::from_be_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]]);
        Self {
            magic: short(0),
            length: short(2),
            kind: short(4),
            pad: short(6),
            sys: long(8),
            status: long(12),
            key: long(16),
            number: long(20),
        }
    }

    /// Encodes a message with this header and the payload `data`, and sets the length field. Panics if `data`
    /// is too long for that field.
    pub(crate) fn with(self, data: &[u8]) -> Vec<u8> {
        let length = u16::try_from(data.len()).expect("a payload below 64 KiB");
        [Self { length, ..self }.bytes(), data.to_vec()].concat()
    }
}

/// Encodes a keepalive request or response.
pub(crate) fn keepalive(magic: u16) -> Vec<u8> {
    Header { magic, ..Header::default() }.bytes()
}

/// Address and port of a node.
pub(crate) type Endpoint = (Ipv4Addr, u16);

/// A handshake or message found in a capture.
#[derive(Clone, Debug)]
pub(crate) struct CapturedMessage {
    /// When the last byte arrived, as time since the epoch.
    pub at: Duration,
    pub from: Endpoint,
    pub to: Endpoint,
    /// The complete encoded message.
    pub bytes: Vec<u8>,
    /// The header, or `None` for a handshake.
    pub header: Option<Header>,
}

/// The o2net traffic in a capture.
#[derive(Default)]
pub(crate) struct Capture {
    /// The handshakes and messages, in the order in which they were completed.
    pub messages: Vec<CapturedMessage>,
    /// The SYN, FIN and RST segments, as (time, source, destination, flags).
    pub control_segments: Vec<(Duration, Endpoint, Endpoint, u8)>,
}

/// One direction of a connection.
#[derive(Default)]
struct Flow {
    /// The next expected TCP sequence number.
    next: u32,
    out_of_order: Vec<(u32, Vec<u8>)>,
    /// Bytes that do not form a complete message yet.
    bytes: Vec<u8>,
    handshake_done: bool,
}

impl Capture {
    pub(crate) fn read(path: &Path) -> Result<Self, Error> {
        let mut flows = BTreeMap::<(Endpoint, Endpoint), Flow>::new();
        let mut capture = Self::default();
        for (at, bytes) in pcap::read(path)? {
            let Some(segment) = frame::segment(&bytes) else { continue };
            let from = segment.from;
            let to = segment.to;
            if from.1 != PORT && to.1 != PORT {
                continue;
            }
            if segment.flags & (frame::SYN | frame::FIN | frame::RST) != 0 {
                capture.control_segments.push((at, from, to, segment.flags));
            }

            let flow = flows.entry((from, to)).or_default();
            if segment.flags & frame::SYN != 0 {
                *flow = Flow { next: segment.seq.wrapping_add(1), ..Flow::default() };
            }
            flow.reassemble(segment.seq, segment.data);
            while let Some((bytes, header)) = flow.next_message() {
                capture.messages.push(CapturedMessage { at, from, to, bytes, header });
            }
        }
        Ok(capture)
    }

    /// Keeps only the traffic to and from `node` within the time range.
    pub(crate) fn only(mut self, node: Ipv4Addr, time: &RangeInclusive<Duration>) -> Self {
        let fits =
            |at: &Duration, ends: [&Endpoint; 2]| time.contains(at) && ends.iter().any(|end| end.0 == node);
        self.messages.retain(|message| fits(&message.at, [&message.from, &message.to]));
        self.control_segments.retain(|(at, from, to, _)| fits(at, [from, to]));
        self
    }

    /// The messages other than handshakes and keepalives.
    pub(crate) fn requests_and_statuses(&self) -> impl Iterator<Item = &CapturedMessage> {
        let is_keepalive = |header: Header| [KEEP_REQUEST, KEEP_RESPONSE].contains(&header.magic);
        self.messages.iter().filter(move |message| !message.header.is_none_or(is_keepalive))
    }
}

impl Flow {
    /// Adds a segment, which may be a full or partial retransmission, or may be out of order.
    fn reassemble(&mut self, seq: u32, data: &[u8]) {
        self.out_of_order.push((seq, data.to_vec()));
        let known = |next: u32, seq: u32| next.wrapping_sub(seq) < u32::MAX / 2;
        while let Some(at) = self.out_of_order.iter().position(|(seq, _)| known(self.next, *seq)) {
            let (seq, data) = self.out_of_order.swap_remove(at);
            let new = data.get(self.next.wrapping_sub(seq) as usize..).unwrap_or_default();
            self.next = self.next.wrapping_add(new.len() as u32);
            self.bytes.extend_from_slice(new);
        }
    }

    /// Removes the next complete handshake or message from the buffer. Returns its bytes and its header,
    /// which is `None` for a handshake.
    fn next_message(&mut self) -> Option<(Vec<u8>, Option<Header>)> {
        let header = if self.handshake_done { Some(Header::read(self.bytes.first_chunk()?)) } else { None };
        let length = header.map_or(HANDSHAKE, |header| HEADER + usize::from(header.length));
        if self.bytes.len() < length {
            return None;
        }

        self.handshake_done = true;
        Some((self.bytes.drain(..length).collect(), header))
    }
}
