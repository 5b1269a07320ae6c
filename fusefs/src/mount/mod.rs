//! Mounts and unmounts a view. A mount is identified by its mount ID and never by its path, which may resolve
//! differently at any time.

mod fusermount;
mod handle;
pub(crate) mod syscall;

use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd, RawFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::channel;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use fuser::{Session, SessionACL};
pub use fusermount::{fusermount, receive_descriptor};
pub use handle::MountHandle;
use rustix::fs::{AtFlags, CWD, OFlags, StatxFlags, readlinkat, statx};
use rustix::io::Errno;
use uo2cb_core::View;
use uo2cb_core::tree::Change;
use uo2cb_sys::hang_detection::{parallel_map, run_with_timeout};
use uo2cb_sys::mountinfo::{Device, Id, Mount, Mounts, SUBTYPE};
use uo2cb_sys::procfs::fd_path;
use uo2cb_sys::statx;

use crate::cache_invalidation::Invalidator;
use crate::filesystem::{MountState, TreeFilesystem};
use crate::resolve::{MountId, Resolver};
use crate::service_trait::Service;

/// How a view is mounted.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// Whether users other than the mounting user may access the mount (`allow_other`).
    pub allow_other: bool,
}

/// A mounted view. Dropping it unmounts.
pub struct Mounted {
    path: PathBuf,
    handle: MountHandle,
    view: View,
    invalidator: Invalidator,
    state: Arc<MountState>,
    thread: Option<JoinHandle<()>>,
    is_unmounted: AtomicBool,
}

impl std::fmt::Debug for Mounted {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Mounted").field("path", &self.path).field("view", &self.view).finish_non_exhaustive()
    }
}

impl Mounted {
    /// The path at which the view was mounted.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The mount ID.
    pub fn id(&self) -> Id {
        self.handle.id
    }

    /// The device number. Its minor number is the name of the FUSE connection.
    pub fn device(&self) -> Device {
        self.handle.device
    }

    /// How many kernel requests this mount has served, not counting FORGET.
    pub fn requests(&self) -> u64 {
        self.state.requests.load(Ordering::Relaxed)
    }

    /// Invalidates the kernel's cache after a change in the tree. `via_mount` is true if an operation on this
    /// mount made the change. Never blocks.
    pub fn changed(&self, change: &Change, via_mount: bool) {
        // The kernel caches only the configfs view.
        if self.view == View::Config {
            self.invalidator.changed(change, via_mount);
        }
    }

    /// Calls `done` on another thread, once the kernel's caches reflect all [changes](Self::changed) so far.
    pub fn after_invalidation(&self, done: impl FnOnce() + Send + 'static) {
        self.invalidator.barrier(Box::new(done));
    }

    /// Lazily unmounts exactly this mount, even if it has been moved. It disappears from its path
    /// immediately, and is released when the last process stops using it. Does nothing if the mount is
    /// already gone.
    ///
    /// # Errors
    /// `EBUSY` while another mount covers it, and the errors of umount(2) and fusermount3.
    pub fn unmount(&self) -> io::Result<()> {
        // Each attempt reads the mount table.
        if !self.is_unmounted.load(Ordering::Relaxed) {
            self.handle.unmount()?;
            self.is_unmounted.store(true, Ordering::Relaxed);
        }
        Ok(())
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        // A caller that needs the error calls `unmount` before dropping.
        let _ = self.unmount();
        // Join the serving thread only if it has finished. After a lazy unmount, the thread keeps running as
        // long as any process uses the mount.
        if let Some(thread) = self.thread.take_if(|thread| thread.is_finished()) {
            let _ = thread.join();
        }
    }
}

/// Unmounts the mount with this ID; see [`Mounted::unmount`]. Before Linux 6.8, an ID is reused as soon as its mount is
/// gone, so keep a descriptor of the mount open until this function returns.
///
/// # Errors
/// `EBUSY` while another mount covers it, and the errors of umount(2) and fusermount3.
pub fn unmount(id: Id) -> io::Result<()> {
    let mounts = Mounts::read()?;
    let Some(mount) = mounts.get(id) else { return Ok(()) };
    let (root, found) = open_topmost(&mounts, mount)?;
    if found != id {
        return Err(Errno::BUSY.into());
    }
    detach(root, mount)
}

/// Fails if another mount covers this one. umount(2) would remove the topmost mount, even when given a descriptor's
/// path.
fn open_topmost(mounts: &Mounts, mount: &Mount) -> io::Result<(OwnedFd, Id)> {
    if mounts.cover(mount).is_some() {
        return Err(Errno::BUSY.into());
    }
    mount.open()
}

fn detach(root: OwnedFd, mount: &Mount) -> io::Result<()> {
    match syscall::detach(&root) {
        Ok(()) => Ok(()),
        Err(Errno::PERM) => {
            drop(root);
            fusermount::detach(&mount.point)
        }
        Err(errno) => Err(errno.into()),
    }
}

/// The reason why a mount is no longer served. It is `Some` after an error in this process, and `None` if the
/// mount was unmounted or its connection was aborted from outside.
pub type End = Option<io::Error>;

/// Mounts a view on an open directory, even if the directory's path has changed. An `O_PATH` descriptor is
/// sufficient. `on_exit` is called once, when the mount is no longer served. `attached` is called as soon as the mount
/// exists, before anything is allocated to serve it.
///
/// # Errors
/// The errors of mount(2), or the error message of fusermount3 if it is used. `EBUSY` if another mount was
/// created on the directory first. After an error, nothing remains mounted.
pub fn mount(
    dir: BorrowedFd<'_>,
    view: View,
    service: Arc<dyn Service>,
    options: &Options,
    attached: impl FnOnce(&MountHandle),
    on_exit: Box<dyn FnOnce(End) + Send>,
) -> io::Result<Mounted> {
    let (fuse, id, mount) = attach(dir, mount_spec(view), options)?;
    let fuse = Arc::new(fuse);
    let handle = MountHandle { id, device: mount.device, fuse: Arc::downgrade(&fuse) };
    attached(&handle);

    // This descriptor reserves the mount ID for the cleanup below.
    let _root = mount.open();
    let serve = || -> io::Result<Mounted> {
        let filesystem = TreeFilesystem::new(view, service.clone());
        let state = filesystem.state.clone();
        let targets = filesystem.targets.clone();
        let acl = if options.allow_other { SessionACL::All } else { SessionACL::Owner };
        let session = Session::from_fd(filesystem, fuse.try_clone()?, acl, fuser::Config::default())?;
        let invalidator = Invalidator::start(state.known.clone(), session.notifier(), &*service)?;

        // Until the serving thread starts, no step below may send a request to the mount.
        let mount_id = MountId::of(&mount.point)?;
        if mount_id.dev() != (mount.device.major, mount.device.minor) {
            let point = mount.point.display();
            return Err(io::Error::other(format!("{point} no longer resolves to the new mount")));
        }
        // This succeeds, because the cell is new.
        let _ = targets.resolver.set(Resolver::new(mount_id)?);

        let run = move || {
            let result = session.run();
            // ECONNABORTED only means that the kernel closed the connection, for example after an unmount.
            on_exit(result.err().filter(|error| error.raw_os_error() != Some(libc::ECONNABORTED)));
            // `on_exit` may self-fence, which needs the connection to recognize the mount.
            drop(fuse);
        };
        let thread = service.spawn_thread(&format!("fuse-{view:?}").to_lowercase(), Box::new(run))?;
        let path = mount.point.clone();
        let is_unmounted = AtomicBool::new(false);
        let mounted = Mounted { path, handle, view, invalidator, state, thread: Some(thread), is_unmounted };

        // Send a first request. The reply proves that the serving thread is running and has allocated its
        // memory. If the request fails, dropping `mounted` unmounts the view.
        probe(statx::open(CWD, &mounted.path, OFlags::NOFOLLOW)?, &*service)?;
        Ok(mounted)
    };

    let result = serve();
    if result.is_err() {
        let _ = unmount(id);
    }
    result
}

/// Creates a mount on `dir` and removes it again, to find out whether the host permits both.
///
/// # Errors
/// The errors of [`mount`] and [`unmount`].
pub fn mount_and_unmount(dir: &Path) -> io::Result<()> {
    let dir = statx::open(CWD, dir, OFlags::DIRECTORY)?;
    let (fuse, id, mount) = attach(dir.as_fd(), mount_spec(View::Config), &Options::default())?;
    // This descriptor reserves the mount ID.
    let _root = mount.open();
    // Close the connection first, so that no request waits for a server.
    drop(fuse);
    unmount(id)
}

/// The source, subtype and `noexec` flag that a mount shows in the mount table.
#[derive(Clone, Copy, Debug)]
pub struct MountSpec {
    /// The first field of the entry.
    pub source: &'static str,
    /// The type is `fuse.SUBTYPE`.
    pub subtype: &'static str,
    /// Whether programs cannot be executed from the mount.
    pub noexec: bool,
}

/// Describes a view's entry in the mount table. The source is the name of the kernel file system that the
/// view emulates.
fn mount_spec(view: View) -> MountSpec {
    let source = match view {
        View::Config => "configfs",
        View::Sysfs => "sysfs",
        View::Debugfs => "debugfs",
    };
    // The kernel's sysfs is always `noexec`, whereas its configfs can be mounted without that flag.
    MountSpec { source, subtype: SUBTYPE, noexec: view == View::Sysfs }
}

/// Opens a FUSE connection and mounts it on exactly this directory.
fn attach(dir: BorrowedFd<'_>, spec: MountSpec, options: &Options) -> io::Result<(OwnedFd, Id, Mount)> {
    let parent_mount = Id::of(dir)?;
    let Some((fuse, id)) = syscall::attach(dir, spec, options)? else {
        return attach_without_fsmount(dir, parent_mount, spec, options);
    };

    match Mounts::read().and_then(|mounts| mounts.get(id).cloned().ok_or_else(mount_point_replaced)) {
        Ok(mount) if mount.parent == parent_mount.shown() => Ok((fuse, id, mount)),
        // Another mount was created on `dir` first, and the new mount ended up on top of that one.
        Ok(_) => {
            unmount(id)?;
            Err(Errno::BUSY.into())
        }
        Err(error) => {
            // This process may have run out of file descriptors. Close the FUSE descriptor, so that the
            // cleanup has one to use.
            drop(fuse);
            let _ = unmount(id);
            Err(error)
        }
    }
}

/// Neither mount(2) nor fusermount3 returns the ID of the new mount, so this compares the mount tables.
fn attach_without_fsmount(
    dir: BorrowedFd<'_>,
    parent_mount: Id,
    spec: MountSpec,
    options: &Options,
) -> io::Result<(OwnedFd, Id, Mount)> {
    let before = Mounts::read()?;
    let (fuse, after) = match syscall::attach_with_mount(dir, spec, options)? {
        Some(fuse) => (fuse, read_mounts_without_server(dir)?),
        // fusermount3 may have mounted before it failed.
        None => {
            (fusermount::attach(dir, spec, options).inspect_err(|_| detach_new(&before))?, Mounts::read())
        }
    };

    let find = |after| find_new_mount(dir, parent_mount, &before, &after).ok_or_else(mount_point_replaced);
    match after.and_then(find) {
        Ok((id, mount)) => Ok((fuse, id, mount)),
        Err(error) => {
            // Close the FUSE connection, because `detach_new` removes only mounts without a server.
            drop(fuse);
            detach_new(&before);
            Err(error)
        }
    }
}

fn mount_point_replaced() -> io::Error {
    io::Error::other("the mount point was replaced during the mount")
}

const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
const MOUNT_TABLE_TIMEOUT: Duration = Duration::from_secs(15);

/// Reads the mount table while the new mount on `dir` has no server yet. A kernel that only imitates Linux may wait for
/// that server, and so block every reader of the table. In that case, removes the mount and returns the outer error.
fn read_mounts_without_server(dir: BorrowedFd<'_>) -> io::Result<io::Result<Mounts>> {
    // `run_with_timeout` would not end this wait, because it is patient with a reader of the mount table.
    let (sender, receiver) = channel();
    if thread::Builder::new().spawn(move || sender.send(Mounts::read())).is_err() {
        return Ok(Mounts::read());
    }

    receiver.recv_timeout(MOUNT_TABLE_TIMEOUT).map_err(|_| {
        let _ = syscall::detach(dir);
        io::Error::new(
            io::ErrorKind::Deadlock,
            "reading /proc/self/mountinfo waits for the new mount; this kernel's FUSE is not supported",
        )
    })
}

/// Unmounts the uo2cb mounts that are not in `before` and have no FUSE server.
fn detach_new(before: &Mounts) {
    // Skip the cleanup if the mount table cannot be read. The next daemon that mounts on the same directory
    // removes the stale mounts.
    let Ok(after) = Mounts::read() else { return };
    let new = new_mounts(before, &after);
    // Probe in parallel, because some of the new mounts may belong to other daemons that do not respond.
    let dead =
        parallel_map(new.cloned(), |mount| run_with_timeout(PROBE_TIMEOUT, move || open_if_stale(&mount)));
    for (_root, id) in dead.into_iter().flatten().flatten() {
        let _ = unmount(id);
    }
}

/// The uo2cb mounts that are in `after` but not in `before`.
fn new_mounts<'a>(before: &Mounts, after: &'a Mounts) -> impl Iterator<Item = &'a Mount> {
    after.iter().filter(|mount| mount.ours && !before.iter().any(|old| old == *mount))
}

fn find_new_mount(
    dir: BorrowedFd<'_>,
    parent_mount: Id,
    before: &Mounts,
    after: &Mounts,
) -> Option<(Id, Mount)> {
    let path = readlinkat(CWD, fd_path(&dir), Vec::new()).ok()?;
    let path = Path::new(std::ffi::OsStr::from_bytes(path.as_bytes()));
    let is_on_dir = |mount: &&Mount| mount.parent == parent_mount.shown() && mount.point == path;
    let mount = new_mounts(before, after).find(is_on_dir)?;
    Some((mount.open().ok()?.1, mount.clone()))
}

fn open_if_stale(mount: &Mount) -> Option<(OwnedFd, Id)> {
    let (root, id) = mount.open().ok()?;
    has_lost_its_server(root.as_fd()).then_some((root, id))
}

/// Returns whether the FUSE mount that `root` belongs to has lost its server. This sends a request, so it
/// blocks if the server is alive but unresponsive.
pub fn has_lost_its_server(root: BorrowedFd<'_>) -> bool {
    // If the server exits in the meantime, the request is aborted.
    matches!(send_getattr(root), Err(Errno::NOTCONN | Errno::CONNABORTED))
}

/// Forces a request, even if the kernel still has cached attributes.
fn send_getattr(root: BorrowedFd<'_>) -> Result<(), Errno> {
    statx(root, c"", AtFlags::EMPTY_PATH | AtFlags::STATX_FORCE_SYNC, StatxFlags::BASIC_STATS).map(drop)
}

/// Sends one uncached request to the mount, from a thread that does not hold the FUSE descriptor.
///
/// The separate thread lets this process exit if it is killed during the request. Once the server has read a
/// request, the requesting thread cannot die until a reply arrives or the connection closes. The connection
/// never closes if the requesting thread holds the FUSE descriptor.
fn probe(root: OwnedFd, service: &dyn Service) -> io::Result<()> {
    let (sender, receiver) = channel();
    let raw_fd = root.as_raw_fd();
    let body = move || {
        unshare_fds_except(raw_fd);
        // SAFETY: `root` stays open until this thread has sent its result.
        let root = unsafe { BorrowedFd::borrow_raw(raw_fd) };
        let _ = sender.send(send_getattr(root));
    };
    service.spawn_thread("mount-probe", Box::new(body))?;
    let answered = receiver.recv().map_err(io::Error::other);
    drop(root);
    answered?.map_err(io::Error::from)
}

/// Gives the calling thread a private descriptor table that contains only `keep_fd` and the three standard
/// descriptors. Before Linux 5.9, the thread keeps using the shared table.
fn unshare_fds_except(keep_fd: RawFd) {
    let close = |first: RawFd, last: libc::c_uint, flags: libc::c_uint| {
        // SAFETY: the first use of this closure passes `CLOSE_RANGE_UNSHARE`, so only this thread's copies of
        // the descriptors are closed.
        unsafe { libc::syscall(libc::SYS_close_range, first as libc::c_uint, last, flags) == 0 }
    };
    if close(keep_fd + 1, libc::c_uint::MAX, libc::CLOSE_RANGE_UNSHARE) && keep_fd > 3 {
        close(3, keep_fd as libc::c_uint - 1, 0);
    }
}
