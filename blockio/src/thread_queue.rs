//! A queue that uses blocking I/O on one thread per disk. It serves systems without io_uring and devices
//! without a file descriptor.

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

/// This limit is far above the number of heartbeat disks that one host has.
const MAX_DISKS: usize = 4096;
const STACK_SIZE: usize = 128 * 1024;

/// A queue that uses blocking I/O on one thread per disk, so that a hung disk does not delay the others.
#[derive(Debug)]
pub struct Threads {
    disks: DiskTable<Disk>,
    completed: Arc<Completed>,
    /// An empty vector that `reap` swaps with the list of completed requests, so that collecting does not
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

/// The requests that the worker threads have completed since the queue last collected them.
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

fn run_worker(
    disk: DiskKey,
    device: &dyn Device,
    buffers: &Buffers,
    jobs: &Receiver<Job>,
    completed: &Completed,
) {
    let mut priority = IoPriority::current();
    for job in jobs {
        if mem::replace(&mut priority, job.priority) != job.priority {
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

    fn enqueue(&mut self, key: DiskKey, job: Job, bytes: &[u8]) -> Result<(), Refused> {
        let disk = self.disks.get(key).ok_or(Refused::NoDisk)?;
        let (busy, capacity) = match job.op {
            Op::Read => (&mut disk.reading, disk.capacity.read),
            Op::Write => (&mut disk.writing, disk.capacity.write),
        };
        match () {
            () if *busy => return Err(Refused::Busy),
            () if job.length > capacity => return Err(Refused::TooLong),
            () => *busy = true,
        }
        if job.op == Op::Write {
            disk.buffers.write.lock()[..bytes.len()].copy_from_slice(bytes);
        }
        // This cannot fail, because the channel has capacity for a read and a write, and the thread lives as
        // long as the disk.
        disk.jobs.try_send(job).map_err(|_| Refused::Busy)
    }

    /// Calls `on_completion` for every completed request, without waiting.
    pub(crate) fn reap(&mut self, on_completion: &mut dyn FnMut(Completion<'_>)) -> usize {
        let mut done = mem::take(&mut self.spare);
        mem::swap(&mut *self.completed.done.lock(), &mut done);
        let mut delivered = 0;
        for FinishedJob { disk: key, job: Job { op, tag, length, .. }, result } in done.drain(..) {
            let Some(disk) = self.disks.get(key) else { continue };
            delivered += 1;
            let result = result.unwrap_or_else(|panic| resume_unwind(panic)).map(|count| count.min(length));
            match op {
                Op::Read => {
                    disk.reading = false;
                    let buffer = disk.buffers.read.lock();
                    on_completion(Completion {
                        disk: key,
                        tag,
                        op,
                        result,
                        bytes: &buffer[..result.unwrap_or(0)],
                    });
                }
                Op::Write => {
                    disk.writing = false;
                    on_completion(Completion { disk: key, tag, op, result, bytes: &[] });
                }
            }
        }
        self.spare = done;
        delivered
    }
}

impl Queue for Threads {
    fn add(&mut self, device: Arc<dyn Device>, sizes: BufferSizes) -> Result<DiskKey, Errno> {
        let index = self.disks.vacant_index(MAX_DISKS)?;
        let (read, write) = (AlignedBuf::new(sizes.read)?, AlignedBuf::new(sizes.write)?);
        let buffers = Arc::new(Buffers { read: Mutex::new(read), write: Mutex::new(write) });
        let (jobs, receiver) = sync_channel(2);
        let disk = Disk { jobs, buffers: buffers.clone(), capacity: sizes, reading: false, writing: false };
        let key = self.disks.insert(index, disk);
        let completed = self.completed.clone();
        let thread = thread::Builder::new().name("disk".into()).stack_size(STACK_SIZE);
        if let Err(error) = thread.spawn(move || run_worker(key, &*device, &buffers, &receiver, &completed)) {
            self.disks.remove(index);
            return Err(Errno::from_io_error(&error).unwrap_or(Errno::AGAIN));
        }
        let requests = 2 * (index + 1);
        self.spare.reserve(requests);
        let mut done = self.completed.done.lock();
        let more = requests.saturating_sub(done.len());
        done.reserve(more);
        Ok(key)
    }

    fn remove(&mut self, disk: DiskKey) {
        if self.disks.get(disk).is_some() {
            self.disks.remove(disk.index as usize);
        }
    }

    fn read(&mut self, disk: DiskKey, tag: u64, offset: u64, length: usize) -> Result<(), Refused> {
        self.enqueue(disk, Job { op: Op::Read, tag, offset, length, priority: IoPriority::current() }, &[])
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
