//! Records when nodes write their heartbeat blocks, by polling the shared disk image.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use uo2cb_blockio::{Device as _, DirectFile};
use uo2cb_core::heartbeat::disk::Block;
use uo2cb_fast_clock::{FastClock, Participant, now, since_boot};
use uo2cb_test_support::heartbeat_peer::FakePeer;
use uo2cb_test_support::periodic_job::PeriodicJob;
use uo2cb_tests::guest::Error;
use uo2cb_tests::heartbeat_disks::Page;

use crate::harness::nodes::cluster::{BLOCK, START_BLOCK};

/// The polling interval, which is also the precision of the recorded times.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The polling interval on a fast clock, which skips idle time. It is longer than `POLL_INTERVAL`, because
/// the clock cannot skip past a poll.
const FAST_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A detected write of a heartbeat block.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BlockWrite {
    /// The node whose slot changed.
    pub node: u8,
    /// When the change was detected.
    pub at: Instant,
    /// The time of the previous poll, at which the slot was still unchanged.
    pub before: Instant,
}

/// Polls the slots of nodes 0 to 6 until it is dropped.
#[derive(Debug)]
pub(crate) struct SlotMonitor {
    writes: Arc<Mutex<Vec<BlockWrite>>>,
    _poller: Option<PeriodicJob>,
    /// With a fast clock, the timer that drives the polling instead of `_poller`.
    timer: Option<Arc<Participant>>,
}

impl Drop for SlotMonitor {
    fn drop(&mut self) {
        if let Some(timer) = &self.timer {
            timer.leave();
        }
    }
}

impl SlotMonitor {
    /// Starts polling an image whose region is at the default location.
    pub(crate) fn watch(image: &Path) -> Result<Self, Error> {
        Self::watch_on(image, None)
    }

    /// Like [`watch`](Self::watch), but takes all times from `clock` if one is given.
    pub(crate) fn watch_on(image: &Path, clock: Option<&FastClock>) -> Result<Self, Error> {
        // Use direct I/O, because the nodes' writes bypass the page cache.
        let file = DirectFile::open_to_read(image)?;
        let writes = Arc::<Mutex<Vec<BlockWrite>>>::default();

        let all = Arc::clone(&writes);
        let mut known = Page([0; 4096]);
        let mut before = now(clock);
        let time_source = clock.cloned();
        let mut poll = move || {
            let mut page = Page([0; 4096]);
            let poll = now(time_source.as_ref());
            // A failed read counts as no change.
            if file.read_at(0, &mut page.0).is_ok() {
                let slots = page.0.chunks(BLOCK).zip(known.0.chunks(BLOCK)).skip(START_BLOCK as usize);
                let new = (0..).zip(slots).filter(|(_, (now, then))| now != then);
                let writes = new.map(|(node, _)| BlockWrite { node, at: now(time_source.as_ref()), before });
                all.lock().extend(writes);
                known = page;
            }
            before = poll;
        };

        let Some(clock) = clock else {
            return Ok(Self { writes, _poller: Some(PeriodicJob::every(POLL_INTERVAL, poll)), timer: None });
        };

        let timer = Arc::new(Participant::join(clock)?);
        let rearm = |timer: &Participant| {
            timer.publish(false, Some(since_boot(Some(timer.clock())) + FAST_POLL_INTERVAL))
        };
        rearm(&timer);
        let running = Arc::clone(&timer);
        std::thread::spawn(move || {
            running.run_timer(|| {
                poll();
                rearm(&running);
            });
        });
        Ok(Self { writes, _poller: None, timer: Some(timer) })
    }

    /// All writes detected so far, in order.
    pub(crate) fn writes(&self) -> Vec<BlockWrite> {
        self.writes.lock().clone()
    }

    /// The last block of a node, if it has written any.
    pub(crate) fn last(&self, node: u8) -> Option<BlockWrite> {
        self.writes.lock().iter().rfind(|write| write.node == node).copied()
    }
}

/// Starts a fake peer that heartbeats until the returned value is dropped. `slot` is a block number on the
/// disk, not an index within a region.
pub(crate) fn fake_peer(disk: &Path, slot: u64, node: u8, dead_threshold: u32) -> std::io::Result<FakePeer> {
    let block = move |seq| {
        let mut slot = [0; BLOCK];
        Block { seq, node, generation: 1, dead_ms: dead_threshold * 2000 }.encode(&mut slot);
        slot
    };
    FakePeer::on([disk], slot as usize, block)
}
