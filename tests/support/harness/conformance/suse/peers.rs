//! The o2net peers of a replay. A peer only echoes the node's handshake.

use std::collections::BTreeMap;
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{SocketAddrV4, TcpListener, TcpStream};
use std::os::fd::AsFd;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, connect, socket_with};

use crate::guest::Error;
use crate::poll::TIMEOUT;

const HANDSHAKE_BYTES: usize = 32;

#[derive(Default)]
pub(super) struct Peers {
    connections: BTreeMap<String, TcpStream>,
    servers: BTreeMap<String, TcpListener>,
}

impl Peers {
    pub(super) fn dial(
        &mut self,
        peer: &str,
        from: SocketAddrV4,
        to: SocketAddrV4,
    ) -> Result<&'static str, Error> {
        let socket = socket_with(AddressFamily::INET, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
        bind(&socket, &from)?;
        connect(&socket, &to)?;
        self.echo_handshake(peer, socket.into())
    }

    pub(super) fn listen(&mut self, peer: &str, address: SocketAddrV4) -> Result<(), Error> {
        self.servers.insert(peer.to_owned(), TcpListener::bind(address)?);
        Ok(())
    }

    pub(super) fn accept(&mut self, peer: &str, timeout: Duration) -> Result<&'static str, Error> {
        let server = self.servers.get(peer).ok_or("the peer does not listen")?;
        if !is_readable_within(server, timeout)? {
            return Ok("nobody");
        }

        let (stream, _) = server.accept()?;
        self.echo_handshake(peer, stream)
    }

    fn echo_handshake(&mut self, peer: &str, mut stream: TcpStream) -> Result<&'static str, Error> {
        let mut handshake = [0; HANDSHAKE_BYTES];
        stream.set_read_timeout(Some(TIMEOUT))?;
        match stream.read_exact(&mut handshake) {
            Err(error) if matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset) => {
                return Ok("closed");
            }
            other => other?,
        }

        stream.write_all(&handshake)?;
        self.connections.insert(peer.to_owned(), stream);
        Ok("connected")
    }

    /// Discards the node's messages until it closes the connection, or for `time`.
    pub(super) fn alive(&mut self, peer: &str, time: Duration) -> Result<&'static str, Error> {
        let Some(stream) = self.connections.get_mut(peer) else { return Ok("closed") };

        let deadline = Instant::now() + time;
        while is_readable_within(&*stream, deadline.saturating_duration_since(Instant::now()))? {
            if matches!(stream.read(&mut [0; 4096]), Ok(0) | Err(_)) {
                self.connections.remove(peer);
                return Ok("closed");
            }
        }
        Ok("open")
    }

    pub(super) fn hang_up(&mut self, peer: &str) {
        self.connections.remove(peer);
    }

    pub(super) fn connection_count(&self) -> usize {
        self.connections.len()
    }
}

fn is_readable_within(socket: impl AsFd, timeout: Duration) -> Result<bool, Error> {
    Ok(poll(&mut [PollFd::new(&socket, PollFlags::IN)], Some(&Timespec::try_from(timeout)?))? > 0)
}
