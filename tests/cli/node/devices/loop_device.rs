//! A loop device and its backing file.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;

use tempfile::NamedTempFile;
use uo2cb_core::heartbeat::disk::{Block, DecodedBlock};
use uo2cb_test_support::heartbeat_peer::FakePeer;
use uo2cb_test_support::loop_device::LoopDevice;

use crate::common::encode_slot;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Layout {
    pub(crate) start_block: u64,
    pub(crate) block_bytes: u32,
    pub(crate) blocks: u32,
}

/// A loop device and its backing file. A write to either is immediately visible in the other, because direct
/// I/O bypasses the device's own page cache.
pub(crate) struct Device {
    device: LoopDevice,
    pub(crate) file: NamedTempFile,
}

impl Device {
    pub(crate) fn new(bytes: u64, sector: u32) -> Self {
        let file = NamedTempFile::new_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        file.as_file().set_len(bytes).unwrap();
        let device = LoopDevice::new(file.path(), sector, &[]).unwrap();
        Self { device, file }
    }

    pub(crate) fn path(&self) -> &Path {
        self.device.path()
    }

    pub(crate) fn name(&self) -> String {
        self.path().file_name().unwrap().to_string_lossy().into_owned()
    }

    /// Opens the device read-only, which is sufficient for a descriptor that is passed to a region's `dev`
    /// attribute.
    pub(crate) fn open(&self) -> File {
        File::open(self.path()).unwrap()
    }

    pub(crate) fn slot(&self, layout: Layout, node: u64) -> Vec<u8> {
        let mut slot = vec![0; layout.block_bytes as usize];
        let offset = (layout.start_block + node) * u64::from(layout.block_bytes);
        self.file.as_file().read_exact_at(&mut slot, offset).unwrap();
        slot
    }

    pub(crate) fn decode_slot(&self, layout: Layout, node: u64) -> DecodedBlock {
        Block::decode(&self.slot(layout, node))
    }

    /// The peer heartbeats until it is dropped. Requires 512-byte slots.
    pub(crate) fn fake_peer(&self, layout: Layout, node: u8, dead_threshold: u32) -> FakePeer {
        let block =
            move |seq| encode_slot(Block { seq, node, generation: 1, dead_ms: dead_threshold * 2000 });
        FakePeer::on([self.file.path()], layout.start_block as usize + usize::from(node), block).unwrap()
    }
}
