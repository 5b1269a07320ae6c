//! A single-file FUSE file system whose contents are generated on each open.

use std::collections::HashMap;
use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use std::{io, thread};

use fuser::{
    Errno, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, INodeNo, LockOwner, OpenFlags, ReplyAttr,
    ReplyData, ReplyEmpty, ReplyOpen, Request, Session, SessionACL,
};
use parking_lot::Mutex;
use uo2cb_fusefs::{
    MountSpec, NOMINAL_SIZE, ReadReply, attach_for_all_users, default_attr, read_slice, size_of_text,
};
use uo2cb_sys::error::name_task_limit;

/// The size changes with each open, so the kernel must not cache it.
const TTL: Duration = Duration::ZERO;

/// The names in the mount table. They differ from those of the configfs, sysfs and debugfs mounts, so that
/// this mount is not mistaken for one of those.
const MOUNT_SPEC: MountSpec = MountSpec { source: "text", subtype: "text", noexec: false };

/// Generates the file's contents. The argument is the thread ID of the reader, or 0 if the reader is outside
/// this PID namespace.
pub(crate) type Make = Box<dyn Fn(u32) -> Vec<u8> + Send + Sync>;

/// Mounts a generated file on `target`, for all users. The file is served until this process exits. This
/// process must never open the generated file.
///
/// `target` is a descriptor of a file or symlink. An `O_PATH` descriptor is sufficient.
///
/// # Errors
/// The errors of mount(2). The caller needs the privilege to mount.
pub(crate) fn mount(target: BorrowedFd<'_>, generate: Make) -> io::Result<()> {
    let fuse = attach_for_all_users(target, MOUNT_SPEC)?;
    let text = GeneratedFile { generate, open: Mutex::default(), next: AtomicU64::new(1) };
    let session = Session::from_fd(text, fuse, SessionACL::All, fuser::Config::default())?;
    thread::Builder::new()
        .name("generated-file".into())
        .spawn(move || session.run())
        .map_err(name_task_limit)?;
    Ok(())
}

struct GeneratedFile {
    generate: Make,
    /// The contents for each open file handle.
    open: Mutex<HashMap<u64, Arc<[u8]>>>,
    next: AtomicU64,
}

impl Filesystem for GeneratedFile {
    fn getattr(&self, _: &Request, ino: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        // Programs such as tail(1) seek relative to the size, so it must cover the text that they have open.
        let size = self.open.lock().values().map(|text| size_of_text(text)).max().unwrap_or(NOMINAL_SIZE);
        reply.attr(&TTL, &FileAttr { size, ..default_attr(ino, FileType::RegularFile, 0o444) });
    }

    fn open(&self, request: &Request, _: INodeNo, _: OpenFlags, _: bool, reply: ReplyOpen) {
        let handle = self.next.fetch_add(1, Ordering::Relaxed);
        let text = (self.generate)(request.pid());
        self.open.lock().insert(handle, text.into());
        // The file size is not known in advance. With direct I/O, the kernel ignores the size and trusts the
        // length that each read returns.
        reply.opened(FileHandle(handle), FopenFlags::FOPEN_DIRECT_IO);
    }

    fn read(
        &self,
        request: &Request,
        ino: INodeNo,
        handle: FileHandle,
        offset: u64,
        size: u32,
        _: OpenFlags,
        owner: Option<LockOwner>,
        reply: ReplyData,
    ) {
        let Some(reply) = ReadReply::accept(request, MOUNT_SPEC.subtype, ino, owner, reply) else { return };
        let text = self.open.lock().get(&handle.0).cloned();
        match text {
            Some(text) => reply.data(read_slice(&text, offset, size)),
            None => reply.error(Errno::EBADF),
        }
    }

    fn release(
        &self,
        _: &Request,
        _: INodeNo,
        handle: FileHandle,
        _: OpenFlags,
        _: Option<LockOwner>,
        _: bool,
        reply: ReplyEmpty,
    ) {
        self.open.lock().remove(&handle.0);
        reply.ok();
    }
}
