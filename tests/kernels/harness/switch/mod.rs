//! The test network, a wrapper around the product's [`Switch`](uo2cb_lan::Switch). Each port leads to a
//! network namespace or to a QEMU guest. The switch can filter TCP connections to a node. It writes delivered
//! frames to one pcap file and dropped frames to another.

pub(crate) mod frame;
mod guest_port;
pub(crate) mod netns;
pub(crate) mod pcap;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use netns::NetNamespace;
use parking_lot::Mutex;
use pcap::Capture;
use uo2cb::FastClock;
use uo2cb_lan::{Inspector, Switch as LanSwitch, Verdict};
use uo2cb_tests::guest::{Builder, Error};

/// The o2net port of all nodes. Filters apply only to this port.
pub(crate) const PORT: u16 = 7777;

/// How a filter rejects traffic to a node's port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Filter {
    /// Drops packets silently.
    Drop,
    /// Responds with a TCP reset.
    Reset,
    /// Responds with ICMP "port unreachable".
    Unreachable,
}

type Filters = Arc<Mutex<BTreeMap<u8, Filter>>>;

/// A running switch. It stops when this value is dropped.
#[derive(Debug)]
pub(crate) struct Switch {
    inner: LanSwitch,
    filters: Filters,
    dir: PathBuf,
    clock: Option<FastClock>,
}

impl Switch {
    /// Starts a switch without ports. Its sockets and the captures `delivered.pcap` and `dropped.pcap` are
    /// created in `dir`.
    pub(crate) fn start(dir: &Path, clock: Option<&FastClock>) -> Result<Self, Error> {
        let filters = Filters::default();
        let inspector = FilterAndCapture {
            filters: Arc::clone(&filters),
            delivered: Capture::create(&dir.join("delivered.pcap"), clock)?,
            dropped: Capture::create(&dir.join("dropped.pcap"), clock)?,
        };
        Ok(Self {
            inner: LanSwitch::start_with_clock(Some(Box::new(inspector)), clock)?,
            filters,
            dir: dir.to_owned(),
            clock: clock.cloned(),
        })
    }

    /// Creates the interface of `node` in a namespace, with the IPv4 address [`frame::address`].
    pub(crate) fn join(&self, node: u8, netns: &NetNamespace) -> Result<(), Error> {
        self.inner.plug(node, Box::new(netns.create_interface(node)?));
        Ok(())
    }

    /// Adds a network interface to a guest that is about to boot as `node`, and connects it to the switch.
    pub(crate) fn guest(&self, node: u8, guest: Builder) -> Result<Builder, Error> {
        let (link, netdev) = guest_port::link(node, &self.dir)?;
        self.inner.plug(node, Box::new(link));
        let mac = frame::mac(node).map(|byte| format!("{byte:02x}")).join(":");
        // `romfile=` disables the option ROM, which is not installed on every host.
        let nic = format!("virtio-net-pci,netdev=link,mac={mac},romfile=");
        let guest = ["virtio_pci", "virtio_net"].into_iter().fold(guest, Builder::module);
        let guest = ["-netdev", &netdev, "-device", &nic].into_iter().fold(guest, Builder::argument);
        Ok(guest.setup(&format!("ifconfig eth0 {} netmask 255.255.255.0 up", frame::address(node))))
    }

    /// Starts dropping the traffic from the first node of each pair to the second.
    pub(crate) fn drop_traffic(&self, pairs: impl IntoIterator<Item = (u8, u8)>) {
        self.inner.cut(pairs);
    }

    /// Partitions the groups from each other, in both directions.
    pub(crate) fn partition(&self, groups: &[&[u8]]) {
        self.drop_traffic(pairs_between(groups));
    }

    /// Heals all partitions. Filters stay in place.
    pub(crate) fn heal_all(&self) {
        self.inner.heal_all();
    }

    /// Sets the filter on a node's TCP port [`PORT`]. `None` removes the filter.
    pub(crate) fn filter(&self, node: u8, filter: Option<Filter>) {
        if let Some(clock) = &self.clock {
            for from in 1..=u8::MAX {
                clock.set_partitioned(from, node, filter == Some(Filter::Drop));
            }
        }
        let mut filters = self.filters.lock();
        match filter {
            Some(filter) => filters.insert(node, filter),
            None => filters.remove(&node),
        };
    }

    /// The path of a pcap file. `dropped` selects the file with the dropped frames instead of the delivered
    /// ones.
    pub(crate) fn capture(&self, dropped: bool) -> PathBuf {
        self.dir.join(if dropped { "dropped.pcap" } else { "delivered.pcap" })
    }
}

/// All ordered pairs of members of different groups.
fn pairs_between(groups: &[&[u8]]) -> BTreeSet<(u8, u8)> {
    let mut pairs = BTreeSet::new();
    for (at, one) in groups.iter().enumerate() {
        for other in groups.iter().enumerate().filter(|(other, _)| *other != at).map(|(_, other)| other) {
            pairs.extend(one.iter().flat_map(|from| other.iter().map(move |to| (*from, *to))));
        }
    }
    pairs
}

struct FilterAndCapture {
    filters: Filters,
    delivered: Capture,
    dropped: Capture,
}

impl Inspector for FilterAndCapture {
    fn judge(&mut self, _: u8, to: u8, frame: &[u8]) -> Verdict {
        let Some(filter) = self.filters.lock().get(&to).copied() else { return Verdict::Deliver };
        if frame::segment(frame).is_none_or(|segment| segment.to.1 != PORT) {
            return Verdict::Deliver;
        }

        let response = match filter {
            Filter::Drop => None,
            Filter::Reset => frame::reset(frame),
            Filter::Unreachable => frame::unreachable(frame),
        };
        let Some(response) = response else { return Verdict::Drop };
        self.delivered.write(&response);
        Verdict::Answer(response)
    }

    fn seen(&mut self, frame: &[u8], delivered: bool, dropped: bool) {
        if delivered {
            self.delivered.write(frame);
        }
        if dropped {
            self.dropped.write(frame);
        }
    }
}

#[cfg(test)]
mod tests;
