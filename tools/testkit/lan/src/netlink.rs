//! Builds rtnetlink requests for interfaces, addresses and routes in the calling thread's network namespace.

use std::io;
use std::os::fd::AsFd;

use rustix::net::netdevice::name_to_index;
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, recv, send, socket_with};

/// The size of `struct nlmsghdr`: length, type, flags, sequence number and port ID.
const HEADER_LEN: usize = 16;
/// From linux/veth.h.
const VETH_INFO_PEER: u16 = 1;

/// A netlink request, which consists of the header, a type-specific struct and attributes.
pub(super) struct Request(Vec<u8>);

impl Request {
    /// Starts a request of type `kind`. `head` holds the bytes of the type-specific struct.
    pub(super) fn new(kind: u16, flags: i32, head: &[u8]) -> Self {
        let flags = (libc::NLM_F_REQUEST | libc::NLM_F_ACK | flags) as u16;
        Self([&[0; 4][..], &kind.to_ne_bytes(), &flags.to_ne_bytes(), &[0; 8], head].concat())
    }

    /// Starts an `RTM_NEWLINK` request that sets the interface flags `set_flags`. Index 0 denotes a new
    /// interface.
    pub(super) fn device(flags: i32, index: u32, set_flags: i32) -> Self {
        Self::new(libc::RTM_NEWLINK, flags, &ifinfomsg(index, set_flags))
    }

    pub(super) fn with(mut self, attribute: u16, value: &[u8]) -> Self {
        let length = (4 + value.len()) as u16;
        self.0.extend([length.to_ne_bytes(), attribute.to_ne_bytes()].concat());
        self.0.extend(value);
        self.0.resize(self.0.len().next_multiple_of(4), 0);
        self
    }

    /// Adds a nested attribute, whose payload is `head` followed by the attributes that `inner` adds.
    pub(super) fn nested(self, attribute: u16, head: &[u8], inner: impl FnOnce(Self) -> Self) -> Self {
        self.with(attribute, &inner(Self(head.to_vec())).0)
    }

    pub(super) fn named(self, interface: &str) -> Self {
        self.with(libc::IFLA_IFNAME, &[interface.as_bytes(), &[0]].concat())
    }

    /// Makes the new interface one end of a veth pair. `peer` adds the attributes of the other end.
    pub(super) fn veth(self, peer: impl FnOnce(Self) -> Self) -> Self {
        let data = |data: Self| data.nested(VETH_INFO_PEER, &ifinfomsg(0, 0), peer);
        self.nested(libc::IFLA_LINKINFO, &[], |info| {
            info.with(libc::IFLA_INFO_KIND, b"veth").nested(libc::IFLA_INFO_DATA, &[], data)
        })
    }

    pub(super) fn send(mut self) -> io::Result<()> {
        let length = self.0.len() as u32;
        self.0[..4].copy_from_slice(&length.to_ne_bytes());
        // The default protocol is `NETLINK_ROUTE`.
        let socket = socket_with(AddressFamily::NETLINK, SocketType::RAW, SocketFlags::CLOEXEC, None)?;
        send(&socket, &self.0, SendFlags::empty())?;
        let mut answer = [0; 1024];
        let (read, _) = recv(&socket, &mut answer, RecvFlags::empty())?;
        // The payload of the reply starts with 0 or a negated errno.
        let number = answer[..read].get(HEADER_LEN..).and_then(|rest| rest.first_chunk());
        match number.map(|bytes| i32::from_ne_bytes(*bytes)) {
            Some(0) => Ok(()),
            Some(number) => Err(io::Error::from_raw_os_error(-number)),
            None => Err(io::ErrorKind::UnexpectedEof.into()),
        }
    }
}

fn ifinfomsg(index: u32, set_flags: i32) -> [u8; 16] {
    let mut all = [0; 16];
    all[4..8].copy_from_slice(&index.to_ne_bytes());
    // Set `ifi_flags` and `ifi_change`, the mask of the flags to change.
    all[8..12].copy_from_slice(&set_flags.to_ne_bytes());
    all[12..].copy_from_slice(&set_flags.to_ne_bytes());
    all
}

pub(super) fn index(name: &str) -> io::Result<u32> {
    let socket = socket_with(AddressFamily::INET, SocketType::DGRAM, SocketFlags::CLOEXEC, None)?;
    Ok(name_to_index(socket.as_fd(), name)?)
}
