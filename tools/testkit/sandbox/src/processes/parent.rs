//! The sandbox's parent process. It stays outside the namespaces and represents the command to the caller: it
//! forwards signals and reproduces the command's exit status. Its child, the supervisor, is the sandbox's init or the
//! tracer of the fallback. [`parent_link`](super::parent_link) is the supervisor's side.

use std::io::{self, Read, Write};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

use nix::sys::signal::SIGTSTP;
use nix::unistd::{getpid, getsid};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::retry_on_intr;
use rustix::process::{Pid, Signal, WaitOptions, getppid, kill_process, waitpid};
use uo2cb_process::daemonize::is_peer_closed;
use uo2cb_process::signal_queue::{Received, SignalQueue};
use uo2cb_process::signals::{is_ignored, reraise_signal};
use uo2cb_sys::error::{CommandError, name_task_limit};
use uo2cb_sys::process_handle::ProcessHandle;
use uo2cb_sys::process_tree;

use super::job_control;
use super::parent_link::{CommandGroup, ExitReason, Message, ParentLink, encode_signal};
use crate::support::errors::sandbox_error;

/// How long the command may take to exit after its caller has exited. The command gets SIGTERM at the start
/// of this period, and is killed at the end.
const EXIT_GRACE_PERIOD: Duration = Duration::from_secs(5);

pub(crate) struct Parent {
    signals: SignalQueue,
    group: CommandGroup,
    /// The process that started uo2cb. When that process exits, the sandbox terminates.
    caller: Option<ProcessHandle>,
    /// The lab node's daemon. When the daemon exits, the command is killed.
    lab_node: Option<ProcessHandle>,
}

impl Parent {
    /// From now on, signals stay pending until [`supervise`](Self::supervise) handles them. This process must have
    /// only one thread.
    pub(crate) fn new(lab_node: Option<ProcessHandle>) -> Result<Self, CommandError> {
        // A background job must not share its group. In a PID namespace, the IDs of that group and of the terminal's
        // foreground group would both read as 0, so a shell would take the terminal.
        let (group, job_signals) = if job_control::is_in_foreground() {
            (CommandGroup::Callers, &[][..])
        } else {
            (CommandGroup::Own, &[libc::SIGTSTP, libc::SIGCONT][..])
        };
        let signals = SignalQueue::open(job_signals).map_err(start_error)?;

        // Under nohup(1) or setsid(1), the command must outlive the caller, so do not watch the caller.
        let is_leader = getsid(None) == Ok(getpid());
        let caller = if is_leader || is_ignored(libc::SIGHUP) { None } else { getppid() };
        let caller = caller.and_then(|caller| ProcessHandle::open(caller).ok().flatten());
        Ok(Self { signals, group, caller, lab_node })
    }

    /// Calls `supervisor` in a child process, and represents its command until that child has exited or detached.
    pub(crate) fn supervise(
        self,
        supervisor: impl FnOnce(&ParentLink) -> Result<(), CommandError>,
    ) -> Result<End, CommandError> {
        let (socket, their_socket) = UnixStream::pair().map_err(start_error)?;
        socket.set_nonblocking(true).map_err(start_error)?;

        let Some(pid) = process_tree::fork().map_err(start_error)? else {
            drop(socket);
            let link = ParentLink::new(their_socket, self.signals.caller_mask(), self.group);
            link.report_and_exit(link.enter_group().and_then(|()| supervisor(&link)))
        };
        drop((their_socket, supervisor));

        let process = ProcessHandle::open_existing(pid).map_err(start_error)?;
        let supervisor = Supervisor { pid, process, socket, received: Vec::new(), has_detached: false };
        let mut session = Session {
            has_had_terminal: self.group == CommandGroup::Callers,
            parent: self,
            supervisor,
            has_started: false,
            has_received_sigterm: false,
            stop_signal: None,
            exit_reason: None,
            is_signaled_after_exit: false,
            deadline: None,
        };
        let end = session.run();

        if session.has_had_terminal {
            job_control::take_terminal_back(session.supervisor.group());
        }
        Ok(end)
    }
}

/// How the command and its supervisor have ended.
pub(crate) struct End {
    pub(crate) reason: ExitReason,
    /// Whether the supervisor was killed, so that it could not clean up.
    pub(crate) was_killed: bool,
}

impl ExitReason {
    /// Exits in the same way as the command.
    pub(crate) fn reproduce(self) -> Result<(), CommandError> {
        match self {
            Self::Exited(code) => std::process::exit(code),
            Self::Killed(signal) => reraise_signal(signal),
            Self::Failed(code, message) => Err(CommandError::with_status(code, message)),
        }
    }
}

fn start_error(error: io::Error) -> CommandError {
    sandbox_error("cannot start the sandbox's processes", name_task_limit(error))
}

fn terminated(why: &str) -> ExitReason {
    let fail = sandbox_error("the sandbox was terminated", why);
    ExitReason::Failed(fail.code, fail.message)
}

struct Supervisor {
    pid: Pid,
    process: ProcessHandle,
    socket: UnixStream,
    /// The start of an incomplete message.
    received: Vec<u8>,
    has_detached: bool,
}

impl Supervisor {
    /// The ID of [`CommandGroup::Own`].
    fn group(&self) -> nix::unistd::Pid {
        nix::unistd::Pid::from_raw(self.pid.as_raw_pid())
    }
}

struct Session {
    parent: Parent,
    supervisor: Supervisor,
    has_started: bool,
    has_received_sigterm: bool,
    has_had_terminal: bool,
    /// A stop signal that the command's group has received, and that has yet to be handled.
    stop_signal: Option<nix::sys::signal::Signal>,
    exit_reason: Option<ExitReason>,
    is_signaled_after_exit: bool,
    /// When the grace period after the caller's exit ends.
    deadline: Option<Instant>,
}

impl Session {
    /// This is a single poll(2) loop, because a process cannot create threads after unshare(2) with `CLONE_NEWPID`.
    fn run(&mut self) -> End {
        let mut is_killed = false;
        let was_killed = loop {
            self.wait(is_killed);
            let is_gone = |process: &ProcessHandle| process.has_exited(Duration::ZERO);
            let has_exited = is_gone(&self.supervisor.process);
            let has_caller_exited = !is_killed && self.parent.caller.as_ref().is_some_and(is_gone);
            let has_node_exited = self.parent.lab_node.as_ref().is_some_and(is_gone);

            if has_caller_exited && !self.has_received_sigterm {
                self.parent.signals.wait_for_group_signal();
            }

            is_killed |= self.handle_messages_and_signals();
            if self.supervisor.has_detached {
                break false;
            }
            if has_exited {
                let result = retry_on_intr(|| waitpid(Some(self.supervisor.pid), WaitOptions::empty()));
                break matches!(result, Ok(Some((_, status))) if status.signaled());
            }

            if let Some(signal) = self.stop_signal.take() {
                if job_control::handle_stop(self.supervisor.group(), signal) {
                    self.has_had_terminal = true;
                    self.send(libc::SIGCONT);
                }
            }
            if has_caller_exited {
                // The caller may have died of a SIGTERM to the group. A second one would cut the cleanup short.
                if !self.has_received_sigterm {
                    self.send(libc::SIGTERM);
                }
                self.parent.caller = None;
                self.deadline = Some(Instant::now() + EXIT_GRACE_PERIOD);
            }
            if self.deadline.take_if(|deadline| *deadline <= Instant::now()).is_some() {
                self.exit_reason.get_or_insert_with(|| terminated("the process that started it exited"));
                is_killed = true;
            }

            is_killed |= has_node_exited;
            if is_killed {
                let _ = kill_process(self.supervisor.pid, Signal::KILL);
            }
        };

        let reason = self.exit_reason.take().unwrap_or_else(|| match self.parent.lab_node {
            Some(_) => ExitReason::Killed(libc::SIGKILL),
            None => terminated("its init process was killed"),
        });
        End { reason, was_killed }
    }

    /// Returns true if a signal requires killing the supervisor.
    fn handle_messages_and_signals(&mut self) -> bool {
        let had_started = self.has_started;
        self.read_messages();

        let mut is_killed = false;
        while let Some(mut signal) = self.parent.signals.take() {
            // A signal that arrives together with the news of the start may be older than the command's process.
            if self.parent.group == CommandGroup::Callers {
                signal.was_sent_to_group &= had_started;
            }
            self.has_received_sigterm |= signal.number == libc::SIGTERM;
            self.read_messages();
            is_killed |= self.handle_signal(signal);
        }
        is_killed
    }

    /// Waits for the next events. Once the supervisor has been killed, only its exit and signals matter.
    fn wait(&self, is_killed: bool) {
        let mut sources = [
            Some(self.supervisor.process.as_fd()),
            Some(self.parent.signals.as_fd()),
            // A dying init closes its socket long before it has exited.
            Some(self.supervisor.socket.as_fd()).filter(|socket| !is_peer_closed(socket)),
            self.parent.caller.as_ref().map(AsFd::as_fd),
            self.parent.lab_node.as_ref().map(AsFd::as_fd),
        ];
        if is_killed {
            sources[2..].fill(None);
        }

        let remaining = self.deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
        let timeout = remaining.and_then(|remaining| Timespec::try_from(remaining).ok());
        let mut fds: Vec<_> = sources.iter().flatten().map(|fd| PollFd::new(fd, PollFlags::IN)).collect();
        // After an error, such as EINTR, the caller finds no event.
        let _ = poll(&mut fds, timeout.as_ref());
    }

    fn read_messages(&mut self) {
        let Supervisor { socket, received, has_detached, .. } = &mut self.supervisor;
        // The socket does not block, so this ends with an error unless the supervisor has closed it.
        let _ = socket.read_to_end(received);

        while let Some(end) = received.iter().position(|byte| *byte == b'\n') {
            let line: Vec<_> = received.drain(..=end).collect();
            match serde_json::from_slice(&line) {
                Ok(Message::Started) => self.has_started = true,
                Ok(Message::Stopped(signal)) => self.stop_signal = signal.try_into().ok(),
                // A later exit reason replaces an earlier one. For example, init may report the command's exit
                // status, and then find that the node has self-fenced.
                Ok(Message::Ended(reason)) => self.exit_reason = Some(reason),
                Ok(Message::Detached) => *has_detached = true,
                Err(_) => self.exit_reason = Some(terminated("its init process sent an unknown message")),
            }
        }
    }

    /// Returns whether the signal terminates the sandbox.
    fn handle_signal(&mut self, signal: Received) -> bool {
        if signal.number == libc::SIGTSTP {
            self.forward(signal);
            job_control::stop(getpid(), SIGTSTP);
            // No SIGCONT will arrive if the kernel has refused to stop this process.
            self.send(libc::SIGCONT);
            return false;
        }

        let is_fatal = self.parent.signals.caller_mask().is_fatal_at_start(signal.number);
        if is_fatal && !self.has_started {
            // The signal may also have hit a process that was starting, which the supervisor reports as a
            // failure. Discard that report.
            self.exit_reason = Some(ExitReason::Killed(signal.number));
            self.supervisor.received.clear();
            let _ = self.supervisor.socket.shutdown(std::net::Shutdown::Read);
            let _ = io::copy(&mut self.supervisor.socket, &mut io::sink());
            return true;
        }
        if is_fatal && self.exit_reason.is_some() {
            // The first signal may be a copy of the one that has terminated the command. A second one means that the
            // user does not want to wait for the daemon's shutdown.
            return std::mem::replace(&mut self.is_signaled_after_exit, true);
        }

        self.forward(signal);
        false
    }

    fn send(&mut self, number: i32) {
        self.forward(Received { number, was_sent_to_group: false });
    }

    fn forward(&mut self, signal: Received) {
        // This fails if the supervisor has exited, or is paused with hundreds of signals waiting.
        let _ = self.supervisor.socket.write_all(&encode_signal(signal));
    }
}
