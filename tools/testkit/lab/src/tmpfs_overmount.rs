//! Lets a lab start in a guest's shared directory. QEMU's 9p cannot hold the lab's sockets, so a new lab directory
//! there is covered with a tmpfs.

use std::fs::{self, File};
use std::path::Path;

use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};
use uo2cb_sys::error::warn;
use uo2cb_sys::escape::escape_path;
use uo2cb_sys::mountinfo::{Id, Mounts};

/// statfs(2) would not do, because on 9p it reports the type of the host's file system.
fn is_on(kind: &str, dir: &Path) -> bool {
    let Ok(id) = File::open(dir).and_then(Id::of) else { return false };
    Mounts::read().is_ok_and(|mounts| mounts.get(id).is_some_and(|mount| mount.kind == kind))
}

/// Mounts a tmpfs on the new directory `dir`, if it is on 9p. A failure is not fatal, because other 9p servers may
/// support sockets.
pub(crate) fn cover(dir: &Path) {
    if !is_on("9p", dir) {
        return;
    }
    if let Err(errno) = mount("tmpfs", dir, "tmpfs", MountFlags::NOSUID | MountFlags::NODEV, c"mode=0700") {
        let dir = escape_path(dir);
        warn(&format!(
            "cannot mount a tmpfs on {dir} ({errno}); if 9p rejects the lab's sockets, use --dir /tmp/lab"
        ));
    }
}

/// Undoes [`cover`] for the canonical path `dir`.
pub(crate) fn uncover(dir: &Path) {
    let is_empty = || fs::read_dir(dir).is_ok_and(|mut entries| entries.next().is_none());
    if dir.parent().is_some_and(|parent| is_on("9p", parent)) && is_on("tmpfs", dir) && is_empty() {
        let _ = unmount(dir, UnmountFlags::DETACH);
    }
}
