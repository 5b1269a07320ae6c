//! A log file of limited size that keeps its latest lines.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;

use rustix::fs::{FlockOperation, flock};

/// A file that exceeds this size loses all but its last [`KEPT_BYTES`].
const MAX_BYTES: u64 = 8 << 20;
const KEPT_BYTES: u64 = MAX_BYTES / 2;
/// The first line of a file that has lost lines.
const OMISSION: &str = "uo2cb: earlier output was dropped";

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
}
