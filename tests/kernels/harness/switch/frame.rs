//! Parses TCP segments from Ethernet frames, and builds the responses of packet filters.

use std::net::Ipv4Addr;

pub(crate) use uo2cb_lan::frame::{address, mac};
use uo2cb_lan::frame::{checksum, ip, ipv4, packet, refusal};

const TCP: u8 = 6;
/// The TCP flag that opens a connection. The first segment of a connection has no other flag.
pub(crate) const SYN: u8 = 2;
pub(crate) const FIN: u8 = 1;
pub(crate) const RST: u8 = 4;
const ACK: u8 = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Segment<'a> {
    pub(crate) from: (Ipv4Addr, u16),
    pub(crate) to: (Ipv4Addr, u16),
    pub(crate) seq: u32,
    ack: u32,
    /// The TCP flags: a combination of `FIN`, `SYN`, `RST` and `ACK`.
    pub(crate) flags: u8,
    pub(crate) data: &'a [u8],
}

pub(crate) fn segment(frame: &[u8]) -> Option<Segment<'_>> {
    let (packet, header) = ipv4(frame)?;
    if packet[9] != TCP {
        return None;
    }
    let length = usize::from(u16::from_be_bytes([packet[2], packet[3]]));
    let tcp = packet.get(header..length)?;
    let fixed: &[u8; 20] = tcp.first_chunk()?;
    let word = |at: usize| u16::from_be_bytes([fixed[at], fixed[at + 1]]);
    let double = |at: usize| u32::from_be_bytes([fixed[at], fixed[at + 1], fixed[at + 2], fixed[at + 3]]);
    Some(Segment {
        from: (ip(packet, 12), word(0)),
        to: (ip(packet, 16), word(2)),
        seq: double(4),
        ack: double(8),
        flags: fixed[13],
        data: tcp.get(usize::from(fixed[12] >> 4) * 4..)?,
    })
}

/// Builds the ICMP port-unreachable response to a packet.
pub(super) fn unreachable(frame: &[u8]) -> Option<Vec<u8>> {
    const PORT: u8 = 3;
    refusal(frame, ip(ipv4(frame)?.0, 16), PORT)
}

/// Builds the TCP reset response to a segment. Returns `None` if the segment is itself a reset.
pub(super) fn reset(frame: &[u8]) -> Option<Vec<u8>> {
    let incoming = segment(frame)?;
    if incoming.flags & RST != 0 {
        return None;
    }
    let (seq, ack, flags) = if incoming.flags & ACK != 0 {
        (incoming.ack, 0, RST)
    } else {
        let taken = u32::try_from(incoming.data.len()).ok()? + (incoming.flags & (SYN | FIN)).count_ones();
        (0, incoming.seq.wrapping_add(taken), RST | ACK)
    };
    let mut tcp = [incoming.to.1, incoming.from.1].map(u16::to_be_bytes).concat();
    tcp.extend([seq, ack].map(u32::to_be_bytes).concat());
    tcp.extend_from_slice(&[5 << 4, flags, 0, 0, 0, 0, 0, 0]);
    let length = u16::try_from(tcp.len()).ok()?;
    let mut summed = [incoming.to.0.octets(), incoming.from.0.octets()].concat();
    summed.extend_from_slice(&[0, TCP]);
    summed.extend_from_slice(&length.to_be_bytes());
    summed.extend_from_slice(&tcp);
    tcp[16..18].copy_from_slice(&checksum(&summed).to_be_bytes());
    packet(frame, TCP, incoming.to.0, &tcp)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A SYN from node 2 to port 7777 of node 1, without options.
    fn syn() -> Vec<u8> {
        let mut frame = [mac(1), mac(2)].concat();
        frame.extend_from_slice(&[8, 0]);
        frame.extend_from_slice(&[0x45, 0, 0, 40, 0, 0, 0x40, 0, 64, TCP, 0, 0, 10, 9, 0, 2, 10, 9, 0, 1]);
        frame.extend_from_slice(&[0xcf, 0x55, 0x1e, 0x61, 0xff, 0xff, 0xff, 0xff, 0, 0, 0, 0, 5 << 4, 2]);
        frame.extend_from_slice(&[0xff; 6]);
        frame
    }

    #[test]
    fn a_segment_is_parsed() {
        let frame = syn();
        let found = segment(&frame).unwrap();
        assert_eq!((found.from, found.to), ((address(2), 53077), (address(1), 7777)));
        assert_eq!((found.seq, found.flags, found.data), (u32::MAX, 2, &[][..]));
    }

    #[test]
    fn a_truncated_frame_has_no_segment() {
        let whole = syn();
        for length in 0..whole.len() {
            assert_eq!(segment(&whole[..length]), None, "{length}");
            assert_eq!(reset(&whole[..length]), None, "{length}");
            // The ICMP response needs only the first eight bytes of the segment.
            assert_eq!(unreachable(&whole[..length]).is_some(), length >= 42, "{length}");
        }
    }
}
