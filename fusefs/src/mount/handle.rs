//! Recognizes a mount of this process long after its creation.
//!
//! No descriptor can pin the mount, because umount(2) would then fail with EBUSY. Before Linux 6.8, the next mount
//! can therefore get the same mount ID. The device number is reserved for longer, until the FUSE connection closes.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;
use std::sync::Weak;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::retry_on_intr;
use uo2cb_sys::hang_detection::run_with_timeout;
use uo2cb_sys::mountinfo::{Device, Id, Mount, Mounts};

use super::{PROBE_TIMEOUT, detach, has_lost_its_server, open_topmost};

/// Refers to a mount that another process may have removed.
#[derive(Clone, Debug)]
pub struct MountHandle {
    /// The mount ID.
    pub id: Id,
    /// The device number.
    pub device: Device,
    /// A descriptor of the FUSE connection, which the serving thread owns.
    pub(super) fuse: Weak<OwnedFd>,
}

impl MountHandle {
    /// Whether no other file system can have both this mount ID and this device number. Never blocks.
    pub fn is_unambiguous(&self) -> bool {
        self.id.both_ids().is_some() || self.is_connected()
    }

    /// Asks the kernel, because the serving thread may not have run since the connection closed.
    fn is_connected(&self) -> bool {
        let Some(fuse) = self.fuse.upgrade() else { return false };
        // poll(2) reports a closed connection as POLLERR, even with an empty event mask.
        let mut fds = [PollFd::new(&fuse, PollFlags::empty())];
        retry_on_intr(|| poll(&mut fds, Some(&Timespec::default()))) == Ok(0)
    }

    /// Returns the whole uo2cb tree that has this mount ID and this device number.
    pub fn find<'a>(&self, mounts: &'a Mounts) -> Option<&'a Mount> {
        mounts
            .get(self.id)
            .filter(|mount| mount.ours && mount.device == self.device && mount.root == Path::new("/"))
    }

    /// See [`Mounted::unmount`](super::Mounted::unmount).
    pub fn unmount(&self) -> io::Result<()> {
        let mounts = Mounts::read()?;
        let Some(mount) = self.find(&mounts) else { return Ok(()) };
        let (root, id) = open_topmost(&mounts, mount)?;
        if id != self.id {
            return Ok(());
        }

        // After an abort of the connection, a stale mount remains. A tree that has a server belongs to another node.
        if !self.is_unambiguous() {
            let probed = root.try_clone()?;
            if run_with_timeout(PROBE_TIMEOUT, move || has_lost_its_server(probed.as_fd())) != Some(true) {
                return Ok(());
            }
        }
        detach(root, mount)
    }
}
