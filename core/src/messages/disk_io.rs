//! The disk I/O requests that a region sends to the driver, and their results.

use alloc::string::String;

use super::heartbeat_block::Block;
use crate::entry_name::Name;
use crate::error::{Errno, Refusal};
use crate::ids::{Caller, OpId, RequestId};

/// The location of a region's slots on its device. Each field mirrors a configfs attribute and is 0 until the
/// attribute is written.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Extent {
    /// Size of a slot.
    pub block_bytes: u32,
    /// The offset of the first slot, in units of `block_bytes`.
    pub start_block: u64,
    /// The number of slots.
    pub blocks: u32,
}

impl Extent {
    /// The byte offset of a slot, or `None` on overflow.
    pub fn offset(&self, slot: u32) -> Option<u64> {
        self.start_block.checked_add(slot.into())?.checked_mul(self.block_bytes.into())
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.block_bytes > 0 && self.start_block > 0 && self.blocks > 0
    }
}

/// A request from a region to the driver.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum DiskRequest {
    /// Open the region's device. Completes with [`DiskResult::Opened`].
    Open(OpenRequest),
    /// Read or write slots. Completes with a [`DiskResult::Done`] that has the same id.
    Slots(OpId, Access),
    /// Close the device. The results of requests still in flight must be discarded.
    Close,
}

/// A request to open a region's device. A process has written the number of one of its file descriptors to
/// the configfs attribute `dev`, and is still blocked in that write.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OpenRequest {
    /// The pending write to the configfs attribute `dev`. If the writing process is killed, cancel the
    /// request with [`Input::Cancel`](crate::Input::Cancel).
    pub request: RequestId,
    /// The process that has the descriptor.
    pub caller: Caller,
    /// The descriptor's number in that process.
    pub descriptor: i32,
    /// The region's name.
    pub region: Name,
    /// The location of the region's slots.
    pub extent: Extent,
}

/// A read or write of slots.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Access {
    /// Read slots.
    Read {
        /// First slot.
        first: u32,
        /// The number of slots.
        count: u32,
    },
    /// Write a slot.
    Write {
        /// The slot number.
        slot: u32,
        /// The block; [`Block::encode`] fills the slot with it.
        block: Block,
    },
}

/// The result of a disk request.
#[derive(Clone, Debug)]
pub enum DiskResult<'a> {
    /// The opened device, or the reason that it cannot be used. Each open request gets exactly one result,
    /// even if it was canceled in the meantime.
    Opened(Result<DiskInfo, Refusal>),
    /// The result of slot I/O. A read returns the requested slots, or fewer bytes if the device ends early. A
    /// write returns no data, and succeeds only if the whole slot was written.
    Done(OpId, Result<&'a [u8], Errno>),
}

/// A device that has been opened.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DiskInfo {
    /// The device name as in /sys/block, or the file name of a regular file.
    pub name: String,
    /// The sector size, which is the smallest unit of I/O.
    pub sector_bytes: u32,
    /// Whether the device is a regular file. In a regular file, the slot size can be any multiple of the
    /// sector size.
    pub regular_file: bool,
    /// A random nonzero generation for this start of the region.
    pub generation: u64,
    /// The id of the heartbeat thread.
    pub pid: u32,
}

impl DiskInfo {
    /// Whether the device supports this slot size. As in the kernel, a block device's slot size must equal
    /// its sector size.
    pub fn supports_block_size(&self, block_bytes: u32) -> bool {
        let multiple = self.regular_file && self.sector_bytes > 0 && block_bytes % self.sector_bytes == 0;
        block_bytes == self.sector_bytes || multiple
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slot_offsets_and_overflow() {
        let extent = Extent { block_bytes: 4096, start_block: 2, blocks: 255 };
        assert_eq!(extent.offset(0), Some(8192));
        assert_eq!(extent.offset(254), Some(256 * 4096));
        assert_eq!(Extent { start_block: u64::MAX, ..extent }.offset(1), None);
        assert_eq!(Extent { start_block: u64::MAX / 4096 + 1, ..extent }.offset(0), None);
    }
}
