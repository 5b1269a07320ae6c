//! A heartbeat I/O thread, which executes the disk requests that the monitor has queued and returns their
//! results to the monitor.

use std::collections::BTreeMap;
use std::mem;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use crossbeam_channel::Sender;
use uo2cb_blockio::{BufferSizes, Completion, Device, DiskKey, IoPriority, Op, Queue, select_queue};
use uo2cb_core::heartbeat::disk::{Access, DiskResult, Extent};
use uo2cb_core::{Errno, ItemId, OpId, Refusal};
use uo2cb_sys::escape::strip_errno;

use super::super::log::Log;
use super::super::mailbox::Mailbox;
use super::super::{failpoint, fence, threads};
use crate::error::to_core_errno;

const MAX_SLOT_BYTES: usize = 4096;
const BATCH_CAPACITY: usize = 64;
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

pub(super) enum DiskJob {
    /// Adds an opened device. The `Extent` locates the region's slots, and the `u32` is the ID of the
    /// region's `o2hb-REGION` thread.
    Add(Extent, Arc<dyn Device>, u32),
    Slots(OpId, Access),
    Close,
    /// Ends the thread, which has no disks left.
    Exit,
}

pub(super) type DiskJobs = Mailbox<(ItemId, DiskJob)>;

/// Called on the disk threads when a request has completed. In a node, the monitor implements this trait.
pub(crate) trait DiskEvents: Send + Sync {
    /// Blocks until the region of an opened device may start.
    fn before_heartbeat(&self, disk: ItemId, device: &dyn Device, extent: &Extent) -> Result<(), Refusal>;

    fn disk_event(&self, disk: ItemId, result: DiskResult<'_>);
}

impl<T: Send> fence::FenceHook for Mailbox<T> {
    fn cut_off(&self) {
        self.halt();
    }
}

struct OpenDisks {
    queue: Box<dyn Queue>,
    disks: BTreeMap<ItemId, (Result<DiskKey, Errno>, Extent)>,
    /// Maps each disk's key in `queue` to the disk's region and its slot size in bytes.
    regions: BTreeMap<DiskKey, (ItemId, usize)>,
    block: Box<[u8; MAX_SLOT_BYTES]>,
    /// The thread ID and I/O priority of each region's task. The task is the thread that the `pid` attribute
    /// names. Its priority is reread at each heartbeat write.
    tasks: BTreeMap<ItemId, (u32, IoPriority)>,
    /// The I/O priority of this thread.
    priority: IoPriority,
    /// Whether `tasks` has changed since `priority` was derived from it. This flag avoids scanning all
    /// regions on every heartbeat write.
    priorities_changed: bool,
}

/// Main function of the I/O thread. Reports the result of its setup through `ready`, with the reason if it has no
/// io_uring. Then runs until `jobs` is halted or has a [`DiskJob::Exit`].
pub(super) fn run(
    jobs: &DiskJobs,
    events: &Weak<dyn DiskEvents>,
    log: &Log,
    ready: &Sender<Result<Option<uo2cb_blockio::Errno>, Errno>>,
) {
    let best = match select_queue() {
        Ok(best) => best,
        Err(errno) => {
            let _ = ready.send(Err(to_core_errno(errno)));
            return;
        }
    };

    let mut open = OpenDisks {
        queue: best.queue,
        disks: BTreeMap::new(),
        regions: BTreeMap::new(),
        block: Box::new([0; MAX_SLOT_BYTES]),
        tasks: BTreeMap::new(),
        priority: IoPriority::current(),
        priorities_changed: false,
    };
    jobs.attach(open.queue.waker());
    let _ = ready.send(Ok(best.without_uring));

    let mut batch = Vec::with_capacity(BATCH_CAPACITY);
    let mut error_logged = false;
    while jobs.take(&mut batch) {
        if !batch.is_empty() {
            failpoint::hit("beats");
            // The queue may start threads, which inherit the priority of this one.
            threads::raise_priority_if_needed();
            for (disk, job) in batch.drain(..) {
                // No I/O may be submitted after a self-fence.
                if jobs.is_halted() {
                    return;
                }
                if matches!(job, DiskJob::Exit) {
                    // Submit what the closed disks have still queued.
                    let _ = open.queue.complete(Some(Instant::now()), &mut |_| {});
                    return;
                }
                if matches!(job, DiskJob::Slots(_, Access::Write { .. })) {
                    open.update_priority(disk, log);
                }
                if let Err((op, errno)) = open.start(disk, job) {
                    deliver_result(events, disk, DiskResult::Done(op, Err(errno)));
                }
            }
            // Check for newly queued jobs before waiting, so that the queue submits them all in one batch.
            continue;
        }

        let OpenDisks { queue, regions, .. } = &mut open;
        let waited = queue.complete(None, &mut |completion| {
            if let Some((disk, slot)) = regions.get(&completion.disk) {
                jobs.mark_awake();
                deliver_result(events, *disk, to_disk_result(&completion, *slot));
            }
        });
        if let Err(errno) = waited {
            if !mem::replace(&mut error_logged, true) {
                log.warn(&format!("cannot wait for disk I/O: {}", strip_errno(&errno.into())));
            }
            std::thread::sleep(RETRY_INTERVAL);
        }
    }
}

fn deliver_result(events: &Weak<dyn DiskEvents>, disk: ItemId, result: DiskResult<'_>) {
    if let Some(events) = events.upgrade() {
        events.disk_event(disk, result);
    }
}

fn to_disk_result<'a>(completion: &Completion<'a>, slot_bytes: usize) -> DiskResult<'a> {
    let result = completion.result.map_err(to_core_errno).and_then(|count| match completion.op {
        Op::Write if count != slot_bytes => Err(Errno::EIO),
        Op::Write | Op::Read => Ok(completion.bytes),
    });
    DiskResult::Done(OpId(completion.tag), result)
}

impl OpenDisks {
    /// Rereads the I/O priority of the region's `o2hb-REGION` thread. The I/O thread then adopts the most
    /// urgent priority that any region has.
    fn update_priority(&mut self, disk: ItemId, log: &Log) {
        if let Some((task, priority)) = self.tasks.get_mut(&disk) {
            let current = IoPriority::of(*task).unwrap_or(*priority);
            self.priorities_changed |= mem::replace(priority, current) != current;
        }
        if !mem::take(&mut self.priorities_changed) {
            return;
        }
        let wanted =
            self.tasks.values().map(|(_, priority)| *priority).min_by_key(|priority| priority.rank());
        if let Some(wanted) = wanted.filter(|wanted| *wanted != self.priority) {
            self.priority = wanted;
            if let Err(error) = wanted.apply() {
                log.warn(&format!("cannot set the heartbeat's I/O priority: {}", strip_errno(&error)));
            }
        }
    }

    /// Starts a job on `disk`. If the queue rejects a read or write, returns the ID of that operation and the
    /// errno.
    fn start(&mut self, disk: ItemId, job: DiskJob) -> Result<(), (OpId, Errno)> {
        match job {
            DiskJob::Add(extent, device, task) => {
                self.close(disk);
                self.tasks.insert(disk, (task, self.priority));
                let slot = extent.block_bytes as usize;
                let room = BufferSizes { read: slot * extent.blocks as usize, write: slot };
                let key = self.queue.add(device, room).map_err(to_core_errno);
                if let Ok(key) = key {
                    self.regions.insert(key, (disk, slot));
                }
                self.disks.insert(disk, (key, extent));
            }
            DiskJob::Slots(op, access) => self.access(disk, op, access).map_err(|errno| (op, errno))?,
            DiskJob::Close | DiskJob::Exit => self.close(disk),
        }
        Ok(())
    }

    fn access(&mut self, disk: ItemId, op: OpId, access: Access) -> Result<(), Errno> {
        let (key, extent) = self.disks.get(&disk).ok_or(Errno::EIO)?;
        let key = (*key)?;
        let bytes = extent.block_bytes as usize;
        let offset = |first: u32, count: u32| {
            // The blocks after the region hold other data.
            if first.saturating_add(count) > extent.blocks {
                return Err(Errno::EIO);
            }
            extent.offset(first).ok_or(Errno::EIO)
        };

        let submitted = match access {
            Access::Read { first, count } => {
                self.queue.read(key, op.0, offset(first, count)?, count as usize * bytes)
            }
            Access::Write { slot, block } => {
                let bytes = self.block.get_mut(..bytes).ok_or(Errno::EIO)?;
                block.encode(bytes);
                self.queue.write(key, op.0, offset(slot, 1)?, bytes)
            }
        };
        submitted.map_err(|_| Errno::EIO)
    }

    fn close(&mut self, disk: ItemId) {
        self.priorities_changed |= self.tasks.remove(&disk).is_some();
        if let Some((Ok(key), _)) = self.disks.remove(&disk) {
            self.regions.remove(&key);
            self.queue.remove(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use uo2cb_blockio::MemDisk;
    use uo2cb_core::heartbeat::disk::Block;

    use super::*;

    #[test]
    fn slots_outside_the_region_are_neither_written_nor_read() {
        let start = |access| {
            let mut open = OpenDisks {
                queue: select_queue().unwrap().queue,
                disks: BTreeMap::new(),
                regions: BTreeMap::new(),
                block: Box::new([0; MAX_SLOT_BYTES]),
                tasks: BTreeMap::new(),
                priority: IoPriority::current(),
                priorities_changed: false,
            };
            let extent = Extent { block_bytes: 512, start_block: 1, blocks: 8 };
            let device = Arc::new(MemDisk::new("disk", 512, 64 * 512));
            open.start(ItemId::ROOT, DiskJob::Add(extent, device, 0)).unwrap();
            open.access(ItemId::ROOT, OpId(1), access)
        };

        for (slot, result) in [(7, Ok(())), (8, Err(Errno::EIO)), (u32::MAX, Err(Errno::EIO))] {
            assert_eq!(start(Access::Write { slot, block: Block::default() }), result, "{slot}");
            assert_eq!(start(Access::Read { first: slot - 1, count: 2 }), result, "{slot}");
        }
    }
}
