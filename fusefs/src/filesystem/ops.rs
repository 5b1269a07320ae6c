//! The FUSE request handlers. Each translates a request into a tree operation and leaves all decisions to the
//! tree.
//!
//! FUSE does not report lseek(2) on a directory, so readdir differs from configfs in two cases:
//!
//! - An entry is removed, and a process seeks to where it stopped reading. The kernel counts the remaining
//!   entries from the start. uo2cb continues after the last entry that it returned.
//! - A process seeks past the end, and an entry is created before its next readdir. Kernels since 6.13 return
//!   the new entry, but uo2cb does not.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use fuser::{
    AccessFlags, Errno, FileHandle, FileType, Filesystem, FopenFlags, Generation, INodeNo, InitFlags,
    KernelConfig, LockOwner, Mode, OpenFlags, Owner, RenameFlags, ReplyAttr, ReplyCreate, ReplyData,
    ReplyDirectory, ReplyEmpty, ReplyEntry, ReplyOpen, ReplyStatfs, ReplyWrite, ReplyXattr, Request,
    SecurityContext, SetAttr, WriteFlags,
};
use uo2cb_core::tree::{Answer, Forbidden, Object, Op, TargetError, Tree};
use uo2cb_core::{Refusal, View};

use super::{MountState, TreeFilesystem, errno_or_eio, is_access_due, reply_entry};
use crate::read_reply::ReadReply;
use crate::symlink_target::Resolved;
use crate::type_conversion::{self, caller, errno, read_slice};
use crate::{Respond, SUBTYPE, inode};

impl Filesystem for TreeFilesystem {
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> std::io::Result<()> {
        // `FUSE_ATOMIC_O_TRUNC` is left off on purpose. It makes the kernel treat a file opened with
        // `O_TRUNC` as empty, so splice(2) would read nothing and every write would extend the file. An
        // extending write blocks all other writes to the file. For the same reasons, truncation never changes
        // a file's size.
        //
        // Enabling `FUSE_PARALLEL_DIROPS` fails on old kernels. Ignore that error, because those kernels
        // merely serialize the operations on one directory.
        let _ = config.add_capabilities(InitFlags::FUSE_PARALLEL_DIROPS);
        // Like configfs, complete asynchronous I/O in the call that submits it.
        config.remove_capabilities(InitFlags::FUSE_ASYNC_DIO);
        // Allow the largest possible write request, 256 pages, although an attribute accepts only one page. A
        // writev(2) needs the room, because even a short segment occupies a whole page of the request.
        let _ = config.set_max_write(1024 * 1024);
        Ok(())
    }

    fn lookup(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let dir = inode::item(parent.0);
        let name = name.as_bytes();
        if self.traces && self.read_tree(|tree| tree.find(dir, name).is_err()) {
            return self.call_with_entry_reply(request, parent, Op::Lookup { dir, name }, reply);
        }
        self.state.count_request();
        self.reply_from_tree(reply, |tree, state, reply| match tree.find(dir, name) {
            Ok(attr) => {
                state.known.looked_up(parent.0, &attr);
                reply.entry(&state.ttl, &state.file_attr(&attr), Generation(0));
            }
            Err(refusal) => reply.error(errno(refusal)),
        });
    }

    fn forget(&self, _: &Request, ino: INodeNo, lookups: u64) {
        self.state.known.forget(ino.0, lookups);
    }

    fn getattr(&self, _: &Request, ino: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        self.state.count_request();
        self.reply_from_tree(reply, |tree, state, reply| {
            let attr = match tree.attr(inode::object(ino.0)) {
                Err(Refusal::Gone) => state.known.removed(ino.0).ok_or(Refusal::Gone),
                other => other,
            };
            match attr {
                Ok(attr) => reply.attr(&state.ttl, &state.file_attr(&attr)),
                Err(refusal) => reply.error(errno(refusal)),
            }
        });
    }

    fn setattr(
        &self,
        request: &Request,
        ino: INodeNo,
        changes: SetAttr,
        _: Option<FileHandle>,
        _: bool,
        reply: ReplyAttr,
    ) {
        let change = type_conversion::set_attr(&changes);

        // Handles an object that has been removed but is still open. The tree does not change, and no further
        // checks apply.
        let removed = move |state: &MountState| state.known.change_removed(ino.0, change);
        let size_is_valid = changes.size.is_none_or(|size| size <= Tree::SIZE_MAX);
        if size_is_valid && !self.read_tree(|tree| tree.attr(inode::object(ino.0)).is_ok()) {
            if let Some(attr) = removed(&self.state) {
                self.state.count_request();
                return reply.attr(&self.state.ttl, &self.state.file_attr(&attr));
            }
        }

        self.call(request, Op::SetAttr(inode::object(ino.0), change), move |state, result| {
            match result {
                Ok(Answer::Attr(attr)) => {
                    state.known.changed(&attr);
                    reply.attr(&state.ttl, &state.file_attr(&attr));
                }
                Ok(_) => reply.error(Errno::EIO),
                // The object may have been removed since the check above.
                Err(Refusal::Gone) => match removed(state) {
                    Some(attr) => reply.attr(&state.ttl, &state.file_attr(&attr)),
                    None => reply.error(errno(Refusal::Gone)),
                },
                Err(refusal) => reply.error(errno(refusal)),
            }
        });
    }

    fn readlink(&self, request: &Request, ino: INodeNo, reply: ReplyData) {
        self.update_atime(request, inode::object(ino.0));
        self.call(request, Op::Readlink(inode::item(ino.0)), move |_, result| match result {
            Ok(Answer::Text(body)) => reply.data(&body),
            other => reply.error(errno_or_eio(other)),
        });
    }

    fn mknod(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        kind: FileType,
        _: Mode,
        _: Mode,
        _: u32,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        let call = if kind == FileType::RegularFile { Forbidden::NewFile } else { Forbidden::SpecialFile };
        self.forbidden(request, parent, name, call, reply);
    }

    fn mkdir(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        _: Mode,
        _: Mode,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        let op = Op::Mkdir { dir: inode::item(parent.0), name: name.as_bytes() };
        self.call_with_entry_reply(request, parent, op, reply);
    }

    fn unlink(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        self.call_with_empty_reply(
            request,
            Op::Unlink { dir: inode::item(parent.0), name: name.as_bytes() },
            reply,
        );
    }

    fn rmdir(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        self.call_with_empty_reply(
            request,
            Op::Rmdir { dir: inode::item(parent.0), name: name.as_bytes() },
            reply,
        );
    }

    fn symlink(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        target: &Path,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        let caller = caller(request);
        let name = name.as_bytes();
        let target = target.as_os_str().as_bytes();
        if let Some(target) = self.targets.resolve_now(caller, target) {
            return self.call_with_entry_reply(request, parent, symlink_op(parent, name, &target), reply);
        }

        self.state.count_request();
        let view = self.view;
        let state = self.state.clone();
        let service = self.service.clone();
        let name = name.to_vec();
        self.targets.resolve_later(caller, target, move |target| {
            let respond: Respond = Box::new(move |result| reply_entry(&state, parent, result, reply));
            service.call(view, caller, symlink_op(parent, &name, &target), &mut Some(respond));
        });
    }

    fn rename(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        _: INodeNo,
        _: &OsStr,
        flags: RenameFlags,
        _: Option<Owner>,
        reply: ReplyEmpty,
    ) {
        if self.view == View::Sysfs && !flags.is_empty() {
            self.state.count_request();
            return reply.error(Errno::EINVAL);
        }
        let dir = inode::item(parent.0);
        self.call_with_empty_reply(
            request,
            Op::Forbidden { dir, name: name.as_bytes(), call: Forbidden::Rename },
            reply,
        );
    }

    fn link(&self, request: &Request, _: INodeNo, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        self.forbidden(request, parent, name, Forbidden::HardLink, reply);
    }

    fn create(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        _: Mode,
        _: Mode,
        _: OpenFlags,
        _: bool,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyCreate,
    ) {
        let dir = inode::item(parent.0);
        let op = Op::Forbidden { dir, name: name.as_bytes(), call: Forbidden::NewFile };
        self.call(request, op, move |_, result| {
            reply.error(errno_or_eio(result));
        });
    }

    fn open(&self, request: &Request, ino: INodeNo, flags: OpenFlags, _: bool, reply: ReplyOpen) {
        let Object::Attribute(item, attribute) = inode::object(ino.0) else {
            return reply.error(Errno::EISDIR);
        };

        let (read, write) = type_conversion::access(flags.0);
        let direct = flags.0 & libc::O_DIRECT != 0;
        let opened = move |state: &MountState, result, reply: ReplyOpen| match result {
            // configfs has no direct I/O.
            Ok(_) if direct => reply.error(Errno::EINVAL),
            Ok(answer) => {
                let page = if let Answer::Text(text) = answer { Some(text) } else { None };
                // The size that stat(2) reports is larger than the text. With `FOPEN_DIRECT_IO`, the kernel
                // ignores that size and trusts the length that each read returns.
                //
                // While a write to the configfs attribute `dev` is blocked, a second write has to fail
                // immediately. `FOPEN_PARALLEL_DIRECT_WRITES` lets the second write reach this process.
                // Kernels before 6.2 ignore this flag and delay the second write.
                //
                // Without `FOPEN_NOFLUSH`, close(2) of `dev` would also wait for that write on Linux 6.1.
                let flags = FopenFlags::FOPEN_DIRECT_IO
                    | FopenFlags::FOPEN_PARALLEL_DIRECT_WRITES
                    | FopenFlags::FOPEN_NOFLUSH;
                reply.opened(FileHandle(state.handles.open_file(ino.0, page)), flags);
            }
            Err(refusal) => reply.error(errno(refusal)),
        };

        let op = match self.view {
            // A debugfs file shows the state at the time it was opened, and may be opened in any mode.
            View::Debugfs if read => Op::Show { item, attribute },
            View::Debugfs => Op::Stat(Object::Attribute(item, attribute)),
            View::Config | View::Sysfs => {
                // If the open is allowed, reply directly. Otherwise pass the open to the service, so that the
                // service logs the error.
                if self.read_tree(|tree| tree.may_open(item, attribute, read, write).is_ok()) {
                    self.state.count_request();
                    return opened(&self.state, Ok(Answer::Done), reply);
                }
                Op::Open { item, attribute, read, write }
            }
        };

        self.call(request, op, move |state, result| opened(state, result, reply));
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
        let Some(reply) = ReadReply::accept(request, SUBTYPE, ino, owner, reply) else { return };

        // sysfs regenerates the text for every read that does not continue where the previous read ended.
        if let Some(part) = self.state.handles.read(ino.0, handle.0, offset, size, self.view == View::Sysfs) {
            self.state.count_request();
            if self.view != View::Debugfs {
                return reply.data(&part);
            }
            return self.reply_from_tree(reply, |tree, _, reply| match tree.attr(inode::object(ino.0)) {
                Ok(_) => reply.data(&part),
                // debugfs returns EIO for a file that has been removed since it was opened.
                Err(_) => reply.error(Errno::EIO),
            });
        }

        let Object::Attribute(item, attribute) = inode::object(ino.0) else {
            return reply.error(Errno::EISDIR);
        };
        let reply_with_text = move |state: &MountState, text: Vec<u8>, reply: ReadReply| {
            let part = read_slice(&text, offset, size);
            let end = offset + part.len() as u64;
            reply.data(part);
            state.handles.set_page(ino.0, handle.0, Some(text), end);
        };

        let mut once = Some(reply);
        self.service.show(self.view, item, attribute, &mut |text| {
            if let Some(reply) = once.take() {
                reply_with_text(&self.state, text, reply);
            }
        });
        let Some(reply) = once else { return self.state.count_request() };

        // The text could not be read directly. Repeat the read through the service, so that the service logs
        // any error.
        self.call(request, Op::Show { item, attribute }, move |state, result| match result {
            Ok(Answer::Text(text)) => reply_with_text(state, text, reply),
            other => reply.error(errno_or_eio(other)),
        });
    }

    fn write(
        &self,
        request: &Request,
        ino: INodeNo,
        handle: FileHandle,
        _: u64,
        data: &[u8],
        _: WriteFlags,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        let Object::Attribute(item, attribute) = inode::object(ino.0) else {
            return reply.error(Errno::EISDIR);
        };
        if self.view == View::Debugfs {
            self.state.count_request();
            return reply.error(Errno::EINVAL);
        }

        let view = self.view;
        self.call(request, Op::Store { item, attribute, data }, move |state, result| {
            // In configfs, the next read after a write returns the current value, even if the write failed.
            if view == View::Config {
                state.handles.set_page(ino.0, handle.0, None, 0);
            }
            match result {
                Ok(Answer::Stored(length)) => reply.written(u32::try_from(length).unwrap_or(u32::MAX)),
                Ok(_) => reply.error(Errno::EIO),
                // Return ENOMEM instead of EAGAIN, because libo2cb retries forever on EAGAIN. No attribute of
                // the kernel's o2cb returns EAGAIN.
                Err(refusal) if refusal.errno().0 == libc::EAGAIN => reply.error(Errno::ENOMEM),
                Err(refusal) => reply.error(errno(refusal)),
            }
        });
    }

    fn flush(&self, _: &Request, _: INodeNo, _: FileHandle, _: LockOwner, reply: ReplyEmpty) {
        self.state.count_request();
        // ENOSYS tells the kernel to send no more of these requests.
        reply.error(Errno::ENOSYS);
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
        self.state.count_request();
        self.state.handles.close_file(ino.0, handle.0);
        reply.ok();
    }

    fn fsync(&self, request: &Request, ino: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        if self.view == View::Sysfs {
            self.state.count_request();
            return reply.ok();
        }
        self.reject_sync(request, ino, reply);
    }

    fn fsyncdir(&self, request: &Request, ino: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        if self.view == View::Debugfs {
            self.state.count_request();
            return reply.ok();
        }
        self.reject_sync(request, ino, reply);
    }

    fn opendir(&self, request: &Request, ino: INodeNo, flags: OpenFlags, reply: ReplyOpen) {
        self.state.count_request();
        if self.traces {
            self.service.call(
                self.view,
                caller(request),
                Op::List(inode::item(ino.0)),
                &mut Some(Box::new(drop) as Respond),
            );
        }
        let noatime = flags.0 & libc::O_NOATIME != 0;
        self.reply_from_tree(reply, |tree, state, reply| match tree.attr(inode::object(ino.0)) {
            Ok(_) => reply.opened(FileHandle(state.handles.open_directory(noatime)), FopenFlags::empty()),
            Err(refusal) => reply.error(errno(refusal)),
        });
    }

    fn readdir(
        &self,
        request: &Request,
        ino: INodeNo,
        handle: FileHandle,
        offset: u64,
        reply: ReplyDirectory,
    ) {
        self.state.count_request();
        let object = inode::object(ino.0);
        let mut accessed = false;
        self.reply_from_tree(reply, |tree, state, mut reply| {
            let add = |ino, next_offset, kind, name: &OsStr| reply.add(INodeNo(ino), next_offset, kind, name);
            let filled = state.handles.read_directory(handle.0, |cursor| {
                accessed = !cursor.noatime && is_access_due(tree, object);
                cursor.fill(tree, inode::item(ino.0), offset, add)
            });
            match filled {
                Ok(()) => reply.ok(),
                Err(refusal) => reply.error(errno(refusal)),
            }
        });

        // It is safe to update the access time after the reply, because this thread does so before it handles
        // the next request.
        if accessed {
            self.update_atime(request, object);
        }
    }

    fn releasedir(&self, _: &Request, _: INodeNo, handle: FileHandle, _: OpenFlags, reply: ReplyEmpty) {
        self.state.count_request();
        self.state.handles.close_directory(handle.0);
        reply.ok();
    }

    /// Handles access(2). The kernel sends this request only if the mount lacks `default_permissions`. Only
    /// root can use such a mount, and root may do anything except execute a file that has no execute bit.
    fn access(&self, _: &Request, ino: INodeNo, mask: AccessFlags, reply: ReplyEmpty) {
        self.state.count_request();
        let execute = mask.contains(AccessFlags::X_OK);
        let is_non_executable = |tree: &Tree| {
            tree.attr(inode::object(ino.0)).is_ok_and(|attr| type_conversion::is_non_executable_file(&attr))
        };
        let denied = execute && self.read_tree(is_non_executable);
        if denied { reply.error(Errno::EACCES) } else { reply.ok() }
    }

    fn statfs(&self, _: &Request, _: INodeNo, reply: ReplyStatfs) {
        self.state.count_request();
        reply.statfs(0, 0, 0, 0, 0, 4096, 255, 4096);
    }

    fn getxattr(&self, _: &Request, _: INodeNo, name: &OsStr, _: u32, reply: ReplyXattr) {
        self.state.count_request();
        let is_supported =
            [&b"user."[..], b"trusted.", b"security."].iter().any(|kind| name.as_bytes().starts_with(kind));
        if self.view == View::Sysfs && is_supported {
            return reply.error(Errno::ENODATA);
        }
        // Do not return ENOSYS. The kernel would then handle ACL requests itself, with a different result.
        reply.error(Errno::EOPNOTSUPP);
    }

    fn listxattr(&self, _: &Request, _: INodeNo, size: u32, reply: ReplyXattr) {
        self.state.count_request();
        if size == 0 { reply.size(0) } else { reply.data(&[]) }
    }
}

fn symlink_op<'a>(parent: INodeNo, name: &'a [u8], target: &'a Resolved) -> Op<'a> {
    let target = match target {
        Ok(object) => Ok(*object),
        Err((refusal, detail)) => Err(TargetError { refusal: *refusal, detail: Some(detail) }),
    };
    Op::Symlink { dir: inode::item(parent.0), name, target }
}
