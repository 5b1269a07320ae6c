//! The /proc/sysrq-trigger of a lab node. The commands that stop a host reset the node, and the others do nothing.

use std::os::fd::AsFd;
use std::path::Path;
use std::thread;
use std::time::Duration;

use fuser::{
    FileHandle, FileType, Filesystem, FopenFlags, INodeNo, LockOwner, OpenFlags, ReplyAttr, ReplyOpen,
    ReplyWrite, Request, Session, SessionACL, SetAttr, WriteFlags,
};
use rustix::fs::{CWD, OFlags};
use uo2cb_fusefs::{MountSpec, attach_for_all_users, default_attr};
use uo2cb_sys::error::name_task_limit;
use uo2cb_sys::reset::{self, SYSRQ_TRIGGER};
use uo2cb_sys::statx;

use super::FileSystem;
use crate::paths::{RESET_PIPE, in_root};

const MOUNT_SPEC: MountSpec = MountSpec { source: "sysrq", subtype: "sysrq", noexec: true };

/// Returns `None` outside a lab, and if the kernel has no such file, because none can be added to /proc.
pub(crate) fn file_system(root: &Path) -> Option<FileSystem<'static>> {
    let is_needed = [RESET_PIPE, SYSRQ_TRIGGER].iter().all(|path| in_root(root, path).exists());
    let mount = |file: &Path| {
        let fuse = attach_for_all_users(statx::open(CWD, file, OFlags::empty())?.as_fd(), MOUNT_SPEC)?;
        let session = Session::from_fd(Trigger, fuse, SessionACL::All, fuser::Config::default())?;
        thread::Builder::new()
            .name("sysrq".into())
            .spawn(move || session.run())
            .map(drop)
            .map_err(name_task_limit)
    };
    is_needed.then(|| FileSystem::file(SYSRQ_TRIGGER, mount))
}

struct Trigger;

impl Filesystem for Trigger {
    fn getattr(&self, _: &Request, ino: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        reply.attr(&Duration::ZERO, &default_attr(ino, FileType::RegularFile, 0o200));
    }

    fn setattr(
        &self,
        request: &Request,
        ino: INodeNo,
        _: SetAttr,
        _: Option<FileHandle>,
        _: bool,
        reply: ReplyAttr,
    ) {
        self.getattr(request, ino, None, reply);
    }

    fn open(&self, _: &Request, _: INodeNo, _: OpenFlags, _: bool, reply: ReplyOpen) {
        reply.opened(FileHandle(0), FopenFlags::FOPEN_DIRECT_IO);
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
        if !reset::is_reset_command(data) {
            return reply.written(data.len() as u32);
        }
        match reset::request(Path::new(RESET_PIPE)) {
            // The write never returns.
            Ok(()) => std::mem::forget(reply),
            Err(error) => reply.error(error.into()),
        }
    }
}
