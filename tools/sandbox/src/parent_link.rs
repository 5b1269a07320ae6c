//! The connection of a supervisor, which is the sandbox's init or the tracer, to the
//! [parent process](super::parent_process).
//!
//! The supervisor inherits the parent's blocked signals, so a signal to the caller's process group does not affect it.

use std::io::{self, Read, Write};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::Command;

use nix::unistd::{getpgid, getpgrp};
use rustix::process::{
    Pid, PidfdFlags, Signal, WaitStatus, kill_process_group, pidfd_open, pidfd_send_signal,
    set_parent_process_death_signal, setsid,
};
use serde::{Deserialize, Serialize};
use uo2cb_process::daemonize::is_peer_closed;
use uo2cb_process::group_witness::Scope;
use uo2cb_process::signal_queue::CallerMask;
use uo2cb_process::{json_line, signals, spawn};
use uo2cb_sys::error::CommandError;

use crate::config::sandbox_error;

/// A message from the supervisor to the parent process, sent as one line of JSON.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Message {
    Ended(ExitReason),
    /// The supervisor stays for the command's background processes, so the parent must not wait for it.
    Detached,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum ExitReason {
    Exited(i32),
    Killed(i32),
    /// The sandbox itself failed. Holds the exit status and the error message.
    Failed(u8, String),
}

impl ExitReason {
    pub(super) fn of(status: WaitStatus) -> Self {
        match (status.exit_status(), status.terminating_signal()) {
            (Some(code), _) => Self::Exited(code),
            (None, signal) => Self::Killed(signal.unwrap_or(libc::SIGKILL)),
        }
    }
}

/// How the parent process reports a signal that it has received.
pub(super) fn encode_signal(signal: i32, scope: Scope) -> [u8; 2] {
    [signal as u8, (scope == Scope::Group).into()]
}

pub(super) struct ParentLink {
    socket: UnixStream,
    gate: UnixStream,
    caller_mask: CallerMask,
}

impl ParentLink {
    pub(super) fn new(socket: UnixStream, gate: UnixStream, caller_mask: CallerMask) -> Self {
        Self { socket, gate, caller_mask }
    }

    /// Makes the kernel kill this process when the parent process exits.
    pub(super) fn die_with_parent(&self) -> Result<(), CommandError> {
        set_parent_process_death_signal(Some(Signal::KILL))
            .map_err(|errno| sandbox_error("cannot set the parent-death signal", errno))?;
        if is_peer_closed(&self.socket) {
            std::process::exit(0);
        }
        Ok(())
    }

    /// Makes the process of `command` wait for the parent's permission, and then restore the caller's signal mask.
    ///
    /// The parent thus knows for each signal whether the process already existed in the group. If it did not, the
    /// parent terminates the sandbox instead of giving permission.
    pub(super) fn wait_at_gate(&self, command: &mut Command) -> Result<(), CommandError> {
        let mut gate = self.gate.try_clone().map_err(link_error)?;
        // SAFETY: between fork and exec, the closure only makes system calls.
        unsafe { command.pre_exec(move || gate.write_all(&[0]).and_then(|()| gate.read_exact(&mut [0]))) };
        self.caller_mask.restore_on_exec(command);
        Ok(())
    }

    /// Leaves the caller's session, and starts a thread that passes the parent's signals on to `child`. The thread
    /// kills `child` when the parent exits.
    pub(super) fn forward_signals(&self, child: Pid) -> Result<(), CommandError> {
        let callers_group = getpgrp();
        // A new process group would not be enough. The command would then link the caller's group to another group of
        // the session. If the caller's group has no other such link, as under setsid(1), the command's exit would
        // orphan it, and the kernel would send SIGHUP if a member is stopped.
        let _ = setsid();

        let mut socket = self.socket.try_clone().map_err(link_error)?;
        let command = pidfd_open(child, PidfdFlags::empty())
            .map_err(|errno| sandbox_error("cannot open a pidfd for the command", errno))?;
        spawn("signals", move || {
            let mut report = [0; 2];
            while socket.read_exact(&mut report).is_ok() {
                let [number, is_for_group] = report;
                let Some(signal) = signals::from_number(number.into()) else { continue };
                if is_for_group == 0 {
                    let _ = pidfd_send_signal(&command, signal);
                } else if getpgid(Some(nix::unistd::Pid::from_raw(child.as_raw_pid()))) != Ok(callers_group) {
                    // The command has started a group of its own, as timeout(1) does. Run directly as a job, it
                    // would have led the signaled group already.
                    let _ = kill_process_group(child, signal);
                }
            }
            let _ = pidfd_send_signal(&command, Signal::KILL);
        })
    }

    pub(super) fn send(&self, message: &Message) {
        // This fails only if the parent process has exited or has stopped listening.
        let _ = (&self.socket).write_all(json_line(message).as_bytes());
    }

    pub(super) fn report_and_exit(&self, result: Result<(), CommandError>) -> ! {
        if let Err(fail) = result.map_err(CommandError::for_wrapper) {
            self.send(&Message::Ended(ExitReason::Failed(fail.code, fail.message)));
        }
        std::process::exit(0)
    }
}

fn link_error(error: io::Error) -> CommandError {
    sandbox_error("cannot communicate with the sandbox's parent process", error)
}
