//! Gives the sandbox access to the host's current mount table.
//!
//! The sandbox's parent process stays in the host's mount namespace. Its mountinfo file is bind-mounted into
//! the sandbox, where processes that join the sandbox later can read it too.

use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::{fs, io};

use rustix::fs::CWD;
use rustix::mount::open_tree;
use uo2cb_sys::mountinfo::{Device, Mounts};
use uo2cb_sys::procfs;

use crate::paths::INTERNAL_DIR;
use crate::support::errors::with_path;
use crate::support::mount_helpers::{CLONE_TREE, attach, create_mount_point};

/// A detached mount of the host's mountinfo file.
pub(crate) struct HostMountTable(OwnedFd);

impl HostMountTable {
    /// Must be called in init, while /proc is still the host's.
    pub(crate) fn open() -> io::Result<Self> {
        let (_, parent) = procfs::state_and_parent("/proc/self")
            .ok_or_else(|| io::Error::other("cannot read /proc/self/stat"))?;
        let file = PathBuf::from(format!("/proc/{parent}/mountinfo"));
        open_tree(CWD, &file, CLONE_TREE).map(Self).map_err(with_path(&file))
    }

    /// Whether this process is inside a sandbox.
    pub(crate) fn is_installed() -> bool {
        path().exists()
    }

    /// Makes the table available to [`has_file_system`]. Must be called after pivot_root(2).
    pub(crate) fn install(self) -> io::Result<()> {
        create_mount_point(&path(), false)?;
        attach(&self.0, &path())
    }
}

fn path() -> PathBuf {
    Path::new(INTERNAL_DIR).join("host-mountinfo")
}

/// Whether the host has mounted the file system with this device number. The trees of uo2cb nodes do not
/// count. Returns `true` if the answer is unknown.
pub(crate) fn has_file_system(device: Device) -> bool {
    let Ok(table) = fs::read(path()) else { return true };
    let mounts = Mounts::parse(&table);

    // In a chroot whose root is not a mount point, the table omits the file system that holds the root.
    let is_complete = mounts.top(Path::new("/")).is_some();
    !is_complete || mounts.iter().any(|mount| mount.device == device && !mount.ours)
}
