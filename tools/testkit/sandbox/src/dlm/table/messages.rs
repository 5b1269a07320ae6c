//! What a sandbox and the lock table say to each other.

use std::ffi::OsString;

use serde::{Deserialize, Serialize};

/// The size of a lock value block, and therefore of every lock file.
pub(crate) const VALUE_BYTES: usize = 64;

/// The socket of a lab's table, in the lab's runtime directory.
///
/// A sandbox sends its node's number, and gets one line. It then sends each [`Request`] as a JSON array with a number
/// of its choice, and gets one [`Answer`] with that number.
pub const SOCKET: &str = "dlm";

/// The mode in which a lock is held.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum Mode {
    /// Other nodes may hold the lock in this mode too.
    Shared,
    /// No other node may hold the lock.
    Exclusive,
}

/// A request of a sandbox.
#[derive(Debug, Serialize, Deserialize)]
pub enum Request {
    /// mkdir(2) of a domain.
    Join(OsString),
    /// rmdir(2) of a domain.
    Leave(OsString),
    /// A call on a lock, which is given by its domain and its name.
    Call(OsString, OsString, Call),
}

/// A call on a lock file.
#[derive(Debug, Serialize, Deserialize)]
pub enum Call {
    /// open(2).
    Open(Mode),
    /// open(2) with `O_NONBLOCK`.
    Try(Mode),
    /// The caller of the open with this number has died.
    Cancel(u64),
    /// The last close(2) of an open file.
    Close(Mode),
    /// unlink(2).
    Unlink,
    /// Like `Unlink`, but also while the lock is in use.
    Discard,
    /// read(2).
    Read,
    /// write(2), which replaces the start of the value.
    Write(Vec<u8>),
}

/// An errno, or the data that was read.
pub type Answer = Result<Vec<u8>, i32>;
