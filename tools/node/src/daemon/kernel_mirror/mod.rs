//! Mirrors the node's membership into the host kernel's o2cb, so that mounted OCFS2 file systems follow the
//! uo2cb tree.
//!
//! OCFS2 learns which nodes are alive from the kernel's own cluster stack, and that stack reads a heartbeat
//! disk. The daemon therefore gives the kernel a small private disk for each region in which the local node
//! is up. The kernel writes its own heartbeat to that disk. The daemon writes synthetic heartbeats for all
//! other nodes that are up in the tree (see [`SyntheticHeartbeat`]).
//!
//! Only the tree decides which nodes are alive. The kernel's timeouts are so long that a missed heartbeat or
//! a lost connection never does.
//!
//! With the user heartbeat, a node is up while it has a symlink in the region's directory. These rules keep a
//! volume safe:
//!
//! - A region is added to the kernel only when the local node and every node that uses the volume have a
//!   symlink (see [`Presence`]). Until then, the kernel refuses to mount the volume.
//! - Creating the local node's symlink blocks until the kernel sees all nodes that have a symlink at that
//!   time.
//! - If the local node's symlink is removed while the volume is mounted, the node must self-fence with a
//!   reboot. Other nodes would otherwise recover a journal that this host is still writing.

mod configfs;
mod observed_state;
mod ocfs2_tools_refcount;
mod presence_markers;
mod private_disk;
mod reboot_guard;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;
use std::{fs, io};

use parking_lot::{Condvar, Mutex, MutexGuard};
use uo2cb_core::heartbeat::kernel_mirror::{Kernel, STEP, SyntheticHeartbeat};
use uo2cb_core::heartbeat::{Cause, Edge, Event};
use uo2cb_core::ocfs2::Uuid;
use uo2cb_core::{ClusterStatus, Engine, ItemId, NodeNum, NodeSet, View};
use uo2cb_sys::escape::strip_errno;
use uo2cb_sys::fast_clock::unix_now;

use super::fence;
use super::in_process_consumers::{self, Subscription};
use super::in_process_tree::Tree;
use super::log::Log;
use super::monitor::{KernelState, MirrorHandle, Monitor, SubscriptionOptions};
use super::threads::{self, ThreadKind};
use crate::error::Error;
use crate::setup::{Cluster, Member};
pub(crate) use configfs::KERNEL_CLUSTER_DIR;
use configfs::{ExistingCluster, KernelStack};
use presence_markers::Presence;
use private_disk::Disk;
use reboot_guard::RebootGuard;

/// A warning is logged if the kernel takes longer than this to catch up with the tree. It normally takes a
/// few seconds.
const SLOW_SYNC_THRESHOLD: Duration = Duration::from_secs(30);
/// Maximum number of new regions that are examined in one step.
const REGION_BATCH_SIZE: usize = 100;
const PANIC_ON_OOPS: &str = "/proc/sys/kernel/panic_on_oops";
/// The mirror's consumer priority, which puts it before all other consumers. When they get an event, they can
/// rely on the kernel already knowing about it.
const PRIORITY: i32 = i32::MIN;

/// Mirrors the tree into the kernel until it is dropped.
pub(crate) struct KernelMirror {
    shared: Arc<Shared>,
    events: Option<Subscription>,
    heartbeat_thread: Option<JoinHandle<()>>,
    poll_thread: Option<JoinHandle<()>>,
}

struct Shared {
    monitor: Arc<Monitor>,
    stack: KernelStack,
    /// Whether the fence action may reboot the host.
    reboots: bool,
    state: Mutex<State>,
    /// Notified after each round of heartbeat writes to the private disks.
    stepped: Condvar,
    observations: Mutex<observed_state::Observations>,
}

#[derive(Default)]
struct State {
    /// The nodes that are up in each region, according to the events handled so far.
    ///
    /// This can lag behind the tree, because events are passed to the kernel one by one. The lag is intended:
    /// the kernel must see a node's death even if the node is already up again.
    up: BTreeMap<String, NodeSet>,
    /// The regions that also exist in the kernel.
    mirrored: BTreeMap<String, Region>,
    /// The newest region of the tree that `pin_mounted_regions` has examined. That function protects new
    /// regions from removal by ocfs2-tools, and its next call resumes after this region.
    newest: Option<ItemId>,
    stopping: bool,
}

impl State {
    /// Returns the set of nodes that are up in `region`, and creates the set on first use.
    ///
    /// `linked` is true if the region uses the user heartbeat. The first use then also takes a reference on
    /// the region, which keeps ocfs2-tools from removing it.
    fn members(&mut self, region: &str, linked: bool, log: &Log) -> &mut NodeSet {
        self.up.entry(region.to_owned()).or_insert_with(|| {
            if linked {
                if let Err(error) = ocfs2_tools_refcount::add_reference(region) {
                    log.warn(&format!(
                        "region {region}: cannot take a reference, so ocfs2-tools will remove the region \
                         after a failed mount: {error}"
                    ));
                }
            }
            NodeSet::EMPTY
        })
    }
}

struct Region {
    disk: Disk,
    synthetic: SyntheticHeartbeat,
    /// Reboots the host if the daemon is killed while the volume is mounted. Only the disk heartbeat needs
    /// this guard. Its heartbeats stop with the daemon, so the other nodes would declare this node dead.
    _guard: Option<RebootGuard>,
    /// The on-disk marker that says this node may be using the volume. Set only with the user heartbeat.
    presence: Option<Presence>,
    /// Keeps the region in the uo2cb tree from being removed while its volume is mounted. The kernel pins its
    /// own regions in the same way.
    pin: Option<Subscription>,
    /// Whether the last round of heartbeat writes to `disk` failed. If so, the disk is read again before the
    /// next write.
    failed: bool,
}

impl KernelMirror {
    /// Starts mirroring the tree into the kernel. Fails if the kernel has no o2cb stack or another cluster is
    /// using it.
    ///
    /// If a previous daemon left a cluster in the kernel, `apply` is called with that cluster and the name of
    /// its local node. `apply` must create the cluster in the node's configfs tree, `config`.
    pub(crate) fn start(
        monitor: &Arc<Monitor>,
        config: &Tree<'_>,
        apply: impl FnOnce(&Cluster, &str) -> Result<(), Error>,
        reboots: bool,
    ) -> io::Result<Self> {
        let stack = KernelStack::find()?;
        if fs::read_to_string(PANIC_ON_OOPS).is_ok_and(|panic| panic.trim() == "0") {
            monitor.log.warn(&format!(
                "{PANIC_ON_OOPS} is 0, so a DLM crash in this kernel would block all other nodes; set it to 1"
            ));
        }

        let mirrored = match stack.existing_cluster()? {
            Some(found) => restore(monitor, config, apply, &stack, found)?,
            None => BTreeMap::new(),
        };
        let state = Mutex::new(State { mirrored, ..State::default() });
        let stepped = Condvar::new();
        let observations = Mutex::default();
        let shared =
            Arc::new(Shared { monitor: Arc::clone(monitor), stack, reboots, state, stepped, observations });

        let thread_shared = Arc::clone(&shared);
        let heartbeat_thread =
            threads::spawn("mirror-beats", ThreadKind::Ordinary, move || thread_shared.write_heartbeats())?;
        let mut mirror =
            Self { shared, events: None, heartbeat_thread: Some(heartbeat_thread), poll_thread: None };
        let thread_shared = Arc::clone(&mirror.shared);
        mirror.poll_thread =
            Some(threads::spawn("mirror-poll", ThreadKind::Monitor, move || thread_shared.poll_loop())?);

        let thread_shared = Arc::clone(&mirror.shared);
        let options =
            SubscriptionOptions { priority: PRIORITY, each_region: true, ..SubscriptionOptions::default() };
        let events = in_process_consumers::register(monitor, options, move |event| {
            // Make a panic here fence the node, because a failed mirror must not appear to be working.
            threads::mark_node_thread();
            thread_shared.on_event(event);
        });
        let events = events.map_err(|error| io::Error::other(error.to_string()))?;

        let mut state = mirror.shared.state.lock();
        for up in events.present() {
            if let (Some(region), Some(node)) = (&up.region, NodeNum::new(up.node.num.into())) {
                state.members(region, true, &monitor.log).insert(node);
            }
        }
        drop(state);

        mirror.events = Some(events);
        let shared: Arc<dyn MirrorHandle> = mirror.shared.clone();
        let _ = monitor.mirror.set(Arc::downgrade(&shared));
        Ok(mirror)
    }

    /// Bind-mounts the uo2cb tree at `dir` over the kernel's configfs tree. ocfs2-tools and cluster stacks
    /// then find the uo2cb tree at the usual path. This keeps them from starting a kernel heartbeat directly
    /// on a volume, which would bypass uo2cb.
    pub(crate) fn cover(&self, dir: &Path) -> io::Result<()> {
        self.shared.stack.cover(&dir.join("cluster"))
    }
}

/// Rebuilds the tree from a cluster that is already in the kernel. A daemon leaves its cluster there if it
/// exits while volumes are mounted.
fn restore(
    monitor: &Arc<Monitor>,
    config: &Tree<'_>,
    apply: impl FnOnce(&Cluster, &str) -> Result<(), Error>,
    stack: &KernelStack,
    existing: ExistingCluster,
) -> io::Result<BTreeMap<String, Region>> {
    let ExistingCluster { cluster, local, regions } = existing;
    if regions.iter().any(|(_, device)| private_disk::used_disk_heartbeat(device)) {
        for (name, _) in &regions {
            if stack.is_used(name) {
                // The other nodes may already have replayed this node's journal.
                fence::self_fence_with_volume_in_use(format_args!(
                    "the volume of region {name} is still mounted, but peers consider this node dead \
                     because its previous daemon exited"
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
    for (name, device) in regions {
        if device.is_empty() {
            // The earlier daemon exited while this region was starting.
            stack.remove_region(&name)?;
            continue;
        }

        let disk = Disk::reopen(&device, local_node)?;
        let kernel = Kernel { live: stack.live(&name)?, seq: disk.local_seq()? };
        let synthetic = SyntheticHeartbeat::resume(disk.slots()?, local_node, kernel);
        let mut presence = None;
        if let Ok(volume) = name.parse() {
            match Presence::resume(volume, local_node, monitor) {
                Ok(resumed) => presence = Some(resumed),
                Err(error) => monitor
                    .log
                    .warn(&format!("region {name}: cannot mark this node as active on the volume: {error}")),
            }
        }

        let region = format!("cluster/{}/heartbeat/{name}", cluster.name);
        config.mkdir(&region).map_err(|refusal| failed(refusal.into()))?;
        let up = |member: &&Member| {
            let num = NodeNum::new(member.num.into());
            num.is_some_and(|num| num == local_node || synthetic.beating_peers().contains(num))
        };
        for Member { name, .. } in cluster.members.iter().filter(up) {
            let target = format!("cluster/{}/node/{name}", cluster.name);
            config.symlink(target, format!("{region}/{name}")).map_err(|refusal| failed(refusal.into()))?;
        }
        mirrored.insert(name, Region { disk, synthetic, presence, pin: None, failed: false, _guard: None });
    }
    Ok(mirrored)
}

impl Drop for KernelMirror {
    fn drop(&mut self) {
        self.shared.stop();
        self.events = None;
        for thread in self.heartbeat_thread.take().into_iter().chain(self.poll_thread.take()) {
            let _ = thread.join();
        }
        self.shared.tear_down();
    }
}

impl Shared {
    /// Blocks until the kernel has seen the event.
    fn on_event(&self, event: &Event) {
        let Some(region) = &event.region else { return };
        let region = region.name.to_string();
        let Ok(volume) = region.parse() else {
            // The region is not named after a volume UUID, so no volume can use it.
            return;
        };
        let Some(cluster) = self.monitor.read(Engine::status_without_regions).cluster else { return };
        let local_node = cluster.nodes.iter().find(|node| node.local).and_then(|node| node.num);
        let node = event.node.num;
        let up = event.edge == Edge::Up;
        let linked = matches!(event.cause, Cause::Linked(_));

        let mut state = self.state.lock();
        let members = state.members(&region, linked, self.log());
        if up {
            members.insert(node)
        } else {
            members.remove(node)
        };
        let members = *members;
        let known = state.mirrored.get(&region);
        if !up && Some(node) != local_node {
            if let Some(presence) = known.and_then(|known| known.presence.as_ref()) {
                presence.mark_stopped(node);
            }
        }
        let is_known = known.is_some();
        drop(state);

        let result = match local_node.filter(|local_node| members.contains(*local_node)) {
            // The local node is up, but the kernel does not have the region yet. Joining fails while a node
            // that uses the volume has no symlink. This event may be for that node, so try again on every up
            // event.
            Some(local_node) if up && !is_known => {
                self.join(&cluster, local_node, &region, linked.then_some(volume))
            }
            Some(_) if up => self.stack.add_nodes(&cluster),
            None if local_node == Some(node) => self.on_local_node_down(&region),
            Some(_) | None => Ok(()),
        };

        if let Err(error) = result {
            let line = format!("cannot mirror region {region} into the kernel: {}", strip_errno(&error));
            self.log().warn(&line);
            // Also write to the kernel log, because mount.ocfs2 refers the user to dmesg when a mount fails.
            let _ = fs::write("/dev/kmsg", format!("<4>uo2cb: {line}\n"));
        }
        self.wait_for_kernel(&region);
    }

    fn log(&self) -> &Log {
        &self.monitor.log
    }

    /// Adds the region `name` to the kernel. The local node must already be up in that region. `volume` is
    /// the volume's UUID with the user heartbeat, and `None` with the disk heartbeat.
    fn join(
        &self,
        cluster: &ClusterStatus,
        local_node: NodeNum,
        name: &str,
        volume: Option<Uuid>,
    ) -> io::Result<()> {
        let known = self.state.lock().up.get(name).copied().unwrap_or_default();
        let mut presence = match volume {
            Some(volume) => Some(Presence::begin(volume, local_node, known, cluster, &self.monitor)?),
            None => None,
        };

        let result = self.start_mirroring(cluster, local_node, name, &mut presence);
        if result.is_err() {
            let region = self.state.lock().mirrored.remove(name);
            // `remove_region` succeeds even if the region was never created.
            if let Err(error) = self.stack.remove_region(name) {
                self.log()
                    .warn(&format!("cannot remove region {name} from the kernel: {}", strip_errno(&error)));
            }
            self.clean_up_region(presence.or(region.and_then(|region| region.presence)));
        }
        result
    }

    /// Creates and starts a region in the kernel. Also creates the cluster if the kernel does not have it
    /// yet. The region takes ownership of `presence`, which is `None` with the disk heartbeat.
    fn start_mirroring(
        &self,
        cluster: &ClusterStatus,
        local_node: NodeNum,
        name: &str,
        presence: &mut Option<Presence>,
    ) -> io::Result<()> {
        // Copy the heartbeat mode (`local` or `global`) to the kernel. The kernel's mode must match the mode
        // that the volume was formatted for. It has no effect on which nodes the kernel considers alive. The
        // read fails with the user heartbeat, which has no `mode` attribute.
        let mode =
            Tree::new(&self.monitor, View::Config).read(format!("cluster/{}/heartbeat/mode", cluster.name));
        self.stack.set_up(cluster, mode.ok().as_deref())?;

        let disk_heartbeat = presence.is_none();
        let disk = Disk::new(name, local_node, disk_heartbeat)?;
        let device = disk.device.try_clone()?;
        let synthetic = SyntheticHeartbeat::resume([], local_node, Kernel::default());
        let guard = if disk_heartbeat && self.reboots {
            Some(self.stack.guard(name, &self.monitor.log)?)
        } else {
            None
        };

        let mut state = self.state.lock();
        self.stack.create_region(name)?;
        let presence = presence.take();
        let region = Region { disk, synthetic, presence, pin: None, failed: false, _guard: guard };
        state.mirrored.insert(name.to_owned(), region);
        drop(state);

        // Blocks until the region is steady. Meanwhile, the kernel sees the other nodes come up.
        self.stack.start_region(name, &device)
    }

    /// Releases `presence`, and removes the cluster from the kernel if no regions are left. Call this after a
    /// region has been removed from the kernel.
    fn clean_up_region(&self, presence: Option<Presence>) {
        if let Some(presence) = presence {
            presence.leave();
        }
        if self.state.lock().mirrored.is_empty() {
            if let Err(error) = self.stack.clear() {
                self.log()
                    .warn(&format!("cannot remove the cluster from the kernel: {}", strip_errno(&error)));
            }
        }
    }

    /// Self-fences if the region's volume is still mounted.
    fn on_local_node_down(&self, name: &str) -> io::Result<()> {
        if !self.state.lock().mirrored.contains_key(name) {
            return Ok(());
        }
        match self.stack.remove_region(name) {
            Err(error) if error.raw_os_error() == Some(libc::EBUSY) => {
                // The other nodes may already be replaying this host's journal.
                fence::self_fence_with_volume_in_use(format_args!(
                    "this node was removed from region {name} while its volume was mounted"
                ))
            }
            removed => removed?,
        }
        let region = self.state.lock().mirrored.remove(name);
        self.clean_up_region(region.and_then(|region| region.presence));
        Ok(())
    }

    fn wait_for_kernel(&self, name: &str) {
        let mut state = self.state.lock();
        // Stop waiting if the heartbeats have stopped or failed, because the kernel's state then never
        // changes.
        let is_synced = |state: &State| {
            let up = state.up.get(name).copied().unwrap_or_default();
            let done = |region: &Region| region.synthetic.is_in_sync(up) || region.failed;
            state.stopping || state.mirrored.get(name).is_none_or(done)
        };
        if self.stepped.wait_while_for(&mut state, |state| !is_synced(state), SLOW_SYNC_THRESHOLD).timed_out()
        {
            self.log().warn(&format!(
                "region {name}: the kernel has not caught up with the tree after {} s",
                SLOW_SYNC_THRESHOLD.as_secs()
            ));
            self.stepped.wait_while(&mut state, |state| !is_synced(state));
        }
    }

    fn write_heartbeats(&self) {
        let mut state = self.state.lock();
        while !state.stopping {
            let State { up, mirrored, .. } = &mut *state;
            for (name, region) in mirrored {
                let failed = self.step(name, region, up.get(name).copied().unwrap_or_default()).err();
                if let Some(error) = &failed {
                    if !region.failed {
                        self.log().warn(&format!(
                            "region {name}: cannot write synthetic heartbeats for the kernel: {error}"
                        ));
                    }
                }
                region.failed = failed.is_some();
            }
            self.stepped.notify_all();
            MutexGuard::unlocked(&mut state, || self.pin_mounted_regions());
            self.stepped.wait_for(&mut state, STEP);
        }
    }

    fn step(&self, name: &str, region: &mut Region, up: NodeSet) -> io::Result<()> {
        let live = self.stack.live(name)?;
        let kernel = Kernel { live, seq: region.disk.local_seq()? };
        if region.failed {
            region.synthetic =
                SyntheticHeartbeat::resume(region.disk.slots()?, region.disk.local_node, kernel);
        }
        for block in region.synthetic.step(unix_now(None), kernel, up) {
            region.disk.write(&block)?;
        }
        Ok(())
    }

    /// Stops the heartbeat thread, and wakes all threads that are waiting for the kernel.
    fn stop(&self) {
        self.state.lock().stopping = true;
        self.stepped.notify_all();
    }

    /// Removes the mirrored regions and the cluster from the kernel. A region whose volume is mounted stays,
    /// and so does the cluster. Such a region keeps its current state until another daemon takes it over.
    fn tear_down(&self) {
        let mut state = self.state.lock();
        state.mirrored.retain(|name, region| match self.stack.remove_region(name) {
            Ok(()) => {
                if let Some(presence) = region.presence.take() {
                    presence.leave();
                }
                false
            }
            Err(error) => {
                self.log().warn(&format!(
                    "cannot remove region {name} from the kernel, where it is no longer updated: {error}"
                ));
                true
            }
        });

        if state.mirrored.is_empty() {
            // The kernel has no regions left, so its configfs tree can be made visible again. While regions
            // remain, that tree stays covered, because ocfs2-tools would remove them.
            if let Err(error) = self.stack.uncover() {
                self.log().warn(&format!(
                    "cannot unmount {KERNEL_CLUSTER_DIR}: {}; run `umount {KERNEL_CLUSTER_DIR}`",
                    strip_errno(&error)
                ));
            }
            if let Err(error) = self.stack.clear() {
                self.log().warn(&format!(
                    "cannot remove the cluster from the kernel: {}; remove it from {KERNEL_CLUSTER_DIR}",
                    strip_errno(&error)
                ));
            }
        }
    }
}

impl MirrorHandle for Shared {
    fn stop_blocker(&self) -> Option<String> {
        let state = self.state.lock();
        let region = state.mirrored.keys().find(|name| self.stack.is_used(name))?;
        Some(format!("the volume of region {region} is still mounted; unmount it first"))
    }

    fn regions(&self) -> BTreeMap<String, KernelState> {
        self.poll_regions(&[]);
        self.observations.lock().regions.clone()
    }

    fn pin_mounted_regions(&self) {
        let mut state = self.state.lock();
        for region in self.monitor.read(|engine| engine.regions_after(state.newest, REGION_BATCH_SIZE)) {
            let name = region.name.to_string();
            let linked = region.method == "user";
            if name.parse::<Uuid>().is_ok() {
                state.members(&name, linked, self.log());
            }
            state.newest = Some(region.id);
        }

        for (name, region) in &mut state.mirrored {
            let options =
                SubscriptionOptions { region: Some(name.as_bytes()), ..SubscriptionOptions::default() };
            match (self.stack.is_used(name), &region.pin) {
                (true, None) => {
                    region.pin = in_process_consumers::register(&self.monitor, options, |_| ()).ok()
                }
                (false, Some(_)) => region.pin = None,
                (true, Some(_)) | (false, None) => {}
            }
        }
    }
}
