//! The fence hook that aborts a FUSE connection and detaches its mount.

use std::fs::{File, OpenOptions};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustix::fs::{CWD, OFlags};
use rustix::io::Errno;
use rustix::mount::{UnmountFlags, unmount};
use uo2cb_fusefs::MountHandle;
use uo2cb_sys::mountinfo::{Id, Mounts};
use uo2cb_sys::procfs::fd_path;
use uo2cb_sys::statx::{self, FileId};

use crate::daemon::fence::exit::{FenceHook, block_if_fencing, register};
use crate::mountpoint;

const FUSERMOUNT_TIMEOUT: Duration = Duration::from_millis(200);
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Everything needed to abort a FUSE connection and detach its mount, looked up in advance.
#[derive(Debug)]
pub(crate) struct MountGuard {
    dir: PathBuf,
    /// Set once the tree is mounted.
    connection: OnceLock<Connection>,
    /// An unprivileged user needs fusermount3 to detach the mount.
    fusermount: Option<PathBuf>,
    /// Used only by the thread that carries out the fence.
    removal: Mutex<Removal>,
}

#[derive(Debug)]
enum Removal {
    NotStarted,
    /// fusermount3 has been started.
    Delegated(Child),
    /// The mount has been detached, or cannot be detached.
    Finished,
}

#[derive(Debug)]
struct Connection {
    mount: MountHandle,
    /// Set if the tree of another node may have had the same mount ID and device number when the fence began.
    is_ambiguous: AtomicBool,
    /// The connection's `abort` file in fusectl, or `None` if it cannot be opened.
    abort: Option<File>,
}

impl MountGuard {
    /// Returns a guard for the tree that is about to be mounted on `dir`. While the guard exists, a
    /// self-fence detaches that tree. Call this before mounting.
    ///
    /// The caller must keep other daemons from mounting on `dir` in the meantime. Until the new mount is
    /// known, a fence looks it up by path and could detach another node's tree.
    ///
    /// If a fence has already begun, this function blocks forever, because that fence would miss the new
    /// mount.
    pub(crate) fn guard(dir: &Path) -> Arc<Self> {
        let fusermount = if rustix::process::geteuid().is_root() { None } else { mountpoint::fusermount() };
        let removal = Mutex::new(Removal::NotStarted);
        let mount = Arc::new(Self { dir: dir.to_owned(), connection: OnceLock::new(), fusermount, removal });
        register(&mount);
        block_if_fencing();
        mount
    }

    /// Call this as soon as the mount exists.
    pub(crate) fn mounted(&self, mount: MountHandle) {
        let file = format!("/sys/fs/fuse/connections/{}/abort", mount.device.minor);
        let abort = OpenOptions::new().write(true).open(file).ok();
        let _ = self.connection.set(Connection { mount, is_ambiguous: AtomicBool::new(false), abort });
    }

    /// Returns the root and the path of the mount, if it is still the topmost mount at its original path.
    /// Does not read the mount table, which on an overloaded host can take longer than the fence deadline
    /// allows.
    fn open_in_place(&self) -> Option<(OwnedFd, PathBuf)> {
        let known = &self.connection.get()?.mount;
        let root = statx::open(CWD, &self.dir, OFlags::NOFOLLOW).ok()?;
        let device = (known.device.major, known.device.minor);
        let is_same = Id::of(&root).ok()? == known.id && FileId::of(&root).ok()?.dev == device;
        if is_same { Some((root, self.dir.clone())) } else { None }
    }

    /// Finds the root and the current path of the mount in the mount table. Returns `None` if the mount is
    /// gone or covered by another mount.
    fn open_from_table(&self) -> Option<(OwnedFd, PathBuf)> {
        let mounts = Mounts::read().ok()?;
        let mount = match self.connection.get() {
            Some(known) => known.mount.find(&mounts),
            None => mounts.top(&self.dir),
        };
        let mount = mount.filter(|mount| mount.ours && mounts.cover(mount).is_none())?;
        let (root, id) = mount.open().ok()?;
        // Another mount may have covered this one since the table was read.
        if self.connection.get().is_some_and(|known| known.mount.id != id) {
            return None;
        }
        Some((root, mount.point.clone()))
    }

    /// Detaches the mount, or starts fusermount3 to do so. Returns `None` if the mount was not found.
    fn detach(&self) -> Option<Removal> {
        if self.connection.get().is_some_and(|known| known.is_ambiguous.load(Ordering::Relaxed)) {
            return Some(Removal::Finished);
        }

        let (root, point) = self.open_in_place().or_else(|| self.open_from_table())?;
        let detached = unmount(fd_path(&root), UnmountFlags::DETACH);
        drop(root);
        if detached != Err(Errno::PERM) {
            return Some(Removal::Finished);
        }
        let Some(fusermount) = &self.fusermount else { return Some(Removal::Finished) };

        let child = Command::new(fusermount)
            .args(["-u", "-z", "-q", "--"])
            .arg(point)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn();
        // A failure cannot be reported, because the process is about to exit.
        Some(child.map_or(Removal::Finished, Removal::Delegated))
    }
}

impl FenceHook for MountGuard {
    /// Aborts the FUSE connection, which fails all current and future calls on the mount. Process exit has
    /// the same effect, but only after the last thread has exited, which a hung disk can delay.
    fn cut_off(&self) {
        let Some(connection) = self.connection.get() else { return };
        connection.is_ambiguous.store(!connection.mount.is_unambiguous(), Ordering::Relaxed);
        if let Some(abort) = &connection.abort {
            let _ = rustix::io::write(abort, b"1");
        }
    }

    fn clean_up(&self) {
        *self.removal.lock() = self.detach().unwrap_or(Removal::NotStarted);
    }

    /// Tries again to detach the mount, because another thread may still have been creating it during
    /// `clean_up`.
    fn finish(&self) {
        let mut removal = self.removal.lock();
        // If the mount never appears, the fence's deadline ends this loop.
        while matches!(*removal, Removal::NotStarted) {
            let was_mounted = self.connection.get().is_some();
            match self.detach() {
                Some(started) => *removal = started,
                None if was_mounted => return,
                None => thread::sleep(POLL_INTERVAL),
            }
        }
        // Wait for fusermount3, because it unmounts by path. After this process has exited, that path may
        // lead to the tree of a new daemon.
        if let Removal::Delegated(child) = &mut *removal {
            let deadline = Instant::now() + FUSERMOUNT_TIMEOUT;
            while matches!(child.try_wait(), Ok(None)) && Instant::now() < deadline {
                thread::sleep(POLL_INTERVAL);
            }
        }
    }
}
