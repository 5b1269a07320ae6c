//! The private disk on which the kernel heartbeats for a mirrored region: a loop device backed by a memfd.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use rustix::fs::{FallocateFlags, MemfdFlags, fallocate, memfd_create};
use uo2cb_blockio::{Device, DirectFile};
use uo2cb_core::NodeNum;
use uo2cb_core::heartbeat::disk::{Block, DecodedBlock};
use uo2cb_sys::error::with_context;
use uo2cb_sys::escape::strip_errno;
use uo2cb_sys::loop_device::{self, AttachError, LOOP_CONTROL};

use super::state::MirrorState;

pub(super) const SLOT_BYTES: usize = 512;
/// The block number of the first slot. The kernel rejects a region that starts at block 0.
pub(super) const START_BLOCK: u64 = 1;
pub(super) const SLOT_COUNT: usize = NodeNum::LIMIT as usize;
/// The state machine's saved state follows the slots. It thus lasts exactly as long as the kernel's region.
const STATE_OFFSET: u64 = (START_BLOCK + SLOT_COUNT as u64) * SLOT_BYTES as u64;
const STATE_BYTES: usize = MirrorState::MAX_SAVED_BYTES.next_multiple_of(SLOT_BYTES);
/// Prefix of the memfd's name, by which a later daemon recognizes the disk.
const MEMFD_PREFIX: &str = "uo2cb ";
/// Follows `MEMFD_PREFIX` in the memfd's name if the region uses the disk heartbeat.
const DISK_HEARTBEAT_TAG: &str = "beating ";

/// A buffer that is aligned for direct I/O.
#[repr(align(4096))]
pub(super) struct Aligned<const N: usize>(pub(super) [u8; N]);

/// The private heartbeat disk of a region. Only the kernel writes the local node's slot.
pub(super) struct Disk {
    /// The open loop device, whose descriptor is passed to the kernel.
    pub(super) device: File,
    file: DirectFile,
    pub(super) local_node: NodeNum,
}

impl Disk {
    /// Creates an empty disk. `disk_heartbeat` is recorded in the memfd's name for `used_disk_heartbeat`.
    pub(super) fn new(region: &str, local_node: NodeNum, disk_heartbeat: bool) -> io::Result<Self> {
        let disk_heartbeat = if disk_heartbeat { DISK_HEARTBEAT_TAG } else { "" };
        let memory =
            File::from(memfd_create(format!("{MEMFD_PREFIX}{disk_heartbeat}{region}"), MemfdFlags::CLOEXEC)?);
        // Allocate all pages now, so that a heartbeat write cannot fail for lack of memory.
        let bytes = STATE_OFFSET + STATE_BYTES as u64;
        fallocate(&memory, FallocateFlags::empty(), 0, bytes)?;
        let (path, device) = attach(&memory)?;
        Self::open(&path, device, local_node)
    }

    /// Reopens a disk that an earlier daemon left behind. `name` is its block device, such as `loop0`.
    pub(super) fn reopen(name: &str, local_node: NodeNum) -> io::Result<Self> {
        let path = PathBuf::from("/dev").join(name);
        let device = File::options().read(true).write(true).open(&path)?;
        Self::open(&path, device, local_node)
    }

    fn open(path: &Path, device: File, local_node: NodeNum) -> io::Result<Self> {
        let file = DirectFile::open(path, true);
        let file = file.map_err(|error| io::Error::other(format!("{}: {error}", path.display())))?;
        Ok(Self { device, file, local_node })
    }

    /// The sequence number of the kernel's last heartbeat.
    pub(super) fn local_seq(&self) -> io::Result<u64> {
        let mut slot = Aligned([0; SLOT_BYTES]);
        self.file.read_at(offset(self.local_node.get()), &mut slot.0)?;
        Ok(Block::decode(&slot.0).block.seq)
    }

    pub(super) fn slots(&self) -> io::Result<Vec<DecodedBlock>> {
        let mut slots = Box::new(Aligned([0; SLOT_BYTES * SLOT_COUNT]));
        self.file.read_at(offset(0), &mut slots.0)?;
        Ok(slots.0.chunks(SLOT_BYTES).map(Block::decode).collect())
    }

    pub(super) fn saved_state(&self) -> io::Result<Vec<u8>> {
        let mut state = Box::new(Aligned([0; STATE_BYTES]));
        self.file.read_at(STATE_OFFSET, &mut state.0)?;
        Ok(state.0.to_vec())
    }

    pub(super) fn save_state(&self, saved: &[u8]) -> io::Result<()> {
        let mut state = Box::new(Aligned([0; STATE_BYTES]));
        state.0[..saved.len()].copy_from_slice(saved);
        self.file.write_at(STATE_OFFSET, &state.0[..saved.len().next_multiple_of(SLOT_BYTES)])?;
        Ok(())
    }

    pub(super) fn write(&self, block: &Block) -> io::Result<()> {
        let mut slot = Aligned([0; SLOT_BYTES]);
        block.encode(&mut slot.0);
        self.file.write_at(offset(block.node), &slot.0)?;
        Ok(())
    }
}

/// Whether the block device `name`, such as `loop0`, is a private disk that an earlier daemon left behind.
pub(super) fn is_from_earlier_daemon(name: &str) -> bool {
    backing_file(name).starts_with(&format!("/memfd:{MEMFD_PREFIX}"))
}

/// Whether the private disk `name` was created for a region with the disk heartbeat. If so, this node's
/// heartbeats stopped when the earlier daemon exited, and the other nodes have declared it dead.
pub(super) fn used_disk_heartbeat(name: &str) -> bool {
    backing_file(name).starts_with(&format!("/memfd:{MEMFD_PREFIX}{DISK_HEARTBEAT_TAG}"))
}

fn backing_file(name: &str) -> String {
    fs::read_to_string(format!("/sys/block/{name}/loop/backing_file")).unwrap_or_default()
}

fn offset(slot: u8) -> u64 {
    (START_BLOCK + u64::from(slot)) * SLOT_BYTES as u64
}

pub(super) fn open_loop_control() -> io::Result<File> {
    loop_device::open_control().map_err(|error| {
        let message =
            format!("cannot open {LOOP_CONTROL}: {}; run `modprobe loop` first", strip_errno(&error));
        io::Error::new(error.kind(), message)
    })
}

/// Attaches the file to a free loop device, which is detached automatically on its last close.
fn attach(file: &File) -> io::Result<(PathBuf, File)> {
    let options = loop_device::Options { block_size: SLOT_BYTES as u32, scan_partitions: false };
    loop_device::attach(&open_loop_control()?, file, options).map_err(|AttachError { device, error }| {
        match device {
            Some(path) => with_context(path.display(), &error),
            None => error,
        }
    })
}
