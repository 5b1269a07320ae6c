//! Locates a region's heartbeat slots on a disk, which other nodes may be writing to.

use std::io;
use std::path::Path;

use uo2cb_blockio::{Device as _, DirectFile, Kind, OpenError, read_any};
use uo2cb_core::heartbeat::disk::{Block, DecodedBlock};
use uo2cb_core::ocfs2::{Area, AreaError, heartbeat_area};
use uo2cb_sys::error::CommandError;

/// Opens a block device or file read-only. Reads bypass the page cache where possible, because other hosts
/// write to the disk.
pub fn open(path: &Path) -> Result<DirectFile, CommandError> {
    DirectFile::open_to_read(path).map_err(|error| match error {
        OpenError::Failed(errno) => CommandError::at(path, errno),
        _ => CommandError::at(path, "not a regular file or block device"),
    })
}

const MAX_SLOTS: u32 = 255;

const SLOT_SIZES: [u32; 4] = [512, 1024, 2048, 4096];

const UNKNOWN_LAYOUT_ERROR: &str = "not an ocfs2 volume or a file created by `uo2cb format`";

/// The error for a whole disk where a partition is expected.
pub const PARTITIONED_DISK_ERROR: &str = "disk has a partition table; specify one of its partitions";

/// Returns whether the disk starts with an MBR partition table. An OCFS2 volume or a `uo2cb format` disk has
/// one only if it is left over from earlier use.
pub fn has_partitions(device: &DirectFile) -> bool {
    let mut sector = [0; 512];
    let is_read = read_any(device, 0, &mut sector) == Ok(sector.len());
    // The partition table has four entries of 16 bytes. In an entry, the boot flag (0x80 or 0) is at offset
    // 0, the type at offset 4 and the length at offset 12.
    let (entries, end) = sector[446..].split_at(64);
    let is_entry = |entry: &[u8]| entry[0] & 0x7f == 0;
    let is_used = |entry: &[u8]| entry[4] != 0 && !is_zeroed(&entry[12..]);
    let mut entries = entries.chunks_exact(16);
    is_read && end == [0x55, 0xaa] && entries.clone().all(is_entry) && entries.any(is_used)
}

/// What the user has specified about the location of the slots.
#[derive(Clone, Default)]
pub struct SlotHints {
    /// The first block of the region.
    pub start_block: Option<u64>,
    /// The size of a slot in bytes.
    pub block_bytes: Option<u32>,
    /// The number of slots.
    pub blocks: Option<u32>,
}

/// The location and size of a region's slots on a device.
pub struct SlotArea {
    pub start_block: u64,
    pub block_bytes: u32,
    pub blocks: u32,
    /// The OCFS2 volume that this heartbeat area belongs to, if any.
    pub volume: Option<Area>,
}

impl SlotArea {
    /// Returns the names and values of the region attributes that describe this layout.
    pub fn attributes(&self) -> [(&'static str, u64); 3] {
        let Self { start_block, block_bytes, blocks, .. } = self;
        [("block_bytes", (*block_bytes).into()), ("start_block", *start_block), ("blocks", (*blocks).into())]
    }

    /// Reads all slots that have ever been written, each with its number. `path` names the device in error
    /// messages.
    pub fn read_written_slots(
        &self,
        device: &DirectFile,
        path: &Path,
    ) -> Result<Vec<(usize, DecodedBlock)>, CommandError> {
        let mut bytes = vec![0; self.blocks as usize * self.block_bytes as usize];
        let offset = self.start_block.checked_mul(self.block_bytes.into());
        let offset = offset.filter(|offset| i64::try_from(*offset).is_ok());
        let offset = offset.ok_or_else(|| CommandError::usage("--start-block is too large"))?;
        let count = read_any(device, offset, &mut bytes).map_err(|error| CommandError::at(path, error))?;
        if count < self.block_bytes as usize {
            return Err(CommandError::at(path, "device ends before the first slot"));
        }
        let slots = bytes[..count].chunks_exact(self.block_bytes as usize).enumerate();
        let written = slots.filter(|(_, slot)| !is_zeroed(slot));
        Ok(written.map(|(num, slot)| (num, Block::decode(slot))).collect())
    }

    /// Checks that heartbeats in this area would not overwrite other data. Use this if the area's location
    /// may have been configured for a different device.
    pub fn check(&self, device: &DirectFile) -> Result<(), String> {
        let Self { start_block, block_bytes, blocks, .. } = *self;
        if let Ok(area) = heartbeat_area(|offset, into| read_any(device, offset, into)) {
            let (actual_start, _) = area.slots(block_bytes);
            if actual_start != start_block {
                return Err(format!(
                    "the volume's heartbeat area starts at block {actual_start}, but start_block is \
                     {start_block}; pass --start-block, or remove the region first"
                ));
            }
        }

        let mut bytes = vec![0; block_bytes as usize * blocks as usize];
        // An area beyond the end of the device is not an error here, because the node rejects it when the
        // region starts.
        let count = match start_block.checked_mul(block_bytes.into()) {
            Some(offset) => read_any(device, offset, &mut bytes).map_err(|error| error.to_string())?,
            None => 0,
        };
        let written = SlotCounts::in_slots(&bytes[..count], block_bytes);
        if written.other > 0 || (written.all > 0 && written.good == 0) {
            return Err(format!(
                "the slot area starting at block {start_block} contains other data; pass \
                 --start-block to overwrite it"
            ));
        }
        Ok(())
    }
}

impl SlotHints {
    /// Fills in the unset hints from the region's attributes, which `read_attribute` returns by name.
    pub fn or(self, read_attribute: impl Fn(&str) -> Option<u64>) -> Self {
        let read_u32 = |file| read_attribute(file).and_then(|number| u32::try_from(number).ok());
        Self {
            start_block: self.start_block.or_else(|| read_attribute("start_block")),
            block_bytes: self.block_bytes.or_else(|| read_u32("block_bytes")),
            blocks: self.blocks.or_else(|| read_u32("blocks")),
        }
    }

    /// Like [`find`](Self::find), but the error suggests `--start-block`. Use this in commands that accept
    /// that option.
    pub fn find_with_hint(&self, device: &DirectFile) -> Result<SlotArea, String> {
        let hint = "if it does contain slots, give their first block with --start-block N";
        self.find(device)
            .map_err(|why| if why == UNKNOWN_LAYOUT_ERROR { format!("{why}; {hint}") } else { why })
    }

    /// Locates the slots from the hints, and otherwise from the contents of the device.
    pub fn find(&self, device: &DirectFile) -> Result<SlotArea, String> {
        let size = device.info().bytes;
        let sector = device.info().sector_bytes;
        let area_at = |start_block: u64, block_bytes| {
            let available = (size / u64::from(block_bytes)).saturating_sub(start_block);
            let available = u32::try_from(available).unwrap_or(MAX_SLOTS).clamp(1, MAX_SLOTS);
            SlotArea { start_block, block_bytes, blocks: self.blocks.unwrap_or(available), volume: None }
        };

        // When the OCFS2 tools start a region, the slot size is the sector size.
        let block_bytes = self.block_bytes.unwrap_or(sector);
        if let Some(start_block) = self.start_block {
            return Ok(area_at(start_block, block_bytes));
        }
        if has_partitions(device) {
            return Err(PARTITIONED_DISK_ERROR.into());
        }

        match heartbeat_area(|offset, into| read_any(device, offset, into)) {
            Ok(area) => {
                let is_file = device.info().kind == Kind::File;
                let detected = || if is_file { detect_volume_slot_size(device, &area) } else { None };
                let block_bytes = self.block_bytes.or_else(detected).unwrap_or(block_bytes);
                let (start_block, blocks) = area.slots(block_bytes);
                let blocks = self.blocks.unwrap_or(blocks);
                Ok(SlotArea { start_block, block_bytes, blocks, volume: Some(area) })
            }
            Err(AreaError::NotOcfs2) => {
                let block_bytes =
                    self.detect_formatted_slot_size(device).map_err(|error| error.to_string())?;
                let block_bytes = block_bytes.ok_or(UNKNOWN_LAYOUT_ERROR)?;
                Ok(area_at(1, block_bytes))
            }
            Err(error) => Err(error.to_string()),
        }
    }

    /// Detects the slot size of a disk created by `uo2cb format`. Returns `None` if the disk contains
    /// anything other than slots. The size with the most valid slots wins. If no slot is valid, the result is
    /// the smallest size that the device can write.
    fn detect_formatted_slot_size(&self, device: &DirectFile) -> io::Result<Option<u32>> {
        // For a regular file, also try slot sizes below the sector size. The file may have been copied from a
        // file system with a smaller direct I/O size.
        let sector = device.info().sector_bytes;
        let smallest = if device.info().kind == Kind::File { SLOT_SIZES[0] } else { sector };
        let is_candidate =
            |size: &u32| self.block_bytes.map_or(*size >= smallest, |block_bytes| block_bytes == *size);

        let largest = self.block_bytes.unwrap_or(4096) as usize;
        let mut bytes = vec![0xff; largest * (self.blocks.unwrap_or(MAX_SLOTS) as usize + 1)];
        let count = read_any(device, 0, &mut bytes)?;
        // `uo2cb format` leaves the first block empty.
        let slots = |size: u32| {
            let (first, slots) = bytes[..count].split_at_checked(size as usize)?;
            is_zeroed(first).then_some(slots)
        };

        let fits =
            |size: &u32| slots(*size).is_some_and(|slots| SlotCounts::in_slots(slots, *size).other == 0);
        let sizes: Vec<_> = SLOT_SIZES.into_iter().filter(is_candidate).take_while(fits).collect();
        let detected = best_slot_size(&sizes, |size| slots(size).unwrap_or_default());
        let writable = |size: &u32| *size >= sector || self.block_bytes.is_some();
        Ok(detected.or_else(|| sizes.into_iter().find(writable)))
    }
}

/// Detects the slot size in a volume's heartbeat area. Returns `None` if no size yields a valid slot.
fn detect_volume_slot_size(device: &DirectFile, area: &Area) -> Option<u32> {
    let mut bytes = vec![0; MAX_SLOTS as usize * 4096];
    let count = read_any(device, area.offset, &mut bytes).ok()?;
    let length = count.min(area.bytes as usize);
    best_slot_size(&SLOT_SIZES, |_| &bytes[..length])
}

/// Returns the size that yields the most valid slots, preferring the smallest on a tie. Returns `None` if no
/// slot is valid.
fn best_slot_size<'a>(sizes: &[u32], slots: impl Fn(u32) -> &'a [u8]) -> Option<u32> {
    let good = |size: &u32| SlotCounts::in_slots(slots(*size), *size).good;
    sizes.iter().copied().rev().max_by_key(good).filter(|size| good(size) > 0)
}

fn is_zeroed(block: &[u8]) -> bool {
    block.iter().all(|byte| *byte == 0)
}

/// Slot counts for one slot size. `all` counts the slots that have been written. Of these, `good` hold a
/// valid heartbeat block and `other` hold foreign data.
struct SlotCounts {
    all: usize,
    good: usize,
    other: usize,
}

impl SlotCounts {
    fn in_slots(bytes: &[u8], size: u32) -> Self {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_unaligned_ranges_of_a_file() {
        let bytes: Vec<u8> = (0..10_000u32).map(|number| (number % 251) as u8).collect();
        for dir in [std::env::temp_dir(), env!("CARGO_MANIFEST_DIR").into()] {
            let file = tempfile::NamedTempFile::new_in(dir).unwrap();
            std::fs::write(file.path(), &bytes).unwrap();
            let device = open(file.path()).unwrap();
            assert_eq!(device.info().sector_bytes, 512);
            for (offset, length) in
                [(0, 512), (512, 4096), (4608, 512), (9728, 512), (3, 9990), (20_000, 512)]
            {
                let mut read = vec![0; length];
                let count = read_any(&device, offset, &mut read).unwrap();
                let expected = bytes.get(offset as usize..).unwrap_or_default();
                assert_eq!(read[..count], expected[..length.min(expected.len())], "{length} from {offset}");
            }
        }
    }
}
