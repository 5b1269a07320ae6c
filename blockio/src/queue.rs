//! The [`Queue`] trait for asynchronous I/O on many disks from one thread.

use std::fmt;
use std::sync::Arc;
use std::time::Instant;

use rustix::io::Errno;

use crate::device::Device;
use crate::waker::Waker;

/// An asynchronous I/O queue for many disks, owned by one thread.
///
/// Each disk has one read buffer and one write buffer, so at most one read and one write per disk can be in
/// flight. A further request fails with [`Refused::Busy`]. A read and a write that are in flight on the same
/// disk are not ordered.
///
/// Queued requests are submitted no later than the next call to [`complete`](Self::complete). A slow disk
/// never delays another disk. A stalled file system can, so each file system needs its own queue and thread. After a disk has been added, its requests allocate no memory.
///
/// Dropping a queue does not wait, so requests in flight may still reach the disk.
pub trait Queue: fmt::Debug + Send {
    /// Adds a disk and allocates its buffers.
    ///
    /// # Errors
    /// ENOMEM, ENFILE (too many disks), or EOPNOTSUPP (the queue does not support this device).
    fn add(&mut self, device: Arc<dyn Device>, sizes: BufferSizes) -> Result<DiskKey, Errno>;

    /// Removes a disk. The disk produces no more completions, and its key is never reused. An unknown key is
    /// ignored.
    ///
    /// Requests that have not been submitted yet may be dropped, but requests in flight continue. After the
    /// last request completes, the queue closes the device and frees the buffers.
    fn remove(&mut self, disk: DiskKey);

    /// Queues a read of `length` bytes at `offset`. The completion carries `tag`.
    ///
    /// # Errors
    /// The request was not queued. See [`Refused`].
    fn read(&mut self, disk: DiskKey, tag: u64, offset: u64, length: usize) -> Result<(), Refused>;

    /// Copies `bytes` and queues a write of them at `offset`. The completion carries `tag`.
    ///
    /// # Errors
    /// The request was not queued. See [`Refused`].
    fn write(&mut self, disk: DiskKey, tag: u64, offset: u64, bytes: &[u8]) -> Result<(), Refused>;

    /// Submits the queued requests and waits until a request completes, another thread [wakes](Waker::wake)
    /// the queue, or `deadline` passes (`None` means no deadline). Calls `on_completion` for every completed
    /// request and returns their number. It may return early with no completions.
    ///
    /// # Errors
    /// The queue itself has failed, and submitted requests may be lost. Requests that were not yet submitted
    /// stay queued.
    fn complete(
        &mut self,
        deadline: Option<Instant>,
        on_completion: &mut dyn FnMut(Completion<'_>),
    ) -> Result<usize, Errno>;

    /// Returns a handle with which other threads can interrupt a wait in [`complete`](Self::complete).
    fn waker(&self) -> Waker;
}

/// Identifies a disk within one queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct DiskKey {
    /// 0, except in the keys that the hybrid queue returns for its thread backend.
    pub(crate) backend: u8,
    pub(crate) index: u32,
    pub(crate) generation: u32,
}

/// The buffer sizes of a disk, which limit the length of its requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BufferSizes {
    /// The maximum length of a read, in bytes.
    pub read: usize,
    /// The maximum length of a write, in bytes.
    pub write: usize,
}

/// Direction of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Op {
    /// A read from the disk.
    Read,
    /// A write to the disk.
    Write,
}

/// The reason why a queue rejected a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    /// There is no such disk, or it has been removed.
    #[error("no such disk")]
    NoDisk,
    /// A request in the same direction is already in flight on this disk.
    #[error("the previous request is still in flight")]
    Busy,
    /// The request is longer than the disk's buffer. See [`BufferSizes`].
    #[error("request is longer than its buffer")]
    TooLong,
}

/// A completed request.
#[derive(Debug)]
pub struct Completion<'a> {
    /// The disk that the request was for.
    pub disk: DiskKey,
    /// The tag that was passed to `read` or `write`.
    pub tag: u64,
    /// The direction of the request.
    pub op: Op,
    /// The number of bytes transferred, or the error. The count is short at the end of the device.
    pub result: Result<usize, Errno>,
    /// The data of a successful read, whose length is the count in `result`. Empty otherwise.
    pub bytes: &'a [u8],
}

/// The disks of a queue, each with a generation counter. Removing a disk increments the counter, so the
/// removed disk's key never matches a later disk.
#[derive(Debug)]
pub(crate) struct DiskTable<D>(Vec<(u32, Option<D>)>);

impl<D> DiskTable<D> {
    pub(crate) fn new() -> Self {
        Self(Vec::new())
    }

    /// Returns the lowest unused index, or ENFILE if the table already has `max_disks` disks.
    pub(crate) fn vacant_index(&self, max_disks: usize) -> Result<usize, Errno> {
        let index = self.0.iter().position(|(_, disk)| disk.is_none()).unwrap_or(self.0.len());
        if index < max_disks { Ok(index) } else { Err(Errno::NFILE) }
    }

    /// `index` must come from [`vacant_index`](Self::vacant_index).
    pub(crate) fn insert(&mut self, index: usize, disk: D) -> DiskKey {
        if index == self.0.len() {
            self.0.push((0, None));
        }

        let (generation, entry) = &mut self.0[index];
        *entry = Some(disk);
        DiskKey { backend: 0, index: index as u32, generation: *generation }
    }

    pub(crate) fn get(&mut self, key: DiskKey) -> Option<&mut D> {
        let (current_key, disk) = self.get_by_index(key.index as usize)?;
        if current_key == key { Some(disk) } else { None }
    }

    pub(crate) fn get_by_index(&mut self, index: usize) -> Option<(DiskKey, &mut D)> {
        let (generation, entry) = self.0.get_mut(index)?;
        let disk = entry.as_mut()?;
        let key = DiskKey { backend: 0, index: index as u32, generation: *generation };
        Some((key, disk))
    }

    pub(crate) fn remove(&mut self, index: usize) -> Option<D> {
        let (generation, disk) = self.0.get_mut(index)?;
        let disk = disk.take()?;
        *generation = generation.wrapping_add(1);
        Some(disk)
    }
}
