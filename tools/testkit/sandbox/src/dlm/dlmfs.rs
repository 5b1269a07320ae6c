//! The kernel's ocfs2_dlmfs.
//!
//! A directory in the root is a lock domain, a file in a domain is a lock, and the file's content is the lock value
//! block (LVB). Opening a file takes the lock, and closing it releases the lock. DLM locks belong to nodes, not to
//! processes, so only another node can make an open wait. A held lock also prevents unlink(2).
//!
//! These corner cases differ from the kernel:
//!
//! - Nodes do not share lock values, and a holder does not learn that another node waits.
//! - A signal with a handler ends a wait with EINTR, even with `SA_RESTART`. FUSE cannot restart a call.
//! - An unlinked lock's value is discarded immediately. The kernel keeps it for a few seconds.
//! - writev(2) writes the segments as one value. The kernel writes each to the start of the value.
//! - After an `O_APPEND` write, the offset is 64 plus the length. The kernel ignores `O_APPEND`.

use std::collections::{BTreeMap, HashMap};
use std::ffi::{OsStr, OsString};
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use std::{io, thread};

use fuser::{
    Errno, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, Generation, INodeNo, InitFlags,
    KernelConfig, LockOwner, Mode as Permissions, OpenFlags, Owner, PollEvents, PollNotifier, RenameFlags,
    ReplyAttr, ReplyData, ReplyDirectory, ReplyEmpty, ReplyEntry, ReplyOpen, ReplyPoll, ReplyWrite,
    ReplyXattr, Request, SecurityContext, Session, SessionACL, SetAttr, TimeOrNow, WriteFlags,
};
use parking_lot::Mutex;
use rustix::fs::{CWD, OFlags};
use uo2cb_fusefs::{MountSpec, ReadReply, attach_for_all_users, default_attr, read_slice};
use uo2cb_sys::error::name_task_limit;
use uo2cb_sys::procfs::{self, SignalSets};
use uo2cb_sys::statx;

use crate::file_server::reply_empty;

const MOUNT_SPEC: MountSpec = MountSpec { source: "ocfs2_dlmfs", subtype: "dlmfs", noexec: false };

/// Size of a lock value block, and therefore of every lock file.
const LVB_BYTES: usize = 64;
const MAX_DOMAIN_NAME_BYTES: usize = 63;
const MAX_LOCK_NAME_BYTES: usize = 31;
/// The longest name that can be looked up. A longer name fails with `ENAMETOOLONG`, whereas a name that only
/// exceeds the domain or lock name limit fails with `EINVAL`.
const NAME_MAX: usize = 255;
/// Limits the memory that users of the mount can consume.
const MAX_INODES: usize = 1 << 18;
/// The kernel must not cache attributes. A write with `O_APPEND` would increase the cached size, although a
/// lock file never grows.
const TTL: Duration = Duration::ZERO;
/// How often a waiting open tries again, and looks for a signal.
const RETRY_INTERVAL: Duration = Duration::from_millis(10);

/// The cluster stack, with which each lock domain registers.
pub(super) trait Registry: Send {
    /// Registers a new domain.
    ///
    /// # Errors
    /// If this fails, mkdir(2) fails with `EIO`.
    fn register(&mut self, domain: &OsStr) -> io::Result<Registration>;

    /// Changes the mode in which this node holds a lock. `None` releases it.
    ///
    /// # Errors
    /// EAGAIN if another node holds the lock in a conflicting mode, and ETXTBSY if that is unknown. Lowering the mode
    /// cannot fail.
    fn convert(&mut self, lock: &Path, old: Option<Mode>, new: Option<Mode>) -> io::Result<()>;

    /// Whether the stack is being reset. unlink(2) then also removes locks that are held.
    fn is_resetting(&self) -> bool {
        false
    }
}

/// The mode of a lock. It also serves as the file handle.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Mode {
    Shared,
    Exclusive,
}

/// A value that lives as long as its domain. It is dropped before rmdir(2) returns.
pub(super) type Registration = Box<dyn Send>;

/// Mounts an empty dlmfs on a directory, for all users. A thread serves it until this process exits.
///
/// # Errors
/// The errors of mount(2), which requires `CAP_SYS_ADMIN`.
pub(super) fn mount(dir: &Path, registry: Box<dyn Registry>) -> io::Result<()> {
    let dir = statx::open(CWD, dir, OFlags::DIRECTORY)?;
    let fuse = attach_for_all_users(dir.as_fd(), MOUNT_SPEC)?;
    let dlmfs = Dlmfs(Arc::new(Mutex::new(Inodes::new(registry))));
    let session = Session::from_fd(dlmfs, fuse, SessionACL::All, fuser::Config::default())?;
    thread::Builder::new().name("dlmfs".into()).spawn(move || session.run()).map_err(name_task_limit)?;
    Ok(())
}

/// The root, a domain or a lock.
struct Inode {
    attr: FileAttr,
    by_name: HashMap<OsString, INodeNo>,
    /// The entries of `by_name`, keyed by inode number. The inode number serves as the readdir offset,
    /// because it stays valid when entries are removed.
    by_number: BTreeMap<u64, OsString>,
    lvb: [u8; LVB_BYTES],
    /// The path from the root, which identifies a lock in the cluster.
    path: PathBuf,
    /// The number of a lock's open file descriptions in each [`Mode`].
    holders: [u64; 2],
    /// Each open that waits for the lock has a clone.
    waiters: Arc<()>,
    /// Set for a domain until it is removed.
    registration: Option<Registration>,
}

impl Inode {
    fn new(ino: INodeNo, kind: FileType, mode: Permissions, uid: u32, gid: u32) -> Self {
        let now = SystemTime::now();
        let (size, nlink) = if kind == FileType::Directory { (0, 2) } else { (LVB_BYTES as u64, 1) };
        let plain = default_attr(ino, kind, mode.bits());
        let attr = FileAttr { size, nlink, uid, gid, atime: now, mtime: now, ctime: now, ..plain };
        Self {
            attr,
            by_name: HashMap::new(),
            by_number: BTreeMap::new(),
            lvb: [0; LVB_BYTES],
            path: PathBuf::new(),
            holders: [0; 2],
            waiters: Arc::default(),
            registration: None,
        }
    }

    fn mode(&self) -> Option<Mode> {
        [Mode::Exclusive, Mode::Shared].into_iter().find(|mode| self.holders[*mode as usize] > 0)
    }
}

struct Inodes {
    all: HashMap<INodeNo, Inode>,
    /// The last assigned inode number. Numbers are never reused.
    last: u64,
    registry: Box<dyn Registry>,
}

impl Inodes {
    fn new(registry: Box<dyn Registry>) -> Self {
        let root = Inode::new(INodeNo::ROOT, FileType::Directory, Permissions::from_bits_retain(0o755), 0, 0);
        Self { all: HashMap::from([(INodeNo::ROOT, root)]), last: INodeNo::ROOT.0, registry }
    }

    fn get(&mut self, ino: INodeNo) -> Result<&mut Inode, Errno> {
        self.all.get_mut(&ino).ok_or(Errno::ENOENT)
    }

    fn find(&mut self, dir: INodeNo, name: &OsStr) -> Result<&mut Inode, Errno> {
        if name.len() > NAME_MAX {
            return Err(Errno::ENAMETOOLONG);
        }
        let ino = *self.get(dir)?.by_name.get(name).ok_or(Errno::ENOENT)?;
        self.get(ino)
    }

    /// The VFS has already checked that the name is free.
    fn add(
        &mut self,
        owner: Owner,
        dir: INodeNo,
        name: &OsStr,
        kind: FileType,
        mode: Permissions,
    ) -> Result<FileAttr, Errno> {
        let is_domain = kind == FileType::Directory;
        match (is_domain, dir == INodeNo::ROOT) {
            (true, false) => return Err(Errno::EPERM),
            (false, true) => return Err(Errno::EACCES),
            (true, true) if name.len() > MAX_DOMAIN_NAME_BYTES => return Err(Errno::EINVAL),
            // The DLM reserves lock names that begin with `$`.
            (false, false) if name.len() > MAX_LOCK_NAME_BYTES || name.as_bytes().starts_with(b"$") => {
                return Err(Errno::EINVAL);
            }
            _ => {}
        }
        if self.all.len() >= MAX_INODES {
            return Err(Errno::ENOMEM);
        }

        let registration =
            if is_domain { Some(self.registry.register(name).map_err(|_| Errno::EIO)?) } else { None };

        self.last += 1;
        let ino = INodeNo(self.last);
        let parent = self.get(dir)?;
        parent.by_name.insert(name.to_owned(), ino);
        parent.by_number.insert(ino.0, name.to_owned());
        parent.attr.nlink += u32::from(is_domain);

        let inherits_group = u32::from(parent.attr.perm) & libc::S_ISGID != 0;
        let gid = if inherits_group { parent.attr.gid } else { owner.gid };
        let mode = if inherits_group && is_domain { mode | Permissions::S_ISGID } else { mode };
        let inode = Inode {
            path: parent.path.join(name),
            registration,
            ..Inode::new(ino, kind, mode, owner.uid, gid)
        };
        Ok(self.all.entry(ino).or_insert(inode).attr)
    }

    /// Implements both unlink and rmdir. The VFS has already checked that the file type fits the call.
    fn remove(&mut self, dir: INodeNo, name: &OsStr) -> Result<(), Errno> {
        let inode = self.find(dir, name)?;
        let is_in_use = inode.mode().is_some() || Arc::strong_count(&inode.waiters) > 1;
        if is_in_use && !self.registry.is_resetting() {
            return Err(Errno::EBUSY);
        }
        let inode = self.find(dir, name)?;
        if !inode.by_name.is_empty() {
            return Err(Errno::ENOTEMPTY);
        }
        let FileAttr { ino, kind, .. } = inode.attr;
        // The inode stays until the kernel forgets it, because a removed domain may still be open.
        inode.attr.nlink = 0;
        inode.registration = None;
        if let Some(mode) = inode.mode() {
            inode.holders = [0; 2];
            let path = inode.path.clone();
            self.registry.convert(&path, Some(mode), None)?;
        }
        let parent = self.get(dir)?;
        parent.by_name.remove(name);
        parent.by_number.remove(&ino.0);
        parent.attr.nlink -= u32::from(kind == FileType::Directory);
        Ok(())
    }

    fn acquire(&mut self, ino: INodeNo, flags: i32) -> Result<FileHandle, Errno> {
        if flags & libc::O_DIRECT != 0 {
            return Err(Errno::EINVAL);
        }
        let mode = if flags & libc::O_ACCMODE == libc::O_RDONLY { Mode::Shared } else { Mode::Exclusive };
        let lock = self.all.get_mut(&ino).filter(|lock| lock.attr.nlink > 0).ok_or(Errno::ENOENT)?;

        if lock.mode() < Some(mode) {
            self.registry.convert(&lock.path, lock.mode(), Some(mode))?;
        }
        lock.holders[mode as usize] += 1;
        Ok(FileHandle(mode as u64))
    }

    fn release(&mut self, ino: INodeNo, handle: FileHandle) -> Result<(), Errno> {
        let lock = self.all.get_mut(&ino).ok_or(Errno::ENOENT)?;
        let old = lock.mode();
        let holders = lock.holders.get_mut(handle.0 as usize).ok_or(Errno::EBADF)?;
        *holders = holders.saturating_sub(1);

        if lock.mode() < old {
            self.registry.convert(&lock.path, old, lock.mode())?;
        }
        Ok(())
    }

    /// As in the kernel, the data is always written to the start of the LVB. `offset` only limits the write
    /// to `LVB_BYTES - offset` bytes.
    fn write(&mut self, ino: INodeNo, offset: u64, data: &[u8]) -> Result<u32, Errno> {
        let lvb = &mut self.get(ino)?.lvb;
        let length = read_slice(lvb, offset, u32::MAX).len().min(data.len());
        if length == 0 {
            return Err(Errno::ENOSPC);
        }
        lvb[..length].copy_from_slice(&data[..length]);
        Ok(length as u32)
    }
}

struct Dlmfs(Arc<Mutex<Inodes>>);

/// Repeats an open until the lock is granted, or a signal interrupts `thread`.
fn wait_for_lock(inodes: &Mutex<Inodes>, ino: INodeNo, flags: i32, thread: u32) -> Result<FileHandle, Errno> {
    loop {
        thread::sleep(RETRY_INTERVAL);
        if is_interrupted(thread) {
            return Err(Errno::EINTR);
        }
        match inodes.lock().acquire(ino, flags) {
            Err(Errno::EAGAIN) => {}
            result => return result,
        }
    }
}

/// FUSE defers a signal until the reply, so the server has to look for one.
fn is_interrupted(thread: u32) -> bool {
    let status = procfs::read_text(format!("/proc/{thread}/status")).unwrap_or_default();
    let signals = SignalSets::parse(&status);

    // The kernel gives a signal for the process to the main thread, unless that thread blocks it.
    let is_main_thread = procfs::field(&status, "Tgid") == Some(&thread.to_string());
    let pending = signals.thread_pending | if is_main_thread { signals.process_pending } else { 0 };
    signals.is_dying() || pending & signals.caught & !signals.blocked != 0
}

fn reply_open(reply: ReplyOpen, result: Result<FileHandle, Errno>) {
    match result {
        Ok(handle) => reply.opened(handle, FopenFlags::FOPEN_DIRECT_IO),
        Err(errno) => reply.error(errno),
    }
}

fn reply_entry(reply: ReplyEntry, result: Result<FileAttr, Errno>) {
    match result {
        Ok(attr) => reply.entry(&TTL, &attr, Generation(0)),
        Err(errno) => reply.error(errno),
    }
}

impl Filesystem for Dlmfs {
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> io::Result<()> {
        // An asynchronous write would fail if it is short.
        config.remove_capabilities(InitFlags::FUSE_ASYNC_DIO);
        // Raise the limit on background requests, so that the kernel does not hold back a RELEASE. Otherwise
        // a later UNLINK could overtake the RELEASE and fail, because the lock would still be open.
        config.set_max_background(u16::MAX).map(drop).map_err(|_| io::ErrorKind::InvalidInput.into())
    }

    fn lookup(&self, _: &Request, dir: INodeNo, name: &OsStr, reply: ReplyEntry) {
        reply_entry(reply, self.0.lock().find(dir, name).map(|inode| inode.attr));
    }

    fn forget(&self, _: &Request, ino: INodeNo, _: u64) {
        let mut inodes = self.0.lock();
        if inodes.get(ino).is_ok_and(|inode| inode.attr.nlink == 0) {
            inodes.all.remove(&ino);
        }
    }

    fn getattr(&self, _: &Request, ino: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        match self.0.lock().get(ino) {
            Ok(inode) => reply.attr(&TTL, &inode.attr),
            Err(errno) => reply.error(errno),
        }
    }

    fn setattr(
        &self,
        _: &Request,
        ino: INodeNo,
        changes: SetAttr,
        _: Option<FileHandle>,
        _: bool,
        reply: ReplyAttr,
    ) {
        // The size is ignored.
        let SetAttr { mode, uid, gid, atime, mtime, .. } = changes;
        let mut inodes = self.0.lock();
        let attr = match inodes.get(ino) {
            Ok(inode) => &mut inode.attr,
            Err(errno) => return reply.error(errno),
        };
        let now = SystemTime::now();
        let time = |time| if let TimeOrNow::SpecificTime(time) = time { time } else { now };
        attr.perm = mode.map_or(attr.perm, |mode| mode.bits());
        attr.uid = uid.unwrap_or(attr.uid);
        attr.gid = gid.unwrap_or(attr.gid);
        attr.atime = atime.map_or(attr.atime, time);
        attr.mtime = mtime.map_or(attr.mtime, time);
        attr.ctime = now;
        reply.attr(&TTL, attr);
    }

    /// Without `create`, the kernel calls this and then `open`. A waiting open then does not lock its directory.
    fn mknod(
        &self,
        _: &Request,
        dir: INodeNo,
        name: &OsStr,
        kind: FileType,
        mode: Permissions,
        _: Permissions,
        _: u32,
        owner: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        if kind != FileType::RegularFile {
            return reply.error(Errno::EPERM);
        }
        reply_entry(reply, self.0.lock().add(owner, dir, name, kind, mode));
    }

    fn mkdir(
        &self,
        _: &Request,
        dir: INodeNo,
        name: &OsStr,
        mode: Permissions,
        _: Permissions,
        owner: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        reply_entry(reply, self.0.lock().add(owner, dir, name, FileType::Directory, mode));
    }

    fn unlink(&self, _: &Request, dir: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        reply_empty(reply, self.0.lock().remove(dir, name));
    }

    fn rmdir(&self, _: &Request, dir: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        reply_empty(reply, self.0.lock().remove(dir, name));
    }

    fn rename(
        &self,
        _: &Request,
        _: INodeNo,
        _: &OsStr,
        _: INodeNo,
        _: &OsStr,
        _: RenameFlags,
        _: Option<Owner>,
        reply: ReplyEmpty,
    ) {
        reply.error(Errno::EPERM);
    }

    fn open(&self, request: &Request, ino: INodeNo, flags: OpenFlags, _: bool, reply: ReplyOpen) {
        let mut inodes = self.0.lock();
        match inodes.acquire(ino, flags.0) {
            Err(Errno::EAGAIN) if flags.0 & libc::O_NONBLOCK != 0 => return reply.error(Errno::ETXTBSY),
            Err(Errno::EAGAIN) => {}
            result => return reply_open(reply, result),
        }

        let waiter = inodes.get(ino).map(|lock| Arc::clone(&lock.waiters));
        let inodes = Arc::clone(&self.0);
        let thread = request.pid();
        // If no thread can be started, the dropped reply fails the open with EIO.
        let _ = thread::Builder::new().name("dlm-wait".into()).spawn(move || {
            let result = wait_for_lock(&inodes, ino, flags.0, thread);
            drop(waiter);
            reply_open(reply, result);
        });
    }

    fn release(
        &self,
        _: &Request,
        ino: INodeNo,
        handle: FileHandle,
        _: OpenFlags,
        _: Option<LockOwner>,
        _: bool,
        reply: ReplyEmpty,
    ) {
        reply_empty(reply, self.0.lock().release(ino, handle));
    }

    fn read(
        &self,
        request: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        size: u32,
        _: OpenFlags,
        owner: Option<LockOwner>,
        reply: ReplyData,
    ) {
        let Some(reply) = ReadReply::accept(request, MOUNT_SPEC.subtype, ino, owner, reply) else { return };
        match self.0.lock().get(ino) {
            Ok(lock) => reply.data(read_slice(&lock.lvb, offset, size)),
            Err(errno) => reply.error(errno),
        }
    }

    fn write(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        data: &[u8],
        _: WriteFlags,
        flags: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        // The kernel's dlmfs ignores `O_APPEND`. FUSE, however, passes the file size as the offset of such a
        // write, so use offset 0 instead.
        let offset = if flags.0 & libc::O_APPEND == 0 { offset } else { 0 };
        match self.0.lock().write(ino, offset, data) {
            Ok(length) => reply.written(length),
            Err(errno) => reply.error(errno),
        }
    }

    fn fsync(&self, _: &Request, _: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        reply.error(Errno::EINVAL);
    }

    fn listxattr(&self, _: &Request, _: INodeNo, size: u32, reply: ReplyXattr) {
        if size == 0 { reply.size(0) } else { reply.data(&[]) }
    }

    /// Never reports an event. In the kernel, a lock becomes readable when another node requests it.
    fn poll(
        &self,
        _: &Request,
        _: INodeNo,
        _: FileHandle,
        _: PollEvents,
        _: Option<PollNotifier>,
        reply: ReplyPoll,
    ) {
        reply.poll(PollEvents::empty());
    }

    fn readdir(&self, _: &Request, ino: INodeNo, _: FileHandle, offset: u64, mut reply: ReplyDirectory) {
        let mut inodes = self.0.lock();
        let dir = match inodes.get(ino) {
            Ok(dir) => dir,
            Err(errno) => return reply.error(errno),
        };
        let kind = if ino == INodeNo::ROOT { FileType::Directory } else { FileType::RegularFile };
        // `.` is at offset 0, `..` at offset 1, and every other entry at its inode number, which is at least 2.
        let dots = [(0, ino, "."), (1, INodeNo::ROOT, "..")].into_iter().filter(|(at, ..)| *at >= offset);
        let dots = dots.map(|(at, ino, name)| (at, ino, FileType::Directory, OsStr::new(name)));
        let entries = dir.by_number.range(offset..).map(|(at, name)| (*at, INodeNo(*at), kind, &**name));
        for (at, ino, kind, name) in dots.chain(entries) {
            if reply.add(ino, at + 1, kind, name) {
                break;
            }
        }
        reply.ok();
    }
}
