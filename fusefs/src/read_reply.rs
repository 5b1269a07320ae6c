//! Keeps generated text out of the kernel's page cache.
//!
//! All files are opened with `FOPEN_DIRECT_IO`, so read(2) returns exactly what the server sends. Since Linux
//! 6.5, however, splice(2) and sendfile(2) ignore that flag until a much later fix, and read through the page
//! cache. They then take the text's length from the inode's size. All descriptors share that size and the
//! cached pages, and any concurrent stat(2) or write(2) changes them. No reply can therefore guarantee the
//! right text.
//!
//! Such a read fails with EINVAL instead, as it does in the kernel's configfs and debugfs. Programs then fall
//! back to read(2). The kernel sends no request if the inode's size is 0, so no file may report that size.
//!
//! A private mapping also reads through the page cache. It must be served, because an error raises SIGBUS.
//!
//! A process whose `/proc/PID/maps` the daemon cannot read gets SIGBUS from a mapping. While a file is mapped,
//! sendfile(2) and splice(2) may return the mapping's text.

use std::time::Duration;

use fuser::{Errno, INodeNo, LockOwner, ReplyData, Request};
use uo2cb_sys::hang_detection::run_with_timeout;
use uo2cb_sys::mountinfo::{Device, Mounts};
use uo2cb_sys::procfs;

/// The size of a file whose length is not known. Programs know from sysfs not to trust this size.
pub const NOMINAL_SIZE: u64 = 4096;

/// Reading a process's mappings needs a lock. Another of its threads may hold that lock while it waits for
/// the page that is being read.
const MAPS_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the size to report for a file with this text. It is never 0.
pub fn size_of_text(text: &[u8]) -> u64 {
    text.len().max(1) as u64
}

/// The reply to a READ request that may be served.
pub struct ReadReply {
    reply: ReplyData,
    is_mapped: bool,
}

impl ReadReply {
    /// Returns `None`, after replying with EINVAL, if the request must not be served. `subtype` is the
    /// subtype of the mount.
    pub fn accept(
        request: &Request,
        subtype: &'static str,
        ino: INodeNo,
        owner: Option<LockOwner>,
        reply: ReplyData,
    ) -> Option<Self> {
        // The kernel names a lock owner in every direct read, and never in a read for the page cache.
        if owner.is_some() {
            return Some(Self { reply, is_mapped: false });
        }

        let thread = request.pid();
        if run_with_timeout(MAPS_TIMEOUT, move || has_mapped(thread, subtype, ino)) == Some(true) {
            return Some(Self { reply, is_mapped: true });
        }

        reply.error(Errno::EINVAL);
        None
    }

    /// Replies with this text.
    pub fn data(self, data: &[u8]) {
        // An empty page would shrink the inode's size to 0.
        self.reply.data(if self.is_mapped && data.is_empty() { &[0] } else { data });
    }

    /// Replies with an error.
    pub fn error(self, errno: Errno) {
        self.reply.error(errno);
    }
}

/// Whether `thread` has mapped the inode `ino` of a FUSE mount with this subtype.
fn has_mapped(thread: u32, subtype: &str, ino: INodeNo) -> bool {
    let Ok(maps) = procfs::read_text(format!("/proc/{thread}/maps")) else { return false };
    let devices: Vec<_> =
        maps.lines().filter_map(mapped_file).filter(|file| file.1 == ino).map(|file| file.0).collect();
    if devices.is_empty() {
        return false;
    }

    // The mount may be in only one of the two namespaces.
    let tables = [Mounts::read(), Mounts::of_process(thread)];
    let mut mounts = tables.iter().flatten().flat_map(Mounts::iter);
    mounts.any(|mount| devices.contains(&mount.device) && mount.kind.strip_prefix("fuse.") == Some(subtype))
}

/// Parses the device and the inode number in a line of /proc/PID/maps.
fn mapped_file(line: &str) -> Option<(Device, INodeNo)> {
    let mut fields = line.split_ascii_whitespace().skip(3);
    let (major, minor) = fields.next()?.split_once(':')?;
    let major = u32::from_str_radix(major, 16).ok()?;
    let minor = u32::from_str_radix(minor, 16).ok()?;
    Some((Device { major, minor }, INodeNo(fields.next()?.parse().ok()?)))
}
