//! Locates a region's heartbeat slots on a disk, which other nodes may be writing to.
//!
//! Every command that starts a heartbeat gets its layout from [`SlotHints::choose`].

use std::io;
use std::ops::Range;
use std::path::Path;

use uo2cb_blockio::{Device as _, DirectFile, Kind, OpenError, read_any};
use uo2cb_core::heartbeat::disk::{Block, DecodedBlock};
use uo2cb_sys::error::CommandError;

use super::ocfs2::{Area, AreaError, heartbeat_area, superblock};
use super::partitions;
pub use super::partitions::has_partitions;
use super::slot_size::{self, MAX_SLOTS, SLOT_SIZES, SlotCounts, is_zeroed};

/// The first block of a region that uo2cb lays out. Both uo2cb and the kernel reject block 0.
pub const START_BLOCK: u64 = 1;

/// Opens a block device or file read-only. Reads bypass the page cache where possible, because other hosts
/// write to the disk.
pub fn open(path: &Path) -> Result<DirectFile, CommandError> {
    DirectFile::open_to_read(&super::file_disk::resolve(path)).map_err(|error| match error {
        OpenError::Failed(errno @ rustix::io::Errno::NOENT)
            if !path.starts_with("/dev") || path.starts_with("/dev/shm") =>
        {
            let command = format!("uo2cb format {}", uo2cb_sys::escape::quote_path(path));
            CommandError::at(path, format!("{errno}; `{command}` creates an image"))
        }
        OpenError::Failed(errno) => CommandError::at(path, errno),
        _ => CommandError::at(path, "not a regular file or block device"),
    })
}

/// The error for a whole disk where a partition is expected.
pub const PARTITIONED_DISK_ERROR: &str = "disk has a partition table; specify one of its partitions";

const OVERWRITE_REMEDY: &str = "pass --start-block to overwrite it";

/// Why a disk has no usable layout.
#[derive(Debug, thiserror::Error)]
pub enum LayoutError {
    /// The contents of the disk do not say where its slots are.
    #[error("not an ocfs2 volume or a file created by `uo2cb format`")]
    UnknownDisk,
    /// Any other reason, with its remedy.
    #[error("{0}")]
    Other(String),
}

impl LayoutError {
    /// The message for a command that accepts `--start-block`.
    pub fn with_option_hint(&self) -> String {
        match self {
            Self::UnknownDisk => {
                format!("{self}; if it does contain slots, give their first block with --start-block N")
            }
            Self::Other(_) => self.to_string(),
        }
    }
}

fn refuse<T>(why: impl ToString) -> Result<T, LayoutError> {
    Err(LayoutError::Other(why.to_string()))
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

/// Whether the slot `num` can be told to have a partly written heartbeat.
fn is_torn(num: usize, slot: &[u8]) -> bool {
    /// A sequence number is a Unix time. These are the years 2001 to 2242.
    const PLAUSIBLE_SEQ: Range<u64> = 1_000_000_000..1 << 33;
    const PADDING: Range<usize> = 9..12;

    // A node writes its number and its dead time in every heartbeat, so a later torn write does not change them.
    let DecodedBlock { block, cksum, .. } = Block::decode(slot);
    if usize::from(block.node) != num {
        return false;
    }
    if block.dead_ms != 0 {
        return true;
    }

    // A torn first heartbeat is followed by zeros. In slot 0, the number could be one of those.
    let has_number = num != 0 || cksum != 0;
    has_number && PLAUSIBLE_SEQ.contains(&block.seq) && is_zeroed(&slot[PADDING]) && is_zeroed(&slot[24..])
}

/// The location and size of a region's slots on a device.
pub struct SlotArea {
    /// The first slot, in units of `block_bytes`.
    pub start_block: u64,
    /// The size of a slot.
    pub block_bytes: u32,
    /// The number of slots.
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
        self.map_written_slots(device, path, |num, slot| (num, Block::decode(slot)))
    }

    fn map_written_slots<T>(
        &self,
        device: &DirectFile,
        path: &Path,
        convert: impl Fn(usize, &[u8]) -> T,
    ) -> Result<Vec<T>, CommandError> {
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
        Ok(written.map(|(num, slot)| convert(num, slot)).collect())
    }

    /// Fails if the slots contain data but no heartbeat. [`SlotHints::choose`] accepts that in a disk's own slots, so
    /// that a command without `--start-block` can start on a damaged disk.
    pub fn check(&self, device: &DirectFile, path: &Path) -> Result<(), CommandError> {
        let written =
            self.map_written_slots(device, path, |num, slot| (Block::decode(slot).good, is_torn(num, slot)))?;
        if written.iter().any(|(is_good, _)| *is_good) || written.iter().all(|(_, is_torn)| *is_torn) {
            return Ok(());
        }
        Err(CommandError::at(path, self.other_data_error(OVERWRITE_REMEDY)))
    }

    fn byte_range(&self) -> Range<u64> {
        let size = u64::from(self.block_bytes);
        let start = self.start_block.saturating_mul(size);
        start..start.saturating_add(size * u64::from(self.blocks))
    }

    fn describe(&self) -> String {
        let Self { start_block, block_bytes, blocks, .. } = self;
        format!("the slots (block_bytes {block_bytes}, start_block {start_block}, blocks {blocks})")
    }

    /// Checks that the device has room for the slots, and can write each of them separately.
    fn check_fits(&self, device: &DirectFile) -> Result<(), LayoutError> {
        let info = device.info();
        let sector = info.sector_bytes;
        if self.block_bytes < sector || (self.block_bytes > sector && info.kind != Kind::File) {
            return refuse(format!(
                "{} do not match the sector size of {sector} bytes; use `uo2cb region start --block-bytes \
                 {sector}` on all nodes, or another disk",
                self.describe()
            ));
        }

        let needed = self.byte_range().end;
        if needed > info.bytes {
            return refuse(format!(
                "too small: {} need {needed} bytes, but the device has {}; enlarge it, or create a file with \
                 `uo2cb format`",
                self.describe(),
                info.bytes
            ));
        }
        Ok(())
    }

    /// If an OCFS2 volume starts at the byte `origin`, checks that the slots are either in its heartbeat area or
    /// outside the volume.
    fn check_spares_volume(&self, device: &DirectFile, origin: u64) -> Result<(), LayoutError> {
        let read = |offset: u64, into: &mut [u8]| read_any(device, origin + offset, into);
        let volume_end = match superblock(read) {
            Ok(volume) => origin + volume.bytes,
            Err(AreaError::NotOcfs2) => return Ok(()),
            Err(AreaError::Read(error)) => return refuse(error),
            Err(AreaError::Broken { .. }) => u64::MAX,
        };
        let slots = self.byte_range();
        if slots.end <= origin || slots.start >= volume_end {
            return Ok(());
        }

        let problem = format!("{} would overwrite data of an ocfs2 volume", self.describe());
        let area = match heartbeat_area(read) {
            Ok(area) => Area { offset: origin + area.offset, ..area },
            Err(error) => return refuse(format!("{problem}: {error}; use another disk")),
        };
        if area.offset <= slots.start && slots.end <= area.offset + area.bytes {
            return Ok(());
        }

        let (start_block, blocks) = area.slots(self.block_bytes);
        refuse(format!(
            "{problem}; for its heartbeat area, use --block-bytes {} --start-block {start_block} --slots {blocks}",
            self.block_bytes
        ))
    }

    /// Checks slots whose position the user has not named. They may have been configured for a different
    /// device, so they must be the disk's own slots, or else contain no other data.
    fn check_contents(&self, device: &DirectFile) -> Result<(), LayoutError> {
        let Self { start_block, block_bytes, .. } = *self;
        let mut remedy = OVERWRITE_REMEDY.to_owned();
        if let Ok(own) = SlotHints::default().find(device) {
            if own.start_block == start_block && own.block_bytes == block_bytes {
                return Ok(());
            }
            let actual_start = own.volume.map_or(start_block, |area| area.slots(block_bytes).0);
            if actual_start != start_block {
                return refuse(format!(
                    "the volume's heartbeat area starts at block {actual_start}, but start_block is \
                     {start_block}; pass --start-block, or remove the region first"
                ));
            }
            if own.block_bytes != block_bytes {
                remedy = format!("use --block-bytes {}, the size of the disk's slots", own.block_bytes);
            }
        }
        self.check_no_other_data(device, &remedy)
    }

    fn check_no_other_data(&self, device: &DirectFile, remedy: &str) -> Result<(), LayoutError> {
        let Self { block_bytes, blocks, .. } = *self;
        let bytes = slot_size::read(device, self.byte_range().start, block_bytes * blocks).or_else(refuse)?;
        let written = SlotCounts::in_slots(&bytes, block_bytes);
        if written.other > 0 || (written.all > 0 && written.good == 0) {
            return refuse(self.other_data_error(remedy));
        }
        Ok(())
    }

    fn other_data_error(&self, remedy: &str) -> String {
        format!("the slot area starting at block {} contains other data; {remedy}", self.start_block)
    }

    /// Checks that no peer uses the disk's own slots with another size, in which case the nodes would not see each
    /// other. The detection falls back to the sector size on a damaged disk and on a block device.
    fn check_size_of_peers(&self, device: &DirectFile) -> Result<(), LayoutError> {
        let volume = heartbeat_area(|offset, into| read_any(device, offset, into)).ok();
        let own_start = |size| volume.as_ref().map_or(START_BLOCK, |area| area.slots(size).0);
        let heartbeats = |size| slot_size::heartbeats(device, own_start(size), size);
        if self.start_block != own_start(self.block_bytes) || !heartbeats(self.block_bytes).is_empty() {
            return Ok(());
        }

        for size in SLOT_SIZES.into_iter().filter(|size| *size != self.block_bytes) {
            // A node that has left the region has the generation 0.
            if let Some(peer) = heartbeats(size).iter().find(|block| block.generation != 0) {
                return refuse(format!(
                    "node {} uses slots of {size} bytes, not {}; run `uo2cb region start` with --block-bytes {size} \
                     --start-block {} on the file or device that it uses",
                    peer.node,
                    self.block_bytes,
                    own_start(size)
                ));
            }
        }
        Ok(())
    }
}

impl SlotHints {
    /// Chooses the slots that a node will write to, and checks that they are safe to write.
    ///
    /// Each value comes from these hints, or else from the region's attribute, which `read_attribute` returns by
    /// name, or else from the disk.
    pub fn choose(
        &self,
        device: &DirectFile,
        read_attribute: impl Fn(&str) -> Option<u64>,
    ) -> Result<SlotArea, LayoutError> {
        let read_u32 = |file| read_attribute(file).and_then(|number| u32::try_from(number).ok());
        let hints = Self {
            start_block: self.start_block.or_else(|| read_attribute("start_block")),
            block_bytes: self.block_bytes.or_else(|| read_u32("block_bytes")),
            blocks: self.blocks.or_else(|| read_u32("blocks")),
        };
        let area = hints.find(device)?;

        if self.start_block.is_none() {
            area.check_contents(device)?;
        }
        for origin in [0].into_iter().chain(partitions::offsets(device)) {
            area.check_spares_volume(device, origin)?;
        }
        // With a detected size, the slots may not be where the user expects them.
        let size = area.block_bytes;
        if self.start_block.is_some() && hints.block_bytes.is_none() {
            let remedy = format!("pass --block-bytes {size} to overwrite it");
            if size != device.info().sector_bytes {
                area.check_no_other_data(device, &remedy)?;
            }
            if device.info().kind == Kind::File
                && slot_size::has_other_heartbeats(device, area.byte_range(), size)
            {
                return refuse(format!(
                    "{} overlap a region with another slot size; use another --start-block, or {remedy}",
                    area.describe()
                ));
            }
        }
        if hints.block_bytes.is_none() {
            area.check_size_of_peers(device)?;
        }
        // An offset that no device can have is a usage error, which `read_written_slots` reports.
        if i64::try_from(area.byte_range().start).is_ok() {
            area.check_fits(device)?;
        }
        Ok(area)
    }

    /// Locates the slots from the hints, and otherwise from the contents of the device. The result is only for
    /// reading.
    pub fn find(&self, device: &DirectFile) -> Result<SlotArea, LayoutError> {
        let own = self.find_own_slots(device);
        let mut area = match self.start_block {
            Some(start_block) => self.slots_at(device, start_block, own.ok()),
            None => own?,
        };
        area.blocks = self.blocks.unwrap_or(area.blocks);
        Ok(area)
    }

    /// Locates the slots that mkfs.ocfs2 or `uo2cb format` has created.
    fn find_own_slots(&self, device: &DirectFile) -> Result<SlotArea, LayoutError> {
        if has_partitions(device) {
            return refuse(PARTITIONED_DISK_ERROR);
        }

        let info = device.info();
        match heartbeat_area(|offset, into| read_any(device, offset, into)) {
            Ok(area) => {
                let detected =
                    || if info.kind == Kind::File { slot_size::of_volume(device, &area) } else { None };
                // When the OCFS2 tools start a region, the slot size is the sector size.
                let block_bytes = self.block_bytes.or_else(detected).unwrap_or(info.sector_bytes);
                let (start_block, blocks) = area.slots(block_bytes);
                Ok(SlotArea { start_block, block_bytes, blocks, volume: Some(area) })
            }
            Err(AreaError::NotOcfs2) => {
                let block_bytes = self.formatted_slot_size(device).or_else(refuse)?;
                Ok(slots_until(info.bytes, START_BLOCK, block_bytes.ok_or(LayoutError::UnknownDisk)?))
            }
            Err(error) => refuse(error),
        }
    }

    /// The slot size of a disk that `uo2cb format` has created, or `None` for any other disk.
    fn formatted_slot_size(&self, device: &DirectFile) -> io::Result<Option<u32>> {
        let of_all_slots = slot_size::of_formatted_disk(device, self.block_bytes, MAX_SLOTS)?;
        let Some(slots) = self.blocks else { return Ok(of_all_slots) };

        // Another region or other data may follow a region that has fewer slots.
        let of_given_slots = slot_size::of_formatted_disk(device, self.block_bytes, slots)?;
        let is_first_region = self.start_block.is_none_or(|start_block| start_block == START_BLOCK);
        let has_heartbeat = |size| !slot_size::heartbeats(device, START_BLOCK, size).is_empty();
        if is_first_region && of_given_slots.is_some_and(has_heartbeat) {
            return Ok(of_given_slots);
        }
        Ok(of_all_slots.or(of_given_slots))
    }

    /// The slots from `start_block` on. `own` is the result of `find_own_slots`.
    fn slots_at(&self, device: &DirectFile, start_block: u64, own: Option<SlotArea>) -> SlotArea {
        let block_bytes = self.block_bytes.unwrap_or_else(|| slot_size_at(device, start_block, own.as_ref()));
        let start = start_block.saturating_mul(block_bytes.into());

        match own.and_then(|own| own.volume) {
            Some(area) if (area.offset..area.offset + area.bytes).contains(&start) => {
                slots_until(area.offset + area.bytes, start_block, block_bytes)
            }
            _ => slots_until(device.info().bytes, start_block, block_bytes),
        }
    }
}

/// The slot size of a region at `start_block`, on a disk whose own slots are `own`.
fn slot_size_at(device: &DirectFile, start_block: u64, own: Option<&SlotArea>) -> u32 {
    let info = device.info();
    if info.kind != Kind::File {
        return info.sector_bytes;
    }
    if let Some(own) = own.filter(|own| own.start_block == start_block) {
        return own.block_bytes;
    }
    if let Some(size) = slot_size::of_region_at(device, start_block) {
        return size;
    }
    let Some(own) = own else { return info.sector_bytes };
    if slot_size::has_record(device) {
        return own.block_bytes;
    }

    // Earlier releases count sectors, which is right after the end of the volume or of the file's own slots.
    let volume = superblock(|offset, into| read_any(device, offset, into));
    let end = volume.map_or(own.byte_range().end, |volume| volume.bytes);
    if start_block.saturating_mul(info.sector_bytes.into()) >= end {
        info.sector_bytes
    } else {
        own.block_bytes
    }
}

/// As many slots as fit between `start_block` and the byte `end`, but at least one.
fn slots_until(end: u64, start_block: u64, block_bytes: u32) -> SlotArea {
    let available = (end / u64::from(block_bytes)).saturating_sub(start_block);
    let blocks = u32::try_from(available).unwrap_or(MAX_SLOTS).clamp(1, MAX_SLOTS);
    SlotArea { start_block, block_bytes, blocks, volume: None }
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
