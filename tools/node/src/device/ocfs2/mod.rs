//! A minimal reader for ocfs2 volumes. [`superblock`] returns the volume's cluster information, and
//! [`heartbeat_area`] locates the file `heartbeat` in its system directory.
//!
//! The layout was derived from volumes made by mkfs.ocfs2 and from the output of `debugfs.ocfs2` (`stats`,
//! `ls //`, `stat //heartbeat`). All numbers are little-endian, and block numbers use the volume's block
//! size.
//!
//! - Block 2 is the superblock, which is laid out like an inode. It has `OCFSV2` at 0, the cluster count at
//!   0x14, its own block number at 0x50, feature flags at 0xe0, the system directory's block at 0xf0, the
//!   block size bits at 0xf8, the cluster size bits at 0xfc, the node slot count at 0x100 (16 bits), the
//!   label at 0x110, the UUID at 0x150, the stack name at 0x160 (4 bytes), the stack flags at 0x164 (1:
//!   global heartbeat) and the cluster name at 0x168 (16 bytes).
//! - The feature flags are 2 (heartbeat-only device), 4 and 0x20 (modification in progress), 8 (local mount),
//!   and 0x80 and 0x4000 (the stack name is set).
//! - An inode is one block. It has `INODE01` at 0, the file size at 0x20, the mode at 0x28, flags at 0x2c (1:
//!   valid, 0x200: heartbeat), its own block number at 0x50 and features at 0x76 (1: inline data).
//! - An inode with inline data has the capacity at 0xc0 (16 bits) and the data from 0xc8. Other inodes have
//!   the extent tree depth at 0xc0, the number of used records at 0xc4, and 16-byte records from 0xd0. A
//!   record has the first cluster in the file (32 bits), the cluster count (16 bits), and the block on the
//!   volume at offset 8.
//! - A directory entry has the inode's block (64 bits, 0 if unused), the entry length (16 bits), the name
//!   length (8 bits), the type, and the name from offset 12. The entries fill each block completely.

use std::fmt;

pub use uo2cb_core::Uuid;
use uo2cb_core::escape_bytes;

#[cfg(test)]
mod tests;

/// The information in a volume's superblock that identifies the volume and its cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Superblock {
    /// The volume's UUID.
    pub uuid: Uuid,
    /// The volume label, escaped for printing. It is often empty.
    pub label: String,
    /// The size of the volume in bytes. The device may be larger.
    pub bytes: u64,
    /// The number of nodes that can mount the volume at the same time.
    pub node_slots: u16,
    /// Which nodes can mount the volume.
    pub users: Users,
    /// Whether a tool started to modify the volume and did not finish.
    pub unfinished: bool,
}

/// Which nodes can mount a volume.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Users {
    /// One host at a time, without cluster locking.
    OneMachine,
    /// No node can mount the volume. It is only a heartbeat device for other volumes.
    Nobody,
    /// The nodes of any o2cb cluster that uses local heartbeat.
    AnyCluster,
    /// Only the nodes of the named cluster can mount the volume.
    Cluster {
        /// The cluster stack: `o2cb`, `pcmk` or `cman`.
        stack: String,
        /// The cluster name. It is alphanumeric for o2cb, and escaped for printing otherwise.
        name: String,
        /// Whether the o2cb cluster uses global heartbeat.
        global: bool,
    },
}

/// The heartbeat area of a volume.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Area {
    /// Offset on the device, in bytes; a multiple of the cluster size.
    pub offset: u64,
    /// The length of the first extent in bytes. ocfs2 heartbeats only in that extent.
    pub bytes: u64,
    /// The volume's block size. The slot size is independent of it, and equals the device's sector size.
    pub block_size: u32,
    /// Cluster size of the volume.
    pub cluster_size: u32,
    /// The volume's UUID. ocfs2's tools use it in uppercase hex as the region's name.
    pub uuid: [u8; 16],
}

impl Area {
    /// The values for a region's `start_block` and `blocks`, given the slot size `block_bytes` (512 to 4096).
    pub fn slots(&self, block_bytes: u32) -> (u64, u32) {
        let size = u64::from(block_bytes.max(1));
        (self.offset / size, (self.bytes / size).min(MAX_SLOTS) as u32)
    }
}

/// The error of reading a volume. `E` is the error type of the read callback.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AreaError<E> {
    /// The device cannot be read.
    Read(E),
    /// There is no ocfs2 superblock at any of the possible offsets.
    NotOcfs2,
    /// The volume is damaged, or has a layout that this module does not support.
    Broken {
        /// The damaged part.
        part: Part,
        /// The number of the damaged block.
        block: u64,
        /// A description of the damage.
        what: &'static str,
    },
}

/// A part of a volume.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Part {
    /// The superblock.
    Superblock,
    /// The system directory.
    Directory,
    /// The inode of the file `heartbeat`.
    Heartbeat,
}

impl<E: fmt::Display> fmt::Display for AreaError<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Read(error) => error.fmt(f),
            Self::NotOcfs2 => f.write_str("no ocfs2 superblock found"),
            Self::Broken { part, block, what } => {
                let part = match part {
                    Part::Superblock => "superblock",
                    Part::Directory => "system directory",
                    Part::Heartbeat => "heartbeat file",
                };
                write!(f, "corrupt ocfs2 volume ({part}, block {block}): {what}")
            }
        }
    }
}

impl<E: fmt::Debug + fmt::Display> std::error::Error for AreaError<E> {}

const MAX_SLOTS: u64 = 255;
/// The possible block sizes as powers of two, in the order in which ocfs2 probes for a superblock.
const BLOCK_BITS: [u32; 4] = [9, 10, 11, 12];
/// Cluster sizes: 4 KiB to 1 MiB.
const CLUSTER_BITS: std::ops::RangeInclusive<u32> = 12..=20;
const MAX_BLOCK_SIZE: usize = 4096;
/// The maximum number of system directory blocks to read. A volume with 255 node slots needs 2 % of this.
const MAX_DIRECTORY_BLOCKS: u32 = 8192;

const SUPERBLOCK_BLOCK: u64 = 2;

mod feature {
    pub(super) const HEARTBEAT_ONLY: u32 = 0x2;
    pub(super) const UNFINISHED: u32 = 0x4 | 0x20;
    pub(super) const LOCAL_MOUNT: u32 = 0x8;
    pub(super) const STACK: u32 = 0x80 | 0x4000;
}

const GLOBAL_HEARTBEAT_FLAG: u8 = 1;
const INODE_VALID_FLAG: u32 = 1;
const INODE_HEARTBEAT_FLAG: u32 = 0x200;
const INLINE_DATA_FLAG: u16 = 1;
const S_IFMT: u16 = 0o170_000;
const S_IFDIR: u16 = 0o040_000;
const S_IFREG: u16 = 0o100_000;
/// The offset of the first extent record in an inode.
const EXTENT_RECORDS_OFFSET: usize = 0xd0;
const EXTENT_RECORD_LEN: usize = 16;
const INLINE_DATA_OFFSET: usize = 0xc8;
const DIR_ENTRY_HEADER_LEN: usize = 12;

/// Finds the heartbeat area of the volume on a device. `read` fills a buffer from a byte offset and returns
/// the number of bytes read, which is short only at the end of the device. It is called only for whole
/// blocks, and a bounded number of times.
///
/// # Errors
/// See [`AreaError`].
pub fn heartbeat_area<E>(read: impl FnMut(u64, &mut [u8]) -> Result<usize, E>) -> Result<Area, AreaError<E>> {
    let mut block = [0; MAX_BLOCK_SIZE];
    let mut volume = Volume::find(read, &mut block)?;

    let inode = volume.read_inode(&mut block, Part::Directory, volume.directory)?;
    let found = volume.find_heartbeat_inode(inode)?.ok_or(AreaError::Broken {
        part: Part::Directory,
        block: volume.directory,
        what: "no entry for the heartbeat file",
    })?;

    let inode = volume.read_inode(&mut block, Part::Heartbeat, found)?;
    volume.area(inode, found)
}

/// Reads the superblock of the volume on a device. See [`heartbeat_area`] for `read`.
///
/// # Errors
/// See [`AreaError`].
pub fn superblock<E>(
    read: impl FnMut(u64, &mut [u8]) -> Result<usize, E>,
) -> Result<Superblock, AreaError<E>> {
    let mut block = [0; MAX_BLOCK_SIZE];
    let volume = Volume::find(read, &mut block)?;
    let text = |at: usize, length: usize| {
        let bytes = block.get(at..at + length).unwrap_or_default();
        bytes.split(|byte| *byte == 0).next().unwrap_or_default()
    };

    let features = u32_at(&block, 0xe0).unwrap_or(0);
    let has = |feature| features & feature != 0;
    let users = if has(feature::HEARTBEAT_ONLY) {
        Users::Nobody
    } else if has(feature::LOCAL_MOUNT) {
        Users::OneMachine
    } else if has(feature::STACK) {
        let stack = text(0x160, 4);
        let name = text(0x168, 16);
        let is_alphanumeric = |text: &[u8]| !text.is_empty() && text.iter().all(u8::is_ascii_alphanumeric);
        if !is_alphanumeric(stack) || name.is_empty() || (stack == b"o2cb" && !is_alphanumeric(name)) {
            let what = "invalid cluster stack or cluster name";
            return Err(AreaError::Broken { part: Part::Superblock, block: SUPERBLOCK_BLOCK, what });
        }
        Users::Cluster {
            stack: escape_bytes(stack),
            name: escape_bytes(name),
            global: block[0x164] & GLOBAL_HEARTBEAT_FLAG != 0,
        }
    } else {
        Users::AnyCluster
    };

    Ok(Superblock {
        uuid: Uuid(volume.uuid),
        label: escape_bytes(text(0x110, 64)),
        bytes: volume.blocks << volume.block_bits,
        node_slots: u16_at(&block, 0x100).unwrap_or(0),
        users,
        unfinished: has(feature::UNFINISHED),
    })
}

/// Reads the UUID of the volume on a device, even if the volume is otherwise damaged. See [`heartbeat_area`]
/// for `read`.
///
/// # Errors
/// See [`AreaError`].
pub fn volume_uuid<E>(read: impl FnMut(u64, &mut [u8]) -> Result<usize, E>) -> Result<Uuid, AreaError<E>> {
    Volume::find(read, &mut [0; MAX_BLOCK_SIZE]).map(|volume| Uuid(volume.uuid))
}

/// A device, and the fields of its superblock. `block_bits` and `cluster_bits` are the base-2 logarithms of
/// the block size and the cluster size.
struct Volume<R> {
    read: R,
    block_bits: u32,
    cluster_bits: u32,
    /// The size of the volume, in blocks.
    blocks: u64,
    directory: u64,
    uuid: [u8; 16],
}

#[derive(Clone, Copy)]
struct Inode<'a>(&'a [u8]);

/// A run of contiguous clusters in a file (`ocfs2_extent_rec`).
struct Extent {
    /// The position of the first cluster in the file.
    file_cluster: u32,
    clusters: u16,
    /// The first block on the volume.
    block: u64,
}

impl Extent {
    fn decode(record: &[u8]) -> Option<Self> {
        Some(Self {
            file_cluster: u32_at(record, 0)?,
            clusters: u16_at(record, 4)?,
            block: u64_at(record, 8)?,
        })
    }
}

impl<E, R: FnMut(u64, &mut [u8]) -> Result<usize, E>> Volume<R> {
    /// Probes for the superblock, and leaves it in the buffer `block`.
    fn find(mut read: R, block: &mut [u8; MAX_BLOCK_SIZE]) -> Result<Self, AreaError<E>> {
        for block_bits in BLOCK_BITS {
            let bytes = &mut block[..1 << block_bits];
            let count = read(SUPERBLOCK_BLOCK << block_bits, bytes).map_err(AreaError::Read)?;
            let complete = count == bytes.len();

            // Skip a superblock whose recorded block size differs from the size being probed. Such a
            // superblock is left over from an earlier mkfs.
            if complete && bytes.starts_with(b"OCFSV2\0\0") && u32_at(bytes, 0xf8) == Some(block_bits) {
                return Self::new(read, bytes, block_bits);
            }
        }
        Err(AreaError::NotOcfs2)
    }

    fn new(read: R, bytes: &[u8], block_bits: u32) -> Result<Self, AreaError<E>> {
        let broken = |what| AreaError::Broken { part: Part::Superblock, block: SUPERBLOCK_BLOCK, what };
        let cluster_bits = u32_at(bytes, 0xfc).unwrap_or(0);
        if !CLUSTER_BITS.contains(&cluster_bits) {
            return Err(broken("cluster size out of range"));
        }

        let clusters = u32_at(bytes, 0x14).unwrap_or(0);
        Ok(Self {
            read,
            block_bits,
            cluster_bits,
            blocks: u64::from(clusters) << (cluster_bits - block_bits),
            directory: u64_at(bytes, 0xf0).unwrap_or(0),
            uuid: array_at(bytes, 0x150).unwrap_or_default(),
        })
    }

    fn read_block<'a>(
        &mut self,
        into: &'a mut [u8; MAX_BLOCK_SIZE],
        part: Part,
        block: u64,
    ) -> Result<&'a [u8], AreaError<E>> {
        let broken = |what| AreaError::Broken { part, block, what };
        if block <= SUPERBLOCK_BLOCK || block >= self.blocks {
            return Err(broken("outside the volume"));
        }

        let bytes = &mut into[..1 << self.block_bits];
        // The shift does not overflow: there are fewer than 2^32 clusters, of 2^20 bytes at most.
        let count = (self.read)(block << self.block_bits, bytes).map_err(AreaError::Read)?;
        if count != bytes.len() {
            return Err(broken("beyond the end of the device"));
        }
        Ok(bytes)
    }

    fn read_inode<'a>(
        &mut self,
        into: &'a mut [u8; MAX_BLOCK_SIZE],
        part: Part,
        block: u64,
    ) -> Result<Inode<'a>, AreaError<E>> {
        let bytes = self.read_block(into, part, block)?;

        let (mode, flags) = match part {
            Part::Heartbeat => (S_IFREG, INODE_VALID_FLAG | INODE_HEARTBEAT_FLAG),
            Part::Directory | Part::Superblock => (S_IFDIR, INODE_VALID_FLAG),
        };
        let valid = bytes.starts_with(b"INODE01\0")
            && u64_at(bytes, 0x50) == Some(block)
            && u16_at(bytes, 0x28).is_some_and(|found| found & S_IFMT == mode)
            && u32_at(bytes, 0x2c).is_some_and(|found| found & flags == flags);
        if valid { Ok(Inode(bytes)) } else { Err(AreaError::Broken { part, block, what: "invalid inode" }) }
    }

    /// Returns the block of the `heartbeat` inode, if the system directory has that entry.
    fn find_heartbeat_inode(&mut self, inode: Inode<'_>) -> Result<Option<u64>, AreaError<E>> {
        let broken = |block, what| AreaError::Broken { part: Part::Directory, block, what };
        let at = self.directory;
        if inode.is_inline() {
            let data = inode.inline_data().ok_or_else(|| broken(at, "inline data longer than the block"))?;
            return find_heartbeat_entry(data).map_err(|what| broken(at, what));
        }

        let mut blocks_left = inode.size() >> self.block_bits;
        let mut reads_left = MAX_DIRECTORY_BLOCKS;
        let mut buffer = [0; MAX_BLOCK_SIZE];
        for extent in inode.extents().map_err(|what| broken(at, what))? {
            let count = u64::from(extent.clusters) << (self.cluster_bits - self.block_bits);
            for block in (0..count).map_while(|index| extent.block.checked_add(index)) {
                if blocks_left == 0 || reads_left == 0 {
                    return Ok(None);
                }
                blocks_left -= 1;
                reads_left -= 1;

                let bytes = self.read_block(&mut buffer, Part::Directory, block)?;
                if let Some(found) = find_heartbeat_entry(bytes).map_err(|what| broken(block, what))? {
                    return Ok(Some(found));
                }
            }
        }
        Ok(None)
    }

    fn area(&self, inode: Inode<'_>, at: u64) -> Result<Area, AreaError<E>> {
        let broken = |what| AreaError::Broken { part: Part::Heartbeat, block: at, what };
        let first = inode.extents().map_err(broken)?.next().ok_or_else(|| broken("empty"))?;
        let Extent { file_cluster: 0, clusters: clusters @ 1.., block } = first else {
            return Err(broken("does not start with an extent"));
        };

        let bytes = inode.size().min(u64::from(clusters) << self.cluster_bits);
        let end = block.checked_add(bytes.div_ceil(1 << self.block_bits));
        if block <= SUPERBLOCK_BLOCK || end.is_none_or(|end| end > self.blocks) {
            return Err(broken("outside the volume"));
        }

        let offset = block << self.block_bits;
        let block_size = 1 << self.block_bits;
        let cluster_size = 1 << self.cluster_bits;
        if bytes == 0 || offset % u64::from(cluster_size) != 0 {
            return Err(broken("empty or not aligned to a cluster boundary"));
        }
        Ok(Area { offset, bytes, block_size, cluster_size, uuid: self.uuid })
    }
}

impl<'a> Inode<'a> {
    fn size(self) -> u64 {
        u64_at(self.0, 0x20).unwrap_or(0)
    }

    fn is_inline(self) -> bool {
        u16_at(self.0, 0x76).is_some_and(|features| features & INLINE_DATA_FLAG != 0)
    }

    fn inline_data(self) -> Option<&'a [u8]> {
        let capacity = usize::from(u16_at(self.0, 0xc0)?);
        self.0.get(INLINE_DATA_OFFSET..INLINE_DATA_OFFSET.checked_add(capacity)?)
    }

    fn extents(self) -> Result<impl Iterator<Item = Extent>, &'static str> {
        if self.is_inline() || u16_at(self.0, 0xc0) != Some(0) {
            return Err("expected a flat extent list");
        }

        let used = usize::from(u16_at(self.0, 0xc4).unwrap_or(0)) * EXTENT_RECORD_LEN;
        let records = self
            .0
            .get(EXTENT_RECORDS_OFFSET..EXTENT_RECORDS_OFFSET + used)
            .ok_or("too many extents for the inode")?;
        Ok(records.chunks_exact(EXTENT_RECORD_LEN).filter_map(Extent::decode))
    }
}

/// Returns the block of the `heartbeat` inode, if it is among the directory entries in `bytes`.
fn find_heartbeat_entry(mut bytes: &[u8]) -> Result<Option<u64>, &'static str> {
    // The loop terminates because each entry is at least `DIR_ENTRY_HEADER_LEN` bytes long.
    while !bytes.is_empty() {
        let length = usize::from(u16_at(bytes, 8).ok_or("truncated directory entry")?);
        if length < DIR_ENTRY_HEADER_LEN || length % 4 != 0 || length > bytes.len() {
            return Err("invalid directory entry length");
        }

        let (entry, rest) = bytes.split_at(length);
        let inode = u64_at(entry, 0).unwrap_or(0);
        let name = entry.get(DIR_ENTRY_HEADER_LEN..DIR_ENTRY_HEADER_LEN + usize::from(entry[10]));
        if inode != 0 && name == Some(b"heartbeat") {
            return Ok(Some(inode));
        }
        bytes = rest;
    }
    Ok(None)
}

fn array_at<const N: usize>(bytes: &[u8], at: usize) -> Option<[u8; N]> {
    bytes.get(at..at + N)?.try_into().ok()
}

fn u16_at(bytes: &[u8], at: usize) -> Option<u16> {
    array_at(bytes, at).map(u16::from_le_bytes)
}

fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    array_at(bytes, at).map(u32::from_le_bytes)
}

fn u64_at(bytes: &[u8], at: usize) -> Option<u64> {
    array_at(bytes, at).map(u64::from_le_bytes)
}
