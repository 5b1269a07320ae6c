//! Checks that a heartbeat cycle allocates no memory, in the heartbeat, timer and disk threads.
#![allow(clippy::disallowed_methods, clippy::unwrap_used)]

use std::alloc::{GlobalAlloc, Layout, System};
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;

use uo2cb::setup::Cluster;
use uo2cb::{FastClock, Node};
use uo2cb_core::heartbeat::disk::Block;
use uo2cb_test_support::poll::{TIMEOUT, until};

static COUNTING: AtomicBool = AtomicBool::new(false);
static COUNT: AtomicUsize = AtomicUsize::new(0);
static BYTES: AtomicUsize = AtomicUsize::new(0);

struct CountingAllocator;

fn count(size: usize) {
    if COUNTING.load(Ordering::Relaxed) {
        COUNT.fetch_add(1, Ordering::Relaxed);
        BYTES.fetch_add(size, Ordering::Relaxed);
    }
}

// SAFETY: every call is forwarded to the system allocator, and counting uses only atomics.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(layout.size());
        // SAFETY: the caller upholds the contract of `GlobalAlloc::alloc`.
        unsafe { System.alloc(layout) }
    }

    unsafe fn realloc(&self, start: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        count(size);
        // SAFETY: the caller upholds the contract of `GlobalAlloc::realloc`.
        unsafe { System.realloc(start, layout, size) }
    }

    unsafe fn dealloc(&self, start: *mut u8, layout: Layout) {
        // SAFETY: the caller upholds the contract of `GlobalAlloc::dealloc`.
        unsafe { System.dealloc(start, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

const REGIONS: usize = 3;
const BEATS: u64 = 2;

/// Writes a heartbeat block into the slot of `node`. The test also fills the local node's slot in advance,
/// because a region then becomes steady one heartbeat earlier.
fn write_block(disk: &File, seq: u64, node: u8) {
    let mut slot = [0; 512];
    Block { seq, node, generation: 7, dead_ms: 62_000 }.encode(&mut slot);
    disk.write_all_at(&slot, (1 + u64::from(node)) * 512).unwrap();
}

fn read_own_block(disk: &File) -> Block {
    let mut slot = [0; 512];
    disk.read_exact_at(&mut slot, 512).unwrap();
    Block::decode(&slot).block
}

fn create_disk(path: &Path) -> File {
    let disk = File::create_new(path).unwrap();
    disk.set_len(16 * 512).unwrap();
    write_block(&disk, 1, 0);
    File::options().read(true).write(true).open(path).unwrap()
}

/// Starts a region on each disk, in parallel.
fn start_regions(node: &Node, disks: &[PathBuf]) {
    thread::scope(|scope| {
        for (region, disk) in disks.iter().enumerate() {
            let dir = format!("cluster/c/heartbeat/a region with a long name {region}");
            node.mkdir(&dir).unwrap();
            for (file, value) in [("block_bytes", "512"), ("start_block", "1"), ("blocks", "8")] {
                node.write(format!("{dir}/{file}"), value).unwrap();
            }
            assert!(node.start_region(&dir, "/dev/null").is_err());
            scope.spawn(move || node.start_region(dir, disk).unwrap());
        }
    });
}

/// The counters are global, so only one test may run at a time.
static TEST_LOCK: Mutex<()> = Mutex::new(());

#[test]
fn heartbeats_do_not_allocate() {
    check_heartbeats(Some(FastClock::new().unwrap()));
}

#[test]
#[ignore = "host tier: slow"]
fn heartbeats_do_not_allocate_in_real_time() {
    check_heartbeats(None);
}

/// `clock` skips the waits before the counted heartbeats.
fn check_heartbeats(clock: Option<FastClock>) {
    let _guard = TEST_LOCK.lock();
    let temp_dir = tempfile::tempdir().unwrap();
    let paths: Vec<_> = (0..REGIONS).map(|region| temp_dir.path().join(format!("disk{region}"))).collect();
    let port = uo2cb_test_support::port::reserve();
    let cluster = format!("n0:0=127.0.0.1:{port},n1:1=127.0.0.2:{port},n2:2=127.0.0.3:{port}");
    let builder = clock.iter().fold(Node::builder(), |builder, clock| builder.clock(clock));
    let node = builder.start().unwrap();
    cluster.parse::<Cluster>().unwrap().apply(&node, "n0").unwrap();

    let disks: Vec<_> = paths.iter().map(|path| create_disk(path)).collect();
    start_regions(&node, &paths);
    let status = node.state();
    let steady = |region: &uo2cb::protocol::Region| region.disk.as_ref().is_some_and(|disk| disk.steady);
    assert!(status.regions.iter().all(steady), "{status:?}");

    // Writes a heartbeat for node 1 to keep it up. Then waits until the local node has written its next
    // heartbeat in every region.
    let next = |seq: u64, clock: Option<&FastClock>| {
        disks.iter().for_each(|disk| write_block(disk, seq, 1));
        let seqs = || [0, 1, 2].map(|region: usize| read_own_block(&disks[region]).seq);
        let before = seqs();
        let has_written = || seqs().iter().zip(before).all(|(now, before)| *now != before);
        match clock {
            Some(clock) => assert!(clock.wait_until(TIMEOUT, has_written), "the next heartbeat"),
            None => until("the next heartbeat", has_written),
        }
    };

    // Node 1 counts as up once a region has seen its slot change twice. A delayed region may miss a change,
    // so keep writing heartbeats until node 1 is up in all regions.
    let all_up = || node.state().regions.iter().all(|region| region.up.len() == 2);
    let mut seq = 0;
    until("both nodes are up in all regions", || {
        seq += 1;
        next(seq, clock.as_ref());
        all_up()
    });

    COUNTING.store(true, Ordering::Relaxed);
    (seq + 1..=seq + BEATS).for_each(|seq| next(seq, None));
    let count = COUNT.load(Ordering::Relaxed);
    let bytes = BYTES.load(Ordering::Relaxed);
    thread::spawn(|| Box::new(1)).join().unwrap();
    assert!(COUNT.load(Ordering::Relaxed) > count, "the allocator does not count");
    COUNTING.store(false, Ordering::Relaxed);

    assert_eq!(count, 0, "allocations in {BEATS} beats of {REGIONS} regions; {bytes} bytes in all");
    assert!(all_up());

    drop(node);
    assert!(disks.iter().all(|disk| read_own_block(disk).generation == 0), "the node stopped cleanly");
}
