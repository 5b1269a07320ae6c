//! Mirrors the node's membership into the host kernel's o2cb, so that mounted OCFS2 file systems follow the
//! uo2cb tree.
//!
//! This crate is internal to uo2cb and unstable: any release may change it. Programs use the `uo2cb` crate.
//!
//! OCFS2 learns which nodes are alive from the kernel's own cluster stack, and that stack reads a heartbeat
//! disk. The daemon therefore gives the kernel a small private disk for each region in which the local node
//! is up. The kernel writes its own heartbeat to that disk. The daemon writes synthetic heartbeats for the
//! peers that `MirrorState::heartbeats` chooses, normally those that are up in the tree (see `SyntheticHeartbeat`).
//!
//! Only the tree decides which nodes are alive. The kernel's timeouts are so long that a missed heartbeat or
//! a lost connection never does.
//!
//! `MirrorState` makes the decisions. Each kind of I/O that can block has its own thread, so that it delays no other:
//!
//! | Thread | Job |
//! |---|---|
//! | `callback` | Passes each event to the state machine, and acknowledges it when the kernel has followed |
//! | `mirror-beats` | Reads the kernel's live nodes, and writes the synthetic heartbeats |
//! | `mirror-control` | Creates and removes the kernel's nodes and regions |
//! | `mirror-fence` | Self-fences if a mounted volume loses the local node, ahead of the queue of events |
//! | `mirror-poll` | Logs mounts and recoveries |
//! | `mirror-devices` | Lists the block devices, and starts the next two |
//! | `examine` | Reads the volume and the markers on one device |
//! | `gate` | Keeps one volume closed |
//! | `presence` | Reads and writes the markers of one volume |
#![cfg_attr(test, allow(clippy::disallowed_methods))]

mod block_devices;
mod call_hook;
mod configfs;
mod device_search;
mod disk_location;
mod first_region;
mod gates;
mod kernel_control;
mod observed_state;
mod ocfs2_tools_refcount;
mod pending_unlinks;
mod presence_markers;
mod private_disk;
mod references;
mod region_guard;
mod region_name;
mod state;
mod synthetic_heartbeat;
mod volume_device;
mod waiting_tools;
mod warnings;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;
use std::{fmt, fs, io};

use configfs::{ExistingCluster, KernelStack};
use device_search::NewRegion;
use first_region::FirstRegion;
use parking_lot::{Condvar, Mutex};
use pending_unlinks::PendingUnlink;
use private_disk::Disk;
use references::References;
use region_guard::{IfUsed, RegionGuard};
use region_name::RegionName;
use rustix::time::{ClockId, clock_gettime};
use uo2cb_blockio::Device;
use uo2cb_core::heartbeat::disk::Extent;
use uo2cb_core::heartbeat::{Cause, Edge, Event};
use uo2cb_core::{ItemId, NodeNum, NodeSet, Refusal, RegionStatus, nodeman};
use uo2cb_fast_clock::unix_now;
use uo2cb_node::mirror::{
    ApplyCluster, Log, Mirror, MirrorHandle, NodeHandle, ThreadKind, self_fence_with_volume_in_use, spawn,
};
use uo2cb_node::setup::Member;
use uo2cb_node::{Error, Subscription, Tree};
use uo2cb_protocol::{self as protocol, make};
use uo2cb_sys::error::with_context;

use self::state::{HeartbeatMode, KernelView, MirrorState, NodeEvent};
use self::synthetic_heartbeat::{Kernel, STEP, SyntheticHeartbeat};

/// How often the queued events are searched for the loss of the local node.
const FENCE_POLL_INTERVAL: Duration = Duration::from_millis(50);
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";
/// A warning is logged if the kernel takes longer than this to catch up with the tree. It normally takes a
/// few seconds.
const SLOW_SYNC_THRESHOLD: Duration = Duration::from_secs(30);
/// Maximum number of regions that are read under one lock of the monitor.
const REGION_BATCH_SIZE: usize = 100;
const PANIC_ON_OOPS: &str = "/proc/sys/kernel/panic_on_oops";

/// Mirrors the tree into the kernel until it is dropped.
pub struct KernelMirror {
    shared: Arc<Shared>,
    events: Option<Subscription>,
    threads: Vec<JoinHandle<()>>,
}

impl fmt::Debug for KernelMirror {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KernelMirror").finish_non_exhaustive()
    }
}

struct Shared {
    node: NodeHandle,
    stack: KernelStack,
    /// Whether the fence action may reboot the host.
    reboots: bool,
    /// The fence needs this lock, so no thread blocks or takes another lock while it holds it.
    state: Mutex<State>,
    /// Notified after each input to the state machine.
    changed: Condvar,
    /// The regions that also exist in the kernel.
    mirrored: Mutex<BTreeMap<String, Region>>,
    references: Mutex<References>,
    observations: Mutex<observed_state::Observations>,
    /// The warnings that have been logged and still apply.
    logged_warnings: Mutex<Vec<String>>,
    first_region: FirstRegion,
}

#[derive(Default)]
struct State {
    machine: MirrorState,
    /// Counts the changes to which all threads should react immediately.
    wakeups: u64,
    /// The value of `wakeups` before the last update of the kernel's nodes.
    nodes_updated_for: u64,
    /// Why the kernel lacks nodes of the tree.
    node_errors: Vec<String>,
    /// The regions that have a `presence` thread.
    presence_threads: BTreeSet<String>,
    /// The regions that have a `gate` thread, each with the amount that this thread has added to the tools' count.
    gate_threads: BTreeMap<String, i16>,
    new_regions: Vec<NewRegion>,
    /// The region of the last unlink whose event has ended before the leave.
    delayed_leave: Option<(ItemId, String)>,
    pending_unlinks: Vec<PendingUnlink>,
    stopping: bool,
}

/// The clock of [`MirrorState`].
fn uptime() -> Duration {
    clock_gettime(ClockId::Boottime).try_into().unwrap_or_default()
}

fn boot_id() -> io::Result<u64> {
    let text = fs::read_to_string(BOOT_ID).map_err(|error| with_context(BOOT_ID, &error))?;
    let id = u128::from_str_radix(&text.trim().replace('-', ""), 16).map_err(io::Error::other)?;
    Ok(id as u64)
}

struct Region {
    disk: Disk,
    synthetic: SyntheticHeartbeat,
    _guard: RegionGuard,
    /// Keeps the region in the uo2cb tree from being removed while its volume is mounted. The kernel pins its
    /// own regions in the same way.
    pin: Option<Subscription>,
    /// Whether the last round of heartbeat writes to `disk` failed. If so, the disk is read again before the
    /// next write.
    failed: bool,
}

impl Mirror for KernelMirror {
    /// Starts mirroring the tree into the kernel. Fails if the kernel has no o2cb stack or another cluster is
    /// using it.
    ///
    /// If a previous daemon left a cluster in the kernel, `apply` is called with that cluster.
    fn start(node: NodeHandle, apply: ApplyCluster<'_>, reboots: bool) -> io::Result<Self> {
        let stack = KernelStack::find()?;
        if fs::read_to_string(PANIC_ON_OOPS).is_ok_and(|panic| panic.trim() == "0") {
            node.log().warn(&format!(
                "{PANIC_ON_OOPS} is 0, so a DLM crash in this kernel would block all other nodes; set it to 1"
            ));
        }

        let mut machine = MirrorState::new(boot_id()?);
        let mirrored = match stack.existing_cluster()? {
            Some(found) => restore(&mut machine, &node.config(), apply, &stack, found, node.log())?,
            None => BTreeMap::new(),
        };
        let restored: Vec<_> = mirrored.keys().cloned().collect();
        let shared = Arc::new(Shared {
            node,
            stack,
            reboots,
            state: Mutex::new(State { machine, ..State::default() }),
            changed: Condvar::new(),
            mirrored: Mutex::new(mirrored),
            references: Mutex::default(),
            observations: Mutex::default(),
            logged_warnings: Mutex::default(),
            first_region: FirstRegion::new(),
        });

        shared.step();
        for name in restored {
            shared.references.lock().take(&name, shared.log());
            shared.start_presence_thread(&name);
        }

        let mut mirror = Self { shared, events: None, threads: Vec::new() };
        mirror.spawn("mirror-beats", Shared::write_heartbeats)?;
        mirror.spawn("mirror-control", Shared::control_kernel)?;
        mirror.spawn("mirror-fence", Shared::watch_local_node)?;
        mirror.spawn("mirror-poll", Shared::poll_loop)?;
        let shared = Arc::clone(&mirror.shared);
        mirror.threads.push(spawn("mirror-devices", ThreadKind::Monitor, move || shared.search_devices())?);

        let thread_shared = Arc::clone(&mirror.shared);
        let events = mirror.shared.node.subscribe(move |event| thread_shared.on_event(event));
        let events = events.map_err(|error| io::Error::other(error.to_string()))?;

        mirror.events = Some(events);
        let shared = Arc::downgrade(&mirror.shared);
        mirror.shared.node.attach(shared.clone(), call_hook::MirrorHook(shared));
        Ok(mirror)
    }

    /// Bind-mounts the uo2cb tree at `dir` over the kernel's configfs tree. ocfs2-tools and cluster stacks
    /// then find the uo2cb tree at the usual path. This keeps them from starting a kernel heartbeat directly
    /// on a volume, which would bypass uo2cb.
    fn on_mounted(&self, dir: &Path) -> io::Result<()> {
        self.shared.stack.cover(&dir.join("cluster"))
    }
}

impl KernelMirror {
    fn spawn(&mut self, name: &str, main: fn(&Shared)) -> io::Result<()> {
        let shared = Arc::clone(&self.shared);
        self.threads.push(spawn(name, ThreadKind::Monitor, move || main(&shared))?);
        Ok(())
    }
}

/// Rebuilds the tree from a cluster that is already in the kernel. A daemon leaves its cluster there if it
/// exits while volumes are mounted.
fn restore(
    machine: &mut MirrorState,
    config: &Tree<'_>,
    apply: ApplyCluster<'_>,
    stack: &KernelStack,
    existing: ExistingCluster,
    log: &Log,
) -> io::Result<BTreeMap<String, Region>> {
    let ExistingCluster { cluster, local, regions } = existing;
    // The earlier guards have exited, so new ones must remain if the takeover fails.
    let guards = regions.iter().map(|(name, _)| stack.guard(name, IfUsed::Wait, log));
    let guards = guards.collect::<io::Result<Vec<_>>>()?;

    if regions.iter().any(|(_, device)| private_disk::used_disk_heartbeat(device)) {
        for (name, _) in &regions {
            if stack.is_used(name) {
                let usage = match stack.tool_domain(name) {
                    Some(domain) => format!("a tool still has the lock domain /dlm/{domain}"),
                    None => format!("the volume of region {name} is still mounted"),
                };
                // The other nodes may already have replayed this node's journal.
                self_fence_with_volume_in_use(format_args!(
                    "{usage}, but peers consider this node dead because its previous daemon exited"
                ));
            }
            stack.remove_region(name)?;
        }
        stack.clear()?;
        return Ok(BTreeMap::new());
    }

    let failed =
        |error: Error| io::Error::other(format!("cannot take over the cluster left in the kernel: {error}"));
    apply(&cluster, &local.name).map_err(failed)?;
    let local_node = NodeNum::new(local.num.into()).ok_or(io::ErrorKind::InvalidData)?;

    let mut mirrored = BTreeMap::new();
    for ((name, device), guard) in regions.into_iter().zip(guards) {
        if device.is_empty() {
            // The earlier daemon exited while this region was starting.
            stack.remove_region(&name)?;
            continue;
        }

        let disk = Disk::reopen(&device, local_node)?;
        let kernel = Kernel { live: stack.live(&name)?, seq: disk.local_seq()? };
        let synthetic = SyntheticHeartbeat::resume(disk.slots()?, local_node, kernel);
        machine.restore(&name, local_node, &disk.saved_state()?, synthetic.beating_peers());

        let region = format!("cluster/{}/heartbeat/{name}", cluster.name);
        config.mkdir(&region).map_err(|refusal| failed(refusal.into()))?;
        let up = |member: &&Member| {
            let num = NodeNum::new(member.num.into());
            num.is_some_and(|num| num == local_node || machine.linked_peers(&name).contains(num))
        };
        for Member { name, .. } in cluster.members.iter().filter(up) {
            let target = format!("cluster/{}/node/{name}", cluster.name);
            config.symlink(target, format!("{region}/{name}")).map_err(|refusal| failed(refusal.into()))?;
        }
        mirrored.insert(name, Region { disk, synthetic, pin: None, failed: false, _guard: guard });
    }
    Ok(mirrored)
}

impl Drop for KernelMirror {
    fn drop(&mut self) {
        self.shared.wake_after(|state| state.stopping = true);
        self.events = None;
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
        self.shared.tear_down();
        self.shared.complete_unlinks();
    }
}

impl Shared {
    fn log(&self) -> &Log {
        self.node.log()
    }

    fn cluster(&self) -> Option<nodeman::Cluster> {
        self.node.read(|engine| engine.cluster().cloned())
    }

    fn tree_regions(&self) -> Vec<RegionStatus> {
        let mut regions: Vec<RegionStatus> = Vec::new();
        loop {
            let last = regions.last().map(|region| region.id);
            let batch = self.node.read(|engine| engine.regions_after(last, REGION_BATCH_SIZE));
            let is_complete = batch.len() < REGION_BATCH_SIZE;

            regions.extend(batch);
            if is_complete {
                return regions;
            }
        }
    }

    /// Makes a change, and ends the [`sleep`](Self::sleep) of all threads. Returns the new number of wakeups.
    fn wake_after(&self, change: impl FnOnce(&mut State)) -> u64 {
        let mut state = self.state.lock();
        change(&mut state);
        state.wakeups += 1;
        self.changed.notify_all();
        state.wakeups
    }

    /// Waits for `time`, or for a wakeup that the caller has not `seen`. Returns whether the mirror is still running.
    fn sleep(&self, seen: &mut u64, time: Duration) -> bool {
        let mut state = self.state.lock();
        self.changed.wait_while_for(&mut state, |state| state.wakeups == *seen, time);
        *seen = state.wakeups;
        !state.stopping
    }

    /// Blocks until the kernel has seen the event, or the state machine has postponed it.
    fn on_event(self: &Arc<Self>, event: &Event) {
        let Some(name) = event.region.as_ref().map(|region| region.name.to_string()) else { return };
        let node = event.node.num;
        let is_up = event.edge == Edge::Up;
        let is_link = matches!(event.cause, Cause::Linked(_) | Cause::Unlinked(_));
        let is_mirrored = match RegionName::of(&name) {
            RegionName::Volume => true,
            // With the global disk heartbeat, a volume can use a region of any name.
            RegionName::Misspelled(_) => !is_link,
            RegionName::Other => false,
        };
        if !is_mirrored {
            return;
        }
        if is_link {
            self.references.lock().take(&name, self.log());
        }

        let local = self.node.read(|engine| engine.local_node().num);
        if local != Some(node) && is_up {
            self.wait_for_node_update();
        }

        let began = uptime();
        let mode = if is_link { HeartbeatMode::User } else { HeartbeatMode::Disk };
        let node_event = NodeEvent { node, edge: event.edge, mode };
        let wakeup = self.wake_after(|state| state.machine.handle_event(began, &name, local, node_event));
        self.fence_if_needed();
        self.close_gates();
        self.start_presence_thread(&name);

        self.wait_until_settled(&name, began, wakeup);
        let mut state = self.state.lock();
        if local == Some(node) && !is_up && state.machine.is_leave_delayed(&name) {
            state.delayed_leave = event.region.as_ref().map(|region| (region.id, name));
        }
        drop(state);

        // A restarted daemon must know every link whose call has returned.
        self.step();
        self.log_new_warnings();
    }

    /// The kernel's entry for a node cannot be replaced once the node has a heartbeat.
    fn wait_for_node_update(&self) {
        let wakeup = self.wake_after(|_| ());
        self.changed
            .wait_while(&mut self.state.lock(), |state| !state.stopping && state.nodes_updated_for < wakeup);
    }

    fn wait_until_settled(&self, name: &str, began: Duration, wakeup: u64) {
        let is_waiting = |state: &mut State| {
            let waited = uptime() - began;
            let is_settled = state.nodes_updated_for >= wakeup && state.machine.is_settled(name, waited);
            !state.stopping && !is_settled
        };

        if self.changed.wait_while_for(&mut self.state.lock(), is_waiting, SLOW_SYNC_THRESHOLD).timed_out() {
            self.log().warn(&format!(
                "region {name}: the kernel has not caught up with the tree after {} s",
                SLOW_SYNC_THRESHOLD.as_secs()
            ));
            self.changed.wait_while(&mut self.state.lock(), is_waiting);
        }
    }

    fn watch_local_node(&self) {
        while !self.state.lock().stopping {
            self.fence_if_needed();
            thread::sleep(FENCE_POLL_INTERVAL);
        }
    }

    fn fence_if_needed(&self) {
        let queued: Vec<_> = self.node.read(|engine| {
            let down = engine.queued_events().filter(|event| event.edge == Edge::Down);
            down.filter_map(|event| Some((event.region.as_ref()?.name.to_string(), event.node.num))).collect()
        });

        // These read only debugfs, which does not block.
        let is_used = |name: &str| self.stack.is_used(name);
        let is_pinned = |name: &str| self.stack.is_pinned(name);
        let has_mounts = !self.stack.clustered_mounts().is_empty();
        let state = self.state.lock();
        if let Some(name) =
            state.machine.region_to_fence_for(&queued, self.stack.is_global(), has_mounts, is_used, is_pinned)
        {
            fence_for(&self.stack, name);
        }
    }

    fn write_heartbeats(&self) {
        let mut seen = 0;
        while self.sleep(&mut seen, STEP) {
            self.step();
            self.pin_mounted_regions();
            self.log_new_warnings();
            self.complete_unlinks();
        }
    }

    /// Shows the kernel's state to the state machine, and writes the heartbeats that it asks for.
    fn step(&self) {
        let mut mirrored = self.mirrored.lock();
        let at = uptime();
        // Without these facts, no death may count as delivered.
        let (Ok(live), Ok(used)) = (self.stack.live_in_any_region(), self.stack.lock_domains()) else {
            return;
        };
        let mut view = KernelView { at, live, used, regions: BTreeMap::new() };

        let kernels: Vec<_> = mirrored.iter().map(|(name, region)| self.read_kernel(name, region)).collect();
        for ((name, region), kernel) in mirrored.iter().zip(&kernels) {
            if let (Ok(kernel), false) = (kernel, region.failed) {
                view.regions.insert(name.clone(), kernel.live);
            }
        }

        let mut state = self.state.lock();
        state.machine.observe(view);
        let plans: Vec<_> =
            mirrored.keys().map(|name| (state.machine.save(name), state.machine.heartbeats(name))).collect();
        drop(state);

        for (((name, region), kernel), (saved, peers)) in mirrored.iter_mut().zip(kernels).zip(plans) {
            let result = kernel.and_then(|kernel| region.write(kernel, &saved, peers));
            if let (Err(error), false) = (&result, region.failed) {
                self.log().warn(&format!(
                    "region {name}: cannot write synthetic heartbeats for the kernel: {error}"
                ));
            }
            region.failed = result.is_err();
        }
        self.changed.notify_all();
    }

    /// Whether a volume with the user heartbeat has a mount, which may still be waiting for other nodes.
    fn is_mounting(&self, name: &str) -> bool {
        self.stack.has_superblock(name) && self.state.lock().machine.marker_writer(name).is_some()
    }

    fn read_kernel(&self, name: &str, region: &Region) -> io::Result<Kernel> {
        let live = self.stack.live(name)?;
        Ok(Kernel { live, seq: region.disk.local_seq()? })
    }
}

impl Region {
    fn write(&mut self, kernel: Kernel, saved: &[u8], peers: NodeSet) -> io::Result<()> {
        if self.failed {
            self.synthetic = SyntheticHeartbeat::resume(self.disk.slots()?, self.disk.local_node, kernel);
        }

        self.disk.save_state(saved)?;
        for block in self.synthetic.step(unix_now(None), kernel, peers) {
            self.disk.write(&block)?;
        }
        Ok(())
    }
}

/// The other nodes may already be replaying this host's journal, or be using the locks of a tool.
fn fence_for(stack: &KernelStack, region: &str) -> ! {
    if let (false, Some(volume)) = (stack.is_used(region), stack.clustered_mounts().first()) {
        self_fence_with_volume_in_use(format_args!(
            "this node was removed from its last region, {region}, while the volume {volume} was mounted"
        ));
    }

    match stack.tool_domain(region) {
        Some(domain) => self_fence_with_volume_in_use(format_args!(
            "this node was removed from region {region} while a tool had the lock domain /dlm/{domain}; after an \
             interrupted tool, remove that directory with `rm -r` first"
        )),
        None => self_fence_with_volume_in_use(format_args!(
            "this node was removed from region {region} while its volume was mounted"
        )),
    }
}

impl MirrorHandle for Shared {
    fn stop_blocker(&self) -> Option<String> {
        let mirrored = self.mirrored.lock();
        if mirrored.is_empty() {
            return None;
        }

        let still_mounted = |volume| Some(format!("the volume {volume} is still mounted; unmount it first"));
        if let Some(volume) = self.stack.clustered_mounts().first() {
            return still_mounted(volume.clone());
        }
        if let Some(region) = mirrored.keys().find(|name| self.stack.is_used(name) || self.is_mounting(name))
        {
            let Some(domain) = self.stack.tool_domain(region) else { return still_mounted(region.clone()) };
            return Some(format!(
                "a tool still has the lock domain /dlm/{domain}; wait until it has exited, or run \
                 `rm -r /dlm/{domain}` if it was interrupted"
            ));
        }

        let region = mirrored.keys().find(|name| self.has_waiting_tool(name))?;
        Some(format!("a tool is using the volume of region {region}; wait until it has exited"))
    }

    fn describe(&self, status: &mut protocol::Status) {
        self.poll_regions(&[]);
        let mut regions = self.observations.lock().regions.clone();
        let mountable = self.state.lock().machine.mountable_regions();
        for (name, state) in &mut regions {
            state.is_mountable = mountable.get(name) == Some(&true);
        }
        let regions =
            regions.into_iter().map(|(name, state)| state.to_protocol(name, status.cluster.as_ref()));
        status.kernel = Some(regions.collect());

        let closures = self.state.lock().machine.closures();
        let closed = |(region, closure)| {
            make!(protocol::ClosedVolume { region, why: warnings::describe_closure(&closure) })
        };
        status.closed_volumes = Some(closures.into_iter().map(closed).collect());
        status.kernel_warnings = Some(self.current_warnings());
    }

    fn before_heartbeat(&self, region: ItemId, device: &dyn Device, extent: &Extent) -> Result<(), Refusal> {
        self.wait_out_crash(region, device, extent)
    }

    fn pin_mounted_regions(&self) {
        let mut mirrored = self.mirrored.lock();
        let is_last_needed = mirrored.len() == 1 && !self.stack.clustered_mounts().is_empty();
        for (name, region) in mirrored.iter_mut() {
            match (is_last_needed || self.stack.is_pinned(name) || self.is_mounting(name), &region.pin) {
                (true, None) => region.pin = self.node.pin(name).ok(),
                (false, Some(_)) => region.pin = None,
                (true, Some(_)) | (false, None) => {}
            }
        }
    }
}
