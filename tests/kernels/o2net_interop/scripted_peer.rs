//! The scripted peer's side of an o2net connection.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use uo2cb_tests::guest::Error;

use crate::harness::o2net_wire::{
    HANDSHAKE, HEADER, Handshake, Header, KEEP_REQUEST, KEEP_RESPONSE, keepalive,
};
use crate::o2net_interop::testbed::WAIT_TIMEOUT;

pub(crate) struct Peer {
    stream: TcpStream,
    expected_handshake: Handshake,
    /// The local port.
    pub(crate) port: u16,
    /// Whether to ignore keepalive requests. Set while a message is partly sent or another thread is sending.
    pub(crate) mute: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Received {
    Message(Header, Vec<u8>),
    /// The subject closed the connection, with FIN or RST.
    Closed,
}

impl Peer {
    pub(crate) fn new(stream: TcpStream, expected_handshake: Handshake) -> Result<Self, Error> {
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(WAIT_TIMEOUT))?;
        stream.set_write_timeout(Some(WAIT_TIMEOUT))?;
        let port = stream.local_addr()?.port();
        Ok(Self { stream, expected_handshake, port, mute: false })
    }

    /// Ignores errors, because the next read detects a closed connection.
    pub(crate) fn send(&mut self, bytes: &[u8]) {
        let _ = self.stream.write_all(bytes);
    }

    /// Reads and checks the subject's handshake.
    pub(crate) fn expect_handshake(&mut self) -> Result<(), Error> {
        let mut bytes = [0; HANDSHAKE];
        self.stream.read_exact(&mut bytes).map_err(|error| format!("no handshake: {error}"))?;
        if bytes[..] != self.expected_handshake.bytes() {
            return Err(format!("its handshake is {bytes:02x?}").into());
        }
        Ok(())
    }

    /// Returns the next message other than a keepalive. Answers keepalive requests in the meantime.
    pub(crate) fn next(&mut self) -> Result<Received, Error> {
        loop {
            let mut header = [0; HEADER];
            match self.read(&mut header)? {
                0 => return Ok(Received::Closed),
                HEADER => {}
                length => return Err(format!("{length} bytes of a header").into()),
            }
            let header = Header::read(&header);
            match header.magic {
                KEEP_REQUEST if self.mute => {}
                KEEP_REQUEST => self.send(&keepalive(KEEP_RESPONSE)),
                KEEP_RESPONSE => {}
                _ => {
                    let mut data = vec![0; header.length.into()];
                    if self.read(&mut data)? < data.len() {
                        return Err(format!("{header:?}: without its data").into());
                    }
                    return Ok(Received::Message(header, data));
                }
            }
        }
    }

    /// Checks that the connection keeps working for `duration`.
    pub(crate) fn stay_open(&mut self, duration: Duration) -> Result<(), Error> {
        let until = Instant::now() + duration;
        while Instant::now() < until {
            self.ping()?;
            std::thread::sleep(Duration::from_millis(100));
        }
        Ok(())
    }

    /// Waits until the subject closes the connection. Only keepalives may arrive before that.
    pub(crate) fn expect_close(&mut self) -> Result<(), Error> {
        match self.next()? {
            Received::Closed => Ok(()),
            got @ Received::Message(..) => Err(format!("{got:?} instead of a close").into()),
        }
    }

    /// Waits until the subject closes the connection. No data may arrive before that.
    pub(crate) fn expect_close_without_data(&mut self) -> Result<(), Error> {
        let length = self.read(&mut [0; HANDSHAKE])?;
        if length > 0 { Err(format!("{length} bytes, and no close").into()) } else { Ok(()) }
    }

    /// Waits for a keepalive response. Only keepalive requests may arrive before it.
    pub(crate) fn expect_keepalive_response(&mut self) -> Result<(), Error> {
        loop {
            let mut header = [0; HEADER];
            if self.read(&mut header)? < HEADER {
                return Err("closed, instead of the answer to a keepalive".into());
            }
            if header[..] == keepalive(KEEP_RESPONSE) {
                return Ok(());
            }
            if header[..] != keepalive(KEEP_REQUEST) {
                let header = Header::read(&header);
                return Err(format!("instead of the answer to a keepalive: {header:?}").into());
            }
            self.send(&keepalive(KEEP_RESPONSE));
        }
    }

    pub(crate) fn ping(&mut self) -> Result<(), Error> {
        self.send(&keepalive(KEEP_REQUEST));
        self.expect_keepalive_response()
    }

    /// Reads until `into` is full or the connection is closed. Returns the number of bytes read.
    fn read(&mut self, into: &mut [u8]) -> Result<usize, Error> {
        let mut done = 0;
        while done < into.len() {
            match self.stream.read(&mut into[done..]) {
                Ok(0) => break,
                Ok(length) => done += length,
                Err(error) if matches!(error.kind(), ErrorKind::ConnectionReset | ErrorKind::BrokenPipe) => {
                    break;
                }
                Err(error) => return Err(format!("neither bytes nor a close: {error}").into()),
            }
        }
        Ok(done)
    }

    /// Sends all requests while concurrently reading their responses, which must all have the system status
    /// `sys`.
    pub(crate) fn pipeline(&mut self, requests: &[Vec<u8>], sys: u32) -> Result<(), Error> {
        let mut writer = self.stream.try_clone()?;
        self.mute = true;
        let result = std::thread::scope(|scope| {
            scope.spawn(move || requests.chunks(64).try_for_each(|some| writer.write_all(&some.concat())));
            for _ in requests {
                match self.next()? {
                    Received::Message(header, data) if header.sys == sys && data.is_empty() => {}
                    got => return Err(format!("{got:?} instead of an answer").into()),
                }
            }
            Ok(())
        });
        self.mute = false;
        result
    }

    /// Ends the connection with FIN. A plain close(2) would send RST if a keepalive request were still unread.
    pub(crate) fn close(mut self) -> Result<(), Error> {
        self.shutdown_write()?;
        self.expect_close()
    }

    /// Aborts the connection with RST.
    pub(crate) fn reset(self) -> Result<(), Error> {
        Ok(rustix::net::sockopt::set_socket_linger(&self.stream, Some(Duration::ZERO))?)
    }

    pub(crate) fn shutdown_write(&mut self) -> Result<(), Error> {
        Ok(self.stream.shutdown(std::net::Shutdown::Write)?)
    }

    /// Sends `with` repeatedly until a write blocks for a second or `at_most` bytes are sent. Returns the
    /// number of bytes sent.
    pub(crate) fn flood(&mut self, with: &[u8], at_most: usize) -> Result<usize, Error> {
        self.stream.set_write_timeout(Some(Duration::from_secs(1)))?;
        let mut sent = 0;
        while sent < at_most {
            match self.stream.write(&with[sent % with.len()..]) {
                Ok(length) => sent += length,
                Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => break,
                Err(error) => return Err(format!("a flood: {error}").into()),
            }
        }
        self.stream.set_write_timeout(Some(WAIT_TIMEOUT))?;
        Ok(sent)
    }
}
