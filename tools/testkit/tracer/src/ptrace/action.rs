//! The ways in which the tracer can handle a system call.

use rustix::io::Errno;
use uo2cb_shadow_socket::{Call, Target};
use uo2cb_sys::mountinfo::Device;

use crate::file_disk::StatLayout;

pub(super) type Args = [u64; 6];

pub(super) enum Action {
    /// The kernel executes the call unchanged.
    Continue,
    /// The call is skipped and returns this value.
    Return(u64),
    Rewrite(Rewrite),
    /// The kernel executes the call unchanged, while the thread's ignored signals are blocked.
    BlockIgnoredSignals,
    /// The node provides the result.
    Ask(Target, Call, Completion),
}

/// A call that the kernel executes in place of the thread's own. The thread's registers are restored afterwards.
#[derive(Default)]
pub(super) struct Rewrite {
    /// `None` keeps the call's number.
    pub(super) number: Option<libc::c_long>,
    /// Pairs of the index of an argument and its new value.
    pub(super) values: Vec<(usize, u64)>,
    /// Pairs of the index of an argument and the data that it must point to.
    pub(super) buffers: Vec<(usize, Vec<u8>)>,
    pub(super) on_success: Option<Correction>,
}

/// A change to the result of a [`Rewrite`].
pub(super) enum Correction {
    /// Stores `magic` in the result of statfs(2).
    FileSystemType {
        buffer: u64,
        magic: i64,
    },
    /// Makes the result of stat(2) describe the block device `number`.
    BlockDevice {
        buffer: u64,
        layout: StatLayout,
        number: Device,
    },
    /// Returns the `struct flock` in the scratch area, which describes a lock on a disk.
    FoundLock {
        buffer: u64,
    },
    /// Appends entries to the result of getdents64(2). `link` is the descriptor's link in /proc.
    AddedEntries {
        link: Vec<u8>,
        buffer: u64,
        entries: Vec<Vec<u8>>,
    },
    Return(u64),
}

impl Rewrite {
    pub(super) fn with_path(mut self, argument: usize, path: &[u8]) -> Self {
        self.buffers.push((argument, [path, b"\0"].concat()));
        self
    }

    pub(super) fn into_action(self) -> Action {
        let is_unchanged = self.values.is_empty() && self.buffers.is_empty() && self.on_success.is_none();
        if is_unchanged { Action::Continue } else { Action::Rewrite(self) }
    }
}

/// What happens with the node's reply.
#[derive(Clone, Copy)]
pub(super) enum Completion {
    Return,
    /// Moves the offset of the descriptor by the result of a write.
    AdvanceOffset,
    /// Stores a `struct stat` or a `struct statx`. `text_bytes` is set for an open attribute, and replaces its
    /// size, because cp(1) would pad a copy to that size. After a removal, the kernel answers for such a file.
    Stat {
        buffer: u64,
        is_statx: bool,
        text_bytes: Option<u64>,
    },
    Open {
        flags: i32,
    },
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Failure {
    /// The call fails with this errno.
    Errno(Errno),
    /// The kernel does not let the tracer inspect the thread.
    Unreadable,
}

impl From<Errno> for Failure {
    fn from(errno: Errno) -> Self {
        Self::Errno(errno)
    }
}
