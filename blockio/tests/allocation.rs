//! Checks that a heartbeat cycle allocates no memory, either in the queue's thread or in a worker thread.
#![allow(clippy::disallowed_methods, clippy::unwrap_used)]

mod common;

use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use common::{file_disk, for_each_queue};
use parking_lot::Mutex;
use uo2cb_blockio::{BufferSizes, Device, DirectFile, MemDisk, Op, Queue};
use uo2cb_test_support::poll::until;

static ALLOCATIONS: AtomicUsize = AtomicUsize::new(0);

struct CountingAllocator;

// SAFETY: all calls are forwarded to the system allocator, and only a counter is added.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ALLOCATIONS.fetch_add(1, Ordering::Relaxed);
        // SAFETY: the caller upholds the contract of `GlobalAlloc::alloc`.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, start: *mut u8, layout: Layout) {
        // SAFETY: the caller upholds the contract of `GlobalAlloc::dealloc`.
        unsafe { System.dealloc(start, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

for_each_queue!(heartbeat_cycles_do_not_allocate);
fn heartbeat_cycles_do_not_allocate(mut queue: Box<dyn Queue>) {
    // The counter includes the allocations of all threads.
    static ALONE: Mutex<()> = Mutex::new(());
    let _alone = ALONE.lock();

    let dir = tempfile::tempdir().unwrap();
    let mut disks = Vec::with_capacity(40);
    for number in 0..20 {
        let (path, _) = file_disk(&dir, &number.to_string(), 4096);
        let file: Arc<dyn Device> = Arc::new(DirectFile::open(&path, false).unwrap());
        let memory = Arc::new(MemDisk::new("m", 512, 4096));
        for device in [file, memory] {
            disks.push(queue.add(device, BufferSizes { read: 4096, write: 512 }).unwrap());
        }
    }

    let mut reads_done = Vec::with_capacity(disks.len());
    let mut beat = |queue: &mut dyn Queue| {
        for &disk in &disks {
            queue.read(disk, 0, 0, 4096).unwrap();
        }
        let mut remaining = 2 * disks.len();
        while remaining > 0 {
            remaining -= queue
                .complete(None, &mut |done| {
                    if done.op == Op::Read {
                        reads_done.push(done.disk);
                    }
                })
                .unwrap();
            for disk in reads_done.drain(..) {
                queue.write(disk, 1, 512, &[1; 512]).unwrap();
            }
        }
    };

    let mut round = || {
        let before = ALLOCATIONS.load(Ordering::Relaxed);
        for _ in 0..50 {
            beat(&mut *queue);
        }
        ALLOCATIONS.load(Ordering::Relaxed) - before
    };
    // Threads start in the first rounds, and also when a disk stalls on a busy host. A new thread
    // allocates on first use, so retry until a round makes no allocation.
    until("a round without an allocation", || round() == 0);
}
