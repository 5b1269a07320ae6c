//! A single-file FUSE file system that shows an image as a disk, by the rules of [`OpenDisk`].
//!
//! The kernel's page cache serves buffered reads and mmap(2). It is dropped whenever the image's modification time
//! changes, so it also follows writes through the image's own path. Direct I/O stays direct on the image.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{io, thread};

use fuser::{
    FileAttr, FileHandle, FileType, Filesystem, FopenFlags, INodeNo, InitFlags, KernelConfig, LockOwner,
    OpenFlags, ReplyAttr, ReplyData, ReplyEmpty, ReplyOpen, ReplyWrite, Request, Session, SessionACL,
    SetAttr, WriteFlags,
};
use parking_lot::Mutex;
use rustix::fs::{CWD, FallocateFlags, OFlags, fallocate};
use rustix::io::Errno;
use uo2cb_blockio::{AlignedBuf, Device as _, DirectFile, OpenError};
use uo2cb_fusefs::{MountSpec, attach_for_all_users, default_attr};
use uo2cb_node::device::file_disk::SUBTYPE;
use uo2cb_sys::error::name_task_limit;
use uo2cb_sys::procfs::{fd_path, read_text};
use uo2cb_sys::statx;
use uo2cb_tracer::file_disk::{Caller, Image, OpenDisk};

use crate::file_server::reply_empty;

const MOUNT_SPEC: MountSpec = MountSpec { source: "disk", subtype: SUBTYPE, noexec: false };
/// The image can change through other paths, so the kernel must not cache its attributes.
const TTL: Duration = Duration::ZERO;

/// Mounts the disk on the file `point`, for all users. `image` is an `O_PATH` descriptor, and `disk` is the path in
/// /dev. The disk is served until this process exits.
pub(super) fn mount(point: &Path, image: OwnedFd, disk: PathBuf) -> io::Result<()> {
    let permissions = rustix::fs::fstat(&image)?.st_mode as u16 & 0o666 | 0o600;
    let attr = default_attr(INodeNo::ROOT, FileType::RegularFile, permissions);
    let state = Mutex::new(State { attr, handles: BTreeMap::new(), last_handle: 0 });

    let fuse = attach_for_all_users(statx::open(CWD, point, OFlags::empty())?.as_fd(), MOUNT_SPEC)?;
    let file_disk = FileDisk { image: image.into(), disk, state };
    let session = Session::from_fd(file_disk, fuse, SessionACL::All, fuser::Config::default())?;
    thread::Builder::new().name("file-disk".into()).spawn(move || session.run()).map_err(name_task_limit)?;
    Ok(())
}

struct FileDisk {
    /// An `O_PATH` descriptor. The image is open only while the disk is, because commands look for a disk's writers.
    image: File,
    disk: PathBuf,
    state: Mutex<State>,
}

struct State {
    /// The owner and the mode belong to the disk, as they do to a device node.
    attr: FileAttr,
    handles: BTreeMap<u64, Handle>,
    last_handle: u64,
}

struct Handle {
    files: ImageFiles,
    rules: OpenDisk,
    /// The thread that has opened the disk.
    opener: u32,
}

/// The image, open in both modes, because fcntl(2) can change `O_DIRECT` at any time.
struct ImageFiles {
    buffered: File,
    direct: DirectFile,
}

impl ImageFiles {
    fn open(path: &Path, is_writable: bool) -> io::Result<Self> {
        let buffered = File::options().read(true).write(is_writable).open(path)?;
        let direct = if is_writable { DirectFile::open(path, false) } else { DirectFile::open_to_read(path) };
        match direct {
            Ok(direct) => Ok(Self { buffered, direct }),
            Err(OpenError::Failed(errno)) => Err(errno.into()),
            Err(other) => Err(io::Error::other(other)),
        }
    }

    /// Allocates the buffer for a direct request. Fails unless the request consists of whole sectors.
    fn direct_buffer(&self, offset: u64, length: usize) -> io::Result<AlignedBuf> {
        let sector = u64::from(self.direct.info().sector_bytes);
        if offset % sector != 0 || length as u64 % sector != 0 {
            return Err(Errno::INVAL.into());
        }
        Ok(AlignedBuf::new(length)?)
    }

    fn read(&self, offset: u64, length: usize, flags: OpenFlags) -> io::Result<(AlignedBuf, usize)> {
        if flags.0 & libc::O_DIRECT == 0 {
            let mut buffer = AlignedBuf::new(length)?;
            let count = self.buffered.read_at(&mut buffer[..length], offset)?;
            return Ok((buffer, count));
        }

        let mut buffer = self.direct_buffer(offset, length)?;
        let count = self.direct.read_at(offset, &mut buffer[..length])?;
        Ok((buffer, count))
    }

    fn write(&self, offset: u64, data: &[u8], flags: OpenFlags) -> io::Result<usize> {
        if flags.0 & libc::O_DIRECT == 0 {
            return self.buffered.write_at(data, offset);
        }

        let mut buffer = self.direct_buffer(offset, data.len())?;
        buffer[..data.len()].copy_from_slice(data);
        Ok(self.direct.write_at(offset, &buffer[..data.len()])?)
    }
}

impl FileDisk {
    fn with_handle<T>(
        &self,
        handle: FileHandle,
        action: impl FnOnce(&mut OpenDisk, Image<'_>, &ImageFiles) -> io::Result<T>,
    ) -> Result<T, fuser::Errno> {
        let mut state = self.state.lock();
        let Handle { files, rules, .. } = state.handles.get_mut(&handle.0).ok_or(fuser::Errno::EBADF)?;
        Ok(action(rules, Image { file: &files.buffered, disk: &self.disk }, files)?)
    }

    fn attr(&self) -> io::Result<FileAttr> {
        let found = self.image.metadata()?;
        let mtime = found.modified()?;
        // A disk has no holes.
        let blocks = found.size().div_ceil(512);
        Ok(FileAttr {
            size: found.size(),
            blocks,
            atime: mtime,
            mtime,
            ctime: mtime,
            ..self.state.lock().attr
        })
    }

    /// Handles a truncation without a file handle, which is truncate(2) or the second request of an open with `O_TRUNC`.
    ///
    /// `FUSE_ATOMIC_O_TRUNC` would merge those two requests. But the kernel would then set the size to 0 for a moment,
    /// and discard what other processes have written to their mappings.
    fn truncate_without_handle(&self, thread: u32) -> io::Result<()> {
        let call = read_text(format!("/proc/{thread}/syscall")).unwrap_or_default();
        let is_truncate_call = call.starts_with(&format!("{} ", libc::SYS_truncate));

        let mut state = self.state.lock();
        match state.handles.values_mut().rfind(|handle| handle.opener == thread) {
            Some(handle) if !is_truncate_call => handle.rules.truncate_at_open(Caller(thread)),
            _ => return Err(Image { file: &self.image, disk: &self.disk }.refuse_truncation()),
        }
        Ok(())
    }
}

fn reply_attr(reply: ReplyAttr, result: io::Result<FileAttr>) {
    match result {
        Ok(attr) => reply.attr(&TTL, &attr),
        Err(error) => reply.error(error.into()),
    }
}

impl Filesystem for FileDisk {
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> io::Result<()> {
        // The rules for a truncated disk need the parts of a write in order.
        config.remove_capabilities(InitFlags::FUSE_ASYNC_DIO);
        config
            .add_capabilities(InitFlags::FUSE_AUTO_INVAL_DATA)
            .map_err(|_| io::ErrorKind::Unsupported.into())
    }

    fn getattr(&self, _: &Request, _: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        reply_attr(reply, self.attr());
    }

    fn setattr(
        &self,
        request: &Request,
        _: INodeNo,
        changes: SetAttr,
        handle: Option<FileHandle>,
        _: bool,
        reply: ReplyAttr,
    ) {
        let SetAttr { mode, uid, gid, size, .. } = changes;
        let mut state = self.state.lock();
        state.attr.perm = mode.map_or(state.attr.perm, |mode| mode.bits());
        state.attr.uid = uid.unwrap_or(state.attr.uid);
        state.attr.gid = gid.unwrap_or(state.attr.gid);
        drop(state);

        // Reply with the time from before an extension, so that the next read notices the change and drops the cache.
        let attr = self.attr();
        let result = match (size, handle) {
            (None, _) => Ok(()),
            (Some(_), None) => self.truncate_without_handle(request.pid()).map_err(Into::into),
            (Some(size), Some(handle)) => {
                self.with_handle(handle, |rules, image, _| rules.truncate(image, Caller(request.pid()), size))
            }
        };
        match result {
            Ok(()) => reply_attr(reply, attr),
            Err(errno) => reply.error(errno),
        }
    }

    fn open(&self, request: &Request, _: INodeNo, flags: OpenFlags, _: bool, reply: ReplyOpen) {
        let files = match ImageFiles::open(&fd_path(&self.image), flags.0 & libc::O_ACCMODE != libc::O_RDONLY)
        {
            Ok(files) => files,
            Err(error) => return reply.error(error.into()),
        };

        let mut state = self.state.lock();
        state.last_handle += 1;
        let number = state.last_handle;
        state.handles.insert(number, Handle { files, rules: OpenDisk::default(), opener: request.pid() });
        reply.opened(FileHandle(number), FopenFlags::empty());
    }

    fn read(
        &self,
        _: &Request,
        _: INodeNo,
        handle: FileHandle,
        offset: u64,
        size: u32,
        flags: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        match self.with_handle(handle, |_, _, files| files.read(offset, size as usize, flags)) {
            Ok((buffer, count)) => reply.data(&buffer[..count]),
            Err(errno) => reply.error(errno),
        }
    }

    fn write(
        &self,
        _: &Request,
        _: INodeNo,
        handle: FileHandle,
        offset: u64,
        data: &[u8],
        write_flags: WriteFlags,
        flags: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        let result = self.with_handle(handle, |rules, image, files| {
            if flags.0 & libc::O_APPEND != 0 {
                return Err(image.refuse_append());
            }

            // The kernel writes the pages of a mapping back through any handle, so that handle's state does not apply.
            let is_mapped = write_flags.contains(WriteFlags::FUSE_WRITE_CACHE);
            let rules = if is_mapped { &mut OpenDisk::default() } else { rules };
            let length = rules.prepare_write(image, offset, data.len() as u64)?;
            files.write(offset, &data[..length as usize], flags)
        });
        match result {
            Ok(count) => reply.written(count as u32),
            Err(errno) => reply.error(errno),
        }
    }

    fn fallocate(
        &self,
        _: &Request,
        _: INodeNo,
        handle: FileHandle,
        offset: u64,
        length: u64,
        mode: fuser::FallocateFlags,
        reply: ReplyEmpty,
    ) {
        let mode = FallocateFlags::from_bits_retain(mode.bits() as u32);
        let result = self.with_handle(handle, |rules, image, _| {
            rules.prepare_allocation(image, mode, offset..offset.saturating_add(length))?;
            Ok(fallocate(image.file, mode, offset, length)?)
        });
        reply_empty(reply, result);
    }

    fn fsync(&self, _: &Request, _: INodeNo, handle: FileHandle, _: bool, reply: ReplyEmpty) {
        reply_empty(reply, self.with_handle(handle, |_, image, _| image.file.sync_data()));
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
        self.state.lock().handles.remove(&handle.0);
        reply.ok();
    }
}
