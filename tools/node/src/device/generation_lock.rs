//! Shows to commands which heartbeats a daemon writes, even while the daemon is paused.
//!
//! For each running region, the daemon locks the byte of a memory file that the region's generation selects. Commands
//! open that file through /proc. A lock on the disk itself would block any program that locks the whole disk.

use std::fs::{self, File};
use std::os::fd::OwnedFd;
use std::sync::Arc;

use rustix::fs::{MemfdFlags, memfd_create};
use uo2cb_sys::range_lock;

const FILE_NAME: &str = "uo2cb-generations";

fn lock_byte(generation: u64) -> u64 {
    generation % (1 << 62)
}

/// The memory file of a node. Without the file or a lock, commands only warn about the node while it is paused.
pub(crate) struct Generations(Option<Arc<OwnedFd>>);

impl Generations {
    pub(crate) fn new() -> Self {
        Self(memfd_create(FILE_NAME, MemfdFlags::CLOEXEC).ok().map(Arc::new))
    }

    pub(crate) fn lock(&self, generation: u64) -> Option<GenerationLock> {
        let lock = GenerationLock { file: Arc::clone(self.0.as_ref()?), byte: lock_byte(generation) };
        range_lock::try_lock_shared(&lock.file, lock.byte).ok().map(|_| lock)
    }
}

/// Releases the lock when it is dropped.
pub(crate) struct GenerationLock {
    file: Arc<OwnedFd>,
    byte: u64,
}

impl Drop for GenerationLock {
    fn drop(&mut self) {
        range_lock::unlock(&self.file, self.byte);
    }
}

/// Whether the process `pid` runs a region with this generation.
pub(super) fn is_held_by(pid: u32, generation: u64) -> bool {
    let target = format!("/memfd:{FILE_NAME} (deleted)");
    let byte = lock_byte(generation);

    let descriptors = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
    let mut files = descriptors
        .map(|entry| entry.path())
        .filter(|path| fs::read_link(path).is_ok_and(|link| link.as_os_str() == target.as_str()))
        .flat_map(File::open);
    files.any(|file| range_lock::find(file, byte..byte + 1).is_ok_and(|lock| lock.is_some()))
}
