//! Reads ahead in an input without consuming it. A relay can thus offer the input to a command, and leave it to the
//! caller if the command does not read it.

use std::io;
use std::os::fd::{AsFd, BorrowedFd};

use rustix::fs::{FileType, SeekFrom, fstat, seek};
use rustix::io::{pread, read, retry_on_intr};
use rustix::net::{RecvFlags, recv};
use rustix::pipe::{PipeFlags, SpliceFlags, pipe_with, tee};

/// A pipe, a socket, a regular file or a block device.
#[derive(Clone, Copy)]
pub struct Peekable<'a> {
    fd: BorrowedFd<'a>,
    kind: FileType,
}

impl<'a> Peekable<'a> {
    /// Returns `None` for other kinds of file, such as a terminal.
    pub fn new(fd: BorrowedFd<'a>) -> Option<Self> {
        let kind = FileType::from_raw_mode(fstat(fd).ok()?.st_mode);
        let is_supported =
            matches!(kind, FileType::Fifo | FileType::Socket | FileType::RegularFile | FileType::BlockDevice);
        is_supported.then_some(Self { fd, kind })
    }

    /// Copies the start of the unread input, and returns its length, which is 0 at the end. Fails with `WouldBlock`
    /// if no input is ready.
    pub fn peek(self, buffer: &mut [u8]) -> io::Result<usize> {
        Ok(match self.kind {
            FileType::Fifo => {
                let (reader, writer) = pipe_with(PipeFlags::CLOEXEC)?;
                tee(self.fd, writer, buffer.len(), SpliceFlags::NONBLOCK)?;
                read(reader, buffer)?
            }
            FileType::Socket => recv(self.fd, buffer, RecvFlags::PEEK | RecvFlags::DONTWAIT)?.0,
            _ => pread(self.fd, buffer, seek(self.fd, SeekFrom::Current(0))?)?,
        })
    }

    /// Discards bytes that [`peek`](Self::peek) has returned.
    pub fn consume(self, count: usize) -> io::Result<()> {
        if count > 0 {
            retry_on_intr(|| read(self.fd, &mut vec![0; count][..]))?;
        }
        Ok(())
    }
}

impl AsFd for Peekable<'_> {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.fd
    }
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::io::{Read, Seek, Write};
    use std::os::fd::OwnedFd;
    use std::os::unix::net::UnixStream;

    use super::*;

    #[test]
    fn only_consumed_bytes_are_removed() {
        let pipe = pipe_with(PipeFlags::CLOEXEC).unwrap();
        let sockets = UnixStream::pair().unwrap();
        let file = tempfile::tempfile().unwrap();
        let pairs: [(OwnedFd, OwnedFd); 3] =
            [pipe, (sockets.0.into(), sockets.1.into()), (file.try_clone().unwrap().into(), file.into())];

        for (reader, writer) in pairs {
            File::from(writer).write_all(b"abc").unwrap();
            let mut reader = File::from(reader);
            // Only the regular file can seek.
            let _ = reader.rewind();

            let input = Peekable::new(reader.as_fd()).unwrap();
            let mut buffer = [0; 8];
            assert_eq!(input.peek(&mut buffer).unwrap(), 3);

            input.consume(1).unwrap();
            assert_eq!(input.peek(&mut buffer).unwrap(), 2);
            assert_eq!(&buffer[..2], b"bc");

            let mut rest = String::new();
            reader.read_to_string(&mut rest).unwrap();
            assert_eq!(rest, "bc");
        }
    }
}
