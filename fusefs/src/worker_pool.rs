//! Runs jobs on separate threads and with a timeout, because the jobs may block indefinitely. Untrusted
//! callers trigger these jobs, so each user has a quota.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::Mutex;
use uo2cb_sys::hang_detection::run_on_thread;

/// The timeout and quotas of a worker pool.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    /// How long to wait for a job's result. The wait is extended only if the job is starved of CPU.
    ///
    /// A job is overdue if it is still running after its timeout. Each overdue job halves the timeout of new
    /// jobs. This helps callers that queue behind each other, such as symlink(2) calls in one directory.
    /// Their timeouts (1 + 1/2 + 1/4 + ...) add up to less than twice the full timeout.
    pub(crate) timeout: Duration,
    /// The number of overdue jobs at which a user's new jobs are rejected.
    pub(crate) max_overdue_per_user: usize,
    /// The maximum number of running jobs for all users together. One user may have three quarters of them.
    pub(crate) max_jobs: usize,
}

/// The reason why a job produced no result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum JobError {
    /// The job timed out.
    TimedOut,
    /// Too many jobs are already running, and may be stuck.
    TooMany,
    /// The job panicked, or its thread could not be started.
    Failed,
}

/// A function that starts a thread, like [`Service::spawn_thread`](crate::Service::spawn_thread).
type Spawn = dyn Fn(&str, Box<dyn FnOnce() + Send>) -> io::Result<JoinHandle<()>> + Send + Sync;

/// Runs each job on its own thread and enforces the limits.
pub(crate) struct WorkerPool {
    limits: Limits,
    spawn: Arc<Spawn>,
    permits: Mutex<Vec<Weak<Permit>>>,
}

/// A job's share of the quota. It is held until the job finishes, even after a timeout.
struct Permit {
    uid: u32,
    overdue: AtomicBool,
}

impl WorkerPool {
    pub(crate) fn new(limits: Limits, spawn: Arc<Spawn>) -> Self {
        Self { limits, spawn, permits: Mutex::default() }
    }

    /// Runs `work` for user `uid` on a dedicated thread, and passes the result to `finish`. `work` may change
    /// the credentials of its thread.
    ///
    /// `finish` is called exactly once. If the quota is exhausted or no thread can be started, `finish` runs
    /// on the calling thread. Otherwise it runs on another thread whose credentials are unchanged.
    pub(crate) fn start<T: Send + 'static>(
        &self,
        uid: u32,
        work: impl FnOnce() -> T + Send + 'static,
        finish: impl FnOnce(Result<T, JobError>) + Send + 'static,
    ) {
        let Some((permit, timeout)) = self.acquire_permit(uid) else { return finish(Err(JobError::TooMany)) };

        let spawn = Arc::clone(&self.spawn);
        let waiting = Arc::downgrade(&permit);
        // Share `finish`, so that this thread can still call it if the spawn fails.
        let finish = Arc::new(Mutex::new(Some(finish)));
        let theirs = Arc::clone(&finish);
        let work = move || {
            let _permit = permit;
            work()
        };

        let body = move || {
            let result = match run_on_thread(timeout, |body| spawn("resolve", body), work) {
                Some(result) => result.ok_or(JobError::Failed),
                None => {
                    if let Some(permit) = waiting.upgrade() {
                        permit.overdue.store(true, Ordering::Relaxed);
                    }
                    Err(JobError::TimedOut)
                }
            };
            if let Some(finish) = theirs.lock().take() {
                finish(result);
            }
        };

        if (self.spawn)("resolve-timeout", Box::new(body)).is_err() {
            if let Some(finish) = finish.lock().take() {
                finish(Err(JobError::TooMany));
            }
        }
    }

    /// Reserves a permit for a job of user `uid`, and returns it with the job's timeout.
    fn acquire_permit(&self, uid: u32) -> Option<(Arc<Permit>, Duration)> {
        let Limits { timeout, max_overdue_per_user, max_jobs } = self.limits;
        let mut permits = self.permits.lock();
        permits.retain(|permit| permit.strong_count() > 0);
        let taken: Vec<_> = permits.iter().filter_map(Weak::upgrade).collect();
        let overdue = |permit: &&Arc<Permit>| permit.overdue.load(Ordering::Relaxed);
        let of_user = || taken.iter().filter(|permit| permit.uid == uid);
        // A quarter of the permits is reserved for other users.
        if of_user().filter(overdue).count() >= max_overdue_per_user
            || of_user().count() >= max_jobs - max_jobs / 4
            || taken.len() >= max_jobs
        {
            return None;
        }
        let halves = taken.iter().filter(overdue).count();
        let permit = Arc::new(Permit { uid, overdue: AtomicBool::new(false) });
        permits.push(Arc::downgrade(&permit));
        Some((permit, timeout / (1 << halves.min(31))))
    }
}

#[cfg(test)]
mod tests {
    use std::panic::{AssertUnwindSafe, catch_unwind};
    use std::sync::mpsc::{Receiver, Sender, channel};
    use std::thread::Builder;
    use std::time::Instant;

    use super::*;

    const TEST_TIMEOUT: Duration = Duration::from_secs(60);
    const ONE_JOB: Limits = Limits { timeout: TEST_TIMEOUT, max_overdue_per_user: 1, max_jobs: 1 };

    type ResultReceiver = Receiver<Result<u32, JobError>>;

    fn start(pool: &WorkerPool, uid: u32, work: impl FnOnce() -> u32 + Send + 'static) -> ResultReceiver {
        let (sender, receiver) = channel();
        pool.start(uid, work, move |result| sender.send(result).unwrap_or_default());
        receiver
    }

    /// Starts a job that blocks until the returned sender is dropped.
    fn stuck(pool: &WorkerPool, uid: u32) -> (Sender<()>, ResultReceiver) {
        let (release, released) = channel::<()>();
        (release, start(pool, uid, move || released.recv().map_or(1, |()| 2)))
    }

    fn new_pool(timeout: Duration, max_overdue_per_user: usize, max_jobs: usize) -> WorkerPool {
        let spawn = |name: &str, body| Builder::new().name(name.into()).spawn(body);
        WorkerPool::new(Limits { timeout, max_overdue_per_user, max_jobs }, Arc::new(spawn))
    }

    /// User 1 can start 6 jobs although `max_overdue_per_user` is 2, because none of them is overdue. The
    /// seventh job is rejected, because one user may have only three quarters of `max_jobs`.
    #[test]
    fn only_overdue_jobs_count_against_the_user_limit() {
        let pool = new_pool(TEST_TIMEOUT, 2, 8);
        let (releases, waiting): (Vec<_>, Vec<_>) = (0..6).map(|_| stuck(&pool, 1)).unzip();
        assert_eq!(start(&pool, 1, || 7).try_recv(), Ok(Err(JobError::TooMany)));
        // A finished job no longer counts against the limits.
        for n in 0..20 {
            assert_eq!(start(&pool, 2, move || n).recv_timeout(TEST_TIMEOUT), Ok(Ok(n)));
        }
        drop(releases);
        assert!(waiting.iter().all(|result| result.recv_timeout(TEST_TIMEOUT) == Ok(Ok(1))));
    }

    #[test]
    fn timed_out_jobs_keep_their_permits() {
        let pool = new_pool(Duration::from_millis(20), 2, 3);
        let mut releases = Vec::new();
        for (uid, next) in [(1, 2), (1, 1), (2, 3)] {
            let (release, result) = stuck(&pool, uid);
            assert_eq!(result.recv_timeout(TEST_TIMEOUT), Ok(Err(JobError::TimedOut)));
            releases.push(release);
            let refused = releases.len() > 1;
            let result = start(&pool, next, || 7).recv_timeout(TEST_TIMEOUT).unwrap();
            assert_eq!(result.is_err(), refused, "{uid}");
        }
        drop(releases);
        let deadline = Instant::now() + TEST_TIMEOUT;
        while start(&pool, 1, || 7).recv_timeout(TEST_TIMEOUT) != Ok(Ok(7)) {
            assert!(Instant::now() < deadline, "a finished job still counts against the limit");
        }
    }

    #[test]
    fn serialized_callers_wait_at_most_twice_the_timeout() {
        let wait = Duration::from_millis(400);
        let pool = new_pool(wait, 40, 60);
        let mut releases = Vec::new();
        let mut waits = Vec::new();
        for _ in 0..40 {
            let begin = Instant::now();
            let (release, result) = stuck(&pool, 1);
            assert_eq!(result.recv_timeout(TEST_TIMEOUT), Ok(Err(JobError::TimedOut)));
            waits.push(begin.elapsed());
            releases.push(release);
        }
        assert!(waits[0] >= wait, "{waits:?}");
        assert!(waits[1] >= wait / 2, "{waits:?}");
        // From the tenth caller on, the timeout is at most 0.8 ms. A busy host can still delay a caller for
        // the full timeout, so tolerate some long waits.
        assert!(waits[9..].iter().filter(|waited| **waited >= wait).count() < 16, "{waits:?}");
    }

    #[test]
    fn panic_reaches_the_spawner_and_releases_the_permit() {
        let (sender, panics) = channel();
        let spawn = move |name: &str, body: Box<dyn FnOnce() + Send>| {
            let sender = sender.clone();
            let thread = name.to_owned();
            Builder::new().spawn(move || {
                if catch_unwind(AssertUnwindSafe(body)).is_err() {
                    sender.send(thread).unwrap();
                }
            })
        };
        let pool = WorkerPool::new(ONE_JOB, Arc::new(spawn));
        let failed = start(&pool, 1, || panic!("as expected by this test"));
        assert_eq!(failed.recv_timeout(TEST_TIMEOUT), Ok(Err(JobError::Failed)));
        assert_eq!(panics.recv_timeout(TEST_TIMEOUT).as_deref(), Ok("resolve"));
        assert_eq!(start(&pool, 1, || 7).recv_timeout(TEST_TIMEOUT), Ok(Ok(7)));
    }

    #[test]
    fn spawn_failure_is_reported() {
        for (allowed_thread, expected) in [("resolve-timeout", JobError::Failed), ("", JobError::TooMany)] {
            let spawn = move |name: &str, body| match name == allowed_thread {
                true => Builder::new().spawn(body),
                false => Err(io::Error::other("no thread")),
            };
            let pool = WorkerPool::new(ONE_JOB, Arc::new(spawn));
            for _ in 0..2 {
                assert_eq!(start(&pool, 1, || 7).recv_timeout(TEST_TIMEOUT), Ok(Err(expected)));
            }
        }
    }
}
