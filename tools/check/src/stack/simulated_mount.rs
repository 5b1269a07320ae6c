//! A consumer that simulates a mounted file system. It keeps the region in use for as long as the region
//! contains the local node's own symlink.

use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::{self, Builder, JoinHandle};
use std::time::Duration;

use serde_json::json;
use uo2cb_node::control::{Client, Failure};
use uo2cb_protocol::{Edge, Line, Request};

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The state of the `slow` fault on one node, which all of its consumers share.
#[derive(Default)]
pub(super) struct Slowness {
    pub(super) is_slow: AtomicBool,
    /// The number of the stack's calls that had to wait for a slow acknowledgement.
    pub(super) delayed_calls: AtomicUsize,
}

#[derive(Default)]
struct Flags {
    is_holding: AtomicBool,
    is_pinned: AtomicBool,
    has_lost_membership: AtomicBool,
}

/// Dropping a consumer releases the region.
pub(super) struct Consumer {
    thread: JoinHandle<()>,
    stream: UnixStream,
    flags: Arc<Flags>,
}

impl Consumer {
    /// Starts a consumer on the node whose control socket is `socket`.
    pub(super) fn start(
        node: u8,
        socket: &Path,
        region: &str,
        slowness: Arc<Slowness>,
    ) -> Result<Self, Failure> {
        let mut client = Client::connect(socket)?;
        let stream = client.sender()?;
        client.request(&Request::Hold { region: region.into(), priority: 0 })?;

        let flags = Arc::new(Flags::default());
        let shared_flags = Arc::clone(&flags);
        let connection = client.sender()?;
        let hold = move || {
            let _ = hold(node, client, &shared_flags, &slowness);
            // Shut the socket down explicitly. The duplicate in `stream` would otherwise keep the connection
            // open, and the region would stay in use.
            shared_flags.is_holding.store(false, Ordering::SeqCst);
            let _ = connection.shutdown(Shutdown::Both);
        };
        Ok(Self { thread: Builder::new().name("consumer".into()).spawn(hold)?, stream, flags })
    }

    pub(super) fn has_exited(&self) -> bool {
        self.thread.is_finished()
    }

    /// Whether the node has confirmed that the region is in use, and it still is.
    pub(super) fn is_holding(&self) -> bool {
        self.flags.is_holding.load(Ordering::SeqCst)
    }

    /// A pinned consumer keeps the region in use even if the node's own symlink is removed.
    pub(super) fn set_pinned(&self, is_pinned: bool) {
        self.flags.is_pinned.store(is_pinned, Ordering::SeqCst);
        if !is_pinned && self.has_lost_membership() {
            self.release();
        }
    }

    pub(super) fn has_lost_membership(&self) -> bool {
        self.flags.has_lost_membership.load(Ordering::SeqCst)
    }

    /// Releases the region, as if the file system had been unmounted.
    pub(super) fn release(&self) {
        // The shutdown fails if the node has already exited.
        let _ = self.stream.shutdown(Shutdown::Both);
    }
}

impl Drop for Consumer {
    fn drop(&mut self) {
        self.release();
    }
}

/// Acknowledges events until the stack declares this node down.
fn hold(node: u8, mut client: Client, flags: &Flags, slowness: &Slowness) -> Result<(), Failure> {
    let Line { holding, .. } = client.receive_line()?;
    if !holding.is_some_and(|holding| holding.up.iter().any(|up| up.node.num == node)) {
        return Ok(());
    }
    flags.is_holding.store(true, Ordering::SeqCst);

    client.disable_timeout()?;
    loop {
        let Some(event) = client.receive_line()?.event else { continue };
        let is_own_removal = event.node.num == node && event.edge == Edge::Down;
        flags.has_lost_membership.fetch_or(is_own_removal, Ordering::SeqCst);

        if slowness.is_slow.load(Ordering::Relaxed) {
            slowness.delayed_calls.fetch_add(1, Ordering::Relaxed);
        }
        while slowness.is_slow.load(Ordering::Relaxed) {
            thread::sleep(POLL_INTERVAL);
        }

        client.send(&json!({"delivered": event.number}))?;
        if is_own_removal && !flags.is_pinned.load(Ordering::SeqCst) {
            return Ok(());
        }
    }
}
