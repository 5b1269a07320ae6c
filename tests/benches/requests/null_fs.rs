//! A null FUSE file system, with a fixed tree and constant replies. It shows the cost of FUSE itself.
//!
//! The TTLs, the INIT and OPEN flags, and the FUSE mount options are the same as the daemon's.

use std::ffi::OsStr;
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use fuser::{
    Errno, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, Generation, INodeNo, InitFlags,
    KernelConfig, LockOwner, Mode, MountOption, OpenFlags, Owner, ReplyAttr, ReplyData, ReplyDirectory,
    ReplyEmpty, ReplyEntry, ReplyOpen, ReplyWrite, Request, SecurityContext, Session, WriteFlags,
};

const TTL: Duration = Duration::from_secs(24 * 3600);
/// The parent inode, name and inode number of each entry.
const TREE: [(u64, &str, u64); 10] = [
    (1, "cluster", 2),
    (2, "c", 3),
    (3, "heartbeat", 6),
    (3, "node", 4),
    (3, "fence_method", 9),
    (3, "reconnect_delay_ms", 10),
    (3, "keepalive_delay_ms", 11),
    (3, "idle_timeout_ms", 8),
    (4, "n1", 5),
    (6, "R", 7),
];
/// As in the daemon, inode numbers are never reused.
const FIRST_NEW_INODE: u64 = 256;

struct NullFs {
    next_inode: AtomicU64,
}

/// Mounts the file system and serves it until it is unmounted.
pub(crate) fn serve(dir: &Path) -> io::Result<()> {
    let mut config = fuser::Config::default();
    config.mount_options = vec![MountOption::FSName("null-fs".into()), MountOption::DefaultPermissions];
    if rustix::process::geteuid().is_root() {
        config.acl = fuser::SessionACL::All;
    }
    Session::new(NullFs { next_inode: AtomicU64::new(FIRST_NEW_INODE) }, dir, &config)?.spawn()?.join()
}

impl NullFs {
    fn reply_with_new_inode(&self, kind: FileType, reply: ReplyEntry) {
        let ino = self.next_inode.fetch_add(1, Ordering::Relaxed);
        reply.entry(&TTL, &attr(ino, kind), Generation(0));
    }
}

fn attr(ino: u64, kind: FileType) -> FileAttr {
    let (perm, nlink, size) = match kind {
        FileType::Directory => (0o755, 2, 0),
        FileType::RegularFile => (0o644, 1, 4096),
        _ => (0o777, 1, 0),
    };
    FileAttr {
        ino: INodeNo(ino),
        size,
        blocks: 0,
        atime: UNIX_EPOCH,
        mtime: UNIX_EPOCH,
        ctime: UNIX_EPOCH,
        crtime: UNIX_EPOCH,
        kind,
        perm,
        nlink,
        uid: rustix::process::geteuid().as_raw(),
        gid: rustix::process::getegid().as_raw(),
        rdev: 0,
        blksize: 4096,
        flags: 0,
    }
}

fn kind(ino: u64) -> FileType {
    if (8..12).contains(&ino) { FileType::RegularFile } else { FileType::Directory }
}

impl Filesystem for NullFs {
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> io::Result<()> {
        let _ = config.add_capabilities(InitFlags::FUSE_PARALLEL_DIROPS);
        let _ = config.set_max_write(64 * 1024);
        Ok(())
    }

    fn lookup(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        match TREE.iter().find(|(dir, entry, _)| *dir == parent.0 && name == *entry) {
            Some((_, _, ino)) => reply.entry(&TTL, &attr(*ino, kind(*ino)), Generation(0)),
            None => reply.error(Errno::ENOENT),
        }
    }

    fn getattr(&self, _: &Request, ino: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        reply.attr(&TTL, &attr(ino.0, kind(ino.0)));
    }

    fn mkdir(
        &self,
        _: &Request,
        _: INodeNo,
        _: &OsStr,
        _: Mode,
        _: Mode,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        self.reply_with_new_inode(FileType::Directory, reply);
    }

    fn symlink(
        &self,
        _: &Request,
        _: INodeNo,
        _: &OsStr,
        _: &Path,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        self.reply_with_new_inode(FileType::Symlink, reply);
    }

    fn unlink(&self, _: &Request, _: INodeNo, _: &OsStr, reply: ReplyEmpty) {
        reply.ok();
    }

    fn rmdir(&self, _: &Request, _: INodeNo, _: &OsStr, reply: ReplyEmpty) {
        reply.ok();
    }

    fn open(&self, _: &Request, _: INodeNo, _: OpenFlags, _: bool, reply: ReplyOpen) {
        reply.opened(FileHandle(1), FopenFlags::FOPEN_DIRECT_IO);
    }

    fn read(
        &self,
        _: &Request,
        _: INodeNo,
        _: FileHandle,
        _: u64,
        _: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        reply.data(b"30000\n");
    }

    fn write(
        &self,
        _: &Request,
        _: INodeNo,
        _: FileHandle,
        _: u64,
        data: &[u8],
        _: WriteFlags,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        reply.written(u32::try_from(data.len()).unwrap_or(u32::MAX));
    }

    fn readdir(&self, _: &Request, ino: INodeNo, _: FileHandle, offset: u64, mut reply: ReplyDirectory) {
        let dots = [(ino.0, ".", ino.0), (ino.0, "..", ino.0)];
        let here = dots.iter().chain(&TREE).filter(|(dir, ..)| *dir == ino.0);
        for (next_offset, (_, name, entry)) in (1..).zip(here).skip(offset as usize) {
            if reply.add(INodeNo(*entry), next_offset, kind(*entry), name) {
                break;
            }
        }
        reply.ok();
    }

    fn getxattr(&self, _: &Request, _: INodeNo, _: &OsStr, _: u32, reply: fuser::ReplyXattr) {
        reply.error(Errno::EOPNOTSUPP);
    }
}
