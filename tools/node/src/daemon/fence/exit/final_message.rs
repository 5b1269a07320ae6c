//! Writes the reason for a self-fence to standard error, without holding up the fence.
//!
//! - The write bypasses the standard library's lock, because a hung thread may hold that lock.
//! - If standard error is a file, its disk may hang. A separate thread therefore writes to the file while the
//!   fence continues. That thread is started with the first node.
//! - If standard error is closed, the write simply fails.

use std::io;
use std::sync::OnceLock;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{AtFlags, FileType, StatxFlags, statx};
use rustix::io::write;
use rustix::stdio::stderr;
use uo2cb_core::escape_control_chars;

use super::worker::{SpawnFn, Worker};

const WRITE_TIMEOUT: Duration = Duration::from_millis(150);

static WRITER: OnceLock<Worker> = OnceLock::new();

pub(super) fn start(spawn: SpawnFn) -> io::Result<()> {
    let _ = WRITER.set(Worker::start("fence-stderr", spawn, |line| {
        write_stderr(&line);
        true
    })?);
    Ok(())
}

pub(super) struct FinalMessage {
    pending: Option<String>,
    submitted: bool,
}

impl FinalMessage {
    pub(super) fn new(why: &str) -> Self {
        let line = escape_control_chars(&format!("uo2cb: {why}\n")).into_owned();
        Self { pending: Some(line), submitted: false }
    }

    /// If standard error is a file, hands the message to the writer thread. Otherwise writes the message
    /// directly, unless the write could block.
    pub(super) fn begin(&mut self) {
        // Never write to a file directly here, because poll(2) reports a file as ready even if its disk
        // hangs.
        if !is_file() {
            self.write();
        } else if let Some(writer) = WRITER.get() {
            if let Some(line) = self.pending.take() {
                self.pending = writer.submit(line).err();
                self.submitted = self.pending.is_none();
            }
        }
    }

    pub(super) fn finish(&mut self) {
        if self.submitted {
            if let Some(writer) = WRITER.get() {
                writer.wait(WRITE_TIMEOUT);
            }
        }
        self.write();
    }

    fn write(&mut self) {
        if self.pending.is_none() || !is_writable() {
            return;
        }
        if let Some(line) = self.pending.take() {
            write_stderr(&line);
        }
    }
}

/// Whether standard error is a regular file, a block device, or of unknown type.
///
/// Do not test this with lseek(2). That call waits for the lock on the file position, and a blocked write
/// holds that lock.
fn is_file() -> bool {
    let found = statx(stderr(), c"", AtFlags::EMPTY_PATH | AtFlags::STATX_DONT_SYNC, StatxFlags::TYPE);
    let kind = found.map(|found| FileType::from_raw_mode(found.stx_mode.into()));
    !matches!(kind, Ok(FileType::Fifo | FileType::Socket | FileType::CharacterDevice))
}

/// Whether standard error can accept a line without waiting for a reader.
fn is_writable() -> bool {
    let no_wait = Timespec::default();
    poll(&mut [PollFd::new(&stderr(), PollFlags::OUT)], Some(&no_wait)).is_ok_and(|ready| ready > 0)
}

fn write_stderr(line: &str) {
    let _ = write(stderr(), line.as_bytes());
}
