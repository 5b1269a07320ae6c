//! Reserves TCP ports for test nodes.
#![allow(clippy::unwrap_used)]

use std::net::{Ipv4Addr, SocketAddrV4};

use rustix::net::sockopt::set_socket_reuseaddr;
use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, getsockname, socket_with};

/// Reserves a port on 127.0.0.1 for the lifetime of this process. The kernel will not assign it as an
/// ephemeral port, but a test node can still listen on it. Panics if no port is free.
#[must_use]
pub fn reserve() -> u16 {
    let reserved = socket_with(AddressFamily::INET, SocketType::STREAM, SocketFlags::CLOEXEC, None).unwrap();
    bind(&reserved, &SocketAddrV4::new(Ipv4Addr::LOCALHOST, 0)).unwrap();
    // Set `SO_REUSEADDR` only after bind(2), or the kernel might choose the same port twice. This socket
    // never listens, so another socket with `SO_REUSEADDR` can listen on the port.
    set_socket_reuseaddr(&reserved, true).unwrap();
    let port = SocketAddrV4::try_from(getsockname(&reserved).unwrap()).unwrap().port();
    std::mem::forget(reserved);
    port
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    #[test]
    fn reserved_port_accepts_a_listener_and_is_not_reassigned() {
        let port = reserve();
        // Request about as many ephemeral ports as exist. Close each at once, because a login may have only
        // 1,024 file descriptors.
        for _ in 0..30_000 {
            let other = TcpListener::bind("127.0.0.1:0").unwrap();
            assert_ne!(other.local_addr().unwrap().port(), port);
        }
        assert_ne!(reserve(), port);
        for _ in 0..2 {
            drop(TcpListener::bind(("127.0.0.1", port)).unwrap());
        }
    }
}
