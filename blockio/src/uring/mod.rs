//! A queue that uses io_uring to submit a whole batch of requests in one system call.

use std::mem::ManuallyDrop;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, RawFd};
use std::sync::Arc;
use std::time::{Duration, Instant};

use io_uring::types::{SubmitArgs, Timespec};
use io_uring::{IoUring, opcode, types};
use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::Errno;
use rustix::process::{Resource, geteuid, getrlimit};

use crate::aligned_buffer::AlignedBuf;
use crate::device::Device;
use crate::queue::{BufferSizes, Completion, DiskKey, DiskTable, Op, Queue, Refused};
use crate::waker::Waker;

/// The disk limit keeps the ring from filling up. The ring needs two entries per disk, and one to poll the
/// waker.
const MAX_DISKS: usize = 1000;
const RING_ENTRIES: u32 = 2048;
/// The limit on io-wq kernel threads, which run blocking requests. It is high enough for all disks to hang
/// simultaneously.
const MAX_IOWQ_WORKERS: u32 = 1024;
/// How long to wait before submitting again when the kernel cannot accept requests.
const RETRY_INTERVAL: Duration = Duration::from_millis(10);
const WAKER_USER_DATA: u64 = u64::MAX;

/// A queue that uses io_uring, with registered files and buffers where they are allowed. It supports only
/// devices that have a file descriptor.
///
/// The kernel associates requests with the submitting thread and cancels some of them when that thread exits.
/// The thread that uses the queue must therefore live as long as the queue.
pub struct Uring {
    ring: IoUring,
    waker: Waker,
    waker_armed: bool,
    fixed_files: bool,
    fixed_buffers: bool,
    disks: DiskTable<Disk>,
}

impl std::fmt::Debug for Uring {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Uring").field("disks", &self.disks).finish_non_exhaustive()
    }
}

/// The disk's index in the queue is also its index in the ring's tables of registered files and buffers. An
/// index is reused only after the disk's last request has completed.
#[derive(Debug)]
struct Disk {
    /// Keeps the descriptor open.
    _device: Arc<dyn Device>,
    descriptor: RawFd,
    fixed_file: bool,
    removed: bool,
    read: RequestBuffer,
    write: RequestBuffer,
}

#[derive(Debug)]
struct RequestBuffer {
    /// While `in_flight` is set, only the kernel may access this buffer. The queue must then neither free it
    /// nor create a reference to its bytes.
    buffer: ManuallyDrop<AlignedBuf>,
    in_flight: bool,
    /// Whether the buffer is in the table of registered buffers.
    fixed: bool,
    capacity: usize,
    tag: u64,
}

impl RequestBuffer {
    fn new(capacity: usize) -> Result<Self, Errno> {
        let buffer = ManuallyDrop::new(AlignedBuf::new(capacity)?);
        Ok(Self { buffer, in_flight: false, fixed: false, capacity, tag: 0 })
    }
}

impl Drop for RequestBuffer {
    fn drop(&mut self) {
        // Leak the buffer if a request is still in flight, because the kernel may yet write to it.
        if !self.in_flight {
            // SAFETY: the buffer is dropped only here and is not used afterwards.
            unsafe { ManuallyDrop::drop(&mut self.buffer) }
        }
    }
}

impl Uring {
    /// Creates an empty queue.
    ///
    /// # Errors
    /// Fails if io_uring is unavailable: ENOSYS (not built into the kernel), EPERM (blocked, as in many
    /// containers), ENOMEM (locked memory limit) or EOPNOTSUPP (kernel older than 5.11).
    pub fn new() -> Result<Self, Errno> {
        let waker = Waker::new()?;
        let ring = IoUring::builder()
            .setup_cqsize(2 * RING_ENTRIES)
            .setup_submit_all()
            .setup_coop_taskrun()
            .setup_taskrun_flag()
            .build(RING_ENTRIES)
            // Kernels older than 5.19 reject some of these flags.
            .or_else(|_| IoUring::builder().setup_cqsize(2 * RING_ENTRIES).build(RING_ENTRIES))
            .map_err(|error| Errno::from_io_error(&error).unwrap_or(Errno::IO))?;
        if !ring.params().is_feature_ext_arg() {
            return Err(Errno::OPNOTSUPP);
        }
        let submitter = ring.submitter();
        // The three `register_*` calls below are optional, and can fail on older kernels or at a resource
        // limit. Registering files and buffers makes I/O faster. Raising the worker limit keeps many hung
        // disks from delaying the others.
        let fixed_files = submitter.register_files_sparse(MAX_DISKS as u32).is_ok();
        // Register buffers only for root or if locked memory is unlimited. Registered buffers count as locked
        // memory, and all processes of an unprivileged user share one small limit.
        let unlimited = geteuid().is_root() || getrlimit(Resource::Memlock).current.is_none();
        let fixed_buffers = unlimited && submitter.register_buffers_sparse(2 * MAX_DISKS as u32).is_ok();
        let _ = submitter.register_iowq_max_workers(&mut [MAX_IOWQ_WORKERS, 0]);
        Ok(Self { ring, waker, waker_armed: false, fixed_files, fixed_buffers, disks: DiskTable::new() })
    }

    fn enqueue(
        &mut self,
        key: DiskKey,
        op: Op,
        tag: u64,
        (offset, length): (u64, usize),
        bytes: &[u8],
    ) -> Result<(), Refused> {
        let disk = self.disks.get(key).filter(|disk| !disk.removed).ok_or(Refused::NoDisk)?;
        let (index, file) = (key.index, types::Fd(disk.descriptor));
        let (request, buffer_index) = match op {
            Op::Read => (&mut disk.read, 2 * index),
            Op::Write => (&mut disk.write, 2 * index + 1),
        };
        match () {
            () if request.in_flight => return Err(Refused::Busy),
            () if length > request.capacity => return Err(Refused::TooLong),
            () => request.buffer[..bytes.len()].copy_from_slice(bytes),
        }
        // The length is at most the buffer capacity, which `add` keeps below 2^31.
        let length = length as u32;
        let (memory, buffer_index) = (request.buffer.start(), buffer_index as u16);
        macro_rules! entry {
            ($file:expr) => {
                match (op, request.fixed) {
                    (Op::Read, true) => {
                        opcode::ReadFixed::new($file, memory, length, buffer_index).offset(offset).build()
                    }
                    (Op::Read, false) => opcode::Read::new($file, memory, length).offset(offset).build(),
                    (Op::Write, true) => {
                        opcode::WriteFixed::new($file, memory, length, buffer_index).offset(offset).build()
                    }
                    (Op::Write, false) => opcode::Write::new($file, memory, length).offset(offset).build(),
                }
            };
        }
        let entry = if disk.fixed_file { entry!(types::Fixed(index)) } else { entry!(file) };
        let entry = entry.user_data(u64::from(index) << 1 | u64::from(op == Op::Write));
        // SAFETY: the descriptor stays open, and the buffer has at least `length` bytes. The `in_flight` flag
        // keeps the buffer allocated and reserved for the kernel until the completion has been reaped.
        let pushed = unsafe { self.ring.submission().push(&entry) };
        // This cannot fail, because the ring has an entry for every possible request.
        pushed.map_err(|_| Refused::Busy)?;
        (request.in_flight, request.tag) = (true, tag);
        Ok(())
    }

    /// Adds a poll request on the waker, so that a wakeup interrupts the wait for completions.
    fn arm_waker(&mut self) {
        if !self.waker_armed {
            let waker = types::Fd(self.waker.as_fd().as_raw_fd());
            let entry = opcode::PollAdd::new(waker, libc::POLLIN as u32).build().user_data(WAKER_USER_DATA);
            // SAFETY: the entry refers to no memory, and the waker lives as long as the ring.
            self.waker_armed = unsafe { self.ring.submission().push(&entry) }.is_ok();
        }
    }

    /// Submits the queued requests. If `wait` is set, waits for a completion or for `deadline`.
    fn submit(&mut self, wait: bool, deadline: Option<Instant>) -> Result<(), Errno> {
        loop {
            let timeout =
                deadline.map(|deadline| Timespec::from(deadline.saturating_duration_since(Instant::now())));
            let ring = &mut self.ring;
            let result = match &timeout {
                Some(timeout) if wait => {
                    ring.submitter().submit_with_args(1, &SubmitArgs::new().timespec(timeout))
                }
                _ => ring.submitter().submit_and_wait(usize::from(wait)),
            };
            match result {
                // If the kernel rejects an entry, it stops the batch and returns without waiting. Submit the
                // rest.
                Ok(count) if count > 0 && !ring.submission().is_empty() => {}
                Ok(_) => return Ok(()),
                Err(error) => match Errno::from_io_error(&error).unwrap_or(Errno::IO) {
                    // The timeout expired, or a signal interrupted the wait.
                    Errno::TIME | Errno::INTR => return Ok(()),
                    // The kernel has no memory for requests, or the completion queue is full.
                    Errno::AGAIN | Errno::BUSY if wait => return self.back_off(deadline),
                    Errno::AGAIN | Errno::BUSY => return Ok(()),
                    errno => return Err(errno),
                },
            }
        }
    }

    /// Waits with poll(2) while io_uring_enter(2) is failing. Returns on a completion, on a wakeup, or after
    /// [`RETRY_INTERVAL`].
    fn back_off(&self, deadline: Option<Instant>) -> Result<(), Errno> {
        let remaining =
            deadline.map_or(RETRY_INTERVAL, |deadline| deadline.saturating_duration_since(Instant::now()));
        let timeout = remaining.min(RETRY_INTERVAL);
        let timeout = rustix::event::Timespec { tv_sec: 0, tv_nsec: timeout.subsec_nanos().into() };
        // SAFETY: the ring keeps its descriptor open for longer than this borrow.
        let ring = unsafe { BorrowedFd::borrow_raw(self.ring.as_raw_fd()) };
        let mut ready = [PollFd::new(&ring, PollFlags::IN), PollFd::new(&self.waker, PollFlags::IN)];
        match poll(&mut ready, Some(&timeout)) {
            Ok(_) => {}
            Err(Errno::INTR) => return Ok(()),
            Err(errno) => return Err(errno),
        }
        if ready[1].revents().contains(PollFlags::IN) {
            self.waker.answer();
        }
        Ok(())
    }

    fn reap(&mut self, on_completion: &mut dyn FnMut(Completion<'_>)) -> usize {
        let Self { ring, waker, waker_armed, disks, .. } = self;
        let (mut delivered, mut needs_cleanup) = (0, false);
        for entry in ring.completion() {
            if entry.user_data() == WAKER_USER_DATA {
                waker.answer();
                *waker_armed = false;
                continue;
            }
            let Some((key, disk)) = disks.get_by_index((entry.user_data() >> 1) as usize) else { continue };
            let (op, request) = match entry.user_data() & 1 {
                0 => (Op::Read, &mut disk.read),
                _ => (Op::Write, &mut disk.write),
            };
            request.in_flight = false;
            if disk.removed {
                needs_cleanup = true;
                continue;
            }
            let result = match entry.result() {
                count @ 0.. => Ok((count as usize).min(request.capacity)),
                error => Err(Errno::from_raw_os_error(-error)),
            };
            delivered += 1;
            let count = if op == Op::Read { result.unwrap_or(0) } else { 0 };
            let bytes = &request.buffer[..count];
            on_completion(Completion { disk: key, tag: request.tag, op, result, bytes });
        }
        if needs_cleanup {
            for index in 0..MAX_DISKS {
                self.free_if_idle(index);
            }
        }
        delivered
    }

    /// Registers a buffer with the ring if possible, so that the kernel need not pin its pages for each
    /// request.
    fn register_buffer(&self, request: &mut RequestBuffer, index: usize) {
        if self.fixed_buffers {
            let entry =
                libc::iovec { iov_base: request.buffer.start().cast(), iov_len: request.buffer.len() };
            // SAFETY: the buffer is freed only after all requests that use it have completed. So the buffer
            // stays allocated while its table entry is in use.
            let result =
                unsafe { self.ring.submitter().register_buffers_update(index as u32, &[entry], None) };
            request.fixed = result.is_ok();
        }
    }

    /// Frees a removed disk if none of its requests is in flight.
    fn free_if_idle(&mut self, index: usize) {
        let idle = |disk: &Disk| disk.removed && !disk.read.in_flight && !disk.write.in_flight;
        if !self.disks.get_by_index(index).is_some_and(|(_, disk)| idle(disk)) {
            return;
        }
        let Some(disk) = self.disks.remove(index) else { return };
        let submitter = self.ring.submitter();
        if disk.fixed_file {
            // On failure, the descriptor stays registered until the next disk overwrites the entry.
            let _ = submitter.register_files_update(index as u32, &[-1]);
        }
        for (request, buffer_index) in [(&disk.read, 2 * index), (&disk.write, 2 * index + 1)] {
            if request.fixed {
                // SAFETY: the null iovec only clears a table entry.
                let _ =
                    unsafe { submitter.register_buffers_update(buffer_index as u32, &[EMPTY_IOVEC], None) };
            }
        }
    }
}

impl Drop for Uring {
    fn drop(&mut self) {
        // Reap completed requests, so that their buffers are freed instead of leaked.
        self.reap(&mut |_| {});
    }
}

const EMPTY_IOVEC: libc::iovec = libc::iovec { iov_base: std::ptr::null_mut(), iov_len: 0 };

impl Queue for Uring {
    fn add(&mut self, device: Arc<dyn Device>, sizes: BufferSizes) -> Result<DiskKey, Errno> {
        let descriptor = device.descriptor().ok_or(Errno::OPNOTSUPP)?.as_raw_fd();
        if sizes.read.max(sizes.write) > u32::MAX as usize / 2 {
            return Err(Errno::NOMEM);
        }
        let index = self.disks.vacant_index(MAX_DISKS)?;
        let (mut read, mut write) = (RequestBuffer::new(sizes.read)?, RequestBuffer::new(sizes.write)?);
        let submitter = self.ring.submitter();
        let fixed_file =
            self.fixed_files && submitter.register_files_update(index as u32, &[descriptor]).is_ok();
        self.register_buffer(&mut write, 2 * index + 1);
        self.register_buffer(&mut read, 2 * index);
        let disk = Disk { _device: device, descriptor, fixed_file, removed: false, read, write };
        Ok(self.disks.insert(index, disk))
    }

    fn remove(&mut self, disk: DiskKey) {
        if let Some(found) = self.disks.get(disk) {
            found.removed = true;
            self.free_if_idle(disk.index as usize);
        }
    }

    fn read(&mut self, disk: DiskKey, tag: u64, offset: u64, length: usize) -> Result<(), Refused> {
        self.enqueue(disk, Op::Read, tag, (offset, length), &[])
    }

    fn write(&mut self, disk: DiskKey, tag: u64, offset: u64, bytes: &[u8]) -> Result<(), Refused> {
        self.enqueue(disk, Op::Write, tag, (offset, bytes.len()), bytes)
    }

    fn complete(
        &mut self,
        deadline: Option<Instant>,
        on_completion: &mut dyn FnMut(Completion<'_>),
    ) -> Result<usize, Errno> {
        self.arm_waker();
        let wait = self.ring.completion().is_empty();
        self.submit(wait, deadline)?;
        Ok(self.reap(on_completion))
    }

    fn waker(&self) -> Waker {
        self.waker.clone()
    }
}

#[cfg(test)]
mod tests;
