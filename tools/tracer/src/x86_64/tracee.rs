//! Access to a stopped thread: its registers, its memory and its entries in /proc.

use std::fs::File;
use std::io;
use std::mem::MaybeUninit;
use std::os::unix::fs::FileExt;

use libc::{c_int, c_uint, user_regs_struct};
use rustix::io::Errno;
use uo2cb_sys::procfs;

use super::action::{Args, Failure};

const PAGE_BYTES: u64 = 4096;
/// Most paths are shorter than this, and reading less is faster.
const FIRST_READ_BYTES: u64 = 256;

pub(super) type Registers = user_regs_struct;

pub(super) fn args(registers: &Registers) -> Args {
    [registers.rdi, registers.rsi, registers.rdx, registers.r10, registers.r8, registers.r9]
}

pub(super) fn set_args(registers: &mut Registers, args: Args) {
    [registers.rdi, registers.rsi, registers.rdx, registers.r10, registers.r8, registers.r9] = args;
}

/// A traced thread. SIGKILL can end a stop at any time, and waitpid(2) then reports the exit. The methods that
/// change the thread therefore ignore errors.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) struct Tracee(pub(super) libc::pid_t);

impl Tracee {
    pub(super) fn registers(self) -> Option<Registers> {
        let mut registers = MaybeUninit::<Registers>::uninit();
        // SAFETY: the kernel fills in the whole structure if the call succeeds.
        unsafe {
            let result = libc::ptrace(libc::PTRACE_GETREGS, self.0, 0usize, registers.as_mut_ptr());
            if result == 0 { Some(registers.assume_init()) } else { None }
        }
    }

    pub(super) fn set_registers(self, registers: &Registers) {
        // SAFETY: the kernel only reads the structure.
        unsafe { libc::ptrace(libc::PTRACE_SETREGS, self.0, 0usize, std::ptr::from_ref(registers)) };
    }

    /// Ends the stop with `PTRACE_CONT`, `PTRACE_SYSCALL` or `PTRACE_LISTEN`.
    pub(super) fn resume(self, request: c_uint, signal: c_int) {
        // SAFETY: these requests take no pointers.
        unsafe { libc::ptrace(request, self.0, 0usize, signal as usize) };
    }

    /// The new thread of a fork event, or the former ID of the thread in an exec event.
    pub(super) fn event_thread(self) -> Option<Self> {
        let mut message: libc::c_ulong = 0;
        // SAFETY: the kernel writes one `unsigned long`.
        let result = unsafe { libc::ptrace(libc::PTRACE_GETEVENTMSG, self.0, 0usize, &raw mut message) };
        (result == 0).then_some(Self(message as libc::pid_t))
    }

    pub(super) fn kill(self) {
        // SAFETY: the call takes no pointers. The ID cannot have been reused, because the thread is not reaped yet.
        unsafe { libc::syscall(libc::SYS_tkill, self.0, libc::SIGKILL) };
    }

    pub(super) fn read(self, address: u64, length: usize) -> Result<Vec<u8>, Failure> {
        let mut data = vec![0; length];
        let local = libc::iovec { iov_base: data.as_mut_ptr().cast(), iov_len: length };
        let remote = libc::iovec { iov_base: address as *mut _, iov_len: length };
        // SAFETY: the kernel writes at most `length` bytes to `data`.
        let count = unsafe { libc::process_vm_readv(self.0, &local, 1, &remote, 1, 0) };
        self.check_transfer(count, length, |memory| memory.read_exact_at(&mut data, address))?;
        Ok(data)
    }

    pub(super) fn write(self, address: u64, data: &[u8]) -> Result<(), Failure> {
        let local = libc::iovec { iov_base: data.as_ptr().cast_mut().cast(), iov_len: data.len() };
        let remote = libc::iovec { iov_base: address as *mut _, iov_len: data.len() };
        // SAFETY: the kernel only reads `data`.
        let count = unsafe { libc::process_vm_writev(self.0, &local, 1, &remote, 1, 0) };
        self.check_transfer(count, data.len(), |memory| memory.write_all_at(data, address))
    }

    /// Older seccomp profiles deny process_vm_readv(2). `retry` then repeats the transfer through /proc.
    fn check_transfer(
        self,
        count: isize,
        length: usize,
        retry: impl FnOnce(&File) -> io::Result<()>,
    ) -> Result<(), Failure> {
        if count == length as isize {
            return Ok(());
        }
        if count >= 0
            || !matches!(io::Error::last_os_error().raw_os_error(), Some(libc::EPERM | libc::ENOSYS))
        {
            return Err(Errno::FAULT.into());
        }
        let memory = File::options().read(true).write(true).open(format!("/proc/{}/mem", self.0));
        retry(&memory.map_err(|_| Failure::Unreadable)?).map_err(|_| Errno::FAULT.into())
    }

    pub(super) fn read_words(self, address: u64, count: usize) -> Result<Vec<u64>, Failure> {
        let bytes = self.read(address, count * 8)?;
        Ok(bytes
            .chunks_exact(8)
            .map(|word| u64::from_ne_bytes(word.try_into().unwrap_or_default()))
            .collect())
    }

    /// Reads a path without its NUL. No read crosses a page boundary, because the next page may be unmapped.
    pub(super) fn read_path(self, address: u64) -> Result<Vec<u8>, Failure> {
        let mut path = Vec::new();
        while path.len() < libc::PATH_MAX as usize {
            let next = address.wrapping_add(path.len() as u64);
            let limit =
                if path.is_empty() { FIRST_READ_BYTES } else { libc::PATH_MAX as u64 - path.len() as u64 };
            let part = self.read(next, limit.min(PAGE_BYTES - next % PAGE_BYTES) as usize)?;
            if let Some(end) = part.iter().position(|byte| *byte == 0) {
                path.extend(&part[..end]);
                return Ok(path);
            }
            path.extend(part);
        }
        Err(Errno::NAMETOOLONG.into())
    }

    /// The link in /proc for a descriptor or for `AT_FDCWD`.
    pub(super) fn link(self, fd: i32) -> Vec<u8> {
        match fd {
            libc::AT_FDCWD => format!("/proc/{}/cwd", self.0).into(),
            _ => format!("/proc/{}/fd/{fd}", self.0).into(),
        }
    }

    /// Whether a pending signal will terminate the thread as soon as it continues.
    pub(super) fn has_fatal_signal(self) -> bool {
        let status = procfs::read_text(format!("/proc/{}/status", self.0)).unwrap_or_default();
        let set = |name| procfs::set(&status, name).unwrap_or_default();

        let mut fatal = (set("SigPnd") | set("ShdPnd")) & !(set("SigBlk") | set("SigIgn") | set("SigCgt"));
        let ignored = [libc::SIGCHLD, libc::SIGCONT, libc::SIGURG, libc::SIGWINCH];
        for signal in ignored.into_iter().chain(STOP_SIGNALS) {
            fatal &= !(1 << (signal - 1));
        }
        fatal != 0
    }
}

pub(super) const STOP_SIGNALS: [c_int; 4] = [libc::SIGSTOP, libc::SIGTSTP, libc::SIGTTIN, libc::SIGTTOU];
