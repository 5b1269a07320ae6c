//! The monitor's interface to the kernel mirror, and the observed state of the kernel's OCFS2 file systems.

use std::collections::BTreeMap;
use std::time::Duration;

use uo2cb_blockio::Device;
use uo2cb_core::heartbeat::disk::Extent;
use uo2cb_core::tree::Op;
use uo2cb_core::{Caller, ItemId, NodeNum, Now, Refusal};
use uo2cb_fusefs::{Respond, Responder};

use super::Monitor;

/// Access to the kernel mirror, which passes the node's membership on to the host's OCFS2 file systems.
pub(crate) trait MirrorHandle: Send + Sync {
    /// The node must not stop while a mounted file system depends on it. In that case, returns a message that
    /// says so.
    fn stop_blocker(&self) -> Option<String>;

    /// Pins exactly those regions that mounted volumes need, so that their directories cannot be removed.
    /// Must not be called under the monitor's lock.
    fn pin_mounted_regions(&self);

    /// Blocks until a disk region may write its first heartbeat. Must not be called under the monitor's lock.
    fn before_heartbeat(&self, region: ItemId, device: &dyn Device, extent: &Extent) -> Result<(), Refusal>;

    /// Classifies the caller of a mkdir(2). Must not be called under the monitor's lock.
    fn creator(&self, name: &str, caller: Caller) -> Creator;

    /// Calls `reply` once a new directory `name` does not let ocfs2-tools open a volume that other nodes use.
    /// Runs under the monitor's lock.
    fn after_mkdir(&self, name: String, creator: Creator, reply: Box<dyn FnOnce() + Send>);

    /// Calls `reply` once the kernel has followed an unlink in `dir` whose event is complete.
    /// Runs under the monitor's lock.
    fn after_unlink(&self, dir: ItemId, caller: Caller, reply: Box<dyn FnOnce() + Send>);

    /// Whether `caller` is one of ocfs2-tools, and tries to remove a region that belongs to the cluster stack.
    /// Must not be called under the monitor's lock.
    fn forbids_rmdir(&self, name: &str, caller: Caller) -> bool;

    /// The regions whose volumes ocfs2-tools cannot use, each with the reason.
    fn closed_volumes(&self) -> Vec<(String, String)>;

    fn regions(&self) -> BTreeMap<String, KernelState>;

    /// Describes what keeps the kernel from following the tree.
    fn warnings(&self) -> Vec<String>;
}

/// The kind of program that creates a region.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Creator {
    /// One of ocfs2-tools, for a disk heartbeat of its own.
    Tool,
    Stack,
}

/// The mirror's hooks in the path of a call. They do nothing for other calls, or without a mirror.
impl Monitor {
    /// Refuses the rmdir of a tool that must keep its region, and updates the pins for any other rmdir.
    pub(super) fn check_rmdir_with_mirror(&self, caller: Caller, op: &Op<'_>) -> Result<(), Refusal> {
        let Op::Rmdir { name, .. } = *op else { return Ok(()) };
        let Some(mirror) = self.kernel_mirror() else { return Ok(()) };

        if mirror.forbids_rmdir(&String::from_utf8_lossy(name), caller) {
            return Err(Refusal::Pinned);
        }
        mirror.pin_mounted_regions();
        Ok(())
    }

    /// Wraps `responder` so that a mkdir returns through [`MirrorHandle::after_mkdir`].
    pub(super) fn delay_mkdir_for_mirror(
        &self,
        caller: Caller,
        op: &Op<'_>,
        responder: &mut dyn Responder,
    ) -> Option<Respond> {
        let Op::Mkdir { name, .. } = *op else { return None };
        let mirror = self.kernel_mirror()?;

        let name = String::from_utf8_lossy(name).into_owned();
        let creator = mirror.creator(&name, caller);
        let respond = responder.defer();
        Some(Box::new(move |result| match result {
            Ok(_) => mirror.after_mkdir(name, creator, Box::new(|| respond(result))),
            Err(_) => respond(result),
        }))
    }

    /// Wraps `responder` so that an unlink returns through [`MirrorHandle::after_unlink`].
    pub(super) fn delay_unlink_for_mirror(
        &self,
        caller: Caller,
        op: &Op<'_>,
        responder: &mut dyn Responder,
    ) -> Option<Respond> {
        let Op::Unlink { dir, .. } = *op else { return None };
        let mirror = self.kernel_mirror()?;

        let respond = responder.defer();
        Some(Box::new(move |result| match result {
            Ok(_) => mirror.after_unlink(dir, caller, Box::new(|| respond(result))),
            Err(_) => respond(result),
        }))
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct KernelState {
    pub(crate) is_mountable: bool,
    /// When the volume was mounted, as Unix time.
    pub(crate) mounted: Option<Duration>,
    /// The nodes that the kernel considers alive, each with the Unix time since which it has been alive.
    pub(crate) live: BTreeMap<NodeNum, Duration>,
    /// The last recovery of each node.
    pub(crate) recoveries: BTreeMap<NodeNum, Recovery>,
}

/// The kernel's recovery of a dead node. Most I/O on the volume blocks until it has finished.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Recovery {
    pub(crate) began: Now,
    /// The duration, or `None` while the recovery is in progress.
    pub(crate) took: Option<Duration>,
    /// The time since which the kernel's recovery thread has been absent.
    pub(crate) thread_absent_since: Option<Now>,
}
