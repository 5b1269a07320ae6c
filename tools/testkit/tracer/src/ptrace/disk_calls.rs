//! Applies the rules of a [`FileDisk`] to the calls on it. A descriptor of the disk is a descriptor of its image.

use std::fs::{self, File};
use std::os::unix::fs::OpenOptionsExt;

use libc::c_long;
use rustix::fs::FallocateFlags;
use rustix::io::Errno;

use super::action::{Action, Args, Correction, Failure, Rewrite};
use super::disk_locks;
use super::intercept::{Intercepted, errno_of};
use super::syscall_table::{Offset, Operation};
use super::tracee::OpenFileInfo;
use crate::file_disk::{BlockRequest, FileDisk, StatLayout};

/// The calls on a descriptor that differ between a disk and its image. The filter selects only some uses of ioctl(2).
pub(super) const DESCRIPTOR_CALLS: [c_long; 13] = [
    libc::SYS_fstat,
    libc::SYS_write,
    libc::SYS_writev,
    libc::SYS_pwrite64,
    libc::SYS_pwritev,
    libc::SYS_pwritev2,
    libc::SYS_ftruncate,
    libc::SYS_fallocate,
    libc::SYS_sendfile,
    libc::SYS_splice,
    libc::SYS_copy_file_range,
    libc::SYS_ioctl,
    libc::SYS_io_submit,
];
/// The ioctl requests that share another file's data.
pub(super) const CLONE_REQUESTS: [u32; 2] = [libc::FICLONE as u32, libc::FICLONERANGE as u32];

/// Marks an open file that was reached through the disk's path. Any other descriptor of the image is an ordinary file.
/// The flag has no effect on a regular file, and fcntl(2) cannot change it there.
pub(super) const DISK_FLAG: i32 = libc::O_ASYNC;

/// The flags that creat(2) implies.
const CREAT_FLAGS: i32 = libc::O_CREAT | libc::O_WRONLY | libc::O_TRUNC;

/// The opcodes of io_submit(2) that write.
const IOCB_CMD_PWRITE: u16 = 1;
const IOCB_CMD_PWRITEV: u16 = 8;

/// The flags of a call that opens a file.
fn open_flags(operation: Operation, args: &Args) -> Option<i32> {
    match operation {
        Operation::Open { flags } => Some(args[flags] as i32),
        Operation::Creat => Some(CREAT_FLAGS),
        _ => None,
    }
}

/// Makes a call that opens an existing file use other flags.
fn with_flags(operation: Operation, new: i32) -> Rewrite {
    match operation {
        Operation::Open { flags } => Rewrite { values: vec![(flags, new as u64)], ..Rewrite::default() },
        #[cfg(target_arch = "x86_64")]
        Operation::Creat => Rewrite {
            number: Some(libc::SYS_open),
            values: vec![(1, new as u64), (2, 0o600)],
            ..Rewrite::default()
        },
        _ => Rewrite::default(),
    }
}

pub(super) struct DiskCall<'a> {
    pub(super) call: &'a Intercepted<'a>,
    pub(super) disk: &'a FileDisk,
}

impl DiskCall<'_> {
    pub(super) fn decide(&self, number: c_long, operation: Operation) -> Result<Action, Failure> {
        let args = &self.call.args;
        if let Some(flags) = open_flags(operation, args) {
            return Ok(Action::Rewrite(with_flags(operation, self.flags_for_image(flags))));
        }
        if let Some((buffer, layout)) = StatLayout::of_call(number) {
            let correction =
                Correction::BlockDevice { buffer: args[buffer], layout, number: self.disk.number };
            return Ok(Action::Rewrite(Rewrite { on_success: Some(correction), ..Rewrite::default() }));
        }

        match (operation, number) {
            // The disk's name must not lead to a change of the image's name.
            (Operation::Unlink | Operation::UnlinkAt, _) => Err(Errno::BUSY.into()),
            (Operation::Truncate, _) => Err(Errno::INVAL.into()),
            (Operation::Write { is_vector, offset }, _) => self.write(is_vector, offset),
            // After this error, programs copy with write(2).
            (_, libc::SYS_sendfile | libc::SYS_splice | libc::SYS_copy_file_range) => {
                Err(Errno::INVAL.into())
            }
            (_, libc::SYS_fallocate) => {
                let mode = FallocateFlags::from_bits_retain(args[1] as u32);
                self.disk.allocate(&self.open_to_change()?, mode, args[2], args[3]).map_err(errno_of)?;
                Ok(Action::Return(0))
            }
            (_, libc::SYS_ioctl) => self.ioctl(args[1] as u32, args[2]),
            _ => Ok(Action::Continue),
        }
    }

    /// Checks the `struct iocb` at `address`. An asynchronous write cannot be shortened.
    pub(super) fn submit(&self, address: u64) -> Result<(), Failure> {
        let [_, _, opcode_and_fd, buffer, count, offset] =
            self.call.lookup.tracee.read_words(address, 6)?[..]
        else {
            return Err(Errno::FAULT.into());
        };
        let length = match opcode_and_fd as u16 {
            IOCB_CMD_PWRITE => count,
            IOCB_CMD_PWRITEV => self.vector_length(buffer, count)?,
            _ => return Ok(()),
        };

        let appends = self.writable(opcode_and_fd >> 32)?.flags & libc::O_APPEND != 0;
        if self.fit_write(appends, offset, length)? == length { Ok(()) } else { Err(Errno::NOSPC.into()) }
    }

    /// Handles a call of fcntl(2) on a lock.
    pub(super) fn lock(&self) -> Result<Action, Failure> {
        let file = self.open_file(self.call.args[0])?;
        disk_locks::redirect(self.call, file.position, self.size()?)
    }

    fn flags_for_image(&self, flags: i32) -> i32 {
        // The kernel would drop the mark of a descriptor with `O_PATH`.
        if flags & libc::O_PATH != 0 {
            return flags & (libc::O_CLOEXEC | libc::O_DIRECTORY) | DISK_FLAG;
        }

        let mut ignored = libc::O_TRUNC | libc::O_APPEND;
        if self.disk.is_read_only {
            ignored |= libc::O_ACCMODE;
        }
        let open_direct = || File::options().read(true).custom_flags(libc::O_DIRECT).open(&self.disk.image);
        if flags & libc::O_DIRECT != 0 && open_direct().is_err() {
            ignored |= libc::O_DIRECT;
        }
        flags & !ignored | DISK_FLAG
    }

    fn size(&self) -> Result<u64, Errno> {
        Ok(fs::metadata(&self.disk.image).map_err(errno_of)?.len())
    }

    fn open_file(&self, fd: u64) -> Result<OpenFileInfo, Errno> {
        OpenFileInfo::of(&self.call.lookup.tracee.link(fd as i32)).ok_or(Errno::BADF)
    }

    /// Fails unless the descriptor can change the disk.
    fn writable(&self, fd: u64) -> Result<OpenFileInfo, Errno> {
        self.disk.check_writable()?;
        let file = self.open_file(fd)?;
        if file.flags & libc::O_ACCMODE == libc::O_RDONLY { Err(Errno::BADF) } else { Ok(file) }
    }

    /// Opens the image, so that the tracer can carry out a change in place of the call.
    fn open_to_change(&self) -> Result<File, Errno> {
        self.writable(self.call.args[0])?;
        File::options().write(true).open(&self.disk.image).map_err(errno_of)
    }

    fn ioctl(&self, request: u32, argument: u64) -> Result<Action, Failure> {
        if CLONE_REQUESTS.contains(&request) {
            return Err(Errno::XDEV.into());
        }

        let tracee = self.call.lookup.tracee;
        match self.disk.ioctl(self.size()?, request)? {
            BlockRequest::Answer(bytes) => tracee.write(argument, &bytes)?,
            BlockRequest::Discard => {
                let image = self.open_to_change()?;
                let range = tracee.read_words(argument, 2)?;
                self.disk.discard(&image, range[0], range[1]).map_err(errno_of)?;
            }
        }
        Ok(Action::Return(0))
    }

    fn write(&self, is_vector: bool, offset: Offset) -> Result<Action, Failure> {
        let [fd, buffer, count, given_offset, _, write_flags] = self.call.args;
        let file = self.writable(fd)?;
        let length = if is_vector { self.vector_length(buffer, count)? } else { count };
        let mut appends = file.flags & libc::O_APPEND != 0;
        let start = match offset {
            Offset::Current => file.position,
            Offset::Given => given_offset,
            Offset::GivenOrCurrent => {
                appends |= write_flags as i32 & libc::RWF_APPEND != 0;
                if given_offset == u64::MAX { file.position } else { given_offset }
            }
        };

        match self.fit_write(appends, start, length)? {
            fitting if fitting == length => Ok(Action::Continue),
            _ if is_vector => Err(Errno::NOSPC.into()),
            fitting => Ok(Action::Rewrite(Rewrite { values: vec![(2, fitting)], ..Rewrite::default() })),
        }
    }

    fn fit_write(&self, appends: bool, offset: u64, length: u64) -> Result<u64, Errno> {
        let size = self.size()?;
        self.disk.fit_write(size, if appends { size } else { offset }, length)
    }

    /// The total length of the `count` segments that `address` points to.
    fn vector_length(&self, address: u64, count: u64) -> Result<u64, Failure> {
        if count > libc::UIO_MAXIOV as u64 {
            return Err(Errno::INVAL.into());
        }
        let words = self.call.lookup.tracee.read_words(address, 2 * count as usize)?;
        Ok(words.into_iter().skip(1).step_by(2).fold(0, u64::saturating_add))
    }
}
