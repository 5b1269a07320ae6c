//! Records when heartbeats are written to files, using inotify.

use std::mem::MaybeUninit;
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::inotify::{CreateFlags, Reader, WatchFlags, add_watch, init};

use super::PERIOD;

pub(crate) struct WriteTimes {
    inotify: OwnedFd,
    /// The write times of each file. A file's index is its inotify watch descriptor minus 1.
    beats: Vec<Vec<Instant>>,
}

/// Raises this thread's priority above the nodes' priority, if permitted, so that it timestamps writes
/// without delay.
pub(crate) fn raise_priority() {
    let parameter = libc::sched_param { sched_priority: 2 };
    // SAFETY: `parameter` is valid for the duration of the call. PID 0 selects only the calling thread.
    unsafe { libc::sched_setscheduler(0, libc::SCHED_RR | libc::SCHED_RESET_ON_FORK, &parameter) };
}

impl WriteTimes {
    pub(crate) fn new(paths: &[PathBuf]) -> Self {
        let inotify = init(CreateFlags::CLOEXEC).unwrap();
        for (number, path) in paths.iter().enumerate() {
            let watch = add_watch(&inotify, path, WatchFlags::MODIFY).unwrap();
            assert_eq!(watch as usize, number + 1);
        }
        Self { inotify, beats: vec![Vec::new(); paths.len()] }
    }

    pub(crate) fn run(&mut self, time: Duration) {
        let end = Instant::now() + time;
        while let Some(remaining) = end.checked_duration_since(Instant::now()) {
            let remaining = Timespec::try_from(remaining).unwrap();
            if poll(&mut [PollFd::new(&self.inotify, PollFlags::IN)], Some(&remaining)).unwrap() == 0 {
                return;
            }

            let now = Instant::now();
            let mut buffer = [MaybeUninit::uninit(); 64 * 1024];
            let mut reader = Reader::new(&self.inotify, &mut buffer);
            loop {
                self.beats[reader.next().unwrap().wd() as usize - 1].push(now);
                if reader.is_buffer_empty() {
                    break;
                }
            }
        }
    }

    pub(crate) fn clear(&mut self) {
        self.beats.iter_mut().for_each(Vec::clear);
    }

    fn gaps(&self, files: Range<usize>) -> impl Iterator<Item = Duration> {
        self.beats[files].iter().flat_map(|beats| beats.windows(2).map(|pair| pair[1] - pair[0]))
    }

    /// Returns by how many seconds each interval exceeded the period, in ascending order.
    pub(crate) fn lateness(&self, files: Range<usize>) -> Vec<f64> {
        let mut late: Vec<f64> =
            self.gaps(files).map(|gap| gap.saturating_sub(PERIOD).as_secs_f64()).collect();
        late.sort_by(f64::total_cmp);
        late
    }

    /// The relative error of the mean period. It is positive if heartbeats are too slow.
    pub(crate) fn mean_error(&self, files: Range<usize>) -> f64 {
        let count = self.gaps(files.clone()).count();
        let sum: Duration = self.gaps(files).sum();
        sum.as_secs_f64() / count as f64 / PERIOD.as_secs_f64() - 1.0
    }
}
