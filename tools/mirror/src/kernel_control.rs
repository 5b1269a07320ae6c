//! Carries out the state machine's tasks in the kernel's configfs tree. Starting a region blocks for seconds.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use uo2cb_core::{NodeNum, NodeSet, nodeman};
use uo2cb_node::mirror::KERNEL_CLUSTER_DIR;
use uo2cb_sys::escape::strip_errno;

use super::private_disk::Disk;
use super::references::References;
use super::region_guard::IfUsed;
use super::state::KernelTask;
use super::synthetic_heartbeat::{Kernel, STEP, SyntheticHeartbeat};
use super::{Region, Shared, configfs, fence_for, first_region};

/// How long a stopping daemon waits for its final markers. A write never returns if the disk hangs.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(2);

impl Shared {
    pub(super) fn control_kernel(&self) {
        let mut seen = 0;
        let mut nodes_in_kernel = None;
        let mut last_live = NodeSet::EMPTY;
        while self.sleep(&mut seen, STEP) {
            let (cluster, live) = self.node.read(|engine| (engine.cluster().cloned(), engine.live_nodes()));
            if cluster != nodes_in_kernel || live != last_live || !self.state.lock().node_errors.is_empty() {
                if let Some(cluster) = &cluster {
                    self.update_nodes(cluster);
                }
                nodes_in_kernel.clone_from(&cluster);
                last_live = live;
            }

            let draining = self.state.lock().machine.draining_regions();
            for name in draining {
                let is_waiting = self.has_waiting_tool(&name);
                self.state.lock().machine.set_waiting_tool(&name, is_waiting);
            }

            let mut state = self.state.lock();
            state.nodes_updated_for = seen;
            self.changed.notify_all();
            let Some((name, task)) = state.machine.kernel_task() else { continue };
            drop(state);

            let result = match task {
                KernelTask::Start { local, has_markers } => {
                    self.start_region(cluster, &name, local, has_markers)
                }
                KernelTask::Stop => Ok(()),
            };
            if task == KernelTask::Stop || result.is_err() {
                self.remove_region(&name);
            }
            self.step();
            let result = result.map_err(|error| strip_errno(&error));
            self.wake_after(|state| state.machine.kernel_task_done(&name, result));
        }
    }

    /// Gives the kernel the nodes of the tree. Returns the nodes that it now has.
    fn update_nodes(&self, cluster: &nodeman::Cluster) -> NodeSet {
        let result = self.stack.live_in_any_region().and_then(|mut in_use| {
            for region in self.mirrored.lock().values() {
                in_use.extend(&region.synthetic.beating_peers());
            }
            self.stack.update_nodes(cluster, in_use)
        });
        let (configured, errors) = result.unwrap_or_else(|error| (NodeSet::EMPTY, vec![error]));

        let mut state = self.state.lock();
        state.machine.set_configured(configured);
        let addresses = cluster.nodes().filter_map(|node| Some((node.num?, configfs::member(node)?.address)));
        state.machine.set_addresses(addresses.collect());
        state.node_errors = errors.iter().map(strip_errno).collect();
        configured
    }

    /// Creates and starts a region in the kernel. Also creates the cluster if the kernel does not have it yet.
    fn start_region(
        &self,
        cluster: Option<nodeman::Cluster>,
        name: &str,
        local_node: NodeNum,
        has_markers: bool,
    ) -> io::Result<()> {
        let cluster = cluster.ok_or_else(|| io::Error::other("the tree has no cluster"))?;
        // Copy the heartbeat mode (`local` or `global`) to the kernel. The kernel's mode must match the mode
        // that the volume was formatted for. It has no effect on which nodes the kernel considers alive. The
        // read fails with the user heartbeat, which has no `mode` attribute.
        let mode = self.node.config().read(format!("cluster/{}/heartbeat/mode", cluster.name));
        self.stack.set_up(&cluster, mode.ok().as_deref())?;

        // The kernel would replay the journal of a member that it does not know.
        let configured = self.update_nodes(&cluster);
        let state = self.state.lock();
        let members = state.machine.linked_peers(name);
        if let Some(node) = members.iter().chain([local_node]).find(|node| !configured.contains(*node)) {
            let why = state.node_errors.first().map_or("it is not configured", String::as_str);
            return Err(io::Error::other(format!("the kernel lacks node {node}: {why}")));
        }
        drop(state);

        if !has_markers {
            if let Err(error) = first_region::write_record() {
                self.log().warn(&format!(
                    "after a crash, only the attached volumes will show that this node must wait: {}",
                    strip_errno(&error)
                ));
            }
        }

        let disk = Disk::new(name, local_node, !has_markers)?;
        let device = disk.device.try_clone()?;
        let synthetic = SyntheticHeartbeat::resume([], local_node, Kernel::default());
        let if_used = if !has_markers && self.reboots { IfUsed::Reboot } else { IfUsed::Wait };
        let guard = self.stack.guard(name, if_used, self.log())?;

        self.stack.create_region(name)?;
        let region = Region { disk, synthetic, pin: None, failed: false, _guard: guard };
        self.mirrored.lock().insert(name.to_owned(), region);

        // Blocks until the region is steady. Meanwhile, the kernel sees the other nodes come up.
        self.stack.start_region(name, &device)
    }

    /// Removes a region from the kernel, and the cluster with its last region.
    fn remove_region(&self, name: &str) {
        let region = self.mirrored.lock().remove(name);
        if region.is_some() && self.mirrored.lock().is_empty() && !self.stack.clustered_mounts().is_empty() {
            // A mount has begun since the last check.
            fence_for(&self.stack, name);
        }

        match self.stack.remove_region(name) {
            // A mount has begun since the last check.
            Err(error) if error.raw_os_error() == Some(libc::EBUSY) => fence_for(&self.stack, name),
            Err(error) => {
                self.log()
                    .warn(&format!("cannot remove region {name} from the kernel: {}", strip_errno(&error)));
            }
            Ok(()) => {}
        }
        drop(region);

        if self.mirrored.lock().is_empty() {
            self.remove_cluster();
        }
    }

    fn remove_cluster(&self) {
        first_region::remove_record();
        if let Err(error) = self.stack.clear() {
            self.log().warn(&format!(
                "cannot remove the cluster from the kernel: {}; remove it from {KERNEL_CLUSTER_DIR}",
                strip_errno(&error)
            ));
        }
    }

    /// Removes the mirrored regions and the cluster from the kernel. A region stays if a mounted volume needs it,
    /// and so does the cluster. Such a region keeps its current state until another daemon takes it over,
    /// or until its guard finds it unused.
    pub(super) fn tear_down(self: &Arc<Self>) {
        self.state.lock().machine.begin_shutdown();
        self.close_gates();
        self.changed.wait_while_for(
            &mut self.state.lock(),
            |state| !state.machine.are_gates_closed(),
            LEAVE_TIMEOUT,
        );

        let mut kept = Vec::new();
        let regions = std::mem::take(&mut *self.mirrored.lock());
        for (index, name) in regions.keys().enumerate() {
            let busy = || Err(io::Error::from_raw_os_error(libc::EBUSY));
            let is_last = kept.is_empty() && index + 1 == regions.len();
            let is_used = self.stack.is_used(name)
                || self.has_waiting_tool(name)
                || is_last && !self.stack.clustered_mounts().is_empty();
            if let Err(error) = if is_used { busy() } else { self.stack.remove_region(name) } {
                self.log().warn(&format!(
                    "cannot remove region {name} from the kernel, where it is no longer updated: {error}"
                ));
                kept.push(name.clone());
            }
        }

        self.wake_after(|state| state.machine.shut_down(&kept));
        let is_writing = |state: &mut super::State| !state.presence_threads.is_empty();
        if self.changed.wait_while_for(&mut self.state.lock(), is_writing, LEAVE_TIMEOUT).timed_out() {
            self.log().warn(
                "timed out marking this node as gone on a volume; other nodes may have to link it to join",
            );
        }

        self.changed.wait_while(&mut self.state.lock(), |state| !state.gate_threads.is_empty());
        *self.references.lock() = References::default();

        if kept.is_empty() {
            // The kernel has no regions left, so its configfs tree can be made visible again. While regions
            // remain, that tree stays covered, because ocfs2-tools would remove them.
            if let Err(error) = self.stack.uncover() {
                self.log().warn(&format!(
                    "cannot unmount {KERNEL_CLUSTER_DIR}: {}; run `umount {KERNEL_CLUSTER_DIR}`",
                    strip_errno(&error)
                ));
            }
            self.remove_cluster();
            self.stack.ownership.release();
        }
    }
}
