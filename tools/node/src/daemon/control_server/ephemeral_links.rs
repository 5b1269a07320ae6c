//! Ephemeral links (the `tie` request): symlinks that are bound to a client's session and removed when the
//! client disconnects, dies or hangs.

use std::collections::BTreeSet;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use rustix::process::{Pid, Signal};
use serde_json::{Value, json};
use uo2cb_control::peer_pid;
use uo2cb_core::heartbeat::REGION_NAME_MAX;
use uo2cb_core::nodeman::NODE_NAME_MAX;
use uo2cb_core::tree::Object;
use uo2cb_core::{Engine, ItemId, Name, Refusal, View, escape_bytes};
use uo2cb_sys::process_handle::ProcessHandle;

use super::protocol_conversion;
use crate::daemon::in_process_tree::Tree;
use crate::daemon::monitor::Monitor;

/// The limit per client. A cluster stack needs one link for each region.
const MAX_LINKS: usize = 1024;
const KEEPALIVE_RANGE_MS: std::ops::RangeInclusive<u64> = 1..=86_400_000;

#[derive(Debug, Default)]
pub(super) struct EphemeralLinks {
    /// The paths of the links, relative to the root of the tree.
    links: BTreeSet<String>,
    /// The client counts as hung after this time without input.
    keepalive_timeout: Option<Duration>,
    /// The client's process. It is `None` if the client runs in this process or is not visible in this PID
    /// namespace.
    process: Option<ProcessHandle>,
    pid: u32,
}

impl EphemeralLinks {
    pub(super) fn is_empty(&self) -> bool {
        self.links.is_empty() && self.keepalive_timeout.is_none()
    }

    pub(super) fn keepalive_timeout(&self) -> Option<Duration> {
        self.keepalive_timeout
    }

    pub(super) fn identify_client(&mut self, client: &UnixStream) -> &mut Self {
        if self.pid == 0 {
            self.pid = peer_pid(client).unwrap_or_default();
            let other = Some(self.pid).filter(|pid| *pid != std::process::id());
            let other = other.and_then(|pid| Pid::from_raw(pid as i32));
            self.process = other.and_then(|pid| ProcessHandle::open(pid).ok().flatten());
        }
        self
    }

    pub(super) fn expect(&mut self, within_ms: Option<u64>) -> Value {
        if within_ms.is_some_and(|ms| !KEEPALIVE_RANGE_MS.contains(&ms)) {
            return protocol_conversion::error(&Self::expect_usage());
        }
        self.keepalive_timeout = within_ms.map(Duration::from_millis);
        json!({"expected": {"within_ms": within_ms}})
    }

    pub(super) fn expect_usage() -> String {
        let (min, max) = KEEPALIVE_RANGE_MS.into_inner();
        format!("expect requires within_ms, from {min} to {max}, or null for no limit")
    }

    /// Unbinds a symlink from the session. An unknown symlink is not an error, so that cleanup is idempotent.
    pub(super) fn untie(&mut self, link: &str) -> Value {
        let tied = self.links.remove(&normalize(link));
        if tied { json!({"untied": link}) } else { json!({"untied": link, "tied": false}) }
    }

    pub(super) fn tie(&mut self, link: &str, monitor: &Monitor) -> Value {
        let path = normalize(link);
        let exists = match monitor.read(|engine| link_exists(engine, &path)) {
            Ok(exists) => exists,
            Err(why) => return protocol_conversion::error(&why),
        };
        if self.links.len() >= MAX_LINKS && !self.links.contains(&path) {
            return protocol_conversion::error(&format!("a client can tie at most {MAX_LINKS} links"));
        }
        self.links.insert(path);
        if exists { json!({"tied": link}) } else { json!({"tied": link, "linked": false}) }
    }

    pub(super) fn kill(&mut self, monitor: &Monitor) {
        let timeout_ms = self.keepalive_timeout.take().unwrap_or_default().as_millis();
        let killed = self.process.as_ref().is_some_and(|process| process.signal(Signal::KILL).is_ok());
        let outcome = if killed { "killed it" } else { "cannot kill it" };
        let text = format!("control socket: pid {} sent nothing for {timeout_ms} ms; {outcome}", self.pid);
        monitor.log.warn(&text);
    }

    pub(super) fn remove_all(&mut self, monitor: &Monitor) {
        if !self.links.is_empty() {
            monitor.reject_links_of_dead_callers();
        }
        for link in std::mem::take(&mut self.links) {
            match Tree::new(monitor, View::Config).begin_unlink(&link, self.pid) {
                Ok(()) | Err(Refusal::NoSuchEntry | Refusal::Gone) => {}
                Err(refusal) => {
                    let text = format!(
                        "control socket: cannot remove {link}, tied to pid {}: {refusal:?}",
                        self.pid
                    );
                    monitor.log.warn(&text);
                }
            }
        }
    }
}

fn normalize(path: &str) -> String {
    let names: Vec<_> = path.split('/').filter(|name| !matches!(*name, "" | ".")).collect();
    names.join("/")
}

/// Whether a symlink exists at the normalized `path`. Returns an error message if a symlink can never be
/// created there.
fn link_exists(engine: &Engine, path: &str) -> Result<bool, String> {
    let names: Vec<_> = path.split('/').collect();
    let ["cluster", cluster, "heartbeat", region, node] = names[..] else {
        let path = escape_bytes(path.as_bytes());
        return Err(format!(
            "{path}: expected a link path relative to the root of the tree, such as \
             cluster/c/heartbeat/R/n1"
        ));
    };

    let items = engine.tree(View::Config).items();
    let child = |dir: Object, name: &str| match dir {
        Object::Dir(dir) => items.child(dir, name.as_bytes()),
        Object::Attribute(..) | Object::Link(_) => None,
    };
    let dir = names[..4].iter().try_fold(Object::Dir(ItemId::ROOT), |dir, name| child(dir, name));
    let exists = matches!(dir.and_then(|dir| child(dir, node)), Some(Object::Link(_)));

    for (what, name, max_len) in
        [("cluster", cluster, Name::MAX), ("region", region, REGION_NAME_MAX), ("node", node, NODE_NAME_MAX)]
    {
        if !exists && (Name::new(name.as_bytes()).is_err() || name.len() > max_len) {
            let name = escape_bytes(name.as_bytes());
            return Err(format!(
                "invalid {what} name {name}: a name has at most {max_len} bytes and cannot be `..`"
            ));
        }
    }

    if let Some(other) = engine.cluster().filter(|other| other.name.as_bytes() != cluster.as_bytes()) {
        let cluster = escape_bytes(cluster.as_bytes());
        return Err(format!("cluster {cluster} does not exist; this node's cluster is {}", other.name));
    }

    let method = engine.status_without_regions().method;
    let links = match dir {
        Some(Object::Dir(region)) => items.kind(region).is_some_and(|kind| kind.links),
        _ => method != Some("disk"),
    };
    if !links {
        let region = escape_bytes(region.as_bytes());
        let method = method.unwrap_or("none");
        return Err(format!("region {region} does not accept symlinks in heartbeat mode {method}"));
    }
    Ok(exists)
}
