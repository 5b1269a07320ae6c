//! A fake peer node that only writes heartbeat blocks to disks.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;

use crate::periodic_job::PeriodicJob;

const SLOT: usize = 512;
/// Short enough that the block changes at least once in every heartbeat period.
const WRITE_INTERVAL: Duration = Duration::from_millis(400);

/// A node that appears alive on disks with 512-byte slots until this value is dropped.
///
/// A lone node whose disk hangs extends its own write timeout forever. A fake peer prevents that, because it
/// has no network and so never agrees to an extension.
#[derive(Debug)]
pub struct FakePeer {
    _writer: PeriodicJob,
}

impl FakePeer {
    /// Starts heartbeating on each of `disks`. `slot` is a block number on the disk, not an index within a
    /// region. The function `block` takes a sequence number and returns the bytes to write.
    pub fn on<P: AsRef<Path>>(
        disks: impl IntoIterator<Item = P>,
        slot: usize,
        block: impl Fn(u64) -> [u8; SLOT] + Send + 'static,
    ) -> io::Result<Self> {
        let open = |disk: P| File::options().write(true).open(disk);
        let files = disks.into_iter().map(open).collect::<io::Result<Vec<_>>>()?;
        let mut seq = 0;
        let beat = move || {
            seq += 1;
            let block = block(seq);
            for file in &files {
                // If the write fails, the node under test sees missed heartbeats.
                let _ = file.write_all_at(&block, (slot * SLOT) as u64);
            }
        };
        Ok(Self { _writer: PeriodicJob::every(WRITE_INTERVAL, beat) })
    }
}
