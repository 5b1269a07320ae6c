//! Finds mounted uo2cb trees. A mount is identified by its mount ID and device number, not by its path.

use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::fs::{FlockOperation, Mode, OFlags, flock};
use uo2cb_sys::hang_detection::{parallel_map, run_with_timeout};
use uo2cb_sys::mountinfo::{Device, Id, Mounts};

use crate::path_handle::{Follow, PathError, PathHandle};

/// How long to wait for another uo2cb process that is mounting on the same directory.
pub const MOUNT_LOCK_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for checking whether a mount still has its daemon.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// A mounted tree of uo2cb.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MountedTree {
    /// The device number of its FUSE connection.
    pub device: Device,
    /// The ID of its mount.
    pub id: Id,
}

impl MountedTree {
    /// The tree that contains `path`, if any. Its daemon may be dead or unresponsive.
    pub fn at(path: &Path) -> Result<Option<Self>, PathError> {
        Ok(Self::open(path)?.map(|(tree, _)| tree))
    }

    /// Like [`at`](Self::at), but also returns a descriptor. While it is open, no other mount can get the tree's ID.
    pub fn open(path: &Path) -> Result<Option<(Self, OwnedFd)>, PathError> {
        let handle = PathHandle::open(path, Follow::IntoTree)?;
        let mounts = Mounts::read().map_err(PathError::System)?;
        let mount = mounts.get(handle.id).filter(|mount| mount.ours);
        Ok(mount.map(|mount| (Self { device: mount.device, id: handle.id }, handle.fd)))
    }

    /// The tree's current mount point.
    pub fn point(&self) -> Option<PathBuf> {
        let mounts = Mounts::read().ok()?;
        let mount = mounts.get(self.id).filter(|mount| mount.ours && mount.device == self.device)?;
        Some(mount.point.clone())
    }

    /// All trees that this process can see, with their mount points.
    pub fn all() -> Vec<(PathBuf, Device)> {
        let mounts = Mounts::read().unwrap_or_default();
        let ours = mounts.iter().filter(|mount| mount.ours && mounts.cover(mount).is_none());
        ours.map(|mount| (mount.point.clone(), mount.device)).collect()
    }

    /// The mount points of trees whose daemon has exited. The trees are checked in parallel.
    pub fn all_dead() -> Vec<PathBuf> {
        let dead = |(point, _): (PathBuf, Device)| {
            let tree = Self::at(&point).ok().flatten()?;
            tree.is_dead(&point).then_some(point)
        };
        parallel_map(Self::all(), dead).into_iter().flatten().collect()
    }

    /// Whether the tree's daemon has exited. A running but unresponsive daemon does not count as dead.
    pub fn is_dead(&self, path: &Path) -> bool {
        let Ok(handle) = PathHandle::open(path, Follow::IntoTree) else { return false };
        handle.id == self.id
            && run_with_timeout(PROBE_TIMEOUT, move || uo2cb_fusefs::has_lost_its_server(handle.fd.as_fd()))
                .unwrap_or(false)
    }
}

/// Waits until no uo2cb process, nor its fusermount3, is mounting on `dir`.
pub(crate) fn wait_while_mounting(dir: PathBuf) {
    let flags = OFlags::DIRECTORY | OFlags::CLOEXEC;
    let wait = move || flock(rustix::fs::open(dir, flags, Mode::empty())?, FlockOperation::LockShared);
    run_with_timeout(MOUNT_LOCK_TIMEOUT, wait);
}
