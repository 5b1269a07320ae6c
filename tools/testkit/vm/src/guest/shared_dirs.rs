//! Mounts host directories read-write in the guest, at the same paths as on the host.

use std::fs::{self, File};
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;

use parking_lot::Mutex;
use rustix::fs::{CWD, OFlags, statfs, syncfs};
use rustix::io::Errno;
use rustix::mount::{MountFlags, UnmountFlags, mount_bind, mount_move, mount_remount, unmount};
use uo2cb_sys::mountinfo::{Id, Mounts};
use uo2cb_sys::procfs::fd_path;
use uo2cb_sys::statx;

/// These directories are never shared with the host, because each cluster node must have its own files in
/// them.
const PRIVATE_DIRS: [&str; 7] = ["/", "/etc", "/etc/default", "/etc/ocfs2", "/var", "/var/lib", "/var/log"];
/// The temporary mount point at which a share is assembled.
const STAGING_DIR: &str = "/run/shared";
/// The statfs(2) magic numbers of the guest's root file system (overlayfs) and of tmpfs.
const OVERLAYFS_MAGIC: i64 = 0x794c_7630;
const TMPFS_MAGIC: i64 = 0x0102_1994;
/// The mount flags for directories that only one guest writes to. The mount is synchronous, so that written
/// data reaches the host even if the guest is killed. Since Linux 6.4, `cache=mmap` would otherwise buffer
/// write(2).
pub(super) const EXCLUSIVE_FLAGS: MountFlags = MountFlags::SYNCHRONOUS;

/// The guest's three mounts of the host's root file system. Two are writable. The third is read-only, and is
/// the lower layer of the guest's root overlay.
pub(super) struct Shares {
    writable: File,
    /// A second writable mount of the host's root. Unlike `writable`, it always uses the page cache, which
    /// mmap(2) needs for writable shared mappings.
    exclusive: File,
    lower: OwnedFd,
    /// Held while [`STAGING_DIR`] is in use.
    mounting: Mutex<()>,
}

impl Shares {
    /// Opens the three mount points. The caller must then make them unreachable by path, so that `rm -rf /`
    /// in a guest cannot affect the host.
    pub(super) fn new(writable: &str, exclusive: &str, lower: &str) -> io::Result<Self> {
        let writable = File::open(writable)?;
        let exclusive = File::open(exclusive)?;
        let lower = statx::open(CWD, lower, OFlags::DIRECTORY)?;
        Ok(Self { writable, exclusive, lower, mounting: Mutex::new(()) })
    }

    /// Drops the cached dentries, so that the guest sees changes on the host.
    ///
    /// Disabling the 9p cache instead would be too slow. A program makes hundreds of file accesses, and an
    /// uncached access takes several milliseconds.
    pub(super) fn drop_dentry_cache(&self) {
        // A remount drops the unused dentries and changes nothing else. If it fails, the guest may see stale
        // files.
        let _ = mount_remount("/", MountFlags::empty(), c"");
        let _ = mount_remount(fd_path(&self.lower), MountFlags::RDONLY, c"");
        let _ = mount_remount(fd_path(&self.writable), MountFlags::empty(), c"");
        let _ = mount_remount(fd_path(&self.exclusive), EXCLUSIVE_FLAGS, c"");
    }

    pub(super) fn sync(&self) -> io::Result<()> {
        Ok(syncfs(&self.writable).and(syncfs(&self.exclusive))?)
    }

    /// Mounts a host directory that no other process writes to.
    pub(super) fn share_exclusive(&self, dir: &Path, mount_point: &Path) -> io::Result<()> {
        let source = open_below(&self.exclusive, dir)?;
        fs::create_dir_all(mount_point)?;
        Ok(mount_bind(fd_path(&source), mount_point)?)
    }

    /// Mounts the host's `dir` at the same path in the guest. Does nothing if `dir` is already on another
    /// file system, such as an explicit mount or a shared parent directory.
    pub(super) fn share(&self, dir: &Path) -> io::Result<()> {
        // Check before taking the lock. `needs_mount` can block while a cluster file system waits for
        // recovery, and other requests would then wait for the lock.
        if !needs_mount(dir)? {
            return Ok(());
        }
        let _mounting = self.mounting.lock();
        if !needs_mount(dir)? {
            return Ok(());
        }

        let source = open_below(&self.writable, dir)?;
        fs::create_dir_all(dir)?;
        let under = Id::of(File::open(dir)?)?;
        fs::create_dir_all(STAGING_DIR)?;
        mount_bind(fd_path(&source), STAGING_DIR)?;

        // Preserve the mounts inside the directory, such as the lab's trees, by moving them onto the share.
        let mounts = Mounts::read()?;
        let inside = mounts.iter().filter(|mount| mount.parent == under.shown() && mount.point != dir);
        let inside = inside.filter_map(|mount| Some((&mount.point, mount.point.strip_prefix(dir).ok()?)));
        let inside: Vec<_> = inside.map(|(point, rest)| (point, Path::new(STAGING_DIR).join(rest))).collect();
        if inside.iter().any(|(_, destination)| !destination.exists()) {
            unmount(STAGING_DIR, UnmountFlags::DETACH)?;
            return Err(Errno::BUSY.into());
        }

        for (point, destination) in inside {
            mount_move(point, &destination)?;
        }
        mount_move(STAGING_DIR, dir)?;
        fs::remove_dir(STAGING_DIR)
    }
}

fn needs_mount(dir: &Path) -> io::Result<bool> {
    if PRIVATE_DIRS.iter().any(|own| dir == Path::new(own)) {
        return Ok(false);
    }
    let nearest = dir.ancestors().find(|near| near.exists()).unwrap_or(dir);
    match (statfs(nearest)?.f_type, nearest == dir) {
        (OVERLAYFS_MAGIC, _) | (TMPFS_MAGIC, false) => Ok(true),
        (_, true) => Ok(false),
        (_, false) => Err(Errno::NOENT.into()),
    }
}

/// Opens the host's directory `dir`, which is an absolute path. `root` is a mount of the host's root file
/// system.
fn open_below(root: &File, dir: &Path) -> io::Result<OwnedFd> {
    let relative = dir.strip_prefix("/").map_err(io::Error::other)?;
    Ok(statx::open(root, relative, OFlags::DIRECTORY)?)
}
