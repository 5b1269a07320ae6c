//! Shows to commands which heartbeats a daemon writes, even while the daemon is paused.
//!
//! For each running region, the daemon locks the byte of a memory file that the region's generation selects. Commands
//! open that file through /proc. A lock on the disk itself would block any program that locks the whole disk.
//!
//! The file's content is a table with the IPv4 address and port for each node number, or zeros.

use std::fs::{self, File};
use std::net::SocketAddrV4;
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use rustix::fs::{MemfdFlags, memfd_create};
use uo2cb_sys::range_lock;

const FILE_NAME: &str = "uo2cb-generations";

type AddressTable = [[u8; 6]; 256];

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

impl GenerationLock {
    /// Replaces the addresses in a single write, because the daemon may be paused at any time.
    pub(crate) fn publish_addresses(&self, nodes: impl Iterator<Item = (u8, SocketAddrV4)>) {
        let mut table: AddressTable = [[0; 6]; 256];
        for (num, address) in nodes {
            let entry = &mut table[usize::from(num)];
            entry[..4].copy_from_slice(&address.ip().octets());
            entry[4..].copy_from_slice(&address.port().to_be_bytes());
        }
        let _ = rustix::io::pwrite(&*self.file, table.as_flattened(), 0);
    }
}

impl Drop for GenerationLock {
    fn drop(&mut self) {
        range_lock::unlock(&self.file, self.byte);
    }
}

/// Whether the process `pid` runs a region with this generation.
pub(super) fn is_held_by(pid: u32, generation: u64) -> bool {
    file_of(pid, generation).is_some()
}

/// The number and address of each node in the cluster for which the process `pid` runs a region with this generation.
pub(super) fn addresses(pid: u32, generation: u64) -> Option<Vec<(u8, SocketAddrV4)>> {
    let mut table: AddressTable = [[0; 6]; 256];
    file_of(pid, generation)?.read_exact_at(table.as_flattened_mut(), 0).ok()?;

    let address =
        |[ip @ .., high, low]: [u8; 6]| SocketAddrV4::new(ip.into(), u16::from_be_bytes([high, low]));
    Some((0..=u8::MAX).zip(table.map(address)).filter(|(_, address)| address.port() != 0).collect())
}

fn file_of(pid: u32, generation: u64) -> Option<File> {
    let target = format!("/memfd:{FILE_NAME} (deleted)");
    let byte = lock_byte(generation);

    let descriptors = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
    let mut files = descriptors
        .map(|entry| entry.path())
        .filter(|path| fs::read_link(path).is_ok_and(|link| link.as_os_str() == target.as_str()))
        .flat_map(File::open);
    files.find(|file| range_lock::find(file, byte..byte + 1).is_ok_and(|lock| lock.is_some()))
}
