//! Decides which log lines are rate-limited, so that no caller can fill the disk or bury other lines.
//!
//! The limit is applied in the writer thread. The node's status therefore still sees every failed call.
//! Only the symlink events of a text log are limited earlier; see `WriterState::link_events`.

use std::fmt::Display;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::mem::discriminant;
use std::panic::Location;

use uo2cb_core::Note;
use uo2cb_core::heartbeat::disk::DiskNote;
use uo2cb_core::net::NetNote;
use uo2cb_core::ratelimit::WINDOW;

/// How the rate limit treats a line.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Limit {
    /// The line shares a limit with the other lines of this kind.
    Kind(u64),
    /// The line is always written.
    Exempt,
    /// The line is always written, and may be the last before an exit or a reset. Pending summaries are written before it.
    Last,
}

impl Limit {
    fn by(kind: impl Hash) -> Self {
        let mut hasher = DefaultHasher::new();
        kind.hash(&mut hasher);
        Self::Kind(hasher.finish())
    }

    /// All lines from one place in the source code are of one kind.
    #[track_caller]
    pub(super) fn by_call_site() -> Self {
        Self::by(Location::caller())
    }

    /// A kind never depends on a name or value that a caller chooses, so the number of kinds is bounded.
    pub(super) fn of_record(record: &Note) -> Self {
        match record {
            // This record explains a failed call.
            Note::Net(NetNote::TimeoutChangeRefused(timeout, _)) => Self::by(timeout),
            // Timelines and checks need every change of membership, connections and quorum. The engine
            // limits the records that peers can trigger.
            Note::Event(_) | Note::Net(_) | Note::Quorum(_) | Note::Suppressed { .. } => Self::Exempt,
            _ if record.topic().is_some() => Self::Exempt,
            // Each of these takes at least one heartbeat.
            Note::Disk { note: DiskNote::Started | DiskNote::Stopped | DiskNote::QuorumDevice, .. } => {
                Self::Exempt
            }
            Note::Disk { note, .. } => Self::by((discriminant(record), discriminant(note))),
            Note::Refused { call, refusal, .. } => Self::by((call, refusal.message())),
            Note::Ignored { rule, .. } => Self::by(rule),
            Note::Custom(level, _) => Self::by((discriminant(record), discriminant(level))),
            _ => Self::by(discriminant(record)),
        }
    }
}

/// The message that stands for `count` suppressed messages.
pub(super) fn summary(count: u64, last: &impl Display) -> String {
    format!("suppressed {count} similar messages in {} s; the last was: {last}", WINDOW.as_secs())
}
