//! Conversions between FUSE types and tree types.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use fuser::{FileAttr, INodeNo, Request, TimeOrNow};
use rustix::time::{ClockId, Timespec, clock_gettime};
use uo2cb_core::tree::{Attr, FileType, SetAttr, SetTime};
use uo2cb_core::{Caller, Refusal, Timestamp};

use crate::inode;

pub(crate) fn caller(request: &Request) -> Caller {
    // The IDs are missing only on an ID-mapped mount, which this file system does not allow.
    Caller {
        pid: request.pid(),
        uid: request.uid().unwrap_or(u32::MAX),
        gid: request.gid().unwrap_or(u32::MAX),
    }
}

pub(crate) fn errno(error: Refusal) -> fuser::Errno {
    fuser::Errno::from_i32(error.errno().0)
}

pub(crate) fn file_type(kind: FileType) -> fuser::FileType {
    match kind {
        FileType::Directory => fuser::FileType::Directory,
        FileType::File => fuser::FileType::RegularFile,
        FileType::Symlink => fuser::FileType::Symlink,
    }
}

pub(crate) fn attr(attr: &Attr) -> FileAttr {
    let ino = INodeNo(inode::number(attr.object));
    let kind = file_type(attr.object.file_type());
    FileAttr {
        size: attr.size,
        atime: system_time(attr.meta.atime),
        mtime: system_time(attr.meta.mtime),
        ctime: system_time(attr.meta.ctime),
        nlink: attr.nlink,
        uid: attr.meta.owner.uid,
        gid: attr.meta.owner.gid,
        ..default_attr(ino, kind, attr.meta.mode)
    }
}

/// The attributes of an empty inode that belongs to root.
pub fn default_attr(ino: INodeNo, kind: fuser::FileType, perm: u16) -> FileAttr {
    FileAttr {
        ino,
        size: 0,
        blocks: 0,
        atime: UNIX_EPOCH,
        mtime: UNIX_EPOCH,
        ctime: UNIX_EPOCH,
        crtime: UNIX_EPOCH,
        kind,
        perm,
        nlink: 1,
        uid: 0,
        gid: 0,
        rdev: 0,
        blksize: 4096,
        flags: 0,
    }
}

/// Whether this is a regular file without any execute bit. Not even root may execute such a file.
pub(crate) fn is_non_executable_file(attr: &Attr) -> bool {
    attr.object.file_type() == FileType::File && attr.meta.mode & 0o111 == 0
}

pub(crate) fn set_attr(changes: &fuser::SetAttr) -> SetAttr {
    let fuser::SetAttr { mode, uid, gid, size, atime, mtime, .. } = *changes;
    SetAttr {
        mode: mode.map(|mode| mode.bits()),
        uid,
        gid,
        atime: atime.map(time),
        mtime: mtime.map(time),
        size,
    }
}

fn time(time: TimeOrNow) -> SetTime {
    match time {
        TimeOrNow::Now => SetTime::Now,
        TimeOrNow::SpecificTime(time) => SetTime::To(stamp(time)),
    }
}

fn system_time(stamp: Timestamp) -> SystemTime {
    let whole = stamp.secs.unsigned_abs();
    let at = if stamp.secs < 0 {
        let at = UNIX_EPOCH.checked_sub(Duration::from_secs(whole));
        at.and_then(|at| at.checked_add(Duration::from_nanos(stamp.nanos.into())))
    } else {
        // Use a single addition for speed, because every reply with attributes calls this function.
        UNIX_EPOCH.checked_add(Duration::new(whole, stamp.nanos))
    };
    at.unwrap_or(UNIX_EPOCH)
}

/// Returns the current time, to timestamp changes to objects that have been removed from the tree.
pub(crate) fn now() -> Timestamp {
    stamp(SystemTime::now())
}

/// Returns `CLOCK_REALTIME_COARSE`, which on some hosts is much cheaper to read than the precise time.
pub(crate) fn coarse_now() -> Timestamp {
    let Timespec { tv_sec: secs, tv_nsec } = clock_gettime(ClockId::RealtimeCoarse);
    Timestamp { secs, nanos: u32::try_from(tv_nsec).unwrap_or(0) }
}

fn stamp(time: SystemTime) -> Timestamp {
    let before = match time.duration_since(UNIX_EPOCH) {
        Ok(since) => return since.into(),
        Err(before) => before.duration(),
    };
    // Round the seconds down, because the nanoseconds are added to them.
    let up = before.subsec_nanos() > 0;
    let secs = 0_i64.saturating_sub_unsigned(before.as_secs() + u64::from(up));
    Timestamp { secs, nanos: if up { 1_000_000_000 - before.subsec_nanos() } else { 0 } }
}

/// Returns `(readable, writable)`. As in Linux, access mode 3 allows neither.
pub(crate) fn access(flags: i32) -> (bool, bool) {
    match flags & libc::O_ACCMODE {
        libc::O_RDONLY => (true, false),
        libc::O_WRONLY => (false, true),
        libc::O_RDWR => (true, true),
        _ => (false, false),
    }
}

/// The part of `text` that a read of `size` bytes at `offset` returns.
pub fn read_slice(text: &[u8], offset: u64, size: u32) -> &[u8] {
    let from = usize::try_from(offset).unwrap_or(usize::MAX).min(text.len());
    let to = from.saturating_add(size as usize).min(text.len());
    &text[from..to]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_before_1970_round_trip() {
        for (secs, nanos) in [(0, 0), (-1, 0), (-1, 999_999_999), (-2, 1), (1, 5), (i64::MIN, 0)] {
            let expected = Timestamp { secs, nanos };
            assert_eq!(stamp(system_time(expected)), expected);
        }
    }
}
