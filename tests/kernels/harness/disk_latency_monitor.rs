//! Measures the host's disk latency, for tests that check timing.
//!
//! The host's disk can stall for seconds, which delays a heartbeat through no fault of the node. This module
//! measures such delays with small direct writes to the same file system. Tests add the measured delays to
//! their time limits.

use std::fs::File;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use uo2cb_blockio::{Device, DirectFile};
use uo2cb_test_support::periodic_job::PeriodicJob;
use uo2cb_tests::guest::Error;
use uo2cb_tests::heartbeat_disks::Page;

const WRITE_INTERVAL: Duration = Duration::from_millis(200);
/// The time that a write may take without counting as delayed.
const NORMAL_LATENCY: Duration = Duration::from_millis(50);

/// The expected and the actual completion time of a write. The actual time is `None` while the write is
/// pending.
type Write = (Instant, Option<Instant>);

/// Measures disk latency in a background thread until it is dropped.
#[derive(Debug)]
pub(crate) struct DiskLatency {
    writes: Arc<Mutex<Vec<Write>>>,
    _writer: Option<PeriodicJob>,
}

impl DiskLatency {
    /// Starts timing writes to a new file in `dir`.
    pub(crate) fn measure(dir: &Path) -> Result<Self, Error> {
        let path = dir.join("lateness");
        File::create(&path)?.set_len(size_of::<Page>() as u64)?;
        let file = DirectFile::open(&path, false)?;
        let page = Page([0; 4096]);
        file.write_at(0, &page.0).map_err(std::io::Error::from)?;
        let writes = Arc::<Mutex<Vec<Write>>>::default();
        let all = Arc::clone(&writes);
        let write = move || {
            // Ignore errors such as a full disk, because a failed write still measures the disk's latency.
            let _ = file.write_at(0, &page.0);
            let now = Instant::now();
            let mut all = all.lock();
            if let Some((_, end)) = all.last_mut() {
                *end = Some(now);
            }
            all.push((now + WRITE_INTERVAL + NORMAL_LATENCY, None));
        };
        Ok(Self { writes, _writer: Some(PeriodicJob::every(WRITE_INTERVAL, write)) })
    }

    /// Returns the expected and the actual completion time of each write. A pending write counts as
    /// completing now.
    #[must_use]
    pub(crate) fn writes(&self) -> Vec<(Instant, Instant)> {
        self.writes.lock().iter().map(|(due, end)| (*due, end.unwrap_or_else(Instant::now))).collect()
    }

    /// Returns how much delay the disk may have caused between these two instants.
    #[must_use]
    pub(crate) fn delay_between(&self, from: Instant, to: Instant) -> Duration {
        let part = |(due, end): (Instant, Instant)| end.min(to).saturating_duration_since(from.max(due));
        self.writes().into_iter().map(part).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_reach_the_disk() {
        let dir = tempfile::tempdir_in(uo2cb_tests::host_programs::target_dir().unwrap()).unwrap();
        let _latency = DiskLatency::measure(dir.path()).unwrap();
        let modified = || dir.path().join("lateness").metadata().unwrap().modified().unwrap();
        let before = modified();
        uo2cb_tests::poll::until("another write", || modified() > before);
    }

    #[test]
    fn slow_writes_count_only_within_the_interval() {
        let begin = Instant::now();
        let at = |ms| begin + Duration::from_millis(ms);
        let writes = [(0, Some(10)), (210, Some(1210)), (1410, Some(1420)), (1_000_000, None)];
        let writes = writes.map(|(due, end)| (at(due), end.map(at))).to_vec();
        let latency = DiskLatency { writes: Arc::new(Mutex::new(writes)), _writer: None };
        assert_eq!(latency.delay_between(at(0), at(2000)), Duration::from_millis(1020));
        assert_eq!(latency.delay_between(at(710), at(1415)), Duration::from_millis(505));
        assert_eq!(latency.delay_between(at(20), at(200)), Duration::ZERO);
    }
}
