//! Sets up the initial cluster of a daemon, and starts its regions.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::Duration;

use uo2cb::{Node, Refusal, Starting};
use uo2cb_blockio::DirectFile;
use uo2cb_fast_clock::{FastClock, Waiter};
use uo2cb_node::daemon_config::{ClusterSetup, NewRegion};
use uo2cb_node::device::in_use::{NodeAddress, Slots};
use uo2cb_node::device::slot_layout::{self, SlotArea, SlotHints};
use uo2cb_sys::error::CommandError;
use uo2cb_sys::hang_detection::parallel_map;

use super::start_region::explain_refusal;

/// Makes the setup independent of the working directory, which a daemon leaves after its start.
pub(crate) fn make_paths_absolute(setup: &mut ClusterSetup) {
    for device in setup.regions.iter_mut().filter_map(|region| region.device.as_mut()) {
        if let Ok(absolute) = std::path::absolute(&*device) {
            *device = absolute;
        }
    }
}

/// A progress message, if the setup must wait for regions to become steady.
pub(crate) fn progress_message(setup: &ClusterSetup) -> Option<String> {
    let names =
        setup.regions.iter().filter(|region| region.device.is_some()).map(|region| region.name.as_str());
    let names = names.collect::<Vec<_>>().join(", ");
    (!names.is_empty()).then(|| format!("waiting until {names} is steady"))
}

/// Completes a cluster that the node has taken over from the kernel. The kernel has only the regions in which the
/// local node was linked.
pub(crate) fn add_missing_regions(setup: &ClusterSetup, node: &Node) -> Result<(), CommandError> {
    let status = node.state();
    let Some(cluster) = &status.cluster else { return Ok(()) };
    for NewRegion { name, .. } in &setup.regions {
        if status.regions.iter().all(|region| region.name != *name) {
            let created = node.mkdir(format!("cluster/{}/heartbeat/{name}", cluster.name));
            created.map_err(|error| CommandError::new(error.refusal().to_string()).in_region(name))?;
        }
    }
    Ok(())
}

/// The local node's number, and the addresses of all nodes.
fn addresses(setup: &ClusterSetup) -> Result<(u8, Vec<NodeAddress>), CommandError> {
    let local = setup.cluster.local(Some(&setup.local));
    let local_num = local.map_err(|error| CommandError::usage(error.to_string()))?.num;
    Ok((local_num, setup.cluster.members.iter().map(|node| (node.num, node.address.to_string())).collect()))
}

/// Fails if another process of this host uses the slots on `disks`, which are pairs of a region and a host path.
/// A node in a sandbox cannot see these processes.
pub(crate) fn check_host_users(
    setup: &ClusterSetup,
    disks: Vec<(String, PathBuf)>,
    clock: Option<FastClock>,
) -> Result<(), CommandError> {
    let (local_num, nodes) = addresses(setup)?;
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
    setup: &ClusterSetup,
    node: &Node,
    waiter: Waiter,
    is_cancelled: impl Fn() -> bool,
) -> Result<(), CommandError> {
    setup.cluster.apply(node, &setup.local)?;

    let (local_num, nodes) = addresses(setup)?;
    let disks = setup.regions.iter().filter_map(|region| Some((region.name.clone(), region.device.clone()?)));
    let owns_disks = setup.owns_disks;
    let clock = node.clock().cloned();
    // Unless `owns_disks` skips the disk checks, drop the waiter now. The checks may wait on the fast
    // clock, and an unused waiter would keep that clock from skipping.
    let waiter = owns_disks.then_some(waiter);

    // Check the disks in parallel, because each check may take a while.
    let checked_disks = parallel_map(disks, move |(region, device)| {
        let checked_disk = Disk::open(device).and_then(|mut disk| {
            if !owns_disks {
                disk.slot_claim = disk.slots(clock.as_ref()).check(local_num, &nodes, std::process::id())?;
            }
            Ok(disk)
        });
        checked_disk.map_err(|error| error.in_region(&region))
    });

    let waiter = waiter.unwrap_or_else(|| Waiter::new(node.clock()));
    start_all(node, setup, checked_disks, waiter, is_cancelled)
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
/// the regions.
fn start_all(
    node: &Node,
    setup: &ClusterSetup,
    disks: Vec<Result<Disk, CommandError>>,
    mut waiter: Waiter,
    is_cancelled: impl Fn() -> bool,
) -> Result<(), CommandError> {
    let mut pending = Vec::new();
    let mut disks = disks.into_iter();
    for region in &setup.regions {
        let dir = format!("cluster/{}/heartbeat/{}", setup.cluster.name, region.name);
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
        if setup.starts_regions_in_turn() {
            wait_until_steady(node, std::mem::take(&mut pending), &mut waiter, &is_cancelled)?;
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
