//! The seccomp filter that stops a thread at the calls in the table.

use std::io;

use libc::{BPF_JEQ, BPF_JGT, BPF_JSET, c_long, sock_filter};
use uo2cb_sys::seccomp::{ARCH_OFFSET, NUMBER_OFFSET, argument_offset, jump, load, ret};

use super::cpu::AUDIT_ARCH;
use super::disk_calls::{CLONE_REQUESTS, DESCRIPTOR_CALLS};
use super::disk_locks;
use super::syscall_table::{LAST_KNOWN, Syscall, Timeout, Wait, describe};
use crate::file_disk::BLOCK_REQUESTS;

/// If only some uses of a call matter, returns the index of the argument that tells them apart, a comparison, and
/// the operands that select a use.
fn condition(number: c_long) -> Option<(u32, u32, Vec<u32>)> {
    if let Some(Syscall::Wait(Wait { timeout: Timeout::Milliseconds(index), .. })) = describe(number) {
        return Some((index as u32, BPF_JSET, vec![u32::MAX]));
    }
    match number {
        libc::SYS_mmap => Some((3, BPF_JSET, vec![libc::MAP_SHARED as u32])),
        libc::SYS_ioctl => Some((1, BPF_JEQ, [&CLONE_REQUESTS[..], &BLOCK_REQUESTS].concat())),
        libc::SYS_fcntl => Some((1, BPF_JEQ, disk_locks::COMMANDS.into())),
        libc::SYS_prctl => Some((0, BPF_JEQ, vec![libc::PR_SET_DUMPABLE as u32])),
        libc::SYS_sendto => Some((5, BPF_JSET, vec![u32::MAX])),
        _ => None,
    }
}

pub(super) fn compile(has_shadow: bool, has_disks: bool) -> Vec<sock_filter> {
    let fail = |errno: i32| ret(libc::SECCOMP_RET_ERRNO | errno as u32);
    // The calls of a 32-bit program have other numbers, and would reach the host's files.
    let mut program = vec![
        load(ARCH_OFFSET),
        jump(BPF_JEQ, AUDIT_ARCH, 1, 0),
        ret(libc::SECCOMP_RET_KILL_PROCESS),
        load(NUMBER_OFFSET),
        jump(BPF_JGT, LAST_KNOWN as u32, 0, 1),
        fail(libc::ENOSYS),
    ];

    for number in 0..=LAST_KNOWN {
        let is_disk_call = has_disks && DESCRIPTOR_CALLS.contains(&number);
        let body = match (describe(number), condition(number)) {
            (None, _) => continue,
            (Some(call), _) if call.needs_shadow() && !has_shadow && !is_disk_call => continue,
            (Some(Syscall::Lock | Syscall::ReadDirectory), _) if !has_disks => continue,
            (Some(Syscall::Denied(errno)), _) => vec![fail(errno)],
            (Some(_), None) => vec![ret(libc::SECCOMP_RET_TRACE)],
            (Some(_), Some((argument, comparison, operands))) => {
                let mut body = vec![load(argument_offset(argument))];
                for operand in operands {
                    body.extend([jump(comparison, operand, 0, 1), ret(libc::SECCOMP_RET_TRACE)]);
                }
                body.push(ret(libc::SECCOMP_RET_ALLOW));
                body
            }
        };
        program.push(jump(BPF_JEQ, number as u32, 0, body.len() as u8));
        program.extend(body);
    }

    program.push(ret(libc::SECCOMP_RET_ALLOW));
    program
}

/// Installs the filter for this thread and its future descendants.
pub(super) fn install(program: &[sock_filter]) -> io::Result<()> {
    rustix::thread::set_no_new_privs(true)?;
    let program = libc::sock_fprog { len: program.len() as u16, filter: program.as_ptr().cast_mut() };

    // The flag is optional. Without it, older kernels slow the command down with a mitigation for speculative execution.
    for flags in [libc::SECCOMP_FILTER_FLAG_SPEC_ALLOW, 0] {
        // SAFETY: the kernel only reads `program`, whose length matches the slice.
        if unsafe { libc::syscall(libc::SYS_seccomp, libc::SECCOMP_SET_MODE_FILTER, flags, &program) } == 0 {
            return Ok(());
        }
    }
    Err(io::Error::last_os_error())
}
