//! A job queue for a thread that otherwise blocks on something else, such as epoll events or disk
//! completions.

use std::mem;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use uo2cb_blockio::Waker;

/// A job queue with a single consumer thread, its *owner*.
///
/// Producers [`push`](Self::push) any number of jobs and then call [`flush`](Self::flush), which wakes the
/// owner at most once for the whole batch. The owner calls [`take`](Self::take) before each wait, and waits
/// only if it got no jobs. No job is therefore missed, and an owner that is not waiting is never woken.
#[derive(Debug)]
pub(crate) struct Mailbox<T> {
    /// Held for a few instructions at a time.
    inner: Mutex<Inner<T>>,
    /// Whether the mailbox is halted. The flag is outside the lock, because a self-fence must not wait for a
    /// thread that holds the lock.
    halted: AtomicBool,
    /// False if there are no jobs. It is changed only under the lock, and lets `flush` skip the lock.
    has_jobs: AtomicBool,
}

#[derive(Debug)]
struct Inner<T> {
    jobs: Vec<T>,
    waker: Option<Waker>,
    /// Whether the owner will call `take` before it waits, and so need not be woken.
    awake: bool,
}

impl<T> Default for Mailbox<T> {
    fn default() -> Self {
        let inner = Inner { jobs: Vec::new(), waker: None, awake: false };
        Self { inner: Mutex::new(inner), halted: AtomicBool::new(false), has_jobs: AtomicBool::new(false) }
    }
}

impl<T> Mailbox<T> {
    /// Does not wake the owner; see [`flush`](Self::flush). A halted mailbox drops the job. Returns whether this is
    /// the only job in the mailbox.
    pub(crate) fn push(&self, job: T) -> bool {
        if self.is_halted() {
            return false;
        }
        let mut inner = self.inner.lock();
        inner.jobs.push(job);
        self.has_jobs.store(true, Ordering::Relaxed);
        inner.jobs.len() == 1
    }

    pub(crate) fn flush(&self) {
        // A relaxed load is enough, because a thread always sees its own `push`. The flag is false after a
        // push only if the owner has already taken the job.
        if !self.has_jobs.load(Ordering::Relaxed) {
            return;
        }
        let mut inner = self.inner.lock();
        if !inner.jobs.is_empty() && !inner.awake {
            inner.awake = true;
            if let Some(waker) = &inner.waker {
                waker.wake();
            }
        }
    }

    /// Sets the waker that wakes the owner. Jobs that were queued before this call are not lost. The owner's
    /// first [`take`](Self::take) returns them.
    pub(crate) fn attach(&self, waker: Waker) {
        self.inner.lock().waker = Some(waker);
    }

    /// Called by the owner to move the queued jobs into `batch`, which must be empty. If there are no jobs,
    /// the owner may wait, and it is woken when new jobs are flushed.
    ///
    /// Returns false once the mailbox is halted. The owner must then exit.
    pub(crate) fn take(&self, batch: &mut Vec<T>) -> bool {
        let mut inner = self.inner.lock();
        mem::swap(&mut inner.jobs, batch);
        // The two vectors take turns, so both need the capacity that the owner has reserved.
        batch.reserve_exact(inner.jobs.capacity().saturating_sub(batch.len()));
        self.has_jobs.store(false, Ordering::Relaxed);
        inner.awake = !batch.is_empty();
        !self.is_halted()
    }

    /// Records that the owner is awake. The owner calls this when something other than a job has woken it. It
    /// can then queue jobs for itself without causing a needless wakeup.
    pub(crate) fn mark_awake(&self) {
        self.inner.lock().awake = true;
    }

    /// Halts the mailbox without taking a lock. New jobs are dropped, and the owner exits when it next calls
    /// `take`.
    pub(crate) fn halt(&self) {
        self.halted.store(true, Ordering::SeqCst);
    }

    pub(crate) fn is_halted(&self) -> bool {
        self.halted.load(Ordering::SeqCst)
    }

    /// Halts the mailbox, wakes the owner, and drops the jobs that the owner has not taken.
    pub(crate) fn close(&self) {
        self.halt();
        let mut inner = self.inner.lock();
        if let Some(waker) = &inner.waker {
            waker.wake();
        }
        inner.jobs.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::thread;

    use rustix::event::{PollFd, PollFlags, Timespec, poll};

    fn mailbox<T>() -> (Mailbox<T>, Waker) {
        let mailbox = Mailbox::default();
        let waker = Waker::new().unwrap();
        mailbox.attach(waker.clone());
        (mailbox, waker)
    }

    /// Otherwise a heartbeat could allocate, depending on which vector happens to receive its job.
    #[test]
    fn both_vectors_get_the_capacity_that_the_owner_has_reserved() {
        let mailbox = Mailbox::<u8>::default();
        let mut batch = Vec::with_capacity(64);

        for turn in 1..=2 {
            mailbox.take(&mut batch);
            assert_eq!(batch.capacity(), 64, "in turn {turn}");
        }
    }

    #[test]
    fn jobs_queued_before_attach_are_delivered() {
        let mailbox = Mailbox::default();
        mailbox.push(1);
        mailbox.flush();
        mailbox.attach(Waker::new().unwrap());
        let mut batch = Vec::new();
        assert!(mailbox.take(&mut batch));
        assert_eq!(batch, [1]);
    }

    /// Queues the jobs and flushes. Returns whether that woke the owner.
    fn send(mailbox: &Mailbox<u32>, jobs: &[u32], waker: &Waker) -> bool {
        for job in jobs {
            mailbox.push(*job);
        }
        assert!(!waker.answer(), "a push without a flush must not wake the owner");
        mailbox.flush();
        waker.answer()
    }

    #[test]
    fn the_owner_is_woken_only_while_it_waits() {
        let (mailbox, waker) = mailbox();
        let take = || {
            let mut batch = Vec::new();
            assert!(mailbox.take(&mut batch));
            batch
        };
        assert!(!send(&mailbox, &[], &waker), "a flush without jobs must not wake the owner");
        assert!(send(&mailbox, &[1, 2], &waker));
        assert!(!send(&mailbox, &[3], &waker), "the owner has already been woken");
        assert_eq!(take(), [1, 2, 3]);
        assert!(!send(&mailbox, &[4], &waker), "a busy thread checks the mailbox before it waits");
        assert_eq!((take(), take()), (vec![4], vec![]));
        assert!(send(&mailbox, &[5], &waker), "an owner that got no jobs may be waiting");
        assert_eq!((take(), take()), (vec![5], vec![]));
        mailbox.mark_awake();
        assert!(!send(&mailbox, &[6], &waker), "another event has woken the owner");
        assert_eq!(take(), [6]);
    }

    #[test]
    fn halted_mailbox_accepts_and_delivers_no_jobs() {
        let (mailbox, waker) = mailbox();
        mailbox.push(1);
        // A halt must not wait for a thread that was stopped while it held the lock.
        let held = mailbox.inner.lock();
        mailbox.halt();
        drop(held);
        mailbox.push(2);
        assert!(!waker.answer(), "a halt wakes no thread");
        mailbox.close();
        assert!(waker.answer(), "a close wakes the owner");
        mailbox.push(3);
        let mut batch = Vec::new();
        assert!(!mailbox.take(&mut batch));
        assert!(batch.is_empty());
    }

    #[test]
    fn no_job_is_lost_or_done_twice_under_load() {
        const THREADS: usize = 4;
        const EACH: usize = 20_000;
        let (mailbox, waker) = mailbox();
        let mut counts = vec![0; THREADS * EACH];

        thread::scope(|scope| {
            for thread in 0..THREADS {
                let mailbox = &mailbox;
                scope.spawn(move || {
                    for job in 0..EACH {
                        mailbox.push(thread * EACH + job);
                        if job % 3 != 0 || job == EACH - 1 {
                            mailbox.flush();
                        }
                    }
                });
            }

            let mut batch = Vec::new();
            let mut done = 0;
            let limit = Timespec { tv_sec: 20, tv_nsec: 0 };
            while done < THREADS * EACH {
                assert!(mailbox.take(&mut batch));
                if batch.is_empty() {
                    let woken = poll(&mut [PollFd::new(&waker, PollFlags::IN)], Some(&limit));
                    assert_eq!(woken, Ok(1), "a wakeup was lost");
                    waker.answer();
                }
                done += batch.len();
                batch.drain(..).for_each(|job| counts[job] += 1);
            }
        });

        for (job, times) in counts.into_iter().enumerate() {
            assert_eq!(times, 1, "job {job}");
        }
    }
}
