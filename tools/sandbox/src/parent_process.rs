//! The sandbox's parent process. It stays outside the namespaces and represents the command to the caller: it
//! forwards signals and reproduces the command's exit status. Its child, the supervisor, is the sandbox's init or the
//! tracer of the fallback. [`parent_link`](super::parent_link) is the supervisor's side.

use std::io::{self, Read, Write};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

use nix::sys::signal::{SigSet, killpg};
use nix::unistd::{getpgrp, getsid, tcgetpgrp, tcsetpgrp};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::retry_on_intr;
use rustix::process::{Pid, PidfdFlags, Signal, WaitOptions, getppid, kill_process, pidfd_open, waitpid};
use uo2cb_process::daemonize::is_peer_closed;
use uo2cb_process::group_witness::{GroupWitness, Scope};
use uo2cb_process::signal_queue::SignalQueue;
use uo2cb_process::signals::{COALESCE_WINDOW, is_ignored, reraise_signal};
use uo2cb_sys::error::CommandError;
use uo2cb_sys::process_tree;

use super::parent_link::{ExitReason, Message, ParentLink, encode_signal};
use crate::config::sandbox_error;

/// How long the command may take to exit after its caller has exited. The command gets SIGTERM at the start
/// of this period, and is killed at the end.
const EXIT_GRACE_PERIOD: Duration = Duration::from_secs(5);

pub(super) struct Parent {
    signals: SignalQueue,
    witness: GroupWitness,
    /// A pidfd of the process that started uo2cb. When that process exits, the sandbox terminates.
    caller: Option<OwnedFd>,
    /// A pidfd of the lab node's daemon. When the daemon exits, the command is killed.
    lab_node: Option<OwnedFd>,
    /// The terminal, if this process group was in its foreground at startup.
    terminal: Option<BorrowedFd<'static>>,
}

impl Parent {
    /// From now on, signals stay pending until [`supervise`](Self::supervise) handles them. This process must have
    /// only one thread.
    pub(super) fn new(lab_node: Option<OwnedFd>) -> Result<Self, CommandError> {
        let signals = SignalQueue::open(&[]).map_err(start_error)?;
        let witness = GroupWitness::start(&signals).map_err(start_error)?;

        // Under nohup(1) or setsid(1), the command must outlive the caller, so do not watch the caller.
        let is_leader = getsid(None) == Ok(nix::unistd::getpid());
        let caller = getppid().filter(|_| !is_leader && !is_ignored(libc::SIGHUP));
        let caller = caller.and_then(|caller| pidfd_open(caller, PidfdFlags::empty()).ok());

        // The group is 0 if it belongs to another PID namespace.
        let group = getpgrp();
        let streams = [rustix::stdio::stdin(), rustix::stdio::stdout(), rustix::stdio::stderr()];
        let terminal =
            streams.into_iter().find(|stream| group.as_raw() > 0 && tcgetpgrp(stream) == Ok(group));
        Ok(Self { signals, witness, caller, lab_node, terminal })
    }

    /// Calls `supervisor` in a child process, and represents its command until that child has exited or detached.
    pub(super) fn supervise(
        self,
        supervisor: impl FnOnce(&ParentLink) -> Result<(), CommandError>,
    ) -> Result<End, CommandError> {
        let (socket, their_socket) = UnixStream::pair().map_err(start_error)?;
        let (gate, their_gate) = UnixStream::pair().map_err(start_error)?;
        socket.set_nonblocking(true).map_err(start_error)?;

        let Some(pid) = process_tree::fork().map_err(start_error)? else {
            drop((socket, gate));
            let link = ParentLink::new(their_socket, their_gate, self.signals.caller_mask());
            link.report_and_exit(supervisor(&link))
        };
        drop((their_socket, their_gate, supervisor));

        let pidfd = pidfd_open(pid, PidfdFlags::empty()).map_err(|errno| start_error(errno.into()))?;
        let supervisor = Supervisor { pid, pidfd, socket, received: Vec::new(), has_detached: false };
        let terminal = self.terminal;
        let mut session = Session {
            parent: self,
            supervisor,
            gate: Some(gate),
            has_started: false,
            exit_reason: None,
            exited_at: None,
            deadline: None,
        };
        let end = session.run();

        if let Some(terminal) = terminal {
            take_back(terminal);
        }
        Ok(end)
    }
}

/// How the command and its supervisor have ended.
pub(super) struct End {
    pub(super) reason: ExitReason,
    /// Whether the supervisor was killed, so that it could not clean up.
    pub(super) was_killed: bool,
}

impl ExitReason {
    /// Exits in the same way as the command.
    pub(super) fn reproduce(self) -> Result<(), CommandError> {
        match self {
            Self::Exited(code) => std::process::exit(code),
            Self::Killed(signal) => reraise_signal(signal),
            Self::Failed(code, message) => Err(CommandError::with_status(code, message)),
        }
    }
}

fn start_error(error: io::Error) -> CommandError {
    sandbox_error("cannot start the sandbox's processes", error)
}

fn terminated(why: &str) -> ExitReason {
    let fail = sandbox_error("the sandbox was terminated", why);
    ExitReason::Failed(fail.code, fail.message)
}

struct Supervisor {
    pid: Pid,
    pidfd: OwnedFd,
    socket: UnixStream,
    /// The start of an incomplete message.
    received: Vec<u8>,
    has_detached: bool,
}

struct Session {
    parent: Parent,
    supervisor: Supervisor,
    /// The socket on which the command's process asks whether it may execute the command. `None` after that.
    gate: Option<UnixStream>,
    has_started: bool,
    exit_reason: Option<ExitReason>,
    exited_at: Option<Instant>,
    /// When the grace period after the caller's exit ends.
    deadline: Option<Instant>,
}

impl Session {
    /// This is a single poll(2) loop, because a process cannot create threads after unshare(2) with `CLONE_NEWPID`.
    fn run(&mut self) -> End {
        let mut is_killed = false;
        let was_killed = loop {
            let [has_exited, _, _, is_at_gate, has_caller_exited, has_node_exited, has_witness_died] =
                self.wait(is_killed);
            self.read_messages();
            // Handle the signals before the gate opens. Later ones find the command's process in the group.
            while let Some(signal) = self.parent.signals.take() {
                is_killed |= self.handle_signal(signal);
            }
            if self.supervisor.has_detached {
                break false;
            }
            if has_exited {
                let result = retry_on_intr(|| waitpid(Some(self.supervisor.pid), WaitOptions::empty()));
                break matches!(result, Ok(Some((_, status))) if status.signaled());
            }

            if has_caller_exited {
                self.forward(libc::SIGTERM, Scope::Process);
                self.parent.caller = None;
                self.deadline = Some(Instant::now() + EXIT_GRACE_PERIOD);
            }
            if self.deadline.take_if(|deadline| *deadline <= Instant::now()).is_some() {
                self.exit_reason.get_or_insert_with(|| terminated("the process that started it exited"));
                is_killed = true;
            }

            is_killed |= has_node_exited || has_witness_died;
            if is_killed {
                let _ = kill_process(self.supervisor.pid, Signal::KILL);
            } else if is_at_gate {
                self.open_gate();
            }
        };

        let reason = self.exit_reason.take().unwrap_or_else(|| match self.parent.lab_node {
            Some(_) => ExitReason::Killed(libc::SIGKILL),
            None => terminated("its init process was killed"),
        });
        End { reason, was_killed }
    }

    /// Waits for the next events. Once the supervisor has been killed, only its exit and signals matter.
    fn wait(&self, is_killed: bool) -> [bool; 7] {
        let mut sources = [
            Some(self.supervisor.pidfd.as_fd()),
            Some(self.parent.signals.as_fd()),
            // A dying init closes its socket long before it has exited.
            Some(self.supervisor.socket.as_fd()).filter(|socket| !is_peer_closed(socket)),
            self.gate.as_ref().map(AsFd::as_fd),
            self.parent.caller.as_ref().map(AsFd::as_fd),
            self.parent.lab_node.as_ref().map(AsFd::as_fd),
            Some(self.parent.witness.as_fd()),
        ];
        if is_killed {
            sources[2..].fill(None);
        }

        let remaining = self.deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
        let timeout = remaining.and_then(|remaining| Timespec::try_from(remaining).ok());
        let mut fds: Vec<_> = sources.iter().flatten().map(|fd| PollFd::new(fd, PollFlags::IN)).collect();
        // After an error, such as EINTR, no source is ready.
        let _ = poll(&mut fds, timeout.as_ref());

        let mut results = fds.iter().map(|fd| !fd.revents().is_empty());
        sources.map(|source| source.is_some() && results.next() == Some(true))
    }

    fn read_messages(&mut self) {
        let Supervisor { socket, received, has_detached, .. } = &mut self.supervisor;
        // The socket does not block, so this ends with an error unless the supervisor has closed it.
        let _ = socket.read_to_end(received);

        while let Some(end) = received.iter().position(|byte| *byte == b'\n') {
            let line: Vec<_> = received.drain(..=end).collect();
            // A later exit reason replaces an earlier one. For example, init may report the command's exit
            // status, and then find that the node has self-fenced.
            self.exit_reason = Some(match serde_json::from_slice(&line) {
                Ok(Message::Ended(reason)) => reason,
                Ok(Message::Detached) => {
                    *has_detached = true;
                    continue;
                }
                Err(_) => terminated("its init process sent an unknown message"),
            });
            self.exited_at.get_or_insert_with(Instant::now);
        }
    }

    /// Returns whether the signal terminates the sandbox.
    fn handle_signal(&mut self, signal: i32) -> bool {
        let scope = self.parent.witness.scope_of(signal);
        let is_fatal = self.parent.signals.caller_mask().is_fatal_at_start(signal);

        match self.exited_at {
            _ if is_fatal && !self.has_started => {
                // The signal may also have hit a process that was starting, which the supervisor reports as a
                // failure. Discard that report.
                self.exit_reason = Some(ExitReason::Killed(signal));
                let _ = self.supervisor.socket.shutdown(std::net::Shutdown::Read);
                let _ = io::copy(&mut self.supervisor.socket, &mut io::sink());
                true
            }
            // A signal that arrives just after the command's exit is probably the one that terminated it. A later
            // one means that the user does not want to wait for the daemon's shutdown.
            Some(exited_at) => is_fatal && exited_at.elapsed() >= COALESCE_WINDOW,
            None => {
                self.forward(signal, if self.has_started { scope } else { Scope::Process });
                false
            }
        }
    }

    fn open_gate(&mut self) {
        if let Some(mut gate) = self.gate.take() {
            self.has_started = gate.read_exact(&mut [0]).and_then(|()| gate.write_all(&[0])).is_ok();
        }
    }

    fn forward(&mut self, signal: i32, scope: Scope) {
        // This fails if the supervisor has exited, or is paused with hundreds of signals waiting.
        let _ = self.supervisor.socket.write_all(&encode_signal(signal, scope));
    }
}

/// Makes this process's group the terminal's foreground group, if the present one no longer exists. If a shell has
/// moved this process to the background, the terminal must stay with the shell.
fn take_back(terminal: BorrowedFd<'_>) {
    let is_abandoned = match tcgetpgrp(terminal) {
        Ok(group) if group.as_raw() > 0 => killpg(group, None) == Err(nix::Error::ESRCH),
        _ => true,
    };
    if is_abandoned {
        // tcsetpgrp(3) would otherwise stop this process, which is in the background.
        let _ = SigSet::from(nix::sys::signal::SIGTTOU).thread_block();
        let _ = tcsetpgrp(terminal, getpgrp());
    }
}
