//! A single-file FUSE file system that shows an image as a block device, by the rules of [`FileDisk`].
//!
//! FUSE can serve only a regular file. But each stat(2) of this file sends a request, and the server then
//! [corrects the caller's result](super::callers). A process that cannot be corrected, such as one under strace(1), sees
//! the regular file. It may believe that it has truncated the disk, and that what it skips afterwards will read as
//! zeros. So its writes must not skip anything.
//!
//! The kernel's page cache serves buffered reads and mmap(2). It is dropped whenever the image's modification time
//! changes, so it also follows writes through the image's own path.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use std::{io, thread};

use fuser::{
    FileAttr, FileHandle, FileType, Filesystem, FopenFlags, INodeNo, InitFlags, IoctlFlags, KernelConfig,
    LockOwner, Notifier, OpenFlags, ReplyAttr, ReplyData, ReplyEmpty, ReplyIoctl, ReplyOpen, ReplyWrite,
    Request, Session, SessionACL, SetAttr, WriteFlags,
};
use parking_lot::Mutex;
use rustix::fs::{CWD, FallocateFlags, OFlags, fcntl_getfl, fcntl_setfl};
use rustix::io::Errno;
use uo2cb_fusefs::{MountSpec, attach_for_all_users, default_attr};
use uo2cb_node::device::file_disk::SUBTYPE;
use uo2cb_sys::error::{name_task_limit, warn};
use uo2cb_sys::escape::escape_path;
use uo2cb_sys::mountinfo::Device;
use uo2cb_sys::process_memory;
use uo2cb_sys::procfs::fd_path;
use uo2cb_sys::statx::{self, FileId};
use uo2cb_tracer::file_disk::{BlockRequest, FileDisk, StatLayout};

use super::callers::{Caller, Processes};
use super::image_files::{Buffer, ImageFiles};
use crate::file_server::reply_empty;
use crate::support::seccomp_notify::copy_descriptor;

/// Programs take a file for mounted if its path is the source of a mount. No file can have this path.
const MOUNT_SPEC: MountSpec = MountSpec { source: "/proc/uo2cb-disk", subtype: SUBTYPE, noexec: false };
/// Each stat(2) must reach the server, and the image can change through other paths.
const TTL: Duration = Duration::ZERO;

/// Mounts the disk on the file `point`, for all users. `image` is an `O_PATH` descriptor. The disk is served until this
/// process exits.
pub(super) fn mount(point: &Path, image: OwnedFd, disk: FileDisk) -> io::Result<()> {
    let permissions = rustix::fs::fstat(&image)?.st_mode as u16 & 0o666 | 0o600;
    let fuse = attach_for_all_users(statx::open(CWD, point, OFlags::empty())?.as_fd(), MOUNT_SPEC)?;
    let (major, minor) = FileId::at(CWD, point)?.dev;

    let shared = Arc::new(Shared {
        disk,
        image: image.into(),
        file_system: Device { major, minor },
        notifier: OnceLock::new(),
        uncorrected: Mutex::default(),
    });
    let attr = default_attr(INodeNo::ROOT, FileType::RegularFile, permissions);
    let state =
        Mutex::new(State { attr, handles: BTreeMap::new(), last_handle: 0, buffer: Buffer::default() });
    let server = Server { shared: Arc::clone(&shared), state };

    let session = Session::from_fd(server, fuse, SessionACL::All, fuser::Config::default())?;
    shared.notifier.get_or_init(|| session.notifier());
    thread::Builder::new().name("file-disk".into()).spawn(move || session.run()).map_err(name_task_limit)?;
    Ok(())
}

struct Server {
    shared: Arc<Shared>,
    state: Mutex<State>,
}

/// What the threads need that access a caller. The session's own thread must not do that, because the caller's memory
/// may be a mapping of the disk.
struct Shared {
    disk: FileDisk,
    /// An `O_PATH` descriptor. The image is open only while the disk is, because commands look for a disk's writers.
    image: File,
    /// The device number of the FUSE mount.
    file_system: Device,
    notifier: OnceLock<Notifier>,
    /// The processes that may have seen a regular file.
    uncorrected: Mutex<Processes>,
}

struct State {
    /// The owner and the mode belong to the disk, as they do to a device node.
    attr: FileAttr,
    handles: BTreeMap<u64, Handle>,
    last_handle: u64,
    buffer: Buffer,
}

struct Handle {
    files: ImageFiles,
    is_writable: bool,
    /// The thread that has opened the disk.
    opener: u32,
    is_truncated: bool,
    /// The end of the data that the program has written, or has kept in a truncation.
    end: Option<u64>,
}

impl Shared {
    fn size(&self) -> io::Result<u64> {
        Ok(self.image.metadata()?.len())
    }

    /// Prints why a call of an uncorrected process fails, because the errno alone would not explain it.
    fn refuse(&self, errno: Errno, action: &str) -> io::Error {
        warn(&format!(
            "{}: cannot {action}, because this process sees a regular file; run it as a 64-bit program without \
             strace, gdb or io_uring, with kernel.yama.ptrace_scope below 3",
            escape_path(&self.disk.path)
        ));
        errno.into()
    }

    /// Call this before replying to a request for the attributes that has no file handle. The kernel sends one for
    /// stat(2), and to check the permissions.
    fn correct_stat(self: &Arc<Self>, caller: Caller) {
        let is_handled = caller.call().is_some_and(|call| match StatLayout::of_call(call.number) {
            Some((buffer, layout)) => {
                let shared = Arc::clone(self);
                caller.stop_after_call(move || {
                    if shared.show_block_device(caller, call.args[buffer], layout).is_none() {
                        shared.uncorrected.lock().insert(caller);
                    }
                })
            }
            // The calls of a 32-bit program have other numbers.
            None => u32::try_from(call.stack_pointer).is_err(),
        });
        if !is_handled {
            self.uncorrected.lock().insert(caller);
        }
    }

    /// Changes only memory that holds this disk's attributes.
    fn show_block_device(&self, caller: Caller, address: u64, layout: StatLayout) -> Option<()> {
        let thread = caller.0 as libc::pid_t;
        let mut buffer = vec![0; layout.bytes()];
        process_memory::read(thread, address, &mut buffer).ok()?;
        if !layout.is_on(&buffer, self.file_system) {
            return None;
        }

        layout.show_block_device(&mut buffer, self.disk.number);
        process_memory::write(thread, address, &buffer).ok()
    }

    /// A disk ignores `O_APPEND`, but the kernel applies it before it sends a write. So the flag is removed from the
    /// caller's descriptors of the disk.
    fn clear_append_flags(&self, caller: Caller) {
        let Device { major, minor } = self.file_system;
        for entry in fs::read_dir(format!("/proc/{}/fd", caller.0)).into_iter().flatten().flatten() {
            let is_disk = FileId::at(CWD, entry.path()).is_ok_and(|file| file.dev == (major, minor));
            let number = entry.file_name().to_str().and_then(|name| name.parse().ok()).filter(|_| is_disk);
            // If this fails, the write explains the problem.
            if let Some(Ok(file)) = number.map(|number| copy_descriptor(caller.0, number)) {
                let _ = fcntl_getfl(&file).and_then(|flags| fcntl_setfl(&file, flags - OFlags::APPEND));
            }
        }
    }

    /// Returns the data that FUSE copies to the caller. It does that only if the request's number includes a size, as
    /// `has_output` shows. The older requests lack one, so this function accesses the argument itself.
    fn ioctl(
        &self,
        caller: Caller,
        request: u32,
        has_output: bool,
        is_writable: bool,
    ) -> io::Result<Vec<u8>> {
        let thread = caller.0 as libc::pid_t;
        let argument = || caller.call().map(|call| call.args[2]).ok_or(Errno::NOTTY);

        match self.disk.ioctl(self.size()?, request)? {
            BlockRequest::Answer(bytes) if has_output || bytes.is_empty() => return Ok(bytes),
            BlockRequest::Answer(bytes) => process_memory::write(thread, argument()?, &bytes)?,
            BlockRequest::Discard if !is_writable => return Err(Errno::BADF.into()),
            BlockRequest::Discard => {
                let mut range = [[0; 8]; 2];
                process_memory::read(thread, argument()?, range.as_flattened_mut())?;
                let [offset, length] = range.map(u64::from_ne_bytes);
                self.discard(offset, length)?;
            }
        }
        Ok(Vec::new())
    }

    fn discard(&self, offset: u64, length: u64) -> io::Result<()> {
        self.disk.check_writable()?;
        let image = File::options().write(true).open(fd_path(&self.image))?;
        let notifier = self.notifier.get().ok_or(Errno::IO)?;
        let drop_cache = || notifier.inval_inode(INodeNo::ROOT, offset as i64, length as i64);

        // The changed pages of a mapping are written first, so that they do not undo the zeroing.
        drop_cache()?;
        self.disk.discard(&image, offset, length)?;
        drop_cache()
    }
}

impl Server {
    fn with_handle<T>(
        &self,
        handle: FileHandle,
        action: impl FnOnce(&mut Handle, &mut Buffer) -> io::Result<T>,
    ) -> io::Result<T> {
        let State { handles, buffer, .. } = &mut *self.state.lock();
        action(handles.get_mut(&handle.0).ok_or(Errno::BADF)?, buffer)
    }

    fn attr(&self) -> io::Result<FileAttr> {
        let found = self.shared.image.metadata()?;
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
    fn truncate_without_handle(&self, caller: Caller, length: u64) -> io::Result<()> {
        if length > 0 || caller.call().is_some_and(|call| call.number == libc::SYS_truncate) {
            return Err(Errno::INVAL.into());
        }

        let mut state = self.state.lock();
        let handle =
            state.handles.values_mut().rfind(|handle| handle.opener == caller.0).ok_or(Errno::INVAL)?;
        handle.is_truncated = true;
        handle.end = Some(0);
        Ok(())
    }

    /// Handles ftruncate(2), which fails on a disk. Programs such as dd(1) tolerate that only if a later stat(2) shows no
    /// regular file. So a caller that cannot be corrected may shorten the file, which changes nothing.
    fn truncate(&self, caller: Caller, handle: FileHandle, length: u64) -> io::Result<()> {
        let is_native = caller.call().is_some_and(|call| call.number == libc::SYS_ftruncate);
        if is_native && caller.stop_after_call(|| {}) {
            return Err(Errno::INVAL.into());
        }

        self.shared.uncorrected.lock().insert(caller);
        let size = self.shared.size()?;
        self.with_handle(handle, |handle, _| {
            if length > handle.end.unwrap_or(size) {
                return Err(self.shared.refuse(Errno::INVAL, "extend the disk with zeros"));
            }
            handle.is_truncated = true;
            handle.end = Some(length);
            Ok(())
        })
    }
}

fn reply_attr(reply: ReplyAttr, result: io::Result<FileAttr>) {
    match result {
        Ok(attr) => reply.attr(&TTL, &attr),
        Err(error) => reply.error(error.into()),
    }
}

impl Filesystem for Server {
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> io::Result<()> {
        // Detecting a write that skips data needs the parts of a write in order.
        config.remove_capabilities(InitFlags::FUSE_ASYNC_DIO);
        config
            .add_capabilities(InitFlags::FUSE_AUTO_INVAL_DATA)
            .map_err(|_| io::ErrorKind::Unsupported.into())
    }

    fn getattr(&self, request: &Request, _: INodeNo, handle: Option<FileHandle>, reply: ReplyAttr) {
        // A request with a handle comes from a read or a seek.
        if handle.is_none() {
            self.shared.correct_stat(Caller(request.pid()));
        }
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

        let caller = Caller(request.pid());
        let result = match (size, handle) {
            (None, _) => Ok(()),
            (Some(length), None) => self.truncate_without_handle(caller, length),
            (Some(length), Some(handle)) => self.truncate(caller, handle, length),
        };
        reply_attr(reply, result.and_then(|()| self.attr()));
    }

    fn open(&self, request: &Request, _: INodeNo, flags: OpenFlags, _: bool, reply: ReplyOpen) {
        let is_writable = flags.0 & libc::O_ACCMODE != libc::O_RDONLY;
        let image = fd_path(&self.shared.image);
        let files = match ImageFiles::open(&image, is_writable && !self.shared.disk.is_read_only) {
            Ok(files) => files,
            Err(error) => return reply.error(error.into()),
        };

        let caller = Caller(request.pid());
        if flags.0 & libc::O_APPEND != 0 && caller.call().is_some() {
            let shared = Arc::clone(&self.shared);
            caller.stop_after_call(move || shared.clear_append_flags(caller));
        }

        let mut state = self.state.lock();
        state.last_handle += 1;
        let number = state.last_handle;
        state
            .handles
            .insert(number, Handle { files, is_writable, opener: caller.0, is_truncated: false, end: None });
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
        let State { handles, buffer, .. } = &mut *self.state.lock();
        let Some(handle) = handles.get(&handle.0) else { return reply.error(fuser::Errno::EBADF) };
        match handle.files.read(buffer, offset, size as usize, flags.0) {
            Ok(data) => reply.data(data),
            Err(error) => reply.error(error.into()),
        }
    }

    fn write(
        &self,
        request: &Request,
        _: INodeNo,
        handle: FileHandle,
        offset: u64,
        data: &[u8],
        write_flags: WriteFlags,
        flags: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        let shared = &self.shared;
        let result = self.with_handle(handle, |handle, buffer| {
            if flags.0 & libc::O_APPEND != 0 {
                return Err(shared.refuse(Errno::NOSPC, "append to the disk"));
            }
            let length = shared.disk.fit_write(shared.size()?, offset, data.len() as u64)?;

            // The kernel writes the pages of a mapping back through any handle, so that handle's state does not apply.
            if !write_flags.contains(WriteFlags::FUSE_WRITE_CACHE) {
                let skips_data = handle.is_truncated && Some(offset) > handle.end;
                if skips_data && shared.uncorrected.lock().contains(Caller(request.pid())) {
                    return Err(shared.refuse(Errno::PERM, "skip data after a truncation"));
                }
                handle.end = handle.end.max(Some(offset + length));
            }
            handle.files.write(buffer, offset, &data[..length as usize], flags.0)
        });
        match result {
            Ok(count) => reply.written(count as u32),
            Err(error) => reply.error(error.into()),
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
        let result = self.with_handle(handle, |handle, _| {
            self.shared.disk.allocate(&handle.files.buffered, mode, offset, length)
        });
        reply_empty(reply, result.map_err(Into::into));
    }

    fn ioctl(
        &self,
        request: &Request,
        _: INodeNo,
        handle: FileHandle,
        flags: IoctlFlags,
        command: u32,
        _: &[u8],
        output_bytes: u32,
        reply: ReplyIoctl,
    ) {
        if flags.contains(IoctlFlags::FUSE_IOCTL_COMPAT) {
            return reply.error(fuser::Errno::ENOTTY);
        }

        let is_writable = self.with_handle(handle, |handle, _| Ok(handle.is_writable)).unwrap_or(false);
        let shared = Arc::clone(&self.shared);
        let caller = Caller(request.pid());
        // Without a thread, the dropped reply answers with EIO.
        let _ = thread::Builder::new().name("disk-ioctl".into()).spawn(move || {
            match shared.ioctl(caller, command, output_bytes > 0, is_writable) {
                Ok(data) => reply.ioctl(0, &data),
                Err(error) => reply.error(error.into()),
            }
        });
    }

    fn fsync(&self, _: &Request, _: INodeNo, handle: FileHandle, _: bool, reply: ReplyEmpty) {
        let result = self.with_handle(handle, |handle, _| handle.files.buffered.sync_data());
        reply_empty(reply, result.map_err(Into::into));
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
