//! Discovers and polls nodes. Each node has its own thread, so that an unresponsive node does not delay the
//! others.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use uo2cb_control::{Client, Failure, Found};
use uo2cb_core::escape_control_chars;
use uo2cb_process::spawn;
use uo2cb_sys::error::CommandError;
use uo2cb_sys::escape::escape_path;

use super::model::{Daemons, Health, Update};
use crate::cli::node_subscription::{Observation, Watcher};

/// The time between two status requests to a node, and between two scans for new nodes.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// After each response, wait at least this multiple of the response time before the next request. A node with
/// many regions responds slowly, and is therefore polled less often.
const BACKOFF_FACTOR: u32 = 20;
/// The response time also includes any time for which the node or this command was paused.
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Starts a thread that discovers new nodes by calling `list_sockets` repeatedly. Each node that `wanted`
/// accepts is then polled.
pub(super) fn start(
    list_sockets: impl Fn() -> Vec<PathBuf> + Send + 'static,
    wanted: impl Fn(&Found) -> bool + Send + Sync + 'static,
) -> Result<Arc<Mutex<Daemons>>, CommandError> {
    let nodes = Arc::new(Mutex::new(Daemons::default()));
    let shared_nodes = Arc::clone(&nodes);
    spawn("scan", move || scan(&shared_nodes, list_sockets, wanted))?;
    Ok(nodes)
}

/// Starts a polling thread for each new socket, until the process exits.
fn scan(
    nodes: &Arc<Mutex<Daemons>>,
    list_sockets: impl Fn() -> Vec<PathBuf>,
    wanted: impl Fn(&Found) -> bool + Send + Sync + 'static,
) {
    let wanted = Arc::new(wanted);
    let mut polled_sockets = Vec::new();
    let mut daemon_id = 0;
    loop {
        let sockets = list_sockets();
        polled_sockets.retain(|socket| sockets.contains(socket));

        for socket in sockets {
            if polled_sockets.contains(&socket) {
                continue;
            }

            daemon_id += 1;
            let nodes = Arc::clone(nodes);
            let wanted = Arc::clone(&wanted);
            let path = socket.clone();
            let report = move |update| nodes.lock().apply(daemon_id, update, Instant::now());
            // If no thread can be started now, the next scan retries.
            if spawn("node", move || poll_node(&path, &*wanted, &report)).is_ok() {
                polled_sockets.push(socket);
            }
        }

        thread::sleep(POLL_INTERVAL);
    }
}

/// Polls the node at a control socket until it exits.
fn poll_node(socket: &Path, wanted: &dyn Fn(&Found) -> bool, report: &dyn Fn(Update)) {
    let found = loop {
        match Found::at(socket.to_owned()) {
            Some(found) => break found,
            // `Found::at` removes the socket of a killed node.
            None if !socket.exists() => return,
            None => thread::sleep(POLL_INTERVAL),
        }
    };
    if !wanted(&found) {
        return;
    }

    let mount =
        found.current_mounts().first().map(|mount| escape_control_chars(&escape_path(mount)).into_owned());
    report(Update::Found(mount, found.pid()));

    let mut client = found.client();
    loop {
        match watch(client, report) {
            Ok(()) => return report(Update::Exited(Health::Stopped)),
            Err(Failure::Refused(refused)) => report(Update::Unresponsive(refused.message)),
            Err(_) => {}
        }

        // The node may have been killed, or may have too many clients. Reconnect to find out whether it is
        // still running.
        client = match Client::connect(socket) {
            Ok(client) => client,
            Err(_) => return report(Update::Exited(Health::Dead)),
        };
        thread::sleep(POLL_INTERVAL);
    }
}

/// Reports a node's events and status until the node announces its shutdown.
fn watch(client: Client, report: &dyn Fn(Update)) -> Result<(), Failure> {
    let mut watcher = Watcher::new(client);
    let mut next_poll = Instant::now();
    loop {
        match watcher.next(next_poll)? {
            Observation::Line(line) => match line.status {
                Some(status) => {
                    let delay =
                        (next_poll.elapsed() * BACKOFF_FACTOR).clamp(POLL_INTERVAL, MAX_POLL_INTERVAL);
                    next_poll = Instant::now() + delay;
                    report(Update::Status(escape_strings(status)));
                    report(Update::NextPollIn(delay));
                }
                None => report(Update::Line(escape_strings(line))),
            },
            Observation::Silent(why) => {
                next_poll = Instant::now() + POLL_INTERVAL;
                report(Update::Unresponsive(why));
            }
            Observation::Interrupted(_) | Observation::Reset(_) => {}
            Observation::Stopping(_) => return Ok(()),
        }
    }
}

/// Escapes the invisible characters in every string of `message`. The terminal would silently drop such
/// characters.
fn escape_strings<T: Serialize + DeserializeOwned>(message: T) -> T {
    fn escape(value: &mut Value) {
        match value {
            Value::String(text) => *text = escape_control_chars(text).into_owned(),
            Value::Array(all) => all.iter_mut().for_each(escape),
            Value::Object(fields) => fields.values_mut().for_each(escape),
            _ => {}
        }
    }

    let mut value = serde_json::to_value(&message).unwrap_or_default();
    escape(&mut value);
    serde_json::from_value(value).unwrap_or(message)
}
