//! Rate limiting for log lines. Without a limit, a peer or a caller could fill the disk or bury the important
//! lines.
//!
//! The first line of a kind opens a window. Lines beyond the window's limit are only counted, and the end of
//! the window logs their number and the last of them. If that number also exceeds the limit, the next window
//! suppresses all lines of the kind.
//!
//! The engine limits the records that other nodes can trigger at will, by connecting or by sending o2net
//! messages. A driver uses the same [`Limiter`] for the remaining lines of its log.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use crate::entry_name::Name;
use crate::ids::NodeNum;
use crate::log_record::Note;
use crate::messages::disk_log::DiskNote;
use crate::messages::net_log::{NetNote, RejectReason};
use crate::messages::quorum_decision::QuorumNote;
use crate::time::Instant;

/// The maximum number of log lines of one kind per [`WINDOW`]. A peer that runs the kernel's o2net and
/// reconnects at the normal rate stays below this limit.
const MAX_LINES_PER_WINDOW: u32 = 20;
/// The length of a counting window. The number of suppressed messages is logged at its end.
pub const WINDOW: Duration = Duration::from_secs(10);

/// The key by which messages are counted: (cause, node, region name).
type LineKind = (&'static str, Option<NodeNum>, Option<Name>);

/// Returns `None` if the message is not rate-limited.
#[allow(clippy::wildcard_enum_match_arm)] // Few are rate-limited.
fn line_kind(note: &Note) -> Option<LineKind> {
    let (cause, node) = match note {
        Note::Net(note) => match note {
            NetNote::Connected(node, _) | NetNote::Accepted(node, _) => ("connected", Some(node.num)),
            NetNote::NotConnected(node) => ("lost", Some(node.num)),
            NetNote::Closed(node, _) => ("closed", Some(node.num)),
            NetNote::Mismatch(node, _) => ("refused by its handshake", Some(node.num)),
            NetNote::Broken(node, _) => ("no message", Some(node.num)),
            NetNote::Rejected(RejectReason::Unknown { .. }) => ("refused", None),
            NetNote::Rejected(
                RejectReason::Lower { node, .. }
                | RejectReason::NotHeartbeating { node, .. }
                | RejectReason::Second { node, .. },
            ) => ("refused", Some(node.num)),
            NetNote::HalfIdle(..)
            | NetNote::Idle(..)
            | NetNote::NotEstablished(..)
            | NetNote::TimeoutChangeRefused(..) => {
                return None;
            }
        },
        Note::Quorum(QuorumNote::Held { node, .. }) => ("held", Some(*node)),
        Note::Quorum(QuorumNote::Free { node, .. }) => ("free", Some(*node)),
        // Count each region separately, because a node may legitimately request a write timeout extension in
        // all regions simultaneously.
        Note::Disk { region, note: DiskNote::ExtensionRequested { from, .. }, .. } => {
            return Some(("time asked", Some(*from), Some(region.clone())));
        }
        Note::Disk { region, note: DiskNote::ExtensionRequestedByNobody, .. } => {
            return Some(("time asked by nobody", None, Some(region.clone())));
        }
        Note::Disk { region, note: DiskNote::ExtensionGranted, .. } => {
            return Some(("time given", None, Some(region.clone())));
        }
        _ => return None,
    };
    Some((cause, node, None))
}

/// The message counts of one kind in the current window.
#[derive(Debug)]
struct Window<T> {
    end: Instant,
    logged: u32,
    suppressed: u64,
    last_suppressed: Option<T>,
    /// Whether the previous window had too many messages. If so, all messages in the current window are
    /// suppressed.
    flooding: bool,
}

impl<T> Window<T> {
    fn new(now: Instant, flooding: bool) -> Self {
        Self { end: now.after(WINDOW), logged: 0, suppressed: 0, last_suppressed: None, flooding }
    }
}

/// Counts and suppresses log lines of type `T` by their kind `K`. The number of kinds must be bounded.
#[derive(Debug)]
pub struct Limiter<K, T> {
    counts: BTreeMap<K, Window<T>>,
    next_summary: Option<Instant>,
}

impl<K, T> Default for Limiter<K, T> {
    fn default() -> Self {
        Self { counts: BTreeMap::new(), next_summary: None }
    }
}

impl<K: Ord, T> Limiter<K, T> {
    /// Returns `None` if the line is suppressed. Call [`take_expired`](Self::take_expired) first.
    pub fn admit(&mut self, now: Instant, kind: K, line: T) -> Option<T> {
        // Before adding a kind, forget the windows that have ended and need no summary.
        if !self.counts.contains_key(&kind) {
            self.counts.retain(|_, count| count.end > now || count.suppressed > 0);
        }

        let count = self.counts.entry(kind).or_insert_with(|| Window::new(now, false));
        if count.end <= now {
            *count = Window::new(now, false);
        }

        if !count.flooding && count.logged < MAX_LINES_PER_WINDOW {
            count.logged += 1;
            return Some(line);
        }

        count.suppressed += 1;
        count.last_suppressed = Some(line);
        self.next_summary = Some(self.next_summary.map_or(count.end, |next| next.min(count.end)));
        None
    }

    /// Counts repetitions of the line of this kind that was just suppressed.
    pub fn add_repeats(&mut self, kind: &K, repeats: u64) {
        if let Some(count) = self.counts.get_mut(kind) {
            count.suppressed += repeats;
        }
    }

    /// The end of the earliest window in which lines were suppressed.
    pub fn next_timeout(&self) -> Option<Instant> {
        self.next_summary
    }

    /// For each kind whose window has expired, returns the number of suppressed lines and the last of them.
    pub fn take_expired(&mut self, now: Instant) -> Vec<(u64, T)> {
        let mut due = Vec::new();
        if self.next_summary.is_none_or(|next| next > now) {
            return due;
        }

        for count in self.counts.values_mut().filter(|count| count.end <= now) {
            let Some(last) = count.last_suppressed.take() else { continue };
            let suppressed = count.suppressed;
            *count = Window::new(now, suppressed > u64::from(MAX_LINES_PER_WINDOW));
            due.push((suppressed, last));
        }

        self.next_summary =
            self.counts.values().filter(|count| count.suppressed > 0).map(|count| count.end).min();
        due
    }

    /// Like [`take_expired`](Self::take_expired), but ends all windows.
    pub fn take_all(&mut self) -> Vec<(u64, T)> {
        let counts = core::mem::take(self).counts;
        counts.into_values().filter_map(|count| Some((count.suppressed, count.last_suppressed?))).collect()
    }
}

/// The engine's limiter. Each node can trigger only a few kinds of line.
pub(crate) type RateLimiter = Limiter<LineKind, Note>;

impl RateLimiter {
    /// Returns `None` if the record is suppressed. Call [`take_due`](Self::take_due) first.
    pub(crate) fn filter(&mut self, now: Instant, note: Note) -> Option<Note> {
        let Some(kind) = line_kind(&note) else { return Some(note) };
        self.admit(now, kind, note)
    }

    /// Returns a summary of the suppressed messages for each kind whose window has expired.
    pub(crate) fn take_due(&mut self, now: Instant) -> Vec<Note> {
        let summary = |(count, last)| Note::Suppressed { count, within: WINDOW, last: Box::new(last) };
        self.take_expired(now).into_iter().map(summary).collect()
    }
}

#[cfg(test)]
mod tests;
