//! The kernel's ocfs2_dlmfs.
//!
//! A directory in the root is a lock domain, a file in a domain is a lock, and the file's content is the lock value
//! block (LVB). Opening a file takes the lock. This module has only the files, and passes each call on a lock to the
//! [lock table](super::table).
//!
//! These corner cases differ from the kernel:
//!
//! - A holder does not learn that another node waits.
//! - The caller's death ends a wait. In the kernel, nothing does.
//! - A value is discarded as soon as no node has the lock's file. The kernel keeps it for a few seconds.
//! - writev(2) writes the segments as one value. The kernel writes each to the start of the value.
//! - After an `O_APPEND` write, the offset is 64 plus the length. The kernel ignores `O_APPEND`.

use std::collections::{BTreeMap, HashMap};
use std::ffi::{OsStr, OsString};
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use std::{io, thread};

use fuser::{
    Errno, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, Generation, INodeNo, InitFlags,
    KernelConfig, LockOwner, Mode as Permissions, OpenFlags, Owner, PollEvents, PollNotifier, RenameFlags,
    ReplyAttr, ReplyData, ReplyDirectory, ReplyEmpty, ReplyEntry, ReplyOpen, ReplyPoll, ReplyWrite,
    ReplyXattr, Request, RequestId, SecurityContext, Session, SessionACL, SetAttr, TimeOrNow, WriteFlags,
};
use parking_lot::Mutex;
use rustix::fs::{CWD, OFlags};
use uo2cb_fusefs::{MountSpec, ReadReply, attach_for_all_users, default_attr, read_slice};
use uo2cb_sys::error::{name_task_limit, warn};
use uo2cb_sys::escape::escape_path;
use uo2cb_sys::procfs::{self, SignalSets};
use uo2cb_sys::statx;

use super::cluster::{Cluster, Membership};
use super::table::{self, Answer, Call, Mode, VALUE_BYTES};
use super::table_link::TableLink;
use crate::file_server::reply_empty;
use crate::paths::RESET_MARKER;

const MOUNT_SPEC: MountSpec = MountSpec { source: "ocfs2_dlmfs", subtype: "dlmfs", noexec: false };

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

/// Mounts an empty dlmfs on a directory, for all users. A thread serves it until this process exits.
///
/// # Errors
/// The errors of mount(2), which requires `CAP_SYS_ADMIN`.
pub(super) fn mount(dir: &Path, cluster: Cluster) -> io::Result<()> {
    let dir = statx::open(CWD, dir, OFlags::DIRECTORY)?;
    let fuse = attach_for_all_users(dir.as_fd(), MOUNT_SPEC)?;
    let dlmfs = Dlmfs { inodes: Mutex::new(Inodes::new(cluster)), opens: Arc::default() };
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
    role: Role,
}

enum Role {
    /// The root, or an inode that has been removed.
    None,
    Domain(OsString, Membership),
    Lock(Arc<LockName>),
}

/// Identifies a lock in its table.
struct LockName {
    table: TableLink,
    domain: OsString,
    name: OsString,
}

impl LockName {
    fn request(&self, call: Call) -> table::Request {
        table::Request::Call(self.domain.clone(), self.name.clone(), call)
    }

    fn send(&self, call: Call, callback: impl FnOnce(Result<Vec<u8>, Errno>) + Send + 'static) -> u64 {
        self.table.send(self.request(call), |answer| callback(answer.map_err(Errno::from_i32)))
    }

    fn ask(&self, call: Call) -> Answer {
        self.table.ask(self.request(call))
    }
}

impl Inode {
    fn new(ino: INodeNo, kind: FileType, mode: Permissions, uid: u32, gid: u32) -> Self {
        let now = SystemTime::now();
        let (size, nlink) = if kind == FileType::Directory { (0, 2) } else { (VALUE_BYTES as u64, 1) };
        let plain = default_attr(ino, kind, mode.bits());
        let attr = FileAttr { size, nlink, uid, gid, atime: now, mtime: now, ctime: now, ..plain };
        Self { attr, by_name: HashMap::new(), by_number: BTreeMap::new(), role: Role::None }
    }
}

struct Inodes {
    all: HashMap<INodeNo, Inode>,
    /// The last assigned inode number. Numbers are never reused.
    last: u64,
    cluster: Cluster,
}

impl Inodes {
    fn new(cluster: Cluster) -> Self {
        let root = Inode::new(INodeNo::ROOT, FileType::Directory, Permissions::from_bits_retain(0o755), 0, 0);
        Self { all: HashMap::from([(INodeNo::ROOT, root)]), last: INodeNo::ROOT.0, cluster }
    }

    fn get(&mut self, ino: INodeNo) -> Result<&mut Inode, Errno> {
        self.all.get_mut(&ino).ok_or(Errno::ENOENT)
    }

    fn lock_name(&mut self, ino: INodeNo) -> Result<Arc<LockName>, Errno> {
        if let Role::Lock(lock) = &self.get(ino)?.role { Ok(Arc::clone(lock)) } else { Err(Errno::ENOENT) }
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

        let role = if let Role::Domain(domain, Membership { table, .. }) = &self.get(dir)?.role {
            Role::Lock(Arc::new(LockName { table: table.clone(), domain: domain.clone(), name: name.into() }))
        } else {
            let membership = self.cluster.join(name).map_err(|failure| {
                warn(&format!("/dlm/{}: cannot join this domain: {failure}", escape_path(Path::new(name))));
                Errno::EIO
            })?;
            Role::Domain(name.into(), membership)
        };

        self.last += 1;
        let ino = INodeNo(self.last);
        let parent = self.get(dir)?;
        parent.by_name.insert(name.to_owned(), ino);
        parent.by_number.insert(ino.0, name.to_owned());
        parent.attr.nlink += u32::from(is_domain);

        let inherits_group = u32::from(parent.attr.perm) & libc::S_ISGID != 0;
        let gid = if inherits_group { parent.attr.gid } else { owner.gid };
        let mode = if inherits_group && is_domain { mode | Permissions::S_ISGID } else { mode };
        let inode = Inode { role, ..Inode::new(ino, kind, mode, owner.uid, gid) };
        Ok(self.all.entry(ino).or_insert(inode).attr)
    }

    /// Implements both unlink and rmdir. The VFS has already checked that the file type fits the call.
    fn remove(&mut self, dir: INodeNo, name: &OsStr) -> Result<(), Errno> {
        let inode = self.find(dir, name)?;
        if !inode.by_name.is_empty() {
            return Err(Errno::ENOTEMPTY);
        }
        let answer = match &inode.role {
            Role::Domain(name, membership) => membership.table.ask(table::Request::Leave(name.clone())),
            // A reset also removes locks that are held.
            Role::Lock(lock) if Path::new(RESET_MARKER).exists() => lock.ask(Call::Discard),
            Role::Lock(lock) => lock.ask(Call::Unlink),
            Role::None => Err(libc::ENOENT),
        };
        answer.map_err(Errno::from_i32)?;

        let FileAttr { ino, kind, .. } = inode.attr;
        // The inode stays until the kernel forgets it, because a removed domain may still be open.
        inode.attr.nlink = 0;
        inode.role = Role::None;
        let parent = self.get(dir)?;
        parent.by_name.remove(name);
        parent.by_number.remove(&ino.0);
        parent.attr.nlink -= u32::from(kind == FileType::Directory);
        Ok(())
    }

    /// Returns the lock of a file, unless it must not be opened.
    fn check_open(&mut self, ino: INodeNo, flags: i32) -> Result<Arc<LockName>, Errno> {
        if flags & libc::O_DIRECT != 0 {
            return Err(Errno::EINVAL);
        }
        let lock = self.lock_name(ino)?;
        let Some(node) = self.cluster.unknown_node(&lock.domain).map_err(|_| Errno::EIO)? else {
            return Ok(lock);
        };
        let path = escape_path(&Path::new(&lock.domain).join(&lock.name));
        warn(&format!("/dlm/{path}: cannot tell whether {node} holds this lock; stop {node}, or use a lab"));
        Err(Errno::ETXTBSY)
    }
}

struct Dlmfs {
    inodes: Mutex<Inodes>,
    /// The opens that have no answer yet.
    opens: Arc<Mutex<HashMap<RequestId, PendingOpen>>>,
}

#[derive(Clone)]
struct PendingOpen {
    thread: u32,
    lock: Arc<LockName>,
    /// The number of the request to the table.
    number: u64,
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
        reply_entry(reply, self.inodes.lock().find(dir, name).map(|inode| inode.attr));
    }

    fn forget(&self, _: &Request, ino: INodeNo, _: u64) {
        let mut inodes = self.inodes.lock();
        if inodes.get(ino).is_ok_and(|inode| inode.attr.nlink == 0) {
            inodes.all.remove(&ino);
        }
    }

    fn getattr(&self, _: &Request, ino: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        match self.inodes.lock().get(ino) {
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
        let mut inodes = self.inodes.lock();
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
        reply_entry(reply, self.inodes.lock().add(owner, dir, name, kind, mode));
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
        reply_entry(reply, self.inodes.lock().add(owner, dir, name, FileType::Directory, mode));
    }

    fn unlink(&self, _: &Request, dir: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        reply_empty(reply, self.inodes.lock().remove(dir, name));
    }

    fn rmdir(&self, _: &Request, dir: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        reply_empty(reply, self.inodes.lock().remove(dir, name));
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
        let lock = match self.inodes.lock().check_open(ino, flags.0) {
            Ok(lock) => lock,
            Err(errno) => return reply.error(errno),
        };
        let mode = if flags.0 & libc::O_ACCMODE == libc::O_RDONLY { Mode::Shared } else { Mode::Exclusive };
        let call = if flags.0 & libc::O_NONBLOCK == 0 { Call::Open(mode) } else { Call::Try(mode) };

        let id = request.request_id();
        let opens = Arc::clone(&self.opens);
        opens.lock().insert(id, PendingOpen { thread: request.pid(), lock: Arc::clone(&lock), number: 0 });
        let number = lock.send(call, move |answer| {
            opens.lock().remove(&id);
            match answer {
                Ok(_) => reply.opened(FileHandle(mode as u64), FopenFlags::FOPEN_DIRECT_IO),
                Err(errno) => reply.error(errno),
            }
        });
        self.opens.lock().entry(id).and_modify(|open| open.number = number);
    }

    /// The kernel reports only the first signal, and a later one may be fatal. EAGAIN makes fuser ask again.
    fn interrupt(&self, _: &Request, id: RequestId) -> Result<(), Errno> {
        let Some(open) = self.opens.lock().get(&id).cloned() else { return Ok(()) };
        let status = procfs::read_text(format!("/proc/{}/status", open.thread)).unwrap_or_default();
        if SignalSets::parse(&status).is_dying() {
            open.lock.send(Call::Cancel(open.number), drop);
        }
        Err(Errno::EAGAIN)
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
        let mode = if handle.0 == Mode::Shared as u64 { Mode::Shared } else { Mode::Exclusive };
        if let Ok(lock) = self.inodes.lock().lock_name(ino) {
            lock.send(Call::Close(mode), drop);
        }
        reply.ok();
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
        let lock = self.inodes.lock().lock_name(ino);
        match lock.and_then(|lock| lock.ask(Call::Read).map_err(Errno::from_i32)) {
            Ok(value) => reply.data(read_slice(&value, offset, size)),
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
        // As in the kernel, the data goes to the start of the value. The offset only limits its length.
        let data = read_slice(data, 0, (VALUE_BYTES as u64).saturating_sub(offset) as u32);
        if data.is_empty() {
            return reply.error(Errno::ENOSPC);
        }
        let lock = self.inodes.lock().lock_name(ino);
        match lock.and_then(|lock| lock.ask(Call::Write(data.into())).map_err(Errno::from_i32)) {
            Ok(_) => reply.written(data.len() as u32),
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
        let mut inodes = self.inodes.lock();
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
