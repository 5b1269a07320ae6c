//! The addresses of nodes, and minimal parsing and building of Ethernet frames.

use std::net::Ipv4Addr;

/// The maximum frame length: the Ethernet header, a VLAN tag and the largest packet.
pub const MAX: usize = 14 + 4 + 65_535;

pub(super) const GATEWAY: Ipv4Addr = Ipv4Addr::new(10, 9, 1, 1);

pub(super) type Mac = [u8; 6];

/// The MAC address of a node.
pub fn mac(node: u8) -> [u8; 6] {
    [0x52, 0x54, 0, 9, 0, node]
}

pub(super) fn node_of(address: Mac) -> Option<u8> {
    Some(address[5]).filter(|node| mac(*node) == address)
}

/// Returns the destination and source MAC addresses of a frame.
pub(super) fn addresses(frame: &[u8]) -> Option<(Mac, Mac)> {
    Some((*frame.first_chunk()?, *frame.get(6..)?.first_chunk()?))
}

/// The IPv4 address of a node, in a /24 network. Port 255 has the last host address, which it shares with node 254.
pub fn address(node: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 9, 0, node.min(254))
}

/// Returns whether a frame is addressed to this node, or is a multicast or broadcast.
pub fn is_for(frame: &[u8], node: u8) -> bool {
    frame.get(..6).is_some_and(|to| to[0] & 1 == 1 || to == mac(node))
}

const ETHERNET_HEADER_LEN: usize = 14;
const ETHERTYPE_IPV4: [u8; 2] = [8, 0];
pub(super) const ICMP: u8 = 1;

/// Returns the IPv4 packet in a frame and the length of its header.
pub fn ipv4(frame: &[u8]) -> Option<(&[u8], usize)> {
    let packet = frame.get(ETHERNET_HEADER_LEN..)?;
    let header = usize::from(packet.first()? & 15) * 4;
    let is_valid = frame.get(12..14)? == ETHERTYPE_IPV4 && header >= 20 && packet.len() >= header;
    is_valid.then_some((packet, header))
}

/// Returns 0 if the frame is not a TCP segment.
pub(super) fn tcp_payload_len(frame: &[u8]) -> usize {
    let Some((packet, header)) = ipv4(frame) else { return 0 };
    let Some(data_offset) = packet.get(header + 12) else { return 0 };
    if i32::from(packet[9]) != libc::IPPROTO_TCP {
        return 0;
    }

    let total = usize::from(u16::from_be_bytes([packet[2], packet[3]]));
    let tcp_header = usize::from(data_offset >> 4) * 4;
    total.saturating_sub(header + tcp_header)
}

/// Reads the IPv4 address at offset `at` of a packet.
pub fn ip(packet: &[u8], at: usize) -> Ipv4Addr {
    Ipv4Addr::new(packet[at], packet[at + 1], packet[at + 2], packet[at + 3])
}

/// Builds an ICMP Destination Unreachable reply to `frame` with the given `code`. It quotes the start of the
/// original packet.
pub fn refusal(frame: &[u8], from: Ipv4Addr, code: u8) -> Option<Vec<u8>> {
    let (original, header) = ipv4(frame)?;
    let mut icmp = vec![3, code, 0, 0, 0, 0, 0, 0];
    icmp.extend_from_slice(original.get(..header + 8)?);
    let sum = checksum(&icmp);
    icmp[2..4].copy_from_slice(&sum.to_be_bytes());
    packet(frame, ICMP, from, &icmp)
}

/// Builds an IPv4 frame addressed to the sender of `frame`.
pub fn packet(frame: &[u8], protocol: u8, from: Ipv4Addr, content: &[u8]) -> Option<Vec<u8>> {
    let (original, _) = ipv4(frame)?;
    let length = u16::try_from(20 + content.len()).ok()?;
    let mut header = vec![0x45, 0];
    header.extend_from_slice(&length.to_be_bytes());
    header.extend_from_slice(&[0, 0, 0x40, 0, 64, protocol, 0, 0]);
    header.extend_from_slice(&from.octets());
    header.extend_from_slice(&original[12..16]);
    let sum = checksum(&header);
    header[10..12].copy_from_slice(&sum.to_be_bytes());
    Some([&frame[6..12], &frame[..6], &ETHERTYPE_IPV4, &header, content].concat())
}

/// Computes the Internet checksum (RFC 1071). The result is 0 for data that includes a correct checksum.
pub fn checksum(data: &[u8]) -> u16 {
    let words = data.chunks(2).map(|word| u32::from(word[0]) << 8 | u32::from(*word.get(1).unwrap_or(&0)));
    let sum: u32 = words.sum();
    let sum = (sum & 0xffff) + (sum >> 16);
    !(((sum & 0xffff) + (sum >> 16)) as u16)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_match_unicast_and_broadcast_destinations() {
        for (to, first, second) in [(mac(1), true, false), ([0xff; 6], true, true), ([2; 6], false, false)] {
            let frame = [&to[..], &mac(3), &[8, 0]].concat();
            assert_eq!((is_for(&frame, 1), is_for(&frame, 2)), (first, second), "{to:?}");
        }
        assert!(!is_for(&mac(1)[..5], 1), "too short to have an address");
    }
}
