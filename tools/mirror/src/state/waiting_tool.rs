//! Decides whether a mount or a tool that has passed a volume's gate may still be waiting in the kernel.
//!
//! Each such program has a reference in the count of ocfs2-tools. A reference can outlive its program: a killed
//! mount.ocfs2 leaves one, and so does a second mount of a device. However, a waiting program has the volume's device
//! open, and its waits for nodes and disks are uninterruptible.

use std::time::Duration;

use super::MirrorState;

/// How long a reference counts as a waiting tool if its owner is unknown. `o2cb_cluster_check` gives up after 60 s.
const UNKNOWN_REFERENCE_TIMEOUT: Duration = Duration::from_secs(70);

/// What the host shows about the mounts and tools of one volume.
#[derive(Debug)]
pub(crate) struct ToolView {
    /// The number of references in the tools' count, without those of the daemon.
    pub references: i16,
    /// The devices that processes have open, except processes in interruptible sleep. It is `None` if /proc may not show
    /// all of them. It does not matter if there are no `references`.
    pub open_devices: Option<Vec<OpenDevice>>,
    /// Whether the kernel has a superblock of the volume, as it does from the start of mount(2).
    pub has_superblock: bool,
}

/// A device that another process has open.
#[derive(Debug)]
pub(crate) struct OpenDevice {
    /// The device's path below /dev.
    pub name: String,
    /// The process may be blocked by the lock of a directory in the tree, and therefore by an unlink(2) that the daemon
    /// delays. An unlimited wait for such a process could deadlock.
    pub may_wait_for_tree: bool,
}

/// References that may belong to a waiting tool.
#[derive(Clone, Copy, Debug)]
pub(super) struct UnknownReferences {
    count: i16,
    /// The time at which this count was first seen.
    since: Duration,
}

impl MirrorState {
    /// Whether a mount or a tool may be waiting in the kernel for the nodes of a region with the user heartbeat.
    pub(crate) fn has_waiting_tool(&mut self, now: Duration, name: &str, view: &ToolView) -> bool {
        let is_referenced = view.references > 0 && self.may_reference_be_in_use(now, name, view);
        is_referenced || view.has_superblock
    }

    fn may_reference_be_in_use(&mut self, now: Duration, name: &str, view: &ToolView) -> bool {
        let mut is_unknown = view.open_devices.is_none();
        let mut is_waiting = false;
        for device in view.open_devices.iter().flatten() {
            match self.has_volume(&device.name, name) {
                Some(true) if !device.may_wait_for_tree => is_waiting = true,
                Some(true) | None => is_unknown = true,
                Some(false) => {}
            }
        }
        if !is_unknown {
            self.unknown_references.remove(name);
            return is_waiting;
        }

        let current = UnknownReferences { count: view.references, since: now };
        let known = self.unknown_references.entry(name.into()).or_insert(current);
        if known.count != current.count {
            *known = current;
        }
        is_waiting || now < known.since + UNKNOWN_REFERENCE_TIMEOUT
    }
}
