//! The nodes' default gateway, which forwards nothing.
//!
//! Many programs determine their own address from the route to an external host. The nodes therefore need a
//! default route. The gateway must also reject packets immediately, because otherwise such programs would
//! wait for a timeout.

use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::UnixDatagram;

use super::Link;
use super::frame::{GATEWAY, ICMP, checksum, ip, ipv4, mac, packet, refusal};

/// The switch port of the gateway. No node has this number.
pub const PORT: u8 = 0;

/// The device on [`PORT`]. It answers ARP and pings, and rejects all other traffic as administratively
/// prohibited.
#[derive(Debug)]
pub struct Gateway {
    answers: UnixDatagram,
    sender: UnixDatagram,
}

impl Gateway {
    /// Creates a gateway.
    ///
    /// # Errors
    /// Fails if the process is out of file descriptors.
    pub fn new() -> io::Result<Self> {
        let (answers, sender) = UnixDatagram::pair()?;
        answers.set_nonblocking(true)?;
        sender.set_nonblocking(true)?;
        Ok(Self { answers, sender })
    }
}

impl AsFd for Gateway {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.answers.as_fd()
    }
}

impl Link for Gateway {
    fn receive(&self, into: &mut [u8]) -> io::Result<usize> {
        self.answers.recv(into)
    }

    fn send(&self, frame: &[u8]) -> io::Result<()> {
        // The reply is dropped if the socket's queue is full.
        let _ = answer(frame).map(|answer| self.sender.send(&answer));
        Ok(())
    }
}

fn answer(frame: &[u8]) -> Option<Vec<u8>> {
    /// The ICMP message types for ping.
    const ECHO_REPLY: u8 = 0;
    const ECHO: u8 = 8;
    /// The ICMP code for "network administratively prohibited". Programs get an immediate error, as if there
    /// were no route.
    const FORBIDDEN: u8 = 9;

    if let Some(answer) = arp_reply(frame) {
        return Some(answer);
    }

    let (request, header) = ipv4(frame)?;
    let is_first = request[6] & 0x1f == 0 && request[7] == 0;
    if frame[..6] != mac(PORT) || !is_first {
        return None;
    }

    let length = usize::from(u16::from_be_bytes([request[2], request[3]]));
    let content = request.get(header..length)?;
    match (request[9], *content.first()?, ip(request, 16) == GATEWAY) {
        (ICMP, ECHO, true) => {
            let mut reply = content.to_vec();
            reply.get_mut(..4)?.copy_from_slice(&[ECHO_REPLY, 0, 0, 0]);
            let sum = checksum(&reply);
            reply[2..4].copy_from_slice(&sum.to_be_bytes());
            packet(frame, ICMP, GATEWAY, &reply)
        }
        // An ICMP error must not trigger another ICMP error.
        (ICMP, kind, _) if kind != ECHO => None,
        _ => refusal(frame, GATEWAY, FORBIDDEN),
    }
}

fn arp_reply(frame: &[u8]) -> Option<Vec<u8>> {
    let request: &[u8; 42] = frame.first_chunk()?;
    // Match the ARP EtherType, the Ethernet and IPv4 address formats, and the request opcode.
    let is_for_gateway =
        request[12..22] == [8, 6, 0, 1, 8, 0, 6, 4, 0, 1] && request[38..] == GATEWAY.octets();
    if !is_for_gateway {
        return None;
    }

    let requester = &request[22..32];
    let formats = &request[12..20];
    let own = [&mac(PORT)[..], &GATEWAY.octets()].concat();
    Some([&request[6..12], &own[..6], formats, &[0, 2], &own, requester].concat())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::address;

    /// Builds a frame from node 1 to the gateway's MAC address.
    fn sent(protocol: u8, to: [u8; 4], content: &[u8]) -> Vec<u8> {
        let length = 20 + content.len() as u8;
        let header = [0x45, 0, 0, length, 0, 0, 0, 0, 64, protocol, 0, 0, 10, 9, 0, 1];
        [&mac(PORT)[..], &mac(1), &[8, 0], &header, &to, content].concat()
    }

    #[test]
    fn answers_pings_and_rejects_other_traffic() {
        let ping = [8, 0, 0, 0, 1, 2, 3, 4, 5];
        let pinged = answer(&sent(ICMP, GATEWAY.octets(), &ping)).unwrap();
        let (packet, header) = ipv4(&pinged).unwrap();
        assert_eq!((&pinged[..6], ip(packet, 12), ip(packet, 16)), (&mac(1)[..], GATEWAY, address(1)));
        assert_eq!((packet[header], &packet[header + 4..]), (0, &ping[4..]));
        assert_eq!((checksum(&packet[..header]), checksum(&packet[header..])), (0, 0));
        // Send a ping and a UDP datagram to an external address.
        for protocol in [ICMP, 17] {
            let refused = answer(&sent(protocol, [192, 0, 2, 1], &ping)).unwrap();
            assert_eq!(ipv4(&refused).unwrap().0[20..22], [3, 9]);
        }
        let error = [3, 0, 0, 0, 0, 0, 0, 0];
        assert_eq!(answer(&sent(ICMP, [192, 0, 2, 1], &error)), None);
    }

    #[test]
    fn truncated_frames_are_ignored() {
        let whole = sent(ICMP, GATEWAY.octets(), &[8, 0, 0, 0, 1, 2, 3, 4]);
        for length in 0..whole.len() {
            assert_eq!(answer(&whole[..length]), None, "{length}");
        }
    }
}
