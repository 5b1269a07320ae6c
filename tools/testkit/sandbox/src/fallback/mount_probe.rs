//! Finds out whether the fallback can have mounted trees, by mounting one.

use std::io;
use std::path::Path;

use uo2cb_node::mountpoint;

use super::private_dir::PrivateDir;

/// Whether this process can mount and unmount a tree without a new namespace, by itself or through fusermount3.
/// Fails if there is no temporary directory in which to try it, or if the attempt deadlocks in the kernel.
pub fn try_mount() -> io::Result<bool> {
    if !may_mount_and_unmount() {
        return Ok(false);
    }
    let (_dir, [point, ..]) = PrivateDir::with_mount_points()?;
    match uo2cb_fusefs::mount_and_unmount(&point) {
        Err(error) if error.kind() == io::ErrorKind::Deadlock => Err(error),
        result => Ok(result.is_ok()),
    }
}

/// Like [`try_mount`], on a given empty directory. AppArmor can allow fusermount3 to mount only below some paths.
pub fn try_mount_on(point: &Path) -> bool {
    may_mount_and_unmount() && uo2cb_fusefs::mount_and_unmount(point).is_ok()
}

fn may_mount_and_unmount() -> bool {
    mountpoint::may_mount().is_ok() && mountpoint::may_unmount()
}
