//! Makes a regular file keep its size, like the disk for which it stands. A supervisor intercepts the system calls
//! that can change a file's size, and asks this module how to answer those on such a file.

use std::fs::{self, File};
use std::io::{self, Read};

use libc::{c_long, pid_t};
use rustix::io::Errno;

use crate::process_memory;
use crate::procfs::{field, read_text};

/// The calls that can change a file's size through a descriptor, with the index of that argument. ioctl(2) does so
/// only with one of the [`CLONE_REQUESTS`].
pub const DESCRIPTOR_CALLS: [(c_long, usize); 11] = [
    (libc::SYS_write, 0),
    (libc::SYS_writev, 0),
    (libc::SYS_pwrite64, 0),
    (libc::SYS_pwritev, 0),
    (libc::SYS_pwritev2, 0),
    (libc::SYS_ftruncate, 0),
    (libc::SYS_fallocate, 0),
    (libc::SYS_sendfile, 0),
    (libc::SYS_splice, 2),
    (libc::SYS_copy_file_range, 2),
    (libc::SYS_ioctl, 0),
];
/// The ioctl requests that share another file's data.
pub const CLONE_REQUESTS: [u32; 2] = [libc::FICLONE as u32, libc::FICLONERANGE as u32];

/// What happens with a call.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Answer {
    /// The call keeps the size, so the kernel executes it.
    Continue,
    /// The call is skipped and returns 0.
    Skip,
    /// The call fails.
    Fail(Errno),
    /// write(2) or pwrite(2) must write only this number of bytes.
    Shorten(u64),
}

/// The descriptor that the call writes to, if it is one of the [`DESCRIPTOR_CALLS`].
pub fn descriptor(number: c_long, args: &[u64; 6]) -> Option<i32> {
    DESCRIPTOR_CALLS.iter().find(|(call, _)| *call == number).map(|(_, index)| args[*index] as i32)
}

/// Answers truncate(2) or one of the [`DESCRIPTOR_CALLS`], which `thread` makes on a file of `size` bytes.
pub fn answer(thread: pid_t, number: c_long, args: &[u64; 6], size: u64) -> Answer {
    match number {
        // A disk refuses this too. But dd(1) truncates at its `seek=`, and tolerates that error only from a device.
        libc::SYS_truncate | libc::SYS_ftruncate if args[1] <= size => Answer::Skip,
        libc::SYS_fallocate if allocation_keeps_size(args, size) => Answer::Continue,
        libc::SYS_write | libc::SYS_writev | libc::SYS_pwrite64 | libc::SYS_pwritev | libc::SYS_pwritev2 => {
            answer_write(thread, number, args, size).unwrap_or_else(Answer::Fail)
        }
        libc::SYS_ioctl if args[1] as u32 == libc::FICLONE as u32 => {
            copy_whole_file(thread, args, size).map_or_else(Answer::Fail, |()| Answer::Skip)
        }
        // After this error from a call that copies, programs use write(2).
        _ => Answer::Fail(Errno::INVAL),
    }
}

fn allocation_keeps_size(&[_, mode, offset, length, ..]: &[u64; 6], size: u64) -> bool {
    let has = |bits| mode as i32 & bits != 0;
    !has(libc::FALLOC_FL_COLLAPSE_RANGE | libc::FALLOC_FL_INSERT_RANGE)
        && (has(libc::FALLOC_FL_KEEP_SIZE) || offset.saturating_add(length) <= size)
}

/// The position and the flags of a thread's descriptor.
fn describe(thread: pid_t, fd: u64) -> Result<(u64, u64), Errno> {
    let info = read_text(format!("/proc/{thread}/fdinfo/{}", fd as i32)).map_err(|_| Errno::BADF)?;
    let value = |name, radix| u64::from_str_radix(field(&info, name)?, radix).ok();
    value("pos", 10).zip(value("flags", 8)).ok_or(Errno::BADF)
}

/// Carries out FICLONE as a copy. If that call failed, cp(1) would skip the holes of its source, because it believes that
/// it has truncated the file.
fn copy_whole_file(thread: pid_t, &[disk, _, source, ..]: &[u64; 6], size: u64) -> Result<(), Errno> {
    let path = |fd: u64| format!("/proc/{thread}/fd/{}", fd as i32);
    let is_writable = describe(thread, disk)?.1 as i32 & libc::O_ACCMODE != libc::O_RDONLY;
    if !is_writable
        || !fs::metadata(path(source)).is_ok_and(|source| source.is_file() && source.len() <= size)
    {
        return Err(Errno::INVAL);
    }

    let copy = || {
        io::copy(
            &mut File::open(path(source))?.take(size),
            &mut File::options().write(true).open(path(disk))?,
        )
    };
    copy().map(drop).map_err(|error| Errno::from_io_error(&error).unwrap_or(Errno::IO))
}

fn answer_write(thread: pid_t, number: c_long, args: &[u64; 6], size: u64) -> Result<Answer, Errno> {
    let [fd, buffer, count, offset, _, flags] = *args;
    let (position, open_flags) = describe(thread, fd)?;
    if open_flags as i32 & libc::O_ACCMODE == libc::O_RDONLY {
        return Ok(Answer::Continue);
    }

    let start = match number {
        _ if open_flags as i32 & libc::O_APPEND != 0 => size,
        libc::SYS_pwritev2 if flags as i32 & libc::RWF_APPEND != 0 => size,
        libc::SYS_pwritev2 if offset == u64::MAX => position,
        libc::SYS_write | libc::SYS_writev => position,
        _ => offset,
    };
    let is_vector = !matches!(number, libc::SYS_write | libc::SYS_pwrite64);
    let length = if is_vector { vector_length(thread, buffer, count)? } else { count };

    match size.saturating_sub(start) {
        room if length <= room => Ok(Answer::Continue),
        room if room > 0 && !is_vector => Ok(Answer::Shorten(room)),
        _ => Err(Errno::NOSPC),
    }
}

/// The total length of the `count` segments that `address` points to.
fn vector_length(thread: pid_t, address: u64, count: u64) -> Result<u64, Errno> {
    if count > libc::UIO_MAXIOV as u64 {
        return Err(Errno::INVAL);
    }
    let mut segments = vec![0; count as usize * size_of::<libc::iovec>()];
    process_memory::read(thread, address, &mut segments)?;

    let lengths = segments.chunks(size_of::<libc::iovec>()).filter_map(|segment| segment.last_chunk());
    Ok(lengths.map(|length| u64::from_ne_bytes(*length)).fold(0, u64::saturating_add))
}
