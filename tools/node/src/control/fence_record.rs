//! The record file that a node writes when it self-fences.

use std::fs;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::socket_file::files_with_extension;

/// Release 0.9.0 appends this to the record's line when the node is started again.
const LEGACY_RESTART_MARKER: &[u8] = b" ";

/// The record of a node that has self-fenced.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Fenced {
    /// The node's mount point or, if it had none, the path of its control socket.
    pub place: String,
    /// The time of the fence, in the format of all JSON output.
    pub time: String,
    /// The PID of the node's daemon.
    pub pid: u64,
    /// The last line of the node's log, which gives the reason for the fence.
    pub why: String,
}

/// The content of a record file.
#[derive(Serialize, Deserialize)]
pub(crate) struct StoredFence {
    #[serde(flatten)]
    pub(crate) fence: Fenced,
    /// Whether a node has since started successfully at the same place. Releases up to 0.9.0 omit this key.
    pub(crate) restarted: Option<bool>,
}

impl StoredFence {
    /// Reads only the first line, because releases up to 0.9.0 leave the end of a longer record behind it.
    fn parse(bytes: &[u8]) -> Option<Self> {
        let line = bytes.split(|byte| *byte == b'\n').next()?;
        let mut stored: Self = serde_json::from_slice(line).ok()?;
        if line.ends_with(LEGACY_RESTART_MARKER) {
            stored.restarted = Some(true);
        }
        Some(stored)
    }

    fn all(dir: &Path) -> impl Iterator<Item = Self> {
        files_with_extension(dir, "fence").into_iter().filter_map(|path| Self::parse(&fs::read(path).ok()?))
    }

    fn is_restarted(&self) -> bool {
        self.restarted == Some(true)
    }
}

impl Fenced {
    pub(crate) fn parse(bytes: &[u8]) -> Option<Self> {
        Some(StoredFence::parse(bytes)?.fence)
    }

    /// Reads all fence records in a control socket directory.
    pub fn all(dir: &Path) -> Vec<Self> {
        StoredFence::all(dir).map(|stored| stored.fence).collect()
    }

    /// Like [`all`](Self::all), but omits the nodes that have been started again since their fence.
    pub(super) fn not_restarted(dir: &Path) -> Vec<Self> {
        StoredFence::all(dir).filter(|stored| !stored.is_restarted()).map(|stored| stored.fence).collect()
    }

    /// The reason without the `fenced:` prefix, for a message that already mentions the fence.
    pub fn reason(&self) -> &str {
        reason(&self.why)
    }
}

pub(crate) fn reason(why: &str) -> &str {
    why.strip_prefix("fenced: ").unwrap_or(why)
}
