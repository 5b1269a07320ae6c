//! Probe operations on file descriptors. Operations refer to a descriptor by the name that it got when it was opened.

use std::os::fd::{AsRawFd as _, OwnedFd};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{self, AtFlags, CWD, FallocateFlags, Mode, SeekFrom};
use rustix::io::IoSlice;
use rustix::mm::{MapFlags, ProtFlags};
use rustix::pipe::{SpliceFlags, pipe, splice};
use rustix::{io, mm, process, termios};

use super::args::Args;
use super::path_ops::no_data;
use super::stat::describe;
use super::{Failure, OpResult, Probe, flags, readdir};
use crate::op_escaping::escape;

impl Probe {
    fn descriptor(&self, args: &mut Args<'_>) -> Result<&OwnedFd, Failure> {
        self.descriptors.get(args.token()?).ok_or(Failure::Invalid)
    }

    fn keep(&mut self, name: &str, file: OwnedFd) -> OpResult {
        self.descriptors.insert(name.to_owned(), file);
        Ok(String::new())
    }

    /// Passes unknown verbs on to `descriptor_verb`.
    pub(super) fn open_verb(&mut self, verb: &str, args: &mut Args<'_>) -> OpResult {
        match verb {
            "open" => {
                let name = args.token()?;
                let path = args.path()?;
                let flags = flags::open(args.token()?)?;
                self.keep(name, fs::openat(CWD, path, flags, args.mode(0o644)?)?)
            }
            "openat" => {
                let directory = self.descriptor(args)?;
                let name = args.token()?;
                let path = args.path()?;
                let flags = flags::open(args.token()?)?;
                let file = fs::openat(directory, path, flags, Mode::from_raw_mode(0o644))?;
                self.keep(name, file)
            }
            "close" => self.descriptors.remove(args.token()?).map(|_| String::new()).ok_or(Failure::Invalid),
            "pipe" => {
                let (reader, writer) = pipe()?;
                self.keep(args.token()?, reader)?;
                self.keep(args.token()?, writer)
            }
            // `dup-to FD NUMBER`: duplicates FD to the lowest free number that is at least NUMBER. The copy
            // stays open.
            "dup-to" => {
                let name = args.token()?;
                let file = self.descriptors.get(name).ok_or(Failure::Invalid)?;
                let copy = io::fcntl_dupfd_cloexec(file, args.number()?)?;
                let number = copy.as_raw_fd().to_string();
                self.keep(&format!("{name}-copy"), copy)?;
                Ok(number)
            }
            "symlinkat" => {
                let target = args.path()?;
                no_data(fs::symlinkat(target, self.descriptor(args)?, args.path()?))
            }
            _ => self.descriptor_verb(verb, args),
        }
    }

    /// Executes a verb whose first argument names a descriptor.
    fn descriptor_verb(&self, verb: &str, args: &mut Args<'_>) -> OpResult {
        let file = self.descriptor(args)?;
        match verb {
            "read" => {
                let mut buffer = vec![0; args.number()?];
                let count = io::read(file, &mut buffer[..])?;
                Ok(escape(&buffer[..count]))
            }
            "pread" => {
                let offset = args.number::<i64>()?;
                let mut buffer = vec![0; args.number()?];
                let count = io::pread(file, &mut buffer[..], offset as u64)?;
                Ok(escape(&buffer[..count]))
            }
            // Reads a region's configfs attribute `dev` with a single read(2).
            "read-dev" => {
                let mut text = [0; 4096];
                let count = io::read(file, &mut text[..])?;
                Ok(self.normalize_device(&text[..count]))
            }
            "write" => Ok(io::write(file, &args.bytes()?)?.to_string()),
            "pwrite" => {
                let offset = args.number::<i64>()?;
                Ok(io::pwrite(file, &args.bytes()?, offset as u64)?.to_string())
            }
            "writev" => {
                let parts = args.rest()?;
                let slices: Vec<IoSlice<'_>> = parts.iter().map(|part| IoSlice::new(part)).collect();
                Ok(io::writev(file, &slices)?.to_string())
            }
            // `putfd FD OTHER`: writes the descriptor number of OTHER to FD. The result omits the byte count,
            // because the number of digits varies.
            "putfd" => {
                let number = self.descriptor(args)?.as_raw_fd();
                no_data(io::write(file, format!("{number}\n").as_bytes()).map(drop))
            }
            "lseek" => seek(file, args),
            "fstat" => Ok(describe(&fs::fstat(file)?)),
            "fsync" => no_data(fs::fsync(file)),
            "fdatasync" => no_data(fs::fdatasync(file)),
            "fchdir" => no_data(process::fchdir(file)),
            "ftruncate" => no_data(fs::ftruncate(file, args.number::<i64>()? as u64)),
            "fallocate" => {
                no_data(fs::fallocate(file, FallocateFlags::empty(), args.number()?, args.number()?))
            }
            "fchmod" => no_data(fs::fchmod(file, args.mode(0)?)),
            "mmap" => map_and_unmap(file, args),
            "ioctl" => match args.token()? {
                "FIONREAD" => Ok(io::ioctl_fionread(file)?.to_string()),
                "TCGETS" => no_data(termios::tcgetattr(file).map(drop)),
                _ => Err(Failure::Invalid),
            },
            // Returns the events that are ready right now, as a bit mask.
            "poll" => {
                let mut files = [PollFd::new(file, PollFlags::IN | PollFlags::OUT | PollFlags::PRI)];
                poll(&mut files, Some(&Timespec { tv_sec: 0, tv_nsec: 0 }))?;
                Ok(format!("{:x}", files[0].revents().bits()))
            }
            "flock" => no_data(fs::flock(file, flags::lock(args.token()?)?)),
            "lock" => no_data(fs::fcntl_lock(file, flags::lock(args.token()?)?)),
            "sendfile" => Ok(fs::sendfile(self.descriptor(args)?, file, None, args.number()?)?.to_string()),
            "splice" => {
                let to = self.descriptor(args)?;
                Ok(splice(file, None, to, None, args.number()?, SpliceFlags::NONBLOCK)?.to_string())
            }
            "copy" => {
                let to = self.descriptor(args)?;
                Ok(fs::copy_file_range(file, None, to, None, args.number()?)?.to_string())
            }
            "mkdirat" => no_data(fs::mkdirat(file, args.path()?, Mode::from_raw_mode(0o777))),
            "unlinkat" => no_data(fs::unlinkat(file, args.path()?, AtFlags::empty())),
            "rmdirat" => no_data(fs::unlinkat(file, args.path()?, AtFlags::REMOVEDIR)),
            // One getdents64(2) with a buffer of this size.
            "getdents" => Ok(readdir::fetch(file, args.number()?)?.join(" ")),
            _ => Err(Failure::Invalid),
        }
    }
}

fn seek(file: &OwnedFd, args: &mut Args<'_>) -> OpResult {
    let offset = args.number::<i64>()?;
    let position = match args.token()? {
        "SET" => SeekFrom::Start(offset as u64),
        "CUR" => SeekFrom::Current(offset),
        "END" => SeekFrom::End(offset),
        "DATA" => SeekFrom::Data(offset as u64),
        "HOLE" => SeekFrom::Hole(offset as u64),
        _ => return Err(Failure::Invalid),
    };
    Ok(fs::seek(file, position)?.to_string())
}

fn map_and_unmap(file: &OwnedFd, args: &mut Args<'_>) -> OpResult {
    let flags = match args.token()? {
        "shared" => MapFlags::SHARED,
        "private" => MapFlags::PRIVATE,
        _ => return Err(Failure::Invalid),
    };

    let length = 4096;
    // SAFETY: the kernel chooses the address, so the mapping replaces no existing memory.
    let address = unsafe { mm::mmap(std::ptr::null_mut(), length, ProtFlags::READ, flags, file, 0) }?;
    // SAFETY: this unmaps exactly the mapping created above, and nothing refers to it.
    no_data(unsafe { mm::munmap(address, length) })
}
