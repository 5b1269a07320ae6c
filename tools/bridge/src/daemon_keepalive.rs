//! Mutual liveness monitoring between the bridge and the node's daemon. If the bridge dies or hangs, the
//! daemon removes the bridge's ephemeral symlinks, which notifies the local consumers. The daemon also kills
//! the bridge, so that the other nodes see a failure.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, unbounded};
use parking_lot::Mutex;
use uo2cb_control::{Client, Failure};
use uo2cb_protocol::Request;
use uo2cb_sys::error::CommandError;

use super::local_node_client::BridgedNode;

/// The daemon considers the bridge hung after this time without a keepalive.
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(3);
/// The lower limit of the keepalive timeout. It gives the bridge time to remove expired symlinks itself,
/// before the daemon considers the bridge hung.
const MIN_KEEPALIVE_TIMEOUT: Duration = Duration::from_millis(500);
pub(super) const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(500);

/// If a call to Corosync blocks for longer than this, the bridge counts as hung.
const MAX_CALL_DURATION: Duration = Duration::from_secs(60);

/// The session with the daemon, and the state last sent to it.
struct DaemonSession {
    requests: Sender<Request<'static>>,
    pending_call: Arc<Mutex<Option<PendingCall>>>,
    links: BTreeSet<String>,
    expiry: Option<Instant>,
    last_keepalive: Instant,
}

impl DaemonSession {
    fn send(&self, request: Request<'static>) {
        // Fails only if the forwarding thread has exited, and that thread has already reported the reason.
        let _ = self.requests.send(request);
    }

    fn send_keepalive(&mut self) {
        self.last_keepalive = Instant::now();
        self.send(keepalive_request(self.expiry));
    }
}

/// Builds a keepalive request, which tells the daemon how long to wait for the next keepalive. If the
/// ephemeral symlinks expire soon, at `expiry`, the wait is shortened to match.
fn keepalive_request(expiry: Option<Instant>) -> Request<'static> {
    let remaining = expiry.map_or(KEEPALIVE_TIMEOUT, |until| until.saturating_duration_since(Instant::now()));
    Request::Expect {
        within_ms: Some(remaining.clamp(MIN_KEEPALIVE_TIMEOUT, KEEPALIVE_TIMEOUT).as_millis() as u64),
    }
}

/// Guard for a blocking call to Corosync, which may stall for several seconds. While the guard exists,
/// another thread sends keepalives to the daemon on behalf of the event loop.
///
/// The blocked event loop cannot remove the ephemeral symlinks when they expire. The other thread therefore
/// stops sending at that time, so that the daemon removes them.
pub(super) struct BlockingCallGuard {
    /// The call that was pending when this guard was created. Dropping the guard restores it, so guards can nest.
    outer_call: Option<PendingCall>,
}

#[derive(Clone, Copy)]
struct PendingCall {
    since: Instant,
    expiry: Option<Instant>,
}

impl PendingCall {
    /// The keepalive to send during this call, or `None` if the symlinks have expired or the call counts as hung.
    fn keepalive(self) -> Option<Request<'static>> {
        let expired = self.expiry.is_some_and(|until| Instant::now() >= until);
        (!expired && self.since.elapsed() < MAX_CALL_DURATION).then(|| keepalive_request(self.expiry))
    }
}

impl BlockingCallGuard {
    pub(super) fn new() -> Self {
        let outer_call = SESSION.with_borrow(|session| {
            let session = session.as_ref()?;
            let call = PendingCall { since: Instant::now(), expiry: session.expiry };
            session.pending_call.lock().replace(call)
        });
        Self { outer_call }
    }
}

impl Drop for BlockingCallGuard {
    fn drop(&mut self) {
        SESSION.with_borrow(|session| {
            if let Some(session) = session {
                *session.pending_call.lock() = self.outer_call;
            }
        });
    }
}

thread_local! {
    static SESSION: RefCell<Option<DaemonSession>> = const { RefCell::new(None) };
}

/// Makes the daemon monitor this process. The returned connection must be [served](Forwarder::run) by another thread.
pub(super) fn start(node: &BridgedNode) -> Result<Forwarder, CommandError> {
    let client = Client::connect(&node.socket)?;
    let (requests, receiver) = unbounded();
    let pending_call = Arc::new(Mutex::new(None));
    let forwarder = Forwarder { client, requests: receiver, pending_call: Arc::clone(&pending_call) };

    let links = BTreeSet::new();
    let last_keepalive = Instant::now();
    let mut session = DaemonSession { requests, pending_call, links, expiry: None, last_keepalive };
    session.send_keepalive();
    SESSION.set(Some(session));
    Ok(forwarder)
}

/// Passes the session's requests to the daemon, so that a hung daemon cannot block the event loop.
pub(super) struct Forwarder {
    client: Client,
    requests: Receiver<Request<'static>>,
    pending_call: Arc<Mutex<Option<PendingCall>>>,
}

impl Forwarder {
    /// Fails if the daemon exits or hangs.
    pub(super) fn run(mut self) -> Result<(), Failure> {
        loop {
            let request = match self.requests.recv_timeout(KEEPALIVE_INTERVAL) {
                Ok(request) => request,
                Err(RecvTimeoutError::Disconnected) => return Ok(()),
                Err(RecvTimeoutError::Timeout) => {
                    let pending_call = *self.pending_call.lock();
                    let Some(request) = pending_call.and_then(PendingCall::keepalive) else { continue };
                    request
                }
            };
            self.client.request(&request)?;
            self.client.receive()?;
        }
    }
}

/// Sets the ephemeral symlinks, which the daemon removes if the keepalives stop. `expiry` is the time at
/// which they expire. Also sends a keepalive if one is due.
pub(super) fn update(links: BTreeSet<String>, expiry: Option<Instant>) {
    SESSION.with_borrow_mut(|session| {
        let Some(session) = session else { return };

        let changed = session.links != links;
        for link in links.difference(&session.links) {
            session.send(Request::Tie { link: link.clone().into() });
        }
        for link in session.links.difference(&links) {
            session.send(Request::Untie { link: link.clone().into() });
        }

        session.links = links;
        session.expiry = expiry;
        if changed || session.last_keepalive.elapsed() >= KEEPALIVE_INTERVAL {
            session.send_keepalive();
        }
    });
}
