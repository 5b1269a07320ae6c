//! The public view of a self-fence in a [node record](super::node_record).

use std::path::Path;

use serde::{Deserialize, Serialize};
use uo2cb_sys::escape::escape_path;

use super::node_record::NodeRecord;

/// The record of a node that has self-fenced.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FenceRecord {
    /// The node's mount point or, if it had none, the path of its control socket.
    #[serde(rename = "place")]
    pub mount_point: String,
    /// The time of the fence, in the format of all JSON output.
    pub time: String,
    /// The PID of the node's daemon.
    pub pid: u64,
    /// The last line of the node's log, which gives the reason for the fence.
    pub why: String,
}

impl FenceRecord {
    /// Returns `None` unless the record's own daemon has self-fenced.
    #[doc(hidden)]
    pub fn of(record: NodeRecord) -> Option<Self> {
        Some(Self { mount_point: record.place, time: record.time, pid: record.pid, why: record.why? })
    }

    /// Reads all fence records in a control socket directory.
    pub fn all(dir: &Path) -> Vec<Self> {
        let mut all: Vec<_> =
            NodeRecord::all(dir).filter_map(|record| Self::of(record.into_last_fence()?)).collect();
        all.sort_by(|one, other| (&one.time, &one.mount_point).cmp(&(&other.time, &other.mount_point)));
        all.dedup();
        all
    }

    /// Describes the fence for a command that finds the node gone.
    #[doc(hidden)]
    pub fn describe(&self) -> String {
        let place = escape_path(self.mount_point.as_ref());
        format!("the node at {place} was fenced at {}: {}", self.time, self.reason())
    }

    /// The reason without the `fenced:` prefix, for a message that already mentions the fence.
    pub fn reason(&self) -> &str {
        reason(&self.why)
    }
}

/// Removes the prefix `fenced:` from the last line of a log.
pub fn reason(why: &str) -> &str {
    why.strip_prefix("fenced: ").unwrap_or(why)
}
