//! The monitor's interface to the o2net sockets. Requests are queued here and executed by a single thread
//! ([`thread`]), which waits for all sockets with epoll. The monitor calls some of these functions under its
//! lock, and those never block.

mod backoff;
mod connection;
mod listener;
mod netns;
mod thread;

use std::io;
use std::net::Ipv4Addr;
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::Mutex;
use uo2cb_blockio::Waker;
use uo2cb_core::net::{NetEvent, NetRequest};
use uo2cb_core::nodeman::Address;
use uo2cb_core::{Caller, Errno, FenceReason, RequestId};

use self::connection::OpenConnections;
pub(crate) use self::listener::AddAddress;
use self::listener::ListenSocket;
use super::fast_clock_activity::Activity;
use super::fence::{self, FenceHook};
use super::log::Log;
use super::mailbox::Mailbox;
use super::threads::{self, ThreadKind};
use crate::daemon_config::NodeConfig;
use crate::error::errno;
use uo2cb_sys::escape::strip_errno;

const THREAD_EXIT_TIMEOUT: Duration = Duration::from_millis(500);

pub(crate) const LOOPBACK_ONLY: &str =
    "a node on a fast clock needs addresses in 127.0.0.0/8, because nodes on other hosts run in real time";

/// A request to listen on an address. `caller` is the process that wrote to the configfs attribute `local`.
/// That process is waiting for the reply to `request`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ListenRequest {
    pub(crate) request: RequestId,
    pub(crate) caller: Caller,
    pub(crate) address: Address,
    pub(crate) port: u16,
}

#[derive(Debug)]
enum Job {
    Listen(ListenRequest),
    StopListening,
    Net(NetRequest),
}

type Jobs = Mailbox<Job>;

/// Receives socket events, on the network thread. In a node, the monitor implements this trait.
pub(crate) trait NetEvents: Send + Sync {
    fn listening(&self, request: RequestId, result: Result<(), Errno>);

    fn net_event(&self, event: NetEvent<'_>);
}

pub(crate) struct Sockets {
    log: Log,
    activity: Option<Arc<Activity>>,
    /// Restricts a node on a fast clock to loopback addresses. Other addresses could reach nodes that do not
    /// share its clock.
    loopback_only: bool,
    owner: Weak<dyn NetEvents>,
    jobs: Arc<Jobs>,
    listening: Arc<ListenSocket>,
    open: Arc<OpenConnections>,
    running: Mutex<Option<JoinHandle<()>>>,
}

impl Sockets {
    /// Creates the interface without opening a socket.
    pub(crate) fn new(
        log: Log,
        activity: Option<Arc<Activity>>,
        config: &NodeConfig,
        on_missing_address: Option<AddAddress>,
        owner: Weak<dyn NetEvents>,
    ) -> Self {
        let loopback_only = activity.is_some() && !config.has_private_network;
        let jobs = Arc::default();
        let listening = Arc::new(ListenSocket::new(on_missing_address, config.accepts_any_address));
        let open = Arc::default();
        fence::register(&jobs);
        fence::register(&open);
        fence::register(&listening);
        Self { log, activity, loopback_only, owner, jobs, listening, open, running: Mutex::new(None) }
    }

    pub(crate) fn is_loopback_only(&self) -> bool {
        self.loopback_only
    }

    /// Asks the network thread to listen. Unless this call itself fails, the result goes to
    /// [`NetEvents::listening`].
    pub(crate) fn listen(&self, request: ListenRequest) -> Result<(), Errno> {
        let address = Ipv4Addr::from(request.address.0);
        if self.loopback_only && !address.is_loopback() {
            self.log.warn(&format!("o2net: cannot listen on {address}: {LOOPBACK_ONLY}"));
            return Err(Errno(libc::EADDRNOTAVAIL));
        }

        let mut running = self.running.lock();
        if running.is_none() {
            *running = Some(self.start().map_err(|error| errno(&error))?);
            // Tell the fast clock that the new thread is busy. This may overwrite the thread's first idle
            // report. That is harmless, because the thread reports again after the job below.
            if let Some(activity) = &self.activity {
                activity.net_busy();
            }
        }
        self.push(Job::Listen(request));
        Ok(())
    }

    /// Stops listening. The port is free on return, even if the network thread closes its socket only later.
    pub(crate) fn stop_listening(&self) {
        self.listening.shut_down();
        self.push(Job::StopListening);
    }

    pub(crate) fn request(&self, request: NetRequest) {
        self.push(Job::Net(request));
    }

    fn push(&self, job: Job) {
        if let Some(activity) = &self.activity {
            activity.net_job_queued();
        }
        self.jobs.push(job);
    }

    /// Drops all connections and frees the port. Used by a fence that leaves the process running. Does not
    /// wait.
    pub(crate) fn cut_off(&self) {
        self.open.cut_off();
        self.listening.shut_down();
        self.jobs.close();
    }

    /// Wakes the network thread to execute the queued requests.
    pub(crate) fn flush(&self) {
        self.jobs.flush();
    }

    fn start(&self) -> io::Result<JoinHandle<()>> {
        let waker = Waker::new()?;
        self.jobs.attach(waker.clone());
        if let Some(activity) = &self.activity {
            activity.set_net_waker(waker.clone());
        }
        let thread = thread::NetThread::new(self, waker)?;
        let open = Arc::clone(&self.open);
        threads::spawn("sockets", ThreadKind::Monitor, move || {
            // Drop the remaining references to the thread's connections, which closes them.
            let Err(error) = thread.run() else { return open.clear() };
            // Self-fence, because without its sockets this node is unreachable, and other nodes would
            // consider it dead although it still heartbeats.
            let what = strip_errno(&error);
            fence::self_fence(format_args!("fenced: {}", FenceReason::Network { what }));
        })
    }

    pub(crate) fn stop(&self) {
        self.listening.shut_down();
        self.jobs.close();
        if let Some(running) = self.running.lock().take() {
            threads::wait_for_exit(&running, THREAD_EXIT_TIMEOUT);
        }
    }
}

#[cfg(test)]
mod tests;
