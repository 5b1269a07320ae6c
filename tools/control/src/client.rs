//! The client side of the control socket. Operations time out by default, in case the node is unresponsive.

use std::collections::BTreeSet;
use std::fmt;
use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use serde::de::DeserializeOwned;
use serde_json::{Value, from_value};
use uo2cb_protocol::{About, CallFaultState, Line, Refused, Request, Status, TreeSnapshot, make};
use uo2cb_sys::error::CommandError;
use uo2cb_sys::hang_detection::{self, WaitTarget};
use uo2cb_sys::procfs::state_and_parent;
use uo2cb_sys::unix_socket::connect_with_timeout;

use super::MAX_LINE_BYTES;
use super::fence_record::FenceRecord;
use super::node_record::{NodeRecord, path_beside, path_for};
use super::socket_file::{error_with_path, peer_pid, pid_from_socket_name};
use crate::call_fault::{CallFault, MAX_RULES, too_many_rules};

pub(super) const REPLY_TIMEOUT: Duration = Duration::from_secs(5);
/// The time for a reply after the deadline of a command, if the node is stopped.
const MIN_REPLY_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a node may take to exit after acknowledging a stop request. The node waits up to a few seconds
/// for its disks, and a few more for its clients.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(15);
/// Exceeds the sum of the node's own timeouts for a reset, which include the start of its initial regions.
const RESET_TIMEOUT: Duration = Duration::from_secs(180);

/// A connection to a node.
#[derive(Debug)]
pub struct Client {
    stream: UnixStream,
    lines: BufReader<DeadlineStream>,
    partial_line: Vec<u8>,
    pid: Option<u32>,
    socket: PathBuf,
    /// The node's record at the time of the connection.
    record: Option<NodeRecord>,
    no_timeout: AtomicBool,
    /// See [`Client::set_deadline`].
    deadline: Option<Instant>,
    /// Whether connecting failed because the node's listen backlog was full. If so, `stream` is only a
    /// placeholder.
    backlog_full: bool,
}

/// A stream with a deadline for a whole line. A plain read timeout would restart with each byte received.
#[derive(Debug)]
struct DeadlineStream {
    stream: UnixStream,
    deadline: Option<Instant>,
}

impl Read for DeadlineStream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let remaining = self.deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
        if remaining.is_some_and(|remaining| remaining.is_zero()) {
            return Err(ErrorKind::WouldBlock.into());
        }
        self.stream.set_read_timeout(remaining)?;
        self.stream.read(buffer)
    }
}

/// The error of a request to a node. `{:?}` gives the same text as `{}`.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum Failure {
    /// No running node matches the selection, or several do.
    Selection(String),
    /// The node rejected the request.
    Refused(Refused),
    /// The node did not respond.
    Timeout {
        /// The node's process id, if known.
        pid: Option<u32>,
        /// How long the client has waited.
        waited: Duration,
    },
    /// The connection failed.
    Connection(#[from] io::Error),
    /// The node closed the connection.
    Closed,
}

#[doc(hidden)]
impl From<Failure> for CommandError {
    fn from(failure: Failure) -> Self {
        Self::new(failure.to_string())
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Selection(message) => f.write_str(message),
            Self::Refused(Refused { message, errno: Some(errno), .. }) => write!(f, "{message} ({errno})"),
            Self::Refused(refused) => f.write_str(&refused.message),
            Self::Timeout { pid: None, waited } => {
                write!(f, "the daemon did not respond within {} s", waited.as_secs())
            }
            Self::Timeout { pid: Some(pid), waited } => {
                write!(f, "the daemon (pid {pid}) did not respond within {} s", waited.as_secs())?;
                if is_stopped(*pid) {
                    write!(f, " because it is stopped; resume it with `kill -CONT {pid}`")?;
                }
                write!(f, "; to remove it and its mounts, run `kill -KILL {pid}` and then `uo2cb umount DIR`")
            }
            Self::Connection(error) => write!(f, "cannot reach the daemon: {error}"),
            Self::Closed => f.write_str("the daemon closed the connection"),
        }
    }
}

impl fmt::Debug for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Whether a process is stopped by a signal or a debugger.
pub fn is_stopped(pid: u32) -> bool {
    state_and_parent(format!("/proc/{pid}")).is_some_and(|(state, _)| matches!(state, 'T' | 't'))
}

fn deserialize<T: DeserializeOwned>(reply: Value) -> Result<T, Failure> {
    Ok(from_value(reply).map_err(io::Error::from)?)
}

impl Client {
    /// Connects to a node. Never removes the file at the path, even if it is a stale socket.
    ///
    /// If the node's listen backlog stays full until the timeout, the node is running but unresponsive. This
    /// function still succeeds in that case. Each request then fails immediately with [`Failure::Timeout`], so
    /// that the caller does not wait for the timeout a second time.
    pub fn connect(socket: &Path) -> Result<Self, Failure> {
        let (pid, stream, backlog_full) = match connect_with_timeout(socket, REPLY_TIMEOUT) {
            Ok(stream) => {
                stream.set_write_timeout(Some(REPLY_TIMEOUT))?;
                (peer_pid(&stream), stream, false)
            }
            // The listen backlog is full.
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                let (placeholder, _) = UnixStream::pair()?;
                (pid_from_socket_name(socket), placeholder, true)
            }
            Err(error) => return Err(error_with_path(socket, &error).into()),
        };
        let lines = BufReader::new(DeadlineStream { stream: stream.try_clone()?, deadline: None });
        let record = NodeRecord::read(&path_beside(socket));
        let socket = socket.to_owned();
        let no_timeout = AtomicBool::new(false);
        Ok(Self {
            stream,
            lines,
            partial_line: Vec::new(),
            pid,
            socket,
            record,
            no_timeout,
            deadline: None,
            backlog_full,
        })
    }

    /// The node's PID, as reported by the kernel.
    pub fn pid(&self) -> Option<u32> {
        self.pid
    }

    /// The node's fence record, if it has exited by self-fencing.
    pub fn fenced(&self) -> Option<FenceRecord> {
        let own = self.record.clone().or_else(|| NodeRecord::read(&path_beside(&self.socket)))?;
        let dir = self.socket.parent()?;
        let points = own.trees().into_iter().map(|(point, _)| point).chain([own.place.into()]);

        // A later node may have replaced any of the record's names.
        let files = points.map(|point| path_for(dir, &point)).chain([path_beside(&self.socket)]);
        let mut fences = files.filter_map(|file| NodeRecord::read(&file)?.into_last_fence());
        FenceRecord::of(fences.find(|fence| fence.id == own.id)?)
    }

    pub(super) fn record(&self) -> Option<&NodeRecord> {
        self.record.as_ref()
    }

    /// The control socket that this client has connected to.
    #[doc(hidden)]
    pub fn socket(&self) -> &Path {
        &self.socket
    }

    /// Sends a request without waiting for the reply.
    pub fn request(&mut self, request: &Request<'_>) -> Result<(), Failure> {
        self.send(&serde_json::to_value(request).map_err(io::Error::from)?)
    }

    /// Sends a JSON line. A closed connection is not reported here, but by the next
    /// [`receive`](Self::receive).
    pub fn send(&mut self, line: &Value) -> Result<(), Failure> {
        if self.backlog_full {
            return Err(self.timeout_error(REPLY_TIMEOUT));
        }
        let Err(error) = self.stream.write_all(format!("{line}\n").as_bytes()) else { return Ok(()) };
        match error.kind() {
            // The node has closed the connection. Its unread replies may contain the reason.
            ErrorKind::BrokenPipe | ErrorKind::ConnectionReset => Ok(()),
            ErrorKind::WouldBlock => Err(self.timeout_error(REPLY_TIMEOUT)),
            _ => Err(error.into()),
        }
    }

    fn timeout_error(&self, waited: Duration) -> Failure {
        Failure::Timeout { pid: self.pid, waited }
    }

    /// Waits for the next line. An error line is returned as [`Failure::Refused`].
    pub fn receive(&mut self) -> Result<Value, Failure> {
        if self.no_timeout.load(Ordering::Relaxed) {
            return self.receive_or_time_out(None);
        }

        let remaining = self.deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
        if let Some(remaining) = remaining.filter(|remaining| *remaining < REPLY_TIMEOUT) {
            let timeout = remaining.max(MIN_REPLY_TIMEOUT);
            if let Some(line) = self.read_line(Some(timeout))? {
                return Ok(line);
            }
            if self.pid.is_some_and(is_stopped) {
                return Err(self.timeout_error(timeout));
            }
        }
        self.receive_or_time_out(Some(REPLY_TIMEOUT))
    }

    /// Makes [`receive`](Self::receive) give up on a stopped node at `deadline`. A node that is only slow still
    /// gets the usual time for its reply.
    #[doc(hidden)]
    pub fn set_deadline(&mut self, deadline: Instant) {
        self.deadline = Some(deadline);
    }

    /// Like [`receive`](Self::receive), but deserializes the line. Unknown keys are ignored.
    pub fn receive_line(&mut self) -> Result<Line, Failure> {
        deserialize(self.receive()?)
    }

    fn receive_or_time_out(&mut self, timeout: Option<Duration>) -> Result<Value, Failure> {
        let line = match (timeout, self.pid) {
            (Some(timeout), Some(pid)) => hang_detection::wait(timeout, &WaitTarget::Process(pid), |time| {
                self.read_line(Some(time)).transpose()
            }),
            _ => self.read_line(timeout).transpose(),
        };
        line.unwrap_or_else(|| Err(self.timeout_error(timeout.unwrap_or_default())))
    }

    /// Returns the next line, or `None` if no line arrives within `timeout`.
    pub fn receive_within(&mut self, timeout: Duration) -> Result<Option<Value>, Failure> {
        self.read_line(Some(timeout))
    }

    /// Like [`receive_within`](Self::receive_within), but deserializes the line. Unknown keys are ignored.
    pub fn receive_line_within(&mut self, timeout: Duration) -> Result<Option<Line>, Failure> {
        self.read_line(Some(timeout))?.map(deserialize).transpose()
    }

    fn read_line(&mut self, timeout: Option<Duration>) -> Result<Option<Value>, Failure> {
        if self.backlog_full {
            return Err(self.timeout_error(REPLY_TIMEOUT));
        }
        self.lines.get_mut().deadline = timeout.map(|timeout| Instant::now() + timeout);
        match self.lines.read_until(b'\n', &mut self.partial_line) {
            Ok(0) if self.partial_line.is_empty() => return Err(Failure::Closed),
            Ok(_) => {}
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(None),
            Err(error) => return Err(error.into()),
        }
        let line = serde_json::from_slice::<Value>(&std::mem::take(&mut self.partial_line));
        let mut line = line.map_err(|error| Failure::Connection(io::Error::other(error)))?;
        let Some(error) = line.get_mut("error") else { return Ok(Some(line)) };
        Err(Failure::Refused(from_value(error.take()).unwrap_or_default()))
    }

    /// Disables the timeout of [`receive`](Self::receive).
    pub fn disable_timeout(&self) -> Result<(), Failure> {
        self.no_timeout.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Requests the node's version, PID, mounts and their device numbers. The node replies even while its
    /// engine is busy.
    pub fn node(&mut self) -> Result<Value, Failure> {
        self.query(&Request::Node, "node")
    }

    pub(super) fn node_info(&mut self) -> Result<About, Failure> {
        deserialize(self.node()?)
    }

    /// Requests the node's status as JSON.
    pub fn status(&mut self) -> Result<Value, Failure> {
        self.query(&Request::Status, "status")
    }

    /// Requests the node's status and deserializes it.
    pub fn state(&mut self) -> Result<Status, Failure> {
        self.request(&Request::Status)?;
        Ok(self.receive_line()?.status.map(|status| *status).unwrap_or_default())
    }

    /// Adds rules that make calls on the node's trees fail, wait or hang. Returns all of its rules.
    pub fn add_call_faults(&mut self, faults: &[CallFault]) -> Result<Vec<CallFaultState>, Failure> {
        let rules: Vec<_> = faults.iter().map(CallFault::to_string).collect();
        // Half of a line is ample room for the rest of the request.
        if Value::from(rules.as_slice()).to_string().len() <= MAX_LINE_BYTES / 2 {
            return self.add_rules(rules);
        }

        // Send one request for each rule. Check the limit first, so that the node gets all rules or none.
        let mut states = self.add_rules(Vec::new())?;
        let all: BTreeSet<_> = states.iter().map(|state| &state.rule).chain(&rules).collect();
        if all.len() > MAX_RULES {
            return Err(Failure::Refused(make!(Refused { message: too_many_rules() })));
        }
        for rule in rules {
            states = self.add_rules(vec![rule])?;
        }
        Ok(states)
    }

    fn add_rules(&mut self, add: Vec<String>) -> Result<Vec<CallFaultState>, Failure> {
        let states = self.query(&Request::CallFaults { add, clear: false }, "call_faults")?;
        Ok(from_value(states).unwrap_or_default())
    }

    /// Removes the node's call faults, and returns them.
    pub fn clear_call_faults(&mut self) -> Result<Vec<CallFaultState>, Failure> {
        let states = self.query(&Request::CallFaults { add: Vec::new(), clear: true }, "call_faults")?;
        Ok(from_value(states).unwrap_or_default())
    }

    /// Returns the contents of the node's configfs and sysfs trees, and the calls that its call faults have seen.
    pub fn snapshot(&mut self) -> Result<TreeSnapshot, Failure> {
        let snapshot = self.query(&Request::Snapshot, "snapshot")?;
        Ok(from_value(snapshot).unwrap_or_default())
    }

    fn query(&mut self, request: &Request<'_>, reply_key: &str) -> Result<Value, Failure> {
        self.request(request)?;
        Ok(self.receive()?.get_mut(reply_key).map(Value::take).unwrap_or_default())
    }

    /// Returns the node to the state in which it was started, and waits until its initial regions are steady.
    pub fn reset(&mut self) -> Result<(), Failure> {
        // Detect an unresponsive node with the usual timeout, because the reset itself may take long.
        self.node()?;
        self.request(&Request::Reset)?;
        self.receive_or_time_out(Some(RESET_TIMEOUT)).map(drop)
    }

    /// Stops the node and waits until its trees are unmounted.
    pub fn stop(&mut self) -> Result<(), Failure> {
        self.request(&Request::Stop)?;
        self.receive()?;
        loop {
            match self.receive_or_time_out(Some(SHUTDOWN_TIMEOUT)) {
                Ok(_) => {}
                Err(Failure::Closed) => return Ok(()),
                Err(Failure::Connection(error)) if error.kind() == ErrorKind::ConnectionReset => {
                    return Ok(());
                }
                Err(other) => return Err(other),
            }
        }
    }

    /// Duplicates the socket, for example to send from another thread.
    pub fn sender(&self) -> Result<UnixStream, Failure> {
        Ok(self.stream.try_clone()?)
    }
}
