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
use uo2cb_sys::error::CommandError;

use super::config::REGION;

const POLL_INTERVAL: Duration = Duration::from_millis(10);

pub(super) struct Consumer {
    thread: JoinHandle<()>,
    stream: UnixStream,
    slow: Arc<AtomicBool>,
}

impl Consumer {
    /// Starts a consumer on the node whose control socket is `socket`. `delayed_calls` counts the stack's
    /// calls that had to wait for a slow acknowledgement.
    pub(super) fn start(
        node: u8,
        socket: &Path,
        slow: bool,
        delayed_calls: Arc<AtomicUsize>,
    ) -> Result<Self, Failure> {
        let client = Client::connect(socket)?;
        let stream = client.sender()?;
        let slow = Arc::new(AtomicBool::new(slow));

        let connection = client.sender()?;
        let is_slow = Arc::clone(&slow);
        let hold = move || {
            let _ = hold(node, client, &is_slow, &delayed_calls);
            // Shut the socket down explicitly. The duplicate in `stream` would otherwise keep the connection
            // open, and the region would stay in use.
            let _ = connection.shutdown(Shutdown::Both);
        };
        Ok(Self { thread: Builder::new().name("consumer".into()).spawn(hold)?, stream, slow })
    }

    pub(super) fn has_exited(&self) -> bool {
        self.thread.is_finished()
    }

    pub(super) fn join(self) -> Result<(), CommandError> {
        let why = "internal error: the simulated file system panicked; please report this as a bug";
        self.thread.join().map_err(|_| CommandError::new(why))
    }

    pub(super) fn set_slow(&self, slow: bool) {
        self.slow.store(slow, Ordering::Relaxed);
    }

    /// Releases the region, as if the file system had been unmounted.
    pub(super) fn release(&self) {
        // The shutdown fails if the node has already exited.
        let _ = self.stream.shutdown(Shutdown::Both);
    }
}

/// Holds the region and acknowledges events until the stack declares this node down.
fn hold(node: u8, mut client: Client, slow: &AtomicBool, delayed_calls: &AtomicUsize) -> Result<(), Failure> {
    client.request(&Request::Hold { region: REGION.into(), priority: 0 })?;
    let Line { holding, .. } = client.receive_line()?;
    if !holding.is_some_and(|holding| holding.up.iter().any(|up| up.node.num == node)) {
        return Ok(());
    }

    client.disable_timeout()?;
    loop {
        let Some(event) = client.receive_line()?.event else { continue };
        delayed_calls.fetch_add(slow.load(Ordering::Relaxed).into(), Ordering::Relaxed);
        while slow.load(Ordering::Relaxed) {
            thread::sleep(POLL_INTERVAL);
        }
        client.send(&json!({"delivered": event.number}))?;
        if event.node.num == node && event.edge == Edge::Down {
            return Ok(());
        }
    }
}
