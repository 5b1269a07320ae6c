//! The record file that a node writes when it self-fences, and the search for the record of a node that is gone.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{env, fs};

use serde::{Deserialize, Serialize};
use uo2cb_protocol::utc;
use uo2cb_sys::escape::escape_path;
use uo2cb_sys::fast_clock::unix_now;

use super::pid_file::last_daemon_at;
use super::runtime_dir::{LAB, files_with_extension, is_private_dir, runtime_dirs, state_dir};
use crate::mountpoint::{MountedTree, canonical};

/// How long after a fence an error still mentions it although the command has not selected that node.
const RECENT_FENCE_AGE: Duration = Duration::from_secs(3600);
/// Where a command in a sandbox sees its node.
const SANDBOX_MOUNT_POINT: &str = "/sys/kernel/config";

/// Release 0.9.0 appends this to the record's line when the node is started again.
const LEGACY_RESTART_MARKER: &[u8] = b" ";

/// The record of a node that has self-fenced.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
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
    /// Whether a node has since started successfully at the same mount point. Releases up to 0.9.0 omit this key.
    #[serde(default)]
    pub(crate) restarted: bool,
    /// The mount points of the node's other trees. Releases up to 0.9.4 omit this key.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) other_mounts: Vec<String>,
}

/// What a command knows about a node that is gone.
#[doc(hidden)]
#[derive(Clone, Copy, Debug)]
pub enum GoneNode<'a> {
    /// The path at which, or below which, one of its trees was mounted.
    At(&'a Path),
    /// The command was connected to it.
    Connected {
        /// The node's control socket.
        socket: &'a Path,
        /// The node's PID in its own PID namespace.
        pid: u32,
        /// An older record is that of an earlier node with the same PID.
        since: &'a str,
    },
    /// The command has selected no node. This finds the latest recent fence.
    Any,
}

impl FenceRecord {
    /// Reads only the first line, because releases up to 0.9.0 leave the end of a longer record behind it.
    pub(crate) fn parse(bytes: &[u8]) -> Option<Self> {
        let line = bytes.split(|byte| *byte == b'\n').next()?;
        let mut record: Self = serde_json::from_slice(line).ok()?;
        if line.ends_with(LEGACY_RESTART_MARKER) {
            record.restarted = true;
        }
        Some(record)
    }

    fn read(path: &Path) -> Option<Self> {
        Self::parse(&fs::read(path).ok()?)
    }

    /// Reads all fence records in a control socket directory.
    pub fn all(dir: &Path) -> Vec<Self> {
        files_with_extension(dir, "fence").iter().filter_map(|path| Self::read(path)).collect()
    }

    /// Returns the record of the self-fence that has ended a node, or `None` if the node has ended in another way.
    #[doc(hidden)]
    pub fn find(node: GoneNode<'_>) -> Option<Self> {
        match node {
            GoneNode::At(path) => find_at(&mount_point_of(path)?),
            GoneNode::Connected { socket, pid, since } => {
                let mut records = Self::all(socket.parent()?);
                records.extend(private([state_dir()]).flat_map(|dir| Self::all(&dir)));
                records.retain(|record| record.pid == u64::from(pid) && record.time.as_str() >= since);
                latest(records)
            }
            GoneNode::Any => {
                let since = utc(unix_now(None).saturating_sub(RECENT_FENCE_AGE));
                let mut records = Vec::new();
                for dir in private(runtime_dirs()) {
                    records.extend(
                        Self::all(&dir).into_iter().filter(|record| !record.restarted && record.time > since),
                    );
                }
                latest(records)
            }
        }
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

pub(crate) fn reason(why: &str) -> &str {
    why.strip_prefix("fenced: ").unwrap_or(why)
}

/// The file in `dir` for the record of the node at `place`. Its name is the FNV-1a hash, which is stable across
/// versions of this program.
pub(crate) fn record_file(dir: &Path, place: &Path) -> PathBuf {
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
    let hash = place.as_os_str().as_bytes().iter().fold(0xcbf2_9ce4_8422_2325, step);
    dir.join(format!("{hash:016x}.fence"))
}

fn private(dirs: impl IntoIterator<Item = PathBuf>) -> impl Iterator<Item = PathBuf> {
    dirs.into_iter().filter(|dir| is_private_dir(dir))
}

fn latest(records: Vec<FenceRecord>) -> Option<FenceRecord> {
    records.into_iter().max_by(|one, other| one.time.cmp(&other.time))
}

/// Returns the directory on which the daemon has mounted the tree that contained `path`. Unless a stale mount is
/// left, that is the longest part of the path that still exists.
fn mount_point_of(path: &Path) -> Option<PathBuf> {
    let path = std::path::absolute(path).ok()?;
    let point = path.ancestors().find_map(|dir| stale_mount_point(dir).or_else(|| canonical(dir).ok()))?;

    match (env::var_os("UO2CB_LAB"), env::var_os("UO2CB_NODE")) {
        (Some(lab), Some(node)) if point == OsStr::new(SANDBOX_MOUNT_POINT) => {
            Some(Path::new(&lab).join(node))
        }
        _ => Some(point),
    }
}

fn stale_mount_point(dir: &Path) -> Option<PathBuf> {
    MountedTree::at(dir).ok()??.point()
}

fn find_at(point: &Path) -> Option<FenceRecord> {
    let mut dirs = runtime_dirs();
    dirs.push(state_dir());
    dirs.extend(point.parent().map(|lab| lab.join(LAB)));
    dirs.retain(|dir| is_private_dir(dir));

    let shown = point.to_string_lossy().into_owned();
    let last_daemon = last_daemon_at(point, &dirs);
    let mut records = Vec::new();
    for record in dirs.iter().flat_map(|dir| FenceRecord::all(dir)) {
        let was_at_point = record.mount_point == shown || record.other_mounts.contains(&shown);
        if was_at_point && last_daemon.is_none_or(|pid| pid == record.pid) {
            records.push(record);
        }
    }

    latest(records).filter(|newest| !newest.restarted)
}
