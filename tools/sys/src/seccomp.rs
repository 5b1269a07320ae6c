//! The instructions of a seccomp filter.

use libc::sock_filter;

/// The offset of the system call's number in `struct seccomp_data`.
pub const NUMBER_OFFSET: u32 = 0;
/// The offset of the `AUDIT_ARCH_` value.
pub const ARCH_OFFSET: u32 = 4;

/// Returns the offset of the low 32 bits of an argument. They come first, because x86_64 and aarch64 are
/// little-endian.
pub const fn argument_offset(index: u32) -> u32 {
    16 + 8 * index
}

/// Loads 32 bits of `struct seccomp_data`.
pub const fn load(offset: u32) -> sock_filter {
    sock_filter { code: (libc::BPF_LD | libc::BPF_W | libc::BPF_ABS) as u16, jt: 0, jf: 0, k: offset }
}

/// Compares the loaded value with `operand`, and skips `if_true` or `if_false` instructions.
pub const fn jump(comparison: u32, operand: u32, if_true: u8, if_false: u8) -> sock_filter {
    sock_filter {
        code: (libc::BPF_JMP | comparison | libc::BPF_K) as u16,
        jt: if_true,
        jf: if_false,
        k: operand,
    }
}

/// Ends the filter with a `SECCOMP_RET_` action.
pub const fn ret(action: u32) -> sock_filter {
    sock_filter { code: (libc::BPF_RET | libc::BPF_K) as u16, jt: 0, jf: 0, k: action }
}
