//! Subscribes to a node's events and polls its status on the same connection.

use std::time::Instant;

use serde_json::json;
use uo2cb::control::{Client, Failure};
use uo2cb::protocol::{Line, Request};

pub(crate) struct Watcher {
    pub(crate) client: Client,
    status_pending: bool,
}

impl Watcher {
    /// Subscribes to the node's events. The status is requested only afterwards, so that no change is missed.
    pub(crate) fn new(mut client: Client) -> Result<Self, Failure> {
        client.request(&Request::Watch)?;
        Ok(Self { client, status_pending: false })
    }

    /// Returns the next line from the node. If none arrives before `poll_at`, requests the status and waits a
    /// few seconds for a reply. Events are acknowledged, because the operation that caused an event waits for
    /// the acknowledgement.
    pub(crate) fn next(&mut self, poll_at: Instant) -> Result<Line, Failure> {
        let remaining = poll_at.saturating_duration_since(Instant::now());
        let received = if self.status_pending { None } else { self.client.receive_line_within(remaining)? };
        let line = match received {
            Some(line) => line,
            None => {
                if !self.status_pending {
                    self.status_pending = true;
                    self.client.request(&Request::Status)?;
                }
                self.client.receive_line()?
            }
        };

        if line.status.is_some() {
            self.status_pending = false;
        }
        if let Some(event) = &line.event {
            self.client.send(&json!({"delivered": event.number}))?;
        }
        Ok(line)
    }
}

/// Whether `last`, the final line of a stream, says that the node disconnected the client for being too slow.
pub(crate) fn is_evicted(last: &Line) -> bool {
    match &last.what {
        Some(what) => what == "expelled",
        None => last.ended.as_deref().is_some_and(is_legacy_eviction),
    }
}

/// Nodes of earlier versions do not set `what`, and announce an eviction only in the message.
fn is_legacy_eviction(message: &str) -> bool {
    message.starts_with("expelled")
}
