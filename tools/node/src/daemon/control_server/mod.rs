//! The server side of the [control](uo2cb_control) socket. A single thread serves all clients without
//! blocking. An idle client therefore needs no thread of its own, and a client that does not read delays only
//! itself.

mod client_consumer;
mod ephemeral_links;
mod limits;
mod outgoing;
pub(crate) mod protocol_conversion;
mod session;
mod snapshot;
mod starvation_check;

use std::os::fd::AsFd;
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};
use std::{fs, io};

use parking_lot::Mutex;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use rustix::net::{Shutdown, shutdown};
use uo2cb_blockio::Waker;
use uo2cb_control::socket_file::{listen, remove_record};

use self::limits::Sessions;
use self::session::{Backend, Session};
use super::failpoint;
use super::fence::{self, FenceHook};
use super::monitor::Monitor;
use super::reset_request::ResetPolicy;
use super::shutdown_handle::ShutdownHandle;
use super::threads::{self, ThreadKind};
use crate::daemon::node_info::NodeInfo;

/// How long shutdown waits for clients to read their remaining lines.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
/// How long to stop accepting after a failure, such as too many open files.
const ERROR_BACKOFF: Duration = Duration::from_millis(20);

/// Dropping the server closes the socket and all its connections.
#[derive(Debug)]
pub(crate) struct Server {
    path: PathBuf,
    state: Arc<State>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Debug)]
struct State {
    waker: Waker,
    phase: Mutex<Phase>,
}

struct Listener(UnixListener);

impl FenceHook for Listener {
    /// Refuses new clients. The process may last a moment longer, but must not appear to be a running node.
    fn clean_up(&self) {
        let _ = shutdown(&self.0, Shutdown::Both);
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    Open,
    /// No new clients are accepted.
    Closed,
    /// No more requests are read. Queued lines get a limited time to be sent.
    Draining,
}

impl Server {
    pub(crate) fn start(
        path: &Path,
        monitor: &Arc<Monitor>,
        info: NodeInfo,
        stop: ShutdownHandle,
        resets: ResetPolicy,
        consumer_timeout: Duration,
    ) -> io::Result<Self> {
        let state = Arc::new(State { waker: Waker::new()?, phase: Mutex::new(Phase::Open) });
        let listener = listen(path)?;
        if let Some(record) = monitor.record.get() {
            record.link_beside(path);
        }
        listener.set_nonblocking(true)?;
        let listener = Arc::new(Listener(listener));
        fence::register(&listener);

        let mut server = Self { path: path.to_owned(), state: Arc::clone(&state), thread: None };
        let node = Backend { monitor: Arc::clone(monitor), info, stop, resets, consumer_timeout };
        let work = move || serve(listener, &node, &state);
        server.thread = Some(threads::spawn("control", ThreadKind::Monitor, work)?);
        Ok(server)
    }

    /// Removes the socket's file, and accepts no new clients. Existing connections stay.
    pub(crate) fn close(&self) {
        let mut phase = self.state.phase.lock();
        if *phase == Phase::Open {
            *phase = Phase::Closed;
            // The file belongs to this server, because `listen` never replaces a live socket.
            let _ = fs::remove_file(&self.path);
            remove_record(&self.path);
            self.state.waker.wake();
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.close();
        *self.state.phase.lock() = Phase::Draining;
        self.state.waker.wake();
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

fn serve(listener: Arc<Listener>, node: &Backend, state: &State) {
    let mut listener = Some(listener);
    let mut sessions = Sessions::default();
    let mut drain_deadline = None;
    let mut pause: Option<Instant> = None;
    loop {
        let phase = *state.phase.lock();
        if phase != Phase::Open {
            listener = None;
        }

        sessions.resume(node);
        sessions.submit_resets(node);
        if phase == Phase::Draining {
            if drain_deadline.is_none() {
                drain_deadline = Some(Instant::now() + DRAIN_TIMEOUT);
            }
            for session in sessions.iter_mut() {
                session.forget_links();
                session.finish(node);
            }
        }
        sessions.remove_closed(node);
        if drain_deadline.is_some_and(|deadline| sessions.is_empty() || Instant::now() >= deadline) {
            return;
        }

        pause = pause.filter(|until| *until > Instant::now());
        let accepting = if pause.is_none() { listener.as_ref().map(|listener| &listener.0) } else { None };
        let events = {
            let mut fds = vec![PollFd::new(&state.waker, PollFlags::IN)];
            if let Some(listener) = accepting {
                fds.push(PollFd::new(listener, PollFlags::IN));
            }
            let clients = fds.len();
            let waiting: Vec<_> = sessions.poll_events().collect();
            fds.extend(
                waiting.iter().map(|(_, session, flags)| PollFd::from_borrowed_fd(session.as_fd(), *flags)),
            );

            let remaining = |moment: Instant| moment.saturating_duration_since(Instant::now());
            let timeout =
                [drain_deadline, pause, sessions.next_deadline()].into_iter().flatten().min().map(remaining);
            let timeout = timeout.and_then(|timeout| Timespec::try_from(timeout).ok());
            match poll(&mut fds, timeout.as_ref()) {
                Ok(_) | Err(Errno::INTR) => {}
                Err(errno) => {
                    let why = io::Error::from(errno);
                    node.monitor.log.warn(&format!("control socket: cannot poll for clients: {why}"));
                    thread::sleep(ERROR_BACKOFF);
                }
            }

            let events = waiting.iter().zip(&fds[clients..]);
            events.map(|((number, ..), fd)| (*number, fd.revents())).collect::<Vec<_>>()
        };

        // A fence shuts the listener down, which makes it readable forever.
        fence::block_if_fencing();
        state.waker.answer();
        for (number, event) in events.into_iter().filter(|(_, event)| !event.is_empty()) {
            sessions.serve(number, event, node);
        }
        sessions.kill_hung(node);
        if let Some(listener) = accepting {
            if accept(listener, &mut sessions, node, &state.waker).is_err() {
                pause = Some(Instant::now() + ERROR_BACKOFF);
            }
        }
    }
}

/// Accepts only one client, so that its requests are read before a crowd of later clients can evict it.
fn accept(listener: &UnixListener, sessions: &mut Sessions, node: &Backend, waker: &Waker) -> io::Result<()> {
    let stream = match listener.accept() {
        Ok((stream, _)) => stream,
        Err(error)
            if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::ConnectionAborted) =>
        {
            return Ok(());
        }
        Err(error) => return Err(error),
    };
    failpoint::hit("control");
    stream.set_nonblocking(true)?;
    sessions.add(Session::new(stream, waker.clone()), node);
    Ok(())
}
