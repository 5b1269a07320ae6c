//! The listening socket of the local node.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4, TcpListener, TcpStream};
use std::sync::Arc;

use parking_lot::Mutex;
use rustix::net::{AddressFamily, Shutdown, SocketFlags, SocketType, socket_with, sockopt};
use uo2cb_core::nodeman::Address;

use crate::daemon::fence;

/// Called when no network interface has the local node's address. Returns whether it has added the address.
pub(crate) type AddAddress = fn(Ipv4Addr) -> bool;

fn listen_on_missing_address(address: SocketAddrV4) -> io::Result<TcpListener> {
    let socket = socket_with(AddressFamily::INET, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
    sockopt::set_ip_freebind(&socket, true)?;
    // The nodes of other sandboxes may use the same address.
    sockopt::set_socket_reuseport(&socket, true)?;
    rustix::net::bind(&socket, &address)?;
    rustix::net::listen(&socket, 1)?;
    Ok(socket.into())
}

/// The listening socket. The monitor can shut it down even while the network thread is accepting from it.
#[derive(Debug)]
pub(super) struct ListenSocket {
    socket: Mutex<Option<Arc<TcpListener>>>,
    on_missing_address: Option<AddAddress>,
    accepts_any_address: bool,
}

impl ListenSocket {
    pub(super) fn new(on_missing_address: Option<AddAddress>, accepts_any_address: bool) -> Self {
        Self { socket: Mutex::new(None), on_missing_address, accepts_any_address }
    }

    pub(super) fn bind(&self, address: Address, port: u16) -> io::Result<Arc<TcpListener>> {
        self.shut_down();
        let address = Ipv4Addr::from(address.0);
        let socket = match TcpListener::bind((address, port)) {
            Ok(socket) => socket,
            Err(error) => {
                let is_missing = error.kind() == io::ErrorKind::AddrNotAvailable;
                let is_added = is_missing && self.on_missing_address.is_some_and(|add| add(address));
                if is_added {
                    TcpListener::bind((address, port))?
                } else if is_missing && self.accepts_any_address {
                    listen_on_missing_address(SocketAddrV4::new(address, port))?
                } else {
                    return Err(error);
                }
            }
        };

        socket.set_nonblocking(true)?;
        let socket = Arc::new(socket);
        *self.socket.lock() = Some(Arc::clone(&socket));
        Ok(socket)
    }

    /// Refuses new connections and frees the port.
    pub(super) fn shut_down(&self) {
        if let Some(socket) = self.socket.lock().take() {
            let _ = rustix::net::shutdown(&socket, Shutdown::Both);
        }
    }
}

impl fence::FenceHook for ListenSocket {
    fn cut_off(&self) {
        // A fence must not wait for the lock. If another thread is binding or shutting down the socket just
        // now, the socket stays open until the process exits.
        if let Some(socket) = self.socket.try_lock().and_then(|mut socket| socket.take()) {
            let _ = rustix::net::shutdown(&socket, Shutdown::Both);
        }
    }
}

pub(super) enum AcceptResult {
    /// A connection, with the address and port of the peer.
    Connection(TcpStream, Address, u16),
    WouldBlock,
    ShutDown,
    /// The system is out of descriptors or memory.
    OutOfResources,
}

pub(super) fn accept(socket: &TcpListener) -> AcceptResult {
    match socket.accept() {
        Ok((stream, SocketAddr::V4(from))) => {
            AcceptResult::Connection(stream, Address(from.ip().octets()), from.port())
        }
        Ok((_, SocketAddr::V6(_))) => AcceptResult::WouldBlock,
        Err(error) => match error.raw_os_error() {
            Some(libc::EINVAL | libc::EBADF) => AcceptResult::ShutDown,
            Some(libc::EMFILE | libc::ENFILE | libc::ENOBUFS | libc::ENOMEM) => AcceptResult::OutOfResources,
            // No connection is pending, or the peer has already disconnected.
            _ => AcceptResult::WouldBlock,
        },
    }
}
