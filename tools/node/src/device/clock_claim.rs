//! Keeps nodes that run on different clocks off the same disk. If they shared a disk, a node on a fast clock
//! would declare the others dead within a second.
//!
//! Heartbeat blocks do not say which clock wrote them. A node on a fast clock therefore holds a shared lock
//! on one byte far beyond the end of the file. The offset of this *lock byte* identifies the clock.
//!
//! Real-time nodes take no lock, and are detected by their heartbeats. If a sandbox gives them a loop device,
//! the sandbox also locks the backing file on their behalf.

use std::fs::File;
use std::ops::Range;
use std::os::fd::AsFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use uo2cb_blockio::{Device, read_any};
use uo2cb_core::Refusal;
use uo2cb_core::heartbeat::disk::PERIOD;
use uo2cb_core::heartbeat::disk::{Block, Extent};
use uo2cb_fast_clock::FastClock;
use uo2cb_sys::error::CommandError;
use uo2cb_sys::range_lock;

use crate::error::errno;

/// The time within which a live node writes a heartbeat. It is slightly longer than the heartbeat period,
/// because a busy node may be late.
pub const LIVENESS_WINDOW: Duration = PERIOD.saturating_add(Duration::from_millis(500));

/// The lock byte for real time. It is locked on behalf of real-time nodes that use the image through a loop
/// device.
const REAL_TIME_BYTE: u64 = 1 << 62;
/// The bytes that fast clocks lock. Each clock locks the one byte that its ID selects.
pub(super) const FAST_BYTES: Range<u64> = REAL_TIME_BYTE + 1..REAL_TIME_BYTE + (1 << 48);
/// How long to wait for another clock's claim on a disk to end. A claim can outlast its node, because a node
/// that has stopped closes its disk in the background.
const RELEASE_TIMEOUT: Duration = Duration::from_millis(300);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Claims a disk for `clock` until `file` is closed. If `clock` is `None` (real time), only checks that no
/// fast clock has claimed the disk.
pub(crate) fn claim(file: impl AsFd, clock: Option<&FastClock>) -> Result<(), Refusal> {
    let Range { start, end } = FAST_BYTES;
    let own = clock.map(|clock| start + clock.id() % (end - start));
    if let Some(own) = own {
        if !range_lock::try_lock_shared(&file, own).map_err(|error| Refusal::System(errno(&error)))? {
            return Err(Refusal::OtherClock);
        }
    }
    let others = own.map_or([start..end, end..end], |own| [REAL_TIME_BYTE..own, own + 1..end]);
    let deadline = Instant::now() + RELEASE_TIMEOUT;
    while others.clone().into_iter().any(|bytes| is_claimed(&file, bytes)) {
        if Instant::now() >= deadline {
            return Err(Refusal::OtherClock);
        }
        thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

/// Whether a clock has locked one of `bytes` through another open file.
pub(super) fn is_claimed(file: impl AsFd, bytes: Range<u64>) -> bool {
    // A lock that starts below `REAL_TIME_BYTE` is no claim. It belongs to another program that locks the
    // whole file.
    matches!(range_lock::find(file, bytes), Ok(Some(start)) if start >= REAL_TIME_BYTE)
}

/// Claims a disk image on behalf of nodes that will use it through a loop device. Those nodes cannot lock the
/// image file themselves. The claim lasts until the result is dropped.
///
/// Returns `None` if the file cannot be opened. The code that uses the image reports that error.
pub fn claim_image(path: &Path, clock: Option<&FastClock>) -> Result<Option<File>, CommandError> {
    let Ok(file) = File::options().read(true).custom_flags(libc::O_NONBLOCK).open(path) else {
        return Ok(None);
    };
    if clock.is_some() && !file.metadata().is_ok_and(|metadata| metadata.is_file()) {
        return Err(CommandError::at(path, Refusal::FastClockDevice));
    }
    if clock.is_none() {
        // Ignore a failure to lock. A node on a fast clock still detects the real-time nodes by their
        // heartbeats.
        let _ = range_lock::try_lock_shared(&file, REAL_TIME_BYTE);
    }
    claim(&file, clock).map_err(|refusal| CommandError::at(path, refusal))?;
    Ok(Some(file))
}

/// Fails if a node that does not run on `clock` is heartbeating in `extent`. If such a node has crashed and
/// left its slot occupied, the check blocks for [`LIVENESS_WINDOW`] of real time.
pub(crate) fn check_heartbeats(
    device: &dyn Device,
    extent: &Extent,
    clock: &FastClock,
) -> Result<(), Refusal> {
    let foreign_blocks = || {
        // Treat an extent that is out of range or unreadable as empty. The engine reports that error itself.
        let Some(offset) = extent.offset(0) else { return Vec::new() };
        let slot_bytes = extent.block_bytes as usize;
        let mut slots = vec![0; slot_bytes * extent.blocks as usize];
        let count = read_any(device, offset, &mut slots).unwrap_or_default();
        let blocks = slots[..count].chunks(slot_bytes).map(Block::decode).filter(|found| found.good);
        let is_foreign = |block: &Block| block.generation != 0 && !clock.has_generation(block.generation);
        blocks.map(|found| found.block).filter(is_foreign).collect::<Vec<_>>()
    };

    let before = foreign_blocks();
    let deadline = Instant::now() + LIVENESS_WINDOW;
    while !before.is_empty() && Instant::now() < deadline {
        thread::sleep(POLL_INTERVAL);
        if foreign_blocks().iter().any(|block| !before.contains(block)) {
            return Err(Refusal::OtherClock);
        }
    }
    Ok(())
}
