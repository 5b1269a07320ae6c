//! Duplicates a file descriptor of another process's thread with pidfd_getfd(2).

use std::fs::read_to_string;
use std::os::fd::OwnedFd;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{CWD, Mode, OFlags, fcntl_getfl, openat};
use rustix::io::Errno;
use rustix::process::{Pid, PidfdFlags, PidfdGetfdFlags, geteuid, pidfd_getfd, pidfd_open};

use crate::device::OpenError;

/// `PIDFD_THREAD` (Linux 6.9) makes the pidfd refer to one thread instead of its process.
const PIDFD_THREAD: PidfdFlags = PidfdFlags::from_bits_retain(libc::O_EXCL.unsigned_abs());

const KCMP_FILES: libc::c_int = 2;

/// A thread that has made a request containing a file descriptor number. The number refers to a file that the
/// thread has open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Holder {
    /// The thread ID in the PID namespace of the process that receives the request. The ID is looked up in
    /// /proc, which must therefore belong to that namespace.
    pub thread: u32,
    /// The file system UID with which the thread made the request.
    pub uid: u32,
}

/// A duplicate of a `Holder`'s file descriptor, or an `O_PATH` descriptor for the same file.
#[derive(Debug)]
pub(crate) struct DuplicatedFd {
    pub(crate) fd: OwnedFd,
    /// Whether the holder runs as the same user as this process, and so may access whatever this process can.
    pub(crate) same_user: bool,
}

impl Holder {
    /// Duplicates the file descriptor. All checks use the duplicate, so the holder cannot swap the file after
    /// a check.
    ///
    /// The holder counts as the same user only if all its UIDs equal the effective UID of this process. This
    /// keeps another user from gaining access by tricking a set-user-ID program into making the request.
    ///
    /// A holder that runs as another user gains no new access, because its descriptor must already be open
    /// for reading and writing.
    pub(crate) fn duplicate(self, descriptor: i32) -> Result<DuplicatedFd, OpenError> {
        let thread = i32::try_from(self.thread).ok().and_then(Pid::from_raw);
        let thread = thread.ok_or(OpenError::BadDescriptor)?;
        if descriptor < 0 {
            return Err(OpenError::BadDescriptor);
        }

        let handle = ThreadHandle::open(thread)?;
        let same_user = handle.is_same_user(self.uid)?;
        let duplicate = handle.duplicate(descriptor);

        // If the thread is still alive, its ID was not reused, so the UID check and the duplicate above refer
        // to the right thread.
        handle.check_alive()?;

        match duplicate {
            Ok(fd) => {
                let flags = fcntl_getfl(&fd)?;
                if flags.contains(OFlags::PATH) {
                    return Err(OpenError::BadDescriptor);
                }
                if !same_user && flags & OFlags::RWMODE != OFlags::RDWR {
                    return Err(OpenError::NotForWriting);
                }
                Ok(DuplicatedFd { fd, same_user })
            }
            Err(Errno::BADF) => Err(OpenError::BadDescriptor),
            // The kernel is too old for pidfd_getfd(2), or Yama denies ptrace access. For the same user,
            // opening the file through /proc is sufficient.
            Err(_) if same_user => Ok(DuplicatedFd { fd: handle.open_path_fd(descriptor)?, same_user }),
            Err(errno) => Err(OpenError::NotCopied(errno)),
        }
    }
}

/// A handle that detects whether a thread has exited. After the exit, the thread's ID may be reused.
struct ThreadHandle {
    /// A pidfd for the thread or its process, or `None` if pidfds are unavailable. Without a pidfd, reuse of
    /// the thread ID cannot be detected, and the code relies on the thread staying blocked in its system
    /// call.
    pidfd: Option<OwnedFd>,
    proc_dir: String,
    /// `Ok` if `pidfd` gives access to the thread's file descriptor table.
    fd_table: Result<(), Errno>,
}

impl ThreadHandle {
    fn open(thread: Pid) -> Result<Self, OpenError> {
        let tid = thread.as_raw_nonzero();
        match pidfd_open(thread, PIDFD_THREAD) {
            Ok(pidfd) => Ok(Self { pidfd: Some(pidfd), proc_dir: format!("/proc/{tid}"), fd_table: Ok(()) }),
            // The kernel does not support `PIDFD_THREAD`.
            Err(Errno::INVAL) => Self::open_through_process(thread),
            // The kernel is older than 5.3, or a seccomp filter blocks pidfd_open(2).
            Err(errno @ (Errno::NOSYS | Errno::PERM)) => {
                Ok(Self { pidfd: None, proc_dir: format!("/proc/{tid}"), fd_table: Err(errno) })
            }
            Err(errno) => Err(errno.into()),
        }
    }

    /// Uses a pidfd of the thread's process. That pidfd can duplicate a descriptor only if the thread shares
    /// the process's file descriptor table.
    fn open_through_process(thread: Pid) -> Result<Self, OpenError> {
        let tid = thread.as_raw_nonzero();
        let status = read_status(&format!("/proc/{tid}"))?;
        let tgid = field(&status, "Tgid:").and_then(|number| number.trim().parse().ok());
        let process = tgid.and_then(Pid::from_raw).ok_or(OpenError::Failed(Errno::SRCH))?;

        let pidfd = Some(pidfd_open(process, PidfdFlags::empty())?);
        let proc_dir = format!("/proc/{}/task/{tid}", process.as_raw_nonzero());
        let fd_table = if process == thread { Ok(()) } else { check_shared_fd_table(process, thread) };
        Ok(Self { pidfd, proc_dir, fd_table })
    }

    /// Returns whether all UIDs of the thread equal the effective UID of this process. Fails if the thread's
    /// file system UID differs from `request_uid`.
    fn is_same_user(&self, request_uid: u32) -> Result<bool, OpenError> {
        let status = read_status(&self.proc_dir)?;
        let line = field(&status, "Uid:").unwrap_or_default();
        let uids: Vec<u32> = line.split_whitespace().filter_map(|uid| uid.parse().ok()).collect();

        // The file system UID comes last.
        if uids.last() != Some(&request_uid) {
            return Err(OpenError::Failed(Errno::SRCH));
        }
        Ok(uids.iter().all(|uid| *uid == geteuid().as_raw()))
    }

    fn duplicate(&self, descriptor: i32) -> Result<OwnedFd, Errno> {
        match self.fd_table {
            Ok(()) => {
                let pidfd = self.pidfd.as_ref().ok_or(Errno::NOSYS)?;
                pidfd_getfd(pidfd, descriptor, PidfdGetfdFlags::empty())
            }
            Err(errno) => Err(errno),
        }
    }

    /// Opens the file behind the descriptor with `O_PATH`, without copying the descriptor itself.
    fn open_path_fd(&self, descriptor: i32) -> Result<OwnedFd, OpenError> {
        let path = format!("{}/fd/{descriptor}", self.proc_dir);
        let fd = match openat(CWD, path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty()) {
            Ok(fd) => fd,
            Err(Errno::NOENT) => return Err(OpenError::BadDescriptor),
            Err(errno) => return Err(errno.into()),
        };

        let fdinfo = read_to_string(format!("{}/fdinfo/{descriptor}", self.proc_dir)).map_err(proc_error)?;
        let flags = field(&fdinfo, "flags:").and_then(|flags| u32::from_str_radix(flags.trim(), 8).ok());
        if flags.is_none_or(|flags| OFlags::from_bits_retain(flags).contains(OFlags::PATH)) {
            return Err(OpenError::BadDescriptor);
        }

        self.check_alive()?;
        Ok(fd)
    }

    fn check_alive(&self) -> Result<(), OpenError> {
        let Some(pidfd) = &self.pidfd else { return Ok(()) };
        match poll(&mut [PollFd::new(pidfd, PollFlags::IN)], Some(&Timespec::default())) {
            Ok(0) => Ok(()),
            Ok(_) => Err(OpenError::Failed(Errno::SRCH)),
            Err(errno) => Err(errno.into()),
        }
    }
}

fn check_shared_fd_table(one: Pid, other: Pid) -> Result<(), Errno> {
    let (one, other) = (one.as_raw_nonzero().get(), other.as_raw_nonzero().get());
    // SAFETY: the call takes five integers and no pointers. `KCMP_FILES` ignores the last two.
    match unsafe { libc::syscall(libc::SYS_kcmp, one, other, KCMP_FILES, 0, 0) } {
        0 => Ok(()),
        -1 => Err(Errno::from_io_error(&std::io::Error::last_os_error()).unwrap_or(Errno::PERM)),
        _ => Err(Errno::OPNOTSUPP),
    }
}

fn field<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    text.lines().find_map(|line| line.strip_prefix(name))
}

/// The file contains the thread's name, which need not be valid UTF-8.
fn read_status(proc_dir: &str) -> Result<String, OpenError> {
    let status = std::fs::read(format!("{proc_dir}/status")).map_err(proc_error)?;
    Ok(String::from_utf8_lossy(&status).into_owned())
}

fn proc_error(error: std::io::Error) -> OpenError {
    match Errno::from_io_error(&error) {
        None | Some(Errno::NOENT) => OpenError::Failed(Errno::SRCH),
        Some(errno) => OpenError::Failed(errno),
    }
}
