//! Writes the heartbeat blocks of the scripted peers to the shared disk.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use parking_lot::Mutex;
use uo2cb_core::heartbeat::disk::Block;
use uo2cb_test_support::periodic_job::PeriodicJob;
use uo2cb_tests::guest::Error;

use crate::harness::nodes::cluster::{BLOCK, DEAD_THRESHOLD, START_BLOCK};

/// The time between two heartbeats of a peer. It is half the heartbeat period, so that every read by the node
/// under test finds a new block.
const INTERVAL: Duration = Duration::from_secs(1);
/// An arbitrary generation for the blocks of a second writer.
const FOREIGN_GENERATION: u64 = 0x5b01_1ed0;

/// Writes the heartbeats of the peers until it is dropped.
pub(crate) struct PeerHeartbeats {
    image: Arc<File>,
    /// The heartbeating nodes, each with its generation.
    alive: Arc<Mutex<BTreeMap<u8, u64>>>,
    _beats: PeriodicJob,
}

impl PeerHeartbeats {
    pub(crate) fn start(image: &Path) -> Result<Self, Error> {
        let image = Arc::new(File::options().write(true).open(image)?);
        let alive = Arc::<Mutex<BTreeMap<u8, u64>>>::default();

        let beat = {
            let image = Arc::clone(&image);
            let alive = Arc::clone(&alive);
            move || {
                for (node, generation) in alive.lock().iter() {
                    write(&image, *node, *generation);
                }
            }
        };
        Ok(Self { image, alive, _beats: PeriodicJob::every(INTERVAL, beat) })
    }

    pub(crate) fn up(&self, node: u8) {
        let generation = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos() as u64 | 1;
        self.alive.lock().insert(node, generation);
    }

    /// Simulates a clean shutdown, in which the final block has generation 0.
    pub(crate) fn leave(&self, node: u8) {
        let mut alive = self.alive.lock();
        if alive.remove(&node).is_some() {
            write(&self.image, node, 0);
        }
    }

    /// Simulates a crash, in which no final block is written.
    pub(crate) fn silence(&self, node: u8) {
        self.alive.lock().remove(&node);
    }

    /// Repeatedly overwrites a node's slot with blocks of another generation, as a second writer would.
    pub(crate) fn overwrite(&self, node: u8, interval: Duration, duration: Duration) {
        let until = Instant::now() + duration;
        while Instant::now() < until {
            write(&self.image, node, FOREIGN_GENERATION);
            std::thread::sleep(interval);
        }
    }
}

fn write(image: &File, node: u8, generation: u64) {
    // The sequence number is in milliseconds, because two blocks written within one second must differ.
    let seq = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
    let mut slot = [0; BLOCK];
    Block { seq, node, generation, dead_ms: DEAD_THRESHOLD * 2000 }.encode(&mut slot);
    // Errors can be ignored: the test will notice that the node is not alive.
    let written = image.write_all_at(&slot, (START_BLOCK + u64::from(node)) * BLOCK as u64);
    let _ = written.and_then(|()| image.sync_data());
}
