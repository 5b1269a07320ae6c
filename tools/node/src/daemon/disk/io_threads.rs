//! The threads that perform the heartbeat I/O: one for each block device, and one for each file system with images.
//!
//! A stalled device or file system can block the thread that submits a request. A file system can also block io_uring's
//! workers, which serialize the writes to unrelated files whose inodes have the same hash. Each thread has its own
//! workers.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crossbeam_channel::bounded;
use parking_lot::Mutex;
use rustix::fs::fstat;
use uo2cb_blockio::{Device, Kind};
use uo2cb_core::{Errno, ItemId};
use uo2cb_sys::escape::strip_errno;

use super::io::{self, DiskEvents, DiskJob, DiskJobs};
use crate::daemon::fence::{self, FenceHook};
use crate::daemon::log::Log;
use crate::daemon::threads::{self, ThreadKind};
use crate::error::errno;

/// How long shutdown waits for the threads, which may be stuck in a system call on a hung disk.
const EXIT_TIMEOUT: Duration = Duration::from_millis(500);

/// What a disk's requests can block on. Disks with the same value share a thread.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Backing {
    BlockDevice(u64),
    FileSystem(u64),
    /// A disk without a descriptor has threads of its own, and so cannot block the submitter.
    Nothing,
}

impl Backing {
    fn of(device: &dyn Device) -> Self {
        match device.descriptor().and_then(|file| fstat(file).ok()) {
            Some(found) if device.info().kind == Kind::File => Self::FileSystem(found.st_dev),
            Some(found) => Self::BlockDevice(found.st_rdev),
            None => Self::Nothing,
        }
    }
}

/// A thread, which exits when its last disk drops this value.
pub(super) struct IoThread {
    jobs: Arc<DiskJobs>,
    /// Why the thread has no io_uring.
    without_uring: Option<uo2cb_blockio::Errno>,
}

impl IoThread {
    /// Says how the thread performs the I/O of `device`.
    pub(super) fn describe_method(&self, device: &dyn Device) -> String {
        match self.without_uring {
            Some(errno) => {
                format!("threads because io_uring is unavailable ({})", strip_errno(&errno.into()))
            }
            None if device.descriptor().is_none() => "threads, so that faults can be injected".into(),
            None => "io_uring".into(),
        }
    }
}

impl Drop for IoThread {
    fn drop(&mut self) {
        self.jobs.push((ItemId::ROOT, DiskJob::Exit));
        self.jobs.flush();
    }
}

/// Set by a self-fence or a shutdown.
#[derive(Default)]
struct Halted(AtomicBool);

impl FenceHook for Halted {
    fn cut_off(&self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

pub(super) struct IoThreads {
    /// The jobs of all threads. No thread blocks while it holds this lock.
    all: Mutex<Vec<Weak<DiskJobs>>>,
    /// The jobs that [`flush`](Self::flush) has not yet passed to their threads.
    unflushed: Mutex<Vec<Arc<DiskJobs>>>,
    /// Locked while a thread starts, and never under the monitor's lock.
    started: Mutex<Started>,
    halted: Arc<Halted>,
    events: Weak<dyn DiskEvents>,
    log: Log,
}

#[derive(Default)]
struct Started {
    handles: Vec<JoinHandle<()>>,
    by_backing: BTreeMap<Backing, Weak<IoThread>>,
    /// A thread that has no disk yet.
    spare: Option<IoThread>,
}

impl IoThreads {
    pub(super) fn new(events: Weak<dyn DiskEvents>, log: Log) -> Self {
        let halted = Arc::default();
        fence::register(&halted);
        Self {
            all: Mutex::default(),
            unflushed: Mutex::default(),
            started: Mutex::default(),
            halted,
            events,
            log,
        }
    }

    /// Starts the thread for the first disk in advance.
    pub(super) fn start_spare(&self) -> Result<(), Errno> {
        let mut started = self.started.lock();
        started.spare = Some(self.spawn(&mut started.handles)?);
        Ok(())
    }

    /// Returns the thread for `device`, which is started if necessary. May block on the device.
    pub(super) fn thread_for(&self, device: &dyn Device) -> Result<Arc<IoThread>, Errno> {
        let backing = Backing::of(device);

        let mut started = self.started.lock();
        if let Some(thread) = started.by_backing.get(&backing).and_then(Weak::upgrade) {
            return Ok(thread);
        }

        let thread = Arc::new(match started.spare.take() {
            Some(spare) => spare,
            None => self.spawn(&mut started.handles)?,
        });
        started.by_backing.retain(|_, thread| thread.strong_count() > 0);
        started.by_backing.insert(backing, Arc::downgrade(&thread));
        Ok(thread)
    }

    fn spawn(&self, handles: &mut Vec<JoinHandle<()>>) -> Result<IoThread, Errno> {
        let jobs = Arc::<DiskJobs>::default();
        fence::register(&jobs);
        let (ready, started) = bounded(1);
        let work = {
            let jobs = Arc::clone(&jobs);
            let events = Weak::clone(&self.events);
            let log = self.log.clone();
            move || io::run(&jobs, &events, &log, &ready)
        };

        handles.retain(|handle| !handle.is_finished());
        handles.push(threads::spawn("beats", ThreadKind::Heartbeat, work).map_err(|error| errno(&error))?);
        let without_uring = started.recv().unwrap_or(Err(Errno::EIO))?;

        let mut all = self.all.lock();
        all.retain(|jobs| jobs.strong_count() > 0);
        all.push(Arc::downgrade(&jobs));
        // A heartbeat must not allocate.
        self.unflushed.lock().reserve(all.len());
        // A self-fence or a shutdown may have missed the new thread.
        if self.halted.0.load(Ordering::SeqCst) {
            jobs.close();
        }
        Ok(IoThread { jobs, without_uring })
    }

    /// Queues a job. The thread gets it after [`flush`](Self::flush).
    pub(super) fn push(&self, thread: &IoThread, disk: ItemId, job: DiskJob) {
        if thread.jobs.push((disk, job)) {
            self.unflushed.lock().push(Arc::clone(&thread.jobs));
        }
    }

    /// Wakes the threads that have new jobs.
    pub(super) fn flush(&self) {
        for jobs in self.unflushed.lock().drain(..) {
            jobs.flush();
        }
    }

    /// Drops all jobs that have not started, and makes the threads exit. Does not wait.
    pub(super) fn close(&self) {
        self.halted.cut_off();
        for jobs in self.all.lock().iter().filter_map(Weak::upgrade) {
            jobs.close();
        }
    }

    /// Does not join the threads. If a disk hangs, the kernel may block the exit of a thread that has used io_uring.
    pub(super) fn wait_for_exit(&self) {
        let deadline = Instant::now() + EXIT_TIMEOUT;
        for thread in &self.started.lock().handles {
            threads::wait_for_exit(thread, deadline.saturating_duration_since(Instant::now()));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::os::fd::{AsFd, BorrowedFd};

    use uo2cb_blockio::{Info, MemDisk};
    use uo2cb_core::Refusal;
    use uo2cb_core::heartbeat::disk::{DiskResult, Extent};
    use uo2cb_test_support::poll::until;

    use super::*;

    /// A disk with the device number of a character device, which any user can open.
    #[derive(Debug)]
    struct Numbered(MemDisk, File);

    impl Device for Numbered {
        fn info(&self) -> &Info {
            self.0.info()
        }

        fn read_at(&self, offset: u64, into: &mut [u8]) -> Result<usize, uo2cb_blockio::Errno> {
            self.0.read_at(offset, into)
        }

        fn write_at(&self, offset: u64, from: &[u8]) -> Result<usize, uo2cb_blockio::Errno> {
            self.0.write_at(offset, from)
        }

        fn descriptor(&self) -> Option<BorrowedFd<'_>> {
            Some(self.1.as_fd())
        }
    }

    struct NoEvents;

    impl DiskEvents for NoEvents {
        fn before_heartbeat(&self, _: ItemId, _: &dyn Device, _: &Extent) -> Result<(), Refusal> {
            Ok(())
        }

        fn disk_event(&self, _: ItemId, _: DiskResult<'_>) {}
    }

    #[test]
    fn each_device_has_a_thread_that_ends_with_its_last_disk() {
        let threads = IoThreads::new(Weak::<NoEvents>::new(), Log::discard());
        let running = || threads.started.lock().handles.iter().filter(|handle| !handle.is_finished()).count();
        let thread_for = |path| {
            threads.thread_for(&Numbered(MemDisk::new("disk", 512, 512), File::open(path).unwrap())).unwrap()
        };
        threads.start_spare().unwrap();

        let [first, second, other] = ["/dev/null", "/dev/null", "/dev/zero"].map(thread_for);
        assert!(Arc::ptr_eq(&first, &second));
        assert_eq!(running(), 2);

        drop((first, other));
        until("one thread has exited", || running() == 1);
        drop(second);
        until("both threads have exited", || running() == 0);
    }

    #[test]
    fn a_disk_without_a_descriptor_is_not_said_to_use_io_uring() {
        let threads = IoThreads::new(Weak::<NoEvents>::new(), Log::discard());
        let disk = MemDisk::new("disk", 512, 512);

        let method = threads.thread_for(&disk).unwrap().describe_method(&disk);
        assert!(method.starts_with("threads"), "{method}");
    }
}
