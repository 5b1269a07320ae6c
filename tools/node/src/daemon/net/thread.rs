//! The network thread, an epoll loop that executes the monitor's socket requests and reports socket events to
//! the monitor.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4, TcpListener};
use std::os::fd::OwnedFd;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use rustix::buffer::spare_capacity;
use rustix::event::{Timespec, epoll};
use uo2cb_blockio::Waker;
use uo2cb_core::net::{CloseCause, NetEvent, NetRequest};
use uo2cb_core::{ConnectionId, Errno};
use uo2cb_sys::escape::strip_errno;

use super::connection::{Connection, OpenConnections, ReadResult};
use super::listener::{AcceptResult, ListenSocket, accept};
use super::{Job, Jobs, ListenRequest, NetEvents, Sockets, netns};
use crate::daemon::failpoint;
use crate::daemon::fast_clock_activity::Activity;
use crate::daemon::log::Log;
use crate::error::errno;

const WAKER_TOKEN: u64 = 0;
const LISTENER_TOKEN: u64 = 1;
const FIRST_CONNECTION_TOKEN: u64 = 2;
const READ_BUFFER_BYTES: usize = 16 * 1024;
const MAX_EVENTS: usize = 64;
/// The most connections to accept per wakeup, so that the other sockets are not starved.
const MAX_ACCEPTS: usize = 16;
/// How long to stop accepting after the system has run out of descriptors or memory.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

pub(super) struct NetThread {
    jobs: Arc<Jobs>,
    owner: Weak<dyn NetEvents>,
    log: Log,
    activity: Option<Arc<Activity>>,
    listening: Arc<ListenSocket>,
    open: Arc<OpenConnections>,
    epoll: OwnedFd,
    waker: Waker,
    listener: Option<Arc<TcpListener>>,
    /// The address to which `listener` was last bound.
    address: Option<Ipv4Addr>,
    /// Set after the system has run out of descriptors or memory.
    accept_paused_until: Option<Instant>,
    connections: BTreeMap<u64, Connection>,
    tokens: BTreeMap<ConnectionId, u64>,
    next_token: u64,
    accepted: u64,
    read_buffer: Box<[u8]>,
}

impl NetThread {
    pub(super) fn new(sockets: &Sockets, waker: Waker) -> io::Result<Self> {
        let epoll = epoll::create(epoll::CreateFlags::CLOEXEC)?;
        epoll::add(&epoll, &waker, epoll::EventData::new_u64(WAKER_TOKEN), epoll::EventFlags::IN)?;
        Ok(Self {
            jobs: Arc::clone(&sockets.jobs),
            owner: Weak::clone(&sockets.owner),
            log: sockets.log.clone(),
            activity: sockets.activity.clone(),
            listening: Arc::clone(&sockets.listening),
            open: Arc::clone(&sockets.open),
            epoll,
            waker,
            listener: None,
            address: None,
            accept_paused_until: None,
            connections: BTreeMap::new(),
            tokens: BTreeMap::new(),
            next_token: FIRST_CONNECTION_TOKEN,
            accepted: 0,
            read_buffer: vec![0; READ_BUFFER_BYTES].into(),
        })
    }

    /// Runs until the mailbox is closed. Fails if an epoll call fails, after which the thread cannot wait for
    /// its sockets.
    pub(super) fn run(mut self) -> io::Result<()> {
        let mut batch = Vec::new();
        let mut events = Vec::with_capacity(MAX_EVENTS);
        let jobs = Arc::clone(&self.jobs);
        let mut finished_jobs = 0;

        while jobs.take(&mut batch) {
            if !batch.is_empty() {
                finished_jobs += batch.len();
                for job in batch.drain(..) {
                    self.run_job(job)?;
                }
                continue;
            }

            events.clear();
            self.resume_accepting_if_due()?;
            self.retransmit_if_due()?;
            let remaining =
                self.accept_paused_until.map(|until| until.saturating_duration_since(Instant::now()));
            let timeout = remaining.and_then(|remaining| Timespec::try_from(remaining).ok());

            self.report_idle(std::mem::take(&mut finished_jobs));
            match epoll::wait(&self.epoll, spare_capacity(&mut events), timeout.as_ref()) {
                Ok(_) | Err(rustix::io::Errno::INTR) => {}
                Err(errno) => return Err(errno.into()),
            }
            if let Some(activity) = &self.activity {
                activity.net_busy();
            }
            if !events.is_empty() {
                jobs.mark_awake();
            }

            for event in &events {
                let token = event.data.u64();
                let flags = event.flags;
                match token {
                    WAKER_TOKEN => {
                        self.waker.answer();
                    }
                    LISTENER_TOKEN => self.accept_some()?,
                    token => self.serve(token, flags)?,
                }
            }
        }
        Ok(())
    }

    /// Tells the fast clock, if there is one, that this thread is about to sleep.
    fn report_idle(&self, finished_jobs: usize) {
        if let Some(activity) = &self.activity {
            let flows: Vec<_> = self.connections.values().map(Connection::flow).collect();
            let deadline = self.connections.values().filter_map(Connection::backoff_deadline).min();
            activity.net_idle(finished_jobs, self.listener.as_ref().and(self.address), &flows, deadline);
        }
    }

    /// On a fast clock, performs the retransmissions that are due; see [`backoff`](super::backoff).
    fn retransmit_if_due(&mut self) -> io::Result<()> {
        let Some(activity) = &self.activity else { return Ok(()) };
        let mut tokens = Vec::new();
        for (token, conn) in &mut self.connections {
            if conn.backoff_deadline().is_some() {
                conn.retransmit(activity.clock());
                tokens.push(*token);
            }
        }

        for token in tokens {
            self.update_interest(token)?;
        }
        Ok(())
    }

    fn deliver(&self, event: NetEvent<'_>) {
        failpoint::hit("sockets");
        if let Some(owner) = self.owner.upgrade() {
            owner.net_event(event);
        }
    }

    fn run_job(&mut self, job: Job) -> io::Result<()> {
        match job {
            Job::Listen(request) => {
                let result = self.listen(&request);
                if result.is_err() {
                    netns::leave();
                }
                if let Some(owner) = self.owner.upgrade() {
                    owner.listening(request.request, result);
                }
            }
            Job::StopListening => {
                // The monitor already shut the socket down when it queued this job. Repeat that, because a
                // `Listen` job ahead of this one may have bound a new socket since.
                self.listening.shut_down();
                self.listener = None;
                netns::leave();
            }
            Job::Net(NetRequest::Connect { connection, from, to, port }) => {
                let attempt = Connection::connect(connection, from, to, port);
                if let Err(error) = attempt.and_then(|attempt| self.add(attempt)) {
                    let errno = errno(&error);
                    // A peer on the same host can refuse the connection synchronously.
                    let refused = errno.0 == libc::ECONNREFUSED;
                    let closing =
                        if refused { CloseCause::Reset(errno) } else { CloseCause::NotTried(errno) };
                    self.deliver(NetEvent::Closed(connection, closing));
                }
            }
            Job::Net(NetRequest::Send { connection, bytes }) => {
                let Some(token) = self.tokens.get(&connection).copied() else { return Ok(()) };
                let Some(conn) = self.connections.get_mut(&token) else { return Ok(()) };
                if conn.send(&bytes, self.activity.as_deref().map(Activity::clock)) {
                    return self.update_interest(token);
                }
                self.close(token, CloseCause::Full);
            }
            Job::Net(NetRequest::Close(connection)) => {
                if let Some(token) = self.tokens.remove(&connection) {
                    self.remove(token);
                }
            }
        }
        Ok(())
    }

    fn listen(&mut self, request: &ListenRequest) -> Result<(), Errno> {
        let ListenRequest { caller, address, port, .. } = *request;
        if let Err(error) = netns::enter(caller.pid) {
            self.log.warn(&format!(
                "o2net: listening in the daemon's network namespace ({}); cannot enter the namespace \
                 of pid {} ({}): {}",
                netns::name(std::process::id()),
                caller.pid,
                netns::name(caller.pid),
                strip_errno(&error)
            ));
        }

        // The kernel's o2net binds with the privileges of the process that writes to the configfs attribute
        // `local`, so check that process's privileges.
        if !netns::may_listen(caller.pid, port) {
            return Err(Errno(libc::EACCES));
        }

        let socket = self.listening.bind(address, port).map_err(|error| errno(&error))?;
        let data = epoll::EventData::new_u64(LISTENER_TOKEN);
        if let Err(errno) = epoll::add(&self.epoll, &*socket, data, epoll::EventFlags::IN) {
            self.listening.shut_down();
            return Err(Errno(errno.raw_os_error()));
        }
        self.listener = Some(socket);
        self.accept_paused_until = None;
        self.address = Some(address.0.into());
        Ok(())
    }

    /// Enables or disables epoll events for the listening socket. The socket stays registered, because adding
    /// it again could fail for lack of memory.
    fn watch_listener(&self, watch: bool) -> io::Result<()> {
        let Some(listener) = &self.listener else { return Ok(()) };
        let interest = if watch { epoll::EventFlags::IN } else { epoll::EventFlags::empty() };
        Ok(epoll::modify(&self.epoll, &**listener, epoll::EventData::new_u64(LISTENER_TOKEN), interest)?)
    }

    /// Resumes accepting once the pause is over. Called before each epoll wait, and not only after a timeout,
    /// because busy connections can keep epoll from ever timing out.
    fn resume_accepting_if_due(&mut self) -> io::Result<()> {
        if self.accept_paused_until.take_if(|until| *until <= Instant::now()).is_some() {
            self.watch_listener(true)?;
        }
        Ok(())
    }

    fn accept_some(&mut self) -> io::Result<()> {
        for _ in 0..MAX_ACCEPTS {
            let Some(listener) = self.listener.clone() else { return Ok(()) };
            match accept(&listener) {
                AcceptResult::Connection(stream, from, port) => {
                    self.accepted += 1;
                    let connection = ConnectionId::Accepted(self.accepted);
                    let accepted =
                        Connection::accepted(connection, stream, SocketAddrV4::new(from.0.into(), port));
                    // Skip a connection that cannot be set up, for example because the peer has already
                    // disconnected.
                    let Ok(()) = accepted.and_then(|accepted| self.add(accepted)) else { continue };
                    self.deliver(NetEvent::Accepted { connection, from, port });
                }
                AcceptResult::WouldBlock => return Ok(()),
                AcceptResult::ShutDown => {
                    epoll::delete(&self.epoll, &*listener)?;
                    self.listener = None;
                    return Ok(());
                }
                AcceptResult::OutOfResources => {
                    self.accept_paused_until = Some(Instant::now() + ACCEPT_BACKOFF);
                    return self.watch_listener(false);
                }
            }
        }
        Ok(())
    }

    fn add(&mut self, mut connection: Connection) -> io::Result<()> {
        let token = self.next_token;
        let interest = connection.poll_events();
        epoll::add(&self.epoll, &*connection.stream, epoll::EventData::new_u64(token), interest)?;
        self.next_token += 1;
        connection.interest = interest;
        self.open.add(token, &connection.stream);
        self.tokens.insert(connection.id, token);
        self.connections.insert(token, connection);
        Ok(())
    }

    fn update_interest(&mut self, token: u64) -> io::Result<()> {
        let Some(conn) = self.connections.get_mut(&token) else { return Ok(()) };
        let interest = conn.poll_events();
        if interest != conn.interest {
            conn.interest = interest;
            epoll::modify(&self.epoll, &*conn.stream, epoll::EventData::new_u64(token), interest)?;
        }
        Ok(())
    }

    fn serve(&mut self, token: u64, flags: epoll::EventFlags) -> io::Result<()> {
        let Some(conn) = self.connections.get_mut(&token) else { return Ok(()) };
        let id = conn.id;
        if conn.connecting() {
            match conn.finish_connecting() {
                Ok(port) => self.deliver(NetEvent::Connected { connection: id, port }),
                Err(errno) => self.close(token, CloseCause::Reset(errno)),
            }
            return self.update_interest(token);
        }

        if flags.contains(epoll::EventFlags::OUT) {
            conn.flush();
        }

        // epoll always reports errors and hangups. A read returns the cause.
        if flags.intersects(epoll::EventFlags::IN | epoll::EventFlags::HUP | epoll::EventFlags::ERR) {
            let mut buffer = std::mem::take(&mut self.read_buffer);
            match conn.read(&mut buffer) {
                ReadResult::Bytes(count) => self.deliver(NetEvent::Received(id, &buffer[..count])),
                ReadResult::WouldBlock => {}
                ReadResult::Eof => self.close(token, CloseCause::Ended),
                ReadResult::Broken(errno) => self.close(token, CloseCause::Reset(errno)),
            }
            self.read_buffer = buffer;
        }
        self.update_interest(token)
    }

    fn close(&mut self, token: u64, closing: CloseCause) {
        if let Some(id) = self.remove(token) {
            self.tokens.remove(&id);
            self.deliver(NetEvent::Closed(id, closing));
        }
    }

    fn remove(&mut self, token: u64) -> Option<ConnectionId> {
        self.open.remove(token);
        self.connections.remove(&token).map(|conn| conn.id)
    }
}
