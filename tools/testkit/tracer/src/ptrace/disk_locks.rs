//! Moves the fcntl(2) locks on a file disk to a range of its image that nothing else uses. A lock on the whole disk
//! would otherwise conflict with the locks that uo2cb holds on the image.

use rustix::io::Errno;
use uo2cb_sys::range_lock::DISK_LOCK_BYTES;

use super::action::{Action, Correction, Failure, Rewrite};
use super::intercept::Intercepted;
use super::tracee::Tracee;

const QUERIES: [u32; 2] = [libc::F_GETLK as u32, libc::F_OFD_GETLK as u32];
/// The commands of fcntl(2) that take a `struct flock`.
pub(super) const COMMANDS: [u32; 6] = [
    QUERIES[0],
    QUERIES[1],
    libc::F_SETLK as u32,
    libc::F_SETLKW as u32,
    libc::F_OFD_SETLK as u32,
    libc::F_OFD_SETLKW as u32,
];

const BASE: i64 = DISK_LOCK_BYTES.start as i64;
/// This offset stands for the end of a lock that has none.
const LIMIT: i64 = DISK_LOCK_BYTES.end as i64 - BASE;

/// `struct flock`.
struct Lock {
    kind: u16,
    whence: u16,
    start: i64,
    length: i64,
    owner: u64,
}

impl Lock {
    fn read(tracee: Tracee, address: u64) -> Result<Self, Failure> {
        let words = tracee.read_words(address, 4)?;
        let [kind, whence] = [words[0] as u16, (words[0] >> 16) as u16];
        Ok(Self { kind, whence, start: words[1] as i64, length: words[2] as i64, owner: words[3] })
    }

    fn encode(&self) -> Vec<u8> {
        let first = u64::from(self.kind) | u64::from(self.whence) << 16;
        [first, self.start as u64, self.length as u64, self.owner].map(u64::to_ne_bytes).concat()
    }
}

/// `position` and `size` are those of the call's open file.
pub(super) fn redirect(call: &Intercepted<'_>, position: u64, size: u64) -> Result<Action, Failure> {
    let [_, command, buffer, ..] = call.args;
    let lock = Lock::read(call.lookup.tracee, buffer)?;
    let origin = match i32::from(lock.whence) {
        libc::SEEK_SET => 0,
        libc::SEEK_CUR => position,
        libc::SEEK_END => size,
        _ => return Err(Errno::INVAL.into()),
    };

    let from = lock.start.saturating_add_unsigned(origin);
    let to = if lock.length == 0 { i64::MAX } else { from.saturating_add(lock.length) };
    let start = from.min(to).min(LIMIT - 1);
    let end = from.max(to).min(LIMIT);
    if start < 0 {
        return Err(Errno::INVAL.into());
    }

    let moved = Lock { whence: libc::SEEK_SET as u16, start: BASE + start, length: end - start, ..lock };
    let on_success = QUERIES.contains(&(command as u32)).then_some(Correction::FoundLock { buffer });
    Ok(Action::Rewrite(Rewrite { buffers: vec![(2, moved.encode())], on_success, ..Rewrite::default() }))
}

/// Copies the result of a query from `scratch` to the thread's own `buffer`.
pub(super) fn return_found_lock(tracee: Tracee, scratch: u64, buffer: u64) -> Result<(), Failure> {
    let found = Lock::read(tracee, scratch)?;
    if i32::from(found.kind) == libc::F_UNLCK {
        return tracee.write(buffer, &found.kind.to_ne_bytes());
    }

    // A lock through the image's own path can start before the range, and end after it.
    let start = (found.start - BASE).max(0);
    let end = found.start.saturating_add(found.length) - BASE;
    let length = if found.length == 0 || end >= LIMIT { 0 } else { end - start };
    tracee.write(buffer, &Lock { start, length, ..found }.encode())
}
