//! The rules by which a regular file acts as a disk.
//!
//! A program sees a regular file, so it may truncate the disk. A disk keeps its size and its data, so the call succeeds
//! and changes nothing. It cannot fail as on a disk, because programs check its result for a regular file. There are
//! three exceptions:
//!
//! - qemu-img(1) empties and extends only a regular file, and then relies on zeros. So that range is zeroed.
//! - cp(1) skips the holes of its source only on a regular file, and writes their zeros to a disk. So what it skips is
//!   zeroed.
//! - truncate(1) fails, because it would otherwise succeed without doing anything.

use std::fs::File;
use std::io::{self, Read};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;

use rustix::fs::{FallocateFlags, SeekFrom, seek};
use rustix::io::Errno;

use super::caller::Caller;
use uo2cb_sys::error::warn;
use uo2cb_sys::escape::escape_path;

const CHUNK_BYTES: u64 = 256 << 10;

const CANNOT_RESIZE: &str =
    "a disk cannot be resized or truncated; to erase it, write zeros with `dd if=/dev/zero`";
const CANNOT_APPEND: &str = "a disk cannot be appended to; write at an offset, as with `dd seek=N`";

/// The image of a file disk.
#[derive(Clone, Copy)]
pub struct Image<'a> {
    /// The image, open for buffered I/O. Its file offset is not preserved.
    pub file: &'a File,
    /// The disk's path in /dev, for messages.
    pub disk: &'a Path,
}

impl Image<'_> {
    fn size(self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    /// Prints why a call fails, because the errno alone would not explain it.
    fn refuse(self, errno: Errno, why: &str) -> io::Error {
        warn(&format!("{}: {why}", escape_path(self.disk)));
        errno.into()
    }

    /// The error for truncate(2), which has no open file that could record the new end.
    pub fn refuse_truncation(self) -> io::Error {
        self.refuse(Errno::INVAL, CANNOT_RESIZE)
    }

    /// The error for a write with `O_APPEND`.
    pub fn refuse_append(self) -> io::Error {
        self.refuse(Errno::NOSPC, CANNOT_APPEND)
    }

    /// Carries out FICLONE as a copy, which includes the holes of the source.
    pub fn copy_from(self, source: &Path) -> io::Result<()> {
        let size = self.size()?;
        if !source.metadata().is_ok_and(|source| source.is_file() && source.len() <= size) {
            return Err(Errno::INVAL.into());
        }

        seek(self.file, SeekFrom::Start(0))?;
        io::copy(&mut File::open(source)?.take(size), &mut { self.file }).map(drop)
    }

    fn zero(self, mut range: Range<u64>) -> io::Result<()> {
        while let Some(data) = find_data(self.file, range.clone())? {
            self.file.write_all_at(&vec![0; (data.end - data.start) as usize], data.start)?;
            range.start = data.end;
        }
        Ok(())
    }
}

/// The first chunk of `range` that has a byte other than zero.
fn find_data(file: &File, range: Range<u64>) -> io::Result<Option<Range<u64>>> {
    let mut start = range.start;
    let mut chunk = Vec::new();
    while start < range.end {
        start = match seek(file, SeekFrom::Data(start)) {
            Ok(data) if data < range.end => data,
            Ok(_) | Err(Errno::NXIO) => break,
            Err(errno) => return Err(errno.into()),
        };

        let end = range.end.min(start + CHUNK_BYTES);
        chunk.resize((end - start) as usize, 0);
        file.read_exact_at(&mut chunk, start)?;
        if chunk.iter().any(|byte| *byte != 0) {
            return Ok(Some(start..end));
        }
        start = end;
    }
    Ok(None)
}

/// The state of one open file on a file disk.
#[derive(Debug, Default)]
pub struct OpenDisk {
    /// The end of a file that the program has emptied, while it relies on zeros in what it adds.
    end: Option<u64>,
    is_cp: bool,
}

impl OpenDisk {
    /// Handles `O_TRUNC`, which a disk ignores.
    pub fn truncate_at_open(&mut self, caller: Caller) {
        self.is_cp = caller.is_named("cp");
        self.end = self.is_cp.then_some(0);
    }

    /// Carries out ftruncate(2).
    pub fn truncate(&mut self, image: Image<'_>, caller: Caller, length: u64) -> io::Result<()> {
        if length > image.size()? || caller.is_named("truncate") {
            return Err(image.refuse_truncation());
        }

        if length == 0 && caller.is_named("qemu-img") {
            self.end = Some(0);
        }
        self.extend(image, length)
    }

    /// Call this before fallocate(2) on the image.
    pub fn prepare_allocation(
        &mut self,
        image: Image<'_>,
        mode: FallocateFlags,
        range: Range<u64>,
    ) -> io::Result<()> {
        if mode.intersects(FallocateFlags::COLLAPSE_RANGE | FallocateFlags::INSERT_RANGE) {
            return Err(Errno::OPNOTSUPP.into());
        }
        if !mode.contains(FallocateFlags::KEEP_SIZE) {
            if range.end > image.size()? {
                return Err(image.refuse_truncation());
            }
            self.extend(image, range.end)?;
        }
        Ok(())
    }

    /// Call this before a write to the image. Returns how many of the `length` bytes fit on the disk.
    pub fn prepare_write(&mut self, image: Image<'_>, offset: u64, length: u64) -> io::Result<u64> {
        if length == 0 {
            return Ok(0);
        }
        let length = length.min(image.size()?.saturating_sub(offset));
        if length == 0 {
            return Err(Errno::NOSPC.into());
        }

        if self.is_cp {
            self.extend(image, offset)?;
            self.end = self.end.max(Some(offset + length));
        } else {
            self.end = None;
        }
        Ok(length)
    }

    fn extend(&mut self, image: Image<'_>, length: u64) -> io::Result<()> {
        if let Some(end) = self.end.filter(|end| *end < length) {
            image.zero(end..length)?;
            self.end = Some(length);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SIZE: u64 = 4 * CHUNK_BYTES;
    /// No thread has this ID, so /proc shows nothing of the caller.
    const CALLER: Caller = Caller(0);
    /// A file that qemu-img has emptied.
    const EMPTIED: OpenDisk = OpenDisk { end: Some(0), is_cp: false };

    /// A sparse image with data in its first and last bytes.
    fn create_image() -> File {
        let file = tempfile::tempfile().unwrap();
        file.write_all_at(b"head", 0).unwrap();
        file.write_all_at(b"tail", SIZE - 4).unwrap();
        file
    }

    fn image(file: &File) -> Image<'_> {
        Image { file, disk: Path::new("/dev/sdx") }
    }

    fn read(file: &File, offset: u64) -> [u8; 4] {
        let mut bytes = [0; 4];
        file.read_exact_at(&mut bytes, offset).unwrap();
        bytes
    }

    fn errno<T>(result: io::Result<T>) -> Option<Errno> {
        Errno::from_io_error(&result.err()?)
    }

    #[test]
    fn a_write_ends_at_the_end_of_the_disk() {
        let file = create_image();
        let mut open = OpenDisk::default();

        assert_eq!(open.prepare_write(image(&file), SIZE - 2, 10).unwrap(), 2);
        assert_eq!(errno(open.prepare_write(image(&file), SIZE, 10)), Some(Errno::NOSPC));
    }

    #[test]
    fn an_extension_keeps_the_data_after_o_trunc() {
        let file = create_image();
        let mut open = OpenDisk::default();
        open.truncate_at_open(CALLER);

        open.truncate(image(&file), CALLER, SIZE).unwrap();
        assert_eq!(&read(&file, 0), b"head");
    }

    #[test]
    fn an_extension_keeps_the_data_after_a_write() {
        let file = create_image();
        let mut open = EMPTIED;

        assert_eq!(open.prepare_write(image(&file), 100, 1).unwrap(), 1);
        open.truncate(image(&file), CALLER, SIZE).unwrap();
        assert_eq!(&read(&file, 0), b"head");
        assert_eq!(&read(&file, SIZE - 4), b"tail");
    }

    #[test]
    fn an_extension_of_an_emptied_file_zeroes_only_its_range() {
        let file = create_image();
        let mut open = EMPTIED;

        open.truncate(image(&file), CALLER, 0).unwrap();
        assert_eq!(&read(&file, 0), b"head");

        open.truncate(image(&file), CALLER, SIZE - 2).unwrap();
        assert_eq!(read(&file, 0), [0; 4]);
        assert_eq!(&read(&file, SIZE - 4), b"\0\0il");
    }

    #[test]
    fn an_allocation_is_an_extension_unless_it_keeps_the_size() {
        let file = create_image();
        let mut open = EMPTIED;

        open.prepare_allocation(image(&file), FallocateFlags::KEEP_SIZE, 0..100).unwrap();
        assert_eq!(&read(&file, 0), b"head");

        open.prepare_allocation(image(&file), FallocateFlags::empty(), 0..100).unwrap();
        assert_eq!(read(&file, 0), [0; 4]);
    }
}
