//! The events that a bridge's threads send to its event loop. This module also has the bridge's log output
//! and its clock.

use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender, bounded, unbounded};
use serde::{Deserialize, Serialize};
use uo2cb_fast_clock::{since_boot, unix_now};
use uo2cb_process::spawn;
use uo2cb_sys::error::CommandError;
use uo2cb_sys::event_fd::EventFd;

use crate::corosync::NodeList;
use crate::local_node_client::Usage;
use crate::membership::Input;

/// A request from another uo2cb command to the bridge.
#[derive(Serialize, Deserialize)]
#[serde(tag = "request", rename_all = "lowercase")]
pub enum BridgeRequest {
    /// Returns the status of the bridge.
    Status,
    /// Joins a region. The reply is sent when the local node is up in the region, or after the timeout.
    Join {
        /// The name of the region.
        region: String,
        /// How long the bridge may take to answer.
        timeout_ms: u64,
    },
    /// Leaves a region. The reply is sent when the local node has left the region, or after the timeout.
    Leave {
        /// The name of the region.
        region: String,
        /// How long the bridge may take to answer.
        timeout_ms: u64,
    },
    /// Confirms that a node has been fenced, for one region or for all regions.
    Fenced {
        /// The name of the fenced node.
        node: String,
        /// The region, or `None` for all regions.
        region: Option<String>,
        /// The other nodes that the same command confirms.
        #[serde(default)]
        along_with: Vec<String>,
    },
}

/// An event for the event loop from any source other than Corosync.
pub(super) enum BridgeEvent {
    /// The result of preparing the named region for a join. On success it holds the region's directory, and
    /// `true` if an earlier bridge on this node did not leave the region cleanly.
    Prepared(String, Result<(PathBuf, bool), CommandError>),
    /// A change in the configfs tree, as an input for the named region's membership state machine.
    Tree(String, Input),
    /// The bridge wants to leave the region, and has checked it for consumers.
    UsageChecked {
        region: String,
        /// An error if the region is in use.
        unused: Result<(), CommandError>,
        shutting_down: bool,
    },
    /// The bridge has tried to remove all symlinks from the named region after leaving it. The list holds the
    /// symlinks that remain.
    Cleared(String, Vec<String>),
    Request(BridgeRequest, UnixStream),
    NodeListChanged(NodeList),
    /// The answer to a query of the roster.
    Usage(Usage),
    /// The daemon has exited or hangs, or the local node's symlink cannot be removed.
    NodeLost(String),
    Signal,
}

/// Sends events to the event loop and writes log lines.
#[derive(Clone)]
pub(super) struct Reporter {
    sender: Sender<BridgeEvent>,
    waker: EventFd,
    /// A separate thread prints the log lines, so that a blocked terminal cannot stall the bridge.
    lines: Sender<Output>,
    /// The number of lines that did not fit into the queue and have not been reported yet.
    dropped: Arc<AtomicUsize>,
}

enum Output {
    Text(String),
    /// Acknowledged when all earlier lines have been printed.
    Flush(Sender<()>),
}

const MAX_QUEUED_LINES: usize = 1024;
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

impl Reporter {
    /// `print_text` runs in a thread of its own.
    pub(super) fn new(print_text: fn(&str) -> bool) -> Result<(Self, Receiver<BridgeEvent>), CommandError> {
        let (sender, inbox) = unbounded();
        let waker = EventFd::new()
            .map_err(|errno| CommandError::new(format!("cannot create an eventfd: {errno}")))?;

        let (lines, queue) = bounded(MAX_QUEUED_LINES);
        let dropped = Arc::new(AtomicUsize::new(0));
        let unreported = Arc::clone(&dropped);
        let print = move || {
            for line in queue {
                let count = unreported.swap(0, Ordering::Relaxed);
                if count > 0 {
                    print_text(&format!(
                        "{count} lines were dropped because the output was read too slowly\n"
                    ));
                }
                match line {
                    Output::Text(text) => drop(print_text(&text)),
                    Output::Flush(ack) => drop(ack.send(())),
                }
            }
        };
        spawn("log-writer", print)?;
        Ok((Self { sender, waker, lines, dropped }, inbox))
    }

    /// An eventfd that is readable while events are pending.
    pub(super) fn fd(&self) -> BorrowedFd<'_> {
        self.waker.as_fd()
    }

    /// Resets the eventfd. Call this before draining the channel, so that events sent in the meantime wake
    /// the loop again.
    pub(super) fn clear(&self) {
        self.waker.clear();
    }

    pub(super) fn send(&self, event: BridgeEvent) {
        // Fails only if the event loop has exited.
        let _ = self.sender.send(event);
        self.waker.wake();
    }

    pub(super) fn log(&self, region: &str, line: &str) {
        let now = uo2cb_protocol::utc(unix_now(None));
        let line = format!("{region}: {line}").replace('\n', "\\n");
        if self.lines.try_send(Output::Text(format!("{now} {line}\n"))).is_err() {
            self.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Waits until all queued lines have been printed, for at most `FLUSH_TIMEOUT`.
    pub(super) fn flush(&self) {
        let (ack, acked) = bounded(1);
        if self.lines.try_send(Output::Flush(ack)).is_ok() {
            let _ = acked.recv_timeout(FLUSH_TIMEOUT);
        }
    }
}

/// `CLOCK_BOOTTIME` includes time in suspend, during which the other nodes keep running.
pub(super) fn now() -> uo2cb_core::Instant {
    uo2cb_core::Instant::at(since_boot(None))
}
