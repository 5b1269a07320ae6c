//! Translates a tracer's request into an operation of the engine, and the engine's answer into the reply.

use std::time::Duration;

use rustix::process::{getegid, geteuid};
use uo2cb_core::tree::{Answer, Attr, FileType, Forbidden, Object, Op, SetAttr, SetTime, TargetError};
use uo2cb_core::{Caller, Errno, ItemId, Refusal, Timestamp};
use uo2cb_fusefs::{Respond, Service};
use uo2cb_shadow_socket::{
    AttributeId, Call, Changes, Metadata, Reply, Request, Success, Target, Time, TreeKind,
};

use super::files::ShadowFiles;
use super::view_of;
use crate::daemon::caller_signals::{InterruptOn, is_interrupted};
use crate::daemon::monitor::Monitor;
use crate::daemon::shadow_queue::{Kind, PendingCall};

/// The caller of an older request may have been killed while the node was paused.
const FRESH_REQUEST_AGE: Duration = Duration::from_millis(10);

/// Passes the request to the engine, which calls `done` now or later. After an error, `done` is not called.
pub(super) fn submit(
    monitor: &Monitor,
    request: &Request,
    done: impl FnOnce(PendingCall, Result<Answer, Refusal>) + Send + 'static,
) -> Result<(), Errno> {
    let is_fresh = request.sent.elapsed().is_ok_and(|age| age < FRESH_REQUEST_AGE);
    if !is_fresh && is_interrupted(request.thread, InterruptOn::Death) {
        return Err(Errno::EINTR);
    }

    let (tree, op, kind) = translate(monitor, request)?;
    let call = PendingCall { id: request.id, tree, kind };
    // As with FUSE, stat(2) is neither traced nor an input of the engine.
    if let Op::Stat(object) = op {
        let mut attr = Err(Refusal::Gone);
        monitor.with_tree(view_of(tree), &mut |tree| attr = tree.attr(object));
        done(call, attr.map(Answer::Attr));
        return Ok(());
    }

    let caller = Caller { pid: request.thread, uid: geteuid().as_raw(), gid: getegid().as_raw() };
    let respond: Respond = Box::new(move |answer| done(call, answer));
    monitor.call(view_of(tree), caller, op, &mut Some(respond));
    Ok(())
}

fn translate<'a>(monitor: &Monitor, request: &'a Request) -> Result<(TreeKind, Op<'a>, Kind), Errno> {
    let (tree, path) = match &request.target {
        Target::Path(tree, path) => (*tree, &path[..]),
        Target::Attribute(id) => (id.tree, &[][..]),
    };
    let object = || match request.target {
        Target::Path(..) => find(monitor, tree, path).map_err(Refusal::errno),
        Target::Attribute(id) => Ok(Object::Attribute(ItemId(id.item), id.index)),
    };
    let (parent, name) = match path.iter().rposition(|byte| *byte == b'/') {
        Some(slash) => (&path[..slash], &path[slash + 1..]),
        None => (&[][..], path),
    };
    let dir = || match find(monitor, tree, parent).map_err(Refusal::errno)? {
        Object::Dir(dir) => Ok(dir),
        Object::Attribute(..) | Object::Link(_) => Err(Errno::ENOTDIR),
    };
    let forbidden = |call| Ok::<_, Errno>(Op::Forbidden { dir: dir()?, name, call });

    let op = match &request.call {
        Call::Stat => {
            // The trace shows a failed lookup, as it does with FUSE.
            let op =
                if let Ok(object) = object() { Op::Stat(object) } else { Op::Lookup { dir: dir()?, name } };
            return Ok((tree, op, Kind::Stat));
        }
        Call::Open { flags } => {
            let Object::Attribute(item, index) = object()? else { return Err(Errno::EISDIR) };
            let id = AttributeId { tree, item: item.0, index };
            return Ok((tree, open(monitor, id, *flags)?, Kind::Open(id, flags & libc::O_ACCMODE)));
        }
        Call::Write(_) if tree == TreeKind::Debugfs => return Err(Errno::EINVAL),
        Call::Write(data) => {
            let Object::Attribute(item, attribute) = object()? else { return Err(Errno::EISDIR) };
            let id = AttributeId { tree, item: item.0, index: attribute };
            return Ok((tree, Op::Store { item, attribute, data }, Kind::Write(id)));
        }
        Call::Mkdir => Op::Mkdir { dir: dir()?, name },
        Call::Rmdir => Op::Rmdir { dir: dir()?, name },
        Call::Unlink => Op::Unlink { dir: dir()?, name },
        Call::Symlink(target) => {
            let target = match target {
                Ok(path) => find(monitor, tree, path).map_err(|refusal| refusal.errno().0),
                Err(errno) => Err(*errno),
            };
            Op::Symlink { dir: dir()?, name, target: target.map_err(target_error) }
        }
        Call::Mknod { is_regular: true } => forbidden(Forbidden::NewFile)?,
        Call::Mknod { is_regular: false } => forbidden(Forbidden::SpecialFile)?,
        Call::Link => forbidden(Forbidden::HardLink)?,
        Call::Rename => forbidden(Forbidden::Rename)?,
        Call::SetAttr(changes) => Op::SetAttr(object()?, set_attr(changes)),
    };
    Ok((tree, op, Kind::Change))
}

fn find(monitor: &Monitor, tree: TreeKind, path: &[u8]) -> Result<Object, Refusal> {
    let mut found = Ok(Object::Dir(ItemId::ROOT));
    monitor.with_tree(view_of(tree), &mut |tree| {
        for name in path.split(|byte| *byte == b'/').filter(|name| !name.is_empty()) {
            found = match found {
                Ok(Object::Dir(dir)) => tree.find(dir, name).map(|attr| attr.object),
                Ok(_) => Err(Refusal::NotADirectory),
                Err(_) => return,
            };
        }
    });
    found
}

/// The operation for open(2). read(2) is not intercepted, so an attribute is read when it is opened.
fn open(monitor: &Monitor, id: AttributeId, flags: i32) -> Result<Op<'static>, Errno> {
    let (item, attribute) = (ItemId(id.item), id.index);
    let access = flags & libc::O_ACCMODE;
    let read = access == libc::O_RDONLY || access == libc::O_RDWR;
    let write = access == libc::O_WRONLY || access == libc::O_RDWR;
    if flags & libc::O_PATH != 0 {
        return Ok(Op::Stat(Object::Attribute(item, attribute)));
    }

    // debugfs allows every access mode.
    let mut is_allowed = true;
    if id.tree != TreeKind::Debugfs {
        monitor.with_tree(view_of(id.tree), &mut |tree| {
            is_allowed = tree.may_open(item, attribute, read, write).is_ok()
        });
    }
    if !is_allowed {
        return Ok(Op::Open { item, attribute, read, write });
    }
    if flags & libc::O_DIRECT != 0 {
        return Err(Errno::EINVAL);
    }
    Ok(if read { Op::Show { item, attribute } } else { Op::Stat(Object::Attribute(item, attribute)) })
}

fn target_error(errno: i32) -> TargetError<'static> {
    TargetError::from(match errno {
        libc::ENOENT => Refusal::TargetMissing,
        libc::ENOTDIR => Refusal::TargetNotADirectory,
        libc::EXDEV => Refusal::TargetOutside,
        libc::ELOOP => Refusal::TargetLoop,
        libc::ENAMETOOLONG => Refusal::TargetTooLong,
        libc::EACCES => Refusal::TargetDenied,
        other => Refusal::System(Errno(other)),
    })
}

fn set_attr(changes: &Changes) -> SetAttr {
    let time = |(secs, nanos): Time| match nanos {
        libc::UTIME_NOW => SetTime::Now,
        _ => SetTime::To(Timestamp { secs, nanos: nanos.clamp(0, 999_999_999) as u32 }),
    };
    let Changes { mode, uid, gid, size, atime, mtime } = *changes;
    SetAttr { mode, uid, gid, size, atime: atime.map(time), mtime: mtime.map(time) }
}

impl PendingCall {
    pub(super) fn reply(self, answer: Result<Answer, Refusal>, files: &mut ShadowFiles) -> Reply {
        let result = match (self.kind, answer) {
            (Kind::Write(id), answer) => {
                if answer.is_ok() {
                    files.notify_write(id);
                }
                files.reread(id).map_err(|errno| errno.raw_os_error()).and(write_result(answer))
            }
            (_, Err(refusal)) => Err(refusal.errno().0),
            (Kind::Stat, Ok(Answer::Attr(attr))) => Ok(Success::Metadata(metadata(self.tree, &attr))),
            (Kind::Open(id, access), Ok(answer)) => {
                let (access, text) = match answer {
                    Answer::Text(text) => (access, text),
                    _ => (libc::O_WRONLY, Vec::new()),
                };
                files.open(id, access, text).map(Success::Open).map_err(|errno| errno.raw_os_error())
            }
            (_, Ok(_)) => Ok(Success::Value(0)),
        };
        Reply { id: self.id, result }
    }
}

fn write_result(answer: Result<Answer, Refusal>) -> Result<Success, i32> {
    match answer.map_err(|refusal| refusal.errno().0) {
        Ok(Answer::Stored(length)) => Ok(Success::Value(length as u64)),
        Ok(_) => Err(libc::EIO),
        // As through FUSE: libo2cb would retry forever after EAGAIN.
        Err(libc::EAGAIN) => Err(libc::ENOMEM),
        Err(errno) => Err(errno),
    }
}

fn metadata(tree: TreeKind, attr: &Attr) -> Metadata {
    let file_type = match attr.object.file_type() {
        FileType::Directory => libc::S_IFDIR,
        FileType::File => libc::S_IFREG,
        FileType::Symlink => libc::S_IFLNK,
    };
    let time = |stamp: Timestamp| (stamp.secs, i64::from(stamp.nanos));
    let device = tree.device(std::process::id());
    Metadata {
        device: (device.major, device.minor),
        inode: uo2cb_fusefs::inode_number(attr.object),
        mode: file_type | u32::from(attr.meta.mode),
        links: attr.nlink,
        uid: attr.meta.owner.uid,
        gid: attr.meta.owner.gid,
        size: attr.size,
        atime: time(attr.meta.atime),
        mtime: time(attr.meta.mtime),
        ctime: time(attr.meta.ctime),
    }
}
