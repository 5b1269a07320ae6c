//! The threads that perform the heartbeat I/O: one for the block devices, and one for each file system with images.
//!
//! A stalled file system can block the thread that submits a request. It can also block io_uring's workers, which
//! serialize the writes to unrelated files whose inodes have the same hash. Each thread has its own workers.

use std::sync::{Arc, Weak};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crossbeam_channel::bounded;
use parking_lot::Mutex;
use rustix::fs::fstat;
use uo2cb_blockio::{Device, Kind};
use uo2cb_core::Errno;

use super::{DiskEvents, DiskJobs, io};
use crate::daemon::fence;
use crate::daemon::log::Log;
use crate::daemon::threads::{self, ThreadKind};
use crate::error::errno;

/// How long shutdown waits for the threads, which may be stuck in a system call on a hung disk.
const EXIT_TIMEOUT: Duration = Duration::from_millis(500);

/// The device number of an image's file system. `None` stands for the disks that cannot block a thread.
type FileSystem = Option<u64>;

pub(super) struct IoThreads {
    /// The jobs of the first thread, which also handles unknown disks.
    pub(super) first: Arc<DiskJobs>,
    /// The jobs of the further threads. No thread blocks while it holds this lock.
    further: Mutex<Vec<Arc<DiskJobs>>>,
    /// Locked while a thread starts, and never under the monitor's lock.
    started: Mutex<Started>,
    events: Weak<dyn DiskEvents>,
    log: Log,
}

#[derive(Default)]
struct Started {
    threads: Vec<JoinHandle<()>>,
    /// The file system of each thread. The first thread can start before it has one.
    file_systems: Vec<FileSystem>,
}

impl IoThreads {
    pub(super) fn new(events: Weak<dyn DiskEvents>, log: Log) -> Self {
        let first = Arc::default();
        fence::register(&first);
        Self { first, further: Mutex::default(), started: Mutex::default(), events, log }
    }

    pub(super) fn start_first(&self) -> Result<(), Errno> {
        let mut started = self.started.lock();
        if started.threads.is_empty() {
            started.threads.push(self.spawn(&self.first, true)?);
        }
        Ok(())
    }

    /// Returns the jobs of the thread for `device`, which is started if necessary. May block on the device.
    pub(super) fn jobs_for(&self, device: &dyn Device) -> Result<Arc<DiskJobs>, Errno> {
        let image = device.descriptor().filter(|_| device.info().kind == Kind::File);
        let file_system = image.and_then(|image| Some(fstat(image).ok()?.st_dev));
        self.start_first()?;

        let mut started = self.started.lock();
        if started.file_systems.is_empty() {
            started.file_systems.push(file_system);
        }
        match started.file_systems.iter().position(|known| *known == file_system) {
            Some(0) => return Ok(Arc::clone(&self.first)),
            Some(index) => return Ok(Arc::clone(&self.further.lock()[index - 1])),
            None => {}
        }

        let jobs = Arc::default();
        fence::register(&jobs);
        started.threads.push(self.spawn(&jobs, false)?);
        started.file_systems.push(file_system);
        self.further.lock().push(Arc::clone(&jobs));
        // A self-fence or a shutdown may have missed the new thread.
        if self.first.is_halted() {
            jobs.close();
        }
        Ok(jobs)
    }

    fn spawn(&self, jobs: &Arc<DiskJobs>, is_first: bool) -> Result<JoinHandle<()>, Errno> {
        let (ready, started) = bounded(1);
        let jobs = Arc::clone(jobs);
        let events = Weak::clone(&self.events);
        let log = self.log.clone();
        let work = move || io::run(&jobs, &events, &log, is_first, &ready);

        let thread = threads::spawn("beats", ThreadKind::Heartbeat, work).map_err(|error| errno(&error))?;
        started.recv().unwrap_or(Err(Errno::EIO))?;
        Ok(thread)
    }

    /// Wakes the threads that have new jobs.
    pub(super) fn flush(&self) {
        self.first.flush();
        for jobs in self.further.lock().iter() {
            jobs.flush();
        }
    }

    /// Drops all jobs that have not started, and makes the threads exit. Does not wait.
    pub(super) fn close(&self) {
        self.first.close();
        for jobs in self.further.lock().iter() {
            jobs.close();
        }
    }

    /// Does not join the threads. If a disk hangs, the kernel may block the exit of a thread that has used io_uring.
    pub(super) fn wait_for_exit(&self) {
        let deadline = Instant::now() + EXIT_TIMEOUT;
        for thread in &self.started.lock().threads {
            threads::wait_for_exit(thread, deadline.saturating_duration_since(Instant::now()));
        }
    }
}
