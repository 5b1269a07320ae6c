//! Checks the mount-related system calls that would affect the host despite the mount namespace.
//!
//! The sandbox's mounts share their superblocks with the host's mounts, so a remount or a freeze would also
//! affect the host. A new mount of sysfs, cgroup or debugfs would give write access to the host's kernel.

use std::collections::BTreeSet;
use std::ffi::CString;
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;

use rustix::fs::{CWD, Mode, OFlags, ResolveFlags, openat2};
use rustix::io::Errno;
use rustix::mount::{MountFlags, mount};
use rustix::process::{chroot, fchdir};
use rustix::thread::move_into_link_name_space;
use uo2cb_sys::mountinfo::{Id, Mount, Mounts};
use uo2cb_sys::{procfs, statx};

use super::run_in_child;
use super::syscall_errno::errno;
use crate::paths::INTERNAL_DIR;
use crate::statfs::{Call, Outcome};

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

/// The file in [`INTERNAL_DIR`] that lists the sandbox's mounts of host file systems. The list is stored in a
/// file so that processes that join the sandbox later can read it.
const HOST_MOUNTS: &str = "host-mounts";

const CAP_SYS_ADMIN: u32 = 21;

/// Records which of the sandbox's mounts share their file system with a mount on the host. `host` is the
/// host's mount table.
pub(crate) fn record_host(host: &Mounts) -> io::Result<()> {
    let devices: BTreeSet<_> = host.iter().filter(|mount| !mount.ours).map(|mount| mount.device).collect();
    let mounts = Mounts::read()?;
    let lines =
        mounts.iter().filter(|mount| devices.contains(&mount.device)).map(|mount| describe(mount) + "\n");
    fs::write(Path::new(INTERNAL_DIR).join(HOST_MOUNTS), lines.collect::<String>())
}

/// Identifies a mount by its device number and mount point. The device number alone is not enough. After the
/// host unmounts a file system, the kernel can give its number to another file system.
fn describe(mount: &Mount) -> String {
    format!("{} {:?}", mount.device, mount.point)
}

pub(super) struct MountGuard {
    host_mounts: BTreeSet<String>,
}

impl MountGuard {
    pub(super) fn new() -> Self {
        // The file is missing if this process has joined a sandbox that an older uo2cb created.
        let list = fs::read_to_string(Path::new(INTERNAL_DIR).join(HOST_MOUNTS)).unwrap_or_default();
        Self { host_mounts: list.lines().map(str::to_owned).collect() }
    }

    pub(super) fn examine(&self, call: &Call) -> Result<Outcome, Errno> {
        let descriptor = call.arguments[0] as i32;
        let target = match i64::from(call.number) {
            libc::SYS_mount => {
                let flags = mount_flags(call);
                let propagation = libc::MS_SHARED | libc::MS_PRIVATE | libc::MS_SLAVE | libc::MS_UNBINDABLE;
                if flags & (libc::MS_BIND | libc::MS_REMOUNT) == libc::MS_REMOUNT {
                    resolve(call, libc::AT_FDCWD, 1)
                } else if flags & (libc::MS_BIND | libc::MS_MOVE | propagation) != 0 {
                    return Ok(Outcome::Continue);
                } else {
                    return new_mount(call);
                }
            }
            // For any other file system type, ENOSYS makes libmount fall back to mount(2), which is checked
            // above.
            libc::SYS_fsopen if is_mountable(&call.path(0)?) => return Ok(Outcome::Continue),
            libc::SYS_fsopen => return Err(Errno::NOSYS),
            libc::SYS_fspick => resolve(call, descriptor, 1),
            // Only calls with `MNT_FORCE` get here. On NFS or FUSE, that flag aborts the requests of all
            // users of the file system, including those on the host.
            libc::SYS_umount2 => resolve(call, libc::AT_FDCWD, 0),
            _ => open_proc(call, &format!("fd/{descriptor}")),
        };
        match target {
            Ok(target) if self.belongs_to_host(call, &target).map_err(errno)? => Err(Errno::PERM),
            // If the target does not exist, the kernel reports that.
            _ => Ok(Outcome::Continue),
        }
    }

    fn belongs_to_host(&self, call: &Call, target: &OwnedFd) -> io::Result<bool> {
        // Take the device number from the mount table, because stat(2) reports a different one for each Btrfs
        // subvolume.
        let (id, mounts) = (Id::of(target)?, Mounts::of_process(call.thread)?);
        let Some(target) = mounts.get(id) else { return Ok(true) };
        let is_host =
            |mount: &Mount| mount.device == target.device && self.host_mounts.contains(&describe(mount));
        Ok(Mounts::read()?.iter().any(is_host))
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

fn new_mount(call: &Call) -> Result<Outcome, Errno> {
    match &string(call, 2)?.ok_or(Errno::INVAL)? {
        kind if is_mountable(kind.as_bytes()) => Ok(Outcome::Continue),
        // chroot scripts, `unshare --mount-proc` and `ip netns exec` need to mount proc and sysfs.
        kind if matches!(kind.as_bytes(), b"proc" | b"sysfs") => mount_read_only(call, kind),
        // Refuse the OCFS2 types, because mounting them would make the kernel load the real o2cb modules.
        kind if kind.as_bytes().starts_with(b"ocfs2") => Err(Errno::NODEV),
        _ => Err(Errno::PERM),
    }
}

/// Performs a mount(2) call in the caller's namespaces, but read-only.
fn mount_read_only(call: &Call, kind: &CString) -> Result<Outcome, Errno> {
    let link = |process: &str, name: &str| fs::read_link(format!("/proc/{process}/ns/{name}")).ok();
    let differs = |name: &&str| link("self", name) != link(&call.thread.to_string(), name);
    if differs(&"user") || !procfs::is_capable(call.thread, CAP_SYS_ADMIN) {
        // The calling thread is in another user namespace or lacks `CAP_SYS_ADMIN`. Leave the call to the
        // kernel, so that the thread does not gain this process's privileges.
        return Ok(Outcome::Continue);
    }
    let open = |name| File::open(format!("/proc/{}/ns/{name}", call.thread)).map_err(errno);
    let namespaces: Vec<_> =
        ["net", "pid", "mnt"].into_iter().filter(differs).map(open).collect::<Result<_, _>>()?;
    let (root, cwd) = (open_proc(call, "root")?, open_proc(call, "cwd")?);
    let (source, data) = (string(call, 0)?.unwrap_or_default(), string(call, 4)?);
    let target = string(call, 1)?.ok_or(Errno::FAULT)?;
    let flags = MountFlags::from_bits_retain(mount_flags(call) as u32) | MountFlags::RDONLY;
    let job = || {
        namespaces.iter().try_for_each(|namespace| move_into_link_name_space(namespace.as_fd(), None))?;
        fchdir(&root)?;
        chroot(c".")?;
        fchdir(&cwd)?;
        // Mount in a further child process. After setns(2), the caller stays in its old PID namespace, and
        // only its new children enter the joined namespace.
        // SAFETY: the closure only makes a system call.
        unsafe { run_in_child::run(|| mount(&*source, &*target, &**kind, flags, data.as_deref())) }
    };
    // SAFETY: the job only makes system calls.
    unsafe { run_in_child::run(job) }.map(|()| Outcome::Done)
}

/// Reads a string argument of the system call. Returns `None` for a null pointer.
fn string(call: &Call, argument: usize) -> Result<Option<CString>, Errno> {
    let read = || CString::new(call.path(argument)?).map_err(|_| Errno::INVAL);
    (call.arguments[argument] != 0).then(read).transpose()
}

/// Opens a path argument of the system call with `O_PATH`. `argument` is the index of that argument. The path
/// is resolved as in the calling process. A relative path starts at `dir`, which is a descriptor of the
/// calling process.
fn resolve(call: &Call, dir: i32, argument: usize) -> Result<OwnedFd, Errno> {
    let path = call.path(argument)?;
    if path.starts_with(b"/") {
        let flags = OFlags::PATH | OFlags::CLOEXEC;
        return openat2(open_proc(call, "root")?, path, flags, Mode::empty(), ResolveFlags::IN_ROOT);
    }
    let start = open_proc(call, &if dir == libc::AT_FDCWD { "cwd".into() } else { format!("fd/{dir}") })?;
    if path.is_empty() { Ok(start) } else { statx::open(start, path, OFlags::empty()) }
}

fn open_proc(call: &Call, entry: &str) -> Result<OwnedFd, Errno> {
    statx::open(CWD, format!("/proc/{}/{entry}", call.thread), OFlags::empty())
}
