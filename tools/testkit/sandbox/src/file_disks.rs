//! Keeps the size of the `--device` disks that are regular files, by intercepting the calls that could change it.
//!
//! Only a sandbox with such a disk has these rules, because they send every write(2) through init.

use std::fs::{self, File};
use std::os::fd::OwnedFd;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use libc::c_long;
use rustix::fs::CWD;
use rustix::io::Errno;
use uo2cb_sys::fixed_size::{self, Answer, CLONE_REQUESTS, DESCRIPTOR_CALLS};
use uo2cb_sys::procfs::fd_path;
use uo2cb_sys::statx::{self, FileId};

use crate::disk_images::Disk;
use crate::isolation::syscall_errno::errno;
use crate::statfs::{Action, Call, Location, Outcome, Resolver, Rule};

/// The calls that open a path, with the index of the path. The flags follow it.
const OPEN_CALLS: &[(c_long, usize)] = &[
    (libc::SYS_openat, 1),
    #[cfg(target_arch = "x86_64")]
    (libc::SYS_open, 0),
];
/// The other calls that truncate a path, which is their first argument.
const PATH_CALLS: &[c_long] = &[
    libc::SYS_truncate,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_creat,
];
/// The limit for a write that init performs. A write may be short.
const MAX_WRITE_BYTES: u64 = 64 << 20;
/// The alignment of a buffer that direct I/O can require.
const BUFFER_ALIGNMENT: usize = 4096;

/// Each disk's mount in /dev, with an `O_PATH` descriptor. The image's own path leads to another mount.
pub(crate) struct FileDisks(Vec<(FileId, OwnedFd)>);

impl FileDisks {
    pub(crate) fn of(disks: &[Disk]) -> Result<Self, Errno> {
        let open = |path: PathBuf| {
            let file = statx::open(CWD, path, rustix::fs::OFlags::empty())?;
            Ok((FileId::of(&file)?, file))
        };
        let paths = disks.iter().map(|disk| Path::new("/dev").join(&disk.name));
        Ok(Self(paths.filter(|path| path.is_file()).map(open).collect::<Result<_, Errno>>()?))
    }

    pub(crate) fn rules(&self) -> Vec<Rule> {
        if self.0.is_empty() {
            return Vec::new();
        }
        let rule = |call| Rule::new(call, Action::Notify);

        let calls = DESCRIPTOR_CALLS.iter().map(|(call, _)| call).chain(PATH_CALLS);
        let mut rules: Vec<_> =
            calls.filter(|call| **call != libc::SYS_ioctl).map(|call| rule(*call)).collect();
        rules.extend(CLONE_REQUESTS.map(|request| rule(libc::SYS_ioctl).when(1, request)));
        for (call, path) in OPEN_CALLS {
            rules.push(rule(*call).when_set(*path as u32 + 1, libc::O_TRUNC as u32));
        }
        rules
    }

    /// Returns `None` for a call that [`rules`](Self::rules) has not selected.
    pub(crate) fn examine(&self, resolver: &Resolver, call: &Call) -> Option<Result<Outcome, Errno>> {
        let number = c_long::from(call.number);
        if number == libc::SYS_ioctl && !CLONE_REQUESTS.contains(&(call.arguments[1] as u32)) {
            return None;
        }
        let at = |path: usize| {
            let dir = if path == 0 { libc::AT_FDCWD } else { call.arguments[0] as i32 };
            match resolver.locate(call.thread, dir, &call.path(path).ok()?) {
                Ok(Location::Outside(file)) => self.find(FileId::of(file).ok()?),
                _ => None,
            }
        };

        let outcome = if let Some(fd) = fixed_size::descriptor(number, &call.arguments) {
            let file = FileId::at(resolver.proc(), format!("{}/fd/{fd}", call.thread));
            file.ok().and_then(|file| self.find(file)).map(|disk| keep_size(call, &disk))
        } else if let Some((_, path)) = OPEN_CALLS.iter().find(|(open, _)| *open == number) {
            at(*path).map(|disk| open(&disk, call.arguments[path + 1] as i32))
        } else if number == libc::SYS_truncate {
            at(0).map(|disk| keep_size(call, &disk))
        } else if PATH_CALLS.contains(&number) {
            at(0).map(|disk| open(&disk, libc::O_WRONLY))
        } else {
            return None;
        };
        Some(outcome.unwrap_or(Ok(Outcome::Continue)))
    }

    /// If `file` is one of the disks, returns a path to it.
    fn find(&self, file: FileId) -> Option<PathBuf> {
        // The disk's mount has another ID in a mount namespace that the command has created.
        let is_disk =
            |disk: &FileId| disk.same_object(&file) && (disk.mount == file.mount || file.mount_root);
        self.0.iter().find(|(disk, _)| is_disk(disk)).map(|(_, fd)| fd_path(fd))
    }
}

/// Opens the disk for the caller, without `O_TRUNC`.
fn open(disk: &Path, flags: i32) -> Result<Outcome, Errno> {
    let exclusive = libc::O_CREAT | libc::O_EXCL;
    if flags & exclusive == exclusive || flags & libc::O_PATH != 0 {
        return Ok(Outcome::Continue);
    }

    let mode = flags & libc::O_ACCMODE;
    let mut options = File::options();
    options.read(mode != libc::O_WRONLY).write(mode != libc::O_RDONLY);
    let file = options.custom_flags(flags & !(libc::O_TRUNC | libc::O_CREAT | libc::O_NOFOLLOW)).open(disk);
    Ok(Outcome::Opened { file: file.map_err(errno)?.into(), flags })
}

fn keep_size(call: &Call, disk: &Path) -> Result<Outcome, Errno> {
    let size = fs::metadata(disk).map_err(errno)?.len();
    match fixed_size::answer(call.thread as i32, call.number.into(), &call.arguments, size) {
        Answer::Continue => Ok(Outcome::Continue),
        Answer::Skip => Ok(Outcome::Done),
        Answer::Fail(errno) => Err(errno),
        Answer::Shorten(length) => write(call, length.min(MAX_WRITE_BYTES) as usize),
    }
}

/// Performs the caller's write(2) or pwrite(2) with another length.
fn write(call: &Call, length: usize) -> Result<Outcome, Errno> {
    let mut buffer = vec![0; length + BUFFER_ALIGNMENT];
    let start = buffer.as_ptr().align_offset(BUFFER_ALIGNMENT);
    let data = &mut buffer[start..][..length];
    call.read(1, data)?;

    let file = File::from(call.copy_descriptor(call.arguments[0] as i32)?);
    let written = if c_long::from(call.number) == libc::SYS_write {
        rustix::io::write(&file, data)?
    } else {
        file.write_at(data, call.arguments[3]).map_err(errno)?
    };
    Ok(Outcome::Returns(written as i64))
}
