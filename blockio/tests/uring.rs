//! Tests specific to io_uring, where a hung request waits in the kernel instead of blocking a thread.

use std::fs::File;
use std::io::Write;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use crate::common::{file_disk, run, run_all, submit};
use uo2cb_blockio::{BufferSizes, Device, DirectFile, Errno, Info, Kind, Queue, Refused, Uring};

const BUFFER_SIZES: BufferSizes = BufferSizes { read: 4096, write: 512 };

/// A mock disk backed by a socket. A read hangs until the test writes to the peer socket.
#[derive(Debug)]
struct HungDisk {
    end: UnixStream,
    info: Info,
}

impl HungDisk {
    fn new() -> (Arc<Self>, UnixStream) {
        let (end, other) = UnixStream::pair().unwrap();
        let info =
            Info { kind: Kind::File, name: "socket".into(), sector_bytes: 512, bytes: 4096, direct: false };
        (Arc::new(Self { end, info }), other)
    }
}

impl Device for HungDisk {
    fn info(&self) -> &Info {
        &self.info
    }

    fn read_at(&self, _: u64, _: &mut [u8]) -> Result<usize, Errno> {
        panic!("the ring reads the descriptor")
    }

    fn write_at(&self, _: u64, _: &[u8]) -> Result<usize, Errno> {
        panic!("the ring writes the descriptor")
    }

    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        Some(self.end.as_fd())
    }
}

fn ring() -> Uring {
    uo2cb_test_support::Need::IoUring.require();
    Uring::new().unwrap()
}

/// Starts a read on each of `count` hung disks. Writing to a returned socket completes that disk's read.
fn hung_reads(queue: &mut Uring, count: u64) -> Vec<UnixStream> {
    let hung = |tag| {
        let (device, end) = HungDisk::new();
        let disk = queue.add(device, BUFFER_SIZES).unwrap();
        queue.read(disk, tag, 0, 512).unwrap();
        end
    };
    (0..count).map(hung).collect()
}

/// Drives the queue until `done` returns true, and asserts that no request completes.
fn wait(queue: &mut Uring, done: impl Fn() -> bool) {
    let limit = Instant::now() + Duration::from_secs(60);
    while !done() {
        assert!(Instant::now() < limit);
        let until = Instant::now() + Duration::from_millis(5);
        queue.complete(Some(until), &mut |done| panic!("{done:?}")).unwrap();
    }
}

#[needs(IoUring)]
#[test]
fn hung_reads_delay_no_other_disk() {
    let mut queue = ring();
    let dir = tempfile::tempdir().unwrap();
    let (path, _) = file_disk(&dir, "good", 4096);
    let good = queue.add(Arc::new(DirectFile::open(&path, false).unwrap()), BUFFER_SIZES).unwrap();
    let mut ends = hung_reads(&mut queue, 100);
    for tag in 1000..1010 {
        assert_eq!(run(&mut queue, |queue| queue.read(good, tag, 0, 4096)).result, Ok(4096));
        assert_eq!(run(&mut queue, |queue| queue.write(good, tag, 512, &[1; 512])).tag, tag);
    }
    for end in &mut ends {
        end.write_all(&[5; 512]).unwrap();
    }
    let mut done = run_all(&mut queue, 100);
    done.sort_by_key(|done| done.tag);
    for (tag, done) in done.iter().enumerate() {
        assert_eq!(done.tag, tag as u64);
        assert_eq!(done.bytes, [5; 512], "request {tag}");
    }
}

/// Waiting for hung disks must not spin on the CPU.
#[needs(IoUring)]
#[test]
fn wait_for_hung_disks_blocks_until_woken() {
    let mut queue = ring();
    let mut ends = hung_reads(&mut queue, 3);
    let woken = AtomicBool::new(false);
    let waker = queue.waker();
    let mut waits = 0;
    thread::scope(|scope| {
        scope.spawn(|| {
            // Sleep long enough to detect spurious returns from the wait.
            thread::sleep(Duration::from_millis(200));
            woken.store(true, Ordering::Relaxed);
            waker.wake();
        });
        while !woken.load(Ordering::Relaxed) {
            assert_eq!(queue.complete(None, &mut |_| {}), Ok(0));
            waits += 1;
        }
    });
    assert!(waits < 10, "{waits} waits");
    for end in &mut ends {
        end.write_all(&[5; 512]).unwrap();
    }
    run_all(&mut queue, 3);
}

#[needs(IoUring)]
#[test]
fn removed_disk_is_kept_until_its_requests_complete() {
    let mut queue = ring();
    let (device, mut end) = HungDisk::new();
    let disk = queue.add(device.clone(), BUFFER_SIZES).unwrap();
    queue.read(disk, 1, 0, 4096).unwrap();
    submit(&mut queue);
    queue.remove(disk);
    queue.remove(disk);
    assert_eq!(queue.read(disk, 2, 0, 512), Err(Refused::NoDisk));
    assert_eq!(Arc::strong_count(&device), 2, "its buffer and descriptor are in use");

    // The removed disk's index is not reused yet.
    let (other, mut other_end) = HungDisk::new();
    let second = queue.add(other, BUFFER_SIZES).unwrap();
    other_end.write_all(&[2; 100]).unwrap();
    assert_eq!(run(&mut queue, |queue| queue.read(second, 3, 0, 512)).bytes, [2; 100]);

    end.write_all(&[1; 4096]).unwrap();
    wait(&mut queue, || Arc::strong_count(&device) == 1);

    // The index is now free, and the next disk that uses it gets a new key.
    let third = queue.add(device, BUFFER_SIZES).unwrap();
    assert_ne!(third, disk);
    assert_ne!(third, second);
    end.write_all(&[3; 10]).unwrap();
    assert_eq!(run(&mut queue, |queue| queue.read(third, 4, 0, 512)).bytes, [3; 10]);
}

#[needs(IoUring)]
#[test]
fn ring_can_be_dropped_with_requests_in_flight() {
    let mut queue = ring();
    let (device, mut end) = HungDisk::new();
    let disk = queue.add(device.clone(), BUFFER_SIZES).unwrap();
    queue.read(disk, 1, 0, 4096).unwrap();
    submit(&mut queue);
    drop(queue);
    assert_eq!(Arc::strong_count(&device), 1);
    // The kernel may still copy these bytes into the buffer of the pending read. That is safe, because the
    // buffer is never freed.
    let _ = end.write_all(&[1; 512]);
}

#[needs(IoUring)]
#[test]
fn kernel_errors_are_returned_in_completions() {
    let mut queue = ring();
    let (device, end) = HungDisk::new();
    let disk = queue.add(device, BUFFER_SIZES).unwrap();
    // Use shutdown(2) instead of closing the socket. Another test may have copied the descriptor table, and
    // its copy would keep the socket open.
    end.shutdown(std::net::Shutdown::Both).unwrap();
    assert_eq!(run(&mut queue, |queue| queue.write(disk, 1, 0, &[1; 512])).result, Err(Errno::PIPE));
    assert_eq!(run(&mut queue, |queue| queue.read(disk, 2, 0, 512)).result, Ok(0));
}

#[needs(IoUring)]
#[test]
fn a_device_without_a_descriptor_is_refused() {
    let mut queue = ring();
    let memory = Arc::new(uo2cb_blockio::MemDisk::new("m", 512, 4096));
    assert_eq!(queue.add(memory, BUFFER_SIZES).unwrap_err(), Errno::OPNOTSUPP);
}

#[needs(IoUring)]
#[test]
fn number_of_disks_is_limited() {
    let mut queue = ring();
    let (device, mut end) = HungDisk::new();
    let last = (0..1000).map(|_| queue.add(device.clone(), BUFFER_SIZES).unwrap()).last().unwrap();
    assert_eq!(queue.add(device.clone(), BUFFER_SIZES).unwrap_err(), Errno::NFILE);
    end.write_all(&[1; 20]).unwrap();
    assert_eq!(run(&mut queue, |queue| queue.read(last, 1, 0, 512)).result, Ok(20));
    queue.remove(last);
    assert!(queue.add(device, BUFFER_SIZES).is_ok());
    assert!(File::open("/dev/null").is_ok(), "the queue has not used up all descriptors");
}
