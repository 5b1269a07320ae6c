//! Applies the rules of a [file disk](crate::file_disk) to the calls on it.
//!
//! The tracer does not track descriptors. So the state of an open file belongs to the process instead, from its last
//! open of that disk for writing. A child or a new program starts without it, and so treats the disk as untruncated.

use std::cell::RefCell;
use std::collections::HashMap;
use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use crate::file_disk::{Caller, Image, OpenDisk};
use libc::c_long;
use rustix::fs::FallocateFlags;
use rustix::io::Errno;

use super::action::{Action, Args, Failure, Rewrite};
use super::intercept::{Intercepted, errno_of};
use super::syscall_table::{Offset, Operation};
use super::tracee::{OpenFileInfo, Tracee};

/// The calls on a descriptor that can change a disk. ioctl(2) does so only with one of the [`CLONE_REQUESTS`].
pub(super) const DESCRIPTOR_CALLS: [c_long; 12] = [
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

/// Marks an open file that was reached through the image's own path, and so is no disk. The flag has no effect on a
/// regular file, and fcntl(2) cannot change it there.
pub(super) const OWN_PATH_FLAG: i32 = libc::O_ASYNC;

/// The flags that creat(2) implies.
const CREAT_FLAGS: i32 = libc::O_CREAT | libc::O_WRONLY | libc::O_TRUNC;

/// The opcodes of io_submit(2) that write.
const IOCB_CMD_PWRITE: u16 = 1;
const IOCB_CMD_PWRITEV: u16 = 8;

/// The state for each process and disk.
#[derive(Default)]
pub(super) struct OpenDisks(RefCell<HashMap<(Tracee, usize), OpenDisk>>);

impl OpenDisks {
    pub(super) fn forget(&mut self, process: Tracee) {
        self.0.get_mut().retain(|(owner, _), _| *owner != process);
    }
}

/// The flags of a call that opens a file.
fn open_flags(operation: Operation, args: &Args) -> Option<i32> {
    match operation {
        Operation::Open { flags } => Some(args[flags] as i32),
        Operation::Creat => Some(CREAT_FLAGS),
        _ => None,
    }
}

/// Makes a call that opens a file use other flags.
fn with_flags(operation: Operation, args: &Args, new: i32) -> Rewrite {
    match operation {
        Operation::Open { flags } => Rewrite { values: vec![(flags, new as u64)], ..Rewrite::default() },
        #[cfg(target_arch = "x86_64")]
        Operation::Creat => Rewrite {
            number: Some(libc::SYS_open),
            values: vec![(1, new as u64), (2, args[1])],
            ..Rewrite::default()
        },
        _ => Rewrite::default(),
    }
}

/// Handles a call on the image's own path.
pub(super) fn on_image(operation: Operation, args: &Args) -> Rewrite {
    let flags = open_flags(operation, args);
    flags.map(|flags| with_flags(operation, args, flags | OWN_PATH_FLAG)).unwrap_or_default()
}

/// A call on the disk with this index in [`Config::disks`](crate::Config::disks).
pub(super) struct DiskCall<'a> {
    pub(super) call: &'a Intercepted<'a>,
    pub(super) disk: usize,
}

impl DiskCall<'_> {
    pub(super) fn decide(&self, number: c_long, operation: Operation) -> Result<Action, Failure> {
        let args = &self.call.args;
        if let Some(flags) = open_flags(operation, args) {
            return self.open(operation, flags);
        }

        match (operation, number) {
            // The disk's name must not lead to a change of the image's name.
            (Operation::Unlink | Operation::UnlinkAt, _) => Err(Errno::BUSY.into()),
            (_, libc::SYS_truncate) => self.with_state(|_, image| Err(image.refuse_truncation())),
            // After this error, programs copy with write(2).
            (_, libc::SYS_sendfile | libc::SYS_splice | libc::SYS_copy_file_range) => {
                Err(Errno::INVAL.into())
            }
            _ if !DESCRIPTOR_CALLS.contains(&number) => Ok(Action::Continue),
            _ => match self.writable(args[0]) {
                Some(file) => self.change(number, operation, &file),
                None => Ok(Action::Continue),
            },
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

        let Some(file) = self.writable(opcode_and_fd >> 32) else { return Ok(()) };
        let fitting = self.prepare_write(file.flags & libc::O_APPEND != 0, offset, length)?;
        if fitting == length { Ok(()) } else { Err(Errno::NOSPC.into()) }
    }

    fn caller(&self) -> Caller {
        Caller(self.call.lookup.tracee.0 as u32)
    }

    /// Returns `None` for a descriptor through which the kernel refuses any change.
    fn writable(&self, fd: u64) -> Option<OpenFileInfo> {
        let file = OpenFileInfo::of(&self.call.lookup.tracee.link(fd as i32))?;
        (file.flags & libc::O_ACCMODE != libc::O_RDONLY).then_some(file)
    }

    fn with_state<T>(
        &self,
        action: impl FnOnce(&mut OpenDisk, Image<'_>) -> io::Result<T>,
    ) -> Result<T, Failure> {
        let (disk, image) = &self.call.config.disks[self.disk];
        let file = File::options().read(true).write(true).open(image).map_err(errno_of)?;

        let tracee = self.call.lookup.tracee;
        let process = tracee.status().main_thread.unwrap_or(tracee);
        let mut states = self.call.open_disks.0.borrow_mut();
        let state = states.entry((process, self.disk)).or_default();
        Ok(action(state, Image { file: &file, disk }).map_err(errno_of)?)
    }

    fn open(&self, operation: Operation, flags: i32) -> Result<Action, Failure> {
        if flags & libc::O_ACCMODE != libc::O_RDONLY {
            self.with_state(|state, _| {
                *state = OpenDisk::default();
                if flags & libc::O_TRUNC != 0 {
                    state.truncate_at_open(self.caller());
                }
                Ok(())
            })?;
        }
        Ok(Action::Rewrite(with_flags(operation, &self.call.args, flags & !(libc::O_TRUNC | OWN_PATH_FLAG))))
    }

    fn change(&self, number: c_long, operation: Operation, file: &OpenFileInfo) -> Result<Action, Failure> {
        let [_, second, third, fourth, ..] = self.call.args;
        match (operation, number) {
            (Operation::Write { is_vector, offset }, _) => self.write(is_vector, offset, file),
            (Operation::Truncate, _) => {
                self.with_state(|state, image| state.truncate(image, self.caller(), second))?;
                Ok(Action::Return(0))
            }
            (_, libc::SYS_fallocate) => {
                let mode = FallocateFlags::from_bits_retain(second as u32);
                let range = third..third.saturating_add(fourth);
                self.with_state(|state, image| state.prepare_allocation(image, mode, range))?;
                Ok(Action::Continue)
            }
            _ if second as u32 == libc::FICLONE as u32 => {
                let source = self.call.lookup.tracee.link(third as i32);
                self.with_state(|_, image| image.copy_from(Path::new(OsStr::from_bytes(&source))))?;
                Ok(Action::Return(0))
            }
            _ => Err(Errno::INVAL.into()),
        }
    }

    fn write(&self, is_vector: bool, offset: Offset, file: &OpenFileInfo) -> Result<Action, Failure> {
        let [_, buffer, count, given_offset, _, write_flags] = self.call.args;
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

        match self.prepare_write(appends, start, length)? {
            fitting if fitting == length => Ok(Action::Continue),
            _ if is_vector => Err(Errno::NOSPC.into()),
            fitting => Ok(Action::Rewrite(Rewrite { values: vec![(2, fitting)], ..Rewrite::default() })),
        }
    }

    fn prepare_write(&self, appends: bool, offset: u64, length: u64) -> Result<u64, Failure> {
        self.with_state(|state, image| {
            if appends { Err(image.refuse_append()) } else { state.prepare_write(image, offset, length) }
        })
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
