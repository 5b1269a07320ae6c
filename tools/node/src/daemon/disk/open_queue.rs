//! Limits how many devices are opened at the same time. Further opens wait for their turn.

use std::time::Duration;

use parking_lot::{Condvar, Mutex};

pub(super) struct OpenQueue {
    limit: usize,
    stall_timeout: Duration,
    counts: Mutex<Counts>,
    released: Condvar,
}

struct Counts {
    in_progress: usize,
    finished: u64,
}

/// Counts as one open in progress until it is dropped.
pub(super) struct OpenPermit<'a>(&'a OpenQueue);

impl OpenQueue {
    pub(super) const fn new(limit: usize, stall_timeout: Duration) -> Self {
        let counts = Mutex::new(Counts { in_progress: 0, finished: 0 });
        Self { limit, stall_timeout, counts, released: Condvar::new() }
    }

    /// Waits until another open may start. Returns `None` if no open finishes for the stall timeout, so that
    /// threads do not accumulate behind hung devices.
    pub(super) fn acquire(&self) -> Option<OpenPermit<'_>> {
        let mut counts = self.counts.lock();
        while counts.in_progress >= self.limit {
            let finished_before = counts.finished;
            let timed_out = self.released.wait_for(&mut counts, self.stall_timeout).timed_out();
            if timed_out && counts.finished == finished_before {
                return None;
            }
        }

        counts.in_progress += 1;
        Some(OpenPermit(self))
    }
}

impl Drop for OpenPermit<'_> {
    fn drop(&mut self) {
        let mut counts = self.0.counts.lock();
        counts.in_progress -= 1;
        counts.finished += 1;
        self.0.released.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::thread;

    use super::*;

    #[test]
    fn opens_beyond_the_limit_wait_for_their_turn() {
        let queue = OpenQueue::new(2, Duration::from_secs(60));
        let running = AtomicUsize::new(0);
        thread::scope(|scope| {
            for _ in 0..50 {
                scope.spawn(|| {
                    let _permit = queue.acquire().unwrap();
                    assert!(running.fetch_add(1, Ordering::SeqCst) < 2);
                    thread::sleep(Duration::from_millis(2));
                    running.fetch_sub(1, Ordering::SeqCst);
                });
            }
        });
        assert_eq!(queue.counts.lock().finished, 50);
    }

    #[test]
    fn opens_fail_only_while_all_others_are_stalled() {
        let queue = OpenQueue::new(1, Duration::from_millis(20));
        let hung = queue.acquire().unwrap();
        assert!(queue.acquire().is_none());
        drop(hung);
        assert!(queue.acquire().is_some());
    }
}
