//! Direct I/O (`O_DIRECT`) on block devices and regular files.

use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};

use rustix::fs::{
    AtFlags, CWD, FileType, Mode, OFlags, SeekFrom, Statx, StatxFlags, fstat, ioctl_blksszget, major, minor,
    openat, readlink, seek, statx,
};
use rustix::io::{Errno, pread, pwrite, retry_on_intr};

use crate::aligned_buffer::{ALIGN, AlignedBuf};
use crate::device::{DescriptorError, Device, Info, Kind, OpenError};
use crate::foreign_fd::{DuplicatedFd, Holder};

/// Sector size of a regular file, unless its file system requires a larger one.
const FILE_SECTOR_SIZE: u32 = 512;
const MAX_SECTOR_SIZE: u32 = 4096;

/// A block device or a regular file, opened for reading and writing. Requests to a block device always bypass
/// the page cache. Requests to a regular file bypass it only if the file system supports direct I/O; see
/// [`Info::direct`].
#[derive(Debug)]
pub struct DirectFile {
    file: OwnedFd,
    info: Info,
}

impl DirectFile {
    /// Opens the block device or regular file at `path`, following symlinks. If `block_devices_only` is set, only a
    /// block device is accepted. Opening a device can be slow.
    ///
    /// Any other type of file is rejected without being opened. So the call never blocks on a FIFO or rewinds
    /// a tape.
    ///
    /// # Errors
    /// See [`OpenError`].
    pub fn open(path: &Path, block_devices_only: bool) -> Result<Self, OpenError> {
        Self::open_fd(&open_path_fd(path)?, block_devices_only, OFlags::RDWR)
    }

    /// Like [`open`](Self::open), but opens the disk read-only, so every write fails.
    ///
    /// # Errors
    /// See [`OpenError`].
    pub fn open_to_read(path: &Path) -> Result<Self, OpenError> {
        Self::open_fd(&open_path_fd(path)?, false, OFlags::RDONLY)
    }

    /// Reopens the file behind a file descriptor of `holder`, with a separate file offset and flags.
    ///
    /// If `holder` runs as the same user as this process, only the permissions of this process matter. The
    /// descriptor's access mode is then ignored, as in the kernel's o2cb. If `holder` runs as another user,
    /// it must have the file open for reading and writing.
    ///
    /// `substitute` can name the image of an emulated block device, to open in place of the descriptor's file. It is
    /// asked only for the same user, because another user could make this process open any file.
    ///
    /// # Errors
    /// See [`OpenError`].
    pub fn open_descriptor(
        holder: Holder,
        descriptor: i32,
        block_devices_only: bool,
        substitute: impl FnOnce(BorrowedFd<'_>) -> Option<PathBuf>,
    ) -> Result<Self, DescriptorError> {
        let duplicate =
            holder.duplicate(descriptor).map_err(|error| DescriptorError { error, open_on: None })?;

        let opened = match duplicate.same_user.then(|| substitute(duplicate.fd.as_fd())).flatten() {
            Some(path) => Self::open(&path, false),
            None => Self::open_duplicate(&duplicate, block_devices_only),
        };
        opened.map_err(|error| {
            let open_on = link_target(&proc_fd_link(&duplicate.fd));
            DescriptorError { error, open_on: Some(open_on) }
        })
    }

    fn open_duplicate(duplicate: &DuplicatedFd, block_devices_only: bool) -> Result<Self, OpenError> {
        // Reject an empty file from another user, because it may be in /proc or a similar file system. Such
        // files report size 0 and act with the credentials of the process that opens them. Reopening one
        // would let that user act with the privileges of this process.
        let stat = fstat(&duplicate.fd)?;
        let is_empty_file =
            FileType::from_raw_mode(stat.st_mode) == FileType::RegularFile && stat.st_size == 0;
        if is_empty_file && !duplicate.same_user {
            return Err(OpenError::NotADisk);
        }

        Self::open_fd(&duplicate.fd, block_devices_only, OFlags::RDWR)
    }

    fn open_fd(fd: &OwnedFd, block_devices_only: bool, access: OFlags) -> Result<Self, OpenError> {
        let stat = fstat(fd)?;
        let link = proc_fd_link(fd);

        match FileType::from_raw_mode(stat.st_mode) {
            FileType::BlockDevice => {
                let file = reopen(&link, access | OFlags::DIRECT)?;
                let info = block_device_info(&file, stat.st_rdev)?;
                Ok(Self { file, info })
            }
            FileType::RegularFile if block_devices_only => Err(OpenError::RegularFile),
            FileType::RegularFile => Self::open_regular_file(&link, access),
            _ => Err(OpenError::NotADisk),
        }
    }

    fn open_regular_file(link: &Path, access: OFlags) -> Result<Self, OpenError> {
        let (file, direct_sector) = match reopen(link, access | OFlags::DIRECT) {
            Ok(file) => {
                let direct_sector = direct_sector_size(&file);
                (file, direct_sector)
            }
            Err(Errno::INVAL) => (reopen(link, access)?, None),
            Err(error) => return Err(error.into()),
        };

        // Some file systems accept `O_DIRECT` but then reject direct I/O. Fall back to buffered I/O.
        let file = if direct_sector.is_some() { file } else { reopen(link, access)? };

        let info = regular_file_info(&file, &link_target(link), direct_sector)?;
        Ok(Self { file, info })
    }
}

impl Device for DirectFile {
    fn info(&self) -> &Info {
        &self.info
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> Result<usize, Errno> {
        retry_on_intr(|| pread(&self.file, &mut *into, offset))
    }

    fn write_at(&self, offset: u64, from: &[u8]) -> Result<usize, Errno> {
        retry_on_intr(|| pwrite(&self.file, from, offset))
    }

    fn place(&self) -> Option<PathBuf> {
        std::fs::read_link(proc_fd_link(&self.file)).ok()
    }

    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        Some(self.file.as_fd())
    }
}

/// Opens `path` with `O_PATH`, so that the file cannot be replaced between the type check and the real open.
fn open_path_fd(path: &Path) -> Result<OwnedFd, Errno> {
    openat(CWD, path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())
}

fn proc_fd_link(fd: &OwnedFd) -> PathBuf {
    PathBuf::from(format!("/proc/thread-self/fd/{}", fd.as_raw_fd()))
}

fn reopen(link: &Path, flags: OFlags) -> Result<OwnedFd, Errno> {
    let flags = flags | OFlags::CLOEXEC;
    // Without `O_NOATIME`, every read after a write would update the access time and so write the inode. The
    // flag fails with EPERM on files of other users.
    match openat(CWD, link, flags | OFlags::NOATIME, Mode::empty()) {
        Err(Errno::PERM) => openat(CWD, link, flags, Mode::empty()),
        opened => opened,
    }
}

fn block_device_info(file: &OwnedFd, number: u64) -> Result<Info, Errno> {
    let sector_bytes = ioctl_blksszget(file)?;
    // Seeking is harmless, because the file offset is not shared and no request uses it.
    let bytes = seek(file, SeekFrom::End(0))?;
    Ok(Info { kind: Kind::Block, name: block_name(number), sector_bytes, bytes, direct: true })
}

fn block_name(number: u64) -> String {
    let number = format!("{}:{}", major(number), minor(number));
    let sysfs_dir = std::fs::read_link(format!("/sys/dev/block/{number}"));
    match sysfs_dir.as_deref().map(Path::file_name) {
        // This is the name in sysfs, which has `!` where the device node has `/` (`cciss!c0d0`).
        Ok(Some(name)) => name.to_string_lossy().into_owned(),
        _ => number,
    }
}

/// `direct_sector` is the sector size that direct I/O requires, or `None` if the file does not support it.
fn regular_file_info(file: &OwnedFd, path: &Path, direct_sector: Option<u32>) -> Result<Info, Errno> {
    let bytes = fstat(file)?.st_size.try_into().unwrap_or(0);
    let name = path.file_name().unwrap_or(path.as_os_str()).to_string_lossy().into_owned();
    let sector_bytes = direct_sector.unwrap_or(FILE_SECTOR_SIZE);
    Ok(Info { kind: Kind::File, name, sector_bytes, bytes, direct: direct_sector.is_some() })
}

fn link_target(link: &Path) -> PathBuf {
    match readlink(link, Vec::new()) {
        Ok(target) => PathBuf::from(String::from_utf8_lossy(target.as_bytes()).into_owned()),
        Err(_) => link.to_owned(),
    }
}

/// Returns the sector size of a file opened with `O_DIRECT`. Returns `None` if the file system does not
/// support direct I/O on the file, or requires too large an alignment.
fn direct_sector_size(file: &OwnedFd) -> Option<u32> {
    let mut reported = None;
    if let Some(stat) = statx_dio_alignment(file) {
        if stat.stx_dio_offset_align == 0 || stat.stx_dio_mem_align as usize > ALIGN {
            return None;
        }
        if stat.stx_dio_offset_align <= FILE_SECTOR_SIZE {
            return Some(FILE_SECTOR_SIZE);
        }
        reported = Some(stat.stx_dio_offset_align);
    }

    // Find the required alignment with test reads, because the file system may report a larger, preferred
    // alignment. Read where the file has data, because reading a hole does not reach the disk.
    let data_offset = seek(file, SeekFrom::Data(0)).ok();
    choose_sector_size(reported, data_offset, |offset| probe_sector_size(file, offset))
}

/// Combines the alignment that statx(2) has `reported` with test reads. `data_offset` is `None` for a file that
/// is one hole.
fn choose_sector_size(
    reported: Option<u32>,
    data_offset: Option<u64>,
    probe: impl Fn(u64) -> Option<u32>,
) -> Option<u32> {
    match (reported, data_offset) {
        // ZFS reports its record size, and stores zeros as a hole. A new image therefore gets buffered I/O and
        // small slots. Those slots must remain writable once the image has data.
        (Some(sector), _) if sector > MAX_SECTOR_SIZE => {
            probe(data_offset?).filter(|sector| *sector == FILE_SECTOR_SIZE)
        }
        (Some(sector), None) => Some(sector),
        _ => probe(data_offset.unwrap_or(0)),
    }
}

/// Returns the result of statx(2) if it includes the alignments for direct I/O.
fn statx_dio_alignment(file: &OwnedFd) -> Option<Statx> {
    let stat = statx(file, c"", AtFlags::EMPTY_PATH, StatxFlags::DIOALIGN).ok()?;
    let is_reported = StatxFlags::from_bits_retain(stat.stx_mask).contains(StatxFlags::DIOALIGN);
    is_reported.then_some(stat)
}

/// Tries direct reads near the offset `start`, and returns the smallest sector size that works. `start` must
/// be a multiple of every supported sector size.
fn probe_sector_size(file: &OwnedFd, start: u64) -> Option<u32> {
    let mut buffer = AlignedBuf::new(MAX_SECTOR_SIZE as usize).ok()?;
    let mut sector = FILE_SECTOR_SIZE;
    while sector <= MAX_SECTOR_SIZE {
        // Test the offset `start + sector`. A read at `start` would not test the offset's alignment, because
        // `start` is aligned to every sector size.
        match pread(file, &mut buffer[..sector as usize], start + u64::from(sector)) {
            Err(Errno::INVAL) => sector *= 2,
            Err(_) => return None,
            Ok(_) => return Some(sector),
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_device_is_named_by_its_number() {
        assert_eq!(block_name(rustix::fs::makedev(4000, 77)), "4000:77");
    }

    #[test]
    fn the_first_heartbeat_does_not_change_the_sector_size() {
        for (file_system, reported, required, expected) in [
            ("ext4 on 4096-byte sectors", Some(4096), 4096, 4096),
            ("a kernel without STATX_DIOALIGN", None, 4096, 4096),
            ("OpenZFS 2.3", Some(128 << 10), 4096, 512),
            ("OpenZFS 2.4", Some(128 << 10), 512, 512),
        ] {
            for data_offset in [None, Some(0)] {
                let direct = choose_sector_size(reported, data_offset, |_| Some(required));
                assert_eq!(
                    direct.unwrap_or(FILE_SECTOR_SIZE),
                    expected,
                    "{file_system}, data at {data_offset:?}"
                );
            }
        }
    }

    #[test]
    fn sector_size_is_found_by_probing() {
        let file = tempfile::tempfile_in(std::env::temp_dir()).unwrap();
        file.set_len(16384).unwrap();
        assert_eq!(probe_sector_size(&file.into(), 0), Some(512), "buffered I/O needs no alignment");
    }
}
