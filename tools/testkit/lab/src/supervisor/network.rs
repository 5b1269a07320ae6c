//! The network between the nodes of a lab: reserved loopback addresses, or a virtual switch.

use std::collections::BTreeMap;
use std::fs::File;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4, TcpListener};
use std::path::Path;
use std::time::Duration;

use rustix::fd::OwnedFd;
use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, socket_with};
use uo2cb_fast_clock::FastClock;
use uo2cb_lan::{GATEWAY, Gateway, Impairment, RingPort, Switch, frame, netns};
use uo2cb_node::setup::PORT;
use uo2cb_protocol::{Fault, FaultKind};
use uo2cb_sys::error::CommandError;

use crate::config::NetworkMode;

/// How many subnets to try for one port before trying the next port. If another process listens on the port
/// with the wildcard address, every subnet fails.
const ATTEMPTS_PER_PORT: u16 = 16;
const MAX_ATTEMPTS: u16 = 64 * ATTEMPTS_PER_PORT;

pub(super) enum Network {
    /// The host's loopback network: the first three octets of the nodes' /24 subnet, the port on which the
    /// nodes listen, and the socket that reserves both for the lab.
    Loopback([u8; 3], u16, #[allow(dead_code, reason = "only held")] OwnedFd),
    /// Each node and the service have their own network stacks, connected to this switch.
    Lan { switch: Switch, hosts: Vec<u8> },
}

impl Network {
    pub(super) fn new(
        mode: NetworkMode,
        dir: &Path,
        hosts: Vec<u8>,
        clock: Option<&FastClock>,
    ) -> Result<Self, CommandError> {
        match mode {
            NetworkMode::Loopback => reserve(dir, hosts.len() as u8).map_err(|error| {
                CommandError::new(format!("cannot reserve addresses in 127.0.0.0/8: {error}"))
            }),
            NetworkMode::Namespaces | NetworkMode::Vms => {
                let failed =
                    |error: io::Error| CommandError::new(format!("cannot start the virtual switch: {error}"));
                let switch = Switch::start_with_clock(None, clock).map_err(failed)?;
                switch.plug(GATEWAY, Box::new(Gateway::new().map_err(failed)?));
                Ok(Self::Lan { switch, hosts })
            }
        }
    }

    pub(super) fn address(&self, node: u8) -> SocketAddrV4 {
        match self {
            Self::Lan { .. } => SocketAddrV4::new(frame::address(node), PORT),
            Self::Loopback(net, port, _) => SocketAddrV4::new(subnet_address(*net, node), *port),
        }
    }

    pub(super) fn switch(&self) -> Option<&Switch> {
        if let Self::Lan { switch, .. } = self { Some(switch) } else { None }
    }

    /// Creates a network namespace for a node and connects it to the switch. Returns `None` if the nodes
    /// share the host's network.
    pub(super) fn create_netns(&self, node: u8) -> io::Result<Option<File>> {
        let Self::Lan { switch, hosts } = self else { return Ok(None) };
        let (namespace, device) = netns::with_peers(node, hosts.clone())?;
        switch.plug(node, Box::new(RingPort::new(device)?));
        Ok(Some(namespace))
    }

    /// Returns the impaired network links, including those to and from the [`GATEWAY`].
    pub(super) fn link_table(&self) -> LinkTable {
        self.switch().map(Switch::wires).unwrap_or_default()
    }

    /// Replaces the switch's impairments with `table`, which heals every network link that is not listed.
    pub(super) fn set_link_table(&self, table: LinkTable) -> Result<(), String> {
        let why = "cannot inject or heal faults on the host's loopback network; \
                   start the lab with --net namespaces, or with --vm if this host uses the ptrace fallback";
        self.switch().ok_or(why)?.rewire(table);
        Ok(())
    }
}

/// The impairment of each directed link, keyed by sender and receiver.
pub(super) type LinkTable = BTreeMap<(u8, u8), Impairment>;

/// Whether both ends of a network link are nodes. The service counts as one, but the gateway does not.
pub(super) fn is_between_nodes((from, to): &(u8, u8)) -> bool {
    ![*from, *to].contains(&GATEWAY)
}

/// Applies `fault` to a link, replacing any earlier impairment of the same kind.
pub(super) fn impair(wire: &mut Impairment, fault: &Fault) {
    let time = |ms: Option<u64>| Duration::from_millis(ms.unwrap_or_default());
    match fault.kind {
        FaultKind::Partition => wire.cut = true,
        FaultKind::Loss => wire.loss = fault.ppm.unwrap_or_default(),
        FaultKind::Delay => (wire.delay, wire.jitter) = (time(fault.ms), time(fault.jitter_ms)),
        _ => {}
    }
}

/// Whether a link already has exactly the impairment of `fault`. Impairments of other kinds are ignored.
pub(super) fn is_impaired(wire: Impairment, fault: &Fault) -> bool {
    let mut impaired = wire;
    impair(&mut impaired, fault);
    impaired == wire
}

/// Reserves unused loopback addresses. Where possible, a given lab directory always gets the same addresses.
fn reserve(dir: &Path, nodes: u8) -> io::Result<Network> {
    let mut last_error = io::ErrorKind::AddrInUse.into();
    for attempt in 0..MAX_ATTEMPTS {
        let mut hasher = DefaultHasher::new();
        (dir, attempt).hash(&mut hasher);
        let [first, second, ..] = hasher.finish().to_ne_bytes();
        // Avoid 127.0.0.0/16, because users assign those addresses by hand.
        let net = [127, first.clamp(1, 254), second];
        let port = PORT + attempt / ATTEMPTS_PER_PORT;

        match reserve_subnet(net, port, nodes) {
            Ok(reservation) => return Ok(Network::Loopback(net, port, reservation)),
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

fn subnet_address([a, b, c]: [u8; 3], last: u8) -> Ipv4Addr {
    Ipv4Addr::new(a, b, c, last)
}

/// Keeps other labs from using this loopback subnet and port, by binding a socket to the subnet's last
/// address. Fails if another process already listens on one of the nodes' addresses.
fn reserve_subnet(net: [u8; 3], port: u16, nodes: u8) -> io::Result<OwnedFd> {
    let reservation = socket_with(AddressFamily::INET, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
    bind(&reservation, &SocketAddrV4::new(subnet_address(net, 255), port))?;
    for node in 1..=nodes {
        TcpListener::bind((subnet_address(net, node), port))?;
    }
    Ok(reservation)
}

#[cfg(test)]
mod tests {
    use uo2cb_protocol::make;
    use uo2cb_test_support::poll::{until, until_some};

    use super::*;

    #[test]
    fn a_new_delay_replaces_only_the_delay() {
        let delay = |ms, jitter_ms| make!(Fault { kind: FaultKind::Delay, ms: Some(ms), jitter_ms });
        let first = delay(100, Some(300));
        let second = delay(100, None);
        let cut = make!(Fault { kind: FaultKind::Partition });
        let loss = make!(Fault { kind: FaultKind::Loss, ppm: Some(1) });

        let mut wire = Impairment::default();
        for fault in [&first, &cut, &loss] {
            impair(&mut wire, fault);
        }
        for fault in [&first, &cut, &loss] {
            assert!(is_impaired(wire, fault), "{fault} is missing");
        }
        assert!(!is_impaired(wire, &second), "the second delay applies before its injection");

        impair(&mut wire, &second);
        for fault in [&second, &cut, &loss] {
            assert!(is_impaired(wire, fault), "{fault} is missing after the second delay");
        }
        assert!(!is_impaired(wire, &first), "the first delay was not replaced");
    }

    #[test]
    fn addresses_in_use_are_skipped() {
        let address = || reserve(Path::new("/a/lab"), 3).unwrap().address(2);
        let lab = reserve(Path::new("/a/lab"), 3).unwrap();
        let first = lab.address(2);
        assert_ne!(address(), first, "another lab has reserved the addresses");
        drop(lab);
        // The reservation may outlive `drop` for a moment. If another test has just forked, its child holds
        // copies of all sockets until it calls execve(2).
        until("the first address is chosen again", || address() == first);
        let _other = until_some("the address is free", || TcpListener::bind(first).ok());
        assert_ne!(address(), first, "another socket listens on the address");
    }
}
