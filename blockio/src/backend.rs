//! Selects the I/O backend: io_uring if it is available, otherwise threads.

use std::sync::Arc;
use std::time::Instant;

use rustix::io::Errno;

use crate::device::Device;
use crate::queue::{BufferSizes, Completion, DiskKey, Queue, Refused};
use crate::thread_queue::Threads;
use crate::uring::Uring;
use crate::waker::Waker;

/// The queue that [`select_queue()`] selected, and the reason for a fallback to threads.
#[derive(Debug)]
pub struct SelectedQueue {
    /// Runs requests on any device.
    pub queue: Box<dyn Queue>,
    /// `None` if io_uring is used. Otherwise the reason why it is unavailable: ENOSYS (not built into the
    /// kernel), EPERM (blocked, as in many containers), ENOMEM (locked memory limit) or EOPNOTSUPP (kernel
    /// older than 5.11).
    pub without_uring: Option<Errno>,
}

/// Creates an io_uring queue if the system allows it, and a thread queue otherwise. Devices without a file
/// descriptor always use threads.
///
/// # Errors
/// Fails if the process is out of file descriptors (EMFILE, ENFILE) or memory.
pub fn select_queue() -> Result<SelectedQueue, Errno> {
    match Uring::new() {
        Ok(ring) => {
            let threads = Threads::with_waker(ring.waker());
            Ok(SelectedQueue { queue: Box::new(HybridQueue { ring, threads }), without_uring: None })
        }
        Err(errno) => Ok(SelectedQueue { queue: Box::new(Threads::new()?), without_uring: Some(errno) }),
    }
}

/// `DiskKey::backend` for disks that are served by threads. Disks that are served by io_uring have 0.
const THREAD_BACKEND: u8 = 1;

/// A queue that uses io_uring for devices with a file descriptor, and threads for all other devices. Both
/// backends share one waker.
#[derive(Debug)]
struct HybridQueue {
    ring: Uring,
    threads: Threads,
}

impl HybridQueue {
    /// Returns the queue that serves `disk`, and the disk's key in that queue.
    fn route(&mut self, disk: DiskKey) -> (&mut dyn Queue, DiskKey) {
        match disk.backend {
            THREAD_BACKEND => (&mut self.threads, DiskKey { backend: 0, ..disk }),
            _ => (&mut self.ring, disk),
        }
    }
}

impl Queue for HybridQueue {
    fn add(&mut self, device: Arc<dyn Device>, sizes: BufferSizes) -> Result<DiskKey, Errno> {
        if device.descriptor().is_some() {
            return self.ring.add(device, sizes);
        }

        let key = self.threads.add(device, sizes)?;
        Ok(DiskKey { backend: THREAD_BACKEND, ..key })
    }

    fn remove(&mut self, disk: DiskKey) {
        let (queue, disk) = self.route(disk);
        queue.remove(disk);
    }

    fn read(&mut self, disk: DiskKey, tag: u64, offset: u64, length: usize) -> Result<(), Refused> {
        let (queue, disk) = self.route(disk);
        queue.read(disk, tag, offset, length)
    }

    fn write(&mut self, disk: DiskKey, tag: u64, offset: u64, bytes: &[u8]) -> Result<(), Refused> {
        let (queue, disk) = self.route(disk);
        queue.write(disk, tag, offset, bytes)
    }

    fn complete(
        &mut self,
        deadline: Option<Instant>,
        on_completion: &mut dyn FnMut(Completion<'_>),
    ) -> Result<usize, Errno> {
        let in_ring = self.ring.complete(deadline, on_completion)?;

        // Reap the completions of the worker threads after every wait, because the wait in the ring may
        // have consumed their wakeups. If a worker finishes after this point, its wakeup interrupts the next
        // wait, so no completion is missed.
        let in_threads = self.threads.reap(&mut |done| {
            on_completion(Completion { disk: DiskKey { backend: THREAD_BACKEND, ..done.disk }, ..done });
        });
        Ok(in_ring + in_threads)
    }

    fn waker(&self) -> Waker {
        self.ring.waker()
    }
}
