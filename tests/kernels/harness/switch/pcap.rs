//! Reads and writes pcap files. Files are written with nanosecond timestamps.

use std::fs::File;
use std::io::{self, Write as _};
use std::path::Path;
use std::time::Duration;

use uo2cb_fast_clock::{FastClock, unix_now};

const MAGIC: u32 = 0xa1b2_3c4d;
/// The magic number of a capture with microsecond timestamps, which most programs write.
const MICROSECONDS: u32 = 0xa1b2_c3d4;
const HEADER: usize = 24;
const RECORD: usize = 16;

#[derive(Debug)]
pub(super) struct Capture(File, Option<FastClock>);

impl Capture {
    pub(super) fn create(path: &Path, clock: Option<&FastClock>) -> io::Result<Self> {
        let mut file = File::create(path)?;
        let mut header = Vec::with_capacity(HEADER);
        header.extend_from_slice(&MAGIC.to_le_bytes());
        header.extend_from_slice(&[2, 0, 4, 0, 0, 0, 0, 0, 0, 0, 0, 0]);
        header.extend_from_slice(&65536_u32.to_le_bytes());
        // The link type is Ethernet.
        header.extend_from_slice(&1_u32.to_le_bytes());
        file.write_all(&header)?;
        Ok(Self(file, clock.cloned()))
    }

    pub(super) fn write(&mut self, frame: &[u8]) {
        let now = unix_now(self.1.as_ref());
        let length = u32::try_from(frame.len()).unwrap_or(0);
        let header = [u32::try_from(now.as_secs()).unwrap_or(0), now.subsec_nanos(), length, length];
        let mut record = header.map(u32::to_le_bytes).concat();
        record.extend_from_slice(frame);
        // Write the whole record with one call, because the file is read concurrently. Ignore errors such as
        // a full disk, because readers of the capture will notice the missing frames.
        let _ = self.0.write_all(&record);
    }
}

/// Reads the frames captured so far, each with its time since the epoch. Fails if the file is not a pcap
/// file.
pub(crate) fn read(path: &Path) -> io::Result<Vec<(Duration, Vec<u8>)>> {
    let bytes = std::fs::read(path)?;
    let unit = match bytes.first_chunk().map(|magic| u32::from_le_bytes(*magic)) {
        Some(MAGIC) => 1,
        Some(MICROSECONDS) => 1000,
        _ => return Err(io::Error::other(format!("{}: no capture", path.display()))),
    };
    let mut rest = bytes.get(HEADER..).unwrap_or_default();
    let mut frames = Vec::new();
    while let Some((record, after)) = rest.split_first_chunk::<RECORD>() {
        let number =
            |at: usize| u32::from_le_bytes([record[at], record[at + 1], record[at + 2], record[at + 3]]);
        let Some((frame, next)) = after.split_at_checked(number(8) as usize) else { break };
        frames.push((Duration::new(number(0).into(), number(4).saturating_mul(unit)), frame.to_vec()));
        rest = next;
    }
    Ok(frames)
}
