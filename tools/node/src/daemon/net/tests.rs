//! Tests of the network thread and its events, with sockets on 127.0.0.1.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::time::Instant;

use crossbeam_channel::{Receiver, Sender, unbounded};
use uo2cb_core::ConnectionId;
use uo2cb_core::net::CloseCause;
use uo2cb_test_support::poll::TIMEOUT;
use uo2cb_test_support::port::reserve;

use super::*;

const LOOPBACK: Address = Address([127, 0, 0, 1]);

#[derive(Debug, PartialEq, Eq)]
enum Recorded {
    Listening(Result<(), Errno>),
    Accepted(ConnectionId),
    Connected(ConnectionId),
    Received(ConnectionId, Vec<u8>),
    Closed(ConnectionId, CloseCause),
}

/// Sends socket events to the test over a channel. If the second field is set, received bytes are echoed to
/// the peer instead. Like a reply from the monitor, each echo is queued before the next read.
struct Recorder(Sender<Recorded>, std::sync::OnceLock<Arc<Jobs>>);

impl NetEvents for Recorder {
    fn listening(&self, _: RequestId, result: Result<(), Errno>) {
        self.0.send(Recorded::Listening(result)).unwrap();
    }

    fn net_event(&self, event: NetEvent<'_>) {
        if let (NetEvent::Received(connection, bytes), Some(jobs)) = (event, self.1.get()) {
            jobs.push(Job::Net(NetRequest::Send { connection, bytes: bytes.to_vec() }));
            return;
        }
        let recorded = match event {
            NetEvent::Accepted { connection, .. } => Recorded::Accepted(connection),
            NetEvent::Connected { connection, .. } => Recorded::Connected(connection),
            NetEvent::Received(connection, bytes) => Recorded::Received(connection, bytes.to_vec()),
            NetEvent::Closed(connection, closing) => Recorded::Closed(connection, closing),
        };
        self.0.send(recorded).unwrap();
    }
}

struct Fixture {
    sockets: Sockets,
    events: Receiver<Recorded>,
    owner: Arc<Recorder>,
}

impl Fixture {
    fn new() -> Self {
        let (send, events) = unbounded();
        let owner = Arc::new(Recorder(send, std::sync::OnceLock::new()));
        let weak = Arc::downgrade(&owner) as Weak<dyn NetEvents>;
        let sockets = Sockets::new(Log::discard(), None, &NodeConfig::default(), None, weak);
        Self { sockets, events, owner }
    }

    fn with_peer() -> (Self, TcpStream, ConnectionId) {
        let fixture = Self::new();
        let port = reserve();
        assert_eq!(fixture.listen(LOOPBACK, port), Ok(()));
        let peer = TcpStream::connect(("127.0.0.1", port));
        let accepted = ConnectionId::Accepted(1);
        assert_eq!(fixture.next(), Recorded::Accepted(accepted));
        (fixture, peer.unwrap(), accepted)
    }

    fn listen(&self, address: Address, port: u16) -> Result<(), Errno> {
        let wanted = ListenRequest { request: RequestId(1), caller: Caller::default(), address, port };
        self.sockets.listen(wanted)?;
        self.sockets.flush();
        match self.next() {
            Recorded::Listening(result) => result,
            other => panic!("{other:?}"),
        }
    }

    fn next(&self) -> Recorded {
        self.events.recv_timeout(TIMEOUT).expect("no event arrived")
    }

    fn request(&self, request: NetRequest) {
        self.sockets.request(request);
        self.sockets.flush();
    }

    fn connect(&self, number: u64, port: u16) -> ConnectionId {
        let connection = ConnectionId::Made(number);
        self.request(NetRequest::Connect { connection, from: LOOPBACK, to: LOOPBACK, port });
        connection
    }

    fn send(&self, connection: ConnectionId, bytes: &[u8]) {
        self.request(NetRequest::Send { connection, bytes: bytes.to_vec() });
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        self.sockets.stop();
    }
}

#[test]
fn port_can_be_reused_immediately() {
    let fixture = Fixture::new();
    let other = Fixture::new();
    let port = reserve();
    for turn in 1..=50 {
        assert_eq!(fixture.listen(LOOPBACK, port), Ok(()));
        assert_eq!(other.listen(LOOPBACK, port), Err(Errno::EADDRINUSE));
        let peer = TcpStream::connect(("127.0.0.1", port)).unwrap();
        assert_eq!(fixture.next(), Recorded::Accepted(ConnectionId::Accepted(turn)));
        drop(peer);
        assert!(matches!(fixture.next(), Recorded::Closed(_, CloseCause::Ended)));
        fixture.sockets.stop_listening();
        assert!(TcpStream::connect(("127.0.0.1", port)).is_err());
        fixture.sockets.flush();
    }
    assert_eq!(fixture.listen(Address([192, 0, 2, 1]), port), Err(Errno::EADDRNOTAVAIL));
}

#[test]
fn stopping_during_bind_frees_the_port() {
    let fixture = Fixture::new();
    let port = reserve();
    let wanted = ListenRequest { request: RequestId(1), caller: Caller::default(), address: LOOPBACK, port };
    fixture.sockets.listen(wanted).unwrap();
    fixture.sockets.stop_listening();
    fixture.sockets.flush();
    assert_eq!(fixture.next(), Recorded::Listening(Ok(())));
    let deadline = Instant::now() + TIMEOUT;
    // Shut the probe socket down explicitly. Closing it would not free the port if another test has forked a
    // child that still holds a copy.
    let shut_down = |probe| rustix::net::shutdown(probe, rustix::net::Shutdown::Both).unwrap();
    while TcpListener::bind(("127.0.0.1", port)).map(shut_down).is_err() {
        assert!(Instant::now() < deadline, "the port is not free");
        std::thread::sleep(Duration::from_millis(1));
    }
    assert_eq!(fixture.listen(LOOPBACK, port), Ok(()), "the node listens again");
}

#[test]
fn bytes_go_both_ways_in_order() {
    let fixture = Fixture::new();
    let port = reserve();
    assert_eq!(fixture.listen(LOOPBACK, port), Ok(()));

    let outgoing = fixture.connect(1, port);
    let mut events = [fixture.next(), fixture.next()];
    events.sort_by_key(|events| matches!(events, Recorded::Accepted(_)));
    let accepted = ConnectionId::Accepted(1);
    assert_eq!(events, [Recorded::Connected(outgoing), Recorded::Accepted(accepted)]);

    for (from, to) in [(outgoing, accepted), (accepted, outgoing)] {
        let sent: Vec<u8> = (0..200_000u32).map(|byte| byte as u8).collect();
        sent.chunks(4096).for_each(|part| fixture.send(from, part));
        let mut received = Vec::new();
        while received.len() < sent.len() {
            match fixture.next() {
                Recorded::Received(of, bytes) if of == to => received.extend(bytes),
                other => panic!("{other:?}"),
            }
        }
        assert!(received == sent);
    }

    fixture.request(NetRequest::Close(outgoing));
    assert_eq!(fixture.next(), Recorded::Closed(accepted, CloseCause::Ended));

    // A connection that is closed causes no more events.
    fixture.send(outgoing, b"x");
    fixture.request(NetRequest::Close(outgoing));
    assert!(fixture.events.recv_timeout(Duration::from_millis(50)).is_err());
}

#[test]
fn failed_connects_report_the_errno() {
    let fixture = Fixture::new();
    let port = reserve();
    // Listen first, because that starts the network thread.
    assert_eq!(fixture.listen(LOOPBACK, reserve()), Ok(()));
    let outgoing = fixture.connect(1, port);
    assert_eq!(fixture.next(), Recorded::Closed(outgoing, CloseCause::Reset(Errno(libc::ECONNREFUSED))));
    let connection = ConnectionId::Made(2);
    let from = Address([192, 0, 2, 1]);
    fixture.request(NetRequest::Connect { connection, from, to: LOOPBACK, port });
    assert_eq!(fixture.next(), Recorded::Closed(connection, CloseCause::NotTried(Errno::EADDRNOTAVAIL)));
}

#[test]
fn reset_is_distinguished_from_eof() {
    let (fixture, mut peer, accepted) = Fixture::with_peer();
    peer.write_all(b"half").unwrap();
    assert_eq!(fixture.next(), Recorded::Received(accepted, b"half".to_vec()));
    fixture.send(accepted, b"unread");
    peer.peek(&mut [0; 6]).unwrap();
    // Because the peer has not read everything, its close becomes a reset.
    drop(peer);
    assert_eq!(fixture.next(), Recorded::Closed(accepted, CloseCause::Reset(Errno(libc::ECONNRESET))));
}

#[test]
fn peer_that_does_not_read_is_disconnected() {
    let (fixture, mut peer, accepted) = Fixture::with_peer();
    let chunk = [0; 64 * 1024];
    let mut sent = 0;
    while fixture.events.is_empty() && sent < 64 * 1024 * 1024 {
        fixture.send(accepted, &chunk);
        sent += chunk.len();
    }
    assert_eq!(fixture.next(), Recorded::Closed(accepted, CloseCause::Full));
    let mut rest = Vec::new();
    let _ = peer.read_to_end(&mut rest);
    assert!(!rest.is_empty());
    assert!(rest.len() < sent, "{} of {sent} bytes arrived", rest.len());
}

#[test]
fn unread_replies_cause_backpressure() {
    let (fixture, mut peer, _) = Fixture::with_peer();
    fixture.owner.1.set(Arc::clone(&fixture.sockets.jobs)).unwrap();
    peer.set_write_timeout(Some(Duration::from_millis(300))).unwrap();
    let mut written = 0;
    while let Ok(count) = peer.write(&[7; 64 * 1024]) {
        written += count;
        assert!(written < 64 * 1024 * 1024, "the node never stops reading");
    }
    peer.set_read_timeout(Some(TIMEOUT)).unwrap();
    let mut answers = vec![0; written];
    peer.read_exact(&mut answers).unwrap();
    assert!(written > 64 * 1024, "only {written} bytes were written");
    assert!(answers.iter().all(|byte| *byte == 7));
    assert!(fixture.events.is_empty());
}
