//! Looks for the mounts and tools that had passed a gate before it closed.

use super::ocfs2_tools_refcount::Semaphores;
use super::state::ToolView;
use super::{Shared, block_devices, uptime};

impl Shared {
    /// Shows the state machine what is known about the tools of a region, and returns its decision.
    pub(super) fn has_waiting_tool(&self, name: &str) -> bool {
        let state = self.state.lock();
        if state.machine.marker_writer(name).is_none() {
            return false;
        }
        let semaphores = Semaphores::find(name).ok();
        let own = state.gate_threads.get(name).unwrap_or(&0).saturating_add(1);
        let references = semaphores.and_then(|set| set.count().ok()).map_or(0, |count| count - own);
        drop(state);

        let mut open_devices = None;
        if references > 0 {
            let lock_holder = semaphores.and_then(Semaphores::lock_holder);
            open_devices = block_devices::opened_by_active_processes(lock_holder).ok();
        }

        let view = ToolView { references, open_devices, has_superblock: self.stack.has_superblock(name) };
        self.state.lock().machine.has_waiting_tool(uptime(), name, &view)
    }
}
