//! What differs between CPUs: the registers, the layout of `struct stat`, and some system calls.
//!
//! Each CPU's module has the same interface. Its `Registers` describe one system call, with its number, arguments and
//! result. The entry to a call, its exit and a seccomp stop use `get` and `set`. The stops on a thread's way back to
//! user space, such as the stop for a signal, use `get_at_signal_stop` and `set_at_signal_stop`.

#[cfg(target_arch = "aarch64")]
mod aarch64;
#[cfg(target_arch = "x86_64")]
mod x86_64;

#[cfg(target_arch = "aarch64")]
pub(super) use aarch64::*;
#[cfg(target_arch = "x86_64")]
pub(super) use x86_64::*;

/// The kernel's internal results. After the first, `SA_RESTART` decides whether a call is restarted. After the second,
/// it is restarted if no handler runs.
pub(super) const ERESTARTSYS: i64 = -512;
pub(super) const ERESTARTNOHAND: i64 = -514;
/// With this number, the kernel skips a call that it is entering, and does not restart one that it is leaving.
pub(super) const NO_CALL: libc::c_long = -1;

/// Joins two 32-bit fields of a structure.
pub(super) fn pair(low: u32, high: u32) -> u64 {
    u64::from(low) | u64::from(high) << 32
}
