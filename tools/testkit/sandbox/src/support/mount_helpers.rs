//! Helpers that assemble directories from bind mounts, overlays, tmpfs mounts and copies.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{CString, OsStr};
use std::fs::{self, File};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use rustix::fs::{Access, CWD, OFlags, access, statvfs};
use rustix::io::Errno;
use rustix::mount::{
    MountAttrFlags, MountFlags, MountPropagationFlags, MoveMountFlags, OpenTreeFlags, UnmountFlags, mount,
    mount_bind_recursive, mount_change, mount_remount, move_mount, unmount,
};
use rustix::process::{chdir, chroot, pivot_root};
use uo2cb_sys::mountinfo::{Mount, Mounts};
use uo2cb_sys::procfs::fd_path;
use uo2cb_sys::statx::open;

use super::copy::copy_owner_and_mode;
use super::errors::{ignore_missing, with_path};

pub(crate) const CLONE_TREE: OpenTreeFlags =
    OpenTreeFlags::OPEN_TREE_CLONE.union(OpenTreeFlags::AT_RECURSIVE).union(OpenTreeFlags::OPEN_TREE_CLOEXEC);

/// Bind-mounts `from` on `to`, including all submounts. Creates the mount point.
pub(crate) fn bind(from: &Path, to: &Path, directory: bool) -> io::Result<()> {
    create_mount_point(to, directory)?;
    mount_bind_recursive(from, to).map_err(with_path(from))
}

/// Like [`bind`], but all the new mounts are read-only.
pub(crate) fn bind_read_only(from: &Path, to: &Path, directory: bool) -> io::Result<()> {
    bind(from, to, directory)?;
    restrict(to, MountAttrFlags::MOUNT_ATTR_RDONLY)
}

/// Makes the mount at `root` the root of this mount namespace, and detaches all other mounts.
pub(crate) fn switch_root(root: &Path) -> io::Result<()> {
    chdir(root)?;
    pivot_root(".", ".")?;
    // pivot_root(2) has stacked the old root on top of the new one.
    unmount(".", UnmountFlags::DETACH)?;
    Ok(chdir("/")?)
}

/// Attaches a detached mount at `point`.
pub(crate) fn attach(tree: &OwnedFd, point: &Path) -> io::Result<()> {
    move_mount(tree, c"", CWD, point, MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH).map_err(with_path(point))
}

pub(crate) fn create_mount_point(path: &Path, directory: bool) -> io::Result<()> {
    if directory {
        return fs::create_dir_all(path);
    }
    fs::create_dir_all(path.parent().unwrap_or(path))?;
    // An existing file may be bind-mounted from the host, so it must not be truncated.
    match File::create_new(path) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
        _ => Ok(()),
    }
}

/// Adds `flags` to the mount at `point` and to all mounts below it. `flags` must include the read-only flag.
pub(crate) fn restrict(point: &Path, flags: MountAttrFlags) -> io::Result<()> {
    let path = CString::new(point.as_os_str().as_bytes())?;
    // `struct mount_attr`: flags to set, flags to clear, propagation, user namespace.
    let attributes = [u64::from(flags.bits()), 0, 0, 0];
    let at_flags = libc::AT_RECURSIVE | libc::AT_NO_AUTOMOUNT;
    let size = size_of_val(&attributes);
    // SAFETY: the kernel only reads the path and the attributes, whose size is passed.
    let result = unsafe {
        libc::syscall(libc::SYS_mount_setattr, libc::AT_FDCWD, path.as_ptr(), at_flags, &attributes, size)
    };
    match io::Error::last_os_error() {
        _ if result == 0 => Ok(()),
        error if matches!(error.raw_os_error(), Some(libc::ENOSYS | libc::EPERM)) => {
            remount_all(point, flags)
        }
        error => Err(with_path(point)(error)),
    }
}

/// The fallback for [`restrict`] on Linux 5.11, which lacks mount_setattr(2).
fn remount_all(point: &Path, flags: MountAttrFlags) -> io::Result<()> {
    // The MS_ and MOUNT_ATTR_ constants for read-only and nodev have the same values.
    let flags = MountFlags::BIND | MountFlags::from_bits_retain(flags.bits());
    let remount = |point: &Path| {
        // In a user namespace, a remount must repeat the flags that the mount already has.
        let locked = MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC;
        let current = MountFlags::from_bits_retain(statvfs(point)?.f_flag.bits() as u32);
        mount_remount(point, flags | (current & locked), c"")
    };

    // During setup, the new root directory is mounted on /proc. The sandbox's procfs is then at /proc/proc.
    let mounts = match Mounts::read() {
        Ok(mounts) => mounts,
        Err(_) => Mounts::parse(&fs::read("/proc/proc/self/mountinfo")?),
    };
    for inner in mounts.iter().filter(|inner| inner.point.starts_with(point)) {
        // A hidden or inaccessible mount cannot be remounted.
        if inner.open().is_ok() && statvfs(&inner.point).is_ok() {
            remount(&inner.point).map_err(with_path(&inner.point))?;
        }
    }
    remount(point).map_err(with_path(point))
}

/// Bind-mounts each entry of `from` into the directory `to`, except for the `excluded` names. Entries that
/// are added to `from` later do not appear.
pub(crate) fn bind_entries(from: &Path, to: &Path, excluded: &[&OsStr]) -> io::Result<()> {
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let name = entry.file_name();
        if excluded.contains(&name.as_os_str()) {
            continue;
        }
        let source = from.join(&name);
        let destination = to.join(&name);
        let kind = entry.file_type()?;
        let result = if kind.is_symlink() {
            fs::read_link(&source).and_then(|target| symlink(target, &destination))
        } else {
            bind(&source, &destination, kind.is_dir())
        };
        ignore_missing(result).map_err(with_path(&source))?;
    }
    Ok(())
}

/// Also creates the mount point.
pub(crate) fn mount_tmpfs(path: &Path, mode: &str) -> io::Result<()> {
    fs::create_dir_all(path).map_err(with_path(path))?;
    let data = CString::new(format!("mode={mode}"))?;
    mount("none", path, "tmpfs", MountFlags::NOSUID | MountFlags::NODEV, data.as_c_str())
        .map_err(with_path(path))
}

/// Mounts an overlay on `dir`, with its upper layer in `scratch`.
pub(crate) fn make_copy_on_write(dir: &Path, scratch: &Path) -> io::Result<()> {
    // Reuse an existing overlay. The kernel stacks overlays at most two levels deep, and the command may need
    // the second level.
    if is_copy_on_write(dir) {
        return Ok(());
    }
    let mounted = mounted_below(dir)?;
    mount_overlay(dir, dir, scratch)?;
    for (point, mount) in mounted {
        mount_bind_recursive(fd_path(&mount), &point).map_err(with_path(&point))?;
    }
    Ok(())
}

/// The device numbers of the overlays that this process has mounted.
static OVERLAYS: Mutex<Vec<u64>> = Mutex::new(Vec::new());

/// Whether `dir` is writable and in one of the sandbox's overlays.
pub(crate) fn is_copy_on_write(dir: &Path) -> bool {
    fs::metadata(dir).is_ok_and(|found| OVERLAYS.lock().contains(&found.dev()))
        && access(dir, Access::WRITE_OK).is_ok()
}

pub(crate) fn mount_overlay(lower: &Path, target: &Path, scratch: &Path) -> io::Result<()> {
    let upper = scratch.join("upper");
    let work = scratch.join("work");
    if !work.exists() {
        fs::create_dir_all(&upper)?;
        copy_owner_and_mode(lower, &upper)?;
        fs::create_dir(&work)?;
    }

    // With an index, the kernel would refuse the layer while the overlay of a lab node's last boot is being unmounted.
    let mut options =
        format!("index=off,upperdir={},workdir={},lowerdir=", upper.display(), work.display()).into_bytes();
    for byte in lower.as_os_str().as_bytes() {
        if b",:\\".contains(byte) {
            options.push(b'\\');
        }
        options.push(*byte);
    }

    mount("overlay", target, "overlay", MountFlags::empty(), CString::new(options)?.as_c_str())
        .map_err(with_path(lower))?;
    OVERLAYS.lock().push(fs::metadata(target)?.dev());
    Ok(())
}

/// Opens the mounts below a directory, which an overlay on that directory would hide. Containers have such
/// mounts, for example /etc/hosts.
fn mounted_below(dir: &Path) -> io::Result<BTreeMap<PathBuf, OwnedFd>> {
    let mounts = Mounts::read()?;
    let is_below = |mount: &&Mount| mount.point != dir && mount.point.starts_with(dir);
    // Open only the outermost mounts, because a recursive bind mount includes the nested ones.
    let inner: BTreeSet<_> = mounts.iter().filter(is_below).map(|mount| mount.id).collect();
    let outer = mounts.iter().filter(is_below).filter(|mount| !inner.contains(&mount.parent));
    let open = |mount: &Mount| Ok((mount.point.clone(), open(CWD, &mount.point, OFlags::NOFOLLOW)?));
    outer.map(open).collect()
}

/// Sets the propagation type of all mounts to slave. New mounts then do not propagate to the host, but the
/// host's unmounts still propagate to this namespace.
///
/// This function only makes system calls, so it is safe after fork(2). Fails with ENOENT in a chroot that has
/// no /proc.
pub(crate) fn stop_mount_propagation() -> Result<(), Errno> {
    let slave = MountPropagationFlags::DOWNSTREAM | MountPropagationFlags::REC;
    match mount_change(c"/", slave) {
        Err(Errno::INVAL) => {}
        other => return other,
    }
    // In a chroot, / may not be a mount point, and pivot_root(2) then cannot replace it. To get a root that
    // is a mount point, bind-mount / over /proc and chroot into it. Make /proc a slave mount first, so that
    // the host does not see this bind mount.
    mount_change(c"/proc", MountPropagationFlags::DOWNSTREAM).map_err(|_| Errno::NOENT)?;
    mount_bind_recursive(c"/", c"/proc")?;
    chdir(c"/proc")?;
    chroot(c".")?;
    mount_change(c"/", slave)
}
