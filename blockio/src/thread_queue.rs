//! A queue that uses blocking I/O on one thread per disk. It serves systems without io_uring and devices
//! without a file descriptor.
//!
//! Each disk has one read buffer and one write buffer, and each buffer carries one request at a time. A
//! second request in the same direction is refused as busy. `read` and `write` mark the direction as busy and
//! send a job to the disk's worker thread. The worker runs the jobs in order, so a hung read also delays the
//! write on the same disk. It appends each result to a list that all disks share, and wakes the queue.
//! `complete` reaps that list, clears the busy marks, and lends the data to the caller's callback.
//!
//! A buffer belongs to the worker while its direction is busy, and to the queue otherwise. Only the owner
//! locks the buffer, so the queue never waits for a lock that a hung request holds.
//!
//! A request can hang forever, so the queue never joins a worker. Removing a disk, or dropping the queue,
//! only closes the job channel. The worker runs the jobs that were already sent, releases the device and the
//! buffers, and exits. The disk's index can be reused immediately. A late result carries the old generation
//! in its key, and is discarded.

use std::mem;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;
use std::time::Instant;

use parking_lot::Mutex;
use rustix::io::Errno;

use crate::aligned_buffer::AlignedBuf;
use crate::device::Device;
use crate::io_priority::IoPriority;
use crate::queue::{BufferSizes, Completion, DiskKey, DiskTable, Op, Queue, Refused};
use crate::waker::Waker;

/// This limit is far above the number of heartbeat disks on any host.
const MAX_DISKS: usize = 4096;
const STACK_SIZE: usize = 128 * 1024;
/// One read and one write.
const REQUESTS_PER_DISK: usize = 2;

/// A queue that uses blocking I/O on one thread per disk, so that a hung disk does not delay the others.
#[derive(Debug)]
pub struct Threads {
    disks: DiskTable<Disk>,
    completed: Arc<Completed>,
    /// An empty vector that `reap` swaps with the list of completed requests, so that reaping does not
    /// allocate.
    spare: Vec<FinishedJob>,
}

#[derive(Debug)]
struct Disk {
    /// The worker thread exits when this sender is dropped.
    jobs: SyncSender<Job>,
    buffers: Arc<Buffers>,
    capacity: BufferSizes,
    reading: bool,
    writing: bool,
}

/// The I/O buffers of one disk. The worker thread locks a buffer while it runs the request that uses that
/// buffer. The queue locks a buffer only when no request is using it.
#[derive(Debug)]
struct Buffers {
    read: Mutex<AlignedBuf>,
    write: Mutex<AlignedBuf>,
}

#[derive(Debug)]
struct Job {
    op: Op,
    tag: u64,
    offset: u64,
    /// Never exceeds the buffer size.
    length: usize,
    /// The submitting thread's priority.
    priority: IoPriority,
}

/// The requests that the worker threads have completed since the queue last reaped them.
#[derive(Debug)]
struct Completed {
    done: Mutex<Vec<FinishedJob>>,
    waker: Waker,
}

#[derive(Debug)]
struct FinishedJob {
    disk: DiskKey,
    job: Job,
    /// The I/O result, or the payload of a panic in the device. The panic is resumed in the thread that owns
    /// the queue.
    result: thread::Result<Result<usize, Errno>>,
}

impl Threads {
    /// Creates an empty queue.
    ///
    /// # Errors
    /// Fails if the process is out of file descriptors (EMFILE, ENFILE) or memory.
    pub fn new() -> Result<Self, Errno> {
        Ok(Self::with_waker(Waker::new()?))
    }

    pub(crate) fn with_waker(waker: Waker) -> Self {
        let completed = Arc::new(Completed { done: Mutex::default(), waker });
        Self { disks: DiskTable::new(), completed, spare: Vec::new() }
    }

    /// Sends a job to the disk's worker. `bytes` is the data of a write, and is empty for a read.
    fn enqueue(&mut self, key: DiskKey, job: Job, bytes: &[u8]) -> Result<(), Refused> {
        let disk = self.disks.get(key).ok_or(Refused::NoDisk)?;
        let (busy, capacity) = match job.op {
            Op::Read => (&mut disk.reading, disk.capacity.read),
            Op::Write => (&mut disk.writing, disk.capacity.write),
        };
        if *busy {
            return Err(Refused::Busy);
        }
        if job.length > capacity {
            return Err(Refused::TooLong);
        }

        *busy = true;
        if job.op == Op::Write {
            disk.buffers.write.lock()[..bytes.len()].copy_from_slice(bytes);
        }

        let sent = disk.jobs.try_send(job);
        debug_assert!(sent.is_ok(), "the channel holds a read and a write, and the worker outlives the disk");
        sent.map_err(|_| Refused::Busy)
    }

    /// Calls `on_completion` for every completed request, without waiting. Returns the number of calls.
    pub(crate) fn reap(&mut self, on_completion: &mut dyn FnMut(Completion<'_>)) -> usize {
        let mut done = mem::take(&mut self.spare);
        mem::swap(&mut *self.completed.done.lock(), &mut done);

        let mut delivered = 0;
        for FinishedJob { disk: key, job, result } in done.drain(..) {
            // The disk may have been removed while the job was running.
            let Some(disk) = self.disks.get(key) else { continue };

            let Job { op, tag, length, .. } = job;
            let result = match result {
                Ok(result) => result.map(|count| count.min(length)),
                Err(panic) => resume_unwind(panic),
            };

            match op {
                Op::Read => {
                    disk.reading = false;
                    let buffer = disk.buffers.read.lock();
                    let bytes = &buffer[..result.unwrap_or(0)];
                    on_completion(Completion { disk: key, tag, op, result, bytes });
                }
                Op::Write => {
                    disk.writing = false;
                    on_completion(Completion { disk: key, tag, op, result, bytes: &[] });
                }
            }
            delivered += 1;
        }

        self.spare = done;
        delivered
    }

    /// Reserves space for the results of `disk_count` disks, so that their requests allocate no memory.
    fn reserve_results(&mut self, disk_count: usize) {
        let requests = REQUESTS_PER_DISK * disk_count;
        self.spare.reserve(requests);

        let mut done = self.completed.done.lock();
        let additional = requests.saturating_sub(done.len());
        done.reserve(additional);
    }
}

impl Queue for Threads {
    fn add(&mut self, device: Arc<dyn Device>, sizes: BufferSizes) -> Result<DiskKey, Errno> {
        let index = self.disks.vacant_index(MAX_DISKS)?;
        let read = Mutex::new(AlignedBuf::new(sizes.read)?);
        let write = Mutex::new(AlignedBuf::new(sizes.write)?);
        let buffers = Arc::new(Buffers { read, write });

        let (jobs, receiver) = sync_channel(REQUESTS_PER_DISK);
        let disk = Disk { jobs, buffers: buffers.clone(), capacity: sizes, reading: false, writing: false };
        let key = self.disks.insert(index, disk);

        let completed = self.completed.clone();
        let thread = thread::Builder::new().name("disk".into()).stack_size(STACK_SIZE);
        let spawned = thread.spawn(move || run_worker(key, &*device, &buffers, &receiver, &completed));
        if let Err(error) = spawned {
            self.disks.remove(index);
            return Err(Errno::from_io_error(&error).unwrap_or(Errno::AGAIN));
        }

        self.reserve_results(index + 1);
        Ok(key)
    }

    fn remove(&mut self, disk: DiskKey) {
        if self.disks.get(disk).is_some() {
            self.disks.remove(disk.index as usize);
        }
    }

    fn read(&mut self, disk: DiskKey, tag: u64, offset: u64, length: usize) -> Result<(), Refused> {
        let priority = IoPriority::current();
        self.enqueue(disk, Job { op: Op::Read, tag, offset, length, priority }, &[])
    }

    fn write(&mut self, disk: DiskKey, tag: u64, offset: u64, bytes: &[u8]) -> Result<(), Refused> {
        let priority = IoPriority::current();
        self.enqueue(disk, Job { op: Op::Write, tag, offset, length: bytes.len(), priority }, bytes)
    }

    fn complete(
        &mut self,
        deadline: Option<Instant>,
        on_completion: &mut dyn FnMut(Completion<'_>),
    ) -> Result<usize, Errno> {
        self.completed.waker.wait(deadline)?;
        Ok(self.reap(on_completion))
    }

    fn waker(&self) -> Waker {
        self.completed.waker.clone()
    }
}

/// Runs the jobs of one disk until their channel is closed.
fn run_worker(
    disk: DiskKey,
    device: &dyn Device,
    buffers: &Buffers,
    jobs: &Receiver<Job>,
    completed: &Completed,
) {
    let mut priority = IoPriority::current();
    for job in jobs {
        if job.priority != priority {
            priority = job.priority;
            // Ignore a failure to set the priority, because the request must run anyway. A failure is
            // unlikely, since the submitting thread already has this priority.
            let _ = priority.apply();
        }

        let run = || match job.op {
            Op::Read => device.read_at(job.offset, &mut buffers.read.lock()[..job.length]),
            Op::Write => device.write_at(job.offset, &buffers.write.lock()[..job.length]),
        };
        let result = catch_unwind(AssertUnwindSafe(run));

        completed.done.lock().push(FinishedJob { disk, job, result });
        completed.waker.wake();
    }
}
