//! Tracks the disk ranges that this node's regions use for their slots. Two regions with overlapping slots
//! would overwrite each other's heartbeat blocks until the node self-fences.

use std::ops::Range;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use rustix::fs::{FileType, fstat};
use uo2cb_blockio::{Device, Errno, read_any};
use uo2cb_core::heartbeat::disk::{Block, Extent};
use uo2cb_core::{ItemId, Refusal};

use crate::error::to_core_errno;

/// Every slot starts at a multiple of this size.
const MIN_SLOT_BYTES: u64 = 512;

/// Reserves the slots of one region until it is dropped.
#[derive(Debug)]
pub(super) struct Claim {
    region: ItemId,
    disk: Option<DiskId>,
    bytes: Range<u64>,
    slot_bytes: u64,
    /// The region's heartbeat generation, which identifies the blocks that this node writes for it.
    generation: u64,
}

/// Identifies a disk independently of the path by which it was opened.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum DiskId {
    /// The device number.
    Block(u64),
    /// The device number of the file system, and the inode number.
    File(u64, u64),
}

impl DiskId {
    fn of(device: &dyn Device) -> Result<Option<Self>, Errno> {
        let Some(descriptor) = device.descriptor() else { return Ok(None) };
        let stat = fstat(descriptor)?;
        Ok(Some(match FileType::from_raw_mode(stat.st_mode) {
            FileType::BlockDevice => Self::Block(stat.st_rdev),
            _ => Self::File(stat.st_dev, stat.st_ino),
        }))
    }
}

impl Claim {
    /// Whether the two regions could be using the same disk under different identities. Examples of such an
    /// alias are a partition, a loop device, a multipath path, and a second mount of the same file server.
    fn may_alias(&self, other: &Self) -> bool {
        match (self.disk, other.disk) {
            (Some(DiskId::File(here, _)), Some(DiskId::File(there, _))) => here != there,
            (ours, theirs) => ours != theirs,
        }
    }

    fn overlaps(&self, bytes: &Range<u64>) -> bool {
        self.bytes.start < bytes.end && bytes.start < self.bytes.end
    }

    /// Returns a region in `others` whose slots overlap this claim, if any.
    ///
    /// The function scans the disk in and around the claimed range for heartbeat blocks of the other regions.
    /// A block's position reveals where its region's slots begin. The scan works even if a region opened the
    /// disk through an alias, such as a loop device.
    fn find_overlap_on_disk(
        &self,
        device: &dyn Device,
        others: &[Arc<Self>],
    ) -> Result<Option<ItemId>, Errno> {
        let length = |claim: &Arc<Self>| claim.bytes.end - claim.bytes.start;
        let Some(margin) = others.iter().map(length).max() else { return Ok(None) };
        let from = self.bytes.start.saturating_sub(margin);
        let mut bytes = vec![0; (self.bytes.end - from + margin) as usize];
        let count = match read_any(device, from, &mut bytes) {
            // The range is beyond the end of the device. A later check verifies that the slots exist.
            Err(Errno::INVAL) => 0,
            count => count?,
        };

        let mut found =
            bytes[..count].chunks(MIN_SLOT_BYTES as usize).zip((from..).step_by(MIN_SLOT_BYTES as usize));
        Ok(found.find_map(|(block, at)| {
            let Block { node, generation, .. } = Block::decode(block).block;
            let other = others.iter().find(|other| other.generation == generation)?;
            let begin = at.saturating_sub(u64::from(node) * other.slot_bytes);
            self.overlaps(&(begin..begin + length(other))).then_some(other.region)
        }))
    }
}

#[derive(Debug, Default)]
pub(super) struct Claims(Mutex<Vec<Weak<Claim>>>);

impl Claims {
    /// Reserves a region's slots on `device`. Fails if they overlap the slots of another region. `generation`
    /// is the heartbeat generation with which the region starts.
    pub(super) fn claim(
        &self,
        region: ItemId,
        extent: &Extent,
        device: &dyn Device,
        generation: u64,
    ) -> Result<Arc<Claim>, Refusal> {
        let failed = |errno| Refusal::System(to_core_errno(errno));
        // An offset that is too large for any device yields an empty range here. A later check rejects such a
        // region.
        let bytes = extent.offset(0).zip(extent.offset(extent.blocks));
        let bytes =
            bytes.filter(|(_, end)| i64::try_from(*end).is_ok()).map_or(0..0, |(start, end)| start..end);
        let disk = DiskId::of(device).map_err(failed)?;
        let slot_bytes = extent.block_bytes.into();
        let claim = Arc::new(Claim { region, disk, bytes, slot_bytes, generation });

        let others = |claims: &[Weak<Claim>]| {
            let others = claims.iter().filter_map(Weak::upgrade);
            others.filter(|other| other.region != claim.region).collect::<Vec<_>>()
        };
        let mut possible_aliases = others(&self.0.lock());
        possible_aliases.retain(|other| claim.may_alias(other));
        if let Some(other) = claim.find_overlap_on_disk(device, &possible_aliases).map_err(failed)? {
            return Err(Refusal::SlotsTaken(other));
        }

        let mut claims = self.0.lock();
        let same = |other: &&Arc<Claim>| other.disk == claim.disk && claim.overlaps(&other.bytes);
        if let Some(other) = others(&claims).iter().find(same) {
            return Err(Refusal::SlotsTaken(other.region));
        }
        claims.retain(|claim| claim.strong_count() > 0);
        claims.push(Arc::downgrade(&claim));
        Ok(claim)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::fd::AsFd;

    use uo2cb_blockio::{DirectFile, Info};

    fn extent(start_block: u64) -> Extent {
        Extent { block_bytes: 512, start_block, blocks: 50 }
    }

    /// Simulates a loop device with an offset. It starts 1024 bytes into a file, and its `DiskId` differs
    /// from that file's.
    #[derive(Debug)]
    struct OffsetAlias(DirectFile, std::fs::File);

    impl Device for OffsetAlias {
        fn info(&self) -> &Info {
            self.0.info()
        }

        fn read_at(&self, offset: u64, into: &mut [u8]) -> Result<usize, Errno> {
            let mut bytes = vec![0; into.len() + 1024];
            let count = read_any(&self.0, offset, &mut bytes)?.saturating_sub(1024);
            into[..count].copy_from_slice(&bytes[1024..][..count]);
            Ok(count)
        }

        fn write_at(&self, _: u64, _: &[u8]) -> Result<usize, Errno> {
            Err(Errno::IO)
        }

        fn descriptor(&self) -> Option<std::os::fd::BorrowedFd<'_>> {
            Some(self.1.as_fd())
        }
    }

    #[test]
    fn overlapping_slots_are_rejected_through_any_alias() {
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file().set_len(1 << 20).unwrap();
        let link = file.path().with_extension("link");
        std::fs::hard_link(file.path(), &link).unwrap();
        let direct = DirectFile::open(file.path(), false).unwrap();
        let linked = DirectFile::open(&link, false);
        std::fs::remove_file(&link).unwrap();
        let claims = Claims::default();
        let linked = linked.unwrap();
        let first = claims.claim(ItemId(1), &extent(100), &direct, 77).unwrap();
        let taken = Err(Refusal::SlotsTaken(ItemId(1)));
        let claim = |start, device: &dyn Device| {
            claims.claim(ItemId(2), &extent(start), device, 78).map(|claim| claim.bytes.clone())
        };
        for (start, free) in [(1, true), (50, true), (51, false), (100, false), (149, false), (150, true)] {
            let bytes = start * 512..(start + 50) * 512;
            assert_eq!(claim(start, &linked), if free { Ok(bytes) } else { taken.clone() }, "{start}");
        }
        // A region does not conflict with its own earlier claim.
        claims.claim(ItemId(1), &extent(100), &linked, 79).unwrap();

        // Through the alias, an overlap can be detected only from the contents of the slots. Write a
        // heartbeat to slot 40, which is block 140 of the file and block 138 of the alias.
        let mut slot = [0; 512];
        Block { seq: 1, node: 40, generation: 77, dead_ms: 1 }.encode(&mut slot);
        direct.write_at(140 * 512, &AlignedSlot(slot).0).unwrap();
        let dev = std::fs::File::open("/dev/null").unwrap();
        let alias = OffsetAlias(linked, dev);
        for (start, free) in [(1, true), (48, true), (49, false), (98, false), (147, false), (148, true)] {
            let bytes = start * 512..(start + 50) * 512;
            assert_eq!(claim(start, &alias), if free { Ok(bytes) } else { taken.clone() }, "{start}");
        }
        drop(first);
        claim(98, &alias).unwrap();
    }

    /// Direct I/O requires aligned buffers.
    #[repr(align(4096))]
    struct AlignedSlot([u8; 512]);
}
