//! Creates mounts whose protection the kernel enforces, even against root.
//!
//! The kernel locks the mounts that it copies into a less privileged mount namespace (mount_namespaces(7)). A
//! locked mount cannot be made writable. It also cannot be separated from its parent, whether by an unmount,
//! a move or a non-recursive bind mount. Copies of the mount inherit the locks, in any namespace.

use std::ffi::CStr;
use std::os::fd::OwnedFd;

use rustix::fs::CWD;
use rustix::io::Errno;
use rustix::mount::open_tree;
use rustix::thread::UnshareFlags;

use super::errors::errno;
use super::mount_helpers::CLONE_TREE;
use super::run_in_child;
use super::unshare::unshare;

/// Returns a detached copy of the mounts at `path`. The copy is locked, unless this process cannot create a
/// user namespace. The top mount of the copy can be unmounted in either case.
///
/// This function only makes system calls, so it is safe after fork(2).
pub(crate) fn copy(path: &CStr) -> Result<OwnedFd, Errno> {
    let copy_locked = || {
        unshare(UnshareFlags::NEWUSER | UnshareFlags::NEWNS)?;
        open_tree(CWD, path, CLONE_TREE)
    };
    // SAFETY: the job only makes system calls.
    match unsafe { run_in_child::open(copy_locked) }.map_err(errno) {
        // User namespaces are disabled or forbidden, or the process is in a chroot.
        Err(Errno::PERM | Errno::ACCESS | Errno::NOSPC | Errno::INVAL) => open_tree(CWD, path, CLONE_TREE),
        result => result,
    }
}
