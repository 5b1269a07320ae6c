//! The test environment of the o2net scenarios. It consists of the node under test (the subject), the
//! network, and the addresses and heartbeats of the scripted peers.

use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::net::{AddressFamily, SocketFlags, SocketType, socket_with};
use uo2cb_tests::guest::{Error, Guest};
use uo2cb_tests::log_lines::Line;

use crate::harness::nodes::cluster::{Call, Cluster, DEAD_THRESHOLD};
use crate::harness::nodes::{self, DaemonNode, KernelNode, Kind, Node, numbers, wait_for};
use crate::harness::o2net_wire::Handshake;
use crate::harness::slot_monitor::SlotMonitor;
use crate::harness::switch::netns::NetNamespace;
use crate::harness::switch::{PORT, frame};
use crate::o2net_interop::peer_heartbeats::PeerHeartbeats;
use crate::o2net_interop::scripted_peer::Peer;

/// The subject's node number. Peers with higher numbers connect to the subject. The subject connects to peers
/// with lower numbers.
pub(crate) const SUBJECT: u8 = 5;
/// The nodes 1 to `NODES` are configured.
const NODES: u8 = 9;
/// The last octet of an address that belongs to no configured node.
pub(crate) const UNKNOWN_NODE: u8 = 99;
/// The switch port shared by all peers.
const PEER_PORT: u8 = 100;

pub(crate) const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// Polls until `condition` holds, for at most [`WAIT_TIMEOUT`].
pub(crate) fn wait(what: &str, condition: impl FnMut() -> Result<bool, Error>) -> Result<(), Error> {
    nodes::wait(what, WAIT_TIMEOUT, condition)
}

pub(crate) struct Testbed {
    pub(crate) kind: Kind,
    pub(crate) subject: Box<dyn Node>,
    /// The handshake that the subject sends and accepts.
    pub(crate) handshake: Handshake,
    pub(crate) beats: PeerHeartbeats,
    pub(crate) blocks: SlotMonitor,
    netns: NetNamespace,
    /// The reference point for measured times.
    begin: Instant,
    mark: Instant,
    marks: u32,
    _cluster: Cluster,
}

impl Testbed {
    /// Starts a subject with a steady region and no live peers.
    pub(crate) fn new(kind: Kind, uo2cb: &Path) -> Result<Self, Error> {
        let cluster = Cluster::new(uo2cb, 1..=NODES)?;
        let netns = NetNamespace::new()?;
        cluster.switch.join(PEER_PORT, &netns)?;
        for node in (1..=NODES).filter(|node| *node != SUBJECT).chain([UNKNOWN_NODE]) {
            netns.add_address(frame::address(node))?;
        }

        let mut subject: Box<dyn Node> = match kind {
            Kind::Kernel => Box::new(KernelNode::boot(&cluster, SUBJECT, DEAD_THRESHOLD, Guest::builder())?),
            Kind::Daemon => Box::new(DaemonNode::start(&cluster, SUBJECT, DEAD_THRESHOLD, &[])?),
        };
        subject.start()?;

        let beats = PeerHeartbeats::start(&cluster.image())?;
        let blocks = SlotMonitor::watch(&cluster.image())?;
        let now = Instant::now();
        Ok(Self {
            kind,
            subject,
            handshake: Handshake::VALID,
            beats,
            blocks,
            netns,
            begin: now,
            mark: now,
            marks: 0,
            _cluster: cluster,
        })
    }

    /// Sets an idle timeout and a keepalive delay that outlast the test. No peer may have been alive yet.
    pub(crate) fn use_long_timers(&mut self) -> Result<(), Error> {
        let idle = 3_600_000;
        let keepalive = 1_200_000;
        self.handshake = Handshake { idle, keepalive, ..self.handshake };

        let timers = [("idle_timeout_ms", idle), ("keepalive_delay_ms", keepalive)];
        self.subject.call(&timers.map(|(name, ms)| Call::Write(format!("cluster/c/{name}"), ms.to_string())))
    }

    /// Makes later checks ignore everything that has been logged so far.
    pub(crate) fn mark(&mut self) {
        self.begin = Instant::now();
        // Earlier log lines may still be in transit. Flush them by making an invalid call and waiting for its
        // log line.
        if self.kind == Kind::Daemon {
            self.marks += 1;
            let marker = format!("mark-{}-", self.marks);
            // The log admits 20 failures of each call in 10 s, and some scenarios need more marks. A suppressed
            // mark would arrive only with the summary, and open connections would be idle until then.
            let call = match self.marks % 3 {
                0 => Call::Write("cluster/c/idle_timeout_ms".into(), marker.clone()),
                1 => Call::Mkdir(format!("cluster/c/{marker}")),
                _ => Call::Link("cluster/c".into(), format!("cluster/c/{marker}")),
            };
            let _ = self.subject.call(&[call]);
            let logged = || self.subject.lines().iter().any(|line| line.text.contains(&marker));
            // If the subject has exited, the scenario will fail later.
            let _ = wait_for("the mark", WAIT_TIMEOUT, || Ok(logged().then_some(())));
        }
        self.mark = Instant::now();
    }

    /// Returns the lines logged since the last call of `mark`.
    pub(crate) fn lines(&self) -> Vec<Line> {
        self.subject.lines().into_iter().filter(|line| line.at >= self.mark).collect()
    }

    pub(crate) fn count(&self, text: &str) -> usize {
        self.lines().iter().filter(|line| line.text.contains(text)).count()
    }

    /// Waits for a log line that contains `text`. Returns the line's time in seconds since the last `mark` or
    /// `establish` call.
    pub(crate) fn expect_line(&self, text: &str) -> Result<f64, Error> {
        wait_for(&format!("the line {text:?}"), WAIT_TIMEOUT, || {
            let line = self.lines().into_iter().find(|line| line.text.contains(text));
            Ok(line.map(|line| line.at.duration_since(self.begin).as_secs_f64()))
        })
    }

    pub(crate) fn expect_no_line(&self, text: &str) -> Result<(), Error> {
        match self.lines().iter().find(|line| line.text.contains(text)) {
            Some(line) => Err(format!("unexpected log line: {:?}", line.text).into()),
            None => Ok(()),
        }
    }

    /// Connects from a node's address, without sending anything.
    pub(crate) fn connect(&self, from: u8) -> Result<Peer, Error> {
        let stream = self.netns.run(move || connect(from))?;
        Peer::new(stream.map_err(|error| format!("node {from} cannot connect: {error}"))?, self.handshake)
    }

    /// Opens and immediately closes `count` connections. Returns their source ports.
    pub(crate) fn connect_often(&self, from: u8, count: usize) -> Result<Vec<u16>, Error> {
        let ports = self.netns.run(move || {
            (0..count).map(|_| Ok(connect(from)?.local_addr()?.port())).collect::<std::io::Result<Vec<_>>>()
        })?;
        Ok(ports.map_err(|error| format!("node {from} cannot connect: {error}"))?)
    }

    /// Connects from a live node, sends `bytes`, and reads the subject's handshake.
    pub(crate) fn greet(&self, from: u8, bytes: &[u8]) -> Result<Peer, Error> {
        let mut peer = self.connect(from)?;
        peer.send(bytes);
        peer.expect_handshake()?;
        Ok(peer)
    }

    /// Establishes a connection from a live node, including both handshakes.
    pub(crate) fn establish(&mut self, from: u8) -> Result<Peer, Error> {
        self.mark();
        let mut peer = self.greet(from, &self.handshake.bytes())?;
        self.expect_line(&format!(
            "o2net: Accepted connection from node n{from} (num {from}) at 10.9.0.{from}:7777"
        ))?;
        let begin = Instant::now();
        peer.ping()?;
        self.mark();
        // `mark` has just reset `self.begin`. Move it back to the time of the ping, because the subject's
        // timeouts start at the last message that it received.
        self.begin = begin;
        Ok(peer)
    }

    pub(crate) fn listen(&self, node: u8) -> Result<TcpListener, Error> {
        let address = SocketAddr::from((frame::address(node), PORT));
        let listener = self.netns.run(move || TcpListener::bind(address))?;
        Ok(listener.map_err(|error| format!("{address}: {error}"))?)
    }

    pub(crate) fn up(&mut self, node: u8) -> Result<(), Error> {
        self.beats.up(node);
        self.wait_for_liveness(node, true)
    }

    pub(crate) fn leave(&mut self, node: u8) -> Result<(), Error> {
        self.beats.leave(node);
        self.wait_for_liveness(node, false)
    }

    pub(crate) fn wait_for_liveness(&mut self, node: u8, alive: bool) -> Result<(), Error> {
        let what = format!("node {node} alive: {alive}");
        wait(&what, || Ok(numbers(&self.subject.debug("o2hb/livenodes")?).contains(&node) == alive))
    }

    /// Waits until the subject has no open o2net sockets.
    pub(crate) fn wait_for_no_sockets(&mut self) -> Result<(), Error> {
        wait("no sockets", || Ok(self.subject.debug("o2net/stats")?.trim().is_empty()))
    }

    /// Checks that `call` fails. `errno` is the expected `strerror` text.
    pub(crate) fn expect_errno(&mut self, call: Call, errno: &str) -> Result<(), Error> {
        match self.subject.call(std::slice::from_ref(&call)) {
            Ok(()) => Err(format!("{call:?}: not refused").into()),
            Err(error) if error.to_string().contains(errno) => Ok(()),
            Err(error) => Err(format!("{call:?}: {error}, and not {errno}").into()),
        }
    }
}

/// Connects to the subject. Uses rustix, because the standard library cannot bind a socket before
/// connecting it.
fn connect(from: u8) -> std::io::Result<TcpStream> {
    // Without CLOEXEC, a child process spawned in the meantime would inherit the socket and keep the
    // connection open.
    let socket = socket_with(AddressFamily::INET, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
    rustix::net::bind(&socket, &SocketAddr::from((frame::address(from), 0)))?;
    rustix::net::connect(&socket, &SocketAddr::from((frame::address(SUBJECT), PORT)))?;
    Ok(socket.into())
}
