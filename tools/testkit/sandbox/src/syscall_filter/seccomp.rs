//! Compiles the seccomp filter. The child installs it, and passes its listener descriptor to the supervisor.

use std::io::{self, Read as _};
use std::os::fd::{FromRawFd, OwnedFd, RawFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::Command;

use libc::{c_long, c_ulong, sock_filter, sock_fprog};
use rustix::io::Errno;
use rustix::thread::set_no_new_privs;
use uo2cb_fusefs::receive_descriptor;
use uo2cb_sys::seccomp::{ARCH_OFFSET, NUMBER_OFFSET, argument_offset, jump, load, ret};

use crate::support::errors::last_errno;
use crate::support::run_in_child::send_descriptor;
use crate::support::seccomp_notify::supports_continue;

/// `AUDIT_ARCH_X86_64`. x32 system calls have different numbers, so the rules do not match them.
#[cfg(target_arch = "x86_64")]
const ARCH: Option<u32> = Some(0xc000_003e);
/// `AUDIT_ARCH_AARCH64`.
#[cfg(target_arch = "aarch64")]
const ARCH: Option<u32> = Some(0xc000_00b7);
#[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
const ARCH: Option<u32> = None;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Action {
    /// Passes the call to the supervisor.
    Notify,
    Fail(Errno),
}

/// Selects calls by their number and by the low 32 bits of their arguments.
#[derive(Clone, Debug)]
pub struct Rule {
    /// For each condition: the offset in `struct seccomp_data`, the comparison, and its operand.
    conditions: Vec<(u32, u32, u32)>,
    action: Action,
}

impl Rule {
    pub(crate) fn new(call: c_long, action: Action) -> Self {
        Self { conditions: vec![(NUMBER_OFFSET, libc::BPF_JEQ, call as u32)], action }
    }

    /// Restricts the rule to calls in which an argument equals `value`.
    pub(crate) fn when(mut self, argument: u32, value: u32) -> Self {
        self.conditions.push((argument_offset(argument), libc::BPF_JEQ, value));
        self
    }

    /// Restricts the rule to calls in which an argument has one of `bits` set.
    pub(crate) fn when_set(mut self, argument: u32, bits: u32) -> Self {
        self.conditions.push((argument_offset(argument), libc::BPF_JSET, bits));
        self
    }

    /// Appends instructions that return the action if all conditions hold, and fall through otherwise.
    fn compile(&self, program: &mut Vec<sock_filter>) {
        for (remaining, (offset, comparison, operand)) in
            (0..self.conditions.len() as u8).rev().zip(&self.conditions)
        {
            program.extend([load(*offset), jump(*comparison, *operand, 0, 2 * remaining + 1)]);
        }
        program.push(ret(match self.action {
            Action::Notify => libc::SECCOMP_RET_USER_NOTIF,
            Action::Fail(errno) => libc::SECCOMP_RET_ERRNO | errno.raw_os_error() as u32,
        }));
    }
}

/// The filter program for statfs, fstatfs and `rules`. `None` on an unsupported architecture.
fn compile(rules: &[Rule]) -> Option<Vec<sock_filter>> {
    let allow = ret(libc::SECCOMP_RET_ALLOW);
    let is_native = jump(libc::BPF_JEQ, ARCH?, 1, 0);
    let mut program = vec![load(ARCH_OFFSET), is_native, allow];
    let statfs = [libc::SYS_statfs, libc::SYS_fstatfs].map(|call| Rule::new(call, Action::Notify));
    for rule in statfs.iter().chain(rules) {
        rule.compile(&mut program);
    }
    program.push(allow);
    Some(program)
}

/// Installs the filter for the calling thread and its future descendants. Each intercepted call blocks until
/// it is answered through the returned listener.
///
/// Does not allocate. No privileges are required. If the
/// process lacks `CAP_SYS_ADMIN`, this function sets `no_new_privs`. Set-user-ID programs then cannot raise
/// their privileges.
///
/// # Errors
/// See [`explain_error`]. The filter may be installed despite an error, so the child must not continue.
fn install(program: &[sock_filter]) -> Result<OwnedFd, Errno> {
    let listener = match set_filter(program) {
        Err(Errno::ACCESS) => {
            set_no_new_privs(true)?;
            set_filter(program)?
        }
        other => other?,
    };
    if supports_continue(&listener) { Ok(listener) } else { Err(Errno::NOSYS) }
}

/// Installs a filter that intercepts nothing, to find out whether [`on_spawn`] would work. Does not allocate.
pub(crate) fn try_listener() -> Result<(), Errno> {
    install(&[ret(libc::SECCOMP_RET_ALLOW)]).map(drop)
}

pub(crate) fn explain_error(errno: Errno) -> String {
    match errno {
        Errno::BUSY => {
            "a seccomp listener is already installed (by another `uo2cb run` or a container manager), so \
             statfs(2) cannot be intercepted; use the existing trees, or run this command on the host"
                .into()
        }
        Errno::NOSYS => {
            "intercepting statfs(2) requires Linux 5.5 or later with seccomp filters, on x86_64 or aarch64"
                .into()
        }
        other => format!("cannot install the seccomp filter for statfs(2): {other}"),
    }
}

fn set_filter(program: &[sock_filter]) -> Result<OwnedFd, Errno> {
    // The supervisor may write a result into the caller's memory, so the caller must not leave the call
    // early. With `WAIT_KILLABLE_RECV` (Linux 5.19), only a fatal signal interrupts a call that the
    // supervisor has received.
    let flags = libc::SECCOMP_FILTER_FLAG_NEW_LISTENER | libc::SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV;
    match seccomp(flags, program) {
        Err(Errno::INVAL) => match seccomp(libc::SECCOMP_FILTER_FLAG_NEW_LISTENER, program) {
            // Linux before 5.0 does not support seccomp listeners.
            Err(Errno::INVAL) => Err(Errno::NOSYS),
            other => other,
        },
        other => other,
    }
}

fn seccomp(flags: c_ulong, program: &[sock_filter]) -> Result<OwnedFd, Errno> {
    let program = sock_fprog { len: program.len() as u16, filter: program.as_ptr().cast_mut() };
    // SAFETY: `program` points to `len` valid instructions, which the kernel reads only during the call.
    let fd = unsafe { libc::syscall(libc::SYS_seccomp, libc::SECCOMP_SET_MODE_FILTER, flags, &program) };
    if fd < 0 {
        return Err(last_errno());
    }
    // SAFETY: the descriptor is new, and nothing else owns it.
    Ok(unsafe { OwnedFd::from_raw_fd(fd as RawFd) })
}

/// The socket on which the parent receives the command's seccomp listener descriptor.
pub struct ListenerReceiver(UnixStream);

/// The socket on which the parent receives the error of `install`, to distinguish it from an exec failure.
pub struct ErrorReceiver(UnixStream);

/// Makes `command` install the filter just before exec. The spawn fails if the filter cannot be installed.
/// If the child makes an intercepted call before exec, the spawn blocks until another thread has answered it.
pub fn on_spawn(command: &mut Command, rules: &[Rule]) -> io::Result<(ListenerReceiver, ErrorReceiver)> {
    let (listener_sender, listener_receiver) = UnixStream::pair()?;
    let (error_sender, error_receiver) = UnixStream::pair()?;
    let program = compile(rules);
    let prepare = move || {
        let installed = match &program {
            Some(program) => install(program),
            None => Err(Errno::NOSYS),
        };
        if let Err(errno) = &installed {
            let _ = rustix::io::write(&error_sender, &errno.raw_os_error().to_ne_bytes());
        }
        let listener = installed?;
        Ok(send_descriptor(&listener_sender, &listener)?)
    };
    // SAFETY: the closure only makes system calls and does not allocate.
    unsafe { command.pre_exec(prepare) };
    Ok((ListenerReceiver(listener_receiver), ErrorReceiver(error_receiver)))
}

impl ErrorReceiver {
    /// The error of [`install`], if that is why the command did not start.
    pub(crate) fn install_error(&self) -> Option<Errno> {
        let mut errno = [0; 4];
        self.0.set_nonblocking(true).ok()?;
        (&self.0).read_exact(&mut errno).ok()?;
        Some(Errno::from_raw_os_error(i32::from_ne_bytes(errno)))
    }
}

impl ListenerReceiver {
    /// Waits for the listener. Returns `None` if the command was dropped without having installed the filter.
    pub fn listener(self) -> io::Result<Option<OwnedFd>> {
        receive_descriptor(&self.0)
    }
}
