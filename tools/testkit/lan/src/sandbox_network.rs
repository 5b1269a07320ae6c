//! The private network of a sandbox: an interface with an address and a default route, but no other host.
//!
//! The interface is one end of a veth pair. Both ends are in the sandbox's network namespace, so no packet
//! can leave the sandbox. A dummy device is not used, because loading its module adds an interface to the
//! host.

use std::io;
use std::net::Ipv4Addr;

use super::netlink::{Request, index};
use super::netns::{add_address, add_default_route};

const INTERFACE: &str = "eth0";
/// The name of the veth peer of `eth0`. If this interface exists, [`create`] has set up the network
/// namespace.
const PEER: &str = "uo2cb-peer";

/// The fallback address of a sandbox. It is used if the node's address is missing or unsuitable, such as a
/// loopback address.
pub const DEFAULT_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 0, 2, 15);

/// Attributes from linux/neighbour.h.
const NDTA_NAME: u16 = 1;
const NDTA_PARMS: u16 = 6;
const NDTPA_IFINDEX: u16 = 1;
const NDTPA_RETRANS_TIME: u16 = 5;
const NDTPA_MCAST_PROBES: u16 = 11;
/// How long a connection to an absent host takes to fail. By default, the kernel sends three ARP probes and
/// waits one second for each.
const ARP_TIMEOUT_MS: u64 = 10;

/// Creates `eth0` with this address and a default route, in the calling thread's network namespace.
///
/// # Errors
/// The kernel has no veth driver, or the caller lacks CAP_NET_ADMIN.
pub fn create(address: Ipv4Addr) -> io::Result<()> {
    Request::device(libc::NLM_F_CREATE | libc::NLM_F_EXCL, 0, libc::IFF_UP | libc::IFF_NOARP)
        .named(PEER)
        .veth(|interface| interface.named(INTERFACE))
        .send()?;
    let interface = index(INTERFACE)?;
    Request::device(0, interface, libc::IFF_UP).send()?;
    // Shorten the ARP timeout through netlink, because containers often mount /proc/sys read-only.
    Request::new(libc::RTM_SETNEIGHTBL, 0, &[libc::AF_INET as u8, 0, 0, 0])
        .with(NDTA_NAME, b"arp_cache\0")
        .nested(NDTA_PARMS, &[], |parameters| {
            parameters
                .with(NDTPA_IFINDEX, &interface.to_ne_bytes())
                .with(NDTPA_RETRANS_TIME, &ARP_TIMEOUT_MS.to_ne_bytes())
                .with(NDTPA_MCAST_PROBES, &1_u32.to_ne_bytes())
        })
        .send()?;
    let [a, b, c, host] = address.octets();
    // An address that ends in 0 or 255 is not a host address in a /24 network, so use /32 for it.
    add_address(interface, address, if matches!(host, 0 | 255) { 32 } else { 24 })?;
    add_default_route(interface, Ipv4Addr::new(a, b, c, if host == 1 { 254 } else { 1 }))
}

/// Adds an address to `eth0`, so that a node can listen on it. Returns whether the address was added.
///
/// Changes only a network namespace that [`create`] has set up, never the host's or a container's.
pub fn claim(address: Ipv4Addr) -> bool {
    index(PEER).and_then(|_| add_address(index(INTERFACE)?, address, 32)).is_ok()
}
