//! The intercepted system calls, and the meaning of their arguments. Each `usize` here is the index of an argument.

use libc::c_long;

use super::cpu::{self, SYS_IO_PGETEVENTS, SYS_RENAMEAT};

/// The newest call that this table knows, mseal(2). A newer call may take a path, so it fails with ENOSYS.
pub(super) const LAST_KNOWN: c_long = 462;
/// The libc crate lacks these numbers.
const SYS_FCHMODAT2: c_long = 452;
const SYS_STATMOUNT: c_long = 457;
const SYS_LISTMOUNT: c_long = 458;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Follow {
    Always,
    /// A final symlink is followed only if the path ends with a slash.
    OnlyWithSlash,
    /// The call creates or removes the directory entry itself.
    Never,
}

/// The arguments that select a file.
#[derive(Clone, Copy, Debug)]
pub(super) struct Operand {
    /// A descriptor. Without one, a relative path starts in the working directory.
    pub(super) fd: Option<usize>,
    pub(super) path: Option<usize>,
    pub(super) follow: Follow,
    /// Flags such as `AT_SYMLINK_NOFOLLOW` and `AT_EMPTY_PATH`.
    pub(super) flags: Option<usize>,
}

impl Operand {
    pub(super) fn path(index: usize, follow: Follow) -> Self {
        Self { fd: None, path: Some(index), follow, flags: None }
    }

    /// A directory's descriptor, followed by a path.
    pub(super) fn at(index: usize, follow: Follow) -> Self {
        Self { fd: Some(index), ..Self::path(index + 1, follow) }
    }
}

/// What a call does with its file.
#[derive(Clone, Copy, Debug)]
#[cfg_attr(not(target_arch = "x86_64"), expect(dead_code, reason = "some variants are for legacy calls"))]
pub(super) enum Operation {
    /// The call changes nothing, and the kernel can answer it from the shadow.
    Inspect,
    Open {
        flags: usize,
    },
    Creat,
    Stat {
        buffer: usize,
    },
    Statx,
    Statfs,
    Readlink {
        buffer: usize,
    },
    Mkdir,
    Rmdir,
    Unlink,
    UnlinkAt,
    Symlink,
    Mknod {
        mode: usize,
    },
    Chmod {
        mode: usize,
    },
    Chown {
        uid: usize,
    },
    Truncate,
    Utimens,
    Sync,
    Write {
        is_vector: bool,
        offset: Offset,
    },
    /// On a shadow, the call fails with this errno.
    Refused(i32),
}

/// Where a write starts.
#[derive(Clone, Copy, Debug)]
pub(super) enum Offset {
    Current,
    Given,
    /// The offset -1 stands for the current one.
    GivenOrCurrent,
}

/// A call that waits, and that the kernel does not restart after a signal.
#[derive(Clone, Copy, Debug)]
pub(super) struct Wait {
    pub(super) timeout: Timeout,
    /// What the call returns when the timeout expires.
    pub(super) timeout_result: i64,
    /// A pointer to a signal mask that applies during the call.
    pub(super) mask: Option<usize>,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Timeout {
    Milliseconds(usize),
    Timespec(usize),
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Syscall {
    File(Operation, Operand),
    Link(Operand, Operand),
    Rename(Operand, Operand, Option<usize>),
    /// The argument is a socket address, and the next one is its length.
    SocketAddress(usize),
    Getcwd,
    Uname,
    SetHostname,
    Reboot,
    /// mount(2), with its mount point.
    Mount(Operand),
    Unmount(Operand),
    Wait(Wait),
    Semget,
    SetDumpable,
    IoSubmit,
    /// fcntl(2), with a command for a lock.
    Lock,
    /// getdents64(2).
    ReadDirectory,
    /// rt_sigreturn(2), which restores the result of the call that the handler has interrupted.
    SignalReturn,
    /// The call would bypass the tracer, so it always fails with this errno.
    Denied(i32),
}

impl Syscall {
    /// Whether the call can be left alone if the trees are mounted.
    pub(super) fn needs_shadow(self) -> bool {
        match self {
            Self::File(Operation::Statfs, _) => false,
            Self::File(_, operand) => operand.path.is_none(),
            Self::IoSubmit => true,
            _ => false,
        }
    }
}

pub(super) fn describe(number: c_long) -> Option<Syscall> {
    use Follow::{Always, Never, OnlyWithSlash};
    use Operation::*;
    use Timeout::{Milliseconds, Timespec};

    let path = Operand::path;
    let at = Operand::at;
    let at_with_flags = |flags| Operand { flags: Some(flags), ..at(0, Always) };
    let fd = |index| Operand { fd: Some(index), path: None, follow: Always, flags: None };
    let wait = |timeout, errno: i32, mask| {
        Some(Syscall::Wait(Wait { timeout, timeout_result: (-errno).into(), mask }))
    };

    let (operation, operand) = match number {
        libc::SYS_openat => (Open { flags: 2 }, at(0, Always)),

        libc::SYS_fstat => (Stat { buffer: 1 }, fd(0)),
        libc::SYS_newfstatat => (Stat { buffer: 2 }, at_with_flags(3)),
        libc::SYS_statx => (Statx, at_with_flags(2)),
        libc::SYS_statfs => (Statfs, path(0, Always)),
        libc::SYS_fstatfs => (Statfs, fd(0)),
        libc::SYS_readlinkat => (Readlink { buffer: 2 }, at(0, OnlyWithSlash)),

        libc::SYS_chdir | libc::SYS_execve | libc::SYS_listxattr => (Inspect, path(0, Always)),
        libc::SYS_llistxattr => (Inspect, path(0, OnlyWithSlash)),
        libc::SYS_faccessat => (Inspect, at(0, Always)),
        libc::SYS_faccessat2 => (Inspect, at_with_flags(3)),
        libc::SYS_execveat => (Inspect, at_with_flags(4)),
        libc::SYS_inotify_add_watch => (Inspect, path(1, Always)),

        libc::SYS_mkdirat => (Mkdir, at(0, Never)),
        libc::SYS_unlinkat => (UnlinkAt, at(0, Never)),
        libc::SYS_symlinkat => (Symlink, at(1, Never)),
        libc::SYS_mknodat => (Mknod { mode: 2 }, at(0, Never)),

        libc::SYS_fchmod => (Chmod { mode: 1 }, fd(0)),
        libc::SYS_fchmodat => (Chmod { mode: 2 }, at(0, Always)),
        SYS_FCHMODAT2 => (Chmod { mode: 2 }, at_with_flags(3)),
        libc::SYS_fchown => (Chown { uid: 1 }, fd(0)),
        libc::SYS_fchownat => (Chown { uid: 2 }, at_with_flags(4)),
        libc::SYS_truncate => (Truncate, path(0, Always)),
        libc::SYS_ftruncate => (Truncate, fd(0)),
        libc::SYS_utimensat => (Utimens, at_with_flags(3)),

        libc::SYS_write => (Write { is_vector: false, offset: Offset::Current }, fd(0)),
        libc::SYS_pwrite64 => (Write { is_vector: false, offset: Offset::Given }, fd(0)),
        libc::SYS_writev => (Write { is_vector: true, offset: Offset::Current }, fd(0)),
        libc::SYS_pwritev => (Write { is_vector: true, offset: Offset::Given }, fd(0)),
        libc::SYS_pwritev2 => (Write { is_vector: true, offset: Offset::GivenOrCurrent }, fd(0)),

        libc::SYS_fsync | libc::SYS_fdatasync => (Sync, fd(0)),

        libc::SYS_sendfile => (Refused(libc::EINVAL), fd(0)),
        libc::SYS_splice | libc::SYS_copy_file_range => (Refused(libc::EINVAL), fd(2)),
        libc::SYS_mmap => (Refused(libc::ENODEV), fd(4)),
        libc::SYS_fallocate | libc::SYS_ioctl | libc::SYS_fsetxattr | libc::SYS_fremovexattr => {
            (Refused(libc::EOPNOTSUPP), fd(0))
        }
        libc::SYS_getxattr | libc::SYS_setxattr | libc::SYS_removexattr => {
            (Refused(libc::EOPNOTSUPP), path(0, Always))
        }
        libc::SYS_lgetxattr | libc::SYS_lsetxattr | libc::SYS_lremovexattr => {
            (Refused(libc::EOPNOTSUPP), path(0, OnlyWithSlash))
        }
        libc::SYS_name_to_handle_at => {
            (Refused(libc::EOPNOTSUPP), Operand { flags: Some(4), ..at(0, OnlyWithSlash) })
        }

        libc::SYS_linkat => {
            return Some(Syscall::Link(Operand { flags: Some(4), ..at(0, OnlyWithSlash) }, at(2, Never)));
        }
        SYS_RENAMEAT => return Some(Syscall::Rename(at(0, Never), at(2, Never), None)),
        libc::SYS_renameat2 => return Some(Syscall::Rename(at(0, Never), at(2, Never), Some(4))),

        libc::SYS_epoll_pwait => return wait(Milliseconds(3), 0, Some(4)),
        libc::SYS_epoll_pwait2 => return wait(Timespec(3), 0, Some(4)),
        libc::SYS_io_getevents => return wait(Timespec(4), 0, None),
        libc::SYS_rt_sigtimedwait => return wait(Timespec(2), libc::EAGAIN, None),
        libc::SYS_semtimedop => return wait(Timespec(3), libc::EAGAIN, None),

        libc::SYS_mount => return Some(Syscall::Mount(path(1, Always))),
        libc::SYS_umount2 => return Some(Syscall::Unmount(path(0, Always))),
        // libmount then uses mount(2) and /proc/self/mountinfo.
        libc::SYS_fsopen | SYS_STATMOUNT | SYS_LISTMOUNT => return Some(Syscall::Denied(libc::ENOSYS)),

        libc::SYS_bind | libc::SYS_connect => return Some(Syscall::SocketAddress(1)),
        libc::SYS_sendto => return Some(Syscall::SocketAddress(4)),
        libc::SYS_getcwd => return Some(Syscall::Getcwd),
        libc::SYS_uname => return Some(Syscall::Uname),
        libc::SYS_sethostname => return Some(Syscall::SetHostname),
        libc::SYS_reboot => return Some(Syscall::Reboot),
        libc::SYS_semget => return Some(Syscall::Semget),
        libc::SYS_prctl => return Some(Syscall::SetDumpable),
        libc::SYS_rt_sigreturn if !cpu::KEEPS_CALL_NUMBER => return Some(Syscall::SignalReturn),
        libc::SYS_io_submit => return Some(Syscall::IoSubmit),
        libc::SYS_fcntl => return Some(Syscall::Lock),
        libc::SYS_getdents64 => return Some(Syscall::ReadDirectory),
        libc::SYS_openat2 | libc::SYS_io_uring_setup | SYS_IO_PGETEVENTS => {
            return Some(Syscall::Denied(libc::ENOSYS));
        }
        libc::SYS_chroot | libc::SYS_pivot_root => return Some(Syscall::Denied(libc::EPERM)),
        _ => return cpu::describe_legacy(number),
    };
    Some(Syscall::File(operation, operand))
}
