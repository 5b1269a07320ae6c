//! Structured log records. Each message has its own variant, so that tests can match on it.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

use crate::address::Address;
use crate::entry_name::Name;
use crate::error::Refusal;
use crate::escape::{escape_bytes, write_method_text};
use crate::fence::{FenceMethod, FenceReason};
use crate::ids::{Caller, ConsumerId, RequestId, View};
use crate::logmask::Subject;
use crate::messages::disk_log::DiskNote;
use crate::messages::net_log::{NetNote, RejectReason};
use crate::messages::node_event::Event;
use crate::messages::quorum_decision::QuorumNote;

/// The severity of a log record.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Level {
    /// Shown only if its subject is allowed in `logmask`.
    Debug,
    /// Normal operation.
    Info,
    /// A failed call, an error, or an unexpected condition.
    Warning,
}

/// The topic of a log record. Records that have a topic are sent to the clients that watch the node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Topic {
    /// A change in an o2net connection.
    Connection,
    /// A quorum hold, which delays decisions until it is known whether a node is alive.
    Hold,
    /// A quorum decision.
    Decision,
    /// Failed or hung heartbeats.
    Beat,
    /// This node fences itself.
    Fence,
}

impl Topic {
    /// The topic's name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Connection => "connection",
            Self::Hold => "hold",
            Self::Decision => "decision",
            Self::Beat => "beat",
            Self::Fence => "fence",
        }
    }
}

/// A log record. New versions add variants.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(missing_docs, reason = "most fields say by their names what they are")]
#[non_exhaustive]
pub enum Note {
    /// A call failed.
    Refused {
        view: View,
        /// The name of the call, such as `mkdir` or `store`.
        call: &'static str,
        /// Path of the item, from the root.
        path: Vec<u8>,
        /// The data to store, or the target of the link.
        value: Option<Vec<u8>>,
        refusal: Refusal,
        /// Details of the error, such as which node already has the requested number or which attributes are
        /// still unset.
        detail: Option<String>,
        caller: Caller,
    },
    /// A trace record for a call that succeeded or was read-only. Such calls produce no other log record.
    /// Only drivers that trace calls create this record.
    Called {
        view: View,
        call: &'static str,
        path: Vec<u8>,
        value: Option<Vec<u8>>,
        /// The data that was read, if any, or the error.
        answer: Result<Option<Vec<u8>>, Refusal>,
        took: Duration,
        caller: Caller,
        /// The name of the calling process's program, if known.
        program: Option<Vec<u8>>,
    },
    /// A write to an attribute succeeded but had no effect, as in the kernel.
    Ignored {
        /// The path of the attribute, from the root.
        path: Vec<u8>,
        value: Vec<u8>,
        rule: &'static str,
        caller: Caller,
    },
    /// A consumer could not be registered.
    NotSubscribed {
        /// The requested region, or `None` for all regions.
        region: Option<Vec<u8>>,
        refusal: Refusal,
    },
    /// `ocfs2: Changing fence method to ...`
    FenceMethod(FenceMethod),
    /// `o2hb: Heartbeat mode set to ...`, with the disk heartbeat's mode (local or global).
    DiskMode(&'static str),
    /// A heartbeat method was selected.
    Method(&'static str),
    /// The engine listens for other nodes on this address and port.
    Listening(Address, u16),
    /// An event was queued.
    Event(Event),
    /// A record from the disk heartbeat.
    Disk { region: Name, device: String, note: DiskNote },
    /// A record from o2net.
    Net(NetNote),
    /// A record from quorum.
    Quorum(QuorumNote),
    /// This node fences itself.
    Fence(FenceReason),
    /// A consumer was evicted because it did not acknowledge this event in time.
    Evicted(ConsumerId, Event),
    /// The driver reported a result for a request that was not pending. The result was ignored.
    Stale(RequestId),
    /// A summary of log messages that the rate limit suppressed. The limit applies to messages that other
    /// nodes trigger.
    Suppressed {
        /// The number of suppressed messages.
        count: u64,
        /// The length of the counting window.
        within: Duration,
        /// The last suppressed message.
        last: Box<Self>,
    },
    /// A heartbeat method's own message. Its first 1,000 characters are shown, with control characters and backslashes
    /// escaped. Its subject in `logmask` is `HEARTBEAT` for [`Level::Debug`], and otherwise `NOTICE`.
    Custom(Level, String),
}

impl Note {
    /// The record's subject in `logmask`.
    pub fn subject(&self) -> Subject {
        let (subject, _, _) = self.classify();
        subject
    }

    /// The record's severity.
    pub fn level(&self) -> Level {
        let (_, level, _) = self.classify();
        level
    }

    /// The topic, if the record is sent to watchers. These records cover connections, quorum, and conditions
    /// that can lead to a fence.
    pub fn topic(&self) -> Option<Topic> {
        let (_, _, topic) = self.classify();
        topic
    }

    /// Whether this is an attempt of `ln -sf` to link a node that is already linked.
    pub fn is_ln_retry(&self) -> bool {
        matches!(self, Self::Refused { refusal: Refusal::LinkNotReplaceable, .. })
    }

    fn classify(&self) -> (Subject, Level, Option<Topic>) {
        use Level::{Debug, Info, Warning};
        match self {
            Self::Event(_) => (Subject::Heartbeat, Debug, None),
            Self::Evicted(..) | Self::Stale(_) => (Subject::Error, Warning, None),
            Self::Fence(_) => (Subject::Error, Warning, Some(Topic::Fence)),
            Self::Disk { note, .. } => {
                let topic = note.is_heartbeat_trouble().then_some(Topic::Beat);
                if note.is_error() {
                    (Subject::Error, Warning, topic)
                } else {
                    (Subject::Notice, Info, topic)
                }
            }
            // Rejecting a peer that is not yet heartbeating is normal. It happens whenever the peer sees this
            // node's heartbeat before this node sees the peer's.
            Self::Net(NetNote::Rejected(RejectReason::NotHeartbeating { .. })) => {
                (Subject::Conn, Warning, None)
            }
            Self::Net(NetNote::Rejected(_)) => (Subject::Notice, Warning, None),
            Self::Net(note) => {
                let connected = matches!(note, NetNote::Connected(..) | NetNote::Accepted(..));
                (Subject::Notice, if connected { Info } else { Warning }, Some(Topic::Connection))
            }
            Self::Quorum(note) => match note {
                QuorumNote::Decided(decision) if decision.must_fence() => {
                    (Subject::Error, Warning, Some(Topic::Decision))
                }
                QuorumNote::Decided(_) => (Subject::Notice, Info, Some(Topic::Decision)),
                QuorumNote::HeldTooLong { .. } => (Subject::Notice, Warning, Some(Topic::Hold)),
                QuorumNote::Held { .. } | QuorumNote::Free { .. } => {
                    (Subject::Quorum, Debug, Some(Topic::Hold))
                }
                QuorumNote::CountChanged(..) => (Subject::Quorum, Debug, None),
            },
            Self::Suppressed { last, .. } => last.classify(),
            Self::Custom(Debug, _) => (Subject::Heartbeat, Debug, None),
            Self::Custom(level, _) => (Subject::Notice, *level, None),
            Self::Called { .. }
            | Self::FenceMethod(_)
            | Self::DiskMode(_)
            | Self::Method(_)
            | Self::Listening(..) => (Subject::Notice, Info, None),
            Self::Refused { .. } | Self::Ignored { .. } | Self::NotSubscribed { .. } => {
                (Subject::Notice, Warning, None)
            }
        }
    }
}

/// If a call takes at least this long, its trace record includes the duration.
const SLOW_CALL_THRESHOLD: Duration = Duration::from_millis(100);

fn write_call(f: &mut fmt::Formatter<'_>, call: &str, path: &[u8], value: Option<&[u8]>) -> fmt::Result {
    write!(f, "{call} {}", if path.is_empty() { "/".into() } else { escape_bytes(path) })?;
    if let Some(value) = value {
        write!(f, " {}", quoted(value))?;
    }
    Ok(())
}

/// The suffix is empty for configfs, which is the usual case.
fn view_suffix(view: View) -> &'static str {
    match view {
        View::Config => "",
        View::Sysfs => ", in sysfs",
        View::Debugfs => ", in debugfs",
    }
}

fn quoted(value: &[u8]) -> String {
    const MAX_QUOTED_BYTES: usize = 80;
    match value.get(..MAX_QUOTED_BYTES) {
        Some(head) if value.len() > MAX_QUOTED_BYTES => {
            alloc::format!("\"{}...\" ({} bytes)", escape_bytes(head), value.len())
        }
        _ => alloc::format!("\"{}\"", escape_bytes(value)),
    }
}

impl fmt::Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refused { view, call, path, value, refusal, detail, caller } => {
                write_call(f, call, path, value.as_deref())?;
                let why = refusal.message_with_details(detail.as_deref());
                write!(f, ": {why}, from pid {} uid {}", caller.pid, caller.uid)?;
                f.write_str(view_suffix(*view))
            }
            Self::Called { view, call, path, value, answer, took, caller, program } => {
                write_call(f, call, path, value.as_deref())?;
                match answer {
                    Ok(None) => {}
                    Ok(Some(text)) => write!(f, ": {}", quoted(text))?,
                    Err(refusal) => write!(f, ": {refusal}")?,
                }

                if *took >= SLOW_CALL_THRESHOLD {
                    write!(f, ", took {} ms", took.as_millis())?;
                }
                write!(f, ", from pid {}", caller.pid)?;
                if let Some(program) = program {
                    write!(f, " ({})", escape_bytes(program))?;
                }
                write!(f, " uid {}{}", caller.uid, view_suffix(*view))
            }
            Self::Ignored { path, value, rule, caller: Caller { pid, uid, .. } } => {
                let path = escape_bytes(path);
                let value = quoted(value);
                write!(f, "store {path} {value}: ignored as in the kernel ({rule}), from pid {pid} uid {uid}")
            }
            Self::NotSubscribed { region: Some(region), refusal } => {
                write!(f, "cannot hold region {}: {refusal}", quoted(region))
            }
            Self::NotSubscribed { region: None, refusal } => write!(f, "cannot watch: {refusal}"),
            Self::FenceMethod(method) => write!(f, "ocfs2: Changing fence method to {}", method.as_str()),
            Self::DiskMode(word) => write!(f, "o2hb: Heartbeat mode set to {word}"),
            Self::Method(name) => write!(f, "o2hb: heartbeat mode {name} is active"),
            Self::Listening(address, port) => write!(f, "o2net: listening on {address}:{port}"),
            Self::Event(event) => write!(f, "o2hb: {event}"),
            Self::Disk { region, device, note } => {
                f.write_str("o2hb: ")?;
                note.line(region, device, f)
            }
            Self::Net(note) => write!(f, "o2net: {note}"),
            Self::Quorum(note @ QuorumNote::CountChanged(..)) => note.fmt(f),
            Self::Quorum(note) => write!(f, "o2quo: {note}"),
            Self::Fence(reason) => {
                write!(f, "*** ocfs2 is very sorry to be fencing this system: {reason} ***")
            }
            Self::Evicted(ConsumerId(id), event) => {
                write!(f, "o2hb: consumer {id} disconnected: timed out on event {} ({event})", event.number)
            }
            Self::Suppressed { count, within, last } => {
                let within = within.as_secs();
                write!(f, "suppressed {count} similar messages in {within} s; the last was: {last}")
            }
            Self::Stale(request) => write!(f, "ignoring a late reply to request {}", request.0),
            Self::Custom(_, text) => {
                f.write_str("o2hb: ")?;
                write_method_text(f, text)
            }
        }
    }
}
