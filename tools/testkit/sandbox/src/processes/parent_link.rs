//! The connection of a supervisor, which is the sandbox's init or the tracer, to the
//! [parent process](super::parent).
//!
//! The supervisor inherits the parent's blocked signals, so it passes on only the signals that the parent reports.

use std::io::{self, Read, Write};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::time::Duration;

use nix::sys::signal::{SIGTSTP, SIGTTIN, SIGTTOU, SigSet};
use nix::unistd::{getpgid, getpgrp};
use parking_lot::Mutex;
use rustix::process::{
    Pid, Signal, WaitStatus, kill_current_process_group, kill_process_group, set_parent_process_death_signal,
    setpgid, setsid,
};
use serde::{Deserialize, Serialize};
use uo2cb_process::daemonize::is_peer_closed;
use uo2cb_process::signal_queue::{CallerMask, Received};
use uo2cb_process::{json_line, signals, spawn};
use uo2cb_sys::error::CommandError;
use uo2cb_sys::process_handle::ProcessHandle;
use uo2cb_sys::process_tree;

use crate::support::errors::sandbox_error;

/// Held while the command and its process groups are being killed. The command's death wakes the supervisor's main
/// thread, which must not exit before the groups have received SIGKILL too.
static KILL_IN_PROGRESS: Mutex<()> = Mutex::new(());

/// A message from the supervisor to the parent process, sent as one line of JSON.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Message {
    /// The command's process exists.
    Started,
    /// The command's own process group has received this stop signal.
    Stopped(i32),
    Ended(ExitReason),
    /// The supervisor stays for the command's background processes, so the parent must not wait for it.
    Detached,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum ExitReason {
    Exited(i32),
    Killed(i32),
    /// The sandbox itself failed. Holds the exit status and the error message.
    Failed(u8, String),
}

impl ExitReason {
    pub(crate) fn of(status: WaitStatus) -> Self {
        match (status.exit_status(), status.terminating_signal()) {
            (Some(code), _) => Self::Exited(code),
            (None, signal) => Self::Killed(signal.unwrap_or(libc::SIGKILL)),
        }
    }
}

/// The process group in which the command starts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum CommandGroup {
    /// The caller's group, which is in the foreground of a terminal. Signals are forwarded to the command alone,
    /// unless they were sent to the group.
    Callers,
    /// A new group, which gets the signals that are meant for a whole job. The supervisor leads it, because a leader
    /// could not call setsid(2).
    Own,
}

/// How the parent process reports a signal that it has received.
pub(crate) fn encode_signal(signal: Received) -> [u8; 2] {
    [signal.number as u8, signal.was_sent_to_group.into()]
}

/// The signals with which a terminal stops a process group.
fn stop_signals() -> SigSet {
    SigSet::from_iter([SIGTSTP, SIGTTIN, SIGTTOU])
}

pub(crate) struct ParentLink {
    socket: UnixStream,
    caller_mask: CallerMask,
    group: CommandGroup,
}

impl ParentLink {
    pub(crate) fn new(socket: UnixStream, caller_mask: CallerMask, group: CommandGroup) -> Self {
        Self { socket, caller_mask, group }
    }

    /// Moves this process to the command's process group. Must be called before other threads exist.
    pub(crate) fn enter_group(&self) -> Result<(), CommandError> {
        if self.group == CommandGroup::Own {
            stop_signals().thread_block().map_err(|errno| sandbox_error("cannot block signals", errno))?;
            setpgid(None, None).map_err(|errno| sandbox_error("cannot create a process group", errno))?;
        }
        Ok(())
    }

    /// Makes the kernel kill this process when the parent process exits.
    pub(crate) fn die_with_parent(&self) -> Result<(), CommandError> {
        set_parent_process_death_signal(Some(Signal::KILL))
            .map_err(|errno| sandbox_error("cannot set the parent-death signal", errno))?;
        if is_peer_closed(&self.socket) {
            std::process::exit(0);
        }
        Ok(())
    }

    /// Makes the process of `command` send [`Message::Started`], and then restore the caller's signal mask.
    pub(crate) fn announce_start(&self, command: &mut Command) -> Result<(), CommandError> {
        let mut socket = self.socket.try_clone().map_err(link_error)?;
        let message = json_line(&Message::Started);
        // SAFETY: between fork and exec, the closure only makes system calls.
        unsafe { command.pre_exec(move || socket.write_all(message.as_bytes())) };
        self.caller_mask.restore_on_exec(command);
        Ok(())
    }

    /// Starts a thread that passes the parent's signals on to `child`. The parent's exit counts as SIGKILL.
    pub(crate) fn forward_signals(&self, child: Pid) -> Result<(), CommandError> {
        let process = ProcessHandle::open_existing(child)
            .map_err(|error| sandbox_error("cannot monitor the command", error))?;
        let recipient = Recipient { process, group: self.group, first_group: getpgrp() };
        match self.group {
            CommandGroup::Own => self.report_stop_signals()?,
            // Leave the caller's group, so that Ctrl-Z does not stop this process. With only a new group, the
            // command's exit could orphan the caller's group, which gets SIGHUP if a member is stopped.
            CommandGroup::Callers => drop(setsid()),
        }

        let mut socket = self.socket.try_clone().map_err(link_error)?;
        spawn("signals", move || {
            let mut report = [0; 2];
            while socket.read_exact(&mut report).is_ok() {
                let [number, was_sent_to_group] = report;
                recipient.send(Received { number: number.into(), was_sent_to_group: was_sent_to_group != 0 });
            }
            recipient.kill();
        })
    }

    fn report_stop_signals(&self) -> Result<(), CommandError> {
        let mut socket = self.socket.try_clone().map_err(link_error)?;
        spawn("stop-signals", move || {
            while let Ok(signal) = stop_signals().wait() {
                let _ = socket.write_all(json_line(&Message::Stopped(signal as i32)).as_bytes());
            }
        })
    }

    pub(crate) fn send(&self, message: &Message) {
        // This fails only if the parent process has exited or has stopped listening.
        let _ = (&self.socket).write_all(json_line(message).as_bytes());
    }

    pub(crate) fn report_and_exit(&self, result: Result<(), CommandError>) -> ! {
        if let Err(fail) = result.map_err(CommandError::for_wrapper) {
            self.send(&Message::Ended(ExitReason::Failed(fail.code, fail.message)));
        }

        let _guard = KILL_IN_PROGRESS.lock();
        std::process::exit(0)
    }
}

/// The running command. All calls may fail, because it can exit at any time.
struct Recipient {
    process: ProcessHandle,
    group: CommandGroup,
    /// The ID of `group`. It is 0 if the group belongs to another PID namespace.
    first_group: nix::unistd::Pid,
}

impl Recipient {
    fn send(&self, received: Received) {
        let Some(signal) = signals::from_number(received.number) else { return };
        // The background processes of a command that has exited may stay.
        if self.process.has_exited(Duration::ZERO) {
            return;
        }
        if !received.is_for_whole_job() {
            let _ = self.process.signal(signal);
            return;
        }

        if self.group == CommandGroup::Own {
            let _ = kill_current_process_group(signal);
        }

        // Look only now, so that a command that is just leaving its first group cannot miss the signal.
        let pid = nix::unistd::Pid::from_raw(self.process.pid().as_raw_pid());
        let group = getpgid(Some(pid));
        let has_received =
            group == Ok(self.first_group) && (self.group == CommandGroup::Own || received.was_sent_to_group);
        if group == Ok(pid) {
            // The command has started a group of its own, as timeout(1) does.
            let _ = kill_process_group(self.process.pid(), signal);
        } else if !has_received {
            let _ = self.process.signal(signal);
        }
    }

    fn kill(&self) {
        let _guard = KILL_IN_PROGRESS.lock();
        if !self.process.has_exited(Duration::ZERO) {
            let _ = kill_process_group(self.process.pid(), Signal::KILL);
            let _ = self.process.signal(Signal::KILL);
            if self.group == CommandGroup::Own {
                // This process leads the group, but still has to clean up.
                process_tree::stop(process_tree::rest_of_group).kill();
            }
        }
    }
}

fn link_error(error: io::Error) -> CommandError {
    sandbox_error("cannot communicate with the sandbox's parent process", error)
}
