//! Baselines for the heartbeat benchmark: a minimal io_uring loop, and one thread per disk.

use std::fs::File;
use std::hint::black_box;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Barrier;
use std::thread;
use std::time::{Duration, Instant};

use io_uring::{IoUring, opcode, types};

pub(crate) const SLOT: usize = 512;
/// The `user_data` of a read is the index of its disk. A write adds this offset.
const WRITE_TAG: u64 = 1000;

pub(crate) fn create_disks(dir: &Path, count: usize) -> Vec<PathBuf> {
    let paths: Vec<PathBuf> = (0..count).map(|number| dir.join(number.to_string())).collect();
    for path in &paths {
        std::fs::write(path, vec![0; 256 * SLOT]).unwrap();
        File::open(path).unwrap().sync_all().unwrap();
    }
    paths
}

/// User and system time of this process.
pub(crate) fn cpu_time() -> Duration {
    // SAFETY: `rusage` contains only integers, so all zeros is a valid value, and getrusage(2) gets a valid
    // pointer.
    let usage = unsafe {
        let mut usage: libc::rusage = std::mem::zeroed();
        libc::getrusage(libc::RUSAGE_SELF, &mut usage);
        usage
    };
    let time = |time: libc::timeval| {
        Duration::from_secs(time.tv_sec as u64) + Duration::from_micros(time.tv_usec as u64)
    };
    time(usage.ru_utime) + time(usage.ru_stime)
}

pub(crate) fn sleep_until(start: Instant, period: Duration, number: usize) {
    thread::sleep((start + period * number as u32).saturating_duration_since(Instant::now()));
}

/// Computes the checksum of each slot, as a node does after a read.
pub(crate) fn checksum_slots(slots: &[u8]) {
    for slot in slots.chunks_exact(SLOT) {
        let mut sum = crc32fast::Hasher::new_with_initial(0xFFFF_FFFF);
        sum.update(slot);
        black_box(!sum.finalize());
    }
}

/// A buffer that is aligned for direct I/O.
struct AlignedBuffer {
    bytes: Vec<u8>,
    start: usize,
}

impl AlignedBuffer {
    fn new(bytes: usize) -> Self {
        let bytes = vec![0u8; bytes + 4096];
        let start = bytes.as_ptr().align_offset(4096);
        Self { bytes, start }
    }

    fn slice(&mut self, length: usize) -> &mut [u8] {
        &mut self.bytes[self.start..self.start + length]
    }
}

/// A minimal heartbeat loop on io_uring. It only reads, checksums and writes slots.
pub(crate) struct BareLoop {
    ring: IoUring,
    files: Vec<File>,
    buffers: Vec<AlignedBuffer>,
}

impl BareLoop {
    pub(crate) fn new(paths: &[PathBuf]) -> Self {
        let files: Vec<File> = paths.iter().map(|path| open_direct(path)).collect();
        let mut buffers: Vec<AlignedBuffer> = files.iter().map(|_| AlignedBuffer::new(256 * SLOT)).collect();
        let ring = IoUring::builder().setup_coop_taskrun().build(512).unwrap();

        let table: Vec<libc::iovec> = buffers
            .iter_mut()
            .map(|buffer| buffer.slice(256 * SLOT))
            .map(|part| libc::iovec { iov_base: part.as_mut_ptr().cast(), iov_len: part.len() })
            .collect();
        // SAFETY: the buffers live as long as the ring.
        unsafe { ring.submitter().register_buffers(&table) }.unwrap();

        let fds: Vec<i32> = files.iter().map(AsRawFd::as_raw_fd).collect();
        ring.submitter().register_files(&fds).unwrap();
        Self { ring, files, buffers }
    }

    pub(crate) fn beat(&mut self, slots: usize) {
        let Self { ring, files, buffers } = self;
        for (index, buffer) in buffers.iter_mut().enumerate() {
            let part = buffer.slice(slots * SLOT);
            let file = types::Fixed(index as u32);
            let read = opcode::ReadFixed::new(file, part.as_mut_ptr(), part.len() as u32, index as u16);
            // SAFETY: the buffer is not accessed until the read has completed.
            unsafe { ring.submission().push(&read.build().user_data(index as u64)) }.unwrap();
        }

        let mut pending = 2 * files.len();
        let mut completions = Vec::with_capacity(files.len());
        while pending > 0 {
            ring.submit_and_wait(1).unwrap();
            completions.clear();
            completions.extend(ring.completion().map(|entry| (entry.user_data(), entry.result())));

            for &(data, result) in &completions {
                pending -= 1;
                let index = (data % WRITE_TAG) as usize;
                if data >= WRITE_TAG {
                    assert_eq!(result, SLOT as i32);
                    continue;
                }

                assert_eq!(result as usize, slots * SLOT);
                checksum_slots(buffers[index].slice(slots * SLOT));
                let block = buffers[index].slice(256 * SLOT)[255 * SLOT..].as_mut_ptr();
                let write =
                    opcode::WriteFixed::new(types::Fixed(index as u32), block, SLOT as u32, index as u16);
                let write = write.build().user_data(WRITE_TAG + data);
                // SAFETY: the buffer is not accessed until the write has completed.
                unsafe { ring.submission().push(&write) }.unwrap();
            }
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phases {
    /// The threads run at different times within the period. This matches the kernel's o2hb threads, whose
    /// regions start at different times.
    Staggered,
    /// All threads run at the same moment. This understates the real cost, because the threads find warm
    /// caches and an active disk.
    Simultaneous,
}

/// Runs a thread for every disk, and returns the CPU time of all of them.
pub(crate) fn thread_per_disk(
    paths: &[PathBuf],
    phases: Phases,
    period: Duration,
    rounds: usize,
    slots: usize,
) -> Duration {
    let stagger = if phases == Phases::Staggered { period / paths.len() as u32 } else { Duration::ZERO };
    let start = Barrier::new(paths.len() + 1);
    let end = Barrier::new(paths.len() + 1);

    thread::scope(|scope| {
        for (number, path) in paths.iter().enumerate() {
            let start = &start;
            let end = &end;
            scope.spawn(move || {
                let file = open_direct(path);
                let mut buffer = AlignedBuffer::new(256 * SLOT);
                // One unmeasured warm-up round, as in the other variants.
                file.read_exact_at(buffer.slice(slots * SLOT), 0).unwrap();
                checksum_slots(buffer.slice(slots * SLOT));

                start.wait();
                let started = Instant::now() + stagger * number as u32;
                for round in 0..rounds {
                    sleep_until(started, period, round);
                    file.read_exact_at(buffer.slice(slots * SLOT), 0).unwrap();
                    checksum_slots(buffer.slice(slots * SLOT));
                    file.write_all_at(&buffer.slice(256 * SLOT)[255 * SLOT..], 0).unwrap();
                }
                end.wait();
            });
        }

        start.wait();
        let before = cpu_time();
        end.wait();
        cpu_time() - before
    })
}

fn open_direct(path: &Path) -> File {
    File::options().read(true).write(true).custom_flags(libc::O_DIRECT).open(path).unwrap()
}
