//! Non-blocking o2net TCP connections with a send buffer, and the fence hook that drops them silently.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4, TcpStream};
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rustix::event::epoll::EventFlags;
use rustix::net::sockopt::{set_tcp_nodelay, set_tcp_user_timeout, socket_error};
use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, connect, ipproto, socket_with};
use uo2cb_core::nodeman::Address;
use uo2cb_core::{ConnectionId, Errno};
use uo2cb_fast_clock::{FastClock, Flow};

use super::backoff::{Backoff, Link, Retransmission};
use crate::daemon::fence;
use crate::error::errno;

/// A connection is not read while its send buffer holds at least this many bytes. The peer must first read
/// the replies that are waiting for it.
const BACKPRESSURE_BYTES: usize = 64 * 1024;
/// A connection whose send buffer would exceed this size is closed.
const MAX_UNSENT_BYTES: usize = 1024 * 1024;
/// `TCP_USER_TIMEOUT` in milliseconds, equal to the kernel's `O2NET_TCP_USER_TIMEOUT`. TCP must never time
/// out a connection by itself.
const USER_TIMEOUT_MS: u32 = 0x7fff_ffff;
/// `TCP_USER_TIMEOUT` after close(2). A closed socket with unsent data lingers for at most this long. Until
/// it is gone, its network namespace cannot be freed.
const CLOSED_USER_TIMEOUT_MS: u32 = 600_000;

#[derive(Debug)]
pub(super) struct Connection {
    pub(super) id: ConnectionId,
    pub(super) stream: Arc<TcpStream>,
    /// The send buffer. The first `sent` bytes have already been written.
    out: Vec<u8>,
    sent: usize,
    /// The error of a failed write. It is saved for the next read, which would otherwise see only EOF.
    reset: Option<Errno>,
    /// The events that epoll was last told to wait for.
    pub(super) interest: EventFlags,
    /// The addresses and byte counts, which a fast clock compares with the peer's counts.
    flow: Flow,
    /// Set only on a fast clock, while a partition keeps data from being acknowledged.
    backoff: Option<Backoff>,
    /// The data that waits for a retransmission of `backoff`. It is not yet counted in `flow`.
    held: Vec<u8>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum ReadResult {
    Bytes(usize),
    WouldBlock,
    Eof,
    Broken(Errno),
}

impl Connection {
    /// Starts a non-blocking connect from an ephemeral port.
    pub(super) fn connect(id: ConnectionId, from: Address, to: Address, port: u16) -> io::Result<Self> {
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let socket = socket_with(AddressFamily::INET, SocketType::STREAM, flags, Some(ipproto::TCP))?;
        set_socket_options(&socket)?;
        let at = |address: Address, port| SocketAddrV4::new(Ipv4Addr::from(address.0), port);
        bind(&socket, &at(from, 0))?;
        match connect(&socket, &at(to, port)) {
            Ok(()) | Err(rustix::io::Errno::INPROGRESS) => {}
            Err(errno) => return Err(errno.into()),
        }
        Self::new(id, socket.into(), at(to, port), true)
    }

    pub(super) fn accepted(id: ConnectionId, stream: TcpStream, peer: SocketAddrV4) -> io::Result<Self> {
        stream.set_nonblocking(true)?;
        let socket = OwnedFd::from(stream);
        set_socket_options(&socket)?;
        Self::new(id, socket.into(), peer, false)
    }

    fn new(id: ConnectionId, stream: TcpStream, peer: SocketAddrV4, connecting: bool) -> io::Result<Self> {
        let SocketAddr::V4(local) = stream.local_addr()? else {
            return Err(io::ErrorKind::Unsupported.into());
        };
        let interest = EventFlags::empty();
        let flow = Flow { local, peer, sent: 0, received: 0, connecting };
        Ok(Self {
            id,
            stream: Arc::new(stream),
            out: Vec::new(),
            sent: 0,
            reset: None,
            interest,
            flow,
            backoff: None,
            held: Vec::new(),
        })
    }

    pub(super) fn connecting(&self) -> bool {
        self.flow.connecting
    }

    pub(super) fn flow(&self) -> Flow {
        self.flow
    }

    /// Call this when the non-blocking connect has completed. Returns the local port.
    pub(super) fn finish_connecting(&mut self) -> Result<u16, Errno> {
        self.flow.connecting = false;
        match socket_error(&self.stream) {
            Ok(Ok(())) => {}
            Ok(Err(errno)) | Err(errno) => return Err(Errno(errno.raw_os_error())),
        }
        self.stream.local_addr().map(|local| local.port()).map_err(|error| errno(&error))
    }

    pub(super) fn poll_events(&self) -> EventFlags {
        let mut wanted = EventFlags::empty();
        wanted.set(EventFlags::OUT, self.connecting() || self.unsent_bytes() > 0);
        wanted.set(EventFlags::IN, !self.connecting() && self.unsent_bytes() < BACKPRESSURE_BYTES);
        wanted
    }

    fn unsent_bytes(&self) -> usize {
        self.out.len() - self.sent
    }

    pub(super) fn read(&mut self, into: &mut [u8]) -> ReadResult {
        match (&*self.stream).read(into) {
            Ok(0) => self.reset.map_or(ReadResult::Eof, ReadResult::Broken),
            Ok(count) => {
                self.flow.received = self.flow.received.wrapping_add(count as u32);
                ReadResult::Bytes(count)
            }
            Err(error) if is_retryable(&error) => ReadResult::WouldBlock,
            Err(error) => ReadResult::Broken(errno(&error)),
        }
    }

    /// Sends `bytes`, and buffers what the socket does not accept yet. Returns false if the buffer would
    /// overflow. A broken connection is reported only by the next read.
    pub(super) fn send(&mut self, bytes: &[u8], clock: Option<&FastClock>) -> bool {
        if self.unsent_bytes() + self.held.len() + bytes.len() > MAX_UNSENT_BYTES {
            return false;
        }

        if clock.is_some_and(|clock| self.must_hold(Link::of(clock, &self.flow))) {
            self.held.extend_from_slice(bytes);
        } else {
            self.write(bytes);
        }
        true
    }

    /// Whether new data has to wait for a retransmission. Starts the backoff if the link is partitioned.
    fn must_hold(&mut self, link: Link) -> bool {
        if self.backoff.is_none() {
            self.backoff = Backoff::start(link);
        }
        self.backoff.as_ref().is_some_and(|backoff| !self.held.is_empty() || !backoff.passes_new_data(link))
    }

    /// When to call [`retransmit`](Self::retransmit), as time since boot on the fast clock.
    pub(super) fn backoff_deadline(&self) -> Option<Duration> {
        self.backoff.as_ref().map(Backoff::deadline)
    }

    /// Writes the held data, if a retransmission is due and reaches the peer.
    pub(super) fn retransmit(&mut self, clock: &FastClock) {
        let Some(backoff) = &mut self.backoff else { return };
        match backoff.retransmit(Link::of(clock, &self.flow)) {
            Retransmission::NoEffect => return,
            Retransmission::Delivered => {}
            Retransmission::Acknowledged => self.backoff = None,
        }

        let held = std::mem::take(&mut self.held);
        self.write(&held);
    }

    fn write(&mut self, bytes: &[u8]) {
        self.out.extend_from_slice(bytes);
        self.flow.sent = self.flow.sent.wrapping_add(bytes.len() as u32);
        self.flush();
    }

    pub(super) fn flush(&mut self) {
        while self.unsent_bytes() > 0 && !self.connecting() {
            match (&*self.stream).write(&self.out[self.sent..]) {
                Ok(0) => break,
                Ok(count) => self.sent += count,
                Err(error) if is_retryable(&error) => break,
                // The connection is closed later, when the next read reports the failure.
                Err(error) => {
                    // Save the error, so that the next read reports it. Do not save EPIPE, which adds
                    // nothing. It means that the peer closed its side before the reset, or that the reset was
                    // already detected.
                    let errno = errno(&error);
                    if self.reset.is_none() && errno.0 != libc::EPIPE {
                        self.reset = Some(errno);
                    }
                    self.sent = self.out.len();
                    break;
                }
            }
        }

        if self.unsent_bytes() == 0 {
            self.out.clear();
            self.sent = 0;
        } else if self.sent > BACKPRESSURE_BYTES {
            self.out.drain(..self.sent);
            self.sent = 0;
        }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        let _ = set_tcp_user_timeout(&*self.stream, CLOSED_USER_TIMEOUT_MS);
    }
}

fn set_socket_options(socket: &OwnedFd) -> io::Result<()> {
    set_tcp_nodelay(socket, true)?;
    Ok(set_tcp_user_timeout(socket, USER_TIMEOUT_MS)?)
}

fn is_retryable(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted)
}

/// The open connections, keyed by epoll token. A self-fence drops them without sending FIN or RST, as if the
/// host had rebooted.
#[derive(Debug, Default)]
pub(super) struct OpenConnections(Mutex<BTreeMap<u64, Arc<TcpStream>>>);

impl OpenConnections {
    pub(super) fn add(&self, token: u64, stream: &Arc<TcpStream>) {
        self.0.lock().insert(token, Arc::clone(stream));
    }

    pub(super) fn remove(&self, token: u64) {
        self.0.lock().remove(&token);
    }

    pub(super) fn clear(&self) {
        self.0.lock().clear();
    }
}

impl fence::FenceHook for OpenConnections {
    fn cut_off(&self) {
        // Other threads hold the lock only briefly, to add or remove a connection. Use `try_lock` anyway,
        // because a fence must never wait.
        if let Some(all) = self.0.try_lock() {
            for stream in all.values() {
                silence(stream.as_raw_fd());
            }
        }
    }
}

/// Makes a connection close without sending FIN or RST. This requires `CAP_NET_ADMIN`. Without it, the kernel
/// closes the connection normally.
fn silence(socket: RawFd) {
    /// From linux/tcp.h. The kernel drops a socket in repair mode without telling the peer.
    const TCP_REPAIR: libc::c_int = 19;
    let on: libc::c_int = 1;
    // SAFETY: the option value is an `int` that outlives the call, and the kernel rejects an invalid
    // descriptor.
    let _ = unsafe {
        libc::setsockopt(
            socket,
            libc::IPPROTO_TCP,
            TCP_REPAIR,
            std::ptr::from_ref(&on).cast(),
            size_of_val(&on) as libc::socklen_t,
        )
    };
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use rustix::net::sockopt::set_socket_linger;
    use uo2cb_test_support::poll::until;

    use super::*;

    /// A reset is logged differently from an orderly close, even if a write detects it first.
    #[test]
    fn reset_is_distinguished_from_eof() {
        let pair = |linger| {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            let peer = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            let (stream, _) = listener.accept().unwrap();
            set_socket_linger(&peer, linger).unwrap();
            Connection::accepted(ConnectionId::Accepted(1), stream, SocketAddrV4::new(Ipv4Addr::LOCALHOST, 1))
                .unwrap()
        };
        let mut reset = pair(Some(Duration::ZERO));
        until("sending fails", || !reset.send(b"keepalive", None) || reset.reset.is_some());
        assert!(reset.send(b"and once more", None));
        assert_eq!(reset.read(&mut [0; 16]), ReadResult::Broken(Errno(libc::ECONNRESET)));
        let mut closed = pair(None);
        until("EOF arrives", || closed.read(&mut [0; 16]) != ReadResult::WouldBlock);
        assert_eq!(closed.read(&mut [0; 16]), ReadResult::Eof);
    }
}
