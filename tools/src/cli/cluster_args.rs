//! The options that describe an initial cluster with its regions, and the code that applies them to a node.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use clap::builder::{OsStringValueParser, TypedValueParser};
use clap::{Args, ValueHint};
use rustix::fs::{MemfdFlags, memfd_create};
use uo2cb::setup::{Cluster, Conf, ConfigProblem, Settings};
use uo2cb::{Node, Refusal, Starting};
use uo2cb_blockio::DirectFile;
use uo2cb_core::escape_control_chars;
use uo2cb_node::control::escape_path;
use uo2cb_node::device::in_use::{NodeAddress, Slots};
use uo2cb_node::device::slot_layout::{self, SlotArea, SlotHints};
use uo2cb_node::mountpoint::parallel_map;
use uo2cb_sandbox::{ClusterFiles, o2cb_defaults};
use uo2cb_sys::atomic_file::check_contents_not_input;
use uo2cb_sys::error::CommandError;
use uo2cb_sys::escape::quote_path;
use uo2cb_sys::fast_clock::{FastClock, Waiter};

use super::start_region::explain_refusal;
use crate::cli::common_args;

/// Ample for a cluster.conf with 255 nodes and 32 regions.
const MAX_CONF_BYTES: u64 = 256 * 1024;
const MAX_REPORTED_PROBLEMS: usize = 4;

/// The options that describe the initial cluster of a node.
#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Initial cluster configuration")]
#[allow(rustdoc::broken_intra_doc_links, reason = "the brackets are for --help")]
pub(crate) struct ClusterArgs {
    /// Configure a cluster with these nodes: NAME[:NUMBER]=ADDRESS[:PORT],...
    ///
    /// Nodes are numbered from 1. After a node with an explicit number, numbering continues from that number.
    /// The default port is 7777. Each node needs its own address; on a single host, use 127.0.0.1, 127.0.0.2
    /// and so on.
    #[arg(long, value_name = "NODES", group = "members")]
    nodes: Option<Cluster>,
    /// Configure the cluster from an ocfs2-tools cluster.conf, which may be a pipe
    ///
    /// A warning is printed for anything that ocfs2-tools would reject. A global heartbeat region listed in
    /// the file is created only if you give its device with --region UUID=DEVICE. Such regions start in the
    /// order of the file.
    #[arg(long, value_name = "FILE", group = "members", value_hint = ValueHint::FilePath)]
    pub(crate) cluster_conf: Option<PathBuf>,
    /// Name of the cluster [default: c, or the only cluster in the cluster.conf]
    #[arg(long, value_name = "NAME", requires = "members")]
    cluster: Option<String>,
    /// Name of the local node [default: the node named after this host]
    #[arg(long, value_name = "NODE", requires = "members")]
    pub(crate) local: Option<String>,
    /// Set cluster attributes: NAME=VALUE,...
    ///
    /// NAME is idle_timeout_ms, keepalive_delay_ms or reconnect_delay_ms. With the disk heartbeat, it can
    /// also be dead_threshold or mode (local or global).
    #[arg(long, value_name = "SETTINGS", requires = "members")]
    set: Option<Settings>,
    /// Create a region. With DEVICE (a block device or file), also start the region and wait until it is
    /// steady. May be repeated
    #[arg(long = "region", value_name = "NAME[=DEVICE]", value_parser = NewRegion::parser(), requires = "members", value_hint = ValueHint::AnyPath)]
    pub(crate) regions: Vec<NewRegion>,
    /// Internal: skip the check for other users of the devices, which the caller has already done
    #[arg(long, hide = true, requires = "members")]
    own_disks: bool,
}

/// The cluster to set up, after the options have been validated and the cluster.conf has been read.
#[derive(Clone, Debug)]
pub(crate) struct ClusterSetup {
    pub(crate) cluster: Cluster,
    pub(crate) local: String,
    pub(crate) regions: Vec<NewRegion>,
    /// Whether the caller has already checked that nothing else uses the regions' disks.
    own_disks: bool,
    /// The contents of the user's cluster.conf, if there is one.
    file: Option<Vec<u8>>,
}

impl ClusterArgs {
    /// The cluster.conf and the regions' disks.
    pub(crate) fn input_files(&self) -> impl Iterator<Item = &PathBuf> {
        self.regions.iter().filter_map(|region| region.device.as_ref()).chain(&self.cluster_conf)
    }

    /// Fails if `output` is a cluster.conf or a heartbeat disk, even one that no option names.
    pub(crate) fn check_output_contents(&self, output: Option<&Path>) -> Result<(), CommandError> {
        check_contents_not_input(output, "a cluster.conf", |path| {
            let mut bytes = Vec::new();
            let read = File::open(path).and_then(|file| file.take(MAX_CONF_BYTES).read_to_end(&mut bytes));
            read.is_ok() && Conf::read(&bytes, self.cluster.as_deref()).is_ok()
        })?;

        check_contents_not_input(output, "a heartbeat disk", is_heartbeat_disk)
    }

    /// Validates the options, and prints warnings to standard error. Returns `None` if the options define no
    /// cluster.
    ///
    /// `daemon` is true in the daemon process, which does not repeat the warnings. The daemon can receive the
    /// cluster.conf on its standard input; see [`ClusterSetup::to_stdin`].
    pub(crate) fn resolve(&self, daemon: bool) -> Result<Option<ClusterSetup>, CommandError> {
        let warn = |line: &str| {
            if !daemon {
                // Standard error may be closed.
                let _ = writeln!(io::stderr(), "uo2cb: {}", escape_control_chars(line));
            }
        };

        let (mut cluster, file) = match (&self.nodes, &self.cluster_conf) {
            (Some(nodes), _) => {
                let name = self.cluster.clone().unwrap_or_else(|| nodes.name.clone());
                (Cluster { name, ..nodes.clone() }, None)
            }
            (None, Some(path)) => {
                let file = read_conf(path, daemon).map_err(|error| CommandError::at(path, error))?;
                let conf = Conf::read(&file, self.cluster.as_deref()).map_err(|errors| {
                    CommandError::new(format_problems(path, errors.iter()).join("\nuo2cb: "))
                })?;
                for line in format_problems(path, conf.warnings.iter()) {
                    warn(&format!("warning: {line}"));
                }
                if conf.cluster.members.is_empty() {
                    let name = &conf.cluster.name;
                    return Err(CommandError::at(path, format!("cluster {name} has no nodes")));
                }
                (conf.cluster, Some(file))
            }
            (None, None) => return Ok(None),
        };

        if let Some(settings) = &self.set {
            cluster.settings = settings.clone().or(cluster.settings);
        }

        let no_local = |error| CommandError::usage(format!("{error}; select the local node with --local"));
        let local = cluster.local(self.local.as_deref()).map_err(no_local)?.name.clone();
        if let Some(hint) = self.missing_device_hint(&cluster) {
            warn(&hint);
        }

        for NewRegion { name, device } in &self.regions {
            if device.is_none() && is_heartbeat_disk(Path::new(name)) {
                warn(&format!(
                    "warning: region {name} has no device; to use the file {name}, write --region R={}",
                    quote_path(Path::new(name))
                ));
            } else if let Some(hint) = region_name_hint(name, device.is_some()) {
                warn(&format!("warning: --region creates one region with the name {name}; {hint}"));
            }
        }

        let mut regions = self.regions.clone();
        if cluster.settings.global == Some(true) {
            sort_like_conf(&mut regions, &cluster.regions);
        }
        Ok(Some(ClusterSetup { cluster, local, regions, own_disks: self.own_disks, file }))
    }

    /// Returns a hint if the file lists global heartbeat regions whose devices were not specified.
    fn missing_device_hint(&self, cluster: &Cluster) -> Option<String> {
        if cluster.settings.global != Some(true) {
            return None;
        }

        let has_device =
            |name: &str| self.regions.iter().any(|one| one.device.is_some() && is_same_uuid(&one.name, name));
        let mut missing = cluster.regions.iter().filter(|name| !has_device(name));
        let first = missing.next()?;
        Some(match missing.count() {
            0 => format!("region {first} was not started; add --region {first}=DEVICE to start it"),
            more => {
                format!("region {first} and {more} more were not started; add --region UUID=DEVICE for each")
            }
        })
    }
}

/// blkid prints UUIDs in lower case and with dashes.
fn is_same_uuid(one: &str, other: &str) -> bool {
    one.replace('-', "").eq_ignore_ascii_case(&other.replace('-', ""))
}

/// Puts the regions that a cluster.conf has `listed` first, in its order, as `o2cb start-heartbeat` does.
///
/// A global region's o2net message key depends on the order of creation. Nodes with different keys cannot agree to
/// extend their write timeouts.
fn sort_like_conf(regions: &mut [NewRegion], listed: &[String]) {
    regions.sort_by_key(|region| {
        listed.iter().position(|name| is_same_uuid(name, &region.name)).unwrap_or(listed.len())
    });
}

/// The hint for a region name that looks like a list, or like a name with a disk.
fn region_name_hint(name: &str, has_device: bool) -> Option<&'static str> {
    let last_part = name.rsplit_once([':', ',', '@', ' ']).map(|(_, last)| Path::new(last));
    let is_disk = |path: &Path| path.is_file() || path.extension().is_some_and(|suffix| suffix == "img");

    if !has_device && last_part.is_some_and(is_disk) {
        Some("to give a region a disk, write --region NAME=FILE")
    } else if name.contains(',') {
        Some("for several regions, repeat the option")
    } else {
        None
    }
}

fn is_heartbeat_disk(path: &Path) -> bool {
    // After a crash, a log can consist of zeros, as a new disk does.
    let has_whole_sectors = path.metadata().is_ok_and(|file| file.len() % 512 == 0);
    has_whole_sectors && slot_layout::open(path).is_ok_and(|disk| SlotHints::default().find(&disk).is_ok())
}

fn format_problems<'a>(file: &Path, problems: impl Iterator<Item = &'a ConfigProblem>) -> Vec<String> {
    let file = escape_path(file);
    let mut lines: Vec<_> = problems
        .map(|ConfigProblem { line, what }| match line {
            Some(line) => format!("{file}:{line}: {what}"),
            None => format!("{file}: {what}"),
        })
        .collect();

    if lines.len() > MAX_REPORTED_PROBLEMS {
        let more = lines.len() - MAX_REPORTED_PROBLEMS;
        lines.truncate(MAX_REPORTED_PROBLEMS);
        lines.push(format!("{file}: and {more} more"));
    }
    lines
}

/// Reads a cluster.conf, which may be a pipe. A daemon prefers the copy on its standard input, because its
/// parent has already consumed the pipe.
fn read_conf(path: &Path, daemon: bool) -> io::Result<Vec<u8>> {
    let mut contents = Vec::new();
    if daemon {
        io::stdin().read_to_end(&mut contents)?;
    }
    if contents.is_empty() {
        File::open(path)?.take(MAX_CONF_BYTES).read_to_end(&mut contents)?;
    }
    if contents.len() as u64 == MAX_CONF_BYTES {
        return Err(io::Error::other("file is too large for a cluster.conf"));
    }
    Ok(contents)
}

impl ClusterSetup {
    /// The files that make this cluster the boot cluster of a sandbox.
    pub(crate) fn files(&self) -> Result<ClusterFiles, CommandError> {
        let defaults = o2cb_defaults::generate(&self.cluster.name, &self.cluster.settings);
        Ok(ClusterFiles { conf: self.conf()?, defaults })
    }

    /// The cluster.conf for ocfs2-tools. A user-supplied file is returned unchanged, even if it is invalid.
    /// The tools then reject it, as they would on a real host.
    fn conf(&self) -> Result<Vec<u8>, CommandError> {
        if let Some(file) = &self.file {
            return Ok(file.clone());
        }

        let mut cluster = self.cluster.clone();
        if cluster.settings.global == Some(true) {
            // The init script restarts the listed regions. It finds each device by the UUID of its volume.
            let is_uuid =
                |name: &String| name.len() == 32 && name.bytes().all(|byte| byte.is_ascii_hexdigit());
            cluster.regions.extend(self.regions.iter().map(|region| region.name.clone()).filter(is_uuid));
        }

        let conf = cluster.to_conf();
        Cluster::from_conf(&conf, None).map_err(|errors| {
            let all: Vec<_> = errors.iter().map(|one| one.what.as_str()).collect();
            CommandError::usage(format!("ocfs2-tools would reject this cluster: {}", all.join("; ")))
        })?;
        Ok(conf.into())
    }

    /// The standard input for a daemon, which carries a copy of the cluster.conf.
    pub(crate) fn to_stdin(&self) -> io::Result<Stdio> {
        let Some(contents) = &self.file else { return Ok(Stdio::null()) };
        let mut file = File::from(memfd_create("cluster.conf", MemfdFlags::CLOEXEC)?);
        file.write_all(contents)?;
        file.rewind()?;
        Ok(file.into())
    }

    /// The `uo2cb mount` arguments that set up the same cluster. `conf` is the path to which the cluster.conf
    /// is written.
    pub(crate) fn to_args(&self, conf: &str) -> Vec<OsString> {
        let mut args: Vec<OsString> =
            ["--cluster-conf", conf, "--cluster", &self.cluster.name, "--local", &self.local]
                .map(Into::into)
                .into();
        let settings = self.cluster.settings.to_string();
        if !settings.is_empty() {
            args.push(format!("--set={settings}").into());
        }

        for NewRegion { name, device } in &self.regions {
            let mut arg = OsString::from(format!("--region={name}"));
            if let Some(device) = device {
                arg.push("=");
                arg.push(device);
            }
            args.push(arg);
        }
        args
    }

    /// Makes the setup independent of the working directory, which a daemon leaves after its start.
    pub(crate) fn with_absolute_paths(mut self) -> Self {
        for device in self.regions.iter_mut().filter_map(|region| region.device.as_mut()) {
            if let Ok(absolute) = std::path::absolute(&*device) {
                *device = absolute;
            }
        }
        self
    }

    /// A progress message, if the setup must wait for regions to become steady.
    pub(crate) fn progress_message(&self) -> Option<String> {
        let names =
            self.regions.iter().filter(|region| region.device.is_some()).map(|region| region.name.as_str());
        let names = names.collect::<Vec<_>>().join(", ");
        (!names.is_empty()).then(|| format!("waiting until {names} is steady"))
    }

    /// Completes a cluster that the node has taken over from the kernel. The kernel has only the regions in which the
    /// local node was linked.
    pub(crate) fn add_missing_regions(&self, node: &Node) -> Result<(), CommandError> {
        let status = node.state();
        let Some(cluster) = &status.cluster else { return Ok(()) };
        for NewRegion { name, .. } in &self.regions {
            if status.regions.iter().all(|region| region.name != *name) {
                let created = node.mkdir(format!("cluster/{}/heartbeat/{name}", cluster.name));
                created.map_err(|error| CommandError::new(error.refusal().to_string()).in_region(name))?;
            }
        }
        Ok(())
    }

    /// The local node's number, and the addresses of all nodes.
    fn addresses(&self) -> Result<(u8, Vec<NodeAddress>), CommandError> {
        let local = self.cluster.local(Some(&self.local));
        let local_num = local.map_err(|error| CommandError::usage(error.to_string()))?.num;
        Ok((
            local_num,
            self.cluster.members.iter().map(|node| (node.num, node.address.to_string())).collect(),
        ))
    }

    /// Fails if another process of this host uses the slots on `disks`, which are pairs of a region and a host path.
    /// A node in a sandbox cannot see these processes.
    pub(crate) fn check_host_users(
        &self,
        disks: Vec<(String, PathBuf)>,
        clock: Option<FastClock>,
    ) -> Result<(), CommandError> {
        let (local_num, nodes) = self.addresses()?;
        let check = move |(region, path): (String, PathBuf)| {
            // The node reports a disk that it cannot use.
            let Ok(disk) = Disk::open(path) else { return Ok(()) };
            let checked = disk.slots(clock.as_ref()).check(local_num, &nodes, std::process::id());
            checked.map(drop).map_err(|error| error.in_region(&region))
        };
        parallel_map(disks, check).into_iter().collect()
    }

    /// Sets up the cluster on an unconfigured node, and waits until its regions are steady. Fails early if
    /// `is_cancelled` returns true.
    ///
    /// `waiter` keeps a fast clock from skipping during the setup, so that the nodes of a lab start their
    /// regions together.
    pub(crate) fn apply(
        &self,
        node: &Node,
        waiter: Waiter,
        is_cancelled: impl Fn() -> bool,
    ) -> Result<(), CommandError> {
        self.cluster.apply(node, &self.local)?;

        let (local_num, nodes) = self.addresses()?;
        let disks =
            self.regions.iter().filter_map(|region| Some((region.name.clone(), region.device.clone()?)));
        let own_disks = self.own_disks;
        let clock = node.clock().cloned();
        // Unless `own_disks` skips the disk checks, drop the waiter now. The checks may wait on the fast
        // clock, and an unused waiter would keep that clock from skipping.
        let waiter = own_disks.then_some(waiter);

        // Check the disks in parallel, because each check may take a while.
        let checked_disks = parallel_map(disks, move |(region, device)| {
            let checked_disk = Disk::open(device).and_then(|mut disk| {
                if !own_disks {
                    disk.slot_claim =
                        disk.slots(clock.as_ref()).check(local_num, &nodes, std::process::id())?;
                }
                Ok(disk)
            });
            checked_disk.map_err(|error| error.in_region(&region))
        });

        let waiter = waiter.unwrap_or_else(|| Waiter::new(node.clock()));
        start_all(node, &self.cluster.name, &self.regions, checked_disks, waiter, is_cancelled)
    }
}

/// The heartbeat device of a region.
struct Disk {
    path: PathBuf,
    device: DirectFile,
    area: SlotArea,
    /// The claim on this node's heartbeat slot. While the file is open, nodes that start concurrently see
    /// that the slot is taken.
    slot_claim: Option<File>,
}

impl Disk {
    fn open(path: PathBuf) -> Result<Self, CommandError> {
        let device = slot_layout::open(&path)?;
        let area = SlotHints::default().choose(&device, |_| None);
        let area = area.map_err(|error| CommandError::at(&path, error))?;
        Ok(Self { path, device, area, slot_claim: None })
    }

    fn slots<'a>(&'a self, clock: Option<&'a FastClock>) -> Slots<'a> {
        Slots { path: &self.path, device: &self.device, area: &self.area, clock }
    }
}

/// How long to wait for the regions to become steady. With a responsive disk, they take about 12 s.
const STEADY_TIMEOUT: Duration = Duration::from_secs(50);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct NewRegion {
    pub(crate) name: String,
    /// The heartbeat device, if the region is to be started.
    pub(crate) device: Option<PathBuf>,
}

impl NewRegion {
    /// The path need not be UTF-8.
    fn parser() -> impl TypedValueParser<Value = Self> {
        OsStringValueParser::new().try_map(|text| Self::parse(&text))
    }

    fn parse(text: &OsStr) -> Result<Self, String> {
        let bytes = text.as_bytes();
        let equals = bytes.iter().position(|byte| *byte == b'=');
        let device = equals.map(|at| PathBuf::from(OsStr::from_bytes(&bytes[at + 1..])));
        let name = std::str::from_utf8(&bytes[..equals.unwrap_or(bytes.len())]).unwrap_or_default();
        if name.is_empty() || name.contains('/') || device.as_deref() == Some(Path::new("")) {
            return Err("expected NAME or NAME=DEVICE".into());
        }
        Ok(Self { name: common_args::region_name(name), device })
    }
}

/// A region that has a device but is not steady yet.
struct PendingRegion<'a> {
    name: &'a str,
    dir: String,
    start: Starting,
    /// Keeps this node's slot claimed until the region is steady.
    _slot_claim: Option<File>,
}

/// Creates the regions of a cluster, and waits until every region with a device is steady. Stops waiting if
/// `is_cancelled` returns true. `disks` has one entry for each region with a device, in the order of
/// `regions`.
fn start_all(
    node: &Node,
    cluster: &str,
    regions: &[NewRegion],
    disks: Vec<Result<Disk, CommandError>>,
    mut waiter: Waiter,
    is_cancelled: impl Fn() -> bool,
) -> Result<(), CommandError> {
    let mut pending = Vec::new();
    let mut disks = disks.into_iter();
    for region in regions {
        let dir = format!("cluster/{cluster}/heartbeat/{}", region.name);
        node.mkdir(&dir)
            .map_err(|error| CommandError::new(error.refusal().to_string()).in_region(&region.name))?;
        if region.device.is_none() {
            continue;
        }

        if let Some(disk) = disks.next() {
            let disk = disk?;
            let start = start_region(node, &dir, &disk).map_err(|error| error.in_region(&region.name))?;
            pending.push(PendingRegion { name: &region.name, dir, start, _slot_claim: disk.slot_claim });
        }
    }

    wait_until_steady(node, pending, &mut waiter, is_cancelled)
}

fn wait_until_steady(
    node: &Node,
    mut pending: Vec<PendingRegion<'_>>,
    waiter: &mut Waiter,
    is_cancelled: impl Fn() -> bool,
) -> Result<(), CommandError> {
    let deadline = waiter.now() + STEADY_TIMEOUT;
    while let Some(first) = pending.first() {
        if waiter.now() >= deadline {
            let seconds = STEADY_TIMEOUT.as_secs();
            return Err(CommandError::new(format!(
                "region {}: not steady after {seconds} s; its device may be hung (use `uo2cb region start` \
                 to see the progress)",
                first.name
            )));
        }
        if is_cancelled() {
            return Err(CommandError::new("canceled while the regions were starting"));
        }

        // Wait only once per iteration: on the fast clock if there is one, and otherwise on the first region.
        // The remaining regions are polled without blocking, so that a failure of any region is noticed
        // promptly.
        let mut timeout = POLL_INTERVAL;
        if waiter.clock().is_some() {
            waiter.pause(std::mem::take(&mut timeout), deadline);
        }

        let mut first_failure = None;
        pending.retain(|region| {
            let Some(result) = region.start.wait(std::mem::take(&mut timeout)) else { return true };
            if let Err(error) = result {
                first_failure.get_or_insert_with(|| {
                    explain(node, &region.dir, error.refusal()).in_region(region.name)
                });
            }
            false
        });
        if let Some(error) = first_failure {
            return Err(error);
        }
    }
    Ok(())
}

/// Explains why the region in the directory `dir` did not start, as `uo2cb region start` does.
fn explain(node: &Node, dir: &str, error: Refusal) -> CommandError {
    let explained = explain_refusal(node.state().refusals.iter(), &Path::new(dir).join("dev"));
    explained.unwrap_or_else(|| CommandError::new(error.to_string()))
}

/// Writes the disk's layout to the region's attributes and starts the region, without waiting until it is
/// steady.
fn start_region(node: &Node, region: &str, disk: &Disk) -> Result<Starting, CommandError> {
    let Disk { path: device, area, .. } = disk;
    for (file, value) in area.attributes() {
        node.write(format!("{region}/{file}"), value.to_string()).map_err(|error| match error.refusal() {
            Refusal::NoSuchEntry => CommandError::at(device, "only disk heartbeat regions use a device"),
            other => CommandError::at(device, other),
        })?;
    }
    node.begin_region(region, device).map_err(|error| CommandError::at(device, error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn regions_with_and_without_a_device() {
        let region = |name: &str, device: Option<&str>| NewRegion {
            name: name.into(),
            device: device.map(Into::into),
        };
        let parse = |text: &[u8]| NewRegion::parse(OsStr::from_bytes(text));

        assert_eq!(parse(b"R"), Ok(region("R", None)));
        assert_eq!(parse(b"R=/dev/a=b"), Ok(region("R", Some("/dev/a=b"))));
        let uuid = "8F3C0D9A4B7E4C21A6D55E0B9C1F7A32";
        assert_eq!(parse(b"8f3c0d9a-4b7e-4c21-a6d5-5e0b9c1f7a32=v"), Ok(region(uuid, Some("v"))));
        assert_eq!(parse(b"R=\xff").unwrap().device.unwrap().as_os_str().as_bytes(), b"\xff");

        for invalid in ["", "=", "R=", "=/dev/a", "a/b"] {
            parse(invalid.as_bytes()).unwrap_err();
        }
    }
}
