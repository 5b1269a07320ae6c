//! AArch64.
//!
//! x0 is both the first argument and the result of a call. Before a signal stop, the kernel forgets the call's number,
//! and already rewinds a call that it may restart. The functions for signal stops undo and redo these steps.

use libc::{c_int, c_long, user_regs_struct};
use nix::sys::ptrace;
use uo2cb_shadow_socket::Metadata;

use super::{ERESTARTNOHAND, ERESTARTSYS, NO_CALL, pair};
use crate::ptrace::action::Args;
use crate::ptrace::syscall_table::Syscall;
use crate::ptrace::tracee::Tracee;

pub(crate) const AUDIT_ARCH: u32 = 0xc000_00b7;
pub(crate) const SYS_IO_PGETEVENTS: c_long = 292;
pub(crate) const SYS_RENAMEAT: c_long = 38;
pub(crate) const LEGACY_READS: &[c_long] = &[];
/// Whether a signal stop shows the number of the call that the thread is leaving.
pub(crate) const KEEPS_CALL_NUMBER: bool = false;

/// The instruction `svc #0`, which makes the call whose number is in x8.
const SVC: [u8; 4] = 0xd400_0001_u32.to_le_bytes();
const SVC_BYTES: u64 = SVC.len() as u64;
/// The register set with the number of the current call. The kernel does not read x8 again after a stop.
const NT_ARM_SYSTEM_CALL: usize = 0x404;

#[derive(Clone, Copy)]
pub(crate) struct Registers {
    general: user_regs_struct,
    number: c_long,
    /// The value that x0 had before it received the result. `get` knows it only before the call has run.
    first_arg: u64,
}

impl Registers {
    pub(crate) fn get(tracee: Tracee) -> Option<Self> {
        let general = ptrace::getregs(tracee.pid()).ok()?;
        let number = transfer_number(libc::PTRACE_GETREGSET, tracee, 0)?;
        Some(Self { general, number, first_arg: general.regs[0] })
    }

    pub(crate) fn set(&self, tracee: Tracee) {
        let _ = ptrace::setregs(tracee.pid(), self.general);
        transfer_number(libc::PTRACE_SETREGSET, tracee, self.number);
    }

    /// Finds the call from the instructions around the program counter. Returns `None` if there is no call. The caller
    /// must know that x0 is not the result of an earlier call, which a signal handler has restored.
    pub(crate) fn get_at_signal_stop(tracee: Tracee) -> Option<Self> {
        let mut general = ptrace::getregs(tracee.pid()).ok()?;
        let number = c_long::from(general.regs[8] as c_int);
        let is_svc = |address| tracee.read(address, SVC.len()).is_ok_and(|code| code == SVC);

        if is_svc(general.pc) {
            // The kernel has rewound the call, or the thread has yet to make it. Both have the same consequences.
            let first_arg = general.regs[0];
            general.pc += SVC_BYTES;
            return Some(Self { general, number, first_arg }.with_result(ERESTARTSYS));
        }
        if !is_svc(general.pc.wrapping_sub(SVC_BYTES)) {
            return None;
        }

        Some(Self { general, number, first_arg: saved_first_arg(tracee)? })
    }

    pub(crate) fn set_at_signal_stop(&self, tracee: Tracee) {
        let is_restarted = matches!(self.result(), ERESTARTSYS | ERESTARTNOHAND);
        let registers = if is_restarted { self.rewound() } else { *self };
        let _ = ptrace::setregs(tracee.pid(), registers.general);
    }

    /// Tells the entry to a call from its exit. The kernel uses x7 for this during these two stops.
    pub(crate) fn is_entry(&self) -> bool {
        self.general.regs[7] == 0
    }

    pub(crate) fn number(&self) -> c_long {
        self.number
    }

    pub(crate) fn with_number(self, number: c_long) -> Self {
        Self { number, ..self }
    }

    pub(crate) fn args(&self) -> Args {
        let [_, x1, x2, x3, x4, x5, ..] = self.general.regs;
        [self.first_arg, x1, x2, x3, x4, x5]
    }

    pub(crate) fn with_args(mut self, args: Args) -> Self {
        self.general.regs[..args.len()].copy_from_slice(&args);
        Self { first_arg: args[0], ..self }
    }

    pub(crate) fn result(&self) -> i64 {
        self.general.regs[0] as i64
    }

    pub(crate) fn with_result(mut self, result: i64) -> Self {
        self.general.regs[0] = result as u64;
        self
    }

    /// The registers with which the thread makes this call again.
    pub(crate) fn rewound(mut self) -> Self {
        self.general.regs[0] = self.first_arg;
        self.general.pc -= SVC_BYTES;
        // Without a number, the kernel does not take the first argument for a result.
        self.with_number(NO_CALL)
    }
}

/// At a signal stop, reads the kernel's copy of the last call's first argument. Returns `None` before Linux 5.3.
///
/// `PTRACE_GET_SYSCALL_INFO` shows the copy only at a stop whose `si_code` denotes a call. /proc/PID/syscall is no
/// alternative: it needs a call number, and current kernels overwrite the copy with x0 when the tracer sets one.
fn saved_first_arg(tracee: Tracee) -> Option<u64> {
    let signal = tracee.signal_info()?;
    let mut seccomp_stop = signal;
    seccomp_stop.si_code = libc::SIGTRAP | (libc::PTRACE_EVENT_SECCOMP << 8);

    tracee.set_signal_info(&seccomp_stop);
    // SAFETY: the structure and its union hold only integers, and the kernel writes at most the given size.
    let first_arg = unsafe {
        let mut call: libc::ptrace_syscall_info = std::mem::zeroed();
        libc::ptrace(libc::PTRACE_GET_SYSCALL_INFO, tracee.0, size_of_val(&call), &raw mut call);
        (call.op == libc::PTRACE_SYSCALL_INFO_SECCOMP).then_some(call.u.seccomp.args[0])
    };
    tracee.set_signal_info(&signal);
    first_arg
}

/// Reads or writes the number of the current call, and returns it.
fn transfer_number(request: libc::c_uint, tracee: Tracee, number: c_long) -> Option<c_long> {
    let mut number = number as c_int;
    let mut vector = libc::iovec { iov_base: (&raw mut number).cast(), iov_len: size_of::<c_int>() };
    // SAFETY: the kernel accesses only `vector` and the integer that it describes.
    let result = unsafe { libc::ptrace(request, tracee.0, NT_ARM_SYSTEM_CALL, &raw mut vector) };
    (result == 0).then_some(number.into())
}

/// The words of `struct stat` between the inode number and the size.
pub(crate) fn stat_words(metadata: &Metadata) -> [u64; 4] {
    [pair(metadata.mode, metadata.links), pair(metadata.uid, metadata.gid), 0, 0]
}

/// This CPU has only the newer variants of open(2) and its like.
pub(crate) fn describe_legacy(_: c_long) -> Option<Syscall> {
    None
}
