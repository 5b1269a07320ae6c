//! A queue that uses io_uring to submit a whole batch of requests in one system call.
//!
//! Each disk has one read buffer and one write buffer, and each buffer carries one request at a time. A
//! second request in the same direction is refused as busy. The disk and the direction therefore identify a
//! request (see [`RequestId`]), and the ring is large enough to hold every possible request.
//!
//! A buffer belongs either to the queue or to the kernel. `read` and `write` push an entry onto the
//! submission ring and set `in_flight`. From then on the buffer belongs to the kernel, and the queue neither
//! accesses nor frees it. `complete` submits the entries, waits, and reaps the completions. Reaping a
//! completion returns the buffer to the queue, which lends the data to the caller's callback.
//!
//! A request can hang forever, and the queue never cancels one. Removing a disk therefore only marks it as
//! removed, which refuses new requests and discards its completions. The disk keeps its buffers, its device
//! and its index until its last request has been reaped. Dropping the queue does not wait either, and leaks
//! the buffers that still belong to the kernel.
//!
//! A poll request on the [`Waker`] turns a wakeup into a completion, which ends the wait. The next call to
//! `complete` renews the poll request. With no request in flight, `complete` waits for the waker in poll(2) instead,
//! because the kernel counts a wait in io_uring_enter(2) as iowait.

use std::io::IoSliceMut;
use std::mem::ManuallyDrop;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, RawFd};
use std::sync::Arc;
use std::time::{Duration, Instant};

use io_uring::types::{SubmitArgs, Timespec};
use io_uring::{IoUring, opcode, squeue, types};
use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::{Errno, ReadWriteFlags, preadv2};
use rustix::process::{Resource, geteuid, getrlimit};

use crate::aligned_buffer::AlignedBuf;
use crate::device::{Device, Kind};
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
const EMPTY_IOVEC: libc::iovec = libc::iovec { iov_base: std::ptr::null_mut(), iov_len: 0 };

/// A queue that uses io_uring, with registered files and buffers where they are allowed. It supports only
/// devices that have a file descriptor.
///
/// The kernel associates requests with the submitting thread and cancels some of them when that thread exits.
/// The thread that uses the queue must therefore live as long as the queue.
pub struct Uring {
    ring: IoUring,
    waker: Waker,
    waker_armed: bool,
    /// The number of reads and writes that have not been reaped.
    in_flight: usize,
    fixed_files: bool,
    fixed_buffers: bool,
    disks: DiskTable<Disk>,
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

        // A seccomp profile may allow the setup, but deny io_uring_enter(2).
        if let Some(errno @ (Errno::NOSYS | Errno::PERM)) =
            ring.submit().err().and_then(|error| Errno::from_io_error(&error))
        {
            return Err(errno);
        }

        // The three `register_*` calls below are optional, and can fail on older kernels or at a resource
        // limit. Registering files and buffers makes I/O faster.
        let submitter = ring.submitter();
        let fixed_files = submitter.register_files_sparse(MAX_DISKS as u32).is_ok();

        // Register buffers only for root or if locked memory is unlimited. Registered buffers count as locked
        // memory, and all processes of an unprivileged user share one small limit.
        let mut fixed_buffers = false;
        if geteuid().is_root() || getrlimit(Resource::Memlock).current.is_none() {
            fixed_buffers = submitter.register_buffers_sparse(2 * MAX_DISKS as u32).is_ok();
        }

        // Raising the worker limit keeps many hung disks from delaying the others.
        let _ = submitter.register_iowq_max_workers(&mut [MAX_IOWQ_WORKERS, 0]);

        Ok(Self {
            ring,
            waker,
            waker_armed: false,
            in_flight: 0,
            fixed_files,
            fixed_buffers,
            disks: DiskTable::new(),
        })
    }

    /// Pushes a request onto the submission ring, and hands its buffer to the kernel. `bytes` is the data of
    /// a write, and is empty for a read.
    fn enqueue(&mut self, key: DiskKey, request: Request, bytes: &[u8]) -> Result<(), Refused> {
        let disk = self.disks.get(key).ok_or(Refused::NoDisk)?;
        if disk.removed {
            return Err(Refused::NoDisk);
        }

        let buffer = disk.buffer_mut(request.op);
        if buffer.in_flight {
            return Err(Refused::Busy);
        }
        if request.length > buffer.capacity {
            return Err(Refused::TooLong);
        }
        buffer.buffer[..bytes.len()].copy_from_slice(bytes);

        let entry = disk.build_entry(key.index as usize, &request);
        // SAFETY: the descriptor stays open, and the buffer has at least `request.length` bytes. The
        // `in_flight` flag keeps the buffer allocated and reserved for the kernel until the completion has
        // been reaped.
        let pushed = unsafe { self.ring.submission().push(&entry) };
        debug_assert!(pushed.is_ok(), "the ring has an entry for every possible request");
        if pushed.is_err() {
            return Err(Refused::Busy);
        }

        let buffer = disk.buffer_mut(request.op);
        buffer.in_flight = true;
        buffer.tag = request.tag;
        self.in_flight += 1;
        Ok(())
    }

    /// Adds a poll request on the waker, so that a wakeup interrupts the wait for completions.
    fn arm_waker(&mut self) {
        if self.waker_armed {
            return;
        }

        let waker = types::Fd(self.waker.as_fd().as_raw_fd());
        let entry = opcode::PollAdd::new(waker, libc::POLLIN as u32).build().user_data(WAKER_USER_DATA);
        // SAFETY: the entry refers to no memory, and the waker lives as long as the ring.
        let pushed = unsafe { self.ring.submission().push(&entry) };
        self.waker_armed = pushed.is_ok();
    }

    /// Submits the queued requests, and then waits as `wait` specifies.
    fn submit(&mut self, wait: Wait) -> Result<(), Errno> {
        loop {
            let submitted = match self.enter(wait) {
                Ok(count) => count,
                // The timeout expired, or a signal interrupted the wait.
                Err(Errno::TIME | Errno::INTR) => return Ok(()),
                // The kernel has no memory for requests, or the completion queue is full.
                Err(Errno::AGAIN | Errno::BUSY) => {
                    if let Wait::ForCompletion { deadline } = wait {
                        self.back_off(deadline)?;
                    }
                    return Ok(());
                }
                Err(errno) => return Err(errno),
            };

            // If the kernel rejects an entry, it stops the batch and returns without waiting. The next
            // iteration submits the rest.
            if submitted == 0 || self.ring.submission().is_empty() {
                return Ok(());
            }
        }
    }

    /// Calls io_uring_enter(2) once, and returns the number of submitted entries.
    fn enter(&self, wait: Wait) -> Result<usize, Errno> {
        let submitter = self.ring.submitter();
        let result = match wait {
            Wait::No => submitter.submit_and_wait(0),
            Wait::ForCompletion { deadline: None } => submitter.submit_and_wait(1),
            Wait::ForCompletion { deadline: Some(deadline) } => {
                let timeout = Timespec::from(deadline.saturating_duration_since(Instant::now()));
                submitter.submit_with_args(1, &SubmitArgs::new().timespec(&timeout))
            }
        };
        result.map_err(|error| Errno::from_io_error(&error).unwrap_or(Errno::IO))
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

        let [_, waker] = &ready;
        if waker.revents().contains(PollFlags::IN) {
            self.waker.answer();
        }
        Ok(())
    }

    /// Calls `on_completion` for every completed request, without waiting. Returns the number of calls.
    fn reap(&mut self, on_completion: &mut dyn FnMut(Completion<'_>)) -> usize {
        let mut delivered = 0;
        let mut needs_cleanup = false;

        for entry in self.ring.completion() {
            if entry.user_data() == WAKER_USER_DATA {
                self.waker.answer();
                self.waker_armed = false;
                continue;
            }

            self.in_flight -= 1;
            let RequestId { disk_index, op } = RequestId::from_user_data(entry.user_data());
            let Some((key, disk)) = self.disks.get_by_index(disk_index) else {
                debug_assert!(false, "a disk is freed only after its last completion");
                continue;
            };
            disk.buffer_mut(op).in_flight = false;
            if disk.removed {
                needs_cleanup = true;
                continue;
            }

            let buffer = disk.buffer(op);
            let result = match entry.result() {
                count @ 0.. => Ok((count as usize).min(buffer.capacity)),
                error => Err(Errno::from_raw_os_error(-error)),
            };
            let bytes_read = if op == Op::Read { result.unwrap_or(0) } else { 0 };
            let bytes = &buffer.buffer[..bytes_read];
            on_completion(Completion { disk: key, tag: buffer.tag, op, result, bytes });
            delivered += 1;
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
    fn register_buffer(&self, buffer: &mut RequestBuffer, id: RequestId) {
        if !self.fixed_buffers {
            return;
        }

        let iovec = libc::iovec { iov_base: buffer.buffer.start().cast(), iov_len: buffer.buffer.len() };
        // SAFETY: the buffer is freed only after all requests that use it have completed. So the buffer
        // stays allocated while its table entry is in use.
        let result = unsafe { self.ring.submitter().register_buffers_update(id.number(), &[iovec], None) };
        buffer.fixed = result.is_ok();
    }

    /// Frees the disk at `index` if it has been removed and none of its requests is in flight.
    fn free_if_idle(&mut self, index: usize) {
        let Some((_, disk)) = self.disks.get_by_index(index) else { return };
        if !disk.removed || disk.read.in_flight || disk.write.in_flight {
            return;
        }

        let submitter = self.ring.submitter();
        if disk.fixed_file {
            // On failure, the descriptor stays registered until the next disk overwrites the entry.
            let _ = submitter.register_files_update(index as u32, &[-1]);
        }
        for op in [Op::Read, Op::Write] {
            if disk.buffer(op).fixed {
                let id = RequestId { disk_index: index, op };
                // SAFETY: the null iovec only clears a table entry.
                let _ = unsafe { submitter.register_buffers_update(id.number(), &[EMPTY_IOVEC], None) };
            }
        }

        self.disks.remove(index);
    }
}

impl Queue for Uring {
    fn add(&mut self, device: Arc<dyn Device>, sizes: BufferSizes) -> Result<DiskKey, Errno> {
        let descriptor = device.descriptor().ok_or(Errno::OPNOTSUPP)?.as_raw_fd();
        if sizes.read.max(sizes.write) > u32::MAX as usize / 2 {
            return Err(Errno::NOMEM);
        }

        let index = self.disks.vacant_index(MAX_DISKS)?;
        let mut read = RequestBuffer::new(sizes.read)?;
        let mut write = RequestBuffer::new(sizes.write)?;

        let mut fixed_file = false;
        if self.fixed_files {
            let result = self.ring.submitter().register_files_update(index as u32, &[descriptor]);
            fixed_file = result.is_ok();
        }
        self.register_buffer(&mut write, RequestId { disk_index: index, op: Op::Write });
        self.register_buffer(&mut read, RequestId { disk_index: index, op: Op::Read });

        let flags =
            if lacks_nonblocking_io(&*device) { squeue::Flags::ASYNC } else { squeue::Flags::empty() };
        let disk = Disk { _device: device, descriptor, flags, fixed_file, removed: false, read, write };
        Ok(self.disks.insert(index, disk))
    }

    fn remove(&mut self, disk: DiskKey) {
        if let Some(found) = self.disks.get(disk) {
            found.removed = true;
            self.free_if_idle(disk.index as usize);
        }
    }

    fn read(&mut self, disk: DiskKey, tag: u64, offset: u64, length: usize) -> Result<(), Refused> {
        self.enqueue(disk, Request { op: Op::Read, tag, offset, length }, &[])
    }

    fn write(&mut self, disk: DiskKey, tag: u64, offset: u64, bytes: &[u8]) -> Result<(), Refused> {
        self.enqueue(disk, Request { op: Op::Write, tag, offset, length: bytes.len() }, bytes)
    }

    fn complete(
        &mut self,
        deadline: Option<Instant>,
        on_completion: &mut dyn FnMut(Completion<'_>),
    ) -> Result<usize, Errno> {
        if self.in_flight == 0 {
            self.waker.wait(deadline)?;
            // Only the poll request can have completed. Left in the ring, it would cut the next wait short.
            if self.ring.completion().next().is_some() {
                self.waker_armed = false;
            }
            return Ok(0);
        }

        self.arm_waker();

        let wait =
            if self.ring.completion().is_empty() { Wait::ForCompletion { deadline } } else { Wait::No };
        self.submit(wait)?;

        Ok(self.reap(on_completion))
    }

    fn waker(&self) -> Waker {
        self.waker.clone()
    }
}

impl Drop for Uring {
    fn drop(&mut self) {
        // Reap completed requests, so that their buffers are freed instead of leaked.
        self.reap(&mut |_| {});
    }
}

impl std::fmt::Debug for Uring {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Uring").field("disks", &self.disks).finish_non_exhaustive()
    }
}

/// Whether `device` is a file whose file system has no nonblocking I/O, such as FUSE. Without `IOSQE_ASYNC`, the kernel
/// may perform each of its requests in the submitting thread, so that one slow image would delay the others.
///
/// Unlike fstatfs(2), this test cannot hang, because the kernel rejects the flag without calling the file system.
fn lacks_nonblocking_io(device: &dyn Device) -> bool {
    let info = device.info();
    let (Kind::File, Some(file)) = (info.kind, device.descriptor()) else { return false };

    // A read at the end of the file causes no I/O.
    preadv2(file, &mut [IoSliceMut::new(&mut [0])], info.bytes, ReadWriteFlags::NOWAIT)
        == Err(Errno::OPNOTSUPP)
}

/// The disk's index in the queue is also its index in the ring's table of registered files. An index is
/// reused only after the disk's last request has completed.
#[derive(Debug)]
struct Disk {
    /// Keeps the descriptor open.
    _device: Arc<dyn Device>,
    descriptor: RawFd,
    flags: squeue::Flags,
    /// Whether the descriptor is in the table of registered files.
    fixed_file: bool,
    removed: bool,
    read: RequestBuffer,
    write: RequestBuffer,
}

impl Disk {
    fn buffer(&self, op: Op) -> &RequestBuffer {
        match op {
            Op::Read => &self.read,
            Op::Write => &self.write,
        }
    }

    fn buffer_mut(&mut self, op: Op) -> &mut RequestBuffer {
        match op {
            Op::Read => &mut self.read,
            Op::Write => &mut self.write,
        }
    }

    /// Builds the submission entry for a request that fits in its buffer.
    fn build_entry(&self, disk_index: usize, request: &Request) -> squeue::Entry {
        let Request { op, offset, .. } = *request;
        let id = RequestId { disk_index, op };
        let buffer = self.buffer(op);
        let memory = buffer.buffer.start();
        let buffer_index = id.number() as u16;
        // The length is at most the buffer capacity, which `add` keeps below 2^31.
        let length = request.length as u32;

        // This is a macro because `Fixed` and `Fd` share no trait that can be named outside `io_uring`.
        macro_rules! entry {
            ($file:expr) => {
                match (op, buffer.fixed) {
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
        let entry = if self.fixed_file {
            entry!(types::Fixed(disk_index as u32))
        } else {
            entry!(types::Fd(self.descriptor))
        };
        entry.flags(self.flags).user_data(id.number().into())
    }
}

/// A buffer, and the state of the one request that can use it.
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

struct Request {
    op: Op,
    tag: u64,
    offset: u64,
    length: usize,
}

/// Identifies a request and its buffer.
#[derive(Clone, Copy)]
struct RequestId {
    disk_index: usize,
    op: Op,
}

impl RequestId {
    /// The `user_data` of the request, which is also the index of its buffer in the table of registered
    /// buffers.
    fn number(self) -> u32 {
        2 * self.disk_index as u32 + u32::from(self.op == Op::Write)
    }

    fn from_user_data(number: u64) -> Self {
        let op = if number % 2 == 0 { Op::Read } else { Op::Write };
        Self { disk_index: (number / 2) as usize, op }
    }
}

/// Whether to wait after submitting requests.
#[derive(Clone, Copy)]
enum Wait {
    No,
    ForCompletion { deadline: Option<Instant> },
}

#[cfg(test)]
mod tests;
