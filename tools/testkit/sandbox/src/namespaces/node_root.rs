//! The file system that holds a lab node's root directory and its private system directories, through all its boots.
//!
//! It is a tmpfs at the root of an otherwise empty mount namespace. The lab supervisor holds a descriptor of
//! that namespace until the lab stops. The host never sees the files, and nothing needs to be cleaned up.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, OwnedFd};

use rustix::fs::{CWD, Mode, OFlags, open};
use rustix::io::Errno;
use rustix::mount::{
    MountFlags, MountPropagationFlags, OpenTreeFlags, UnmountFlags, mount, mount_change, open_tree, unmount,
};
use rustix::process::{chdir, pivot_root};
use rustix::thread::{UnshareFlags, move_into_link_name_space};

use super::capabilities::owning_user_namespace;
use crate::support::run_in_child;
use crate::support::unshare::{IdMaps, unshare};

/// Creates the tmpfs. Returns its mount namespace, which keeps it alive.
pub fn create() -> io::Result<OwnedFd> {
    let id_maps = IdMaps::of_this_process();

    let job = || {
        if unshare(UnshareFlags::NEWNS).is_err() {
            unshare(UnshareFlags::NEWUSER | UnshareFlags::NEWNS)?;
            id_maps.write()?;
        }

        let namespace = open(c"/proc/self/ns/mnt", OFlags::RDONLY, Mode::empty())?;
        // In a chroot, / might not be a mount point. Re-entering the mount namespace moves this process out
        // of the chroot, to the namespace's real root.
        move_into_link_name_space(namespace.as_fd(), None)?;
        mount_change(c"/", MountPropagationFlags::PRIVATE | MountPropagationFlags::REC)?;
        mount(c"none", c"/dev", c"tmpfs", MountFlags::NOSUID | MountFlags::NODEV, c"mode=0755")?;

        // Drop the copies of the host's mounts, which would keep their file systems busy.
        chdir(c"/dev")?;
        pivot_root(c".", c".")?;
        unmount(c".", UnmountFlags::DETACH)?;
        Ok(namespace)
    };

    // SAFETY: the job only makes system calls.
    unsafe { run_in_child::open(job) }
}

/// Returns a detached mount of the tmpfs in `namespace`, for move_mount(2).
pub fn clone_mount(namespace: &File) -> io::Result<OwnedFd> {
    let job = || {
        if move_into_link_name_space(namespace.as_fd(), None).is_err() {
            // An ordinary user must first enter the user namespace that owns this mount namespace.
            move_into_link_name_space(owning_user_namespace(namespace).ok_or(Errno::PERM)?.as_fd(), None)?;
            move_into_link_name_space(namespace.as_fd(), None)?;
        }
        open_tree(CWD, c"/", OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC)
    };
    // SAFETY: the job only makes system calls.
    unsafe { run_in_child::open(job) }
}
