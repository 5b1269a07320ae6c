//! The rules by which an image acts as a block device. The sandbox's FUSE server applies them too.
//!
//! A program that sees a block device takes the same path as on a real disk, so no rule depends on the program. The
//! results are those of a loop device, except that a change of the partitions succeeds and has no effect.

use std::fs::File;
use std::io;
use std::mem::offset_of;
use std::path::PathBuf;

use linux_raw_sys::ioctl::{
    BLKALIGNOFF, BLKBSZGET, BLKBSZSET, BLKDISCARD, BLKDISCARDZEROES, BLKFLSBUF, BLKFRAGET, BLKFRASET,
    BLKGETSIZE, BLKGETSIZE64, BLKIOMIN, BLKIOOPT, BLKPBSZGET, BLKPG, BLKRAGET, BLKRASET, BLKROGET,
    BLKROTATIONAL, BLKRRPART, BLKSECTGET, BLKSSZGET, BLKZEROOUT,
};
use rustix::fs::{FallocateFlags, fallocate, makedev};
use rustix::io::Errno;
use uo2cb_sys::mountinfo::Device;

/// The requests that [`FileDisk::ioctl`] answers.
pub(crate) const BLOCK_REQUESTS: [u32; 22] = [
    BLKALIGNOFF,
    BLKBSZGET,
    BLKBSZSET,
    BLKDISCARD,
    BLKDISCARDZEROES,
    BLKFLSBUF,
    BLKFRAGET,
    BLKFRASET,
    BLKGETSIZE,
    BLKGETSIZE64,
    BLKIOMIN,
    BLKIOOPT,
    BLKPBSZGET,
    BLKPG,
    BLKRAGET,
    BLKRASET,
    BLKROGET,
    BLKROTATIONAL,
    BLKRRPART,
    BLKSECTGET,
    BLKSSZGET,
    BLKZEROOUT,
];

/// The kernel's defaults for the buffer size, the readahead and the largest request.
const BLOCK_BYTES: u32 = 4096;
const READAHEAD_SECTORS: u64 = 256;
const MAX_REQUEST_SECTORS: u16 = 2560;

const PUNCH_HOLE: FallocateFlags = FallocateFlags::PUNCH_HOLE.union(FallocateFlags::KEEP_SIZE);

/// An image that a command sees as a block device, although it has no loop device.
#[derive(Clone, Debug)]
pub struct FileDisk {
    /// The disk's path in /dev.
    pub path: PathBuf,
    /// The image's canonical path on the host.
    pub image: PathBuf,
    /// The device number, which the kernel does not know.
    pub number: Device,
    /// The unit of direct I/O on the image.
    pub sector_bytes: u32,
    /// Whether all changes fail.
    pub is_read_only: bool,
}

/// What an ioctl request makes a disk do.
#[derive(Debug)]
pub enum BlockRequest {
    /// Stores these bytes at the argument's address.
    Answer(Vec<u8>),
    /// Calls [`FileDisk::discard`] with the two words at the argument's address.
    Discard,
}

impl FileDisk {
    /// Fails if the disk is read-only.
    pub fn check_writable(&self) -> Result<(), Errno> {
        if self.is_read_only { Err(Errno::PERM) } else { Ok(()) }
    }

    /// Returns how many bytes of a write fit on a disk of `size` bytes.
    pub fn fit_write(&self, size: u64, offset: u64, length: u64) -> Result<u64, Errno> {
        self.check_writable()?;
        match length.min(size.saturating_sub(offset)) {
            0 if length > 0 => Err(Errno::NOSPC),
            fitting => Ok(fitting),
        }
    }

    /// Carries out fallocate(2). A disk can only zero a range.
    pub fn allocate(&self, image: &File, mode: FallocateFlags, offset: u64, length: u64) -> io::Result<()> {
        if mode != PUNCH_HOLE && mode - FallocateFlags::KEEP_SIZE != FallocateFlags::ZERO_RANGE {
            return Err(Errno::OPNOTSUPP.into());
        }

        let available = image.metadata()?.len().saturating_sub(offset);
        let length = if mode.contains(FallocateFlags::KEEP_SIZE) { length.min(available) } else { length };
        self.discard(image, offset, length)
    }

    /// Zeroes a range of whole sectors.
    pub fn discard(&self, image: &File, offset: u64, length: u64) -> io::Result<()> {
        self.check_writable()?;
        let is_aligned = (offset | length) % u64::from(self.sector_bytes) == 0;
        if !is_aligned || length == 0 || length > image.metadata()?.len().saturating_sub(offset) {
            return Err(Errno::INVAL.into());
        }
        Ok(fallocate(image, PUNCH_HOLE, offset, length)?)
    }

    /// Interprets an ioctl request of a 64-bit program on a disk of `size` bytes.
    pub fn ioctl(&self, size: u64, request: u32) -> Result<BlockRequest, Errno> {
        let short = |value: u16| value.to_ne_bytes().to_vec();
        let int = |value: u32| value.to_ne_bytes().to_vec();
        let long = |value: u64| value.to_ne_bytes().to_vec();

        Ok(BlockRequest::Answer(match request {
            BLKDISCARD | BLKZEROOUT => return Ok(BlockRequest::Discard),
            BLKGETSIZE64 => long(size),
            BLKGETSIZE => long(size / 512),
            BLKSSZGET | BLKPBSZGET | BLKIOMIN => int(self.sector_bytes),
            BLKBSZGET => int(BLOCK_BYTES),
            BLKROGET => int(self.is_read_only.into()),
            BLKIOOPT | BLKALIGNOFF | BLKDISCARDZEROES => int(0),
            BLKRAGET | BLKFRAGET => long(READAHEAD_SECTORS),
            BLKSECTGET => short(MAX_REQUEST_SECTORS),
            BLKROTATIONAL => short(0),
            // These requests concern only the kernel's cache.
            BLKFLSBUF | BLKBSZSET | BLKRASET | BLKFRASET => Vec::new(),
            // fdisk(8) and parted(8) would fail, although they have written the partition table.
            BLKRRPART | BLKPG => Vec::new(),
            _ => return Err(Errno::NOTTY),
        }))
    }
}

/// The structure in which a call returns a file's attributes.
#[derive(Clone, Copy, Debug)]
pub enum StatLayout {
    /// `struct stat`.
    Stat,
    /// `struct statx`.
    Statx,
}

impl StatLayout {
    /// If `number` is stat(2) or one of its relatives, returns the index of the buffer's argument, and its layout.
    pub fn of_call(number: libc::c_long) -> Option<(usize, Self)> {
        match number {
            #[cfg(target_arch = "x86_64")]
            libc::SYS_stat | libc::SYS_lstat => Some((1, Self::Stat)),
            libc::SYS_fstat => Some((1, Self::Stat)),
            libc::SYS_newfstatat => Some((2, Self::Stat)),
            libc::SYS_statx => Some((4, Self::Statx)),
            _ => None,
        }
    }

    /// The size of the structure.
    pub fn bytes(self) -> usize {
        match self {
            Self::Stat => size_of::<libc::stat>(),
            Self::Statx => size_of::<libc::statx>(),
        }
    }

    /// Whether `buffer` describes a file of the file system `device`.
    pub fn is_on(self, buffer: &[u8], device: Device) -> bool {
        let offset = match self {
            Self::Stat => offset_of!(libc::stat, st_dev),
            Self::Statx => offset_of!(libc::statx, stx_dev_major),
        };
        buffer[offset..].starts_with(&self.encode(device))
    }

    /// Turns the attributes of a regular file into those of the block device `number`, whose size is 0.
    pub fn show_block_device(self, buffer: &mut [u8], number: Device) {
        use libc::{stat, statx};
        let [mode, device, size, blocks] = match self {
            Self::Stat => [
                offset_of!(stat, st_mode),
                offset_of!(stat, st_rdev),
                offset_of!(stat, st_size),
                offset_of!(stat, st_blocks),
            ],
            Self::Statx => [
                offset_of!(statx, stx_mode),
                offset_of!(statx, stx_rdev_major),
                offset_of!(statx, stx_size),
                offset_of!(statx, stx_blocks),
            ],
        };

        // Both supported CPUs are little-endian, so the mode's 16 bits come first in a wider field.
        let permissions = u16::from_le_bytes([buffer[mode], buffer[mode + 1]]) & !(libc::S_IFMT as u16);
        buffer[mode..][..2].copy_from_slice(&(permissions | libc::S_IFBLK as u16).to_le_bytes());
        buffer[device..][..8].copy_from_slice(&self.encode(number));
        buffer[size..][..8].fill(0);
        buffer[blocks..][..8].fill(0);
    }

    fn encode(self, Device { major, minor }: Device) -> [u8; 8] {
        match self {
            Self::Stat => makedev(major, minor).to_le_bytes(),
            Self::Statx => (u64::from(major) | u64::from(minor) << 32).to_le_bytes(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;

    use super::*;

    const SIZE: u64 = 4096;

    fn disk() -> FileDisk {
        FileDisk {
            path: "/dev/sdx".into(),
            image: PathBuf::new(),
            number: Device { major: 511, minor: 0 },
            sector_bytes: 512,
            is_read_only: false,
        }
    }

    #[test]
    fn a_write_ends_at_the_end_of_the_disk() {
        assert_eq!(disk().fit_write(SIZE, SIZE - 2, 10), Ok(2));
        assert_eq!(disk().fit_write(SIZE, SIZE, 10), Err(Errno::NOSPC));
        assert_eq!(disk().fit_write(SIZE, SIZE, 0), Ok(0));
    }

    #[test]
    fn an_allocation_only_zeroes_sectors_of_the_disk() {
        use FallocateFlags as Mode;

        for (mode, offset, length, result) in [
            (Mode::ZERO_RANGE, 512, 1024, Ok(1024)),
            (PUNCH_HOLE, 512, 2 * SIZE, Ok(SIZE as usize - 512)),
            (Mode::ZERO_RANGE, 512, SIZE, Err(Errno::INVAL)),
            (PUNCH_HOLE, SIZE, 512, Err(Errno::INVAL)),
            (PUNCH_HOLE, 1, 512, Err(Errno::INVAL)),
            (Mode::empty(), 0, 512, Err(Errno::OPNOTSUPP)),
            (Mode::COLLAPSE_RANGE, 0, 512, Err(Errno::OPNOTSUPP)),
        ] {
            let image = tempfile::tempfile().unwrap();
            let mut bytes = [1; SIZE as usize];
            image.write_all_at(&bytes, 0).unwrap();

            let found = disk().allocate(&image, mode, offset, length);

            image.read_exact_at(&mut bytes, 0).unwrap();
            let zeros = bytes.iter().filter(|byte| **byte == 0).count();
            let found = found.map(|()| zeros).map_err(|error| Errno::from_io_error(&error).unwrap());
            assert_eq!(found, result, "{mode:?}, {length} bytes at {offset}");
            assert_eq!(image.metadata().unwrap().len(), SIZE);
        }
    }

    #[test]
    fn the_filter_selects_exactly_the_requests_that_are_answered() {
        let mut candidates: Vec<_> = (0x1200..0x1300).chain([BLKBSZGET, BLKBSZSET, BLKGETSIZE64]).collect();
        candidates.retain(|request| disk().ioctl(SIZE, *request).is_ok() != BLOCK_REQUESTS.contains(request));

        assert_eq!(candidates, []);
    }
}
