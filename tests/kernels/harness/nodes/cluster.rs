//! The shared disk, network and configuration of a test cluster. Kernels and daemons have the same tree, so
//! the same calls configure both.

use std::fs;
use std::net::Ipv4Addr;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use tempfile::TempDir;
use uo2cb::FastClock;
use uo2cb_tests::guest::{Error, TREE};
use uo2cb_tests::host_programs::{format_disk, target_dir};

use crate::harness::switch::{PORT, Switch, frame};

/// The dead threshold that most tests use. It gives a write timeout of 12 s. Peers declare a node dead 14 to
/// 16 s after its last write.
pub(crate) const DEAD_THRESHOLD: u32 = 7;
/// The path of the default region in the tree.
pub(crate) const REGION: &str = "cluster/c/heartbeat/R1";
/// The first block of the default region on the image.
pub(crate) const START_BLOCK: u64 = 1;
/// The block size in bytes.
pub(crate) const BLOCK: usize = 512;

/// The disk, heartbeat region and network shared by the nodes of a cluster.
pub(crate) struct Cluster {
    pub uo2cb: PathBuf,
    /// The numbers of the nodes.
    pub nodes: Vec<u8>,
    pub region: Region,
    pub switch: Switch,
    /// The daemons' shared clock that skips idle time, or `None` if they run in real time.
    pub clock: Option<FastClock>,
    /// The directory of the disk image. It is not in /tmp, which may be a tmpfs without direct I/O.
    disk: TempDir,
    /// The directory for Unix sockets. Its path must be short, because socket paths have a length limit.
    sockets: TempDir,
}

/// The location of a heartbeat region on a disk image.
#[derive(Clone, Debug)]
pub(crate) struct Region {
    pub name: String,
    /// The first block, in units of 512 bytes.
    pub start_block: u64,
    /// The number of slots.
    pub blocks: u64,
}

impl Cluster {
    /// Creates a cluster with the default region on a new disk image.
    pub(crate) fn new(uo2cb: &Path, nodes: impl IntoIterator<Item = u8>) -> Result<Self, Error> {
        let region = Region { name: "R1".into(), start_block: START_BLOCK, blocks: 255 };
        Self::with_image(uo2cb, nodes, |image| format_disk(uo2cb, image).map(|()| region))
    }

    /// Creates a cluster whose disk image is written by `make`.
    pub(crate) fn with_image(
        uo2cb: &Path,
        nodes: impl IntoIterator<Item = u8>,
        make: impl FnOnce(&Path) -> Result<Region, Error>,
    ) -> Result<Self, Error> {
        let disk = tempfile::tempdir_in(target_dir()?)?;
        let sockets = tempfile::tempdir()?;
        let region = make(&disk.path().join("image"))?;
        let switch = Switch::start(sockets.path(), None)?;
        let nodes = nodes.into_iter().collect();
        Ok(Self { uo2cb: uo2cb.to_owned(), nodes, region, switch, clock: None, disk, sockets })
    }

    /// Makes the cluster use a clock that skips idle time. Call this before any node is started.
    pub(crate) fn use_fast_clock(&mut self) -> Result<(), Error> {
        let clock = FastClock::open(self.socket("clock"))?;
        self.switch = Switch::start(self.sockets.path(), Some(&clock))?;
        self.clock = Some(clock);
        Ok(())
    }

    pub(crate) fn image(&self) -> PathBuf {
        self.disk.path().join("image")
    }

    /// The directory that contains the disk image.
    pub(crate) fn dir(&self) -> &Path {
        self.disk.path()
    }

    pub(crate) fn socket(&self, name: &str) -> PathBuf {
        self.sockets.path().join(name)
    }

    /// Returns the calls that configure the cluster on node `local`.
    pub(crate) fn setup_calls(&self, local: u8, dead_threshold: u32) -> Vec<Call> {
        let mut calls = vec![Call::Mkdir("cluster/c".into())];
        for (attribute, value) in [
            ("keepalive_delay_ms", 1000),
            ("idle_timeout_ms", 5000),
            ("reconnect_delay_ms", 1000),
            ("heartbeat/dead_threshold", dead_threshold),
        ] {
            calls.push(Call::Write(format!("cluster/c/{attribute}"), value.to_string()));
        }
        calls.extend(self.nodes.iter().flat_map(|node| make_node(*node, address(*node))));
        calls.push(Call::Write(format!("cluster/c/node/n{local}/local"), "1".into()));
        calls
    }
}

impl Region {
    /// The region's path in the tree.
    pub(crate) fn path(&self) -> String {
        format!("cluster/c/heartbeat/{}", self.name)
    }
}

/// The switch port of a node, which is also the last octet of its IP address. It equals the node number,
/// except that node 0 uses port 10, because an address that ends in 0 denotes the network.
pub(crate) fn port(node: u8) -> u8 {
    if node == 0 { 10 } else { node }
}

pub(crate) fn address(node: u8) -> Ipv4Addr {
    frame::address(port(node))
}

/// Returns the calls that create and configure a node.
pub(crate) fn make_node(node: u8, address: Ipv4Addr) -> Vec<Call> {
    let path = format!("cluster/c/node/n{node}");
    let values =
        [("ipv4_port", PORT.to_string()), ("ipv4_address", address.to_string()), ("num", node.to_string())];
    let writes = values.map(|(attribute, value)| Call::Write(format!("{path}/{attribute}"), value));
    [Call::Mkdir(path)].into_iter().chain(writes).collect()
}

/// A system call on the configfs tree.
#[derive(Clone, Debug)]
pub(crate) enum Call {
    Mkdir(String),
    Rmdir(String),
    /// Writes to an attribute. The fields are the path and the value.
    Write(String, String),
    /// Creates a symlink. The fields are the target and the path of the symlink.
    Link(String, String),
    Unlink(String),
}

/// Applies calls to a tree mounted on the host. Stops at the first error.
pub(crate) fn apply(root: &Path, calls: &[Call]) -> Result<(), Error> {
    for call in calls {
        let result = match call {
            Call::Mkdir(path) => fs::create_dir(root.join(path)),
            Call::Rmdir(path) => fs::remove_dir(root.join(path)),
            Call::Write(path, value) => fs::write(root.join(path), format!("{value}\n")),
            Call::Link(to, path) => symlink(root.join(to), root.join(path)),
            Call::Unlink(path) => fs::remove_file(root.join(path)),
        };
        result.map_err(|error| format!("{call:?}: {error}"))?;
    }
    Ok(())
}

/// Formats calls as one command for a guest's shell.
pub(crate) fn command(calls: &[Call]) -> String {
    let line = |call: &Call| match call {
        Call::Mkdir(path) => format!("mkdir {TREE}/{path}"),
        Call::Rmdir(path) => format!("rmdir {TREE}/{path}"),
        Call::Write(path, value) => format!("echo {value} > {TREE}/{path}"),
        Call::Link(to, path) => format!("ln -s {TREE}/{to} {TREE}/{path}"),
        Call::Unlink(path) => format!("rm {TREE}/{path}"),
    };
    calls.iter().map(line).collect::<Vec<_>>().join(" && ")
}
