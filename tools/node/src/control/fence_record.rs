//! The record file that a node writes when it self-fences.

use std::fs;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::socket_file::files_with_extension;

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

impl Fenced {
    /// A later daemon appends this to the record's line. It is white space, so the file remains valid JSON.
    pub(crate) const RESTART_MARKER: &[u8] = b" ";

    /// The part of a file that holds the record.
    pub(crate) fn line_of(bytes: &[u8]) -> &[u8] {
        bytes.split(|byte| *byte == b'\n').next().unwrap_or_default()
    }

    pub(crate) fn parse(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(Self::line_of(bytes)).ok()
    }

    /// Reads all fence records in a control socket directory.
    pub fn all(dir: &Path) -> Vec<Self> {
        let records = files_with_extension(dir, "fence").into_iter();
        records.filter_map(|path| Self::parse(&fs::read(path).ok()?)).collect()
    }

    /// Like [`all`](Self::all), but omits the nodes that have been started again since their fence.
    pub(super) fn not_restarted(dir: &Path) -> Vec<Self> {
        let mut records = Vec::new();
        for path in files_with_extension(dir, "fence") {
            let bytes = fs::read(path).unwrap_or_default();
            let Some(record) = Self::parse(&bytes) else { continue };
            if !Self::line_of(&bytes).ends_with(Self::RESTART_MARKER) {
                records.push(record);
            }
        }
        records
    }

    /// The reason without the `fenced:` prefix, for a message that already mentions the fence.
    pub fn reason(&self) -> &str {
        reason(&self.why)
    }
}

pub(crate) fn reason(why: &str) -> &str {
    why.strip_prefix("fenced: ").unwrap_or(why)
}
