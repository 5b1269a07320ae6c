//! Detects the slot size of a disk, from the heartbeats on it or from the record of `uo2cb format`.
//!
//! A heartbeat's checksum covers its whole slot, so a valid heartbeat proves the size.

use std::io;
use std::ops::Range;

use uo2cb_blockio::{Device as _, DirectFile, Kind, read_any};
use uo2cb_core::heartbeat::disk::Block;

use crate::device::ocfs2::Area;

pub(super) const MAX_SLOTS: u32 = 255;
pub(super) const SLOT_SIZES: [u32; 4] = [512, 1024, 2048, 4096];

/// The text at the start of a file whose slot size is not the default. This is a stored format.
pub(super) fn record(block_bytes: u32) -> Vec<u8> {
    format!("uo2cb format\nblock_bytes {block_bytes}\n").into_bytes()
}

/// Whether `uo2cb format` has recorded a slot size in the file.
pub(super) fn has_record(device: &DirectFile) -> bool {
    read(device, 0, SLOT_SIZES[0]).is_ok_and(|bytes| recorded_size(&bytes).is_some())
}

fn recorded_size(bytes: &[u8]) -> Option<u32> {
    SLOT_SIZES.into_iter().find(|size| bytes.starts_with(&record(*size)))
}

/// Detects the slot size of a disk created by `uo2cb format`. Returns `None` if the leading block or the first
/// `slots` slots contain other data. If `requested` is set, no other size is considered.
///
/// The size with the most valid slots wins. If no slot is valid, the result is the recorded size, or else the
/// smallest size that the device can write.
pub(super) fn of_formatted_disk(
    device: &DirectFile,
    requested: Option<u32>,
    slots: u32,
) -> io::Result<Option<u32>> {
    let mut bytes = read(device, 0, requested.unwrap_or(4096) * (slots + 1))?;
    let mut recorded = recorded_size(&bytes);
    if let Some(size) = recorded {
        bytes[..record(size).len()].fill(0);
    }

    // For a regular file, also try slot sizes below the sector size. The file may have been copied from a
    // file system with a smaller direct I/O size.
    let sector = device.info().sector_bytes;
    let mut smallest = SLOT_SIZES[0];
    if device.info().kind != Kind::File {
        // As in the kernel, a slot on a block device is one sector.
        smallest = sector;
        recorded = None;
    }
    let is_candidate = |size: &u32| requested.map_or(*size >= smallest, |requested| requested == *size);

    let slots = |size: u32| {
        let (first, slots) = bytes.split_at_checked(size as usize)?;
        is_zeroed(first).then_some(slots)
    };
    let fits = |size: &u32| slots(*size).is_some_and(|slots| SlotCounts::in_slots(slots, *size).other == 0);
    let sizes: Vec<_> = SLOT_SIZES.into_iter().filter(is_candidate).take_while(fits).collect();

    let detected = best_slot_size(&sizes, |size| slots(size).unwrap_or_default());
    let default = requested.unwrap_or(recorded.unwrap_or(sector).max(sector));
    Ok(detected.or(sizes.contains(&default).then_some(default)))
}

/// Detects the slot size in a volume's heartbeat area. Returns `None` if no size yields a valid slot.
pub(super) fn of_volume(device: &DirectFile, area: &Area) -> Option<u32> {
    let mut bytes = read(device, area.offset, MAX_SLOTS * 4096).ok()?;
    bytes.truncate(area.bytes as usize);
    best_slot_size(&SLOT_SIZES, |_| &bytes)
}

/// Detects the slot size of a region that nodes have already used with this `start_block`.
pub(super) fn of_region_at(device: &DirectFile, start_block: u64) -> Option<u32> {
    SLOT_SIZES.into_iter().find(|size| !heartbeats(device, start_block, *size).is_empty())
}

/// The valid heartbeats of the region with this start block and slot size. Each of its nodes has written its number
/// to the slot with that number.
pub(super) fn heartbeats(device: &DirectFile, start_block: u64, size: u32) -> Vec<Block> {
    let bytes = read(device, start_block.saturating_mul(size.into()), MAX_SLOTS * size).unwrap_or_default();

    let mut blocks = Vec::new();
    for (num, slot) in bytes.chunks_exact(size as usize).enumerate() {
        if is_zeroed(slot) {
            continue;
        }
        let found = Block::decode(slot);
        if found.good && usize::from(found.block.node) == num {
            blocks.push(found.block);
        }
    }
    blocks
}

/// Whether a byte range has a heartbeat of another size than `size`.
pub(super) fn has_other_heartbeats(device: &DirectFile, range: Range<u64>, size: u32) -> bool {
    SLOT_SIZES.into_iter().filter(|other| *other != size).any(|other| {
        let start = range.start - range.start % u64::from(other);
        let length = (range.end - start).min((MAX_SLOTS * 4096).into()) as u32;
        let bytes = read(device, start, length.next_multiple_of(other)).unwrap_or_default();
        bytes.chunks_exact(other as usize).any(|slot| !is_zeroed(slot) && Block::decode(slot).good)
    })
}

/// Reads `length` bytes, or fewer at the end of the device.
pub(super) fn read(device: &DirectFile, offset: u64, length: u32) -> io::Result<Vec<u8>> {
    if offset >= device.info().bytes {
        return Ok(Vec::new());
    }

    let mut bytes = vec![0; length as usize];
    let count = read_any(device, offset, &mut bytes)?;
    bytes.truncate(count);
    Ok(bytes)
}

/// Returns the size that yields the most valid slots, preferring the smallest on a tie. Returns `None` if no
/// slot is valid.
fn best_slot_size<'a>(sizes: &[u32], slots: impl Fn(u32) -> &'a [u8]) -> Option<u32> {
    let good = |size: &u32| SlotCounts::in_slots(slots(*size), *size).good;
    sizes.iter().copied().rev().max_by_key(good).filter(|size| good(size) > 0)
}

pub(super) fn is_zeroed(block: &[u8]) -> bool {
    block.iter().all(|byte| *byte == 0)
}

/// Slot counts for one slot size. `all` counts the slots that have been written. Of these, `good` hold a
/// valid heartbeat block and `other` hold foreign data.
pub(super) struct SlotCounts {
    pub(super) all: usize,
    pub(super) good: usize,
    pub(super) other: usize,
}

impl SlotCounts {
    pub(super) fn in_slots(bytes: &[u8], size: u32) -> Self {
        let slots = bytes.chunks_exact(size as usize).take(MAX_SLOTS as usize);
        let mut written = Self { all: 0, good: 0, other: 0 };
        for block in slots.filter(|block| !is_zeroed(block)) {
            let good = Block::decode(block).good;
            written.all += 1;
            written.good += usize::from(good);
            // Do not count a torn heartbeat block as foreign data. A torn block is invalid too, but the bytes
            // after its fields are still zero.
            written.other += usize::from(!good && !is_zeroed(&block[Block::FIELDS..]));
        }
        written
    }
}
