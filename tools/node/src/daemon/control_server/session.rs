//! The session of one control client, which handles its requests and delivers its events.

use std::io::{self, Read};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::time::{Duration, Instant};

use rustix::event::PollFlags;
use serde::Deserialize;
use serde_json::{Value, json};
use uo2cb_blockio::{Script, Waker};
use uo2cb_control::CallFault;
use uo2cb_control::MAX_LINE_BYTES;
use uo2cb_core::{ConsumerId, Engine, escape_bytes, unescape_bytes};
use uo2cb_protocol as protocol;
use uo2cb_protocol::{Line, Request, make};

use super::client_consumer::ClientConsumer;
use super::ephemeral_links::EphemeralLinks;
use super::outgoing::Outgoing;
use super::protocol_conversion;
use crate::daemon::monitor::{Monitor, SubscriptionOptions};
use crate::daemon::node_info::NodeInfo;
use crate::daemon::reset_request::{ResetPolicy, ResetReply};
use crate::daemon::shutdown_handle::ShutdownHandle;
use crate::daemon::{failpoint, status};

#[derive(Debug)]
pub(super) struct Backend {
    pub(super) monitor: Arc<Monitor>,
    pub(super) info: NodeInfo,
    pub(super) stop: ShutdownHandle,
    pub(super) resets: ResetPolicy,
    pub(super) consumer_timeout: Duration,
}

pub(super) const MAX_PERSISTENT_CLIENTS: usize = 64;
/// Extra time for a client that has missed its keepalive deadline. It starts when the daemon detects the
/// miss. The client may only have been paused together with the daemon, and then needs time to send its
/// keepalive.
const GRACE_PERIOD: Duration = Duration::from_millis(500);

/// The states of a `watch` or `hold` registration. A registration that arrives while an event is being
/// delivered may stay pending until that delivery ends.
const PENDING: u8 = 0;
const REGISTERED: u8 = 1;
const REFUSED: u8 = 2;

#[derive(Debug)]
struct Subscription {
    consumer: ConsumerId,
    result: Arc<AtomicU8>,
}

impl Subscription {
    fn is(&self, result: u8) -> bool {
        self.result.load(Ordering::Acquire) == result
    }
}

#[derive(Debug)]
pub(super) struct Session {
    out: Arc<Outgoing>,
    waker: Waker,
    input: Vec<u8>,
    subscription: Option<Subscription>,
    links: EphemeralLinks,
    last_input: Instant,
    /// When the client's missed keepalive deadline was detected.
    overdue_since: Option<Instant>,
    /// No more requests are read, and the session closes once all lines have been sent.
    finished: bool,
    /// Whether a `reset` request has been read but not yet passed to the node.
    wants_reset: bool,
    /// Whether a `reset` request is unanswered.
    awaits_reset: Arc<AtomicBool>,
}

impl AsFd for Session {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.out.stream.as_fd()
    }
}

impl Session {
    pub(super) fn new(stream: UnixStream, waker: Waker) -> Self {
        Self {
            out: Arc::new(Outgoing::new(stream, waker.clone())),
            waker,
            input: Vec::new(),
            subscription: None,
            links: EphemeralLinks::default(),
            last_input: Instant::now(),
            overdue_since: None,
            finished: false,
            wants_reset: false,
            awaits_reset: Arc::default(),
        }
    }

    fn subscribed(&self) -> bool {
        self.subscription.as_ref().is_some_and(|subscription| !subscription.is(REFUSED))
    }

    /// A persistent client is never disconnected to make room for others.
    pub(super) fn is_persistent(&self) -> bool {
        self.subscribed() || !self.links.is_empty()
    }

    fn is_pending(&self) -> bool {
        self.subscription.as_ref().is_some_and(|subscription| subscription.is(PENDING))
            || self.awaits_reset.load(Ordering::Acquire)
    }

    pub(super) fn has_keepalive(&self) -> bool {
        self.links.keepalive_timeout().is_some()
    }

    /// If the client has asked for a reset, returns the function that answers it.
    pub(super) fn take_reset_request(&mut self) -> Option<ResetReply> {
        if !std::mem::take(&mut self.wants_reset) {
            return None;
        }

        let out = Arc::clone(&self.out);
        let waker = self.waker.clone();
        let awaits_reset = Arc::clone(&self.awaits_reset);
        Some(Box::new(move |result| {
            out.send(
                &result.map_or_else(|why| protocol_conversion::error(&why), |()| json!({"reset": true})),
            );
            awaits_reset.store(false, Ordering::Release);
            waker.wake();
        }))
    }

    pub(super) fn last_input(&self) -> Instant {
        self.last_input
    }

    pub(super) fn send(&self, line: &Value) {
        self.out.send(line);
    }

    /// The events to poll the socket for, or `None` while a `watch`, `hold` or `reset` request is in progress.
    pub(super) fn poll_events(&self) -> Option<PollFlags> {
        if self.is_pending() {
            return None;
        }
        // Stop reading from a client that does not read its replies.
        Some(if self.out.has_pending() { PollFlags::OUT } else { PollFlags::IN })
    }

    /// Handles a poll event on the socket. `has_room` is true if the limit on persistent clients has not been
    /// reached.
    pub(super) fn serve(&mut self, event: PollFlags, node: &Backend, has_room: bool) {
        // If the client is gone, the flush discards its lines, so that its remaining requests can be processed.
        if event.intersects(PollFlags::OUT | PollFlags::HUP | PollFlags::ERR) {
            self.out.flush();
        }
        if event.contains(PollFlags::IN) && !self.finished {
            self.last_input = Instant::now();
            self.overdue_since = None;
            self.read(node, has_room);
        }
    }

    fn read(&mut self, node: &Backend, has_room: bool) {
        let mut buffer = [0; MAX_LINE_BYTES];
        match (&self.out.stream).read(&mut buffer) {
            Ok(0) if self.input.is_empty() => self.finish(node),
            // Process the remaining requests first. poll(2) will report the end of the input again.
            Ok(0) => {
                // The last line needs no newline at its end.
                if !self.input.ends_with(b"\n") {
                    self.input.push(b'\n');
                }
                self.process_input(node, has_room);
            }
            Ok(count) => {
                self.input.extend_from_slice(&buffer[..count]);
                self.process_input(node, has_room);
            }
            Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted) => {}
            // The client has closed with unread replies. The next read reports the end of the input.
            Err(error) if error.kind() == io::ErrorKind::ConnectionReset => {}
            Err(_) => self.finish(node),
        }
    }

    /// Whether the next request may be processed.
    fn is_ready(&self) -> bool {
        !self.finished && !self.out.has_pending() && !self.is_pending()
    }

    /// Whether any input has been read but not processed.
    pub(super) fn has_input(&self) -> bool {
        !self.input.is_empty()
    }

    pub(super) fn process_input(&mut self, node: &Backend, has_room: bool) {
        while self.is_ready() {
            let end =
                self.input.iter().position(|byte| *byte == b'\n').map_or(self.input.len(), |end| end + 1);
            if end > MAX_LINE_BYTES {
                let message = format!("request line exceeds {MAX_LINE_BYTES} bytes");
                self.send(&protocol_conversion::error(&message));
                return self.finish(node);
            }
            if !self.input[..end].ends_with(b"\n") {
                return;
            }
            let line: Vec<u8> = self.input.drain(..end).collect();
            if let Some(answer) = self.request(&line, node, has_room) {
                self.send(&answer);
            }
        }
    }

    fn request(&mut self, line: &[u8], node: &Backend, has_room: bool) -> Option<Value> {
        failpoint::hit("client");
        let Ok(line) = serde_json::from_slice::<Value>(line) else {
            return Some(protocol_conversion::error("request is not valid JSON"));
        };

        if let Some(event) = line.get("delivered").and_then(Value::as_u64) {
            if let Some(subscription) = &self.subscription {
                node.monitor.delivered(subscription.consumer, event);
            }
            return None;
        }

        let Ok(request) = Request::deserialize(&line) else {
            return Some(usage_error(line.get("request")));
        };
        match request {
            // These requests only build a response. That reads the mount table, which is slow on a busy host.
            Request::Node | Request::Status | Request::Snapshot if self.out.is_broken() => None,
            Request::Node => {
                Some(protocol_conversion::value(make!(Line { node: Some(node.info.to_protocol()) })))
            }
            Request::Status => {
                self.out.send_raw(status::line(&node.monitor, node.info.to_protocol()));
                None
            }
            Request::Watch => self.subscribe(None, 0, node, has_room),
            Request::Hold { region, priority } => self.subscribe(Some(&region), priority, node, has_room),
            Request::Release => {
                self.release(node);
                Some(protocol_conversion::value(make!(Line { released: Some(true) })))
            }
            Request::Tie { .. } | Request::Expect { .. } if !has_room && !self.is_persistent() => {
                Some(too_many())
            }
            Request::Tie { link } => {
                Some(self.links.identify_client(&self.out.stream).tie(&link, &node.monitor))
            }
            Request::Untie { link } => Some(self.links.untie(&link)),
            Request::Expect { within_ms } => {
                Some(self.links.identify_client(&self.out.stream).expect(within_ms))
            }
            Request::Faults { faults } => Some(change_faults(&faults, node)),
            Request::CallFaults { add, clear } => Some(change_call_faults(&add, clear, node)),
            Request::Reset if self.subscribed() => Some(protocol_conversion::error(
                "a connection that has a watch or hold cannot request a reset",
            )),
            Request::Reset => {
                self.wants_reset = true;
                self.awaits_reset.store(true, Ordering::Release);
                None
            }
            Request::Snapshot => Some(json!({"snapshot": super::snapshot::take(&node.monitor)})),
            Request::Stop => {
                if let Some(blocker) = node.monitor.kernel_mirror().and_then(|mirror| mirror.stop_blocker()) {
                    return Some(protocol_conversion::error(&blocker));
                }
                self.send(&json!({"stopping": true}));
                node.stop.stop("requested through the control socket");
                None
            }
            _ => Some(protocol_conversion::unknown_request()),
        }
    }

    fn subscribe(
        &mut self,
        region: Option<&str>,
        priority: i32,
        node: &Backend,
        has_room: bool,
    ) -> Option<Value> {
        if self.subscribed() {
            return Some(protocol_conversion::error("this connection already has a watch or hold"));
        }
        if !has_room && !self.is_persistent() {
            return Some(too_many());
        }

        let out = Arc::clone(&self.out);
        let waker = self.waker.clone();
        let result = Arc::new(AtomicU8::new(PENDING));
        let region = region.map(|name| resolve_region_name(name, &node.monitor));
        let shared_result = Arc::clone(&result);
        let name = region.as_deref().map(escape_bytes);
        let options = SubscriptionOptions {
            region: region.as_deref(),
            priority,
            ack_timeout: Some(node.consumer_timeout),
            ..SubscriptionOptions::default()
        };
        let clock = node.monitor.fast_clock().cloned();

        let consumer = node.monitor.subscribe(
            options,
            Box::new(ClientConsumer::new(
                Arc::clone(&self.out),
                region.is_none(),
                clock.clone(),
                node.consumer_timeout,
            )),
            Box::new(move |result| {
                let line = match (&result, name) {
                    (Ok(initial), None) => protocol_conversion::watching(initial, clock.as_ref()),
                    (Ok(initial), Some(region)) => protocol_conversion::holding(region, &initial.up),
                    (Err(refusal), _) => protocol_conversion::refusal(*refusal),
                };
                // Queue the reply here, under the monitor's lock, so that it precedes the first event.
                out.send(&line);
                shared_result.store(if result.is_ok() { REGISTERED } else { REFUSED }, Ordering::Release);
                waker.wake();
            }),
        );
        self.subscription = Some(Subscription { consumer, result });
        None
    }

    fn release(&mut self, node: &Backend) {
        if let Some(subscription) = self.subscription.take() {
            // A refused consumer was never added to the monitor, so it must not be unsubscribed.
            if !subscription.is(REFUSED) {
                node.monitor.unsubscribe(subscription.consumer);
            }
        }
    }

    /// Stops reading from the client and releases its resources. Does nothing while a registration is
    /// pending.
    pub(super) fn finish(&mut self, node: &Backend) {
        if self.is_pending() {
            return;
        }
        self.finished = true;
        self.clean_up(node);
    }

    /// The time at which [`kill_if_hung`](Self::kill_if_hung) must be called, unless the client sends
    /// something first.
    pub(super) fn keepalive_deadline(&self) -> Option<Instant> {
        let timeout = self.links.keepalive_timeout()?;
        if self.finished || self.is_pending() {
            return None;
        }
        match self.overdue_since {
            Some(late) => Some(late + GRACE_PERIOD),
            None => self.last_input.checked_add(timeout),
        }
    }

    /// Kills the client if it has missed its keepalive deadline and the grace period has passed as well.
    pub(super) fn kill_if_hung(&mut self, now: Instant, node: &Backend) {
        if self.keepalive_deadline().is_none_or(|at| now < at) {
            return;
        }
        if self.overdue_since.is_none() {
            self.overdue_since = Some(now);
            return;
        }
        self.links.kill(&node.monitor);
        self.finish(node);
    }

    /// Forgets the session's ephemeral symlinks without removing them. Used when the node stops or is reset, because its
    /// whole tree then disappears.
    pub(super) fn forget_links(&mut self) {
        self.links = EphemeralLinks::default();
    }

    pub(super) fn is_closed(&self) -> bool {
        self.finished && !self.out.has_pending()
    }

    pub(super) fn clean_up(&mut self, node: &Backend) {
        self.links.remove_all(&node.monitor);
        self.release(node);
    }
}

fn too_many() -> Value {
    protocol_conversion::error(&format!(
        "too many clients: at most {MAX_PERSISTENT_CLIENTS} can watch, hold or tie links"
    ))
}

/// Converts a region name from a client to bytes. If a name is not valid UTF-8, the client sends it escaped,
/// as it appears in the node's status.
fn resolve_region_name(region: &str, monitor: &Monitor) -> Vec<u8> {
    let literal = region.as_bytes();
    let escaped = unescape_bytes(region);
    let exists = |engine: &Engine| engine.status().regions.iter().any(|one| one.name.as_bytes() == literal);
    if std::str::from_utf8(&escaped).is_ok() || monitor.read(exists) { literal.to_vec() } else { escaped }
}

fn usage_error(request: Option<&Value>) -> Value {
    let usage: String = match request.and_then(Value::as_str) {
        Some("hold") => "hold requires a region and accepts an optional priority".into(),
        Some("tie" | "untie") => "tie and untie require a link, such as cluster/c/heartbeat/R/n1".into(),
        Some("callfaults") => "callfaults accepts a list of rules in `add`, and a boolean `clear`".into(),
        Some("expect") => EphemeralLinks::expect_usage(),
        Some("faults") => "faults requires a fault specification as for `mount --disk-fault`, or none".into(),
        _ => return protocol_conversion::unknown_request(),
    };
    protocol_conversion::error(&usage)
}

fn change_faults(faults: &str, node: &Backend) -> Value {
    let script = match faults {
        "none" => Script::default(),
        text => match text.parse::<Script>() {
            Ok(script) => script,
            Err(error) => return protocol_conversion::error(&error.to_string()),
        },
    };
    if !node.monitor.disks.change_faults(script, faults) {
        return protocol_conversion::error("this node was started without --changeable-faults");
    }
    json!({"faults": faults})
}

/// With `clear`, the reply lists the removed rules instead of the current ones.
fn change_call_faults(add: &[String], clear: bool, node: &Backend) -> Value {
    let faults = match add.iter().map(|rule| rule.parse::<CallFault>()).collect::<Result<Vec<_>, _>>() {
        Ok(faults) => faults,
        Err(error) => return protocol_conversion::error(&error.to_string()),
    };

    let removed = if clear { Some(node.monitor.clear_call_faults()) } else { None };
    if let Err(why) = node.monitor.add_call_faults(faults) {
        return protocol_conversion::error(&why);
    }
    json!(make!(protocol::CallFaults {
        call_faults: removed.unwrap_or_else(|| node.monitor.call_faults.states())
    }))
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use uo2cb_core::Config;

    use super::*;
    use crate::daemon::log::Log;
    use crate::daemon::monitor::Handles;
    use crate::daemon_config::NodeConfig;

    #[test]
    fn requests_are_answered_if_input_ends_while_a_line_is_queued() {
        let log = Log::discard();
        let monitor =
            Monitor::new(&Config::default(), Vec::new(), &NodeConfig::default(), Handles::default(), log);
        let info = NodeInfo { trees: Vec::new(), since: protocol::Time::default() };
        let stop = ShutdownHandle::default();
        let node = Backend {
            monitor: monitor.unwrap(),
            info,
            stop,
            resets: ResetPolicy::default(),
            consumer_timeout: Duration::MAX,
        };

        for end in ["", "\n"] {
            let (server, mut client) = UnixStream::pair().unwrap();
            server.set_nonblocking(true).unwrap();
            let mut session = Session::new(server, Waker::new().unwrap());
            write!(client, r#"{{"request":"release"}}{end}"#).unwrap();
            client.shutdown(std::net::Shutdown::Write).unwrap();

            // An event fills the socket after poll(2) has reported it as readable.
            session.send(&json!("x".repeat(4 << 20)));
            for _ in 0..2 {
                session.serve(PollFlags::IN, &node, true);
            }
            let reader = std::thread::spawn(|| io::read_to_string(client).unwrap());
            while !session.is_closed() {
                session.process_input(&node, true);
                session.serve(session.poll_events().unwrap(), &node, true);
            }
            drop(session);

            let output = reader.join().unwrap();
            let responses: Vec<_> = output.lines().skip(1).collect();
            assert_eq!(responses, [r#"{"released":true}"#], "{end:?}");
        }
    }
}
