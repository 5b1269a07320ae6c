//! A log file of limited size that keeps its latest lines, and a reader that follows it.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;

use rustix::fs::{FlockOperation, flock};

/// A file that exceeds this size loses all but its last [`KEPT_BYTES`].
const MAX_BYTES: u64 = 8 << 20;
const KEPT_BYTES: u64 = MAX_BYTES / 2;
/// The first line of a file that has lost lines.
const OMISSION: &str = "uo2cb: earlier output was dropped";
/// How many of the bytes before its position a reader compares, to notice that they have moved.
const CONTEXT_BYTES: usize = 4096;

/// Appends to a file. Several threads and processes may do so at once.
pub struct TailFile(File);

impl TailFile {
    /// Opens or creates the file.
    pub fn open(path: &Path) -> io::Result<Self> {
        File::options().read(true).append(true).create(true).open(path).map(Self)
    }

    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.0.write_all(bytes)?;
        let length = self.0.metadata()?.len();
        if length <= MAX_BYTES {
            return Ok(());
        }

        let mut tail = vec![0; KEPT_BYTES as usize];
        self.0.read_exact_at(&mut tail, length - KEPT_BYTES)?;
        // Drop the partial first line, unless it is most of the text.
        let start = tail[..tail.len() / 2].iter().position(|byte| *byte == b'\n').map_or(0, |at| at + 1);

        self.0.set_len(0)?;
        self.0.write_all(&[OMISSION.as_bytes(), b"\n", &tail[start..]].concat())
    }
}

impl Write for TailFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        flock(&self.0, FlockOperation::LockExclusive)?;
        let appended = self.append(bytes);
        flock(&self.0, FlockOperation::Unlock)?;
        appended.map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Reads a growing file. If a [`TailFile`] drops its old lines, the reader neither repeats nor skips a remaining one.
pub(crate) struct TailReader {
    file: File,
    offset: u64,
    /// The last bytes before `offset`.
    context: Vec<u8>,
}

impl TailReader {
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        Ok(Self { file: File::open(path)?, offset: 0, context: Vec::new() })
    }

    pub(crate) fn file_size(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    /// Finds the position in a file that has lost lines. Returns false if a writer is busy.
    fn relocate(&mut self) -> io::Result<bool> {
        // Release the lock at once, so that a stopped reader cannot block the writers.
        match flock(&self.file, FlockOperation::NonBlockingLockShared) {
            Err(rustix::io::Errno::WOULDBLOCK) => return Ok(false),
            locked => locked.and_then(|()| flock(&self.file, FlockOperation::Unlock))?,
        }

        let mut text = vec![0; MAX_BYTES as usize];
        let length = self.file.read_at(&mut text, 0)?;
        if let Some(start) = memchr::memmem::find(&text[..length], &self.context) {
            self.offset = (start + self.context.len()) as u64;
        } else {
            self.offset = 0;
            self.context.clear();
        }
        Ok(true)
    }
}

impl Read for TailReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            // A single call reads the context and the new bytes, so that the file cannot lose lines in between.
            let mut bytes = vec![0; self.context.len() + buffer.len()];
            let length = self.file.read_at(&mut bytes, self.offset - self.context.len() as u64)?;
            if let Some(new) = bytes[..length].strip_prefix(&self.context[..]) {
                buffer[..new.len()].copy_from_slice(new);
                self.offset += new.len() as u64;
                self.context = bytes[length.saturating_sub(CONTEXT_BYTES)..length].to_vec();
                return Ok(new.len());
            }

            let is_within_line = self.context.last() != Some(&b'\n');
            if buffer.is_empty() || !self.relocate()? {
                return Ok(0);
            }
            if self.offset == 0 && is_within_line {
                buffer[0] = b'\n';
                return Ok(1);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_lines_survive_whole() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let mut writers = [TailFile::open(&path).unwrap(), TailFile::open(&path).unwrap()];
        let line = |number: usize| format!("{number:0999}");

        for number in 0..20_000 {
            writers[number % 2].write_all(format!("{}\n", line(number)).as_bytes()).unwrap();
        }

        let text = std::fs::read_to_string(&path).unwrap();
        assert!((KEPT_BYTES - 1000..=MAX_BYTES).contains(&(text.len() as u64)), "{}", text.len());
        let lines: Vec<_> = text.lines().collect();
        assert_eq!(lines[0], OMISSION);
        assert!(lines[1..].iter().copied().eq((20_001 - lines.len()..20_000).map(line)));
    }

    #[test]
    fn a_reader_gets_each_line_once_unless_it_falls_behind() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let mut writer = TailFile::open(&path).unwrap();
        let mut reader = TailReader::open(&path).unwrap();
        let mut write_and_read = |numbers: std::ops::Range<usize>| {
            let lines: Vec<_> = numbers.map(|number| format!("{number:0999}\n")).collect();
            for line in &lines {
                writer.write_all(line.as_bytes()).unwrap();
            }
            (lines.concat(), io::read_to_string(&mut reader).unwrap())
        };

        for start in (0..15_000).step_by(3_000) {
            let (written, read) = write_and_read(start..start + 3_000);
            assert!(read == written, "from line {start}: {} bytes", read.len());
        }

        let (written, read) = write_and_read(15_000..25_000);
        let rest = read.strip_prefix(OMISSION).unwrap();
        assert!(rest.len() as u64 > KEPT_BYTES - 1000, "{}", rest.len());
        assert!(written.ends_with(rest));
    }
}
