//! x86-64.

use libc::{c_long, user_regs_struct};
use nix::sys::ptrace;
use uo2cb_shadow_socket::Metadata;

use super::pair;
use crate::ptrace::action::Args;
use crate::ptrace::syscall_table::{Follow, Operand, Operation, Syscall, Timeout, Wait};
use crate::ptrace::tracee::Tracee;

pub(crate) const AUDIT_ARCH: u32 = 0xc000_003e;
pub(crate) const SYS_IO_PGETEVENTS: c_long = 333;
pub(crate) const SYS_RENAMEAT: c_long = libc::SYS_renameat;
/// The legacy calls that read from their first argument, a descriptor.
pub(crate) const LEGACY_READS: &[c_long] = &[libc::SYS_getdents];
/// Whether a signal stop shows the number of the call that the thread is leaving.
pub(crate) const KEEPS_CALL_NUMBER: bool = true;
/// The length of the `syscall` instruction.
const SYSCALL_BYTES: u64 = 2;

#[derive(Clone, Copy)]
pub(crate) struct Registers(user_regs_struct);

impl Registers {
    pub(crate) fn get(tracee: Tracee) -> Option<Self> {
        ptrace::getregs(tracee.pid()).ok().map(Self)
    }

    pub(crate) fn set(&self, tracee: Tracee) {
        let _ = ptrace::setregs(tracee.pid(), self.0);
    }

    pub(crate) fn get_at_signal_stop(tracee: Tracee) -> Option<Self> {
        Self::get(tracee)
    }

    pub(crate) fn set_at_signal_stop(&self, tracee: Tracee) {
        self.set(tracee);
    }

    /// Tells the entry to a call from its exit.
    pub(crate) fn is_entry(&self) -> bool {
        self.result() == -i64::from(libc::ENOSYS)
    }

    pub(crate) fn number(&self) -> c_long {
        self.0.orig_rax as c_long
    }

    pub(crate) fn with_number(self, number: c_long) -> Self {
        Self(user_regs_struct { orig_rax: number as u64, ..self.0 })
    }

    pub(crate) fn args(&self) -> Args {
        [self.0.rdi, self.0.rsi, self.0.rdx, self.0.r10, self.0.r8, self.0.r9]
    }

    pub(crate) fn with_args(self, [rdi, rsi, rdx, r10, r8, r9]: Args) -> Self {
        Self(user_regs_struct { rdi, rsi, rdx, r10, r8, r9, ..self.0 })
    }

    pub(crate) fn result(&self) -> i64 {
        self.0.rax as i64
    }

    pub(crate) fn with_result(self, result: i64) -> Self {
        Self(user_regs_struct { rax: result as u64, ..self.0 })
    }

    /// The registers with which the thread makes this call again.
    pub(crate) fn rewound(self) -> Self {
        Self(user_regs_struct { rax: self.0.orig_rax, rip: self.0.rip - SYSCALL_BYTES, ..self.0 })
    }
}

/// The words of `struct stat` between the inode number and the size.
pub(crate) fn stat_words(metadata: &Metadata) -> [u64; 4] {
    [metadata.links.into(), pair(metadata.mode, metadata.uid), metadata.gid.into(), 0]
}

/// Describes the calls that newer CPUs have only in a variant such as openat(2).
pub(crate) fn describe_legacy(number: c_long) -> Option<Syscall> {
    use Follow::{Always, Never, OnlyWithSlash};
    use Operation::*;
    let path = Operand::path;

    let (operation, operand) = match number {
        libc::SYS_open => (Open { flags: 1 }, path(0, Always)),
        libc::SYS_creat => (Creat, path(0, Always)),
        libc::SYS_stat => (Stat { buffer: 1 }, path(0, Always)),
        libc::SYS_lstat => (Stat { buffer: 1 }, path(0, OnlyWithSlash)),
        libc::SYS_readlink => (Readlink { buffer: 1 }, path(0, OnlyWithSlash)),
        libc::SYS_access => (Inspect, path(0, Always)),
        libc::SYS_mkdir => (Mkdir, path(0, Never)),
        libc::SYS_rmdir => (Rmdir, path(0, Never)),
        libc::SYS_unlink => (Unlink, path(0, Never)),
        libc::SYS_symlink => (Symlink, path(1, Never)),
        libc::SYS_mknod => (Mknod { mode: 1 }, path(0, Never)),
        libc::SYS_chmod => (Chmod { mode: 1 }, path(0, Always)),
        libc::SYS_chown => (Chown { uid: 1 }, path(0, Always)),
        libc::SYS_lchown => (Chown { uid: 1 }, path(0, OnlyWithSlash)),
        libc::SYS_utime | libc::SYS_utimes => (Refused(libc::EOPNOTSUPP), path(0, Always)),
        libc::SYS_futimesat => (Refused(libc::EOPNOTSUPP), Operand::at(0, Always)),

        libc::SYS_link => return Some(Syscall::Link(path(0, OnlyWithSlash), path(1, Never))),
        libc::SYS_rename => return Some(Syscall::Rename(path(0, Never), path(1, Never), None)),
        libc::SYS_epoll_wait => {
            let wait = Wait { timeout: Timeout::Milliseconds(3), timeout_result: 0, mask: None };
            return Some(Syscall::Wait(wait));
        }
        _ => return None,
    };
    Some(Syscall::File(operation, operand))
}
