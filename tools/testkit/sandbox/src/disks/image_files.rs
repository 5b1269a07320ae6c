//! Reads and writes the image of a file disk. Direct I/O on the disk stays direct on the image.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use rustix::io::Errno;
use uo2cb_blockio::{AlignedBuf, Device as _, DirectFile, OpenError};

/// The image, open in both modes, because fcntl(2) can change `O_DIRECT` at any time.
pub(super) struct ImageFiles {
    pub(super) buffered: File,
    direct: DirectFile,
}

/// Memory for the data of a request. It is reused, because fresh pages cost more than the copy does.
#[derive(Default)]
pub(super) struct Buffer(Option<AlignedBuf>);

impl Buffer {
    fn get(&mut self, length: usize) -> io::Result<&mut [u8]> {
        let buffer = match self.0.take() {
            Some(buffer) if buffer.len() >= length => buffer,
            _ => AlignedBuf::new(length)?,
        };
        Ok(&mut self.0.insert(buffer)[..length])
    }
}

pub(super) fn io_error(error: OpenError) -> io::Error {
    match error {
        OpenError::Failed(errno) => errno.into(),
        other => io::Error::other(other),
    }
}

impl ImageFiles {
    pub(super) fn open(path: &Path, is_writable: bool) -> io::Result<Self> {
        let buffered = File::options().read(true).write(is_writable).open(path)?;
        let direct = if is_writable { DirectFile::open(path, false) } else { DirectFile::open_to_read(path) };
        Ok(Self { buffered, direct: direct.map_err(io_error)? })
    }

    /// `flags` are those of the disk's open file.
    pub(super) fn read<'a>(
        &self,
        buffer: &'a mut Buffer,
        offset: u64,
        length: usize,
        flags: i32,
    ) -> io::Result<&'a [u8]> {
        let buffer = buffer.get(length)?;
        let count = if flags & libc::O_DIRECT == 0 {
            self.buffered.read_at(buffer, offset)?
        } else {
            self.check_alignment(offset, length)?;
            self.direct.read_at(offset, buffer)?
        };
        Ok(&buffer[..count])
    }

    pub(super) fn write(
        &self,
        buffer: &mut Buffer,
        offset: u64,
        data: &[u8],
        flags: i32,
    ) -> io::Result<usize> {
        if flags & libc::O_DIRECT == 0 {
            return self.buffered.write_at(data, offset);
        }

        self.check_alignment(offset, data.len())?;
        let buffer = buffer.get(data.len())?;
        buffer.copy_from_slice(data);
        Ok(self.direct.write_at(offset, buffer)?)
    }

    /// A direct request must consist of whole sectors.
    fn check_alignment(&self, offset: u64, length: usize) -> Result<(), Errno> {
        let sector = u64::from(self.direct.info().sector_bytes);
        if (offset | length as u64) % sector == 0 { Ok(()) } else { Err(Errno::INVAL) }
    }
}
