//! Finds the mounts and tools that had passed a gate before it closed.

use std::time::Duration;

use super::ocfs2_tools_refcount::Semaphores;
use super::{Shared, block_devices, uptime};

/// How long a reference counts as a waiting tool if /proc does not tell. `o2cb_cluster_check` gives up after 60 s.
const UNKNOWN_REFERENCE_TIMEOUT: Duration = Duration::from_secs(70);

impl Shared {
    /// Whether a mount or a tool may be waiting in the kernel for the nodes of a region with the user heartbeat.
    pub(super) fn has_waiting_tool(&self, name: &str) -> bool {
        let state = self.state.lock();
        if state.machine.marker_writer(name).is_none() {
            return false;
        }
        let own = state.gate_threads.get(name).unwrap_or(&0).saturating_add(1);
        let references = Semaphores::find(name).and_then(Semaphores::count).map_or(0, |count| count - own);
        drop(state);

        references > 0 && self.has_reference_holder(name, references) || self.stack.has_superblock(name)
    }

    /// A reference can outlive its tool: a killed mount.ocfs2 leaves one, and so does a second mount of a device.
    /// However, a waiting tool has the device open, and its waits for nodes and disks are uninterruptible.
    fn has_reference_holder(&self, name: &str, references: i16) -> bool {
        let lock_holder = Semaphores::find(name).ok().and_then(Semaphores::lock_holder);
        let devices = block_devices::opened_by_active_processes(lock_holder);
        let mut state = self.state.lock();
        let mut is_unknown = devices.is_err();
        let mut is_waiting = false;
        for device in devices.iter().flatten() {
            match state.machine.has_volume(&device.name, name) {
                Some(true) if !device.may_wait_for_tree => is_waiting = true,
                Some(true) | None => is_unknown = true,
                Some(false) => {}
            }
        }
        if !is_unknown {
            state.unknown_references.remove(name);
            return is_waiting;
        }

        let now = uptime();
        let (known, since) = state.unknown_references.entry(name.to_owned()).or_insert((references, now));
        if std::mem::replace(known, references) != references {
            *since = now;
        }
        is_waiting || now < *since + UNKNOWN_REFERENCE_TIMEOUT
    }
}
