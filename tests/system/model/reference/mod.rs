//! The reference model of the tree. It stores a map from paths to entries and recomputes everything else on
//! demand. It receives the same calls as the engine, with paths instead of IDs, and must produce the same
//! outputs in the same order.

mod attributes;
mod events;
mod mutations;
mod queries;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use uo2cb_core::Errno;
use uo2cb_core::heartbeat::Edge;

use crate::model::shared_inputs::Subscription;

/// The type of a directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kind {
    Root,
    Clusters,
    Cluster,
    Nodes,
    Node,
    DiskGroup,
    DiskRegion,
    UserGroup,
    UserRegion,
}

/// The name, mode and initial value of an attribute.
type Attribute = (&'static str, u16, &'static str);

impl Kind {
    pub(crate) fn attributes(self) -> &'static [Attribute] {
        match self {
            Kind::Clusters => &[("heartbeat_mode", 0o644, ""), ("heartbeat_available_modes", 0o444, "")],
            Kind::Cluster => &[
                ("idle_timeout_ms", 0o644, "30000\n"),
                ("keepalive_delay_ms", 0o644, "2000\n"),
                ("reconnect_delay_ms", 0o644, "2000\n"),
                ("fence_method", 0o644, "reset\n"),
            ],
            Kind::Node => &[
                ("num", 0o644, "0\n"),
                ("ipv4_port", 0o644, "0\n"),
                ("ipv4_address", 0o644, "0.0.0.0\n"),
                ("local", 0o644, "0\n"),
            ],
            Kind::DiskGroup => &[("dead_threshold", 0o644, ""), ("mode", 0o644, "")],
            Kind::DiskRegion => &[
                ("block_bytes", 0o644, "0\n"),
                ("start_block", 0o644, "0\n"),
                ("blocks", 0o644, "0\n"),
                ("dev", 0o644, ""),
                ("pid", 0o444, ""),
            ],
            Kind::Root | Kind::Nodes | Kind::UserGroup | Kind::UserRegion => &[],
        }
    }

    fn is_default(self) -> bool {
        matches!(self, Kind::Root | Kind::Clusters | Kind::Nodes | Kind::DiskGroup | Kind::UserGroup)
    }
}

#[derive(Clone, Debug)]
pub(crate) enum Content {
    Dir(Kind),
    Link { target: String, since: Duration },
}

#[derive(Clone, Debug)]
pub(crate) struct Entry {
    /// The position in creation order. A newer entry has a higher value.
    pub(crate) serial: u64,
    pub(crate) content: Content,
    /// The attributes that have been written.
    texts: BTreeMap<&'static str, String>,
}

#[derive(Clone, Debug)]
struct Event {
    number: u64,
    edge: Edge,
    region: String,
    /// The event as it is delivered to consumers.
    text: String,
}

#[derive(Clone, Debug)]
struct Consumer {
    id: u64,
    order: u64,
    subscription: Subscription,
    /// The number of the first event that the consumer may receive.
    from: u64,
    pins: Vec<String>,
}

#[derive(Clone, Debug)]
struct Delivery {
    consumer: u64,
    priority: i32,
    deadline: Option<Duration>,
    /// Whether the deadline has been extended.
    extended: bool,
}

#[derive(Clone, Debug)]
struct Pending {
    request: u64,
    dir: String,
    attribute: &'static str,
    value: Vec<u8>,
}

#[derive(Clone, Debug)]
struct Opening {
    request: u64,
    /// The path of the region whose device is being opened, or `None` if the region has been removed.
    dir: Option<String>,
}

#[derive(Default)]
pub(crate) struct Reference {
    pub(crate) entries: BTreeMap<String, Entry>,
    /// Changed permission bits, by path.
    modes: BTreeMap<String, u16>,
    serial: u64,
    pub(crate) method: &'static str,
    dead_threshold: u32,
    disk_mode: &'static str,
    local: Option<String>,
    starting: Option<(String, u64)>,
    pending: Vec<Pending>,
    opening: Vec<Opening>,
    /// The number of consumers that hold a region in global mode. While there are any, the disk regions are
    /// pinned and listed in `pinned`.
    users: u32,
    pinned: BTreeSet<String>,
    /// Pending rmdir requests, as (directory, request).
    pending_rmdirs: Vec<(String, u64)>,
    queue: Vec<Event>,
    next_event: u64,
    consumers: Vec<Consumer>,
    next_order: u64,
    /// The consumers to which the first event in the queue has been delivered.
    notified: Vec<u64>,
    /// The consumers that have received the current event but have not acknowledged it.
    unacked: Vec<Delivery>,
    /// The time until which the current event goes to only one consumer. If that consumer has not
    /// acknowledged by then, it counts as slow, and other consumers may receive the event too.
    slow: Option<Duration>,
    /// Deferred replies, as (event number, request, result). A reply is sent once all events with a lower
    /// number have been delivered.
    deferred_replies: Vec<(u64, u64, Res<String>)>,
    out: Vec<String>,
    stopped: bool,
}

type Res<T> = Result<T, Errno>;

pub(crate) fn join(dir: &str, name: &str) -> String {
    if dir.is_empty() { name.to_owned() } else { format!("{dir}/{name}") }
}

pub(crate) fn parent(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(dir, _)| dir)
}

pub(crate) fn leaf(path: &str) -> &str {
    path.rsplit_once('/').map_or(path, |(_, name)| name)
}

impl Reference {
    pub(crate) fn new() -> Self {
        let mut new = Self { method: "disk", dead_threshold: 31, disk_mode: "local", ..Self::default() };
        new.insert("", Content::Dir(Kind::Root));
        new.insert("cluster", Content::Dir(Kind::Clusters));
        new
    }
}
