//! The inputs that are passed to both the engine and the reference model. The engine's outputs are compared
//! with the model's as lines of text.

use std::time::Duration;

use uo2cb_core::Errno;
use uo2cb_core::heartbeat::Edge;
use uo2cb_core::tree::Forbidden;

/// The wall-clock time at which the monotonic clock starts.
pub(crate) const WALL_CLOCK_START: Duration = Duration::from_secs(1_700_000_000);

/// An input for both the engine and the reference model. It identifies objects by path instead of by the
/// engine's IDs.
#[derive(Clone, Debug)]
pub(crate) enum Call {
    /// The request ID, the path and the operation.
    Tree(u64, String, TreeCall),
    /// Completes or cancels a pending request.
    Resolve(u64, Resolution),
    /// The request ID, the consumer ID and the subscription.
    Subscribe(u64, u64, Subscription),
    Unsubscribe(u64),
    /// An acknowledgment, with the consumer ID and the event number.
    Delivered(u64, u64),
    Tick,
    Shutdown,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Resolution {
    Cancel,
    Listening(Option<Errno>),
    /// The result of opening a region's device. `Some` holds the errno of a failed open. `None` is a
    /// successful open of a device whose sectors are too large for any region.
    Device(Option<Errno>),
}

#[derive(Clone, Debug)]
pub(crate) struct Subscription {
    pub(crate) region: Option<String>,
    pub(crate) edge: Option<Edge>,
    pub(crate) priority: i32,
    pub(crate) timeout: Option<Duration>,
}

#[derive(Clone, Debug)]
pub(crate) enum TreeCall {
    Mkdir,
    Rmdir,
    Unlink,
    /// The target is a path, or an errno from the driver's path resolution.
    Symlink(Result<String, Errno>),
    Store(Vec<u8>),
    /// Whether to open for reading, and whether to open for writing.
    Open(bool, bool),
    Chmod(u16),
    Forbidden(Forbidden),
    /// Lists a removed directory by its former ID. The number selects one of the removed directories.
    ListRemoved(usize),
}

/// The file type, permission bits, link count and size.
pub(crate) type Attr = (char, u16, u32, u64);

/// The path, the attributes, and the content of a file or symlink.
pub(crate) type SnapshotEntry = (String, Attr, Option<String>);

pub(crate) fn reply(request: u64, result: &Result<String, Errno>) -> String {
    format!("reply to {request}: {result:?}")
}

/// Formats the log line of a failed call. `value` is the data to write or the symlink's target.
pub(crate) fn refused(call: &str, path: &str, value: Option<&[u8]>, errno: Errno) -> String {
    let value = value.map(|bytes| bytes.escape_ascii().to_string());
    format!("refused: {call} {path} {value:?}: {errno:?}")
}
