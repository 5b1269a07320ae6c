//! Checks the mount-related system calls that would affect the host despite the mount namespace.
//!
//! The sandbox's mounts share their superblocks with the host's mounts, so a remount or a freeze would also
//! affect the host. A new mount of sysfs, cgroup or debugfs would give write access to the host's kernel.
//!
//! The checks fail closed: if the target of a call cannot be identified, the call fails.

use std::ffi::CString;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::Arc;

use rustix::fs::makedev;
use rustix::io::Errno;
use rustix::mount::{MountFlags, UnmountFlags};
use uo2cb_node::device::file_disk::is_file_disk;
use uo2cb_sys::mountinfo::{Mount, Mounts};
use uo2cb_sys::statx::FileId;

use super::calling_thread::{CallingThread, NewMount};
use super::host_mount_table;
use super::resolve::{Location, Resolver};
use crate::disks::loop_devices;
use crate::support::seccomp_notify::{Call, Outcome};

/// The ioctl requests that affect a whole file system.
pub(super) const SUPERBLOCK_REQUESTS: [u32; 7] = [
    0xc004_5877, // FIFREEZE
    0xc004_5878, // FITHAW
    0x8004_587d, // FS_IOC_SHUTDOWN
    0x4100_9432, // FS_IOC_SETFSLABEL
    0x4008_6610, // EXT4_IOC_RESIZE_FS
    0x4010_586e, // XFS_IOC_FSGROWFSDATA
    0x5000_9403, // BTRFS_IOC_RESIZE
];

/// The file system types that may be mounted, because they hold only files and expose no kernel state.
const MOUNTABLE_TYPES: &str = "tmpfs ramfs overlay devpts mqueue hugetlbfs fuse fuseblk \
    ext2 ext3 ext4 xfs btrfs f2fs vfat msdos exfat ntfs ntfs3 iso9660 udf squashfs erofs \
    nfs nfs4 cifs smb3 ceph 9p virtiofs";

pub(super) fn examine(resolver: &Resolver, call: &Call) -> Result<Outcome, Errno> {
    let thread = CallingThread { resolver, id: call.thread };
    let descriptor = call.arguments[0] as i32;
    match i64::from(call.number) {
        libc::SYS_mount => mount(&thread, call),
        libc::SYS_umount2 => unmount(&thread, call),
        libc::SYS_fspick => refuse_on_host(&thread, &thread.locate(descriptor, &call.path(1)?)?),
        // ENOSYS makes libmount fall back to mount(2).
        libc::SYS_fsopen if !is_mountable(&call.path(0)?) => Err(Errno::NOSYS),
        libc::SYS_open_tree => {
            let is_recursive = call.arguments[2] as i32 & libc::AT_RECURSIVE != 0;
            if !is_recursive && exposes_proc(&thread, descriptor, &call.path(1)?)? {
                return Err(Errno::NOSYS);
            }
            Ok(Outcome::Continue)
        }
        libc::SYS_fsopen => Ok(Outcome::Continue),
        // One of the `SUPERBLOCK_REQUESTS`.
        _ => refuse_on_host(&thread, &thread.locate(descriptor, b"")?),
    }
}

fn mount(thread: &CallingThread<'_>, call: &Call) -> Result<Outcome, Errno> {
    let flags = mount_flags(call);
    let has = |bits| flags & bits != 0;
    let propagation = libc::MS_SHARED | libc::MS_PRIVATE | libc::MS_SLAVE | libc::MS_UNBINDABLE;

    // The kernel tests the flags in this order.
    if has(libc::MS_REMOUNT) {
        if has(libc::MS_BIND) {
            return Ok(Outcome::Continue);
        }
        return refuse_on_host(thread, &thread.locate(libc::AT_FDCWD, &call.path(1)?)?);
    }
    if has(libc::MS_BIND) {
        return if has(libc::MS_REC) { Ok(Outcome::Continue) } else { bind(thread, call) };
    }
    if has(propagation | libc::MS_MOVE) {
        return Ok(Outcome::Continue);
    }
    new_mount(thread, call)
}

/// Handles a non-recursive bind mount. The kernel refuses that for /proc, because the submounts are locked.
/// chroot scripts depend on it, so they get a read-only proc instead.
fn bind(thread: &CallingThread<'_>, call: &Call) -> Result<Outcome, Errno> {
    let source = string(call, 0)?.ok_or(Errno::INVAL)?;
    if !exposes_proc(thread, libc::AT_FDCWD, source.as_bytes())? {
        return Ok(Outcome::Continue);
    }

    let flags = MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC;
    let new = NewMount { source: c"proc", kind: c"proc", flags, data: None };
    mount_read_only(thread, call, &new, &[])
}

/// Whether a non-recursive bind mount of `path` would omit the submounts that protect /proc.
fn exposes_proc(thread: &CallingThread<'_>, dir: i32, path: &[u8]) -> Result<bool, Errno> {
    let Location::Outside(source) = thread.locate(dir, path)? else { return Ok(false) };
    let source = FileId::of(source)?;
    if !source.mount_root {
        return Ok(false);
    }

    let mounts = thread.mounts()?;
    Ok(mounts.iter().any(|mount| protected_proc(&mounts, mount).is_some_and(|proc| proc.id == source.mount)))
}

/// If `mount` is one of the read-only submounts that protect a proc mount, returns that proc mount.
fn protected_proc<'a>(mounts: &'a Mounts, mount: &Mount) -> Option<&'a Mount> {
    if mount.kind != "proc" {
        return None;
    }
    mounts.find(mount.parent).filter(|parent| parent.device == mount.device && parent.point != mount.point)
}

fn new_mount(thread: &CallingThread<'_>, call: &Call) -> Result<Outcome, Errno> {
    let kind = string(call, 2)?.ok_or(Errno::INVAL)?;
    match kind.as_bytes() {
        name if is_mountable(name) => Ok(Outcome::Continue),
        // chroot scripts, `unshare --mount-proc` and `ip netns exec` need to mount proc and sysfs.
        b"proc" | b"sysfs" => {
            let source = string(call, 0)?.unwrap_or_default();
            let data = string(call, 4)?;
            let flags = MountFlags::from_bits_retain(mount_flags(call) as u32);
            let new = NewMount { source: &source, kind: &kind, flags, data: data.as_deref() };
            mount_read_only(thread, call, &new, &["net", "pid"])
        }
        // Refuse the OCFS2 types, because mounting them would make the kernel load the real o2cb modules.
        name if name.starts_with(b"ocfs2") => Err(Errno::NODEV),
        _ => Err(Errno::PERM),
    }
}

/// Mounts `new` on the target of a mount(2) call.
fn mount_read_only(
    thread: &CallingThread<'_>,
    call: &Call,
    new: &NewMount<'_>,
    namespaces: &[&str],
) -> Result<Outcome, Errno> {
    if !thread.may_mount()? {
        return Err(Errno::PERM);
    }

    let target = open(thread, &call.path(1)?)?;
    thread.mount_read_only(new, namespaces, &target)?;
    Ok(Outcome::Done)
}

fn unmount(thread: &CallingThread<'_>, call: &Call) -> Result<Outcome, Errno> {
    let flags = call.arguments[1] as i32;
    let target = call.path(0).and_then(|path| thread.locate(libc::AT_FDCWD, &path));

    // On NFS or FUSE, `MNT_FORCE` aborts the requests of all users of the file system.
    if flags & libc::MNT_FORCE != 0 {
        refuse_on_host(thread, &target.clone()?)?;
    }

    let mounts = thread.mounts()?;
    let root = thread.identify("root")?;
    // Instead of unmounting the caller's root, the kernel makes the whole file system read-only.
    let protect_root = || flags & libc::MNT_DETACH == 0 && is_host(&mounts, &root);
    let target = match target {
        Ok(Location::Outside(target)) => FileId::of(target)?,
        Err(errno) if protect_root() => return Err(errno),
        // A broken FUSE mount cannot be identified, but it must be possible to unmount it.
        _ => return Ok(Outcome::Continue),
    };
    if !target.mount_root {
        // The call fails, unless the path is a link to a directory that has since become a mount point.
        let is_dangerous = flags & libc::MNT_FORCE != 0 || protect_root();
        return if is_dangerous { Err(Errno::INVAL) } else { Ok(Outcome::Continue) };
    }
    if target.mount == root.mount && protect_root() {
        return Err(Errno::PERM);
    }

    let Some(mount) = mounts.find(target.mount) else { return Ok(Outcome::Continue) };
    // Scripts unmount a disk before they format it, and expect an error if it is not mounted.
    if is_file_disk(mount) && mount.point.starts_with("/dev") {
        return Err(Errno::INVAL);
    }
    if mounts.points_of(mount.device).count() == 1 && loop_devices::detaches_at_unmount(mount.device) {
        return unmount_loop_device(thread, mount, flags);
    }
    match protected_proc(&mounts, mount) {
        Some(proc) => unmount_copy_of_proc(thread, proc),
        None => Ok(Outcome::Continue),
    }
}

/// Performs the unmount itself, because the device's file must disappear only if that succeeds.
fn unmount_loop_device(thread: &CallingThread<'_>, mount: &Mount, flags: i32) -> Result<Outcome, Errno> {
    if !thread.may_mount()? {
        return Ok(Outcome::Continue);
    }

    thread.unmount(&mount.point, UnmountFlags::from_bits_retain(flags as u32))?;
    loop_devices::remove_device_file(makedev(mount.device.major, mount.device.minor));
    Ok(Outcome::Done)
}

/// Unmounts a recursive bind mount of /proc as a whole. `umount -R` starts with the submounts, which the
/// kernel does not unmount separately because they are locked.
fn unmount_copy_of_proc(thread: &CallingThread<'_>, proc: &Mount) -> Result<Outcome, Errno> {
    if proc.point == Path::new("/proc") || !thread.may_mount()? {
        return Err(Errno::PERM);
    }

    let root = open(thread, proc.point.as_os_str().as_bytes())?;
    if FileId::of(&root)?.mount != proc.id {
        return Err(Errno::BUSY);
    }
    thread.detach(&root)?;
    Ok(Outcome::Done)
}

/// Refuses a call that acts on the whole file system of `target`, unless only the sandbox has mounted it.
fn refuse_on_host(thread: &CallingThread<'_>, target: &Location) -> Result<Outcome, Errno> {
    let refused = match target {
        Location::Outside(target) => is_host(&thread.mounts()?, &FileId::of(target)?),
        Location::Tree => false,
        // The host's configfs subsystems are mounted inside a tree.
        Location::BelowTree => true,
    };
    if refused { Err(Errno::PERM) } else { Ok(Outcome::Continue) }
}

/// Whether `file` may be on a file system of the host. `mounts` is the mount table of the calling thread.
fn is_host(mounts: &Mounts, file: &FileId) -> bool {
    // Take the device number from the mount table, because stat(2) reports a different one for each Btrfs
    // subvolume.
    mounts.find(file.mount).is_none_or(|mount| host_mount_table::has_file_system(mount.device))
}

/// Opens a mount point with `O_PATH`. It must not be in an emulated tree.
fn open(thread: &CallingThread<'_>, path: &[u8]) -> Result<Arc<OwnedFd>, Errno> {
    match thread.locate(libc::AT_FDCWD, path)? {
        _ if path.is_empty() => Err(Errno::NOENT),
        Location::Outside(object) => Ok(object),
        Location::Tree | Location::BelowTree => Err(Errno::PERM),
    }
}

/// The flags of a mount(2) call, without the magic number that old programs add.
fn mount_flags(call: &Call) -> libc::c_ulong {
    let flags = call.arguments[3] as libc::c_ulong;
    if flags & libc::MS_MGC_MSK == libc::MS_MGC_VAL { flags & !libc::MS_MGC_MSK } else { flags }
}

fn is_mountable(kind: &[u8]) -> bool {
    let without_subtype = kind.split(|byte| *byte == b'.').next();
    MOUNTABLE_TYPES.split(' ').any(|known| Some(known.as_bytes()) == without_subtype)
}

/// Reads a string argument of the system call. Returns `None` for a null pointer.
fn string(call: &Call, argument: usize) -> Result<Option<CString>, Errno> {
    if call.arguments[argument] == 0 {
        return Ok(None);
    }
    let string = CString::new(call.path(argument)?).map_err(|_| Errno::INVAL)?;
    Ok(Some(string))
}
