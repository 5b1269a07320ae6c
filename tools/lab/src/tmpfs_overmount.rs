//! Lets a lab start in a guest's shared directory. 9p cannot hold the lab's sockets, so a new lab directory there is
//! covered with a tmpfs.

use std::io;
use std::path::Path;

use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};
use uo2cb_sys::mountinfo::Mounts;

/// The `f_type` that statfs(2) reports in a VM for a directory shared with the host (9p).
pub const V9FS_MAGIC: i64 = 0x0102_1997;

fn is_on_9p(path: &Path) -> bool {
    rustix::fs::statfs(path).is_ok_and(|found| found.f_type == V9FS_MAGIC)
}

/// Mounts a tmpfs on the new directory `dir`, if it is on 9p.
pub(crate) fn cover(dir: &Path) -> io::Result<()> {
    if !is_on_9p(dir) {
        return Ok(());
    }
    mount("tmpfs", dir, "tmpfs", MountFlags::NOSUID | MountFlags::NODEV, c"mode=0700").map_err(|errno| {
        io::Error::other(format!(
            "9p cannot hold a lab, and mounting a tmpfs failed ({errno}); use --dir /tmp/lab"
        ))
    })
}

/// Undoes [`cover`] for the canonical path `dir`.
pub(crate) fn uncover(dir: &Path) {
    let is_tmpfs =
        || Mounts::read().is_ok_and(|mounts| mounts.top(dir).is_some_and(|mount| mount.kind == "tmpfs"));
    let is_empty = || std::fs::read_dir(dir).is_ok_and(|mut entries| entries.next().is_none());
    if dir.parent().is_some_and(is_on_9p) && is_tmpfs() && is_empty() {
        let _ = unmount(dir, UnmountFlags::DETACH);
    }
}
