use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::time::{Duration, Instant};

use uo2cb_test_support::poll;

use super::*;

/// Data that has not arrived within this time is considered dropped. Delivery takes much less.
const DROP_TIMEOUT: Duration = Duration::from_millis(400);

struct Net {
    switch: Switch,
    one: NetNamespace,
    two: NetNamespace,
    _dir: tempfile::TempDir,
}

/// Connects nodes 1 and 2 to one switch.
fn net() -> Net {
    netns::can_run().unwrap();
    let dir = tempfile::tempdir().unwrap();
    let switch = Switch::start(dir.path(), None).unwrap();
    let [one, two] = [NetNamespace::new().unwrap(), NetNamespace::new().unwrap()];
    switch.join(1, &one).unwrap();
    switch.join(2, &two).unwrap();
    Net { switch, one, two, _dir: dir }
}

fn to_one() -> SocketAddr {
    (frame::address(1), PORT).into()
}

impl Net {
    fn listen(&self) -> TcpListener {
        self.one.run(|| TcpListener::bind(to_one())).unwrap().unwrap()
    }

    fn connect(&self, limit: Duration) -> io::Result<TcpStream> {
        self.two.run(move || TcpStream::connect_timeout(&to_one(), limit)).unwrap()
    }

    /// Opens a connection and returns the sockets of node 1 and node 2.
    fn pair(&self) -> (TcpStream, TcpStream) {
        let listener = self.listen();
        let two = self.connect(poll::TIMEOUT).unwrap();
        let one = listener.accept().unwrap().0;
        for end in [&one, &two] {
            end.set_nodelay(true).unwrap();
            end.set_read_timeout(Some(DROP_TIMEOUT)).unwrap();
        }
        (one, two)
    }

    /// Counts the TCP segments whose payload is `data`, among either the dropped or the delivered frames.
    fn count_segments(&self, dropped: bool, data: &[u8]) -> usize {
        let frames = pcap::read(&self.switch.capture(dropped)).unwrap();
        let segments = frames.iter().filter_map(|(_, frame)| frame::segment(frame));
        segments.filter(|segment| segment.data == data).count()
    }
}

fn is_silent(end: &mut TcpStream) -> bool {
    let kind = end.read(&mut [0]).map_err(|error| error.kind());
    matches!(kind, Err(ErrorKind::WouldBlock | ErrorKind::TimedOut))
}

fn expect_data(end: &mut TcpStream, data: &[u8]) {
    end.set_read_timeout(Some(poll::TIMEOUT)).unwrap();
    let mut found = vec![0; data.len()];
    end.read_exact(&mut found).unwrap();
    assert_eq!(found, data);
    end.set_read_timeout(Some(DROP_TIMEOUT)).unwrap();
}

#[test]
#[ignore = "host tier: needs root, for network namespaces and tun devices"]
fn a_one_way_partition_blocks_only_that_direction_until_healed() {
    let net = net();
    let (mut one, mut two) = net.pair();
    two.write_all(b"before").unwrap();
    expect_data(&mut one, b"before");

    net.switch.drop_traffic([(2, 1)]);
    two.write_all(b"cut").unwrap();
    one.write_all(b"other way").unwrap();
    expect_data(&mut two, b"other way");
    assert!(is_silent(&mut one));
    poll::until("it is dropped", || net.count_segments(true, b"cut") > 0);
    assert_eq!((net.count_segments(false, b"cut"), net.count_segments(true, b"other way")), (0, 0));

    net.switch.heal_all();
    // TCP retransmits the data.
    expect_data(&mut one, b"cut");
    assert!(net.count_segments(false, b"cut") > 0);
}

#[test]
#[ignore = "host tier: needs root, for network namespaces and tun devices"]
fn a_partition_also_blocks_arp() {
    let net = net();
    net.switch.partition(&[&[1], &[2]]);
    let _listener = net.listen();
    // The error is usually a timeout. On a busy host, ARP resolution may fail first, which gives
    // `EHOSTUNREACH`.
    let error = net.connect(DROP_TIMEOUT).unwrap_err().kind();
    assert!(matches!(error, ErrorKind::TimedOut | ErrorKind::HostUnreachable), "{error:?}");
    net.switch.heal_all();
    poll::until("they connect", || net.connect(poll::TIMEOUT).is_ok());
}

#[test]
#[ignore = "host tier: needs root, for network namespaces and tun devices"]
fn each_filter_rejects_connections_with_its_error() {
    let net = net();
    let listener = net.listen();
    // Let node 2 resolve the MAC address of node 1 first, so that the results depend only on the filter.
    drop(net.connect(poll::TIMEOUT).unwrap());
    for (filter, expected) in [
        (Filter::Drop, ErrorKind::TimedOut),
        (Filter::Reset, ErrorKind::ConnectionRefused),
        (Filter::Unreachable, ErrorKind::ConnectionRefused),
    ] {
        net.switch.filter(1, Some(filter));
        let begin = Instant::now();
        let limit = if filter == Filter::Drop { DROP_TIMEOUT } else { poll::TIMEOUT };
        assert_eq!(net.connect(limit).unwrap_err().kind(), expected, "{filter:?}");
        // The attempt must fail because of the response to its SYN, not because of the timeout.
        assert!(filter == Filter::Drop || begin.elapsed() < poll::TIMEOUT, "{filter:?}");
    }
    net.switch.filter(1, None);
    net.connect(poll::TIMEOUT).unwrap();
    drop(listener);

    let frames = pcap::read(&net.switch.capture(true)).unwrap();
    assert!(frames.iter().all(|(_, frame)| frame::segment(frame).is_some_and(|of| of.to.1 == PORT)));
    assert!(frames.len() >= 3, "{}", frames.len());
}

#[test]
#[ignore = "host tier: needs root, for network namespaces and tun devices"]
fn a_reset_filter_resets_an_open_connection() {
    let net = net();
    let (mut one, mut two) = net.pair();
    net.switch.filter(1, Some(Filter::Reset));
    two.write_all(b"x").unwrap();
    two.set_read_timeout(Some(poll::TIMEOUT)).unwrap();
    assert_eq!(two.read(&mut [0]).unwrap_err().kind(), ErrorKind::ConnectionReset);
    assert!(is_silent(&mut one));
}

#[test]
fn groups_become_ordered_pairs() {
    assert_eq!(
        pairs_between(&[&[1, 2], &[3]]).into_iter().collect::<Vec<_>>(),
        [(1, 3), (2, 3), (3, 1), (3, 2)]
    );
    assert_eq!(pairs_between(&[&[1, 2]]).len(), 0);
}
