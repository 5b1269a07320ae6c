//! Starts a child under ptrace(2).

use std::io::{self, Write};
use std::os::fd::OwnedFd;

use libc::sock_filter;
use rustix::pipe::{PipeFlags, pipe_with};
use rustix::process::{Pid, Signal, WaitOptions, kill_process, waitpid};
use uo2cb_sys::process_tree::check_single_threaded;

use super::filter;
use crate::Error;

const OPTIONS: libc::c_int = libc::PTRACE_O_TRACESECCOMP
    | libc::PTRACE_O_TRACESYSGOOD
    | libc::PTRACE_O_EXITKILL
    | libc::PTRACE_O_TRACEFORK
    | libc::PTRACE_O_TRACEVFORK
    | libc::PTRACE_O_TRACECLONE
    | libc::PTRACE_O_TRACEEXEC;
/// The exit status of `uo2cb run` for a sandbox that could not be set up.
const SETUP_FAILED_STATUS: u8 = 125;

/// Checks that this process can trace its children.
pub fn check_support() -> Result<(), Error> {
    let (child, gate) = fork_traced(|| 0)?;
    drop(gate);
    kill_and_reap(child);
    Ok(())
}

/// Calls `run` in a traced child that has the filter. If `run` returns, the child exits with that status.
pub(super) fn start(program: &[sock_filter], run: impl FnOnce() -> u8) -> Result<Pid, Error> {
    check_single_threaded().map_err(|error| Error::System("start the command", error))?;
    let (child, gate) = fork_traced(|| {
        if let Err(error) = filter::install(program) {
            let _ = writeln!(io::stderr(), "uo2cb: {}", Error::System("install a seccomp filter", error));
            return SETUP_FAILED_STATUS;
        }
        run()
    })?;
    rustix::io::write(gate, b"\0").map_err(|errno| Error::System("start the command", errno.into()))?;
    Ok(child)
}

/// The child calls `run` once a byte is written to the returned pipe. Only a single-threaded caller may write it.
fn fork_traced(run: impl FnOnce() -> u8) -> Result<(Pid, OwnedFd), Error> {
    let failed = |error| Error::System("start the command", error);
    let (wait, gate) = pipe_with(PipeFlags::CLOEXEC).map_err(|errno| failed(errno.into()))?;

    // SAFETY: until the gate opens, the child only makes system calls. After that, it may take locks, because the
    // caller had no other thread that could hold them.
    let child = match unsafe { libc::fork() } {
        -1 => return Err(failed(io::Error::last_os_error())),
        child => Pid::from_raw(child),
    };
    let Some(child) = child else {
        drop(gate);
        let status = if rustix::io::read(&wait, &mut [0]) == Ok(1) { run() } else { SETUP_FAILED_STATUS };
        // SAFETY: `_exit` terminates the process without running the parent's exit handlers.
        unsafe { libc::_exit(status.into()) }
    };

    // SAFETY: the request takes no pointers.
    if unsafe { libc::ptrace(libc::PTRACE_SEIZE, child.as_raw_pid(), 0usize, OPTIONS as usize) } != 0 {
        let error = io::Error::last_os_error();
        kill_and_reap(child);
        return Err(Error::Denied(error));
    }
    Ok((child, gate))
}

fn kill_and_reap(child: Pid) {
    let _ = kill_process(child, Signal::KILL);
    // The child may report a stop before its exit.
    while waitpid(Some(child), WaitOptions::empty()).is_ok() {}
}
